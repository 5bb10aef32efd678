package mutate

import (
	"context"
	"slices"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm/unique"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/engine/commit"
	"github.com/impossibledb/idb/shardgroup"
	"github.com/impossibledb/idb/txn/hlc"
)

// A bulk transaction is committed when it has reached one of these sizes.
const (
	bulkDocuments = 500
	bulkEntries   = 2000
	bulkBytes     = 512 << 10
)

// bulkTransaction is one attempt at several evaluated writes of a group, which share their commands (fsm.Bulk).
// It succeeds or fails as a whole. So it leaves out a write that is rejected, or that depends on another one.
type bulkTransaction struct {
	t        *commit.Transaction // nil: it has no write yet
	items    []int
	requests map[string]api.RequestID // by document
	entries  map[unique.Claim]bool
	bytes    int
}

// writeInBulk runs unordered writes that need evaluation only for their entries by value. It returns the items
// that have to run alone.
func (b *batch) writeInBulk(ctx context.Context, g router.Group, items []int, set *unique.Set) (alone []int) {
	if set == nil || len(items) < 2 || b.rules != nil || b.coll.Hooked || b.coll.Options.InsertionOrder() || b.view.Level < placement.Level5 {
		return items
	}
	var bulk bulkTransaction
	seen := make(map[api.RequestID]bool, len(items))
	for n, i := range items {
		item := &b.req.Items[i]
		if seen[item.RequestID] || !b.suitsBulk(ctx, item) || !bulk.add(ctx, b.newEvaluatedWrite(g, i, set)) {
			alone = append(alone, i)
		}
		seen[item.RequestID] = true
		isFull := len(bulk.items) >= bulkDocuments || len(bulk.entries) >= bulkEntries || bulk.bytes >= bulkBytes
		if bulk.t != nil && (isFull || n == len(items)-1) {
			alone = append(alone, b.commitBulk(ctx, &bulk)...)
			bulk = bulkTransaction{}
		}
	}
	return alone
}

func (b *batch) suitsBulk(ctx context.Context, item *api.WriteItem) bool {
	return !item.ReturnDoc && item.Op != api.OpRestore && !b.concernsReferences(item) && b.hooksFor(item).Passes(ctx, b.coll, item)
}

// add evaluates a write, and reports whether the transaction has taken it.
func (x *bulkTransaction) add(ctx context.Context, w *evaluatedWrite) bool {
	if _, isWritten := x.requests[w.key.ID]; isWritten {
		return false
	}
	w.hooks = nil // they have passed it
	old, _, body, rejection, err := w.read(ctx, true)
	if err != nil || rejection != nil || len(body) > bulkBytes || w.set.Check(w.key.ID, body, w.b.view.Level) != "" {
		return false
	}
	gives, takes := commit.ValueChanges(w.set, w.key.ID, old.Body, body)
	changed := slices.Concat(gives, takes)
	if len(changed) > bulkEntries || slices.ContainsFunc(changed, func(h unique.Claim) bool { return x.entries[h] }) {
		return false
	}
	if x.t == nil {
		x.t = w.transaction()
		x.t.Request = nil
		x.requests, x.entries = map[string]api.RequestID{}, map[unique.Claim]bool{}
	}
	w.addDocument(x.t, hlc.Timestamp(old.UpdatedAt), body)
	w.addEntries(x.t, gives, takes)
	for _, h := range changed {
		x.entries[h] = true
	}
	x.items = append(x.items, w.i)
	x.requests[w.key.ID] = w.item.RequestID
	x.bytes += len(body) + len(w.key.ID)*(1+len(changed))
	return true
}

// commitBulk stores the results of a transaction's items, or returns them if it has aborted.
func (b *batch) commitBulk(ctx context.Context, x *bulkTransaction) (aborted []int) {
	results, e := x.t.RunBulk(ctx, b.view, x.requests)
	b.noteGroups(x.t.Groups)
	if results == nil && e == nil {
		return x.items
	}
	for _, i := range x.items {
		if e != nil {
			b.finish(i, shardgroup.Outcome{Err: e})
		} else {
			b.finish(i, shardgroup.Outcome{Result: results[b.req.Items[i].RequestID]})
		}
	}
	return nil
}
