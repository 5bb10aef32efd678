package geo

import (
	"crypto/sha256"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/golang/geo/s2"

	"github.com/impossibledb/idb/client/doc"
)

func value(t testing.TB, text string) doc.Raw {
	t.Helper()
	v, err := doc.Form2.FromJSON([]byte(`{"v":` + text + `}`))
	if err != nil {
		t.Fatalf("%s: %v", text, err)
	}
	return member(v, "v")
}

func geoJSON(kind, coordinates string) string {
	return fmt.Sprintf(`{"type":%q,"coordinates":%s}`, kind, coordinates)
}

func square(x, y, side float64) string {
	return fmt.Sprintf("[[%v,%v],[%v,%[2]v],[%[3]v,%[4]v],[%[1]v,%[4]v],[%[1]v,%[2]v]]", x, y, x+side, y+side)
}

func polygon(rings ...string) string { return geoJSON("Polygon", "["+strings.Join(rings, ",")+"]") }

func strict(polygon string) string {
	return strings.TrimSuffix(polygon, "}") + `,"crs":{"type":"name","properties":{"name":"` + strictWinding + `"}}}`
}

const clockwise = "[[0,0],[0,10],[10,10],[10,0],[0,0]]"

var invalidShapes = map[string]string{
	`"here"`:                                       "must be a GeoJSON object or a pair",
	`[1]`:                                          "must have two numbers",
	`[1,"2"]`:                                      "must be a number",
	geoJSON("point", "[1,2]"):                      `type "point" is unknown`,
	geoJSON("Point", "[10,91]"):                    "latitude 91 is out of bounds",
	geoJSON("MultiPoint", "[]"):                    "at least one point",
	geoJSON("LineString", "[[1,1],[1,1]]"):         "2 different positions",
	polygon("[[0,0],[1,0],[1,1],[0,1]]"):           "ring 0: it is not closed",
	polygon("[[0,0],[1,0],[1,0],[0,0]]"):           "3 different positions",
	polygon("[[0,0],[2,2],[2,0],[0,2],[0,0]]"):     "ring 0 crosses itself",
	polygon(square(0, 0, 9), square(8, 1, 3)):      "crosses ring",
	polygon(square(0, 0, 9), square(20, 1, 3)):     "ring 1 is not a hole",
	polygon(square(2, 2, 1), square(0, 0, 9)):      "ring 1 is not a hole",
	polygon(square(0, 0, 9), square(0, 0, 9)):      "shares an edge",
	strict(polygon(clockwise)):                     "only in queries",
	strict(geoJSON("LineString", "[[0,0],[1,1]]")): "only for a Polygon",

	polygon("[[0,0],[4,0],[2,2],[4,4],[0,4],[2,2],[0,0]]"):                       "passes a position twice",
	polygon(square(0, 0, 9), square(1, 1, 7), square(2, 2, 1)):                   "ring 2 is not a hole",
	polygon(square(0, 0, 9), "[[0,0],[5,4],[9,9],[4,5],[0,0]]"):                  "shares more than one position",
	`{"type":"GeometryCollection","geometries":[{"type":"GeometryCollection"}]}`: "cannot contain another",
}

func TestInvalidShapes(t *testing.T) {
	for text, want := range invalidShapes {
		if _, err := Parse(value(t, text)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", text, err, want)
		}
	}
}

func TestPredicates(t *testing.T) {
	donut := polygon(square(0, 0, 10), square(4, 4, 2))
	pacific := polygon("[[170,-10],[-170,-10],[-170,10],[170,10],[170,-10]]")
	arctic := polygon("[[0,80],[90,80],[180,80],[-90,80],[0,80]]")
	bay := polygon("[[0,0],[9,0],[9,9],[6,9],[6,3],[3,3],[3,9],[0,9],[0,0]]")
	for _, c := range []struct {
		name, region, shape string
		within, intersects  bool
	}{
		{"inside", donut, "[1,1]", true, true},
		{"on an edge", donut, "[0,5]", true, true},
		{"on a corner", donut, "[10,10]", true, true},
		{"10 cm outside", donut, "[-0.000001,5]", false, false},
		{"in a hole", donut, "[5,5]", false, false},
		{"on the edge of a hole", donut, "[4,5]", true, true},
		{"clockwise is the smaller side", polygon(clockwise), "[5,5]", true, true},
		{"strict winding, inside the ring", strict(polygon(clockwise)), "[5,5]", false, false},
		{"strict winding, the rest of the earth", strict(polygon(clockwise)), "[-100,-50]", true, true},
		{"strict winding, around the ring", strict(polygon(clockwise)), polygon(square(-5, -5, 20)), false, true},
		{"across the antimeridian", pacific, "[-180,0]", true, true},
		{"opposite the antimeridian", pacific, "[0,0]", false, false},
		{"the pole", arctic, "[33,90]", true, true},
		{"an edge bows towards the pole", arctic, "[45,81]", false, false},
		{"itself", donut, donut, true, true},
		{"around a hole", donut, polygon(square(3, 3, 4)), false, true},
		{"exactly a hole", donut, polygon(square(4, 4, 2)), false, false},
		{"a neighbor", donut, polygon(square(10, 2, 3)), false, false},
		{"a common corner", donut, polygon(square(10, 10, 3)), false, false},
		{"inside, with a common corner", bay, polygon("[[0,0],[2,1],[1,2],[0,0]]"), true, true},
		{"a line that ends at the border", donut, geoJSON("LineString", "[[10,5],[15,5]]"), false, true},
		{"inside a hole", donut, polygon(square(4.5, 4.5, 1)), false, false},
		{"around everything", donut, polygon(square(-5, -5, 30)), false, true},
		{"a line across a bay", bay, geoJSON("LineString", "[[1,8],[8,8]]"), false, true},
		{"a line from corner to corner of a bay", bay, geoJSON("LineString", "[[3,9],[6,9]]"), false, true},
		{"a line along the border", bay, geoJSON("LineString", "[[0,1],[0,8]]"), true, true},
		{"a line through", bay, geoJSON("LineString", "[[-5,1],[15,1]]"), false, true},
		{"some points", donut, geoJSON("MultiPoint", "[[1,1],[5,5]]"), false, true},
		{"points in two polygons", geoJSON("MultiPolygon", "[["+square(0, 0, 2)+"],["+square(5, 5, 2)+"]]"), geoJSON("MultiPoint", "[[1,1],[6,6]]"), true, true},
		{"overlapping polygons", geoJSON("MultiPolygon", "[["+square(0, 0, 9)+"],["+square(2, 2, 2)+"]]"), polygon(square(1, 1, 5)), true, true},
	} {
		for intersects, want := range map[bool]bool{false: c.within, true: c.intersects} {
			r, err := ParseRegion(value(t, `{"$geometry":`+c.region+`}`), intersects)
			if err != nil {
				t.Fatalf("%s: %v", c.name, err)
			}
			if got := r.Matches(value(t, c.shape)); got != want {
				t.Errorf("%s: intersects %v: got %v", c.name, intersects, got)
			}
		}
	}
}

// star is a ring of n positions around a center. Its coordinates are short, so the text is the same on every CPU.
func star(r *rand.Rand, n int) (text string, loop *s2.Loop) {
	lng, lat, size := float64(r.IntN(360)), float64(r.IntN(120)-60), 20/float64(int(1)<<r.IntN(8))
	var positions []string
	var points []s2.Point
	for i := range n {
		sin, cos := sincos(mul(float64(i)/float64(n), 2*math.Pi))
		radius := mul(size, 0.5+float64(r.IntN(50))/100)
		x, y := math.Round(mul(math.Remainder(lng+mul(radius, cos.high), 360), 1e6))/1e6, math.Round(mul(lat+mul(radius, sin.high), 1e6))/1e6
		positions, points = append(positions, fmt.Sprintf("[%v,%v]", x, y)), append(points, s2.PointFromLatLng(s2.LatLngFromDegrees(y, x)))
	}
	return polygon("[" + strings.Join(append(positions, positions[0]), ",") + "]"), s2.LoopFromPoints(points)
}

func TestAgainstS2(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	for range 100 {
		text, loop := star(r, 4+r.IntN(60))
		s, err := Parse(value(t, text))
		if err != nil {
			t.Fatalf("%s: %v", text, err)
		}
		cells, bounds := Grid{}.Cells(nil, &s), loop.RectBound()
		for range 50 {
			at := s2.LatLngFromDegrees(bounds.Lo().Lat.Degrees()+r.Float64()*bounds.Size().Lat.Degrees(), bounds.Lo().Lng.Degrees()+r.Float64()*bounds.Size().Lng.Degrees())
			p := s2.PointFromLatLng(at)
			want, leaf := 0.0, sphereCell(p.Vector)
			if !loop.ContainsPoint(p) {
				want = math.Pi
				for i := range loop.NumVertices() {
					want = min(want, s2.DistanceFromSegment(p, loop.Vertex(i), loop.Vertex(i+1)).Radians())
				}
			} else if !slices.ContainsFunc(cells, func(c Cell) bool { return leaf.Parent(c.Level()) == c }) {
				t.Fatalf("%s: no cell has %v", text, at)
			}
			if got := s.outline.distance(p.Vector); math.Abs(got-want) > 1e-12 {
				t.Fatalf("%s: the distance from %v is %v, want %v", text, at, got, want)
			}
		}
	}
}

func TestArithmetic(t *testing.T) {
	r := rand.New(rand.NewPCG(3, 4))
	for range 10_000 {
		x, y := (r.Float64()-0.5)*7, math.Ldexp(r.Float64(), -r.IntN(40))
		if sin, cos := sincos(x); math.Abs(sin.high-math.Sin(x)) > 3e-16 || math.Abs(cos.high-math.Cos(x)) > 3e-16 {
			t.Fatalf("sincos(%v) = %v, %v", x, sin, cos)
		}
		if got, want := atan2(y, x), math.Atan2(y, x); math.Abs(got-want) > 1e-15*want {
			t.Fatalf("atan2(%v, %v) = %v, want %v", y, x, got, want)
		}
	}
	// MongoDB's distances.
	n, _ := ParseNear(value(t, geoJSON("Point", "[0,0]")), false)
	for text, want := range map[string]float64{"[1,0]": 111318.84502145034, "[3,0]": 333956.53506435105, "[180,90]": 10018696.051930532} {
		if got, _ := n.Distance(value(t, text)); got != want {
			t.Errorf("%s: got %v, want %v", text, got, want)
		}
	}
}

// TestGoldenCells pins what indexes store, and distances. These numbers must never change, on any CPU.
func TestGoldenCells(t *testing.T) {
	plane := Grid{Flat: true, Min: -180, Max: 180}
	cells := func(g Grid, text string) string {
		s, err := Parse(value(t, text))
		if err != nil {
			t.Fatalf("%s: %v", text, err)
		}
		return fmt.Sprintf("%x", g.Cells(nil, &s))
	}
	r, all := rand.New(rand.NewPCG(5, 6)), sha256.New()
	near, _ := ParseNear(value(t, "[13.4,52.5]"), true)
	for i := range 5000 {
		text := fmt.Sprintf("[%v,%v]", float64(r.IntN(360e6)-180e6)/1e6, float64(r.IntN(180e6)-90e6)/1e6)
		if i%50 == 0 {
			text, _ = star(r, 3+i/50)
		}
		distance, _ := near.Distance(value(t, text))
		fmt.Fprintln(all, cells(Grid{}, text), cells(plane, text), distance)
	}
	for _, c := range [][2]string{
		{cells(Grid{}, "[13.4,52.5]"), "[5d2f8d002b2380dd]"},
		{cells(Grid{}, "[-180,-90]"), "[b800000000000001]"},
		{cells(plane, "[13.4,52.5]"), "[1892722767266623]"},
		{cells(Grid{}, polygon(square(1, 1, 1))), "[1801f00000000000 1803500000000000 1803700000000000 1803d00000000000 1804b00000000000 1804f00000000000 " +
			"1805b00000000000 1806400000000000 1806900000000000 1806d00000000000 1807400000000000 1807900000000000]"},
		{fmt.Sprintf("%x", all.Sum(nil)), "b2d745a6ca4746cf2ac9818939d0af71137e78afe74b46486e75a3085c9af9a3"},
	} {
		if c[0] != c[1] {
			t.Errorf("got %s, want %s", c[0], c[1])
		}
	}
}

func TestValidationIsBounded(t *testing.T) {
	var positions []string // long diagonal spikes, whose boxes all overlap
	for i := range 4000 {
		positions = append(positions, fmt.Sprintf("[%v,%v]", float64(i)/1e4+float64(i%2*40), i%2*40))
	}
	text := polygon("[" + strings.Join(append(positions, "[50,0]", "[0,-10]", positions[0]), ",") + "]")
	if _, err := Parse(value(t, text)); err != errTooComplex {
		t.Errorf("got %v", err)
	}
}

func FuzzShapes(f *testing.F) {
	for text := range invalidShapes {
		f.Add(text, polygon(square(0, 0, 10), square(4, 4, 2)))
	}
	f.Add(geoJSON("LineString", "[[0,0],[180,0]]"), strict(polygon(clockwise)))
	f.Fuzz(func(t *testing.T, shape, region string) {
		v, err := doc.Form2.FromJSON([]byte(`{"shape":` + shape + `,"region":{"$geometry":` + region + `}}`))
		if err != nil {
			return
		}
		s, invalid := Parse(member(v, "shape"))
		for _, intersects := range []bool{false, true} {
			r, err := ParseRegion(member(v, "region"), intersects)
			if err != nil || invalid != nil || !r.Matches(member(v, "shape")) {
				continue
			}
			cover, _ := r.Cover(Grid{})
			if !slices.ContainsFunc(Grid{}.Cells(nil, &s), func(a Cell) bool {
				return slices.ContainsFunc(cover, func(b Cell) bool { return a.First() <= b.Last() && b.First() <= a.Last() })
			}) {
				t.Fatal("an index would not find the shape")
			}
		}
	})
}
