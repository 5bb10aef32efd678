package fsm

import (
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/impossibledb/idb/fsm/index"
	"github.com/impossibledb/idb/fsm/mvcc"
	"github.com/impossibledb/idb/fsm/plan"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/txn/hlc"
)

// Index statistics serve only the planner. Each replica computes its own from its stored entries: it scans an index
// in slices, and again when the collection has changed. They are kept in memory, never in the log, and Apply does not
// use them. So they may differ between replicas. After a restart they are recomputed, first for the indexes that
// queries use.

const (
	// maxInlineStatsDocs is the largest number of documents in a group for which a query computes the statistics
	// itself, which takes about a millisecond. For a larger collection, a query scans one slice while the statistics
	// are missing or overdue, because a follower has no maintenance loop that would.
	maxInlineStatsDocs = 2000
	// statsMaxAge is how long statistics stay valid under writes, unless the number of documents changes by a fifth.
	statsMaxAge = 10 * time.Minute
	// overdueFactor multiplies both of these limits. Statistics that exceed the result are overdue: no leader's
	// maintenance loop is refreshing them.
	overdueFactor = 3
)

// statistics holds the statistics of a replica's indexes.
type statistics struct {
	plans plan.Cache

	mu sync.Mutex
	of map[placement.IndexID]*indexStats // guarded by mu
	// pending has the indexes that are new or wanted, so that missing need not visit all.
	pending map[placement.IndexID]struct{} // guarded by mu
	unseen  placement.IndexID              // guarded by mu; missing has noted no index from this one on

	// scanMu is held by the goroutine that scans an index.
	scanMu sync.Mutex
}

type indexStats struct {
	now  *plan.Stats   // immutable; nil: not computed yet
	docs uint64        // documents of the collection when now was computed
	at   hlc.Timestamp // the group clock at that time
	// wanted is set if a query has found them missing or stale.
	wanted bool

	// The state of a scan in progress; nil: there is none. Guarded by scanMu.
	counter *plan.StatsBuilder
	from    []byte
}

// isStale reports whether the statistics are missing, or exceed the limit of their age or of the change in the number
// of documents. Both limits are multiplied by times.
func (s *indexStats) isStale(docs uint64, now hlc.Timestamp, times uint64) bool {
	less, more := min(docs, s.docs), max(docs, s.docs)
	return s.now == nil || more-less > times*(less/5+10) || now.Time().Sub(s.at.Time()) > time.Duration(times)*statsMaxAge
}

// indexLocked returns the state of an index, which it creates if necessary.
func (s *statistics) indexLocked(id placement.IndexID) *indexStats {
	if s.of == nil {
		s.of, s.pending = make(map[placement.IndexID]*indexStats), make(map[placement.IndexID]struct{})
	}
	if s.of[id] == nil {
		s.of[id], s.pending[id] = new(indexStats), struct{}{}
	}
	return s.of[id]
}

// attachStatistics sets the statistics of a collection's indexes, and marks the missing and stale ones as wanted. It
// may scan a slice itself; see maxInlineStatsDocs.
func (m *Machine) attachStatistics(indexes []plan.Index, docs uint64) error {
	s := &m.stats
	missing, alone := false, false
	take := func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		missing, alone = false, false
		for i := range indexes {
			if indexes[i].Configured() { // its keys are not values
				continue
			}
			id := placement.IndexID(indexes[i].Number)
			one := s.indexLocked(id)
			if one.wanted = one.isStale(docs, m.Clock(), 1); one.wanted {
				s.pending[id] = struct{}{}
			}
			missing, alone = missing || one.wanted, alone || one.isStale(docs, m.Clock(), overdueFactor)
			indexes[i].Stats = one.now
		}
	}
	take()
	if !alone && (!missing || docs > maxInlineStatsDocs) {
		return nil
	}
	if _, err := m.UpdateStatistics(2*maxInlineStatsDocs, false); err != nil {
		return err
	}
	take()
	return nil
}

// UpdateStatistics continues computing the missing and wanted statistics. It returns the number of entries that it
// has read, which is 0 if there is nothing to do. It stops after about most entries. Without wait, it returns at once
// if another goroutine is scanning.
func (m *Machine) UpdateStatistics(most int, wait bool) (read int, err error) {
	s := &m.stats
	if wait {
		s.scanMu.Lock()
	} else if !s.scanMu.TryLock() {
		return 0, nil
	}
	defer s.scanMu.Unlock()
	v := m.view.Load()
	todo := s.missing(v)
	for _, id := range todo {
		if read >= most {
			break
		}
		c, x := v.indexed(id)
		n, err := m.scanStatistics(c, x, most-read)
		if read += n; err != nil {
			return read, err
		}
	}
	return read, nil
}

// missing returns the indexes to scan: first those that a query wants, then those without statistics.
func (s *statistics) missing(v *view) (todo []placement.IndexID) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for id := range v.owners.From(s.unseen) {
		s.indexLocked(id)
		s.unseen = id + 1
	}
	// Indexes may arrive out of order, and be dropped. Until this finds such a new one, only a query
	// makes its statistics.
	if n := v.owners.Len(); len(s.of) < n-n/8 || len(s.of) > n+n/8 {
		for id := range v.owners.All() {
			s.indexLocked(id)
		}
		maps.DeleteFunc(s.of, func(id placement.IndexID, _ *indexStats) bool { return !v.owners.Has(id) })
	}
	var later []placement.IndexID
	for id := range s.pending {
		_, x := v.indexed(id)
		switch one := s.of[id]; {
		case x == nil || one == nil:
			delete(s.pending, id)
			delete(s.of, id)
		case x.Configured():
			delete(s.pending, id)
		case !x.built:
		case one.wanted:
			todo = append(todo, id)
		case one.now == nil:
			later = append(later, id)
		default:
			delete(s.pending, id)
		}
	}
	slices.Sort(todo)
	slices.Sort(later)
	return append(todo, later...)
}

// scanStatistics continues the scan of one index.
func (m *Machine) scanStatistics(c placement.CollectionID, x *groupIndex, most int) (read int, err error) {
	s := &m.stats
	s.mu.Lock()
	one := s.of[x.id]
	s.mu.Unlock()
	if one.counter == nil {
		one.counter, one.from = plan.NewStatsBuilder(x.Index), index.All.From
	}
	gaps := gapReader{m: m, view: m.view.Load(), since: m.Applied()}
	reader, err := m.reader()
	if err != nil {
		return 0, err
	}
	defer func() {
		if closed := reader.Close(); err == nil {
			err = closed
		}
	}()
	reader.Gaps = &gaps
	full := false
	w := mvcc.IndexScan{Group: m.group, Index: x.id, From: one.from, To: index.All.To}
	err = reader.Entries(&w, func(e mvcc.Entry) (bool, error) {
		if read++; read > 1 && read > most {
			full = true
			one.from = PositionOf(&e)
			return false, nil
		}
		one.counter.Add(e.Key)
		return true, nil
	})
	if err != nil || full {
		return read, err
	}
	docs, _, err := m.Count(c)
	if err != nil {
		docs = 0 // it was dropped meanwhile
	}
	s.mu.Lock()
	one.now, one.docs, one.at, one.wanted = one.counter.Stats(), docs, m.Clock(), false
	s.mu.Unlock()
	one.counter = nil
	s.plans.Invalidate()
	return read, nil
}

// PlanStats returns the counters of the group's plan cache.
func (m *Machine) PlanStats() plan.CacheStats { return m.stats.plans.Stats() }

// Plans returns the replica's plan cache.
func (m *Machine) Plans() *plan.Cache { return &m.stats.plans }
