package fsm

import (
	"sync"
	"sync/atomic"

	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/fsm/mvcc"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/txn/hlc"
)

// indexGaps remembers where index scans began with many deleted entries, so that the next scan from
// there skips them. Such entries stay until the history is collected: a queue has one for each finished
// job before its first open one. Readers keep the gaps; Apply does not know of them.
type indexGaps struct {
	stored atomic.Uint64 // how many gaps were ever stored

	mu  sync.Mutex
	all map[scanStart]gap // guarded by mu
}

// scanStart is where a scan begins: at its lower bound or, in reverse, at its upper one.
type scanStart struct {
	index   placement.IndexID
	bound   string
	reverse bool
}

// gap is the entries between a scan's start and edge.
//
// Invariant: the newest version of each is a deletion at or before deleted, unless the list of written
// rows has the entry behind since.
type gap struct {
	edge    string
	deleted hlc.Timestamp
	since   uint64
	number  uint64 // of indexGaps.stored: a reader that was opened before may have an older state
}

// maxGaps is how many gaps a replica remembers. When there are more it begins anew.
const maxGaps = 256

// skipGap narrows a walk by the gap at its start, and has the walk report a longer one.
//
// A write into the gap may be in the reader's state and not yet listed. It is younger than any timestamp
// that can be read, and the validation of a first look finds it. Other reads use no gaps.
func (s *snapshot) skipGap(w *mvcc.Walk) {
	if s.at == 0 && !s.glance {
		return
	}
	gaps, since, bound := &s.m.gaps, s.since, &w.From
	if w.Reverse {
		bound = &w.To
	}
	index, reverse, first := w.Index, w.Reverse, *bound
	var deleted hlc.Timestamp
	if s.gapsBefore > 0 {
		if g, ok := s.gapAt(scanStart{index, string(first), reverse}); ok {
			*bound, deleted = []byte(g.edge), g.deleted
		}
	}
	w.Gap = func(edge []byte, latest hlc.Timestamp) {
		gaps.mu.Lock()
		defer gaps.mu.Unlock()
		if gaps.all == nil || len(gaps.all) >= maxGaps {
			gaps.all = map[scanStart]gap{}
		}
		gaps.all[scanStart{index, string(first), reverse}] = gap{string(edge), max(deleted, latest), since, gaps.stored.Add(1)}
	}
}

// gapAt is the gap that this snapshot may skip, shortened to the first entry that was written into it.
func (s *snapshot) gapAt(start scanStart) (gap, bool) {
	gaps := &s.m.gaps
	gaps.mu.Lock()
	defer gaps.mu.Unlock()
	g, ok := gaps.all[start]
	if !ok || g.number > s.gapsBefore || s.at != 0 && s.at < g.deleted {
		return g, false
	}
	head := string(mvcc.AppendNumbered(nil, 0, mvcc.KindIndex, uint32(start.index))[groupBytes:])
	_, known := s.m.written.any(g.since, func(row string) bool {
		if len(row) <= len(head) || row[:len(head)] != head {
			return false
		}
		switch entry := row[len(head):]; {
		case !start.reverse && entry >= start.bound && entry < g.edge:
			g.edge = entry
		case start.reverse && entry < start.bound && entry >= g.edge:
			g.edge = min(string(mvcc.BehindEntry([]byte(entry))), start.bound)
		}
		return false
	})
	if mutant.On(mutant.GapStale) {
		return gaps.all[start], true
	}
	if !known {
		delete(gaps.all, start)
		return g, false
	}
	g.since = max(g.since, s.since)
	gaps.all[start] = g
	return g, true
}
