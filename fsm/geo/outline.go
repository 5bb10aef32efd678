package geo

import (
	"cmp"
	"slices"

	"github.com/golang/geo/s2"
)

// tolerance is how close positions must be to touch, in radians: 3 mm. MongoDB allows up to about 1 cm.
const tolerance = 5e-10

// outline is a geometry as edges, in a tree of bounding boxes. It is read only after arrange.
type outline struct {
	edges  []edge // neighbors in the list are close on the sphere
	boxes  []box  // box i has the children 2i+1 and 2i+2, each for half of its edges
	starts []edge // the first of each point, line and ring
	rings  []ring
	// aroundOrigin are the polygons that contain s2.OriginPoint, each by the number of its first ring.
	aroundOrigin []int32
}

// edge is the shorter arc between two positions. A point is an edge with equal ends.
type edge struct {
	a, b vector
	ring int32 // noRing: it is part of a line, or a point
	cell Cell  // of a
}

const (
	noRing = -1
	// leafEdges is how many edges a box has at most if it has no children.
	leafEdges = 4
)

// box is aligned with the axes of space.
type box struct{ low, high vector }

func (b box) union(o box) box {
	return box{
		vector{X: min(b.low.X, o.low.X), Y: min(b.low.Y, o.low.Y), Z: min(b.low.Z, o.low.Z)},
		vector{X: max(b.high.X, o.high.X), Y: max(b.high.Y, o.high.Y), Z: max(b.high.Z, o.high.Z)},
	}
}

// gap is the distance between two boxes.
func (b *box) gap(o *box) float64 {
	above, below := o.low.Sub(b.high), b.low.Sub(o.high)
	return length(vector{X: max(above.X, below.X, 0), Y: max(above.Y, below.Y, 0), Z: max(above.Z, below.Z, 0)})
}

// straddles reports whether the box may reach a great circle, whose axis has at most length 1.
func (b *box) straddles(axis vector) bool {
	return max(dot(axis, b.low.Add(b.high)), -dot(axis, b.low.Add(b.high))) <= dot(axis.Abs(), b.high.Sub(b.low))+tolerance
}

// box contains the edge and all that touches it. An arc leaves its chord c by less than c²/4.
func (e *edge) box() box {
	b, along := box{e.a, e.a}.union(box{e.b, e.b}), e.b.Sub(e.a)
	m := mul(dot(along, along), 0.25) + tolerance
	margin := vector{X: m, Y: m, Z: m}
	return box{b.low.Sub(margin), b.high.Add(margin)}
}

// nearest is the position of the edge that is closest to p.
func (e *edge) nearest(p vector) vector {
	if n := normal(e.a, e.b); dot(cross(n, e.a), p) > 0 && dot(cross(e.b, n), p) > 0 {
		if foot := p.Sub(scale(n, dot(p, n))); length(foot) > tolerance {
			return unit(foot)
		}
	}
	if chord(p, e.b) < chord(p, e.a) {
		return e.b
	}
	return e.a
}

func (e *edge) touches(p vector) bool { return chord(e.nearest(p), p) <= tolerance }

// crosses reports whether two edges without a common end have a common position.
func (e *edge) crosses(o *edge) bool {
	return s2.CrossingSign(point(e.a), point(e.b), point(o.a), point(o.b)) == s2.Cross
}

// add appends the edges between consecutive positions.
func (o *outline) add(positions []vector, ring int32) {
	o.starts = append(o.starts, edge{a: positions[0], b: positions[1], ring: ring})
	for i, b := range positions[1:] {
		o.edges = append(o.edges, edge{positions[i], b, ring, sphereCell(positions[i])})
	}
}

// arrange builds the tree.
func (o *outline) arrange() {
	slices.SortStableFunc(o.edges, func(a, b edge) int { return cmp.Compare(a.cell, b.cell) })
	nodes := 1
	for n := len(o.edges); n > leafEdges; n -= n / 2 {
		nodes = 2*nodes + 1
	}
	o.boxes = make([]box, nodes)
	o.enclose(0, o.edges)
}

func (o *outline) enclose(node int, edges []edge) box {
	b := edges[0].box()
	if half := len(edges) / 2; len(edges) > leafEdges {
		b = o.enclose(2*node+1, edges[:half]).union(o.enclose(2*node+2, edges[half:]))
	} else {
		for i := range edges {
			b = b.union(edges[i].box())
		}
	}
	o.boxes[node] = b
	return b
}

// find visits the edges in the boxes that enter accepts, until found is true of one.
func (o *outline) find(enter func(*box) bool, found func(*edge) bool) bool {
	return o.findIn(0, o.edges, enter, found)
}

func (o *outline) findIn(node int, edges []edge, enter func(*box) bool, found func(*edge) bool) bool {
	if !enter(&o.boxes[node]) {
		return false
	}
	if half := len(edges) / 2; len(edges) > leafEdges {
		return o.findIn(2*node+1, edges[:half], enter, found) || o.findIn(2*node+2, edges[half:], enter, found)
	}
	for i := range edges {
		if found(&edges[i]) {
			return true
		}
	}
	return false
}

// along accepts the boxes that may have a position which touches an edge.
func along(e *edge) func(*box) bool {
	around, axis := e.box(), normal(e.a, e.b)
	return func(b *box) bool { return b.gap(&around) == 0 && b.straddles(axis) }
}

// reaches reports whether an edge comes within a chord of p.
func (o *outline) reaches(p vector, within float64) bool {
	at := box{p, p}
	return o.find(func(b *box) bool { return b.gap(&at) <= within }, func(e *edge) bool { return chord(e.nearest(p), p) <= within })
}

// covers reports whether p is in a polygon or touches an edge.
func (o *outline) covers(p vector) bool { return o.reaches(p, tolerance) || o.encloses(p) }

// distance is the angle from p to the nearest position of the geometry.
func (o *outline) distance(p vector) float64 {
	at, best, least := box{p, p}, vector{}, 4.0
	o.find(func(b *box) bool { return b.gap(&at) < least }, func(e *edge) bool {
		if q := e.nearest(p); chord(p, q) < least {
			best, least = q, chord(p, q)
		}
		return false
	})
	if least < 1e-15 || o.encloses(p) {
		return 0
	}
	return angle(p, best)
}

// intersects reports whether two geometries have a common position. As in MongoDB, polygons must overlap:
// a common border is not enough.
func (o *outline) intersects(other *outline) bool {
	if len(o.edges) > len(other.edges) {
		o, other = other, o
	}
	for i := range o.edges {
		e, borders := &o.edges[i], false
		if other.find(along(e), func(f *edge) bool {
			meets := f.touches(e.a) || f.touches(e.b) || e.touches(f.a) || e.touches(f.b) || e.crosses(f)
			areas := e.ring != noRing && f.ring != noRing
			borders = borders || meets && areas
			return meets && !areas
		}) {
			return true
		}
		if borders && slices.ContainsFunc(other.pieces(e), func(p vector) bool { return o.overlapsAt(other, e, p) }) {
			return true
		}
	}
	return o.beginsIn(other) || other.beginsIn(o)
}

// overlapsAt reports whether the interiors of two geometries meet at a position on an edge of o's rings.
func (o *outline) overlapsAt(other *outline, e *edge, p vector) bool {
	if !other.reaches(p, tolerance) {
		return other.encloses(p)
	}
	return slices.ContainsFunc(e.beside(p), func(q vector) bool { return o.encloses(q) && other.encloses(q) })
}

// beside returns the positions just left and right of a position on the edge.
func (e *edge) beside(p vector) []vector {
	side := scale(normal(e.a, e.b), 4*tolerance)
	return []vector{unit(p.Add(side)), unit(p.Sub(side))}
}

func (e *edge) middle() vector { return unit(e.a.Add(e.b)) }

// beginsIn reports whether the first edge of one of o's points, lines or rings is inside the other's polygons.
func (o *outline) beginsIn(other *outline) bool {
	return len(other.rings) > 0 && slices.ContainsFunc(o.starts, func(e edge) bool {
		if e.ring == noRing {
			return other.encloses(e.a)
		}
		return o.overlapsAt(other, &e, e.middle())
	})
}

// pieces divides an edge where it meets the outline, and returns the middle of each piece. A piece is inside,
// outside or on the border as a whole.
func (o *outline) pieces(e *edge) []vector {
	cuts := []vector{e.a, e.b}
	o.find(along(e), func(f *edge) bool {
		if e.touches(f.a) {
			cuts = append(cuts, f.a)
		}
		if e.crosses(f) {
			cuts = append(cuts, s2.Intersection(point(e.a), point(e.b), point(f.a), point(f.b)).Vector)
		}
		return false
	})
	slices.SortFunc(cuts, func(p, q vector) int { return cmp.Compare(chord(e.a, p), chord(e.a, q)) })
	if cuts = slices.CompactFunc(cuts, func(p, q vector) bool { return chord(p, q) <= tolerance }); len(cuts) == 1 {
		return cuts
	}
	for i := range cuts[1:] {
		cuts[i] = unit(cuts[i].Add(cuts[i+1]))
	}
	return cuts[:len(cuts)-1]
}
