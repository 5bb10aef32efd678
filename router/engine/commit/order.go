package commit

import (
	"cmp"
	"context"
	"math"
	"slices"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/txn"
	"github.com/impossibledb/idb/txn/hlc"
)

// PositionFloor returns a timestamp at or after the position of every acknowledged insert, and advances this
// node's clock to it. The clocks of groups differ, so otherwise a later insert could get an earlier position.
// A map with one group is no exception, because it may be outdated.
func (r *Committer) PositionFloor(ctx context.Context) (hlc.Timestamp, *api.Error) {
	if mutant.On(mutant.PositionByLocalClock) {
		return 0, nil
	}
	floor, e := r.ClusterClock(ctx, r.Opts.Placement.View(), router.Subject{})
	r.Opts.Clock.Observe(floor)
	return floor, e
}

// insertion is a write that may create a document of a collection in insertion order.
type insertion struct {
	part  *txn.Part
	write int    // index in part.Writes
	order uint32 // api.WriteItem.Order
	again bool   // it follows a delete of the document
}

func endsDeleted(ops []txn.Op) bool { return ops[len(ops)-1].Op == api.OpDelete }

// sortInsertions puts one collection's insertions into the order of the transaction's statements. A request lists
// each document's writes together, so those that follow a delete come too early. The others keep their order:
// a client may have given a put the Order of a later one that has replaced it.
func sortInsertions(all []insertion) {
	next := uint32(math.MaxUint32)
	for i := len(all) - 1; i >= 0; i-- {
		if in := &all[i]; !in.again {
			in.order = min(in.order, next)
			next = in.order
		}
	}
	slices.SortStableFunc(all, func(a, b insertion) int { return cmp.Compare(a.order, b.order) })
}

// orderInserts gives the insertions consecutive positions (see txn.Order).
func (t *Transaction) orderInserts(ctx context.Context, all []insertion) *api.Error {
	if len(all) == 0 || t.rejection != nil {
		return nil
	}
	floor, e := t.r.PositionFloor(ctx)
	for i, in := range all {
		in.part.Writes[in.write].CreatedOffset = uint32(len(all) - 1 - i)
	}
	t.order = txn.Order{Inserts: uint32(len(all)), After: floor}
	for _, part := range t.Parts {
		part.Order = t.order
	}
	return e
}
