package vector

import (
	"container/heap"
	"context"
	"math"

	"github.com/impossibledb/idb/placement"
)

// source is the codes of one shard group, for one search.
type source struct {
	*codes
	visible  func(placement.PartitionID, string) bool
	verdicts []verdict // by position in filters
}

func (s *search) addSource(c *codes, visible func(placement.PartitionID, string) bool) {
	s.sources = append(s.sources, source{c, visible, make([]verdict, len(c.filters))})
}

const (
	// minCells is how many cells a search reads at least.
	minCells = 24
	// maxLate is how many candidates the later half of the cells may have supplied when a search ends.
	maxLate = 1
	// spareCandidates are kept beyond the limit at least. With fewer, a search would often end by chance.
	spareCandidates = 10
)

// scanSources reads the cells of all groups, the most promising first, and then the loose chunks.
//
// No fixed number of cells suits all data, so the search observes what they yield. It skips the rest once the later
// half of the cells that it has read has supplied hardly any candidates. If the centers say nothing about the
// query, each doubling supplies about 0.7 times the wanted candidates, and the search reads everything.
//
// A cell that the filter empties is no evidence. So a cell counts only if a sample row of it passes the filter.
func (s *search) scanSources(ctx context.Context) {
	var found []int // candidates so far, after each cell that counts
	for order := s.rankCells(); len(order) > 0 && !s.ended && ctx.Err() == nil; heap.Pop(&order) {
		from := &s.sources[order[0].source]
		k := &from.cells[order[0].cell]
		s.scanChunk(from, k)
		if !s.skipsCells || len(k.rows) == 0 || s.verdictOf(from, k, len(k.rows)/2) != doesMatch {
			continue
		}
		found = append(found, s.found)
		late := s.found - found[len(found)/2]
		if len(found) >= minCells && len(s.best) == s.wanted && late <= maxLate {
			break
		}
	}
	for i := range s.sources {
		from := &s.sources[i]
		for n := 0; n < len(from.loose) && !s.ended && ctx.Err() == nil; n++ {
			s.scanChunk(from, &from.loose[n])
		}
	}
}

// rankCells compares the query with all centers.
func (s *search) rankCells() cellOrder {
	cells := 0
	for _, from := range s.sources {
		cells += len(from.cells)
	}
	s.compared += cells
	order := make(cellOrder, 0, cells)
	for i, from := range s.sources {
		for n := range from.cells {
			value := s.probe.estimate(from.center(n))
			if !s.byCosine {
				value = s.bestValue(value, &from.cells[n])
			}
			order = append(order, rankedCell{value, int32(i), int32(n)})
		}
	}
	heap.Init(&order)
	return order
}

// bestValue estimates the highest value in a cell from the cosine of its center, and its most favorable length.
func (s *search) bestValue(cos float64, k *chunk) float64 {
	cos += s.levelSpread // some entries point more toward the query than their center does
	length := cos * s.norm
	if s.field.similarity == dotProduct {
		length = math.Copysign(math.MaxFloat32, cos)
	}
	return s.value(cos, min(max(length, float64(k.shortest)), float64(k.longest), math.MaxFloat32))
}

type rankedCell struct {
	value        float64
	source, cell int32
}

// cellOrder is a heap with the highest value on top.
type cellOrder []rankedCell

func (h cellOrder) Len() int           { return len(h) }
func (h cellOrder) Less(i, j int) bool { return h[i].value > h[j].value }
func (h cellOrder) Swap(i, j int)      { h[i], h[j] = h[j], h[i] }
func (h *cellOrder) Push(c any)        { *h = append(*h, c.(rankedCell)) }
func (h *cellOrder) Pop() any          { *h = (*h)[:len(*h)-1]; return nil }
