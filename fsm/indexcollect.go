package fsm

import (
	"bytes"
	"errors"
	"slices"

	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/fsm/mvcc"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/txn/hlc"
)

// collectEntry deletes a version of an index entry if no read at or above the collection's horizon needs it. a.key2
// is its full key, and rest is that key without the group.
func (a *applier) collectEntry(reader *mvcc.Reader, rest []byte) error {
	id, at, err := mvcc.DecodeEntryKey(rest)
	if err != nil {
		return nil // a malformed key
	}
	c, x := a.view.indexed(id)
	if x == nil {
		return nil // it was dropped
	}
	horizon := a.view.horizons.Get(c)
	if mutant.On(mutant.CollectAboveLine) {
		horizon = hlc.Max
	}
	removed := func(key []byte) bool { _, gone := a.collected[string(key)]; return gone }
	if removed(a.key2) {
		return nil
	}
	gone, superseded, older, found, err := reader.EntryAround(a.key2, removed)
	if err != nil || !found {
		return err
	}
	garbage := superseded != 0 && superseded <= horizon
	if superseded == 0 && gone {
		garbage = at <= horizon && !older
	}
	if !garbage {
		return nil
	}
	if err := a.delete(a.key2); err != nil {
		return err
	}
	a.collected[string(a.key2)] = struct{}{}
	return nil
}

// EntrySweep is the position of a scan for garbage in the index entries. The zero value is the start.
type EntrySweep struct {
	index     placement.IndexID
	after     []byte // the last finished entry; nil: none in this index yet
	garbageAt hlc.Timestamp

	// rest is the version at which the scan resumes, within an entry that has more garbage than one call returns. All
	// versions from there to the entry's end are garbage. If it is nil, the scan resumes at the entry that follows
	// after.
	rest []byte
}

// AtStart reports whether the sweep has not started any index yet.
func (s *EntrySweep) AtStart() bool { return s.index == 0 }

// FindEntryGarbage is FindGarbage for index entries. It finds the versions that no read at or above their
// collection's horizon needs.
func (m *Machine) FindEntryGarbage(s *EntrySweep, limits SweepLimits) (g Garbage, err error) {
	if err := m.Err(); err != nil {
		return g, err
	}
	limits = limits.withDefaults()
	v := m.view.Load()
	clock := m.Clock()
	var r *mvcc.Reader
	defer func() {
		if r != nil {
			err = errors.Join(err, r.Close())
		}
	}()
	for _, id := range m.staleIndexes(v, s.index) {
		if id != s.index || s.after == nil && s.rest == nil {
			*s = EntrySweep{index: id, garbageAt: clock + 1}
			m.mu.Lock()
			delete(m.entriesLate, id)
			m.mu.Unlock()
			if r != nil { // it may lack the late versions that were just cleared
				if err := r.Close(); err != nil {
					return g, err
				}
				r = nil
			}
		}
		if r == nil {
			if r, err = m.reader(); err != nil {
				return g, err
			}
		}
		c, _ := v.indexed(id)
		full, err := s.sweep(m, r, limits, v.horizons.Get(c), &g)
		if err != nil || full {
			return g, err
		}
		m.mu.Lock()
		m.entryGarbageAt[id] = s.garbageAt
		if late, there := m.entriesLate[id]; there {
			m.entryGarbageAt[id] = min(s.garbageAt, late)
		}
		m.mu.Unlock()
	}
	*s = EntrySweep{}
	g.Done = true
	return g, nil
}

// staleIndexes lists the indexes that may have garbage, starting at from.
func (m *Machine) staleIndexes(v *view, from placement.IndexID) (ids []placement.IndexID) {
	m.mu.RLock()
	defer m.mu.RUnlock()
	for c, horizon := range v.horizons.All() {
		set := v.indexes.Get(c)
		if set == nil {
			continue
		}
		for _, x := range set.list {
			if horizon != 0 && m.entryGarbageAt[x.id] <= horizon && x.id >= from {
				ids = append(ids, x.id)
			}
		}
	}
	slices.Sort(ids)
	return ids
}

// sweep scans one index. full reports that it reached a limit before the end. It lists an entry's versions oldest
// first, because the newest may be deleted only when no older one is left.
func (s *EntrySweep) sweep(m *Machine, r *mvcc.Reader, limits SweepLimits, horizon hlc.Timestamp, g *Garbage) (full bool, err error) {
	start, end := mvcc.IndexSpan(m.group, s.index)
	if s.after != nil {
		start = mvcc.AppendEnd(nil, s.after)
	}
	var entry []byte
	var garbage []hlc.Timestamp // versions of entry, newest first
	var newer hlc.Timestamp     // timestamp of the next newer version
	gone := false               // the first of garbage is the newest version
	if s.rest != nil {
		start, entry, newer, s.rest = s.rest, bytes.Clone(s.rest[:len(s.rest)-8]), horizon, nil
	}
	name := func() {
		for _, at := range slices.Backward(garbage) {
			g.add(mvcc.AppendTime(bytes.Clone(entry[groupBytes:]), at))
			s.garbageAt = 0 // until a later sweep finds it deleted
		}
	}
	endEntry := func() {
		if entry == nil {
			return
		}
		name()
		s.after = append(s.after[:0], entry...)
	}
	err = r.EachLazy(start, end, func(key []byte, value func() ([]byte, error)) (bool, error) {
		g.Visited++
		at := mvcc.TimeOf(key)
		if this := key[:len(key)-8]; !bytes.Equal(this, entry) {
			endEntry()
			if g.Visited >= limits.Visit || g.Versions >= limits.Find {
				full, entry = true, nil
				return false, nil
			}
			entry, garbage, newer, gone = append(entry[:0], this...), garbage[:0], 0, false
		} else if len(garbage) >= limits.Find {
			if s.rest = bytes.Clone(key); gone { // older versions remain, so leave the tombstone to a later sweep
				garbage = garbage[1:]
			}
			name()
			full, entry = true, nil
			return false, nil
		}
		switch {
		case newer != 0 && newer <= horizon:
			garbage = append(garbage, at)
		case newer == 0:
			b, err := value()
			if err != nil {
				return false, err
			}
			e, err := mvcc.DecodeEntry(key[groupBytes:], b)
			if err != nil {
				return false, err
			}
			switch {
			case e.Deleted && at <= horizon: // all older versions are garbage too
				garbage, gone = append(garbage, at), true
			case e.Deleted:
				s.garbageAt = min(s.garbageAt, at)
			}
		default:
			s.garbageAt = min(s.garbageAt, newer)
		}
		newer = at
		return true, nil
	})
	if err == nil && !full {
		endEntry()
	}
	return full, err
}

// add appends the key of a version to collect.
func (g *Garbage) add(key []byte) {
	last := len(g.Collects) - 1
	if last < 0 || len(g.Collects[last].Keys) >= collectKeys || len(g.Collects[last].Keys)*len(key) >= collectBytes {
		g.Collects = append(g.Collects, Collect{})
		last++
	}
	g.Collects[last].Keys = append(g.Collects[last].Keys, key)
	g.Versions++
}
