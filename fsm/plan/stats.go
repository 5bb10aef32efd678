package plan

import (
	"bytes"
	"slices"

	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/index"
	"github.com/impossibledb/idb/fsm/query"
)

// maxSample is the minimum size of the sample of an index that has more entries. The maximum is twice that. A value
// that occurs in one of 256 entries is recognized as frequent.
const maxSample = 256

// Stats describe the distribution of an index's keys in one shard group: the numbers of distinct values, and an
// evenly spaced sample that serves as an equi-depth histogram. They may be stale, and never affect the result of a
// query.
type Stats struct {
	entries float64
	// For each prefix of the index's fields: the number of distinct values, and the average number of entries of a
	// value that is not frequent.
	distinct, usual []float64
	sample          []sampled  // sorted
	values          [][][]byte // for each field, the sorted keys of its values in the sample
	step            float64    // number of entries that a sampled key represents
}

type sampled struct {
	key   []byte
	parts [][]byte // the keys of the fields' values, in ascending encoding
}

// Entries returns the number of entries at the time the statistics were collected.
func (s *Stats) Entries() uint64 { return uint64(s.entries) }

// Distinct returns the number of distinct values of the first n fields.
func (s *Stats) Distinct(n int) uint64 { return uint64(s.distinct[n-1]) }

// StatsBuilder computes Stats from the entries of an index.
type StatsBuilder struct {
	index *index.Index
	stats Stats
	last  []byte
	ends  []int // end offsets of the fields in last
	every int   // distance between two sampled entries
	left  int   // entries to skip before the next sampled one
}

// NewStatsBuilder returns a builder that has seen no entries.
func NewStatsBuilder(x *index.Index) *StatsBuilder {
	n := len(x.Spec().Fields)
	return &StatsBuilder{index: x, every: 1, stats: Stats{distinct: make([]float64, n), usual: make([]float64, n)}}
}

// Add adds the key of the next entry. Keys must arrive in order.
func (c *StatsBuilder) Add(key []byte) {
	s := &c.stats
	if s.entries++; !bytes.Equal(key, c.last) {
		same := 0
		for same < min(len(key), len(c.last)) && key[same] == c.last[same] {
			same++
		}
		for i, end := range c.ends { // count the first field that differs, and those after it
			if same < end {
				c.count(i)
				break
			}
		}
		if len(c.ends) == 0 {
			c.count(0)
		}
		c.last = append(c.last[:0], key...)
		c.ends = fieldEnds(c.ends[:0], c.index, key)
	}
	if c.left > 0 {
		c.left--
		return
	}
	c.left = c.every - 1
	s.sample = append(s.sample, c.sampled())
	if len(s.sample) == 2*maxSample {
		for i := range maxSample {
			s.sample[i] = s.sample[2*i]
		}
		clear(s.sample[maxSample:])
		s.sample = s.sample[:maxSample]
		c.every *= 2
	}
}

func (c *StatsBuilder) count(from int) {
	for i := from; i < len(c.stats.distinct); i++ {
		c.stats.distinct[i]++
	}
}

func (c *StatsBuilder) sampled() sampled {
	s := sampled{key: bytes.Clone(c.last)}
	start := 0
	for i, end := range c.ends {
		part := s.key[start:end:end]
		if c.index.Spec().Fields[i].Descending {
			part = bytes.Clone(part)
			for j := range part {
				part[j] = ^part[j]
			}
		}
		s.parts, start = append(s.parts, part), end
	}
	return s
}

// fieldEnds appends the end offset of each field in a key. A truncated field has the maximum length.
func fieldEnds(ends []int, x *index.Index, key []byte) []int {
	start, share := 0, index.MaxKeyBytes/len(x.Spec().Fields)
	for _, f := range x.Spec().Fields {
		n := doc.OrderedKeyLen(key[start:], flipOf(f.Descending))
		if n == 0 || n > share {
			n = min(share, len(key)-start)
		}
		start += n
		ends = append(ends, start)
	}
	return ends
}

// Stats completes the statistics and returns them.
func (c *StatsBuilder) Stats() *Stats {
	s := &c.stats
	s.step = float64(c.every)
	for i := range s.usual {
		entries, distinct := s.entries, s.distinct[i]
		for from := 0; from < len(s.sample); {
			to := from + 1
			for to < len(s.sample) && slices.EqualFunc(s.sample[from].parts[:i+1], s.sample[to].parts[:i+1], bytes.Equal) {
				to++
			}
			if n := to - from; n > 1 { // a frequent value
				entries, distinct = entries-float64(n)*s.step, distinct-1
			}
			from = to
		}
		s.usual[i] = max(entries, distinct, 1) / max(distinct, 1)
		values := make([][]byte, len(s.sample))
		for j := range s.sample {
			values[j] = s.sample[j].parts[i]
		}
		slices.SortFunc(values, bytes.Compare)
		s.values = append(s.values, values)
	}
	return s
}

// rows estimates the number of entries within a scan's bounds.
func (s *Stats) rows(w *IndexScan) (n float64) {
	usual := s.step
	if w.Fixed > 0 {
		usual = s.usual[w.Fixed-1]
	}
	if w.Bound > w.Fixed && w.Bound > 1 {
		usual *= s.selectivity(w.Bound-1, w.last) / float64(max(len(w.last), 1))
	}
	for i := range w.Keys {
		if hits := s.hits(&w.Keys[i]); hits > 1 {
			n += hits * s.step
		} else {
			n += min(usual, s.step*(hits+0.5))
		}
	}
	return min(n, s.entries)
}

// atMost estimates the entries in some ranges from the sample alone, rounded up.
func (s *Stats) atMost(keys []index.Range) float64 {
	hits := 1.0
	for i := range keys {
		hits += s.hits(&keys[i])
	}
	return min(hits*s.step, s.entries)
}

// hits returns the number of sampled keys in a range.
func (s *Stats) hits(r *index.Range) float64 {
	from, _ := slices.BinarySearchFunc(s.sample, r.From, compareSampled)
	to, _ := slices.BinarySearchFunc(s.sample, r.To, compareSampled)
	return float64(max(to-from, 0))
}

func compareSampled(s sampled, key []byte) int { return bytes.Compare(s.key, key) }

// predicateSelectivity is selectivity for a predicate. For a long list it searches the list for each sampled value,
// because the list's ranges may never be needed.
func (s *Stats) predicateSelectivity(field int, a *query.Predicate) (share float64, ok bool) {
	if len(a.In) <= maxKeys {
		some, _, ok := rangesOf(a)
		return s.selectivity(field, some), ok
	}
	var buf []byte
	hits := 0.0
	for _, key := range s.values[field] {
		if _, found := slices.BinarySearchFunc(a.In, key, func(v doc.Raw, key []byte) int {
			buf = doc.AppendOrderedKey(buf[:0], v)
			return bytes.Compare(buf, key)
		}); found {
			hits++
		}
	}
	return max(hits, 0.5) / float64(len(s.sample)), true
}

// selectivity estimates the fraction of all entries whose value of a field is in some ranges, from 0 to 1.
func (s *Stats) selectivity(field int, some ranges) float64 {
	if len(s.sample) == 0 || len(some) == 0 {
		return 0
	}
	hits := 0.0
	for _, r := range some {
		from, _ := slices.BinarySearchFunc(s.values[field], r.From, bytes.Compare)
		n, _ := slices.BinarySearchFunc(s.values[field][from:], r.To, bytes.Compare)
		hits += float64(n)
	}
	if hits > 1 || field > 0 || !some.points() {
		return max(hits, 0.5) / float64(len(s.sample))
	}
	return min(1, s.usual[0]*float64(len(some))/s.entries)
}

// nulls estimates the fraction of all entries in which a field is null or missing. A key does not distinguish the
// two.
func (s *Stats) nulls(field int) float64 { return s.selectivity(field, ranges{index.Nullish}) }
