package fsm

import (
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/fsm/unique"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/txn"
)

// A gateway finds a collection by its name, perhaps in an outdated catalog. After a rename, a drop or
// a change of its access policy, the group therefore rejects the reads and writes of that collection that
// were routed by an epoch below SetIndexes.Bound. Two kinds of reads are served by replicas that may not know
// the bound yet:
//
//   - A read at a timestamp. The entry advances the group's clock, so a replica that can serve a later
//     snapshot has applied it.
//   - An optimistic read. The entry clears the list of written rows, so the validation fails.

const unboundDetail = "the collection was renamed or dropped since the request was routed"

// bound returns the oldest epoch by which requests may be routed to a collection, or to its entries by value. An
// index may have become local and global again, so its entries also need the epoch of the last change.
func (v *view) bound(c placement.CollectionID) placement.Epoch {
	id, ofIndex := unique.OfIndex(c)
	if ofIndex {
		c = v.owners.Get(id)
	}
	s := v.indexes.Get(unique.OfFields(c))
	switch {
	case s == nil:
		return 0
	case ofIndex && !mutant.On(mutant.GlobalGenerationsAlike):
		return max(s.bound, s.epoch)
	}
	return s.bound
}

// Bound returns the group's SetIndexes.Bound for a collection.
func (m *Machine) Bound(c placement.CollectionID) placement.Epoch { return m.view.Load().bound(c) }

// routed is like readable, but also rejects a read that was routed by an epoch below the bound. The group's own
// leader passes epoch 0, which is not checked.
func (m *Machine) routed(c placement.CollectionID, epoch placement.Epoch) error {
	if epoch != 0 && epoch < m.Bound(c) {
		return newError(api.CodeStaleEpoch, unboundDetail)
	}
	return m.readable(c)
}

// unbound returns a conflict if a transaction has used a collection under a name that it no longer has.
func (v *view) unbound(part *txn.Part, epoch placement.Epoch) *txn.Conflict {
	var stale, checked placement.CollectionID
	check := func(c placement.CollectionID) {
		if c != checked && !unique.IsEntries(c) && epoch < v.bound(c) {
			stale = c
		}
		checked = c
	}
	for i := range part.Reads {
		check(part.Reads[i].Collection)
	}
	for i := range part.Ranges {
		check(part.Ranges[i].Collection)
	}
	for i := range part.Writes {
		check(part.Writes[i].Collection)
	}
	if stale == 0 {
		return nil
	}
	return &txn.Conflict{Code: api.CodeStaleEpoch, Collection: stale, Detail: unboundDetail}
}

// SetIndexesOf returns the command that sends a collection's descriptor to a group.
func SetIndexesOf(step *placement.IndexStep) *SetIndexes {
	set := &SetIndexes{Collection: step.Collection, At: step.At, Epoch: step.Epoch, Audited: step.Audited, Bound: step.Bound}
	for i := range step.Indexes {
		set.Indexes = append(set.Indexes, IndexDefinition{ID: step.Indexes[i].ID, Spec: step.Indexes[i].Spec})
	}
	return set
}
