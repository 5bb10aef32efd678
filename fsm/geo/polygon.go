package geo

import (
	"errors"
	"fmt"
	"slices"

	"github.com/golang/geo/s2"
)

// ring is the shell of a polygon, or one of its holes.
type ring struct {
	shell     int32    // the number of the polygon's first ring
	positions []vector // the last repeats the first
	hasOrigin bool     // it encloses s2.OriginPoint
}

// addRing appends a closed ring. It encloses the smaller side, or if strict the side on its left.
func (o *outline) addRing(positions []vector, shell int32, strict bool) {
	r := ring{shell: shell, positions: positions}
	// The angle at a vertex tells whether the left side contains it. Each crossing on the way to the origin reverses that.
	r.hasOrigin = s2.AngleContainsVertex(point(positions[0]), point(positions[1]), point(positions[2]))
	for i := range positions[1:] {
		if separates(positions[i], positions[i+1], positions[1]) {
			r.hasOrigin = !r.hasOrigin
		}
	}
	if !strict && turning(positions) < 0 {
		r.hasOrigin = !r.hasOrigin
	}
	if r.hasOrigin {
		o.aroundOrigin = toggle(o.aroundOrigin, shell)
	}
	o.add(positions, int32(len(o.rings)))
	o.rings = append(o.rings, r)
}

// turning is the sum of a ring's turns to the left. It is positive if the left side is the smaller one.
func turning(positions []vector) (total float64) {
	before := positions[len(positions)-2]
	for i, at := range positions[:len(positions)-1] {
		turn := angle(normal(before, at), normal(at, positions[i+1]))
		if s2.RobustSign(point(before), point(at), point(positions[i+1])) == s2.Clockwise {
			turn = -turn
		}
		total, before = total+turn, at
	}
	return total
}

// separates reports whether the edge from a to b lies between the origin and p.
func separates(a, b, p vector) bool {
	return s2.EdgeOrVertexCrossing(s2.OriginPoint(), point(p), point(a), point(b))
}

// toggle adds a number to a set, or removes it.
func toggle(set []int32, n int32) []int32 {
	i, found := slices.BinarySearch(set, n)
	if found {
		return slices.Delete(set, i, i+1)
	}
	return slices.Insert(set, i, n)
}

// towards accepts the boxes that may have an edge between the origin and p.
func towards(p vector) func(*box) bool {
	axis := cross(s2.OriginPoint().Vector, p)
	return func(b *box) bool { return b.straddles(axis) }
}

// encloses reports whether p is inside one of the polygons. On a border the result is arbitrary.
func (o *outline) encloses(p vector) bool {
	if len(o.rings) == 0 {
		return false
	}
	var space [8]int32
	inside := append(space[:0], o.aroundOrigin...)
	o.find(towards(p), func(e *edge) bool {
		if e.ring != noRing && separates(e.a, e.b, p) {
			inside = toggle(inside, o.rings[e.ring].shell)
		}
		return false
	})
	return len(inside) > 0
}

// Validation runs in Apply, so its work is bounded. Real polygons need less than a quarter of this.
const (
	freeSteps    = 1_000_000
	stepsPerEdge = 400
)

var errTooComplex = errors.New("the polygon has too many edges close to each other to be validated (simplify or split it)")

// validation checks the polygons of an outline.
type validation struct {
	*outline
	steps int // left
}

// checkPolygons rejects what MongoDB rejects. The polygons of one geometry may overlap.
func (o *outline) checkPolygons() error {
	v := validation{o, freeSteps + stepsPerEdge*len(o.edges)}
	if err := v.checkCrossings(); err != nil {
		return err
	}
	for shell := 0; shell < len(o.rings); {
		end := shell + 1
		for end < len(o.rings) && o.rings[end].shell == int32(shell) {
			end++
		}
		if err := v.checkRings(int32(shell), int32(end)); err != nil {
			return err
		}
		shell = end
	}
	return nil
}

// counted makes a search end when the steps are used up.
func (v *validation) counted(enter func(*box) bool) func(*box) bool {
	return func(b *box) bool {
		v.steps--
		return v.steps >= 0 && enter(b)
	}
}

// name describes a ring for an error.
func (o *outline) name(r int32) string {
	shell, polygon := o.rings[r].shell, 0
	if shell == 0 {
		return fmt.Sprintf("ring %d", r)
	}
	for i := range shell {
		if o.rings[i].shell == i {
			polygon++
		}
	}
	return fmt.Sprintf("ring %d of polygon %d", r-shell, polygon)
}

func (v *validation) checkCrossings() (err error) {
	for i := 0; i < len(v.edges) && err == nil; i++ {
		e := &v.edges[i]
		if e.ring == noRing {
			continue
		}
		v.find(v.counted(along(e)), func(f *edge) bool {
			switch {
			case f == e || f.ring == noRing || v.rings[f.ring].shell != v.rings[e.ring].shell:
			case e.ring == f.ring && e.a == f.a:
				err = fmt.Errorf("%s passes a position twice", v.name(e.ring))
			case e.ring != f.ring && (e.a == f.a && e.b == f.b || e.a == f.b && e.b == f.a):
				err = fmt.Errorf("%s shares an edge with %s", v.name(e.ring), v.name(f.ring))
			case !e.crosses(f):
			case e.ring == f.ring:
				err = fmt.Errorf("%s crosses itself", v.name(e.ring))
			default:
				err = fmt.Errorf("%s crosses %s", v.name(e.ring), v.name(f.ring))
			}
			return err != nil
		})
	}
	if v.steps < 0 {
		return errTooComplex
	}
	return err
}

// checkRings checks the holes of the polygon whose rings have the numbers from shell up to end.
func (v *validation) checkRings(shell, end int32) error {
	if end == shell+1 {
		return nil
	}
	type use struct {
		rings   int
		inShell bool
	}
	uses, hasOrigin := map[vector]use{}, false
	for r := shell; r < end; r++ {
		hasOrigin = hasOrigin != v.rings[r].hasOrigin
		for _, p := range v.rings[r].positions[1:] {
			uses[p] = use{uses[p].rings + 1, uses[p].inShell || r == shell}
		}
	}
	for r := shell + 1; r < end; r++ {
		own, shared := v.rings[r].positions[0], 0
		for _, p := range v.rings[r].positions[1:] {
			if uses[p].inShell {
				shared++
			}
			if uses[p].rings == 1 {
				own = p
			}
		}
		if shared > 1 || uses[own].rings > 1 {
			return fmt.Errorf("%s shares more than one position with another ring", v.name(r))
		}
		inside := hasOrigin != v.rings[r].hasOrigin // of the polygon without this hole
		v.find(v.counted(towards(own)), func(e *edge) bool {
			inside = inside != (e.ring >= shell && e.ring < end && e.ring != r && separates(e.a, e.b, own))
			return false
		})
		if v.steps < 0 {
			return errTooComplex
		}
		if !inside {
			return fmt.Errorf("%s is not a hole: it lies outside the first ring, or inside another hole", v.name(r))
		}
	}
	return nil
}

// exteriors returns a position just outside each ring, unless another polygon covers it.
func (o *outline) exteriors() (all []vector) {
	for _, e := range o.starts {
		if e.ring != noRing {
			all = append(all, slices.DeleteFunc(e.beside(e.middle()), o.covers)...)
		}
	}
	return all
}
