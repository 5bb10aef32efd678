package vector

import (
	"cmp"
	"math"
	"slices"

	"github.com/impossibledb/idb/fsm"
)

// The clustering is an incremental spherical k-means. It compares directions, whatever the similarity is.

const (
	// minClustered is the number of entries from which cells save a search more than they cost.
	minClustered = 2048
	// visitsPerChange is how many entries are visited for each one that has come or gone.
	visitsPerChange = 2
	// neighborCells is how many cells a visit considers for the entries of one.
	neighborCells = 64
)

// Improved implements fsm.Revisable.
func (c *codes) Improved() fsm.Revisable {
	isSmall := len(c.cells) == 0 && c.count < minClustered
	if isSmall || c.dimensions <= fewDimensions || len(c.loose) == 0 && c.unvisited <= 0 {
		return nil
	}
	next := c.revision()
	if len(next.cells) == 0 { // the first split replaces this center
		next.cells = make([]chunk, 1)
		next.centers = make([]byte, codeBytes(c.dimensions))
	}
	if len(next.loose) > 0 {
		entries := next.loose[0].entries()
		next.loose = slices.Delete(next.loose, 0, 1)
		next.assign(entries)
		next.scheduleVisits(len(entries))
	}
	for visited := 0; len(next.loose) == 0 && next.unvisited > 0 && visited < looseRows; {
		visited += next.visit()
	}
	for i := 0; i < len(next.cells); i++ {
		for len(next.cells[i].rows) > next.maxCellRows() {
			next.split(i)
		}
	}
	next.measure()
	return next
}

// maxCellRows balances the centers that a search compares against the entries of the cells that it reads.
func (c *codes) maxCellRows() int {
	return max(4*blockRows, int(math.Sqrt(float64(c.count))))
}

func (c *codes) scheduleVisits(changes int) {
	c.unvisited = min(c.unvisited+visitsPerChange*changes, visitsPerChange*c.count)
}

func (c *codes) center(cell int) code {
	size := codeBytes(c.dimensions)
	return c.centers[cell*size:][:size]
}

func (c *codes) allCells() []int {
	cells := make([]int, len(c.cells))
	for i := range cells {
		cells[i] = i
	}
	return cells
}

// nearest returns the first of some cells whose center is most similar to a probe.
func (c *codes) nearest(p *probe, cells []int) (best int) {
	highest := math.Inf(-1)
	for _, cell := range cells {
		if cos := p.estimate(c.center(cell)); cos > highest {
			best, highest = cell, cos
		}
	}
	return best
}

// assign adds entries to their nearest cells.
func (c *codes) assign(entries []entry) {
	var p probe
	cells := c.allCells()
	for i := range entries {
		p.setCode(entries[i].code)
		c.cells[c.nearest(&p, cells)].add(&entries[i])
	}
}

// reassign moves those entries of a cell that are nearer to one of its neighbors.
func (c *codes) reassign(cell int, entries []entry) {
	var p probe
	p.setCode(c.center(cell))
	cosines := make([]float64, len(c.cells))
	for i := range cosines {
		cosines[i] = p.estimate(c.center(i))
	}
	cosines[cell] = math.Inf(1) // so it wins ties
	neighbors := c.allCells()
	slices.SortFunc(neighbors, func(a, b int) int { return cmp.Compare(cosines[b], cosines[a]) })
	neighbors = neighbors[:min(len(neighbors), neighborCells)]

	staying := entries[:0]
	for _, e := range entries {
		p.setCode(e.code)
		if to := c.nearest(&p, neighbors); to != cell {
			c.cells[to].add(&e)
		} else {
			staying = append(staying, e)
		}
	}
	c.cells[cell] = chunkOf(staying)
}

// visit centers the next cell, or dissolves it if it is nearly empty. It returns its work in entries.
func (c *codes) visit() (work int) {
	cell := c.nextCell % len(c.cells)
	entries := c.cells[cell].entries()
	if len(entries) < c.maxCellRows()/16 && len(c.cells) > 1 {
		size := codeBytes(c.dimensions)
		c.cells = slices.Delete(c.cells, cell, cell+1)
		c.centers = slices.Delete(c.centers, cell*size, (cell+1)*size)
		c.assign(entries)
		c.nextCell = cell
	} else {
		copy(c.center(cell), c.centerOf(entries))
		c.reassign(cell, entries)
		c.nextCell = cell + 1
	}
	work = max(len(entries), 1)
	c.unvisited -= work
	return work
}

// split divides a cell by 2-means. Each part gets an eighth at least, so equal vectors are divided too.
func (c *codes) split(cell int) {
	const rounds = 4
	entries := c.cells[cell].entries()
	cut, least := len(entries)/2, len(entries)/8
	for range rounds {
		cut = orderBetween(entries, c.centerOf(entries[:cut]), c.centerOf(entries[cut:]))
		cut = min(max(cut, least), len(entries)-least)
	}
	c.cells[cell] = chunkOf(entries[:cut])
	copy(c.center(cell), c.centerOf(entries[:cut]))
	c.cells = append(c.cells, chunkOf(entries[cut:]))
	c.centers = append(c.centers, c.centerOf(entries[cut:])...)
}

// orderBetween sorts entries from one center to another, and returns how many are more similar to the first.
func orderBetween(entries []entry, first, second code) (nearFirst int) {
	var from, to probe
	from.setCode(first)
	to.setCode(second)
	margins, order := make([]float64, len(entries)), make([]int, len(entries))
	for i := range entries {
		order[i] = i
		margins[i] = to.estimate(entries[i].code) - from.estimate(entries[i].code)
		if margins[i] < 0 {
			nearFirst++
		}
	}
	slices.SortFunc(order, func(a, b int) int { return cmp.Compare(margins[a], margins[b]) })
	unsorted := slices.Clone(entries)
	for i, at := range order {
		entries[i] = unsorted[at]
	}
	return nearFirst
}

// centerOf returns the code of the mean direction of some entries.
func (c *codes) centerOf(entries []entry) code {
	half := padded(c.dimensions) / 2
	lower, upper := make([]int32, half), make([]int32, half)
	for i := range entries {
		for at, b := range entries[i].code.levels()[:half] {
			lower[at] += int32(b & 15)
			upper[at] += int32(b >> 4)
		}
	}
	u, square := make([]float64, 2*half), 0.0
	for i, sum := range append(lower, upper...) {
		u[i] = float64(sum) - 7.5*float64(len(entries))
		square += u[i] * u[i]
	}
	norm := math.Sqrt(square)
	for i := 0; i < len(u) && norm > 0; i++ {
		u[i] /= norm
	}
	return appendRotated(nil, u, norm)
}
