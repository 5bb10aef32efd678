package cli

import (
	"bufio"
	"compress/gzip"
	"encoding/json"
	"flag"
	"fmt"
	"math"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	driver "go.mongodb.org/mongo-driver/v2/bson"
	"go.mongodb.org/mongo-driver/v2/mongo"
	"go.mongodb.org/mongo-driver/v2/mongo/options"

	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/cmd/internal/exit"
	"github.com/impossibledb/idb/fsm/query"
)

var (
	geoCities = flag.String("geo-cities", "../../../testdata/cities.ndjson.gz", "the cities, as gzipped JSON lines")
	geoShapes = flag.Int("geo-shapes", 500, "how many random shapes TestGeoCities compares; MongoDB gets every 20th")
)

func TestGeoCommands(t *testing.T) {
	t.Parallel()
	addr, uri := devWithMongo(t)
	idb := func(want int, input, says string, args ...string) {
		t.Helper()
		if code, out, errOut := runCLI(t, input, []string{"IDB_ADDR=" + addr}, args...); code != want || !strings.Contains(out+errOut, says) {
			t.Fatalf("%q: exit code %d, want %d and %q\n%s%s", args, code, want, says, out, errOut)
		}
	}
	feature := func(id, position string) string {
		return fmt.Sprintf(`{"type":"Feature","id":%q,"geometry":{"type":"Point","coordinates":%s}}`, id, position)
	}
	idb(exit.OK, `{"type":"FeatureCollection","features":[`+feature("a", "[0,0]")+","+feature("b", "[-3,0]")+","+feature("c", "[0,95]")+`]}`, "GeoJSON", "import", "m.p", "-", "--id", "id")
	idb(exit.Conflict, "", "idb index create --geo", "find", "m.p", "--near", "0,0")
	idb(exit.Conflict, "", `document "c" does not fit`, "index", "create", "m.p", "geometry", "--geo", "--wait", "2m")
	idb(exit.OK, "", "", "delete", "m.p", "c")
	idb(exit.OK, "", "geometry_2dsphere", "index", "create", "m.p", "geometry", "--geo", "--wait", "2m")
	idb(exit.Conflict, "", "latitude 95 is out of bounds", "put", "m.p", "c", feature("c", "[0,95]"))
	idb(exit.OK, "", `"_distance":111318.84502145034}`, "find", "m.p", "--near", "-1,0", "--within", "200km")
	idb(exit.Usage, "", "LONGITUDE,LATITUDE", "find", "m.p", "--near", "52,130")
	idb(exit.OK, "", "", "check")

	var pipeline struct{ Stages []driver.D }
	if err := driver.UnmarshalExtJSON([]byte(`{"stages":[{"$geoNear":{"near":{"type":"Point","coordinates":[-2,0]},"distanceField":"d.km","distanceMultiplier":0.001}},
		{"$match":{"d.km":{"$gt":200}}},{"$project":{"km":{"$floor":"$d.km"}}}]}`), false, &pipeline); err != nil {
		t.Fatal(err)
	}
	cur, err := mongoClient(t, uri).Database("m").Collection("p").Aggregate(t.Context(), pipeline.Stages)
	var got []driver.M
	if err != nil || cur.All(t.Context(), &got) != nil || len(got) != 1 || got[0]["_id"] != "a" || got[0]["km"] != 222.0 {
		t.Errorf("$geoNear: %v, %v", got, err)
	}
}

// city is a document, and its position on the unit sphere.
type city struct {
	ID       string `json:"_id"`
	Location struct{ Coordinates [2]float64 }
	body     doc.Raw
	at       [3]float64
}

func unitVector(lng, lat float64) [3]float64 {
	lng, lat = lng*math.Pi/180, lat*math.Pi/180
	return [3]float64{math.Cos(lng) * math.Cos(lat), math.Sin(lng) * math.Cos(lat), math.Sin(lat)}
}

func readCities(t testing.TB) (cities []city, docs []any) {
	f, err := os.Open(*geoCities)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	plain, err := gzip.NewReader(f)
	if err != nil {
		t.Fatal(err)
	}
	for lines := bufio.NewScanner(plain); lines.Scan(); {
		var c city
		if c.body, err = doc.Form2.FromJSON(lines.Bytes()); err != nil || json.Unmarshal(lines.Bytes(), &c) != nil {
			t.Fatalf("%s: %v", lines.Bytes(), err)
		}
		c.at = unitVector(c.Location.Coordinates[0], c.Location.Coordinates[1])
		cities, docs = append(cities, c), append(docs, bsonOfJSON(t, lines.Text()))
	}
	return cities, docs
}

func bsonOfJSON(t testing.TB, text string) (d driver.D) {
	if err := driver.UnmarshalExtJSON([]byte(text), false, &d); err != nil {
		t.Fatal(err)
	}
	return d
}

// randomArea is a condition for an area within a radius of a position, in degrees. Rings have either direction.
func randomArea(r *rand.Rand, lng, lat, radius float64) string {
	ring := func(least, most float64) string {
		n, direction := 6+r.IntN(20), float64(1-2*r.IntN(2))
		var positions []string
		for i := range n {
			bearing, d := direction*2*math.Pi*float64(i)/float64(n), radius*(least+r.Float64()*(most-least))*math.Pi/180
			sin, cos := math.Sincos(lat * math.Pi / 180)
			y := math.Asin(sin*math.Cos(d) + cos*math.Sin(d)*math.Cos(bearing))
			x := math.Atan2(math.Sin(bearing)*math.Sin(d)*cos, math.Cos(d)-sin*math.Sin(y))
			positions = append(positions, fmt.Sprintf("[%.9f,%.9f]", math.Remainder(lng+x*180/math.Pi, 360), y*180/math.Pi))
		}
		return "[" + strings.Join(append(positions, positions[0]), ",") + "]"
	}
	operator := []string{"$geoWithin", "$geoIntersects"}[r.IntN(2)]
	switch r.IntN(4) {
	case 0:
		return fmt.Sprintf(`{"$geoWithin":{"$centerSphere":[[%v,%v],%v]}}`, lng, lat, radius*math.Pi/180)
	case 1:
		return fmt.Sprintf(`{%q:{"$geometry":{"type":"Polygon","coordinates":[%s]}}}`, operator, ring(0.2, 1))
	case 2:
		return fmt.Sprintf(`{%q:{"$geometry":{"type":"Polygon","coordinates":[%s,%s]}}}`, operator, ring(0.6, 1), ring(0.1, 0.4))
	}
	return fmt.Sprintf(`{%q:{"$geometry":{"type":"MultiPolygon","coordinates":[[%s,%s],[%s]]}}}`, operator, ring(0.8, 1), ring(0.4, 0.6), ring(0.1, 0.3))
}

// loadCities stores and indexes the cities in idb and, if IDB_TEST_MONGOD is set, in MongoDB.
func loadCities(t testing.TB) (cities []city, servers []*mongo.Collection) {
	if testing.Short() {
		t.Skip("loads all cities")
	}
	cities, docs := readCities(t)
	_, uri := devWithMongo(t)
	uris := []string{uri}
	if program := os.Getenv("IDB_TEST_MONGOD"); program != "" {
		uris = append(uris, mongod(t, program))
	}
	for _, uri := range uris {
		c := mongoClient(t, uri).Database("world").Collection("cities")
		if _, err := c.InsertMany(t.Context(), docs, options.InsertMany().SetOrdered(false)); err != nil {
			t.Fatal(err)
		}
		if _, err := c.Indexes().CreateOne(t.Context(), mongo.IndexModel{Keys: bsonOf("location", "2dsphere")}); err != nil {
			t.Fatal(err)
		}
		servers = append(servers, c)
	}
	return cities, servers
}

var cityServers = []string{"idb", "MongoDB"}

func findCities(t testing.TB, c *mongo.Collection, filter string, o *options.FindOptionsBuilder) (found []struct {
	ID string `bson:"_id"`
}) {
	cur, err := c.Find(t.Context(), bsonOfJSON(t, filter), o)
	if err == nil {
		err = cur.All(t.Context(), &found)
	}
	if err != nil {
		t.Fatalf("%s: %v", filter, err)
	}
	return found
}

// TestGeoCities compares each server's index with brute force.
func TestGeoCities(t *testing.T) {
	cities, servers := loadCities(t)
	r, results := rand.New(rand.NewPCG(38, 1)), 0
	for i := range *geoShapes {
		center, radius := cities[r.IntN(len(cities))].Location.Coordinates, 0.01*math.Pow(500, r.Float64())
		if i%7 == 0 { // around the antimeridian or a pole
			center, radius = [][2]float64{{180, 170*r.Float64() - 85}, {360*r.Float64() - 180, 85}}[r.IntN(2)], 25*r.Float64()+1
		}
		filter := `{"location":` + randomArea(r, center[0], center[1], radius) + `}`
		f, err := query.ParseFilterJSON([]byte(filter), query.Options{})
		if err != nil {
			t.Fatalf("%s: %v", filter, err)
		}
		var want []string
		at, least := unitVector(center[0], center[1]), math.Cos(1.5*radius*math.Pi/180)
		for j := range cities {
			if c := &cities[j]; c.at[0]*at[0]+c.at[1]*at[1]+c.at[2]*at[2] >= least { // the others are far outside
				if ok, _ := f.Match(c.body, doc.Meta{}); ok {
					want = append(want, c.ID)
				}
			}
		}
		slices.Sort(want)
		results += len(want)
		for server, c := range servers {
			if server > 0 && i%20 != 0 {
				break
			}
			var got []string
			for _, d := range findCities(t, c, filter, options.Find().SetProjection(bsonOf("_id", 1)).SetHint("location_2dsphere")) {
				got = append(got, d.ID)
			}
			if slices.Sort(got); !slices.Equal(got, want) {
				t.Errorf("%s finds %d cities, brute force %d: %s", cityServers[server], len(got), len(want), filter)
			}
		}
	}
	t.Logf("%d shapes with %d of %d cities compared, on %d servers", *geoShapes, results, len(cities), len(servers))
}

// BenchmarkGeoNearest times queries for the 20 nearest cities on each server.
func BenchmarkGeoNearest(b *testing.B) {
	cities, servers := loadCities(b)
	r := rand.New(rand.NewPCG(38, 2))
	times := make([][]time.Duration, len(servers))
	for range 300 {
		at := cities[r.IntN(len(cities))].Location.Coordinates
		filter := fmt.Sprintf(`{"location":{"$near":{"$geometry":{"type":"Point","coordinates":[%v,%v]}}}}`, at[0], at[1])
		for server, c := range servers {
			begin := time.Now()
			if found := findCities(b, c, filter, options.Find().SetLimit(20)); len(found) != 20 {
				b.Fatalf("%s: %d cities", filter, len(found))
			}
			times[server] = append(times[server], time.Since(begin))
		}
	}
	for server, all := range times {
		slices.Sort(all)
		b.Logf("the 20 nearest on %s: median %v, 99th percentile %v", cityServers[server], all[len(all)/2], all[len(all)*99/100])
	}
}
