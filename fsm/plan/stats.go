package plan

import (
	"bytes"
	"slices"

	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/index"
	"github.com/impossibledb/idb/fsm/query"
)

// maxSample is how many keys Stats have at least, where an index has more; and at most twice
// as many. A value that one entry in 256 has is seen as frequent.
const maxSample = 256

// Stats say how the entries of an index are spread over its keys, in one shard group. They
// are as of some moment, and never decide what an answer is.
type Stats struct {
	entries float64
	// Of the first field, the first two together, …: how many different values there are,
	// and how many entries one has that is not frequent.
	distinct, usual []float64
	sample          []sampled  // in order
	values          [][][]byte // of each field, the keys of its values in the sample, in order
	step            float64    // how many entries a sampled one stands for
}

type sampled struct {
	key   []byte
	parts [][]byte // the keys of the fields' values, as they ascend
}

// Entries is how many there were.
func (s *Stats) Entries() uint64 { return uint64(s.entries) }

// Distinct is how many different values the first n fields had.
func (s *Stats) Distinct(n int) uint64 { return uint64(s.distinct[n-1]) }

// Counter makes Stats of an index's entries.
type Counter struct {
	index *index.Index
	stats Stats
	last  []byte
	ends  []int // of the fields in last
	every int   // how many entries lie between two sampled ones
	left  int   // before the next
}

// NewCounter begins.
func NewCounter(x *index.Index) *Counter {
	n := len(x.Spec().Fields)
	return &Counter{index: x, every: 1, stats: Stats{distinct: make([]float64, n), usual: make([]float64, n)}}
}

// Add takes the next entry's key. Keys come in order.
func (c *Counter) Add(key []byte) {
	s := &c.stats
	if s.entries++; !bytes.Equal(key, c.last) {
		same := 0
		for same < min(len(key), len(c.last)) && key[same] == c.last[same] {
			same++
		}
		for i, end := range c.ends { // the first field that differs, and those behind it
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

func (c *Counter) count(from int) {
	for i := from; i < len(c.stats.distinct); i++ {
		c.stats.distinct[i]++
	}
}

func (c *Counter) sampled() sampled {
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

// fieldEnds says where in a key the fields end. One whose value was cut has all that it may
// have.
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

// Stats ends the counting.
func (c *Counter) Stats() *Stats {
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

// rows is how many entries a walk has, about.
func (s *Stats) rows(w *Walk) (n float64) {
	usual := s.step
	if w.Fixed > 0 {
		usual = s.usual[w.Fixed-1]
	}
	if w.Bound > w.Fixed && w.Bound > 1 {
		usual *= s.share(w.Bound-1, w.last) / float64(max(len(w.last), 1))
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

// atMost is how many entries some ranges have by the sample alone, rounded up.
func (s *Stats) atMost(keys []index.Range) float64 {
	hits := 1.0
	for i := range keys {
		hits += s.hits(&keys[i])
	}
	return min(hits*s.step, s.entries)
}

// hits is how many sampled keys lie in a range.
func (s *Stats) hits(r *index.Range) float64 {
	from, _ := slices.BinarySearchFunc(s.sample, r.From, compareSampled)
	to, _ := slices.BinarySearchFunc(s.sample, r.To, compareSampled)
	return float64(max(to-from, 0))
}

func compareSampled(s sampled, key []byte) int { return bytes.Compare(s.key, key) }

// satisfying is share for a comparison. It looks for the sample in a long list, whose ranges may not be needed.
func (s *Stats) satisfying(field int, a *query.Ask) (share float64, ok bool) {
	if len(a.In) <= maxKeys {
		some, _, ok := rangesOf(a)
		return s.share(field, some), ok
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

// share is how many of all entries have a field's value in some ranges: from 0 to 1.
func (s *Stats) share(field int, some ranges) float64 {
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

// nulls is how many of all entries do not say whether the document has a field: it is
// missing, or null.
func (s *Stats) nulls(field int) float64 { return s.share(field, ranges{index.Nothing}) }
