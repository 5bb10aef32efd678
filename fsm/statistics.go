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

// Statistics of indexes are for planning only. Each replica makes its own from the entries
// that it has stored: it goes through an index once, a slice at a time, and again when the
// collection has changed. They are in memory, never in the log, and Apply does not look at
// them. So replicas may differ in them, and after a start they are made again: first those of
// indexes that queries ask for.

const (
	// learnAtOnce is how many documents a collection has in a group at most for a query to
	// make its statistics itself. That takes it about a millisecond. Of a larger one a query
	// reads a slice as long as there are none, or none that are good (overdue): a replica that
	// does not lead has nobody else who does it.
	learnAtOnce = 2000
	// learnAgain is how long statistics are good while others write, if the number of
	// documents does not change by a fifth.
	learnAgain = 10 * time.Minute
	// overdue is how many times as old statistics are, or as far from the number of documents,
	// if no leader's maintenance makes them anew.
	overdue = 3
)

// statistics are those of a machine's indexes.
type statistics struct {
	plans plan.Cache

	mu sync.Mutex
	of map[placement.IndexID]*indexStats // guarded by mu
	// pending has the indexes that are new or wanted, so that missing need not visit all.
	pending map[placement.IndexID]struct{} // guarded by mu
	unseen  placement.IndexID              // guarded by mu; missing has noted no index from this one on

	// passing is held by whoever goes through an index.
	passing sync.Mutex
}

type indexStats struct {
	now  *plan.Stats   // nil: there are none yet; never changed
	docs uint64        // that the collection had then
	at   hlc.Timestamp // the group's clock then
	// wanted: a query asked for them when they were missing or old.
	wanted bool

	// Of a pass through the entries; nil: there is none. Guarded by passing.
	counter *plan.Counter
	from    []byte
}

// old says that statistics are to be made anew: that they are so many times as old, or as far from
// the number of documents, as they may be.
func (s *indexStats) old(docs uint64, now hlc.Timestamp, times uint64) bool {
	less, more := min(docs, s.docs), max(docs, s.docs)
	return s.now == nil || more-less > times*(less/5+10) || now.Time().Sub(s.at.Time()) > time.Duration(times)*learnAgain
}

// indexLocked is what is known of an index.
func (s *statistics) indexLocked(id placement.IndexID) *indexStats {
	if s.of == nil {
		s.of, s.pending = make(map[placement.IndexID]*indexStats), make(map[placement.IndexID]struct{})
	}
	if s.of[id] == nil {
		s.of[id], s.pending[id] = new(indexStats), struct{}{}
	}
	return s.of[id]
}

// know gives a collection's indexes their statistics, and notes which are missed.
func (m *Machine) know(indexes []plan.Index, docs uint64) error {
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
			if one.wanted = one.old(docs, m.Clock(), 1); one.wanted {
				s.pending[id] = struct{}{}
			}
			missing, alone = missing || one.wanted, alone || one.old(docs, m.Clock(), overdue)
			indexes[i].Stats = one.now
		}
	}
	take()
	if !alone && (!missing || docs > learnAtOnce) {
		return nil
	}
	if _, err := m.LearnIndexes(2*learnAtOnce, false); err != nil {
		return err
	}
	take()
	return nil
}

// LearnIndexes goes on with the statistics of indexes that queries ask for, and answers how
// many entries it has read: none if there is nothing to do. It does not begin another pass
// when it has read most. With wait false it leaves the work to whoever is at it.
func (m *Machine) LearnIndexes(most int, wait bool) (read int, err error) {
	s := &m.stats
	if wait {
		s.passing.Lock()
	} else if !s.passing.TryLock() {
		return 0, nil
	}
	defer s.passing.Unlock()
	v := m.view.Load()
	todo := s.missing(v)
	for _, id := range todo {
		if read >= most {
			break
		}
		c, x := v.indexed(id)
		n, err := m.learn(c, x, most-read)
		if read += n; err != nil {
			return read, err
		}
	}
	return read, nil
}

// missing are the indexes to go through: those that a query asked for come first, then those
// without any statistics.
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

// learn goes on with a pass through the entries of one index.
func (m *Machine) learn(c placement.CollectionID, x *groupIndex, most int) (read int, err error) {
	s := &m.stats
	s.mu.Lock()
	one := s.of[x.id]
	s.mu.Unlock()
	if one.counter == nil {
		one.counter, one.from = plan.NewCounter(x.Index), index.All.From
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
	w := mvcc.Walk{Group: m.group, Index: x.id, From: one.from, To: index.All.To}
	err = reader.Entries(&w, func(e mvcc.Entry) (bool, error) {
		if read++; read > 1 && read > most {
			full = true
			one.from = PlaceOf(&e)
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
	s.plans.Forget()
	return read, nil
}

// PlanStats count what the group's cache of plans did.
func (m *Machine) PlanStats() plan.CacheStats { return m.stats.plans.Stats() }

// Plans returns the replica's plan cache.
func (m *Machine) Plans() *plan.Cache { return &m.stats.plans }
