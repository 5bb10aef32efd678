package fsm

import (
	"errors"
	"slices"

	"github.com/impossibledb/idb/fsm/mvcc"
	"github.com/impossibledb/idb/placement"
)

// checkCachedCounts compares the in-memory counts with the currently stored ones, if at least least of them are
// unchecked. Each step blocks Apply briefly.
func (r *checkRun) checkCachedCounts(least int) error {
	if len(r.unchecked) < least {
		return nil
	}
	for keys := range slices.Chunk(r.unchecked, countsPerStep) {
		if err := r.compareCounts(keys); err != nil {
			return err
		}
	}
	r.unchecked = r.unchecked[:0]
	return nil
}

// inMemory reports whether the in-memory state describes a partition. It does not if the state machine has halted, or
// if the partition has left since the Mark. The caller must hold applyMu.
func (m *Machine) inMemory(p placement.PartitionID) bool {
	_, owned := m.view.Load().since[p]
	return owned && m.Err() == nil
}

// checkCollectedVersions compares Machine.collectedVersions with the currently stored rows.
func (r *checkRun) checkCollectedVersions(p placement.PartitionID) (err error) {
	m := r.m
	m.applyMu.Lock()
	defer m.applyMu.Unlock()
	if !m.inMemory(p) {
		return nil
	}
	now, err := m.reader()
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, now.Close()) }()
	start := mvcc.AppendNumbered(nil, m.group, mvcc.KindCollectedVersion, uint32(p))
	stored := map[countKey]uint64{}
	err = now.Each(start, mvcc.AppendEnd(nil, start), func(key, value []byte) error {
		var q, c uint32
		var version uint64
		err := errors.Join(mvcc.DecodeNumbered(key, &q, &c), decodeSmall("collected versions", value, &version))
		if err != nil {
			return nil // partition has reported this fault
		}
		stored[countKey{p, placement.CollectionID(c)}] = version
		return nil
	})
	for k, version := range m.collectedVersions {
		if k.partition == p && stored[k] != version {
			r.fault(p, k.collection, "", "new documents count on from version %d, stored is %d", version, stored[k])
		}
		delete(stored, k)
	}
	for k, version := range stored {
		r.fault(p, k.collection, "", "new documents count on from no version, stored is %d", version)
	}
	return err
}

func (r *checkRun) compareCounts(keys []countKey) (err error) {
	m := r.m
	m.applyMu.Lock()
	defer m.applyMu.Unlock()
	keys = slices.DeleteFunc(keys, func(k countKey) bool { return !m.inMemory(k.partition) })
	if len(keys) == 0 {
		return nil
	}
	now, err := m.reader()
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, now.Close()) }()
	_, _, rows, err := readMetadata(now, m.group)
	if err != nil {
		return err
	}
	young := map[countKey]counts{} // not checkpointed yet
	for i := range rows {
		err := rows[i].each(func(k countKey, c counts) { young[k] = c }, func(requestKey, []byte) error { return nil }, func(txnRow, []byte) error { return nil }, noChange)
		if err != nil {
			return err
		}
	}
	for _, k := range keys {
		p := k.partition
		if have, ok := young[k]; ok {
			if have != m.counts[k] {
				r.fault(p, k.collection, "", "counts in memory are %s, kept are %s", m.counts[k], have)
			}
			continue
		}
		b, found, err := now.Get(mvcc.AppendNumbered(nil, m.group, mvcc.KindCounts, uint32(k.partition), uint32(k.collection)))
		if err != nil {
			return err
		}
		var stored counts
		if found {
			if err := stored.decode(b); err != nil {
				r.fault(p, k.collection, "", "%v", err)
				continue
			}
		}
		if have := m.counts[k]; have != stored { // only Apply and Install change the map
			r.fault(p, k.collection, "", "counts in memory are %s, kept are %s", have, stored)
		}
	}
	return nil
}
