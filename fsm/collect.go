package fsm

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"
	"slices"

	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/fsm/mvcc"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/txn/hlc"
)

// collect removes those of the named versions that are garbage in the state
// before this entry. The others (already gone, or never garbage) are passed
// over: the leader may have looked a moment too early, or be mistaken.
func (a *applier) collect(c *Collect) error {
	reader, err := a.read()
	if err != nil {
		return err
	}
	for _, rest := range c.Keys {
		if len(rest) > 0 && mvcc.Kind(rest[0]) == mvcc.KindIndex {
			a.key2 = append(binary.BigEndian.AppendUint32(a.key2[:0], uint32(a.m.group)), rest...)
			if err := a.collectEntry(reader, rest); err != nil {
				return err
			}
			continue
		}
		k, err := mvcc.DecodeDocument(rest)
		if err != nil || !a.owns(k.Partition) {
			continue
		}
		horizon := a.view.horizons.Get(k.Collection)
		if mutant.On(mutant.CollectAboveLine) {
			horizon = hlc.Max
		}
		a.key2 = append(binary.BigEndian.AppendUint32(a.key2[:0], uint32(a.m.group)), rest...)
		if _, gone := a.gone[string(a.key2)]; gone {
			continue
		}
		row, superseded, older, found, err := reader.Neighbours(a.key2, func(key []byte) bool {
			_, gone := a.gone[string(key)]
			return gone
		})
		if err != nil {
			return err
		}
		garbage := superseded != 0 && superseded <= horizon
		if superseded == 0 && row.Deleted {
			// Nothing was ever there, once nothing older can show through. A
			// write of this very entry may have gone on counting from it: fine.
			garbage = k.Time <= horizon && !older
		}
		if !found || !garbage {
			continue
		}
		if err := a.delete(a.key2); err != nil {
			return err
		}
		a.gone[string(a.key2)] = struct{}{}
		ck := countKey{k.Partition, k.Collection}
		if superseded == 0 {
			a.m.heads.forget(a.key2[:len(a.key2)-8])
			a.m.newest.Forget(a.key2[:len(a.key2)-8])
			if err := a.setGone(ck, row.Version); err != nil {
				return err
			}
		}
		n := a.countsOf(ck)
		n.rows--
		a.setCounts(ck, n)
	}
	return nil
}

// goneVersion is the largest version that a document had of which nothing is
// left, in a partition and collection: 0 if there was none. A document that is
// made anew counts on from it. So a version never names two states of one
// document, and what was collected costs one number and not one for each ID.
func (a *applier) goneVersion(k countKey) uint64 {
	if a.level() < placement.Level2 || mutant.On(mutant.VersionAgain) {
		return 0
	}
	return a.m.gone[k]
}

// setGone notes the version of a tombstone that is collected.
func (a *applier) setGone(k countKey, version uint64) error {
	if a.level() < placement.Level2 || version <= a.m.gone[k] {
		return nil
	}
	a.m.gone[k] = version
	a.key = mvcc.AppendNumbered(a.key[:0], a.m.group, mvcc.KindGone, uint32(k.partition), uint32(k.collection))
	a.row = appendSmall(a.row[:0], version)
	return a.set(a.key, a.row)
}

// forgetGone is for a collection that is dropped: its number is never used again.
func (a *applier) forgetGone(k countKey) error {
	if a.m.gone[k] == 0 {
		return nil
	}
	delete(a.m.gone, k)
	a.key = mvcc.AppendNumbered(a.key[:0], a.m.group, mvcc.KindGone, uint32(k.partition), uint32(k.collection))
	return a.delete(a.key)
}

// SweepLimits bound one call of FindGarbage.
type SweepLimits struct {
	// Visit is how many rows to look at before returning. Zero means 10,000.
	Visit int
	// Find is how many garbage versions to return at most. Zero means 2,000.
	Find int
}

func (l SweepLimits) withDefaults() SweepLimits {
	l.Visit = cmp.Or(l.Visit, 10_000)
	l.Find = cmp.Or(l.Find, 2_000)
	return l
}

// One Collect stays a small part of an entry.
const (
	collectKeys  = 256
	collectBytes = 32 << 10
)

// mostGarbage bounds what one call finds of a document with a long history. Every call looks at such a document from
// its front, so the more versions stay, the more of those below them are found at once.
const mostGarbage = 100_000

// Sweep is a walk over a group's history in search of garbage. The zero value
// is at the beginning; FindGarbage moves it on.
type Sweep struct {
	key countKey
	doc []byte // the last document that is done with; nil: none of key yet

	// ripe is when the first of what key's walk has left becomes garbage, at
	// the earliest.
	ripe hlc.Timestamp
}

// Garbage is what one call of FindGarbage found.
type Garbage struct {
	Collects []Collect
	Versions int  // in all of them
	Visited  int  // rows looked at
	Done     bool // the walk has come to the end; the sweep starts over
}

// FindGarbage goes on with a sweep: it looks for versions that were superseded
// at or below their collection's replicated horizon, and tombstones that are
// below it with nothing under them. Collections without superseded versions,
// or none old enough, are passed over unread. keep is how many superseded
// versions of a document to leave whatever their age; nil keeps none.
//
// It changes nothing. What it finds is garbage for ever, so it need not be
// proposed by the same leader, or at all.
func (m *Machine) FindGarbage(s *Sweep, limits SweepLimits, keep func(placement.CollectionID) uint32) (g Garbage, err error) {
	if err := m.Err(); err != nil {
		return g, err
	}
	limits = limits.withDefaults()
	v := m.view.Load()
	clock := m.Clock() // before the reader: what it does not see is superseded later
	var r *mvcc.Reader
	defer func() {
		if r != nil {
			err = errors.Join(err, r.Close())
		}
	}()
	for _, k := range m.superseded(v, s.key) {
		if r == nil {
			if r, err = m.reader(); err != nil {
				return g, err
			}
		}
		if k != s.key || s.doc == nil {
			*s = Sweep{key: k, ripe: clock + 1}
		}
		kept := uint32(0)
		if keep != nil {
			kept = keep(k.collection)
		}
		full, err := m.sweepOne(r, s, limits, v.horizons.Get(k.collection), kept, &g)
		if err != nil || full {
			return g, err
		}
		m.mu.Lock()
		m.ripe[k] = s.ripe
		m.mu.Unlock()
	}
	*s = Sweep{}
	g.Done = true
	return g, nil
}

// superseded lists where there may be garbage, from a key on. It leaves out a partition that is
// being moved: the target needs every tombstone to remove its document from the indexes.
func (m *Machine) superseded(v *view, from countKey) []countKey {
	m.mu.RLock()
	defer m.mu.RUnlock()
	var keys []countKey
	for k := range m.sums.superseded {
		if _, leaving := m.departing.Load(k.partition); leaving {
			continue
		}
		_, owned := v.since[k.partition]
		horizon := v.horizons.Get(k.collection)
		if owned && horizon != 0 && m.ripe[k] <= horizon && k.compare(from) >= 0 {
			keys = append(keys, k)
		}
	}
	slices.SortFunc(keys, countKey.compare)
	return keys
}

// sweepOne sweeps one collection in one partition; full says that a limit was
// reached before its end.
//
// What is found of a document is named oldest first, and each Collect is applied
// before the next is proposed: whatever ends the work, the versions that are
// left follow each other up to the newest. A document with more garbage than one
// call takes is met again from its front: by then its oldest versions are gone.
func (m *Machine) sweepOne(r *mvcc.Reader, s *Sweep, limits SweepLimits, horizon hlc.Timestamp, keep uint32, g *Garbage) (full bool, err error) {
	start, end := mvcc.CollectionSpan(m.group, s.key.partition, s.key.collection)
	if s.doc != nil {
		start = mvcc.AppendEnd(nil, s.doc)
	}
	var (
		doc       []byte // the document being looked at
		newer     hlc.Timestamp
		nth       uint32          // versions of it met so far
		left      int             // versions of it that stay
		garbage   []hlc.Timestamp // those that do not, newest first
		tombstone hlc.Timestamp
		long      bool // it has more garbage than one call takes
	)
	found := func(ts hlc.Timestamp) {
		key := mvcc.AppendTime(bytes.Clone(doc[groupBytes:]), ts)
		g.add(key)
		s.ripe = 0 // until it is seen to be gone
	}
	// endDoc names a document's garbage, and decides about a tombstone on top,
	// when all below it is known.
	endDoc := func() {
		if doc == nil {
			return
		}
		for _, ts := range slices.Backward(garbage) {
			found(ts)
		}
		if tombstone != 0 && tombstone <= horizon && left == 0 {
			found(tombstone)
		}
		s.doc = append(s.doc[:0], doc...)
	}
	err = r.EachVersion(start, end, func(v mvcc.Version) (bool, error) {
		if v.Newest {
			endDoc()
			if g.Visited >= limits.Visit || g.Versions >= limits.Find {
				full, doc = true, nil
				return false, nil
			}
			doc = append(doc[:0], v.Doc...)
			nth, left, tombstone, garbage = 0, 0, 0, garbage[:0]
		} else if g.Versions+len(garbage) >= max(2*limits.Find, min(g.Visited/16, mostGarbage)) {
			long = true
			return false, nil
		}
		g.Visited++
		switch {
		case nth == 0:
			deleted, err := v.Deleted()
			if err != nil {
				return false, err
			}
			if deleted {
				tombstone = v.Time
			}
		case nth > keep && newer <= horizon:
			garbage = append(garbage, v.Time) // and so is all that is older
		default:
			left++
			s.ripe = min(s.ripe, newer)
		}
		newer = v.Time
		nth++
		return true, nil
	})
	if err != nil {
		return full, err
	}
	if !long {
		endDoc()
		return full, nil
	}
	oldest, err := r.Oldest(doc, len(garbage))
	for _, ts := range oldest {
		found(ts)
	}
	return true, err
}
