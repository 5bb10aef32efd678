package fsm

import (
	"slices"

	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/fsm/mvcc"
	"github.com/impossibledb/idb/fsm/unique"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/txn/hlc"
)

// A dropped collection becomes inaccessible at once. Its versions and its change log are retained while a lease on
// all collections is older than the drop, because a change stream has yet to read them.
//
//	Drop ──► purged
//	   └───► retained ──► the last such lease has advanced or ended ──► Drop ──► purged
//
// A transaction that committed before the drop may be resolved after it. From cluster level 3 on, its versions are
// added to the retained collection.
//
// The leader proposes the second Drop (Machine.PurgeableCollections). The first one already removes the indexes and
// the unique index entries, because only the changes of a retained collection are read.

func (a *applier) drop(d *Drop) error {
	at, kept := a.view.retained[d.Collection]
	if a.view.dropped.Has(d.Collection) && !kept {
		return nil
	}
	if !kept {
		at = a.meta.clock
		if a.level() >= placement.Level3 && a.m.txns.writes(d.Collection) {
			at = max(at, a.meta.ceiling) // prepared writes have no timestamp yet
		}
		if a.level() >= placement.Level4 {
			// A group without writes since a lease began retains the collection too. So a reader can tell "no
			// changes" from "changes are lost".
			for id, l := range a.view.leases {
				if id.Collection == 0 && l.Ended == LeaseLive {
					at = max(at, l.At+1)
				}
			}
		}
	}
	keep := a.view.leaseRetains(at) && !d.IgnoreLeases && !mutant.On(mutant.DropUnheld)
	if kept && keep {
		return nil
	}
	v := a.fork()
	v.dropped.Set(d.Collection, struct{}{})
	a.row = appendSmall(a.row[:0])
	if delete(v.retained, d.Collection); keep {
		v.retained[d.Collection] = at
		a.row = appendSmall(a.row[:0], uint64(at))
	}
	a.key = mvcc.AppendNumbered(a.key[:0], a.m.group, mvcc.KindDropped, uint32(d.Collection))
	if err := a.set(a.key, a.row); err != nil {
		return err
	}
	if !keep {
		if err := a.removeAll(d.Collection, true); err != nil {
			return err
		}
	}
	if kept {
		return nil
	}
	if keep {
		for _, id := range a.view.leasesOn(d.Collection) {
			if err := a.removeLease(id); err != nil {
				return err
			}
		}
	}
	if err := a.dropIndexes(d.Collection); err != nil {
		return err
	}
	// Remove its unique index entries too. Most collections have none.
	return a.removeAll(unique.Entries(d.Collection), false)
}

// keepDropped retains the rows of a dropped collection that a move has brought, if a lease on all collections needs
// them. The group itself may have retained nothing, or only up to an earlier timestamp.
func (a *applier) keepDropped(c placement.CollectionID) error {
	if !a.view.dropped.Has(c) || !a.view.leaseRetains(a.meta.clock) || mutant.On(mutant.DropUnheld) {
		return nil
	}
	return a.keepUntil(c, a.meta.clock)
}

// keepUntil retains a dropped collection for the leases that are older than at.
func (a *applier) keepUntil(c placement.CollectionID, at hlc.Timestamp) error {
	a.fork().retained[c] = at
	a.key = mvcc.AppendNumbered(a.key[:0], a.m.group, mvcc.KindDropped, uint32(c))
	a.row = appendSmall(a.row[:0], uint64(at))
	return a.set(a.key, a.row)
}

// leaseRetains reports whether a live lease on all collections is older than at.
func (v *view) leaseRetains(at hlc.Timestamp) bool {
	for id, l := range v.leases {
		if id.Collection == 0 && l.Ended == LeaseLive && l.At < at {
			return true
		}
	}
	return false
}

// isPurged reports whether a collection was dropped and is not retained.
func (v *view) isPurged(c placement.CollectionID) bool {
	_, kept := v.retained[c]
	return !kept && v.isDropped(c)
}

// PurgeableCollections returns the retained dropped collections that no lease and no prepared transaction needs any
// more.
func (m *Machine) PurgeableCollections() (all []placement.CollectionID) {
	v := m.view.Load()
	for c, at := range v.retained {
		if !v.leaseRetains(at) && len(m.IntentsIn(&Range{Collection: c})) == 0 {
			all = append(all, c)
		}
	}
	slices.Sort(all)
	return all
}
