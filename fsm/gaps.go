package fsm

import (
	"slices"
	"sort"
	"strings"
	"sync"

	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/fsm/mvcc"
)

// gapSet has long runs of deleted index entries and documents, which scans skip. Such rows stay until the history is
// collected: a queue has some for each finished job. Readers add gaps, and Apply splits a gap when it writes into it.
// The result of Apply does not depend on them.
//
// Invariant: the newest version of each key in a gap is a deletion at or before Gap.Deleted. The exceptions are a
// batch that is not published yet, and the rows of a partition or an index that is not served yet.
type gapSet struct {
	mu    sync.RWMutex
	all   []mvcc.Gap // guarded by mu; in order and disjoint
	bytes int        // guarded by mu; the size of all
}

const (
	// maxGapBytes bounds the gaps of a replica, each with gapBytes besides its keys.
	maxGapBytes = 128 << 10
	gapBytes    = 64
	// maxGapsAdded is how many gaps one reader adds. Each is compared with the rows written meanwhile.
	maxGapsAdded = 128
)

// searchLocked returns the position of the first gap that ends after a key.
func (s *gapSet) searchLocked(key string) int {
	return sort.Search(len(s.all), func(i int) bool { return s.all[i].To > key })
}

// add merges a gap into the set. It was found in a state that had all log entries up to since.
func (s *gapSet) add(g mvcc.Gap, written *writtenRows, since uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	var inside []string
	_, known := written.any(since, func(key string) bool {
		if key >= g.From && key < g.To {
			inside = append(inside, key)
		}
		return false
	})
	if !known {
		return
	}
	first := s.searchLocked(g.From)
	end := first
	for ; end < len(s.all) && s.all[end].From < g.To; end++ {
		old := &s.all[end]
		g = mvcc.Gap{From: min(g.From, old.From), To: max(g.To, old.To), Deleted: max(g.Deleted, old.Deleted), Rows: max(g.Rows, old.Rows)}
	}
	s.replaceLocked(first, end, g)
	if mutant.On(mutant.GapAddedLate) {
		return
	}
	for _, key := range inside {
		s.splitLocked(key)
	}
}

// split removes the rows of a batch from the gaps. The batch must be in the list of written rows already.
func (s *gapSet) split(batch *rowKeys) {
	if len(batch.ends) == 0 || mutant.On(mutant.GapStale) {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.all) == 0 {
		return
	}
	keys, start := string(batch.keys), 0
	for _, end := range batch.ends {
		s.splitLocked(keys[start:end])
		start = end
	}
}

func (s *gapSet) splitLocked(key string) {
	i := s.searchLocked(key)
	if i == len(s.all) || key < s.all[i].From {
		return
	}
	before := s.all[i]
	before.Rows /= 2
	after := before
	before.To, after.From = strings.Clone(key), string(mvcc.AfterEntry([]byte(key)))
	s.replaceLocked(i, i+1, slices.DeleteFunc([]mvcc.Gap{before, after}, func(g mvcc.Gap) bool { return g.From >= g.To })...)
}

// replaceLocked replaces all[first:end]. If the gaps then take too much memory, it drops the shorter half.
func (s *gapSet) replaceLocked(first, end int, with ...mvcc.Gap) {
	s.bytes += sizeOfGaps(with) - sizeOfGaps(s.all[first:end])
	s.all = slices.Replace(s.all, first, end, with...)
	for s.bytes > maxGapBytes {
		slices.SortFunc(s.all, func(a, b mvcc.Gap) int { return b.Rows - a.Rows })
		s.all = slices.Delete(s.all, len(s.all)/2, len(s.all))
		slices.SortFunc(s.all, func(a, b mvcc.Gap) int { return strings.Compare(a.From, b.From) })
		s.bytes = sizeOfGaps(s.all)
	}
}

func sizeOfGaps(gaps []mvcc.Gap) (bytes int) {
	for i := range gaps {
		bytes += gapBytes + len(gaps[i].From) + len(gaps[i].To)
	}
	return bytes
}

// reset drops all gaps. The list of written rows must have been reset already.
func (s *gapSet) reset() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.all, s.bytes = nil, 0
}

// gapReader is mvcc.Gaps for a reader that was opened after the log entry since was applied.
//
// The gaps may be of another state than the reader's. That does not matter to a read at a timestamp, which has
// every write up to it and skips only earlier deletions. The validation of an optimistic read finds the
// difference. Other queries use no gaps.
type gapReader struct {
	m *Machine
	// view is from before the reader. Under a later one, rows that the reader needs may have been removed,
	// by garbage collection or after a move, and a gap may span their keys.
	view  *view
	since uint64
	added int
}

func (r *gapReader) GapAt(key []byte) (mvcc.Gap, bool) {
	s := &r.m.gaps
	s.mu.RLock()
	defer s.mu.RUnlock()
	if i := s.searchLocked(string(key)); i < len(s.all) && s.all[i].From <= string(key) {
		return s.all[i], r.m.view.Load() == r.view
	}
	return mvcc.Gap{}, false
}

func (r *gapReader) AddGap(g mvcc.Gap) {
	if r.added++; r.added <= maxGapsAdded {
		r.m.gaps.add(g, &r.m.written, r.since)
	}
}
