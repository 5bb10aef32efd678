package shardgroup

import (
	"context"

	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/txn/hlc"
)

// Changes reads a page of changes in order (fsm.Machine.Changes). Like a read at q.To, it first closes that timestamp
// and resolves the transactions that committed at or below it. So a reader that resumes at the end of a page misses
// nothing, even after a leader change.
func (g *Group) Changes(ctx context.Context, q *fsm.ChangesQuery) (*fsm.ChangesPage, error) {
	applied := g.machine.Applied()
	if !mutant.On(mutant.ChangesUnclosed) {
		if err := g.readAt(ctx, q.To, nil); err != nil {
			return nil, err
		}
		applied = g.machine.Applied()
		var all fsm.Footprint
		of := q.Of
		if of == nil {
			of = []placement.CollectionID{q.Collection}
		}
		for _, c := range of {
			all.Ranges = append(all.Ranges, fsm.Range{Collection: c, Partitions: q.Partitions})
		}
		if err := g.resolveIntents(ctx, &all, q.To); err != nil {
			return nil, err
		}
	}
	page, err := g.machine.Changes(q)
	if err == nil { // a partition that arrived meanwhile may bring earlier changes
		err = g.machine.CheckOwnedSince(applied, q.Partitions...)
	}
	return page, err
}

// NotifyChanged signals wake when this replica has applied entries that may change documents after the given
// timestamp (fsm.Machine.NotifyChanged).
func (g *Group) NotifyChanged(collections []placement.CollectionID, after hlc.Timestamp, wake chan<- struct{}) (forget func()) {
	return g.machine.NotifyChanged(collections, after, wake)
}
