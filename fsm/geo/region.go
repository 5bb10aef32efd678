package geo

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"slices"
	"sync"

	"github.com/impossibledb/idb/client/doc"
)

// Shape is a valid location. It is read only.
type Shape struct {
	position pair     // of a point
	outline  *outline // nil: it is a point
	strict   bool     // a polygon with strict winding
}

// IsPoint reports whether the shape is a legacy pair or a GeoJSON Point.
func (s *Shape) IsPoint() bool { return s.outline == nil }

// AppendPositions appends bytes that are equal for geometries with the same edges.
func (s *Shape) AppendPositions(dst []byte) []byte {
	for _, e := range s.outline.edges {
		for _, f := range [...]float64{e.a.X, e.a.Y, e.a.Z, e.b.X, e.b.Y, e.b.Z} {
			dst = binary.BigEndian.AppendUint64(dst, math.Float64bits(f))
		}
	}
	return dst
}

// Region is what $geoWithin or $geoIntersects compares shapes with. It is safe for concurrent use.
type Region struct {
	area

	mu     sync.Mutex
	covers map[Grid][]Cell // guarded by mu; all shard groups of a node plan with one
}

type area interface {
	matches(*Shape) bool
	relate(Grid, Cell) overlap
}

// queryCells is how many cells cover a region at most. Each costs a seek in every shard group.
const queryCells = 20

// Matches reports whether a stored value is a valid shape that satisfies the operator.
func (r *Region) Matches(v doc.Raw) bool {
	if !isContainer(v) {
		return false
	}
	s, err := Parse(v)
	return err == nil && r.matches(&s)
}

// Cover returns cells that contain the region, in order. ok is false if the grid cannot serve it.
func (r *Region) Cover(g Grid) (cells []Cell, ok bool) {
	if _, flat := r.area.(*planar); flat && !g.Flat {
		return nil, false
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if cells, ok = r.covers[g]; !ok {
		cells = g.cover(queryCells, r.relate)
		r.covers[g] = cells
	}
	return cells, true
}

// ParseRegion reads the argument of $geoWithin, or with intersects that of $geoIntersects.
func ParseRegion(v doc.Raw, intersects bool) (*Region, error) {
	if v.Kind() != doc.KindMap {
		return nil, fmt.Errorf(`expected an object such as {"$geometry": …}, not %s`, phrase(v))
	}
	r := &Region{covers: map[Grid][]Cell{}}
	for it := v.Iter(); it.Next(); {
		var err error
		switch name := string(it.Key()); {
		case name == "$uniqueDocs": // a document is always returned once
		case r.area != nil:
			err = fmt.Errorf("expected one shape, and found %.40q after it", name)
		case name == "$geometry":
			r.area, err = readGeometry(it.Value(), intersects)
		case intersects:
			err = fmt.Errorf("expected $geometry, not %.40q", name)
		case name == "$box" || name == "$polygon":
			r.area, err = readPlanar(it.Value(), name == "$box")
		case name == "$center" || name == "$centerSphere":
			r.area, err = readCircle(it.Value(), name == "$center")
		default:
			err = fmt.Errorf("expected $geometry, $box, $polygon, $center or $centerSphere, not %.40q", name)
		}
		if err != nil {
			return nil, err
		}
	}
	if r.area == nil {
		return nil, errors.New("a shape is required, such as $geometry")
	}
	return r, nil
}

// geometry is a region in GeoJSON.
type geometry struct {
	*outline
	intersects bool
	outside    []vector // a position in each part of the sphere that the polygons leave out
}

func readGeometry(v doc.Raw, intersects bool) (area, error) {
	s, err := parse(v, false)
	switch {
	case err != nil:
		return nil, err
	case !intersects && (s.outline == nil || len(s.outline.rings) == 0):
		return nil, errors.New("the geometry must have an area, as a Polygon or MultiPolygon does")
	case !intersects:
		return &geometry{outline: s.outline, outside: s.outline.exteriors()}, nil
	case s.outline == nil:
		s.outline = &outline{}
		s.outline.add([]vector{s.position.vector(), s.position.vector()}, noRing)
		s.outline.arrange()
	}
	return &geometry{outline: s.outline, intersects: true}, s.position.checkOnEarth()
}

func (g *geometry) matches(s *Shape) bool {
	switch {
	case s.outline == nil:
		return s.position.onEarth() && g.covers(s.position.vector())
	case g.intersects:
		return g.outline.intersects(s.outline)
	}
	for i := range s.outline.edges {
		if slices.ContainsFunc(g.pieces(&s.outline.edges[i]), func(p vector) bool { return !g.covers(p) }) {
			return false
		}
	}
	return !slices.ContainsFunc(g.outside, s.outline.encloses) // it may surround a hole
}

// sphereCap is $centerSphere.
type sphereCap struct {
	center vector
	radius float64 // in radians
	chord  float64 // of the radius
}

func readCircle(v doc.Raw, flat bool) (area, error) {
	if !isContainer(v) || v.Len() != 2 {
		return nil, errors.New("a circle is an array of its center and its radius")
	}
	it := v.Iter()
	it.Next()
	center, err := readPair(it.Value(), false)
	it.Next()
	radius, ok := Number(it.Value())
	switch {
	case err != nil:
		return nil, err
	case !ok || !(radius >= 0):
		return nil, errors.New("the radius must be a number, and not negative")
	case flat:
		bounds := rectangle{pair{center.x - radius, center.y - radius}, pair{center.x + radius, center.y + radius}}
		return &planar{bounds, func(p pair) bool { return center.distance(p) <= radius }}, nil
	case !center.onEarth():
		return nil, center.checkOnEarth()
	}
	sin, _ := sincos(min(radius, math.Pi) / 2)
	return &sphereCap{center.vector(), radius, mul(2, sin.high)}, nil
}

func (c *sphereCap) has(p vector) bool {
	if c.radius > math.Pi/2 { // a long chord says little about its angle
		return angle(c.center, p) <= c.radius+tolerance
	}
	return chord(c.center, p) <= c.chord+tolerance
}

func (c *sphereCap) matches(s *Shape) bool {
	switch {
	case s.outline == nil:
		return s.position.onEarth() && c.has(s.position.vector())
	case c.radius > math.Pi/2: // the cap is not convex
		return s.outline.distance(scale(c.center, -1)) >= math.Pi-c.radius-tolerance
	}
	return !slices.ContainsFunc(s.outline.edges, func(e edge) bool { return !c.has(e.a) || !c.has(e.b) })
}

func (c *sphereCap) relate(g Grid, cell Cell) overlap {
	center, radius := g.ball(cell)
	switch d := chord(c.center, center); {
	case d > c.chord+radius:
		return none
	case d+radius <= c.chord:
		return whole
	}
	return some
}

// planar is $box, $center or $polygon. Only points can be in it.
type planar struct {
	bounds rectangle
	has    func(pair) bool
}

func (p pair) distance(q pair) float64 {
	x, y := p.x-q.x, p.y-q.y
	if x == 0 || y == 0 {
		return math.Abs(x + y)
	}
	return math.Sqrt(mul(x, x) + mul(y, y))
}

func (r rectangle) has(p pair) bool {
	return p.x >= r.low.x && p.x <= r.high.x && p.y >= r.low.y && p.y <= r.high.y
}

func (r rectangle) with(p pair) rectangle {
	return rectangle{pair{min(r.low.x, p.x), min(r.low.y, p.y)}, pair{max(r.high.x, p.x), max(r.high.y, p.y)}}
}

func readPlanar(v doc.Raw, isBox bool) (area, error) {
	switch {
	case isBox && (!isContainer(v) || v.Len() != 2):
		return nil, errors.New("a box is an array of two opposite corners")
	case !isBox && (!isContainer(v) || v.Len() < 3):
		return nil, errors.New("a polygon is an array of at least three corners")
	}
	var corners []pair
	for it := v.Iter(); it.Next(); {
		p, err := readPair(it.Value(), false)
		if err != nil {
			return nil, fmt.Errorf("corner %d: %w", len(corners), err)
		}
		corners = append(corners, p)
	}
	bounds := rectangle{corners[0], corners[0]}
	for _, p := range corners {
		bounds = bounds.with(p)
	}
	if isBox {
		return &planar{bounds, bounds.has}, nil
	}
	return &planar{bounds, func(p pair) bool { return bounds.has(p) && inPolygon(corners, p) }}, nil
}

// inPolygon counts the edges to the right of p.
func inPolygon(corners []pair, p pair) (inside bool) {
	a := corners[len(corners)-1]
	for _, b := range corners {
		side := mul(b.x-a.x, p.y-a.y) - mul(b.y-a.y, p.x-a.x)
		if side == 0 && (rectangle{a, a}).with(b).has(p) {
			return true
		}
		if (a.y > p.y) != (b.y > p.y) && (side > 0) == (b.y > a.y) {
			inside = !inside
		}
		a = b
	}
	return inside
}

func (f *planar) matches(s *Shape) bool { return s.outline == nil && f.has(s.position) }

func (f *planar) relate(g Grid, c Cell) overlap {
	switch r := g.rectangle(c); {
	case r.high.x < f.bounds.low.x || r.low.x > f.bounds.high.x || r.high.y < f.bounds.low.y || r.low.y > f.bounds.high.y:
		return none
	case f.bounds.has(r.low) && f.bounds.has(r.high):
		return whole
	}
	return some
}
