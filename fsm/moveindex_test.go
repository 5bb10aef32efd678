package fsm

import (
	"strings"
	"testing"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/txn"
	"github.com/impossibledb/idb/txn/hlc"
)

// indexedGroups returns two groups with an index on collection 1. The first owns partitions 0 and 1,
// the second partition 2.
func indexedGroups(t *testing.T) (a, b *historian) {
	a, b = newHistorian(t), &historian{replica: newReplica(t, nil), now: 1000}
	b.do(Command{Own: &Own{Epoch: 1, Partitions: []placement.PartitionID{2}}})
	spec := api.IndexSpec{Name: "n", Fields: []api.IndexField{{Path: "n"}}}
	for _, h := range []*historian{a, b} {
		h.do(Command{Raise: &Raise{To: placement.LatestLevel}})
		h.do(Command{SetIndexes: &SetIndexes{Collection: 1, At: 1, Indexes: []IndexDefinition{{ID: 1, Spec: spec}}}})
	}
	return a, b
}

// transfer is a move of partition 1, step by step.
type transfer struct {
	from, to         *historian
	out              *PartitionExport
	number, seq, sum uint64
}

func beginTransfer(from, to *historian, number uint64) *transfer {
	x := &transfer{from: from, to: to, number: number}
	x.step(to, Move{Begin: &MoveBegin{From: testGroup}})
	var err error
	if x.out, err = from.ExportPartition(1); err != nil {
		from.t.Fatal(err)
	}
	return x
}

// step applies a step of the move, and further commands in the same entry.
func (x *transfer) step(h *historian, m Move, more ...Command) {
	h.t.Helper()
	m.Partition, m.Number = 1, x.number
	for _, r := range h.do(append([]Command{{Time: hlc.Timestamp(h.now), Move: &m}}, more...)...) {
		if r.Wire.Error != nil {
			h.t.Fatalf("move %d: %v: %s", x.number, r.Wire.Error, r.Detail)
		}
	}
}

func (x *transfer) sendRows() {
	for {
		rows, err := x.out.Next(1 << 20)
		if err != nil {
			x.from.t.Fatal(err)
		}
		if rows == nil {
			return
		}
		x.seq, x.sum = x.seq+1, MoveSum(x.sum, rows)
		x.step(x.to, Move{Rows: &MoveRows{Seq: x.seq, Rows: rows}})
	}
}

// finish completes a move whose partition is fenced. The commands share an entry with the activation.
func (x *transfer) finish(more ...Command) {
	x.sendRows()
	x.out.Close()
	state, err := x.from.MoveState(1)
	if err != nil {
		x.from.t.Fatal(err)
	}
	x.step(x.to, Move{Finish: &MoveFinish{Seq: x.seq, Sum: x.sum, State: state}})
	x.step(x.to, Move{Activate: &MoveActivate{Epoch: 1}}, more...)
	x.step(x.from, Move{Discard: &MoveDiscard{Left: true, Documents: 100, Bytes: 1 << 20}})
	x.to.now = x.from.now + 100
}

func (x *transfer) fence() { x.step(x.from, Move{Fence: &MoveFence{To: testGroup}}) }

func (h *historian) requireConsistent(when string) {
	h.t.Helper()
	h.index++
	if faults := h.look(h.index, 0).Faults; len(faults) > 0 {
		h.t.Fatalf("%s: %+v", when, faults)
	}
}

// The index entries of an arriving partition are newer than the target's clock, and those of a leaving
// one are removed in steps. Neither is a fault.
func TestCheckDuringMove(t *testing.T) {
	a, b := indexedGroups(t)
	for range 3 {
		a.write(1, 1, api.OpPut, "a", 0)
	}
	x := beginTransfer(a, b, 1)
	x.sendRows()
	b.requireConsistent("while rows arrive")
	x.fence()
	for phase := MoveFenced; phase != MoveOver; phase, _ = a.Moving(1) {
		x.step(a, Move{Discard: &MoveDiscard{Left: true, Documents: 1, Bytes: 1}})
		a.requireConsistent("while rows are removed")
	}
}

// A document that the target has received is deleted, and its history expires, before the next rows are
// sent. The target needs the tombstone to remove the document from its indexes.
func TestCollectDuringMove(t *testing.T) {
	a, b := indexedGroups(t)
	a.write(1, 1, api.OpPut, "a", 0)
	x := beginTransfer(a, b, 1)
	x.sendRows()
	a.write(1, 1, api.OpDelete, "a", 0)
	a.horizon(1, hlc.Timestamp(a.now))
	a.collectAll(SweepLimits{}, nil)
	x.fence()
	x.finish()
	b.requireConsistent("after the move")
}

// A write in the batch of a fence stays in the read cache. When the partition returns, a transaction
// that is resolved in the entry of the activation must not take the old index keys from there.
func TestCachedVersionAfterReturn(t *testing.T) {
	a, b := indexedGroups(t)
	a.write(1, 1, api.OpPut, "a", 0)
	if _, err := a.Get(ReadKey{Partition: 1, Epoch: 1, Collection: 1, ID: "a"}, At{}, false); err != nil { // enables the cache
		t.Fatal(err)
	}
	x := beginTransfer(a, b, 1)
	a.now++
	put := &Write{Partition: 1, Epoch: 1, Collection: 1, Item: api.WriteItem{Op: api.OpPut, ID: "a", RequestID: request(a.now, a.now), Body: body(t, `{"n":"cached"}`)}}
	a.do(Command{Time: hlc.Timestamp(a.now), Write: put}, Command{Time: hlc.Timestamp(a.now), Move: &Move{Partition: 1, Number: 1, Fence: &MoveFence{To: testGroup}}})
	x.finish()

	b.write(1, 1, api.OpPut, "a", 0)
	id := txn.ID{Time: b.now, Random: [16]byte{15: 1}}
	part := txn.Part{Writes: []txn.Write{{Collection: 1, ID: "a", Ops: []txn.Op{{Op: api.OpPut, Body: body(t, `{"n":"committed"}`)}}}}}
	if r := b.do(Command{Time: hlc.Timestamp(b.now + 1), Txn: &Txn{ID: id, Partition: 1, Epoch: 1, Prepare: &Prepare{CoordinatorPartition: 9, Deadline: hlc.Max, Part: part}}}); r[0].Txn.State != txn.Prepared {
		t.Fatalf("the transaction is %v", r[0].Txn.State)
	}
	x = beginTransfer(b, a, 2)
	x.fence()
	x.finish(Command{Txn: &Txn{ID: id, Partition: 1, Epoch: 1, Resolve: &Resolve{Commit: true, At: hlc.Timestamp(b.now + 10)}}})
	if d, err := a.Get(ReadKey{Partition: 1, Epoch: 1, Collection: 1, ID: "a"}, At{}, false); err != nil || d.Version != 4 {
		t.Fatalf("the transaction was not resolved: %+v, %v", d, err)
	}
	a.requireConsistent("after the return")
}

// A lease on all collections that is older than a collection's horizon does not delay a move, and the
// target does not claim history that the partition has lost. Level 3 keeps its released rule.
func TestMoveBesideOldLease(t *testing.T) {
	a, b := indexedGroups(t)
	for i, h := range []*historian{b, a} {
		h.now += uint64(100 * i)
		for range 2 {
			h.write(placement.PartitionID(2-i), 1, api.OpPut, "a", 0)
		}
		h.horizon(1, hlc.Timestamp(h.now))
		h.do(Command{Lease: &Lease{ID: LeaseID{Reader: [16]byte{1}}, At: 500, Seconds: 600, Owner: "a feed"}})
	}
	state, err := a.MoveState(1)
	if err != nil {
		t.Fatal(err)
	}
	released := b.view.Load().clone()
	released.level, state.Level = placement.Level3, placement.Level3
	if released.moveBlocker(&state) == "" {
		t.Error("level 3 accepts the move")
	}
	x := beginTransfer(a, b, 1)
	x.fence()
	x.finish()
	if got, want := b.view.Load().horizons.Get(1), a.view.Load().horizons.Get(1); got != want {
		t.Errorf("the target's horizon is %d, want %d", got, want)
	}
	b.requireConsistent("after the move")
}

// A consistency check runs after its mark. A partition that has left in between is no longer in memory.
func TestCheckBeforeFence(t *testing.T) {
	a, b := indexedGroups(t)
	for _, op := range []api.WriteOp{api.OpPut, api.OpDelete} {
		a.write(1, 1, op, "collected", 0)
	}
	a.horizon(1, hlc.Timestamp(a.now))
	a.collectAll(SweepLimits{}, nil)
	a.write(1, 1, api.OpPut, "a", 0)
	found := surveys(a.replica)
	a.do(Command{Mark: &Mark{To: 2}})
	beginTransfer(a, b, 1).fence()
	a.runSurveys()
	if len(*found) != 1 || len((*found)[0].Faults) > 0 {
		t.Errorf("%d surveys, faults: %+v", len(*found), (*found)[0].Faults)
	}
}

// The engine treats a batch differently from half the size of its memory table on.
func TestMoveSendsTheRowsOfALargeBatch(t *testing.T) {
	a, b := indexedGroups(t)
	x := beginTransfer(a, b, 1)
	x.sendRows()
	a.writeBody(1, api.OpPut, "large", `{"s":"`+strings.Repeat("x", a.opts.MemTableBytes)+`"}`)
	x.fence()
	x.finish()
	if _, err := b.Get(ReadKey{Partition: 1, Epoch: 1, Collection: 1, ID: "large"}, At{}, false); err != nil {
		t.Errorf("the target lacks the document: %v", err)
	}
	b.requireConsistent("after the move")
}

// A leader of release 0.3.0 may put late rows and the discard of their partition into one entry.
func TestDiscardBesideLateRows(t *testing.T) {
	a, b := newHistorian(t), &historian{replica: newReplica(t, nil), now: 1000}
	b.do(Command{Own: &Own{Epoch: 1, Partitions: []placement.PartitionID{2}}}, Command{Raise: &Raise{To: placement.Level4}})
	a.write(1, 1, api.OpPut, "a", 0)
	x := beginTransfer(a, b, 1)
	rows, err := x.out.Next(1 << 20)
	if err != nil {
		t.Fatal(err)
	}
	discard := &Move{Partition: 1, Number: 1, Discard: &MoveDiscard{Documents: 100, Bytes: 1 << 20}}
	x.step(b, Move{Rows: &MoveRows{Seq: 1, Rows: rows}}, Command{Move: discard})
	left, err := b.ExportPartition(1)
	if err != nil {
		t.Fatal(err)
	}
	if rows, err := left.Next(1 << 20); rows != nil || err != nil {
		t.Errorf("%d bytes of rows are left: %v", len(rows), err)
	}
}

func TestGroupsShareDefinitions(t *testing.T) {
	a, b := indexedGroups(t)
	other := api.IndexSpec{Name: "n", Fields: []api.IndexField{{Path: "n"}}, Sparse: true}
	a.do(Command{SetIndexes: &SetIndexes{Collection: 2, At: 1, Indexes: []IndexDefinition{{ID: 2, Spec: other}}}})
	_, first := a.view.Load().indexed(1)
	_, equal := b.view.Load().indexed(1)
	_, sparse := a.view.Load().indexed(2)
	if first.Index != equal.Index || first.Spec().Sparse || !sparse.Spec().Sparse {
		t.Errorf("definitions at %p, %p and %p", first.Index, equal.Index, sparse.Index)
	}
}
