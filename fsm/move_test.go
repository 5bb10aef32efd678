package fsm

import (
	"encoding/hex"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm/mvcc"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/txn"
	"github.com/impossibledb/idb/txn/hlc"
)

// mover is two groups between which partitions move while both are written to. What the
// catalog tells groups, both hear.
type mover struct {
	t      *testing.T
	groups [2]*replica
	works  [2]*workload
	owners [workPartitions]int
	number uint64
	told   map[api.RequestID]string // the first result of each request
	again  int                      // results that another group than the first has repeated
	first  map[api.RequestID]int
}

func newMover(t *testing.T, seed uint64) *mover {
	m := &mover{t: t, told: map[api.RequestID]string{}, first: map[api.RequestID]int{}}
	for i := range m.groups {
		m.groups[i], m.works[i] = newReplica(t, nil), newWorkload(t, seed+uint64(100*i))
	}
	m.entry(0, m.works[0].entry(m.groups[0])) // it owns all partitions
	m.works[1].index = 1
	m.groups[1].mustApply(mustEntry(t, 1, Command{Own: &Own{Epoch: 1}}))
	return m
}

// apply applies commands as an entry of a group.
func (m *mover) apply(i int, commands ...Command) []Result {
	m.t.Helper()
	m.works[i].index++
	return m.entry(i, mustEntry(m.t, m.works[i].index, commands...))
}

func (m *mover) entry(i int, e Entry) []Result {
	m.t.Helper()
	commands, err := DecodeEntry(e.Data)
	if len(e.Data) > 0 && err != nil {
		m.t.Fatal(err)
	}
	results := m.groups[i].mustApply(e)[0]
	for n, c := range commands {
		if c.Write != nil {
			m.answered(i, &c.Write.Item, &results[n])
		}
	}
	return results
}

// answered compares the result of a request with its earlier result.
func (m *mover) answered(i int, w *api.WriteItem, r *Result) {
	if e := r.Wire.Error; e != nil {
		switch e.Code {
		case api.CodeStaleEpoch, api.CodeOutcomeExpired, api.CodeLocked, api.CodeCollectionNotFound, api.CodeUnavailable, api.CodeBadRequest, api.CodeBadID, api.CodeBadDocument:
			return // not recorded
		}
	}
	said := fmt.Sprintf("%d %d %d %v", r.Wire.Version, r.Wire.Time, r.Wire.CreatedAt, r.Wire.Error)
	before, known := m.told[w.RequestID]
	if !known {
		m.told[w.RequestID], m.first[w.RequestID] = said, i
		return
	}
	if said != before {
		m.t.Fatalf("group %d answers request %v with %s, it was %s", i, w.RequestID, said, before)
	}
	if m.first[w.RequestID] != i {
		m.again++
	}
}

// work has some entries written by either group.
func (m *mover) work(entries int) {
	m.t.Helper()
	for range entries {
		i := m.works[0].rng.IntN(2)
		w, other := m.works[i], 1-i
		w.sets = max(w.sets, m.works[other].sets)
		w.now = max(w.now, m.works[other].now)
		e := w.entry(m.groups[i])
		m.entry(i, e)
		commands, _ := DecodeEntry(e.Data)
		for _, c := range commands {
			if c.SetIndexes != nil || c.Drop != nil || c.Raise != nil {
				m.apply(other, c)
				m.works[other].drops = max(w.drops, m.works[other].drops)
			}
		}
		if w.rng.IntN(8) == 0 { // clients send again, wherever it is now
			m.works[other].reqs = slices.Clone(w.reqs)
		}
	}
}

// step takes a step of a move, which has to succeed.
func (m *mover) step(i int, x Move) {
	m.t.Helper()
	if r := m.try(i, x); r.Wire.Error != nil {
		m.t.Fatalf("group %d refuses a step of move %d: %d %s", i, x.Number, r.Wire.Error.Code, r.Detail)
	}
}

func (m *mover) try(i int, x Move) Result {
	m.t.Helper()
	w := m.works[i]
	c := Command{Time: w.now, Move: &x}
	if w.rng.IntN(2) == 0 {
		return m.apply(i, c)[0]
	}
	return m.apply(i, w.write(), c, w.write())[1]
}

// discard removes the rows of a partition in steps.
func (m *mover) discard(i int, p placement.PartitionID, number uint64, left bool) {
	m.t.Helper()
	for n := 0; ; n++ {
		m.step(i, Move{Partition: p, Number: number, Discard: &MoveDiscard{Left: left, Documents: 2, Bytes: 1 << 20}})
		if phase, _ := m.groups[i].Moving(p); phase == MoveOver {
			break
		}
		if n > 100 {
			m.t.Fatal("a partition's rows never end")
		}
		m.work(1)
	}
	if rows := m.rowsOf(i, p); len(rows) > 0 {
		m.t.Fatalf("%d rows of partition %d are left:\n%s", len(rows), p, strings.Join(rows, "\n"))
	}
}

// rowsOf are a partition's rows. The log indexes in keys are left out.
func (m *mover) rowsOf(i int, p placement.PartitionID) (rows []string) {
	m.t.Helper()
	r, err := m.groups[i].engine.NewReader(testGroup, false)
	if err != nil {
		m.t.Fatal(err)
	}
	for _, kind := range mvcc.PartitionKinds {
		start, end := mvcc.PartitionSpan(testGroup, kind, p)
		err = errors.Join(err, r.Each(start, end, func(k, v []byte) error {
			if kind == mvcc.KindResults || kind == mvcc.KindChanges {
				k = k[:len(k)-8]
			}
			rows = append(rows, hex.EncodeToString(k[4:])+" "+hex.EncodeToString(v))
			return nil
		}))
	}
	if err = errors.Join(err, r.Close()); err != nil {
		m.t.Fatal(err)
	}
	slices.Sort(rows)
	return rows
}

// move moves a partition to the other group, or ends where abort says.
func (m *mover) move(p placement.PartitionID, abort int) bool {
	m.t.Helper()
	m.number++
	from, n := m.owners[p], m.number
	to, rng := 1-from, m.works[0].rng
	m.step(to, Move{Partition: p, Number: n, Begin: &MoveBegin{From: testGroup}})
	d, err := m.groups[from].ExportPartition(p)
	if err != nil {
		m.t.Fatal(err)
	}
	defer d.Close()
	seq, sum := uint64(0), uint64(0)
	send := func() bool {
		rows, err := d.Next(200 + rng.IntN(4000))
		if err != nil {
			m.t.Fatal(err)
		}
		if rows == nil {
			return false
		}
		seq++
		sum = MoveSum(sum, rows)
		x := Move{Partition: p, Number: n, Rows: &MoveRows{Seq: seq, Rows: rows}}
		m.step(to, x)
		if rng.IntN(5) == 0 {
			m.step(to, x) // it comes again
		}
		return true
	}
	undo := func() bool {
		d.Close()
		m.step(from, Move{Partition: p, Number: n, Unfence: &MoveUnfence{}})
		m.discard(to, p, n, false)
		return false
	}
	for rounds := 0; rounds < 3; {
		if !send() {
			rounds++
		}
		m.work(rng.IntN(4))
	}
	if abort == 1 {
		return undo()
	}
	state, err := m.groups[from].MoveState(p)
	if err != nil {
		m.t.Fatal(err)
	}
	if m.groups[to].MoveBlocker(&state) != "" {
		return undo()
	}
	if r := m.try(from, Move{Partition: p, Number: n, Fence: &MoveFence{To: testGroup}}); r.Wire.Error != nil {
		return undo() // a transaction has searched
	}
	if n > 1 {
		m.try(from, Move{Partition: p, Number: n - 1, Unfence: &MoveUnfence{}})
		if phase, _ := m.groups[from].Moving(p); phase != MoveFenced {
			m.t.Fatalf("partition %d is not still fenced after the end of an older move", p)
		}
	}
	m.work(rng.IntN(3))
	for send() {
	}
	if left := d.Backlog(); left != 0 {
		m.t.Fatalf("%d bytes are left of a partition that was sent", left)
	}
	if abort == 2 {
		return undo()
	}
	if state, err = m.groups[from].MoveState(p); err != nil {
		m.t.Fatal(err)
	}
	if a, b := m.rowsOf(from, p), m.rowsOf(to, p); !slices.Equal(a, b) {
		m.t.Fatalf("move %d of partition %d: the rows differ: %s", n, p, diff(strings.Join(a, "\n"), strings.Join(b, "\n")))
	}
	if r := m.try(to, Move{Partition: p, Number: n, Finish: &MoveFinish{Seq: seq, Sum: sum, State: state}}); r.Wire.Error != nil {
		return undo() // something was held in between
	}
	if abort == 3 {
		return undo()
	}
	m.step(to, Move{Partition: p, Number: n, Activate: &MoveActivate{Epoch: 1}})
	if m.groups[to].Clock() < state.Clock {
		m.t.Fatalf("the clock of the target is %d, that of the source was %d", m.groups[to].Clock(), state.Clock)
	}
	d.Close()
	m.owners[p] = to
	m.work(rng.IntN(5))
	m.discard(from, p, n, true)
	// Steps of moves that are over do nothing.
	late := uint64(1 + rng.IntN(int(n)))
	for i := range m.groups {
		m.try(i, Move{Partition: p, Number: late, Fence: &MoveFence{To: 9}})
		m.try(i, Move{Partition: p, Number: late, Begin: &MoveBegin{From: 9}})
		m.try(i, Move{Partition: p, Number: late, Unfence: &MoveUnfence{}})
		m.try(i, Move{Partition: p, Number: late, Discard: &MoveDiscard{Left: i == from}})
		m.try(i, Move{Partition: p, Number: late, Activate: &MoveActivate{Epoch: 1}})
	}
	return true
}

// TestMoves moves partitions back and forth under writes. Nothing is lost, the in-memory state matches the rows, and
// requests keep their results.
func TestMoves(t *testing.T) {
	moved, again := 0, 0
	seeds, enough := 48, 120
	if testing.Short() {
		seeds, enough = 6, 10
	}
	for seed := range uint64(seeds) {
		m := newMover(t, seed)
		m.works[0].big = seed%2 == 1
		m.work(60)
		for i := range m.groups {
			m.apply(i, Command{Raise: &Raise{To: []placement.Level{placement.Level2, placement.Level4}[seed%3/2]}})
		}
		m.work(60)
		for range 12 {
			p := placement.PartitionID(m.works[0].rng.IntN(workPartitions))
			if m.move(p, m.works[0].rng.IntN(8)) {
				moved++
			}
			for i, r := range m.groups {
				r.verify()
				if _, owned := r.Owned(); slices.Contains(owned, p) != (m.owners[p] == i) {
					t.Fatalf("seed %d: group %d owns %v, partition %d should be in %d", seed, i, owned, p, m.owners[p])
				}
				m.groups[i] = r.interrupted(m.works[0].rng.IntN(4))
			}
		}
		again += m.again
	}
	if moved < 2*enough || again < enough {
		t.Errorf("%d moves and %d answers that came along are too few to say anything", moved, again)
	}
}

// TestMoveBesideSearch: a transaction has searched an index of a group. No partition leaves while
// it is prepared, and after one has left it does not prepare any more.
func TestMoveBesideSearch(t *testing.T) {
	r := newReplica(t, nil)
	at := uint64(0)
	do := func(c Command) *Result {
		at++
		c.Time = hlc.Timestamp(at * 10)
		return &r.mustApply(mustEntry(t, at, c))[0][0]
	}
	do(Command{Own: &Own{Epoch: 1, Partitions: []placement.PartitionID{1, 2}}})
	do(Command{Raise: &Raise{To: placement.Level2}})
	spec := api.IndexSpec{Name: "n", Fields: []api.IndexField{{Path: "n"}}}
	do(Command{SetIndexes: &SetIndexes{Collection: 1, At: 1, Indexes: []IndexDefinition{{ID: 1, Spec: spec}}}})
	do(Command{BuildIndex: r.NextBuild()})
	part := txn.Part{Ranges: []txn.Range{{Collection: 1, Index: 1, From: "a", To: "b", At: hlc.Timestamp(at * 10)}}}
	prepare := func(n byte) txn.State {
		x := &Txn{ID: txn.ID{Time: at * 10, Random: [16]byte{n, 15: 1}}, Partition: 2, Epoch: 1, Prepare: &Prepare{CoordinatorPartition: 9, Deadline: hlc.Max, Part: part}}
		return do(Command{Txn: x}).Txn.State
	}
	fence := func() bool {
		return do(Command{Move: &Move{Partition: 1, Number: 1, Fence: &MoveFence{To: 4}}}).Wire.Error == nil
	}
	begun := at * 10
	if s := prepare(1); s != txn.Prepared {
		t.Fatalf("a search: %v", s)
	}
	if fence() {
		t.Fatal("a partition leaves beside a search that is prepared")
	}
	do(Command{Txn: &Txn{ID: txn.ID{Time: begun, Random: [16]byte{1, 15: 1}}, Partition: 2, Epoch: 1, Resolve: &Resolve{}}})
	if !fence() {
		t.Fatal("a partition does not leave after the transaction has ended")
	}
	if s := prepare(2); s != txn.VotedNo {
		t.Fatalf("a partition has left after a search, and the transaction is %v", s)
	}
}

// A group that was made after others learns from its first partition since when changes are in
// order, and which dropped collections have something that is kept. A later one does not set that back.
func TestMoveToNewGroup(t *testing.T) {
	r, index := newReplica(t, nil), uint64(0)
	apply := func(c Command) {
		t.Helper()
		index++
		if res := r.mustApply(mustEntry(t, index, c))[0]; len(res) > 0 && res[0].Wire.Error != nil {
			t.Fatalf("%+v: %v %s", c.Move, res[0].Wire.Error, res[0].Detail)
		}
	}
	step := func(p placement.PartitionID, x Move) {
		t.Helper()
		x.Partition, x.Number = p, uint64(p)
		apply(Command{Time: 200, Move: &x})
	}
	arrives := func(p placement.PartitionID, s MoveState) {
		t.Helper()
		step(p, Move{Begin: &MoveBegin{From: 1}})
		step(p, Move{Finish: &MoveFinish{State: s}})
	}
	// A partition that goes again leaves the clock where it is, so the order begins late here.
	apply(Command{Own: &Own{Epoch: 1, Partitions: []placement.PartitionID{3}}})
	apply(Command{Time: 100, Write: &Write{Partition: 3, Epoch: 1, Collection: 1, Item: api.WriteItem{RequestID: api.RequestID{Time: 1}, Op: api.OpPut, ID: "a", Body: []byte{0x80}}}})
	apply(Command{Raise: &Raise{To: placement.Level2}})
	step(3, Move{Fence: &MoveFence{To: 9}})
	step(3, Move{Discard: &MoveDiscard{Left: true, Documents: 10, Bytes: 1000}})
	if late := r.view.Load().changeLogStart; late <= 50 {
		t.Fatalf("changes are in order since %d already", late)
	}
	if page, err := r.Changes(&ChangesQuery{From: AfterChanges(45), To: 100}); err != nil || page.Until != AfterChanges(100) {
		t.Errorf("changes of a group without partitions: %+v, %v", page, err)
	}
	arrives(1, MoveState{Level: placement.Level2, Ordered: 50, Kept: []HistoryHorizon{{Collection: 7, At: 60}}})
	arrives(2, MoveState{Level: placement.Level2, Ordered: 40})
	v := r.view.Load()
	if v.changeLogStart != 50 || !v.isDropped(7) || v.retained[7] != 60 {
		t.Errorf("changes are in order since %d, want 50; collection 7: dropped %t, kept since %d", v.changeLogStart, v.isDropped(7), v.retained[7])
	}
}

// A hold reaches back behind the drop of a collection. What a partition brings of it stays, also in a
// group that had nothing of it to keep.
func TestMoveKeepsDropped(t *testing.T) {
	a, b := newReplica(t, nil), newReplica(t, nil)
	index := map[*replica]uint64{}
	do := func(r *replica, c Command) {
		t.Helper()
		index[r]++
		if res := r.mustApply(mustEntry(t, index[r], c))[0]; len(res) > 0 && res[0].Wire.Error != nil {
			t.Fatalf("%+v: %v %s", c, res[0].Wire.Error, res[0].Detail)
		}
	}
	do(a, Command{Own: &Own{Epoch: 1, Partitions: []placement.PartitionID{1}}})
	do(b, Command{Own: &Own{Epoch: 1}})
	for _, r := range []*replica{a, b} {
		do(r, Command{Raise: &Raise{To: placement.Level2}})
	}
	do(a, Command{Time: 60, Lease: &Lease{ID: LeaseID{Reader: [16]byte{1}}, At: 50, Seconds: 100, Owner: "a feed"}})
	do(a, Command{Time: 100, Write: &Write{Partition: 1, Epoch: 1, Collection: 7, Item: api.WriteItem{RequestID: api.RequestID{Time: 1}, Op: api.OpPut, ID: "a", Body: []byte{0x80}}}})
	do(b, Command{Drop: &Drop{Collection: 7}})
	step := func(r *replica, x Move) {
		t.Helper()
		x.Partition, x.Number = 1, 1
		do(r, Command{Time: 200, Move: &x})
	}
	step(b, Move{Begin: &MoveBegin{From: 1}})
	step(a, Move{Fence: &MoveFence{To: 2}})
	d, err := a.ExportPartition(1)
	if err != nil {
		t.Fatal(err)
	}
	defer d.Close()
	seq, sum := uint64(0), uint64(0)
	for {
		rows, err := d.Next(1 << 20)
		if err != nil {
			t.Fatal(err)
		}
		if rows == nil {
			break
		}
		seq, sum = seq+1, MoveSum(sum, rows)
		step(b, Move{Rows: &MoveRows{Seq: seq, Rows: rows}})
	}
	state, err := a.MoveState(1)
	if err != nil {
		t.Fatal(err)
	}
	step(b, Move{Finish: &MoveFinish{Seq: seq, Sum: sum, State: state}})
	step(b, Move{Activate: &MoveActivate{Epoch: 2}})
	page, err := b.Changes(&ChangesQuery{Collection: 7, From: AfterChanges(50), To: 1000})
	if err != nil || len(page.Changes) != 1 {
		t.Errorf("changes of the dropped collection: %+v, %v", page, err)
	}
	b.verify()
}

// TestMoveAbortedAlike has a partition come back after its collections were dropped. Replicas have to
// do the same in the same order: the leader's digest is compared with theirs.
func TestMoveAbortedAlike(t *testing.T) {
	comesBack := func() uint64 {
		h := newHistorian(t)
		h.raise()
		for c := placement.CollectionID(1); c <= 20; c++ {
			h.write(1, c, api.OpInsert, "a", 0)
			h.write(1, c, api.OpDelete, "a", 0)
			h.horizon(c, hlc.Timestamp(h.now))
		}
		h.collectAll(SweepLimits{}, nil)
		h.do(Command{Time: hlc.Timestamp(h.now), Move: &Move{Partition: 1, Number: 1, Fence: &MoveFence{To: 2}}})
		for c := placement.CollectionID(1); c <= 20; c++ {
			h.do(Command{Drop: &Drop{Collection: c}})
		}
		h.do(Command{Move: &Move{Partition: 1, Number: 1, Unfence: &MoveUnfence{}}})
		h.verify()
		return h.Stats().Digest
	}
	if one, other := comesBack(), comesBack(); one != other {
		t.Fatalf("two replicas applied the same log and have the digests %x and %x", one, other)
	}
}

// TestCountAfterMove counts by a map from before a partition went away.
func TestCountAfterMove(t *testing.T) {
	h := newHistorian(t)
	h.raise()
	h.write(0, 1, api.OpInsert, "a", 0)
	h.write(1, 1, api.OpInsert, "b", 0)
	count := func() (uint64, error) {
		s := h.readRange(&ScanSpec{Collection: 1, Partitions: []placement.PartitionID{0, 1}, Epoch: 1})
		defer s.Close()
		n, _, err := s.Count(0)
		return n, err
	}
	if n, err := count(); n != 2 || err != nil {
		t.Fatalf("the collection has %d documents (%v), want 2", n, err)
	}
	h.do(Command{Time: hlc.Timestamp(h.now), Move: &Move{Partition: 1, Number: 1, Fence: &MoveFence{To: 2}}})
	if n, err := count(); codeOf(err) != api.CodeStaleEpoch {
		t.Fatalf("a count without one of its partitions answers %d (%v), want a refusal", n, err)
	}
}

// TestMoveAbortedAtOnce has one entry write to a partition, fence it and take it back: what the group
// counts has to be what is there.
func TestMoveAbortedAtOnce(t *testing.T) {
	h := newHistorian(t)
	h.raise()
	h.write(1, 1, api.OpInsert, "a", 0)
	h.now++
	item := api.WriteItem{Op: api.OpInsert, ID: "b", RequestID: request(h.now, h.now), Body: body(t, `{"n":1}`)}
	unfence := Command{Move: &Move{Partition: 1, Number: 1, Unfence: &MoveUnfence{}}}
	results := h.do(
		Command{Time: hlc.Timestamp(h.now), Write: &Write{Partition: 1, Epoch: 1, Collection: 1, Item: item}},
		Command{Time: hlc.Timestamp(h.now), Move: &Move{Partition: 1, Number: 1, Fence: &MoveFence{To: 2}}},
		unfence,
	)
	if e := results[2].Wire.Error; e == nil || e.Code != api.CodeUnavailable {
		t.Errorf("the partition comes back before its rows are complete: %+v", results[2])
	}
	if e := h.do(unfence)[0].Wire.Error; e != nil {
		t.Fatal(e)
	}
	if n, _, err := h.Count(1); n != 2 || err != nil {
		t.Errorf("the collection has %d documents (%v), want 2", n, err)
	}
	h.verify()
}

// TestShiftSurvives: when a partition last came or went decides about transactions that have searched
// an index. A replica that was restarted while the partition comes again decides alike.
func TestShiftSurvives(t *testing.T) {
	h := newHistorian(t)
	h.raise()
	h.do(Command{Raise: &Raise{To: placement.Level3}})
	h.write(1, 1, api.OpInsert, "a", 0)
	h.do(Command{Time: hlc.Timestamp(h.now), Move: &Move{Partition: 1, Number: 1, Fence: &MoveFence{To: 2}}})
	went := h.view.Load().ownershipChanged
	if went == 0 {
		t.Fatal("the partition went at no time")
	}
	discard := MoveDiscard{Documents: 100, Bytes: 1 << 20}
	left := discard
	left.Left = true
	for _, m := range []Move{{Number: 1, Discard: &left}, {Number: 2, Begin: &MoveBegin{From: 2}}, {Number: 2, Discard: &discard}, {Number: 3, Begin: &MoveBegin{From: 2}}} {
		m.Partition = 1
		if e := h.do(Command{Move: &m})[0].Wire.Error; e != nil {
			t.Fatal(e)
		}
		again, err := Open(Options{Group: h.group, Engine: h.engine})
		if err != nil {
			t.Fatal(err)
		}
		if one, other := h.view.Load(), again.view.Load(); !one.equal(other) || other.ownershipChanged != went {
			t.Errorf("after step %+v it went at %d, and %d after a restart; want %d", m, one.ownershipChanged, other.ownershipChanged, went)
		}
	}
}

// TestDiscardManyVersions removes a document that was toggled often. Each row of its index is deleted once, and no
// step exceeds its limit.
func TestDiscardManyVersions(t *testing.T) {
	h := newHistorian(t)
	h.raise()
	h.do(Command{Raise: &Raise{To: placement.Level3}})
	spec := api.IndexSpec{Name: "on", Fields: []api.IndexField{{Path: "on"}}}
	h.do(Command{SetIndexes: &SetIndexes{Collection: 1, At: 1, Indexes: []IndexDefinition{{ID: 1, Spec: spec}}}})
	h.do(Command{BuildIndex: h.NextBuild()})
	const versions = 200
	for i := range versions {
		h.now++
		item := api.WriteItem{Op: api.OpPut, ID: "a", RequestID: request(h.now, h.now), Body: body(t, fmt.Sprintf(`{"on":%t}`, i%2 == 0))}
		h.do(Command{Time: hlc.Timestamp(h.now), Write: &Write{Partition: 1, Epoch: 1, Collection: 1, Item: item}})
	}
	h.write(1, 2, api.OpInsert, "b", 0) // without an index
	h.do(Command{Time: hlc.Timestamp(h.now), Move: &Move{Partition: 1, Number: 1, Fence: &MoveFence{To: 2}}})
	written := func() uint64 {
		m, err := h.engine.Metrics()
		if err != nil {
			t.Fatal(err)
		}
		return m.Rows
	}
	begin, steps := written(), 0
	for phase := MoveFenced; phase != MoveOver; phase, _ = h.Moving(1) {
		before := written()
		h.do(Command{Move: &Move{Partition: 1, Number: 1, Discard: &MoveDiscard{Left: true, Documents: 10, Bytes: 1000}}})
		if n := written() - before; n > 60 {
			t.Fatalf("step %d writes %d rows, to remove 1000 bytes", steps, n)
		}
		if steps++; steps > versions {
			t.Fatal("the removal has no end")
		}
	}
	if n := written() - begin; n > 3*versions {
		t.Errorf("%d rows were written to remove %d versions", n, versions)
	}
	r, err := h.engine.NewReader(testGroup, false)
	if err != nil {
		t.Fatal(err)
	}
	left := 0
	count := func(_, _ []byte) error { left++; return nil }
	start, end := mvcc.IndexSpan(testGroup, 1)
	err = r.Each(start, end, count)
	start, end = mvcc.PartitionSpan(testGroup, mvcc.KindDocument, 1)
	if err = errors.Join(err, r.Each(start, end, count), r.Close()); err != nil || left > 0 {
		t.Errorf("%d rows are left (%v)", left, err)
	}
	h.verify()
}
