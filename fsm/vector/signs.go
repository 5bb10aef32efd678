package vector

import (
	"math"
	"math/bits"

	"github.com/impossibledb/idb/client/doc"
)

// scanChunk considers the entries whose signs and filter fields allow them to matter.
func (s *search) scanChunk(from *source, k *chunk) {
	size := codeBytes(from.dimensions)
	s.compared += len(k.rows)
	s.rows = s.promising(s.rows[:0], k, from.verdicts)
	for _, n := range s.rows { // the CPU overlaps these reads, and would wait for each in the loop below
		for at := 0; at < min(size, 256); at += 64 {
			s.touched += k.codes[n*size+at]
		}
	}
	for _, n := range s.rows {
		low, high := s.bounds(k.codes[n*size:][:size])
		if high < s.floor {
			continue
		}
		v := s.verdictOf(from, k, n)
		if v == fails {
			continue
		}
		partition, id := k.rows[n].partition, string(k.id(n))
		if from.visible(partition, id) {
			s.consider(partition, id, low, high, v)
		}
	}
}

// verdictOf evaluates the filters for a row, unless that was done for equal filter fields.
func (s *search) verdictOf(from *source, k *chunk, n int) verdict {
	shared := k.rows[n].filters
	switch {
	case len(s.filters) == 0:
		return s.evaluate(nil, "")
	case shared == 0:
		return s.evaluate(k.fields(n), string(k.id(n)))
	case s.byID:
		return s.evaluate(doc.Raw(from.filters[shared]), string(k.id(n)))
	case from.verdicts[shared] == unevaluated:
		from.verdicts[shared] = s.evaluate(doc.Raw(from.filters[shared]), "")
	}
	return from.verdicts[shared]
}

// promising appends the rows of a chunk whose signs allow them to reach the floor, and that are not known to fail the filter.
func (s *search) promising(rows []int, k *chunk, verdicts []verdict) []int {
	table, unit, base := s.probe.table, s.probe.tableUnit, s.probe.tableBase
	bySigns := s.signSpread > 0 && !math.IsInf(s.floor, -1)
	var sums [blockRows]uint16
	for b := range k.blocks {
		first, found := b*blockRows, uint32(math.MaxUint32)
		if bySigns {
			found = sumBlock(k.block(b), table, s.leastSum(&k.blocks[b]), &sums)
		}
		for found &= 1<<min(len(k.rows)-first, blockRows) - 1; found != 0; found &= found - 1 {
			n := bits.TrailingZeros32(found)
			r := &k.rows[first+n]
			if verdicts[r.filters] == fails || bySigns && (float64(sums[n])*unit+base)*float64(r.signFactor) < s.leastEstimate(s.needed(float64(r.length)), r.signError) {
				continue
			}
			rows = append(rows, first+n)
		}
	}
	return rows
}

// needed is the cosine at which a vector of some length reaches the floor. For a zero vector it is
// infinite or NaN. NaN excludes nothing, here and below.
func (s *search) needed(length float64) float64 {
	switch {
	case s.byCosine:
		return s.floor
	case math.IsInf(length, 1): // beyond 32 bits
		return math.NaN()
	case s.field.similarity == dotProduct:
		return s.floor / (length * s.norm)
	}
	return (s.floor + length*length + s.norm*s.norm) / (2 * length * s.norm)
}

// leastEstimate is the lowest estimate that the signs may give for a cosine of at least cos. Only the part
// of the query that is orthogonal to the vector meets their error.
func (s *search) leastEstimate(cos float64, signError float32) float64 {
	const least = 0.1 // a margin for the rounding of the table
	sin := 1.0
	if cos > 0 {
		sin = math.Sqrt(max(1-cos*cos, least))
	}
	return cos - s.signSpread*float64(signError)*sin
}

// leastSum is a sum below which no row of a block can reach the floor.
func (s *search) leastSum(b *extremes) uint16 {
	cos := s.floor
	if shortest, longest := float64(b.shortest), float64(b.longest); !s.byCosine {
		best := math.Sqrt(max(s.floor+s.norm*s.norm, 0)) // the length that needs the lowest cosine for a distance
		cos = min(s.needed(shortest), s.needed(longest), s.needed(min(max(best, shortest), longest)))
	}
	estimate, factor := s.leastEstimate(cos, b.mostError), b.mostFactor
	if estimate < 0 {
		factor = b.leastFactor
	}
	if sum := (estimate/float64(factor) - s.probe.tableBase) / s.probe.tableUnit; sum > 0 {
		return uint16(min(sum, math.MaxUint16))
	}
	return 0
}
