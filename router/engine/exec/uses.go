package exec

import (
	"context"
	"maps"
	"slices"

	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router/engine/shapes"
)

// usesLocked returns the counters of a collection on this node.
func (r *Executor) usesLocked(id placement.CollectionID) *shapes.Uses {
	l := &r.queries
	if l.uses[id] == nil {
		if v := r.Opts.Placement.View(); len(l.uses) > 2*v.Collections.Len() {
			maps.DeleteFunc(l.uses, func(id placement.CollectionID, _ *shapes.Uses) bool {
				_, exists := v.CollectionByID(id)
				return !exists
			})
		}
		if l.uses == nil {
			l.uses = map[placement.CollectionID]*shapes.Uses{}
		}
		l.uses[id] = &shapes.Uses{Indexes: map[uint32]uint64{}}
	}
	return l.uses[id]
}

// countUsesLocked counts the plans of a query's first page.
func (r *Executor) countUsesLocked(f *findExecution) {
	if f.coll == nil || len(f.want.Cursor) > 0 || f.want.After != "" || f.want.Explain {
		return
	}
	uses := r.usesLocked(f.coll.ID)
	switch {
	case f.byIndex:
		for i := range f.coll.Indexes {
			if x := &f.coll.Indexes[i]; slices.ContainsFunc(f.plans, func(names string) bool { return shapes.Names(names, x.Spec.Name) }) {
				uses.Indexes[uint32(x.ID)]++
			}
		}
	case f.named != nil:
		uses.ByID++
	default:
		uses.Scans++
	}
}

// CountGet counts a query by ID that a get has answered.
func (r *Executor) CountGet(collection string) {
	if c, ok := r.Opts.Placement.View().Collection(collection); ok {
		r.queries.mu.Lock()
		defer r.queries.mu.Unlock()
		r.usesLocked(c.ID).ByID++
	}
}

// Uses sums a collection's counters over the nodes that respond.
func (r *Executor) Uses(ctx context.Context, id placement.CollectionID) (sum shapes.Uses) {
	nodes := r.Opts.Placement.View().Nodes
	histories := make([]*shapes.History, len(nodes))
	r.Parallel(len(nodes), func(i int) {
		histories[i], _ = r.HistoryOf(ctx, nodes[i].ID, id) // a failed node loses its counters
	})
	for _, h := range histories {
		if h != nil {
			sum.Add(&h.Uses)
		}
	}
	return sum
}
