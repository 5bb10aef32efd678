package geo

import (
	"fmt"
	"math"
	"math/bits"
	"slices"
)

// Cell is a square of a Grid. Each level divides the cells of the one before into four:
//
//	face, 3 bits | 2 bits for each level, of x and y | 1 | zeros
//
// So the cells inside a cell have consecutive numbers, from First to Last. The faces and the numbering
// resemble S2's, in Z-order instead of a Hilbert curve. The numbers are in index keys.
type Cell uint64

// MaxLevel is that of the smallest cells. On the earth they are about 1 cm wide.
const MaxLevel = 30

const cellsPerSide = 1 << MaxLevel

func (c Cell) marker() Cell { return c & -c }

// Level is 0 for a face.
func (c Cell) Level() int { return MaxLevel - bits.TrailingZeros64(uint64(c))/2 }

// First is the lowest number of a cell inside c.
func (c Cell) First() Cell { return c - (c.marker() - 1) }

// Last is the highest number of a cell inside c.
func (c Cell) Last() Cell { return c + (c.marker() - 1) }

// Parent is the cell of a level that contains c.
func (c Cell) Parent(level int) Cell {
	marker := Cell(1) << (2 * (MaxLevel - level))
	return c&-marker | marker
}

// Children are the four cells of the next level, in order. The number of c lies between the second and the third.
func (c Cell) Children() [4]Cell {
	m := c.marker() >> 2
	return [4]Cell{c - 3*m, c - m, c + m, c + 3*m}
}

// leaf is the smallest cell at a position on a face, whose coordinates go from 0 to 1.
func leaf(face int, s, t float64) Cell {
	index := func(s float64) Cell { return Cell(min(max(mul(s, cellsPerSide), 0), cellsPerSide-1)) }
	c, i, j := Cell(face), index(s), index(t)
	for bit := MaxLevel - 1; bit >= 0; bit-- {
		c = c<<2 | i>>bit&1<<1 | j>>bit&1
	}
	return c<<1 | 1
}

// square is where a cell lies on its face.
func (c Cell) square() (face int, s, t, side float64) {
	var i, j Cell
	for bit := 2 * MaxLevel; bit > 2*(MaxLevel-c.Level()); bit -= 2 {
		i, j = i<<1|c>>bit&1, j<<1|c>>(bit-1)&1
	}
	side = 1 / float64(int64(1)<<c.Level())
	return int(c >> (2*MaxLevel + 1)), mul(float64(i), side), mul(float64(j), side), side
}

// sphereCell projects a position onto a cube. A quadratic warp makes the cells of a level about equal in size.
func sphereCell(p vector) Cell {
	face, w, u, v := 0, p.X, p.Y, p.Z
	if math.Abs(p.Y) > math.Abs(w) {
		face, w, u, v = 1, p.Y, p.Z, p.X
	}
	if math.Abs(p.Z) > math.Abs(w) {
		face, w, u, v = 2, p.Z, p.X, p.Y
	}
	if w < 0 {
		face, w = face+3, -w
	}
	warp := func(u float64) float64 {
		if u < 0 {
			return 1 - mul(0.5, math.Sqrt(1-mul(3, u)))
		}
		return mul(0.5, math.Sqrt(1+mul(3, u)))
	}
	return leaf(face, warp(u/w), warp(v/w))
}

// onFace is the inverse of the projection of sphereCell.
func onFace(face int, s, t float64) vector {
	unwarp := func(s float64) float64 {
		if s < 0.5 {
			return (1 - mul(4, mul(1-s, 1-s))) / 3
		}
		return (mul(4, mul(s, s)) - 1) / 3
	}
	var p [3]float64
	p[face%3], p[(face+1)%3], p[(face+2)%3] = float64(1-face/3*2), unwarp(s), unwarp(t)
	return unit(vector{X: p[0], Y: p[1], Z: p[2]})
}

// Grid is the cells of an index. The zero value has the six faces of the sphere. A flat one has one
// face, with both coordinates from Min to Max.
type Grid struct {
	Flat     bool
	Min, Max float64
}

// Faces are the cells of level 0.
func (g Grid) Faces() (all []Cell) {
	for face := range 6 {
		if face == 0 || !g.Flat {
			all = append(all, leaf(face, 0, 0).Parent(0))
		}
	}
	return all
}

// Holds reports whether a shape has a place in the grid.
func (g Grid) Holds(s *Shape) bool {
	if p := s.position; g.Flat {
		return s.outline == nil && min(p.x, p.y) >= g.Min && max(p.x, p.y) <= g.Max
	}
	return s.position.onEarth()
}

// Check is Holds with a reason.
func (g Grid) Check(s *Shape) error {
	switch {
	case g.Holds(s):
		return nil
	case g.Flat:
		return fmt.Errorf("the point [%v, %v] is outside the bounds %v to %v", s.position.x, s.position.y, g.Min, g.Max)
	}
	return s.position.checkOnEarth()
}

// storedCells is how many cells cover a stored shape at most.
const storedCells = 12

// Cells appends cells that together contain a shape. A point has one of MaxLevel.
func (g Grid) Cells(dst []Cell, s *Shape) []Cell {
	switch p := s.position; {
	case !g.Holds(s):
		return append(dst, g.Faces()...)
	case g.Flat:
		return append(dst, leaf(0, (p.x-g.Min)/(g.Max-g.Min), (p.y-g.Min)/(g.Max-g.Min)))
	case s.outline == nil:
		return append(dst, sphereCell(p.vector()))
	}
	return append(dst, g.cover(storedCells, s.outline.relate)...)
}

// rectangle is aligned with the axes of the plane.
type rectangle struct{ low, high pair }

// rectangle contains a cell of a flat grid, with a margin for rounding.
func (g Grid) rectangle(c Cell) rectangle {
	_, s, t, side := c.square()
	margin := mul(max(math.Abs(g.Min), math.Abs(g.Max)), 1e-14)
	at := func(s float64) float64 { return g.Min + mul(s, g.Max-g.Min) }
	return rectangle{pair{at(s) - margin, at(t) - margin}, pair{at(s+side) + margin, at(t+side) + margin}}
}

// ball returns a center and a chord within which lies all that touches the cell. A flat grid's
// coordinates count as longitude and latitude.
func (g Grid) ball(c Cell) (center vector, radius float64) {
	if g.Flat {
		r := g.rectangle(c)
		clamp := func(p pair) pair { return pair{min(max(p.x, -180), 180), min(max(p.y, -90), 90)} }
		low, high := clamp(r.low), clamp(r.high)
		return onSphere(mul(low.x+high.x, 0.5), mul(low.y+high.y, 0.5)), mul(high.x-low.x+high.y-low.y, radiansPerDegree/2) + 2*tolerance
	}
	face, s, t, side := c.square()
	center = onFace(face, s+mul(side, 0.5), t+mul(side, 0.5))
	for _, corner := range [4]pair{{s, t}, {s + side, t}, {s, t + side}, {s + side, t + side}} {
		radius = max(radius, chord(center, onFace(face, corner.x, corner.y)))
	}
	return center, radius + 2*tolerance
}

// overlap is how much of a cell a geometry has. Only none must be certain.
type overlap uint8

const (
	none overlap = iota
	some
	whole
)

func (o *outline) relate(g Grid, c Cell) overlap {
	switch center, radius := g.ball(c); {
	case o.reaches(center, radius):
		return some
	case o.encloses(center):
		return whole
	}
	return none
}

// cover returns up to most cells that contain a geometry, in order. It divides the largest cells first.
func (g Grid) cover(most int, relate func(Grid, Cell) overlap) (done []Cell) {
	var open []Cell
	replace := func(c Cell, parts []Cell) {
		wasOpen, wasDone := len(open), len(done)
		for _, part := range parts {
			switch how := relate(g, part); {
			case how == none:
			case how == whole || part.Level() == MaxLevel:
				done = append(done, part)
			default:
				open = append(open, part)
			}
		}
		if len(open)+len(done) > most {
			open, done = open[:wasOpen], append(done[:wasDone], c)
		}
	}
	replace(0, g.Faces())
	for len(open) > 0 {
		c, children := open[0], open[0].Children()
		open = open[1:]
		replace(c, children[:])
	}
	slices.Sort(done)
	return done
}
