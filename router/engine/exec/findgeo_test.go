package exec

import (
	"cmp"
	"flag"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/index"
	"github.com/impossibledb/idb/fsm/query"
	"github.com/impossibledb/idb/placement"
	. "github.com/impossibledb/idb/router/routertest"
)

var (
	geoQueries = flag.Int("geo-queries", 20, "how many random queries of each sort TestGeoByIndex compares for each index")
	geoSeed    = flag.Uint64("geo-seed", 1, "its seed")
)

// geography makes random locations, crowded where cells are awkward: at a pole, the antimeridian and a corner of the cube.
type geography struct{ *rand.Rand }

func (r geography) position() (lng, lat float64) {
	spot, spread := [][2]float64{{180, 10}, {0, 90}, {45, 35.26}, {0, 0}}[r.IntN(4)], []float64{0, 0.001, 1, 20, 170}[r.IntN(5)]
	return math.Remainder(spot[0]+spread*r.NormFloat64(), 360), math.Asin(math.Sin((spot[1]+spread*r.NormFloat64())*math.Pi/180)) * 179.999 / math.Pi
}

func (r geography) pair() string {
	lng, lat := r.position()
	return fmt.Sprintf("[%v,%v]", lng, lat)
}

func (r geography) polygon() string {
	lng, lat := r.position()
	size := []float64{0.01, 2, 40}[r.IntN(3)]
	lat = min(max(lat, size-89), 89-size)
	at := func(x, y float64) string { return fmt.Sprintf("[%v,%v]", math.Remainder(lng+x*size, 360), lat+y*size) }
	return fmt.Sprintf(`{"type":"Polygon","coordinates":[[%s,%s,%s,%[1]s]]}`, at(-1, -1), at(1, -1), at(0, 1))
}

func (r geography) location(flat bool) string {
	switch n := r.IntN(10); {
	case n < 5 || flat && n < 8:
		return r.pair()
	case flat:
		return "[" + r.pair() + "," + r.pair() + "]"
	case n < 7:
		return r.polygon()
	case n == 7:
		return `{"type":"LineString","coordinates":[[1,2],` + r.pair() + `]}`
	case n == 8:
		return `{"type":"MultiPoint","coordinates":[` + r.pair() + "," + r.pair() + `]}`
	}
	return "null"
}

func (r geography) region(flat bool) string {
	switch n := r.IntN(5); {
	case n == 0:
		return fmt.Sprintf(`{"$geoWithin":{"$centerSphere":[%s,%v]}}`, r.pair(), math.Pow(r.Float64(), 4)*3)
	case n == 1 && flat:
		return `{"$geoWithin":{"$box":[` + r.pair() + "," + r.pair() + `]}}`
	case n == 2 && flat:
		return fmt.Sprintf(`{"$geoWithin":{"$center":[%s,%v]}}`, r.pair(), r.Float64()*30)
	case n <= 2:
		return `{"$geoIntersects":{"$geometry":` + r.polygon() + `}}`
	}
	return `{"$geoWithin":{"$geometry":` + r.polygon() + `}}`
}

func (r geography) near(flat bool) string {
	least, most := []float64{0, 0, 0.01}[r.IntN(3)], []float64{0.02, 1, 1000}[r.IntN(3)]
	if flat {
		return fmt.Sprintf(`{%q:%s,"$minDistance":%v,"$maxDistance":%v}`, []string{"$near", "$nearSphere"}[r.IntN(2)], r.pair(), least, most)
	}
	return fmt.Sprintf(`{"$near":{"$geometry":{"type":"Point","coordinates":%s},"$minDistance":%v,"$maxDistance":%v}}`, r.pair(), least*6e6, most*6e6)
}

func geoIndex(kind string, fields ...string) api.IndexSpec {
	s := By(fields...)
	s.Name, s.Kind = "geo", kind
	return s
}

// nearestByScan measures every document.
func nearestByScan(t *testing.T, docs map[string]doc.Raw, filter []byte) (ids []string) {
	f, err := query.ParseFilter(filter, query.Options{Text: true})
	if err != nil {
		t.Fatal(err)
	}
	near, _ := query.ParseGeoNear(f.Near())
	measure, _ := near.Measurer(near.Path)
	distances := map[string]float64{}
	for id, body := range docs {
		if ok, _ := f.Match(body, doc.Meta{ID: id}); ok {
			if _, distances[id] = measure(body, doc.Meta{ID: id}); distances[id] >= near.Min {
				ids = append(ids, id)
			}
		}
	}
	slices.SortFunc(ids, func(a, b string) int { return cmp.Or(cmp.Compare(distances[a], distances[b]), cmp.Compare(a, b)) })
	return ids
}

func TestGeoByIndex(t *testing.T) {
	r := geography{rand.New(rand.NewPCG(*geoSeed, 0))}
	c := NewFakeCluster(t, 2, 3)
	for i, spec := range []api.IndexSpec{
		geoIndex(index.Sphere, "at"), geoIndex(index.Sphere, "-kind", "at"), geoIndex(index.Plane, "at", "-kind"),
	} {
		name, flat, docs := fmt.Sprint("places", i), spec.Kind == index.Plane, map[string]doc.Raw{}
		write := func(n int) {
			req := &api.WriteRequest{Collection: name}
			for _, id := range r.Perm(400)[:n] {
				body := Value(t, fmt.Sprintf(`{"kind":%s,"at":%s}`, []string{"1", "2", "3", "[1,3]"}[r.IntN(4)], r.location(flat)))
				docs[fmt.Sprint(id)], req.Items = body, append(req.Items, api.WriteItem{Op: api.OpPut, ID: fmt.Sprint(id), Body: body})
			}
			reply, err := c.Write("n1", req)
			if err != nil {
				t.Fatal(err)
			}
			for _, res := range reply.Results {
				if res.Error != nil {
					t.Fatal(res.Error)
				}
			}
		}
		write(300)
		c.CreateIndex(t, name, spec)
		write(100)
		found := 0
		for range *geoQueries {
			also := []string{"", `"kind":1,`, `"kind":{"$in":[2,3]},`, `"kind":{"$gt":1},`}[r.IntN(4)]
			q := &api.FindRequest{Collection: name, Filter: Value(t, `{`+also+`"at":`+r.region(flat)+`}`), Hint: "$natural"}
			want, _, _ := c.All(t, q)
			q.Hint = "geo"
			if got, _, _ := c.All(t, q); !slices.Equal(got, want) {
				t.Fatalf("%s: %s: by index %v, by scan %v", name, doc.Raw(q.Filter), got, want)
			}
			q = &api.FindRequest{Collection: name, Filter: Value(t, `{`+also+`"at":`+r.near(flat)+`}`), Limit: uint64(r.IntN(3) * 10), NoCursor: r.IntN(2) == 0, MaxDocs: uint32(r.IntN(2) * 17)}
			nearest := nearestByScan(t, docs, q.Filter)
			if q.Limit > 0 {
				nearest = nearest[:min(len(nearest), int(q.Limit))]
			}
			if got, _, _ := c.All(t, q); !slices.Equal(got, nearest) {
				t.Fatalf("%s: %s limit %d: by index %v, by scan %v", name, doc.Raw(q.Filter), q.Limit, got, nearest)
			}
			found += min(len(want), len(nearest), 1)
		}
		if found < *geoQueries/4 {
			t.Errorf("%s: only %d queries found something", name, found)
		}
	}
}

func TestGeoReadsLittle(t *testing.T) {
	c, r := NewFakeCluster(t, 1, 4), rand.New(rand.NewPCG(1, 1))
	for batch := range 4 {
		req := &api.WriteRequest{Collection: "places"}
		for i := range 1000 {
			req.Items = append(req.Items, api.WriteItem{Op: api.OpPut, ID: fmt.Sprint(batch, "-", i), Body: Body(t, M{"at": []float64{r.Float64() * 40, r.Float64() * 40}})})
		}
		if _, err := c.Write("n1", req); err != nil {
			t.Fatal(err)
		}
	}
	c.CreateIndex(t, "places", geoIndex(index.Sphere, "at"))
	for _, condition := range []string{`{"$nearSphere":[20,20]}`, `{"$geoWithin":{"$centerSphere":[[20,20],0.02]}}`} {
		docs, page, err := c.Find(t.Context(), "n1", &api.FindRequest{Collection: "places", Filter: Value(t, `{"at":`+condition+`}`), Limit: 20, NoCursor: true})
		if err != nil || len(docs) == 0 || page.Cost.Docs > 30 || page.Cost.Keys > 400 {
			t.Errorf("%s: %d results, %+v, %v", condition, len(docs), page, err)
		}
	}
}

func TestGeoIndexChoiceAndOwnWrites(t *testing.T) {
	c := NewFakeCluster(t, 1, 2)
	for i := range 4 {
		c.Put("n1", "places", fmt.Sprint(i), M{"kind": i % 2, "open": true, "at": []int{i, 0}})
	}
	for _, x := range [][]string{{"partial", "at"}, {"compound", "kind", "at"}, {"plain", "at"}} {
		spec := geoIndex(index.Sphere, x[1:]...)
		if spec.Name = x[0]; spec.Name == "partial" {
			spec.Partial = Value(t, `{"open":true}`)
		}
		c.CreateIndex(t, "places", spec)
	}
	own := []api.Document{{ID: "1"}, {ID: "new", Body: Value(t, `{"kind":1,"open":true,"at":[2.5,0]}`)}}
	for also, want := range map[string]string{``: "plain [0 2 new 3]", `"kind":1,`: "compound [new 3]", `"open":true,`: "partial [0 2 new 3]"} {
		ids, _, uses := c.All(t, &api.FindRequest{Collection: "places", Filter: Value(t, `{`+also+`"at":{"$nearSphere":[0,0]}}`), Own: own, Explain: true})
		if got := fmt.Sprint(uses[0].Index, " ", ids); got != want {
			t.Errorf("%s: got %s, want %s", also, got, want)
		}
	}
}

func TestGeoIndexRejectsInvalidShapes(t *testing.T) {
	c := NewFakeCluster(t, 1, 2)
	c.Put("n1", "places", "good", M{"at": []int{1, 2}})
	c.Put("n1", "places", "bad", M{"at": []int{1, 100}})
	c.CreateIndex(t, "places", geoIndex(index.Sphere, "at"))
	coll, _ := c.Places.View().Collection("places")
	if x, _ := coll.Index("geo"); !strings.Contains(x.Failed, `"bad"`) || index.MisfitCode(x.Failed) != 16755 {
		t.Fatalf("the build: %+v", x)
	}
	c.Put("n1", "places", "bad", M{"at": []int{1, 10}})
	for _, unique := range []bool{false, true} { // a single write, and a transaction
		spec := geoIndex(index.Sphere, "at")
		if unique {
			spec.Name = "unique"
			c.CreateUnique(t, "places", spec)
		} else {
			c.CreateIndex(t, "places", spec)
		}
		for _, item := range []api.WriteItem{
			{Op: api.OpPut, ID: "new", Body: Value(t, `{"at":"Rome"}`)},
			{Op: api.OpUpdate, ID: "good", Body: Value(t, `{"$inc":{"at.1":100}}`)},
		} {
			if e := c.One("n1", "places", item).Error; e == nil || e.Code != api.CodeWriteRejected || e.Mongo != 16755 {
				t.Errorf("unique %v, %s: %+v", unique, item.ID, e)
			}
		}
	}
	if e := c.Put("n1", "places", "twin", M{"at": M{"type": "Point", "coordinates": []int{1, 2}}}).Error; e == nil || e.Code != api.CodeDuplicateValue {
		t.Errorf("the same position again: %+v", e)
	}
}

func TestGeoNeedsFinalize(t *testing.T) {
	c := NewClusterAtLevel(t, 1, 1, placement.Level3)
	c.Put("n1", "places", "a", M{"at": []int{1, 2}})
	_, _, err := c.Find(t.Context(), "n1", &api.FindRequest{Collection: "places", Filter: Value(t, `{"at":{"$geoWithin":{"$box":[[0,0],[5,5]]}}}`)})
	if err == nil || !strings.Contains(err.Error(), "finalize") {
		t.Errorf("got %v", err)
	}
}
