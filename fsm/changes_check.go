package fsm

import (
	"github.com/cespare/xxhash/v2"

	"github.com/impossibledb/idb/fsm/mvcc"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/txn/hlc"
)

// orderCheck compares a partition's change log with its versions, by an order-independent checksum for each
// collection.
type orderCheck map[placement.CollectionID]orderSum

type orderSum struct {
	missing int64  // versions without a change, minus changes without a version
	sum     uint64 // zero if they are the same
}

// see adds a version (by is 1) or a change (by is -1). rest is the version's key without the group. It ignores what
// the change log need not have, because it is too old.
func (o orderCheck) see(v *view, c placement.CollectionID, at hlc.Timestamp, rest []byte, by int64) {
	if at <= v.changeLogStart || at <= v.horizons.Get(c) {
		return
	}
	s := o[c]
	s.missing += by
	s.sum += uint64(by) * xxhash.Sum64(rest)
	o[c] = s
}

// changes checksums a partition's change log, and compares it with the versions. The Mark was a checkpoint, so all
// changes are in rows.
func (r *checkRun) changes(p placement.PartitionID) error {
	start := mvcc.AppendNumbered(nil, r.m.group, mvcc.KindChanges, uint32(p))
	var version []byte
	err := r.scan.Each(start, mvcc.AppendEnd(nil, start), func(key, value []byte) error {
		k, err := mvcc.DecodeChangesKey(key)
		if err == nil {
			if k.Last <= r.view.horizons.Get(k.Collection) {
				r.fault(p, k.Collection, "", "changes up to %s are kept, though the history begins at %s", k.Last, r.view.horizons.Get(k.Collection))
			}
			err = eachChange(&k, value, func(at hlc.Timestamp, id []byte) {
				if len(id) == 0 { // erased
					return
				}
				version = mvcc.AppendTime(mvcc.AppendDocument(version[:0], r.m.group, p, k.Collection, string(id)), at)
				r.order.see(r.view, k.Collection, at, version[groupBytes:], -1)
			})
		}
		if err != nil {
			r.fault(p, k.Collection, "", "the order of changes cannot be read: %v", err)
		}
		return r.row(key, value)
	})
	if err != nil {
		return err
	}
	for c, s := range r.order {
		if s != (orderSum{}) {
			r.fault(p, c, "", "the order of changes is not that of the versions (%d are missing)", s.missing)
		}
	}
	return nil
}
