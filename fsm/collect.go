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

// collect deletes those of the listed versions that are garbage in the state before this entry. It skips the others:
// the leader's scan may be stale or wrong.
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
		if _, gone := a.collected[string(a.key2)]; gone {
			continue
		}
		row, superseded, older, found, err := reader.Neighbours(a.key2, func(key []byte) bool {
			_, gone := a.collected[string(key)]
			return gone
		})
		if err != nil {
			return err
		}
		garbage := superseded != 0 && superseded <= horizon
		if superseded == 0 && row.Deleted {
			// Without older versions, a tombstone is equivalent to no row. A write in this same entry may have
			// continued from its version number, which is harmless.
			garbage = k.Time <= horizon && !older
		}
		if !found || !garbage {
			continue
		}
		if err := a.delete(a.key2); err != nil {
			return err
		}
		a.collected[string(a.key2)] = struct{}{}
		ck := countKey{k.Partition, k.Collection}
		if superseded == 0 {
			a.m.heads.forget(a.key2[:len(a.key2)-8])
			a.m.newest.Invalidate(a.key2[:len(a.key2)-8])
			if err := a.setCollectedVersion(ck, row.Version); err != nil {
				return err
			}
		}
		n := a.countsOf(ck)
		n.rows--
		a.setCounts(ck, n)
	}
	return nil
}

// collectedVersion returns the highest version number of the fully collected documents of a collection in a
// partition, or 0. A new document continues from it. So a version number never identifies two states of one document,
// and collected documents cost one number instead of one per ID.
func (a *applier) collectedVersion(k countKey) uint64 {
	if a.level() < placement.Level2 || mutant.On(mutant.VersionAgain) {
		return 0
	}
	return a.m.collectedVersions[k]
}

// setCollectedVersion records the version number of a collected tombstone.
func (a *applier) setCollectedVersion(k countKey, version uint64) error {
	if a.level() < placement.Level2 || version <= a.m.collectedVersions[k] {
		return nil
	}
	a.m.collectedVersions[k] = version
	a.key = mvcc.AppendNumbered(a.key[:0], a.m.group, mvcc.KindCollectedVersion, uint32(k.partition),
		uint32(k.collection))
	a.row = appendSmall(a.row[:0], version)
	return a.set(a.key, a.row)
}

// deleteCollectedVersion deletes the number for a dropped collection, whose ID is never reused.
func (a *applier) deleteCollectedVersion(k countKey) error {
	if a.m.collectedVersions[k] == 0 {
		return nil
	}
	delete(a.m.collectedVersions, k)
	a.key = mvcc.AppendNumbered(a.key[:0], a.m.group, mvcc.KindCollectedVersion, uint32(k.partition),
		uint32(k.collection))
	return a.delete(a.key)
}

// SweepLimits bound one call of FindGarbage.
type SweepLimits struct {
	// Visit is the number of rows to examine before returning. Zero means 10,000.
	Visit int
	// Find is the number of garbage versions to find before returning. Zero means 2,000.
	Find int
}

func (l SweepLimits) withDefaults() SweepLimits {
	l.Visit = cmp.Or(l.Visit, 10_000)
	l.Find = cmp.Or(l.Find, 2_000)
	return l
}

// These limits keep one Collect a small part of an entry.
const (
	collectKeys  = 256
	collectBytes = 32 << 10
)

// maxGarbage limits the versions that one call finds in a document with a long history. Every call scans such a
// document from its newest version. So the more versions it must pass, the more garbage it returns at once.
const maxGarbage = 100_000

// Sweep is the position of a scan for garbage. The zero value is the start, and FindGarbage advances it.
type Sweep struct {
	key countKey
	doc []byte // the last finished document; nil: none in key yet

	// garbageAt is the lowest horizon at which a version that the scan of key has kept becomes garbage.
	garbageAt hlc.Timestamp
}

// Garbage is what one call of FindGarbage found.
type Garbage struct {
	Collects []Collect
	Versions int  // in all Collects
	Visited  int  // rows examined
	Done     bool // the sweep has finished, and starts over
}

// FindGarbage continues a sweep for garbage, as Collect defines it, under the replicated horizons. It skips
// collections that have no superseded versions, or none old enough, without reading them. keep returns how many
// superseded versions of a document to retain regardless of age; nil retains none.
//
// It does not change the replicated state. Garbage stays garbage, so the result may be proposed by another leader, or
// never.
func (m *Machine) FindGarbage(s *Sweep, limits SweepLimits, keep func(placement.CollectionID) uint32) (g Garbage, err error) {
	if err := m.Err(); err != nil {
		return g, err
	}
	limits = limits.withDefaults()
	v := m.view.Load()
	clock := m.Clock() // before the reader: what the reader misses is superseded later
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
			*s = Sweep{key: k, garbageAt: clock + 1}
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
		m.garbageAt[k] = s.garbageAt
		m.mu.Unlock()
	}
	*s = Sweep{}
	g.Done = true
	return g, nil
}

// superseded lists the partitions and collections that may have garbage, starting at from. It omits a partition that
// is being moved, because the target needs every tombstone to remove its document from the indexes.
func (m *Machine) superseded(v *view, from countKey) []countKey {
	m.mu.RLock()
	defer m.mu.RUnlock()
	var keys []countKey
	for k := range m.sums.superseded {
		if _, leaving := m.exports.Load(k.partition); leaving {
			continue
		}
		_, owned := v.since[k.partition]
		horizon := v.horizons.Get(k.collection)
		if owned && horizon != 0 && m.garbageAt[k] <= horizon && k.compare(from) >= 0 {
			keys = append(keys, k)
		}
	}
	slices.SortFunc(keys, countKey.compare)
	return keys
}

// sweepOne sweeps one collection in one partition. full reports that it reached a limit before the end.
//
// It lists a document's garbage oldest first, and each Collect is applied before the next is proposed. So the
// remaining versions have no gap, even if the work is interrupted. If a document has more garbage than one call
// returns, the next call scans it again from its newest version.
func (m *Machine) sweepOne(r *mvcc.Reader, s *Sweep, limits SweepLimits, horizon hlc.Timestamp, keep uint32, g *Garbage) (full bool, err error) {
	start, end := mvcc.CollectionSpan(m.group, s.key.partition, s.key.collection)
	if s.doc != nil {
		start = mvcc.AppendEnd(nil, s.doc)
	}
	var (
		doc       []byte // the current document
		newer     hlc.Timestamp
		nth       uint32          // its versions visited so far
		left      int             // its superseded versions that stay
		garbage   []hlc.Timestamp // its garbage, newest first
		tombstone hlc.Timestamp
		long      bool // it has more garbage than one call returns
	)
	found := func(ts hlc.Timestamp) {
		key := mvcc.AppendTime(bytes.Clone(doc[groupBytes:]), ts)
		g.add(key)
		s.garbageAt = 0 // until a later sweep finds it deleted
	}
	// endDoc lists a document's garbage. It includes a newest tombstone if no older version stays.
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
		} else if g.Versions+len(garbage) >= max(2*limits.Find, min(g.Visited/16, maxGarbage)) {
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
			garbage = append(garbage, v.Time) // all older versions are garbage too
		default:
			left++
			s.garbageAt = min(s.garbageAt, newer)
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
