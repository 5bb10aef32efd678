package geo

import (
	"errors"
	"fmt"
	"math"

	"github.com/impossibledb/idb/client/doc"
)

// EarthRadius is in meters, as MongoDB has it.
const EarthRadius = 6378100

// Near measures distances from a center. It is read only.
type Near struct {
	// Spherical: distances are in radians, or with GeoJSON in meters. Otherwise they are in the plane.
	Spherical, GeoJSON bool

	position pair
	center   vector
}

// ParseNear reads a center: a GeoJSON Point, which is always spherical, or a legacy pair.
func ParseNear(v doc.Raw, spherical bool) (n *Near, err error) {
	n = &Near{Spherical: spherical}
	switch kind := member(v, "type"); {
	case v.Kind() != doc.KindMap || IsPair(v):
		n.position, err = readPair(v, false)
	case kind != nil && !kind.Equal(doc.AppendString(nil, "Point")):
		err = fmt.Errorf("the center must be a Point, not %.40s", kind.JSON())
	case member(v, "coordinates") == nil:
		err = errors.New("the center must be a GeoJSON Point or a pair of numbers")
	default:
		n.Spherical, n.GeoJSON = true, true
		n.position, err = readPoint(v)
	}
	if err == nil && n.Spherical {
		err = n.position.checkOnEarth()
	}
	if err != nil {
		return nil, err
	}
	if n.Spherical {
		n.center = n.position.vector()
	}
	return n, nil
}

// Inside reports whether the center lies in a grid.
func (n *Near) Inside(g Grid) bool { return g.Holds(&Shape{position: n.position}) }

func (n *Near) inUnits(radians float64) float64 {
	if n.GeoJSON {
		return mul(radians, EarthRadius)
	}
	return radians
}

// Distance measures to the nearest position of a stored value. ok is false if that is not a location.
func (n *Near) Distance(v doc.Raw) (distance float64, ok bool) {
	if !isContainer(v) {
		return 0, false
	}
	switch s, err := Parse(v); {
	case err != nil:
	case !n.Spherical:
		return n.position.distance(s.position), s.outline == nil
	case s.outline != nil:
		return n.inUnits(s.outline.distance(n.center)), true
	case s.position.onEarth():
		return n.inUnits(angle(n.center, s.position.vector())), true
	}
	return 0, false
}

// Bounds returns distances between which those of all positions in a cell lie.
func (n *Near) Bounds(g Grid, c Cell) (least, most float64) {
	if p := n.position; !n.Spherical {
		r := g.rectangle(c)
		nearest := pair{min(max(p.x, r.low.x), r.high.x), min(max(p.y, r.low.y), r.high.y)}
		return p.distance(nearest), pair{}.distance(pair{max(p.x-r.low.x, r.high.x-p.x), max(p.y-r.low.y, r.high.y-p.y)})
	}
	// The ball's margin is far above the error of math.Asin on any CPU.
	arc := func(chord float64) float64 { return n.inUnits(mul(2, math.Asin(min(max(chord, 0), 2)/2))) }
	center, radius := g.ball(c)
	d := chord(n.center, center)
	return arc(d - radius), arc(d + radius)
}
