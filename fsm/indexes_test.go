package fsm

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/index"
	"github.com/impossibledb/idb/fsm/mvcc"
	"github.com/impossibledb/idb/fsm/testutil"
	"github.com/impossibledb/idb/fsm/unique"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/txn"
	"github.com/impossibledb/idb/txn/hlc"
)

// workIndexes are definitions for the workload's documents.
var workIndexes = []api.IndexSpec{
	{Name: "n", Fields: []api.IndexField{{Path: "n"}}},
	{Name: "list", Fields: []api.IndexField{{Path: "list"}, {Path: "n", Descending: true}}},
	{Name: "deep", Fields: []api.IndexField{{Path: "deep.er"}}, Sparse: true},
	{Name: "text", Fields: []api.IndexField{{Path: "text"}}, Partial: rawFilter(`{"n":{"$gte":40}}`)},
	{Name: "hashed", Fields: []api.IndexField{{Path: "n", Hashed: true}}},
	{Name: "collated", Fields: []api.IndexField{{Path: "text"}}, Collation: rawFilter(`{"locale":"de","strength":1}`)},
	{Name: "all", Fields: []api.IndexField{{Path: "$**"}}, Projection: rawFilter(`{"list":0}`)},
	{Name: "stored", Fields: []api.IndexField{{Path: "n"}}, Include: []string{"deep.er", "text"}},
	{Name: "stored often", Fields: []api.IndexField{{Path: "list"}}, Include: []string{"n"}},
	{Name: "global", Fields: []api.IndexField{{Path: "n"}, {Path: "text"}}, Global: true},
	{Name: "unique", Fields: []api.IndexField{{Path: "n"}}, Unique: true},
}

// entryByValue takes a value of a unique or global index, or gives it up, whether or not there is such
// an index.
func (w *workload) entryByValue(of placement.CollectionID) txn.Write {
	i := len(workIndexes) - 1 - w.rng.IntN(2)
	x := txn.Write{Collection: unique.IndexEntries(workIndexID(of, i, w.rng.IntN(2))), ID: "value"}
	take := api.OpInsert
	if workIndexes[i].Global {
		take = api.OpPut
	}
	op := txn.Op{Op: take, Body: unique.Body([]string{"a", "b"}[w.rng.IntN(2)])}
	if w.rng.IntN(2) == 0 {
		op.Op = api.OpDelete
	}
	x.Ops = []txn.Op{op}
	return x
}

func workIndexID(of placement.CollectionID, i, again int) placement.IndexID {
	return placement.IndexID(int(of)*100 + i + 20*again)
}

func rawFilter(json string) doc.Raw {
	v, err := doc.Form2.FromJSON([]byte(json))
	if err != nil {
		panic(err)
	}
	return v
}

// indexes is sometimes a command about indexes: others for a collection, a step of a build,
// or garbage.
func (w *workload) indexes(r *replica) (c Command, ok bool) {
	switch w.rng.IntN(16) {
	case 0:
		w.sets++
		set := &SetIndexes{Collection: placement.CollectionID(1 + w.rng.IntN(3)), At: w.sets - uint64(w.rng.IntN(2))}
		specs := workIndexes
		if w.timed {
			specs = timeIndexes
		}
		for i, spec := range specs {
			if w.rng.IntN(3) > 0 { // under its number, or a new one
				set.Indexes = append(set.Indexes, IndexDefinition{ID: workIndexID(set.Collection, i, w.rng.IntN(2)), Spec: spec})
			}
		}
		return Command{SetIndexes: set}, true
	case 1, 2, 3, 4:
		b := r.NextBuild()
		if b == nil {
			return c, false
		}
		b.Documents = uint32(1 + w.rng.IntN(6))
		return Command{BuildIndex: b}, true
	case 5:
		var all Garbage
		for s := (EntrySweep{}); !all.Done; {
			g, err := r.FindEntryGarbage(&s, SweepLimits{Visit: 20, Find: 1 + w.rng.IntN(4)})
			if err != nil {
				w.t.Fatal(err)
			}
			all.Collects, all.Done = append(all.Collects, g.Collects...), g.Done
		}
		if len(all.Collects) > 0 {
			return Command{Collect: &all.Collects[w.rng.IntN(len(all.Collects))]}, true
		}
	}
	return c, false
}

// verifyIndexes compares every index that is built with the documents: as they are, and as
// they were at the times that can still be read.
func (r *replica) verifyIndexes() {
	r.t.Helper()
	v := r.view.Load()
	for c, set := range v.indexes.All() {
		for _, x := range set.list {
			if !x.built {
				continue
			}
			from := max(x.since, v.horizons.Get(c))
			times := []hlc.Timestamp{0, r.Clock(), from}
			for i := hlc.Timestamp(1); i < 6; i++ {
				times = append(times, from+(r.Clock()-min(from, r.Clock()))*i/6)
			}
			for _, at := range times {
				if at != 0 && at < from {
					continue
				}
				if want, got := r.keysByDocuments(c, x, at), r.keysByIndex(c, x, at); !slices.Equal(want, got) {
					r.t.Fatalf("index %s of collection %d at %d (built at %d, horizon %d, clock %d): %s", x.Spec().Name, c, at, x.since, v.horizons.Get(c), r.Clock(),
						diff(strings.Join(want, "\n"), strings.Join(got, "\n")))
				}
			}
		}
	}
}

func (r *replica) keysByDocuments(c placement.CollectionID, x *groupIndex, at hlc.Timestamp) (all []string) {
	s := r.Read(at, Footprint{Ranges: []Range{{Collection: c}}})
	defer s.Close()
	var keys index.Keys
	err := s.Iterate(0, "", false, func(d api.Document) bool {
		x.KeysOfVersion(&keys, d.ID, d.Body, index.Times{Created: hlc.Timestamp(d.CreatedAt), Updated: hlc.Timestamp(d.UpdatedAt)})
		for i, key := range keys.List() {
			all = append(all, fmt.Sprintf("%x %q stores %x", key, d.ID, keys.Payload(i)))
		}
		return true
	})
	if err != nil {
		r.t.Fatal(err)
	}
	slices.Sort(all)
	return all
}

func (r *replica) keysByIndex(c placement.CollectionID, x *groupIndex, at hlc.Timestamp) (all []string) {
	s := r.Read(at, Footprint{Ranges: []Range{{Collection: c}}})
	defer s.Close()
	usable, _, err := s.Indexes(0)
	if err != nil {
		r.t.Fatal(err)
	}
	for i := range usable {
		if usable[i].Number != uint32(x.id) {
			continue
		}
		for _, reverse := range []bool{false, true} {
			var last []byte
			all = nil
			err := s.Entries(0, &usable[i], index.Range{From: []byte{0}, To: []byte{0xff}}, reverse, func(e IndexEntry) bool {
				if last != nil && (bytes.Compare(e.Key, last) < 0) != reverse && !bytes.Equal(e.Key, last) {
					r.t.Fatalf("an index has %x behind %x (reverse %v)", e.Key, last, reverse)
				}
				last = append(last[:0], e.Key...)
				all = append(all, fmt.Sprintf("%x %q stores %x", e.Key, e.ID(), []byte(e.Stored)))
				return true
			})
			if err != nil {
				r.t.Fatal(err)
			}
		}
		slices.Sort(all)
		return all
	}
	r.t.Fatalf("the index %d cannot be used at %d", x.id, at)
	return nil
}

// TestLongEntryIsSwept: an entry that has had very many versions, because what it stores has changed or
// its key came and went, is collected in steps of a bounded size.
func TestLongEntryIsSwept(t *testing.T) {
	r := newReplica(t, nil)
	n := uint64(0)
	apply := func(commands ...Command) {
		n++
		r.mustApply(mustEntry(t, n, commands...))
	}
	apply(Command{Own: &Own{Epoch: 1, Partitions: []placement.PartitionID{0}}}, Command{Raise: &Raise{To: placement.Level2}})
	apply(Command{SetIndexes: &SetIndexes{Collection: 1, At: 1, Indexes: []IndexDefinition{{ID: 7, Spec: workIndexes[0]}}}})
	apply(Command{BuildIndex: r.NextBuild()})
	for i := range 101 { // in the end the first two have lost their first key
		for _, id := range []string{"a", "b", "c"}[:3-i/100] {
			w := &Write{Epoch: 1, Collection: 1, Item: api.WriteItem{RequestID: request(n+1, n), Op: api.OpPut, ID: id, Body: body(t, fmt.Sprintf(`{"n":%d}`, (i+1)%2))}}
			apply(Command{Time: hlc.Timestamp(n + 1), Write: w})
		}
	}
	apply(Command{Horizon: &Horizon{History: []HistoryHorizon{{Collection: 1, At: r.Clock()}}}})
	const step = 10
	for sweeps := 0; ; sweeps++ {
		found := 0
		for s := (EntrySweep{}); ; {
			g, err := r.FindEntryGarbage(&s, SweepLimits{Find: step})
			if err != nil {
				t.Fatal(err)
			}
			if g.Versions > 2*step {
				t.Fatalf("a step has %d versions, the limit is %d", g.Versions, step)
			}
			found += g.Versions
			for i := range g.Collects {
				apply(Command{Collect: &g.Collects[i]})
			}
			if g.Done {
				break
			}
		}
		if found == 0 {
			break
		}
		if sweeps == 3 {
			t.Fatal("it comes to no end")
		}
	}
	r.verify()
	entries := 0
	for line := range strings.SplitSeq(r.rows(), "\n") {
		if strings.HasPrefix(line, "11") {
			entries++
		}
	}
	if entries != 3 {
		t.Errorf("the index has %d rows for 3 documents", entries)
	}
}

// TestIndexGarbageGoes: when a collection's history is collected, an index has no more rows
// than entries.
func TestIndexGarbageGoes(t *testing.T) {
	r := newReplica(t, nil)
	n := uint64(0)
	apply := func(commands ...Command) {
		n++
		r.mustApply(mustEntry(t, n, commands...))
	}
	apply(Command{Own: &Own{Epoch: 1, Partitions: []placement.PartitionID{0}}}, Command{Raise: &Raise{To: placement.Level2}})
	apply(Command{SetIndexes: &SetIndexes{Collection: 1, At: 1, Indexes: []IndexDefinition{{ID: 7, Spec: workIndexes[0]}}}})
	apply(Command{BuildIndex: r.NextBuild()})
	put := func(id string, json string) {
		w := &Write{Partition: 0, Epoch: 1, Collection: 1, Item: api.WriteItem{RequestID: request(n+1, n), Op: api.OpPut, ID: id}}
		if w.Item.Body = body(t, json); json == "{}" {
			w.Item.Op, w.Item.Body = api.OpDelete, nil
		}
		apply(Command{Time: hlc.Timestamp(n + 1), Write: w})
	}
	for i := range 100 {
		put(fmt.Sprint("d", i%5), fmt.Sprintf(`{"n":%d}`, i%7))
	}
	put("d1", "{}")
	r.verify()
	apply(Command{Horizon: &Horizon{History: []HistoryHorizon{{Collection: 1, At: r.Clock()}}}})
	for {
		var s EntrySweep
		g, err := r.FindEntryGarbage(&s, SweepLimits{})
		if err != nil {
			t.Fatal(err)
		}
		if len(g.Collects) == 0 {
			break
		}
		for i := range g.Collects {
			apply(Command{Collect: &g.Collects[i]})
		}
	}
	r.verify()
	entries := 0
	for line := range strings.SplitSeq(r.rows(), "\n") {
		if strings.HasPrefix(line, "11") {
			entries++
		}
	}
	if entries != 4 {
		t.Errorf("the index has %d rows for 4 documents", entries)
	}
	if set := r.IndexSet(1); set.At != 1 || !slices.Equal(set.Built, []placement.IndexID{7}) || r.view.Load().indexes.Len() != 1 {
		t.Errorf("the group knows the indexes %v", set)
	}
	apply(Command{Drop: &Drop{Collection: 1}})
	if r.verify(); strings.Contains("\n"+r.rows(), "\n11") {
		t.Error("a dropped collection leaves index entries")
	}
}

// TestIndexGarbageOfLateCommit: a transaction that commits at an earlier time than a sweep's leaves garbage
// that is found without another write.
func TestIndexGarbageOfLateCommit(t *testing.T) {
	r := newTxnRig(t)
	r.do(0, Command{Raise: &Raise{To: placement.Level2}})
	r.do(0, Command{SetIndexes: &SetIndexes{Collection: 1, At: 1, Indexes: []IndexDefinition{{ID: 7, Spec: workIndexes[0]}}}})
	r.do(0, Command{BuildIndex: r.NextBuild()})
	r.put(100, 1, "b", `{"n":1}`)
	expect(t, "prepare", r.step(110, prepare(1, 1, writes(t, "b", `{"n":2}`))), txn.Prepared, 110)
	r.put(120, 1, "other", `{"n":3}`)
	garbage := func(horizon hlc.Timestamp) (found int) {
		t.Helper()
		r.do(0, Command{Horizon: &Horizon{History: []HistoryHorizon{{Collection: 1, At: horizon}}}})
		g, err := r.FindEntryGarbage(new(EntrySweep), SweepLimits{})
		if err != nil || !g.Done {
			t.Fatal(g, err)
		}
		return g.Versions
	}
	if n := garbage(105); n != 0 {
		t.Fatalf("%d versions are garbage before the commit", n)
	}
	expect(t, "resolve", r.step(0, Txn{ID: txnID(1), Partition: 1, Resolve: &Resolve{Commit: true, At: 115}}), txn.Done, 0)
	if n := garbage(120); n == 0 {
		t.Error("what the late commit has replaced is not found")
	}
}

// TestIndexesFollowDocuments runs random writes and transactions, of which some commit late,
// while indexes are built and dropped, and compares these with the documents all the time.
func TestIndexesFollowDocuments(t *testing.T) {
	built := 0
	seeds := testutil.Rounds(6, 2)
	for seed := range uint64(seeds) {
		w := newWorkload(t, seed)
		r := newReplica(t, nil)
		r.mustApply(w.entry(r))
		w.index++
		r.mustApply(mustEntry(t, w.index, Command{Raise: &Raise{To: placement.Level2}}))
		for n := range 400 {
			if r.mustApply(w.entry(r)); n%10 == 0 {
				r.verifyIndexes()
			}
		}
		for c := range r.view.Load().indexes.All() {
			built += len(r.IndexSet(c).Built)
		}
	}
	if built < seeds {
		t.Errorf("only %d indexes were built in the end", built)
	}
}

// TestUniqueIndexUnheard: a group takes no write that was routed before the collection got a unique
// index, and takes entries of an index only while it has it.
func TestUniqueIndexUnheard(t *testing.T) {
	r := newReplica(t, nil)
	n := uint64(0)
	apply := func(c Command) Result {
		n++
		return r.mustApply(mustEntry(t, n, c))[0][0]
	}
	apply(Command{Own: &Own{Epoch: 1, Partitions: []placement.PartitionID{0}}})
	apply(Command{Raise: &Raise{To: placement.Level2}})
	write := func(epoch placement.Epoch) api.Code {
		res := apply(Command{Write: &Write{Epoch: epoch, Collection: 1, Item: api.WriteItem{RequestID: request(n+10, n), Op: api.OpPut, ID: "a", Body: body(t, `{"n":5}`)}}})
		if res.Wire.Error == nil {
			return api.CodeOK
		}
		return res.Wire.Error.Code
	}
	entries := unique.IndexEntries(7)
	commit := func(epoch placement.Epoch, c placement.CollectionID, op txn.Op) api.Code {
		part := txn.Part{Writes: []txn.Write{{Collection: c, ID: "v", Ops: []txn.Op{op}}}}
		res := apply(Command{Txn: &Txn{ID: txn.ID(request(n+10, n)), Epoch: epoch, Commit: &Commit{Parts: []PartitionPart{{Part: part}}}}})
		if res.Txn == nil || res.Txn.Conflict == nil {
			return api.CodeOK
		}
		return res.Txn.Conflict.Code
	}
	take, give := txn.Op{Op: api.OpInsert, Body: unique.Body("a")}, txn.Op{Op: api.OpDelete, Body: unique.Body("a")}
	other := txn.Op{Op: api.OpInsert, Body: unique.Body("b")}
	set := func(at uint64, indexes ...IndexDefinition) {
		apply(Command{SetIndexes: &SetIndexes{Collection: 1, At: at, Epoch: 5 * placement.Epoch(len(indexes)), Indexes: indexes}})
	}
	spec := workIndexes[0]
	spec.Unique = true
	for _, step := range []struct {
		name string
		do   func() api.Code
		want api.Code
	}{
		{"no index", func() api.Code { return write(4) }, api.CodeOK},
		{"an entry of an index that is not known", func() api.Code { return commit(5, entries, take) }, api.CodeStaleEpoch},
		{"the index comes", func() api.Code { set(1, IndexDefinition{ID: 7, Spec: spec}); return api.CodeOK }, api.CodeOK},
		{"a write of before", func() api.Code { return write(4) }, api.CodeStaleEpoch},
		{"a transaction of before", func() api.Code { return commit(4, 1, txn.Op{Op: api.OpPut, Body: body(t, `{"n":6}`)}) }, api.CodeStaleEpoch},
		{"a write that knows it", func() api.Code { return write(5) }, api.CodeOK},
		{"given up before it was taken", func() api.Code { return commit(5, entries, give) }, api.CodeOK},
		{"taken", func() api.Code { return commit(5, entries, take) }, api.CodeOK},
		{"taken again by the same document", func() api.Code { return commit(5, entries, take) }, api.CodeOK},
		{"taken by another", func() api.Code { return commit(5, entries, other) }, api.CodeDuplicateValue},
		{"given up by another", func() api.Code { return commit(5, entries, txn.Op{Op: api.OpDelete, Body: unique.Body("b")}) }, api.CodeOK},
		{"still taken", func() api.Code { return commit(5, entries, other) }, api.CodeDuplicateValue},
		{"given up", func() api.Code { return commit(5, entries, give) }, api.CodeOK},
		{"free", func() api.Code { return commit(5, entries, other) }, api.CodeOK},
		{"the index goes", func() api.Code { set(2); return api.CodeOK }, api.CodeOK},
		{"given up when the index went", func() api.Code { return commit(9, entries, give) }, api.CodeOK},
		{"an entry of an index that went", func() api.Code { return commit(9, entries, take) }, api.CodeStaleEpoch},
		{"an entry of a global index that went", func() api.Code { return commit(9, entries, txn.Op{Op: api.OpPut, Body: unique.Body("a")}) }, api.CodeOK},
		{"no index any more", func() api.Code { return write(4) }, api.CodeOK},
	} {
		if got := step.do(); got != step.want {
			t.Errorf("%s: %d, want %d", step.name, got, step.want)
		}
		r.verify()
	}
}

// TestIndexGoesInBatch: a transaction gives up a value of an index that has just gone. Whether one
// batch has both says nothing about what is applied.
func TestIndexGoesInBatch(t *testing.T) {
	spec := workIndexes[len(workIndexes)-1]
	entry := func(op api.WriteOp) txn.Part {
		return txn.Part{Writes: []txn.Write{{Collection: unique.IndexEntries(7), ID: "v", Ops: []txn.Op{{Op: op, Body: unique.Body("a")}}}}}
	}
	log := []Entry{
		mustEntry(t, 1, Command{Own: &Own{Epoch: 1, Partitions: []placement.PartitionID{0}}}),
		mustEntry(t, 2, Command{SetIndexes: &SetIndexes{Collection: 1, At: 1, Indexes: []IndexDefinition{{ID: 7, Spec: spec}}}}),
		mustEntry(t, 3, Command{Time: 5, Txn: &Txn{ID: txn.ID(request(5, 1)), Epoch: 1, Commit: &Commit{Parts: []PartitionPart{{Part: entry(api.OpInsert)}}}}}),
		mustEntry(t, 4, Command{SetIndexes: &SetIndexes{Collection: 1, At: 2}}),
		mustEntry(t, 5, Command{Time: 6, Txn: &Txn{ID: txn.ID(request(6, 2)), Epoch: 1, Prepare: &Prepare{CoordinatorPartition: 1, Deadline: 20, FirstAttempt: 6, Part: entry(api.OpDelete)}}}),
	}
	one, each := newReplica(t, nil), newReplica(t, nil)
	if got := one.mustApply(log...)[4][0].Txn; got.State != txn.Prepared {
		t.Fatalf("the transaction is %s: %+v", got.State, got.Conflict)
	}
	for _, e := range log {
		each.mustApply(e)
	}
	if a, b := one.Stats().Digest, each.Stats().Digest; a != b {
		t.Errorf("the digest is %x in one batch, and %x in several", a, b)
	}
}

// TestSurveyFindsWrongIndex: an entry that is missing, one that should not be there, and one that
// stores what the document has not.
func TestSurveyFindsWrongIndex(t *testing.T) {
	r := newReplica(t, nil)
	found := surveys(r)
	n := uint64(0)
	apply := func(commands ...Command) {
		n++
		r.mustApply(mustEntry(t, n, commands...))
		r.runSurveys()
	}
	apply(Command{Own: &Own{Epoch: 1, Partitions: []placement.PartitionID{0}}}, Command{Raise: &Raise{To: placement.Level2}})
	for _, id := range []string{"a", "b"} {
		apply(Command{Time: 9, Write: &Write{Epoch: 1, Collection: 1, Item: api.WriteItem{RequestID: request(n+10, n), Op: api.OpPut, ID: id, Body: body(t, `{"n":5}`)}}})
	}
	apply(Command{SetIndexes: &SetIndexes{Collection: 1, At: 1, Indexes: []IndexDefinition{{ID: 7, Spec: workIndexes[0]}}}})
	apply(Command{BuildIndex: r.NextBuild()})
	mark := Command{Mark: &Mark{ID: [16]byte{1}, State: true, To: 9}}
	apply(mark)
	if f := (*found)[0]; f.FaultsFound != 0 {
		t.Fatalf("a right index: %+v", f.Faults)
	}
	b := r.engine.NewBatch(0)
	start, end := mvcc.IndexSpan(testGroup, 7)
	key := doc.AppendOrderedKey(nil, doc.AppendInt(nil, 6))
	wrong := mvcc.AppendTime(mvcc.AppendEntry(nil, testGroup, 7, key, 0, "a"), 9)
	has := doc.AppendOrderedKey(nil, doc.AppendInt(nil, 5))
	more := mvcc.AppendTime(mvcc.AppendEntry(nil, testGroup, 7, has, 0, "b"), 9)
	if err := errors.Join(b.DeleteRange(start, end), b.Set(wrong, mvcc.AppendEntryValue(nil, key, false, nil)),
		b.Set(more, mvcc.AppendEntryValue(nil, has, false, doc.EmptyMap())), b.Commit(0), b.Close()); err != nil {
		t.Fatal(err)
	}
	mark.Mark.ID[0]++
	apply(mark)
	var texts []string
	for _, f := range (*found)[1].Faults {
		texts = append(texts, f.ID+": "+f.Text)
	}
	want := []string{
		"a: the index n has the document under the key 20c10c, which it has not",
		"a: the index n does not have the document under its key 20c10a",
		"b: the index n stores other fields under the key 20c10a than the document has",
	}
	if !slices.Equal(texts, want) {
		t.Errorf("found %q, want %q", texts, want)
	}
}

// The entries of a multikey index are counted, and compared with their documents only if there are too many.
func TestCheckOfMultikeyIndex(t *testing.T) {
	r := newReplica(t, nil)
	found := surveys(r)
	apply := func(commands ...Command) {
		r.mustApply(mustEntry(t, r.Applied()+1, commands...))
		r.runSurveys()
	}
	apply(Command{Own: &Own{Epoch: 1, Partitions: []placement.PartitionID{0}}}, Command{Raise: &Raise{To: placement.Level2}})
	item := api.WriteItem{RequestID: request(10, 1), Op: api.OpPut, ID: "a", Body: body(t, `{"n":[3,4,5]}`)}
	apply(Command{Time: 9, Write: &Write{Epoch: 1, Collection: 1, Item: item}})
	indexes := []IndexDefinition{{ID: 7, Spec: workIndexes[0]}}
	apply(Command{SetIndexes: &SetIndexes{Collection: 1, At: 1, Indexes: indexes}})
	apply(Command{BuildIndex: r.NextBuild()})
	apply(Command{Mark: &Mark{ID: [16]byte{1}, State: true, To: 9}})
	if f := (*found)[0]; f.FaultsFound != 0 {
		t.Fatalf("a correct index: %+v", f.Faults)
	}
	b := r.engine.NewBatch(0)
	key := doc.AppendOrderedKey(nil, doc.AppendInt(nil, 6))
	surplus := mvcc.AppendTime(mvcc.AppendEntry(nil, testGroup, 7, key, 0, "a"), 9)
	if err := errors.Join(b.Set(surplus, mvcc.AppendEntryValue(nil, key, false, nil)), b.Commit(0), b.Close()); err != nil {
		t.Fatal(err)
	}
	apply(Command{Mark: &Mark{ID: [16]byte{2}, State: true, To: 9}})
	if f := (*found)[1].Faults; len(f) != 1 || f[0].ID != "a" || !strings.Contains(f[0].Text, "key 20c10c") {
		t.Errorf("a surplus entry: %+v", f)
	}

	// Reading the document for each entry would take quadratic time, and would report this entry at once.
	var check *ConsistencyCheck
	r.onMark = func(_ uint64, _ Mark, pin func() (*ConsistencyCheck, error)) {
		var err error
		if check, err = pin(); err != nil {
			t.Fatal(err)
		}
	}
	apply(Command{Mark: &Mark{ID: [16]byte{3}, State: true, To: 9}})
	entry, err := mvcc.DecodeEntry(surplus[groupBytes:], mvcc.AppendEntryValue(nil, key, false, nil))
	if err != nil {
		t.Fatal(err)
	}
	run := checkRun{ConsistencyCheck: check, out: &Findings{}}
	live := map[indexPart]int{}
	if err := errors.Join(run.entryFaults(&entry, live), check.Close()); err != nil {
		t.Fatal(err)
	}
	if counted := live[indexPart{7, 0}]; counted != 1 || run.out.FaultsFound != 0 {
		t.Errorf("the entry was counted %d times, with faults %+v", counted, run.out.Faults)
	}
}

// TestBuildStepsAreSmall: a step ends when the entries that it makes are many bytes, also if the
// documents are few.
func TestBuildStepsAreSmall(t *testing.T) {
	r := newReplica(t, nil)
	now := uint64(1000)
	apply := func(c Command) {
		t.Helper()
		now++
		c.Time = hlc.Timestamp(now)
		if res := r.mustApply(mustEntry(t, r.Applied()+1, c))[0][0]; res.Wire.Error != nil {
			t.Fatal(res.Wire.Error)
		}
	}
	apply(Command{Raise: &Raise{To: placement.Level3}})
	apply(Command{Own: &Own{Epoch: 1, Partitions: []placement.PartitionID{0}}})
	list := make([]string, 900)
	for i := range list {
		list[i] = strconv.Itoa(i)
	}
	json := fmt.Sprintf(`{"list":[%s],"text":%q}`, strings.Join(list, ","), strings.Repeat("x", 500))
	docs := testutil.Rounds(40, 14)
	for i := range docs {
		apply(Command{Write: &Write{Epoch: 1, Collection: 1, Item: api.WriteItem{RequestID: request(now, now), Op: api.OpPut, ID: strconv.Itoa(i), Body: body(t, json)}}})
	}
	apply(Command{SetIndexes: &SetIndexes{Collection: 1, At: 1, Indexes: []IndexDefinition{{ID: 1, Spec: api.IndexSpec{Name: "x", Fields: []api.IndexField{{Path: "list"}, {Path: "text"}}}}}}})
	steps := 0
	for s := r.NextBuild(); s != nil; s = r.NextBuild() {
		apply(Command{BuildIndex: s})
		steps++
	}
	if least := docs * len(list) * 500 / (2 * buildBytes); steps < least {
		t.Errorf("%d documents with %d entries each were done in %d steps, want %d at least", docs, len(list), steps, least)
	}
	r.verifyIndexes()
}

// TestBuildStepsEndWithinDeletions: the deletions of a collection stay for its retention, and may be millions. A step
// of an index's build ends among them, for Apply waits for it.
func TestBuildStepsEndWithinDeletions(t *testing.T) {
	h := newHistorian(t)
	h.do(Command{Raise: &Raise{To: placement.Level3}})
	const docs = 500
	for i := range docs {
		h.write(0, 1, api.OpPut, fmt.Sprintf("d%03d", i), 0)
	}
	for i := range docs - 1 {
		h.write(0, 1, api.OpDelete, fmt.Sprintf("d%03d", i), 0)
	}
	h.do(Command{SetIndexes: &SetIndexes{Collection: 1, At: 1, Indexes: []IndexDefinition{{ID: 7, Spec: workIndexes[0]}}}})
	steps := 0
	for s := h.NextBuild(); s != nil; s = h.NextBuild() {
		s.Bytes = 1000
		h.do(Command{BuildIndex: s})
		if steps++; steps > docs {
			t.Fatal("the build has no end")
		}
	}
	if steps < 10 {
		t.Errorf("%d deletions were passed in %d steps", docs-1, steps)
	}
	h.verify()
}
