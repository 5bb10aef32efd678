package fsm

import (
	"testing"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm/mvcc"
	"github.com/impossibledb/idb/fsm/unique"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/txn"
)

// An index that becomes global again has none of the changes of its earlier entries.
func TestGlobalAgainForgetsChanges(t *testing.T) {
	r, n := newReplica(t, nil), uint64(0)
	apply := func(c Command) {
		n++
		r.mustApply(mustEntry(t, n, c))
	}
	set := func(global bool) {
		spec := api.IndexSpec{Name: "n", Fields: []api.IndexField{{Path: "n"}}, Global: global}
		apply(Command{SetIndexes: &SetIndexes{Collection: 1, At: n, Indexes: []IndexDefinition{{ID: 7, Spec: spec}}}})
	}
	apply(Command{Own: &Own{Epoch: 1, Partitions: []placement.PartitionID{0}}})
	apply(Command{Raise: &Raise{To: placement.Level2}})
	set(true)
	write := txn.Write{Collection: unique.IndexEntries(7), ID: "v", Ops: []txn.Op{{Op: api.OpPut, Body: unique.Body("a")}}}
	commit := &Commit{Parts: []PartitionPart{{Part: txn.Part{Writes: []txn.Write{write}}}}}
	apply(Command{Time: 5, Txn: &Txn{ID: txn.ID(request(5, 1)), Epoch: 1, Commit: commit}})
	set(false)
	set(true)
	r.verify()

	rd, err := r.engine.NewReader(testGroup, false)
	if err != nil {
		t.Fatal(err)
	}
	defer rd.Close()
	changes := len(r.metadata.changes.all)
	start, end := mvcc.KindSpan(testGroup, mvcc.KindChanges)
	if err := rd.Each(start, end, func(_, _ []byte) error { changes++; return nil }); err != nil || changes != 0 {
		t.Errorf("%d changes remain (%v), want none", changes, err)
	}
}
