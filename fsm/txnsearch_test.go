package fsm

import (
	"testing"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/index"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/txn"
	"github.com/impossibledb/idb/txn/hlc"
)

// TestSearches: a transaction has searched an index for numbers from 1 to 3. What came into that
// part since, or left it, is a conflict; and while it is prepared nothing does.
func TestSearches(t *testing.T) {
	r := newReplica(t, nil)
	at, requests := uint64(0), uint64(0)
	do := func(c Command) *Result {
		at++
		c.Time = hlc.Timestamp(at * 10)
		return &r.mustApply(mustEntry(t, at, c))[0][0]
	}
	put := func(id, document string) api.Code {
		requests++
		w := &Write{Partition: 1, Epoch: 1, Collection: 1, Item: api.WriteItem{Op: api.OpDelete, ID: id, RequestID: request(at+1, requests)}}
		if document != "" {
			w.Item.Op, w.Item.Body = api.OpPut, body(t, document)
		}
		if e := do(Command{Write: w}).Wire.Error; e != nil {
			return e.Code
		}
		return api.CodeOK
	}
	do(Command{Own: &Own{Epoch: 1, Partitions: []placement.PartitionID{1, 2}}})
	do(Command{Raise: &Raise{To: placement.Level2}})
	spec := api.IndexSpec{Name: "n", Fields: []api.IndexField{{Path: "n"}}}
	do(Command{SetIndexes: &SetIndexes{Collection: 1, At: 1, Indexes: []IndexDefinition{{ID: 1, Spec: spec}}}})
	do(Command{BuildIndex: r.NextBuild()})
	from, _ := index.Compared(index.GreaterOrEqual, doc.AppendInt(nil, 1))
	to, _ := index.Compared(index.LessOrEqual, doc.AppendInt(nil, 3))
	in := index.Intersect(from, to)
	number := byte(0)
	// begin is a transaction that searches now; step is one of its steps, at the other partition.
	begin := func() (step func(set func(*Txn)) txn.State, part txn.Part) {
		number++
		id := txn.ID{Time: at * 10, Random: [16]byte{number, 15: 1}}
		part = txn.Part{Ranges: []txn.Range{{Collection: 1, Index: 1, From: string(in.From), To: string(in.To), At: r.Clock()}}}
		return func(set func(*Txn)) txn.State {
			x := &Txn{ID: id, Partition: 2, Epoch: 1}
			set(x)
			return do(Command{Txn: x}).Txn.State
		}, part
	}
	prepare := func(part txn.Part) func(*Txn) {
		return func(x *Txn) { x.Prepare = &Prepare{CoordinatorPartition: 9, Deadline: hlc.Max, Part: part} }
	}
	abort := func(x *Txn) { x.Resolve = &Resolve{} }

	for _, tc := range []struct {
		id, document string
		state        txn.State
	}{
		{"new", `{"n":9}`, txn.Prepared},
		{"new", `{"n":2}`, txn.VotedNo},
		{"new", `{"n":9}`, txn.VotedNo},
		{"new", `{"n":8,"x":1}`, txn.Prepared},
		{"new", ``, txn.Prepared},
		{"new", `{"n":3}`, txn.VotedNo},
		{"new", ``, txn.VotedNo},
	} {
		step, part := begin()
		if code := put(tc.id, tc.document); code != api.CodeOK {
			t.Fatal(code)
		}
		if state := step(prepare(part)); state != tc.state {
			t.Errorf("%s became %s since the search: %v, want %v", tc.id, tc.document, state, tc.state)
		}
		step(abort)
	}

	put("in", `{"n":1}`)
	put("out", `{"n":9}`)
	step, part := begin()
	if state := step(prepare(part)); state != txn.Prepared {
		t.Fatal(state)
	}
	for _, tc := range []struct {
		id, document string
		code         api.Code
	}{
		{"new", `{"n":2}`, api.CodeLocked}, {"in", ``, api.CodeLocked}, {"out", `{"n":3}`, api.CodeLocked},
		{"out", `{"n":7}`, api.CodeOK}, {"new", `{"n":4}`, api.CodeOK}, {"new", `{"n":[5,6]}`, api.CodeLocked},
	} {
		if code := put(tc.id, tc.document); code != tc.code {
			t.Errorf("%s is written as %s while the search is prepared: %v, want %v", tc.id, tc.document, code, tc.code)
		}
	}
	// Another transaction may neither write there, nor search where one is about to write.
	other, _ := begin()
	write := txn.Part{Writes: []txn.Write{{Collection: 1, ID: "new", Ops: []txn.Op{{Op: api.OpPut, Body: body(t, `{"n":2}`)}}}}}
	if state := other(prepare(write)); state != txn.VotedNo {
		t.Errorf("another transaction writes where one has searched: %v", state)
	}
	step(abort)
	writer, _ := begin()
	if state := writer(prepare(write)); state != txn.Prepared {
		t.Error(state)
	}
	searcher, part := begin()
	if state := searcher(prepare(part)); state != txn.VotedNo {
		t.Errorf("a transaction has searched where another is about to write: %v", state)
	}
	r.verify()
	r.interrupted(0).verify() // records of searches are read back
}

// A prepared transaction can commit after the index that it has searched is dropped, so no phantom may come
// before it. Level 4 admits one, as released replicas do.
func TestSearchOfDroppedIndex(t *testing.T) {
	for level, want := range map[placement.Level]bool{placement.Level4: false, placement.Level5: true} {
		r, apply := replicaAtLevel(t, level)
		requests := uint64(0)
		isLocked := func(c placement.CollectionID, id string) bool {
			requests++
			item := api.WriteItem{Op: api.OpPut, ID: id, Body: body(t, `{"n":2}`), RequestID: request(1, requests)}
			e := apply(Command{Write: &Write{Partition: 1, Epoch: 1, Collection: c, Item: item}}).Wire.Error
			return e != nil && e.Code == api.CodeLocked
		}
		isLocked(1, "first")
		apply(Command{SetIndexes: &SetIndexes{Collection: 1, At: 1, Indexes: []IndexDefinition{{1, workIndexes[0]}}}})
		apply(Command{BuildIndex: r.NextBuild()})
		in, _ := index.Compared(index.GreaterOrEqual, doc.AppendInt(nil, 1))
		search := txn.Range{Collection: 1, Index: 1, From: string(in.From), To: string(in.To), At: r.Clock()}
		id := txn.ID{Time: 10, Random: [16]byte{1, 15: 1}}
		prepare := &Prepare{CoordinatorPartition: 9, Deadline: hlc.Max, Part: txn.Part{Ranges: []txn.Range{search}}}
		vote := apply(Command{Txn: &Txn{ID: id, Partition: 2, Epoch: 1, Prepare: prepare}}).Txn.State
		if vote != txn.Prepared || !isLocked(1, "phantom") {
			t.Fatalf("the search is %v, and has no lock", vote)
		}
		apply(Command{SetIndexes: &SetIndexes{Collection: 1, At: 2}})
		if got := isLocked(1, "phantom"); got != want {
			t.Errorf("level %d: after the drop the range is locked: %t", level, got)
		}
		if isLocked(2, "other") {
			t.Error("another collection is locked")
		}
		apply(Command{Txn: &Txn{ID: id, Partition: 2, Epoch: 1, Resolve: &Resolve{}}})
		if isLocked(1, "phantom") {
			t.Error("the lock outlives the transaction")
		}
	}
}
