package fsm

import (
	"slices"

	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/fsm/mvcc"
	"github.com/impossibledb/idb/fsm/unique"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/txn/hlc"
)

// A dropped collection is gone for everybody at once. Its documents' versions and the order of
// its changes stay while a hold reaches back behind the drop: a feed has yet to read them.
//
//	Drop ──► dropped, nothing left
//	    └──► dropped, kept ──► the last such hold has moved on or ended ──► Drop ──► nothing left
//
// A transaction that was committed before the drop may be resolved after it: from cluster level 3 on
// its versions are written to what is kept.
//
// The leader proposes the second Drop (Machine.Forsaken). Entries of unique values and of indexes
// go with the first: only changes are read of what is kept.

func (a *applier) drop(d *Drop) error {
	at, kept := a.view.kept[d.Collection]
	if a.view.dropped.Has(d.Collection) && !kept {
		return nil
	}
	if !kept {
		at = a.meta.clock
		if a.level() >= placement.Level3 && a.m.held.writes(d.Collection) {
			at = max(at, a.meta.ceiling) // prepared writes have no timestamp yet
		}
		if a.level() >= placement.Level4 {
			// A group without writes since a hold began keeps the collection too. So a reader can tell
			// "no changes" from "changes are lost".
			for id, l := range a.view.leases {
				if id.Collection == 0 && l.Ended == LeaseLive {
					at = max(at, l.At+1)
				}
			}
		}
	}
	keep := a.view.holds(at) && !d.Unheld && !mutant.On(mutant.DropUnheld)
	if kept && keep {
		return nil
	}
	v := a.fork()
	v.dropped.Set(d.Collection, struct{}{})
	a.row = appendSmall(a.row[:0])
	if delete(v.kept, d.Collection); keep {
		v.kept[d.Collection] = at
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
	// Its entries go with it. Most collections have none.
	return a.removeAll(unique.Entries(d.Collection), false)
}

// keepDropped keeps what has arrived of a dropped collection, if a hold reaches back behind it. The
// group itself may have had nothing to keep, or less.
func (a *applier) keepDropped(c placement.CollectionID) error {
	if !a.view.dropped.Has(c) || !a.view.holds(a.meta.clock) || mutant.On(mutant.DropUnheld) {
		return nil
	}
	return a.keepUntil(c, a.meta.clock)
}

// keepUntil keeps a dropped collection for holds that reach back behind a time.
func (a *applier) keepUntil(c placement.CollectionID, at hlc.Timestamp) error {
	a.fork().kept[c] = at
	a.key = mvcc.AppendNumbered(a.key[:0], a.m.group, mvcc.KindDropped, uint32(c))
	a.row = appendSmall(a.row[:0], uint64(at))
	return a.set(a.key, a.row)
}

// holds says whether a lease on all collections reaches back behind a time.
func (v *view) holds(at hlc.Timestamp) bool {
	for id, l := range v.leases {
		if id.Collection == 0 && l.Ended == LeaseLive && l.At < at {
			return true
		}
	}
	return false
}

// isGone says that a collection was dropped and nothing of it is kept.
func (v *view) isGone(c placement.CollectionID) bool {
	_, kept := v.kept[c]
	return !kept && v.isDropped(c)
}

// Forsaken are the dropped collections that are kept and that no hold needs any more.
func (m *Machine) Forsaken() (all []placement.CollectionID) {
	v := m.view.Load()
	for c, at := range v.kept {
		if !v.holds(at) && len(m.IntentsIn(&Range{Collection: c})) == 0 {
			all = append(all, c)
		}
	}
	slices.Sort(all)
	return all
}
