package fsm

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm/mvcc"
	"github.com/impossibledb/idb/fsm/unique"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/txn"
	"github.com/impossibledb/idb/txn/hlc"
)

// readChanges reads a span of changes in pages, and checks that they follow each
// other.
func readChanges(t testing.TB, m *Machine, q ChangesQuery, limit func() int) (all []Change, err error) {
	t.Helper()
	last := q.From
	for {
		q.Limit = limit()
		page, err := m.Changes(&q)
		if err != nil {
			return nil, err
		}
		if page.From != q.From {
			t.Fatalf("the page continues %+v, asked was %+v", page.From, q.From)
		}
		for _, c := range page.Changes {
			if c.Compare(&last) <= 0 || c.Compare(&page.Until) > 0 {
				t.Fatalf("%+v does not lie between %+v and %+v", c.ChangePosition, last, page.Until)
			}
			last = c.ChangePosition
		}
		all = append(all, page.Changes...)
		if q.From = page.Until; !page.More {
			if page.Until != (&ChangesQuery{From: page.From, To: q.To}).end() {
				t.Fatalf("the last page ends at %+v", page.Until)
			}
			return all, nil
		}
	}
}

// verifyChanges compares the order of changes with the versions that are stored.
func (r *replica) verifyChanges() {
	r.t.Helper()
	v := r.view.Load()
	if r.Err() != nil {
		return
	}
	if v.level < placement.Level2 {
		if _, err := r.Changes(&ChangesQuery{To: r.Clock()}); codeOf(err) != api.CodeHistoryExpired && len(v.partitions) > 0 {
			r.t.Fatalf("changes before there is an order: %v", err)
		}
		return
	}
	begin := v.changeLogStart
	for _, at := range v.horizons.All() {
		begin = max(begin, at)
	}
	rd, err := r.engine.NewReader(testGroup, false)
	if err != nil {
		r.t.Fatal(err)
	}
	var want []Change
	start, end := mvcc.KindSpan(testGroup, mvcc.KindDocument)
	err = rd.Each(start, end, func(key, value []byte) error {
		k, err := mvcc.DecodeDocument(key[4:])
		if err != nil || k.Time <= begin {
			return err
		}
		row, err := mvcc.DecodeRow(value)
		want = append(want, Change{ChangePosition: ChangePosition{k.Time, k.Partition, k.Collection, k.ID}, Document: api.Document{
			ID: k.ID, Version: row.Version, CreatedAt: uint64(row.Created), UpdatedAt: uint64(k.Time), Deleted: row.Deleted, Body: slices.Clone(row.Body),
		}})
		return err
	})
	if err = errors.Join(err, rd.Close()); err != nil {
		r.t.Fatal(err)
	}
	slices.SortFunc(want, func(a, b Change) int { return a.Compare(&b.ChangePosition) })
	rng := rand.New(rand.NewPCG(r.Applied(), 1))
	for range 3 {
		from, to, c := begin, r.Clock(), placement.CollectionID(rng.IntN(4))
		if from < to && rng.IntN(3) > 0 {
			from += hlc.Timestamp(rng.Uint64N(uint64(to - from)))
			to = from + hlc.Timestamp(rng.Uint64N(uint64(to-from)+1))
		}
		got, err := readChanges(r.t, r.Machine, ChangesQuery{Collection: c, From: AfterChanges(from), To: to}, func() int { return 1 + rng.IntN(40) })
		if v.isDropped(c) {
			if codeOf(err) != api.CodeCollectionNotFound {
				r.t.Fatalf("changes of a dropped collection: %v", err)
			}
			continue
		}
		if err != nil {
			r.t.Fatal(err)
		}
		i := 0
		for _, w := range want {
			if w.Time <= from || w.Time > to || c != 0 && w.Collection != c || c == 0 && unique.IsEntries(w.Collection) {
				continue
			}
			if i == len(got) || got[i].ChangePosition != w.ChangePosition || !same(&got[i].Document, &w.Document) {
				r.t.Fatalf("changes of collection %d from %d to %d: change %d should be\n%s\nof\n%s", c, from, to, i, show(w), show(got...))
			}
			i++
		}
		if i != len(got) {
			r.t.Fatalf("changes of collection %d from %d to %d: %d too many\n%s", c, from, to, len(got)-i, show(got...))
		}
	}
}

func show(changes ...Change) (text string) {
	for _, c := range changes {
		text += fmt.Sprintf("%d p%d c%d %q version %d\n", c.Time, c.Partition, c.Collection, c.ID, c.Document.Version)
	}
	return text
}

// ordered is the times and IDs of collection 1's changes.
func (r *txnRig) ordered(from, to hlc.Timestamp) (text string) {
	r.t.Helper()
	all, err := readChanges(r.t, r.Machine, ChangesQuery{Collection: 1, From: AfterChanges(from), To: to}, func() int { return 1 })
	if err != nil {
		return codeOf(err).String()
	}
	for _, c := range all {
		text += fmt.Sprintf("%d %s ", c.Time, c.ID)
	}
	return text
}

// Apply releases a transaction's locks before it publishes the entry's index. A reader in between gets its changes.
func TestChangesBeforeIndexIsPublished(t *testing.T) {
	r := newTxnRig(t)
	r.do(0, Command{Raise: &Raise{To: placement.Level2}})
	r.put(100, 1, "first", `{}`)
	r.do(0, Command{Mark: &Mark{To: 1}})
	expect(t, "prepare", r.step(110, prepare(1, 1, writes(t, "late", `{}`))), txn.Prepared, 110)
	prepared := r.Applied()
	expect(t, "resolve", r.step(140, Txn{ID: txnID(1), Partition: 1, Resolve: &Resolve{Commit: true, At: 115}}), txn.Done, 0)
	defer r.applied.Store(r.applied.Swap(prepared))
	if got := r.ordered(105, 120); got != "115 late " {
		t.Errorf("got %q, want the transaction's change", got)
	}
}

// A transaction prepares before a checkpoint and commits after it, below the checkpointed changes. It appears at its
// position in the change log, also for a reader that starts in between.
func TestLateChange(t *testing.T) {
	r := newTxnRig(t)
	r.do(0, Command{Raise: &Raise{To: placement.Level2}})
	seal := func() { r.do(0, Command{Mark: &Mark{To: 1}}) }
	r.put(100, 1, "first", `{}`)
	expect(t, "prepare", r.step(110, prepare(1, 1, writes(t, "late", `{}`))), txn.Prepared, 110)
	r.put(120, 1, "second", `{}`)
	seal()
	r.put(130, 1, "third", `{}`)
	expect(t, "resolve", r.step(140, Txn{ID: txnID(1), Partition: 1, Resolve: &Resolve{Commit: true, At: 115}}), txn.Done, 0)
	check := func() {
		t.Helper()
		for _, span := range []struct {
			from, to hlc.Timestamp
			want     string
		}{
			{0, 140, "100 first 115 late 120 second 130 third "},
			{110, 116, "115 late "},
			{110, 140, "115 late 120 second 130 third "},
			{115, 129, "120 second "},
			{0, 114, "100 first "},
		} {
			if got := r.ordered(span.from, span.to); got != span.want {
				t.Errorf("from %d to %d: %s, want %s", span.from, span.to, got, span.want)
			}
		}
	}
	check()
	seal()
	check()
	r.put(150, 1, "fourth", `{}`)
	seal()
	r.shut()
	r.open()
	check()
}

// Below cluster level 2 there is no change log. A request for changes from before the log began, or from before the
// horizon, fails because some are missing.
func TestChangesBegin(t *testing.T) {
	r := newTxnRig(t)
	r.put(100, 1, "a", `{}`)
	if got := r.ordered(0, 200); got != api.CodeHistoryExpired.String() {
		t.Errorf("at level 1: %s", got)
	}
	r.do(0, Command{Raise: &Raise{To: placement.Level2}})
	r.put(110, 1, "a", `{}`)
	r.put(120, 2, "b", `{}`)
	for from, want := range map[hlc.Timestamp]string{99: api.CodeHistoryExpired.String(), 100: "110 a 120 b ", 110: "120 b "} {
		if got := r.ordered(from, 200); got != want {
			t.Errorf("from %d: %s, want %s", from, got, want)
		}
	}
	r.do(0, Command{Horizon: &Horizon{History: []HistoryHorizon{{Collection: 1, At: 110}}}})
	for from, want := range map[hlc.Timestamp]string{109: api.CodeHistoryExpired.String(), 110: "120 b ", 120: ""} {
		if got := r.ordered(from, 200); got != want {
			t.Errorf("past the horizon, from %d: %s, want %s", from, got, want)
		}
	}
	if _, err := r.Changes(&ChangesQuery{Partitions: []placement.PartitionID{9}, From: AfterChanges(120), To: 200}); codeOf(err) != api.CodeStaleEpoch {
		t.Errorf("of a partition that the group does not own: %v", err)
	}
	// One position may lie between the changes of one time.
	all, err := readChanges(t, r.Machine, ChangesQuery{From: ChangePosition{Time: 120, Partition: 2, Collection: 1, ID: "a"}, To: 120, NoBody: true}, func() int { return 5 })
	if err != nil || len(all) != 1 || all[0].ID != "b" || all[0].Document.Body != nil {
		t.Errorf("%v, %v", all, err)
	}
}

// A collection is dropped while its last changes are in the entry metadata. They are dropped with it.
func TestChangesOfDropped(t *testing.T) {
	r := newTxnRig(t)
	r.do(0, Command{Raise: &Raise{To: placement.Level2}})
	r.put(100, 1, "a", `{}`)
	r.do(0, Command{Drop: &Drop{Collection: 1}})
	for range 2 {
		if all, err := readChanges(t, r.Machine, ChangesQuery{To: 200}, func() int { return 5 }); err != nil || len(all) != 0 {
			t.Errorf("%v, %v", all, err)
		}
		r.do(0, Command{Mark: &Mark{To: 1}})
	}
}

// What a dropped collection had stays for a hold that reaches back behind the drop, and goes with it. Others
// see nothing of it.
func TestDroppedIsHeld(t *testing.T) {
	r := newTxnRig(t)
	r.do(0, Command{Raise: &Raise{To: placement.Level2}})
	r.put(100, 1, "a", `{"n":1}`)
	id := LeaseID{Reader: [16]byte{1}}
	if res := r.do(105, Command{Lease: &Lease{ID: id, At: 105, Seconds: 60}}); res.Wire.Error != nil {
		t.Fatal(res.Detail)
	}
	r.put(110, 1, "a", `{"n":2}`)
	if res := r.do(120, Command{Drop: &Drop{Collection: 1}}); res.Clock < 110 {
		t.Errorf("dropped at %d", res.Clock)
	}
	read := func() (text string) {
		all, err := readChanges(t, r.Machine, ChangesQuery{Of: []placement.CollectionID{1}, From: AfterChanges(105), To: 200, Before: true}, func() int { return 5 })
		if err != nil {
			return err.Error()
		}
		for _, c := range all {
			text += fmt.Sprint(c.Document.Body, c.Before.Version, " ")
		}
		return text
	}
	want := read()
	if len(want) < 10 || len(r.PurgeableCollections()) != 0 {
		t.Fatalf("changes of the dropped collection: %q; forsaken are %v", want, r.PurgeableCollections())
	}
	if _, _, err := r.Count(1); codeOf(err) != api.CodeCollectionNotFound {
		t.Errorf("a count: %v", err)
	}
	r.do(0, Command{Mark: &Mark{To: 1}}) // the order is in rows of its own now
	r.do(0, Command{Drop: &Drop{Collection: 1}})
	if got := read(); got != want {
		t.Errorf("later they are %q, want %q", got, want)
	}
	r.do(130, Command{Lease: &Lease{ID: id, At: 125, Seconds: 60}})
	if got := r.PurgeableCollections(); len(got) != 1 || got[0] != 1 {
		t.Fatalf("behind the drop, forsaken are %v", got)
	}
	r.do(0, Command{Drop: &Drop{Collection: 1}})
	if got := read(); got != "" || len(r.PurgeableCollections()) != 0 || r.Stats().Rows != 0 {
		t.Errorf("there is %q left, %d rows", got, r.Stats().Rows)
	}
}

// A transaction commits, its collection is dropped, and only then a participant hears of the commit. Its
// changes are told to a feed all the same.
func TestDroppedBeforeResolved(t *testing.T) {
	r := newTxnRig(t)
	r.do(0, Command{Raise: &Raise{To: placement.Level3}})
	id := LeaseID{Reader: [16]byte{1}}
	r.do(105, Command{Lease: &Lease{ID: id, At: 105, Seconds: 60}})
	expect(t, "prepare", r.step(110, prepare(1, 1, writes(t, "late", `{}`))), txn.Prepared, 110)
	r.do(120, Command{Drop: &Drop{Collection: 1}})
	r.do(130, Command{Lease: &Lease{ID: id, At: 125, Seconds: 60}})
	if got := r.PurgeableCollections(); len(got) != 0 {
		t.Errorf("forsaken are %v before the commit is known", got)
	}
	expect(t, "resolve", r.step(140, Txn{ID: txnID(1), Partition: 1, Resolve: &Resolve{Commit: true, At: 128}}), txn.Done, 0)
	if got := r.ordered(105, 200); got != "128 late " {
		t.Errorf("the feed gets %q", got)
	}
	r.do(150, Command{Lease: &Lease{ID: id, At: 145, Seconds: 60}})
	if got := r.PurgeableCollections(); len(got) != 1 {
		t.Fatalf("behind the commit, forsaken are %v", got)
	}
	r.do(0, Command{Drop: &Drop{Collection: 1}})
	if n := r.Stats().Rows; n != 0 {
		t.Errorf("%d rows are left", n)
	}
}

// A waiter is woken by the changes of its collections, and at once by those that have happened already.
func TestNotifyChanged(t *testing.T) {
	r := newTxnRig(t)
	r.do(0, Command{Raise: &Raise{To: placement.Level2}})
	r.put(100, 1, "a", `{}`)
	woken := func(c chan struct{}) bool {
		select {
		case <-c:
			return true
		default:
			return false
		}
	}
	wake, other := make(chan struct{}, 1), make(chan struct{}, 1)
	defer r.NotifyChanged([]placement.CollectionID{2}, 0, other)()
	forget := r.NotifyChanged(nil, 99, wake)
	if !woken(wake) || woken(other) {
		t.Error("a change that was there wakes the wrong one")
	}
	forget()
	r.put(110, 1, "a", `{}`)
	if woken(wake) {
		t.Error("woken after forget")
	}
	forget = r.NotifyChanged(nil, r.Clock(), wake)
	defer forget()
	if woken(wake) {
		t.Error("woken by nothing")
	}
	if r.put(120, 2, "a", `{}`); !woken(wake) || woken(other) {
		t.Error("a change wakes nobody, or the wrong one")
	}
}

func FuzzDecodeChanges(f *testing.F) {
	f.Add(uint64(10), uint64(20), []byte{changesFormat, 1, 10, 1, 'a'})
	f.Add(uint64(10), uint64(20), []byte{changesFormat, 2, 3, 1, 'a', 7, 2, 'b', 'c'})
	f.Add(uint64(1)<<63, uint64(2), []byte{changesFormat, 2, 3, 1, 'a', 7, 2, 'b', 'c'})
	f.Fuzz(func(t *testing.T, after, last uint64, b []byte) {
		k := mvcc.ChangesKey{After: hlc.Timestamp(after), Last: hlc.Timestamp(last)}
		var n uint64
		var body []byte
		before := k.After
		err := eachChange(&k, b, func(at hlc.Timestamp, id []byte) {
			if at < before || at > k.Last {
				t.Fatalf("a change at %d, after %d, the last is at %d", at, before, k.Last)
			}
			n++
			body = binary.AppendUvarint(body, uint64(at-before))
			body = append(binary.AppendUvarint(body, uint64(len(id))), id...)
			before = at
		})
		if again := append(binary.AppendUvarint([]byte{changesFormat}, n), body...); err == nil && !bytes.Equal(again, b) {
			t.Errorf("%x came back as %x", b, again)
		}
	})
}

// A consistency check finds a change without a version, and a version without a change.
func TestSurveyOfChanges(t *testing.T) {
	row := binary.AppendUvarint([]byte{changesFormat, 1}, 110-100)
	row = append(row, 1, 'a')
	for name, x := range map[string]struct {
		damage func(b *mvcc.Batch, key []byte) error
		want   string
	}{
		"nothing":            {func(*mvcc.Batch, []byte) error { return nil }, "[]"},
		"a version too many": {func(b *mvcc.Batch, key []byte) error { return b.Delete(key) }, "(1 are missing)"},
		"a change too many": {func(b *mvcc.Batch, _ []byte) error {
			return b.Set(mvcc.AppendChangesKey(nil, testGroup, 1, 1, 110, 100, 1), row)
		}, "(-1 are missing)"},
		"another ID":           {func(b *mvcc.Batch, key []byte) error { return b.Set(key, []byte{changesFormat, 1, 110, 1, 'b'}) }, "(0 are missing)"},
		"a row that is no row": {func(b *mvcc.Batch, key []byte) error { return b.Set(key, row[:2]) }, "the order of changes cannot be read"},
	} {
		t.Run(name, func(t *testing.T) {
			r := newTxnRig(t)
			r.put(100, 1, "a", `{}`)
			r.do(0, Command{Raise: &Raise{To: placement.Level2}})
			r.put(110, 1, "a", `{}`)
			r.do(0, Command{Mark: &Mark{To: 1}})
			b := r.engine.NewBatch(0)
			key := mvcc.AppendChangesKey(nil, testGroup, 1, 1, 110, 0, r.index)
			if _, found, err := get(r.replica, key); err != nil || !found {
				t.Fatalf("the changes are not at %x (%v)", key, err)
			}
			if err := errors.Join(x.damage(b, key), b.Commit(0), b.Close()); err != nil {
				t.Fatal(err)
			}
			if got := fmt.Sprint(r.look(r.index+1, 0).Faults); !strings.Contains(got, x.want) {
				t.Errorf("found %s, want %s", got, x.want)
			}
		})
	}
}

func get(r *replica, key []byte) (value []byte, found bool, err error) {
	rd, err := r.engine.NewReader(testGroup, false)
	if err != nil {
		return nil, false, err
	}
	value, found, err = rd.Get(key)
	return bytes.Clone(value), found, errors.Join(err, rd.Close())
}

// A lease on all collections keeps their histories where they are, or at its time, also
// of those that come later. It outlives the drop of a collection.
func TestLeaseOnAll(t *testing.T) {
	r := newTxnRig(t)
	r.do(0, Command{Raise: &Raise{To: placement.Level2}})
	r.put(100, 1, "a", `{}`)
	r.put(110, 1, "a", `{}`)
	horizon := func(c placement.CollectionID, to hlc.Timestamp) hlc.Timestamp {
		r.do(0, Command{Horizon: &Horizon{History: []HistoryHorizon{{Collection: c, At: to}}}})
		return r.view.Load().horizons.Get(c)
	}
	if at := horizon(1, 50); at != 50 {
		t.Fatalf("without a lease the horizon is %d", at)
	}
	id := LeaseID{Reader: [16]byte{1}}
	if res := r.do(120, Command{Lease: &Lease{ID: id, At: 105, Seconds: 60, Owner: "a copy"}}); res.Wire.Error != nil {
		t.Fatal(res.Detail)
	}
	r.do(0, Command{Drop: &Drop{Collection: 9}})
	for c, want := range map[placement.CollectionID]hlc.Timestamp{1: 105, 2: 105} {
		if at := horizon(c, 200); at != want {
			t.Errorf("the horizon of collection %d is %d, a lease on all keeps %d", c, at, want)
		}
	}
	r.verify()
	r.do(0, Command{EndLease: &EndLease{ID: id, Why: LeaseDone}})
	if at := horizon(1, 200); at != 200 {
		t.Errorf("after the lease the horizon is %d", at)
	}
	if _, err := AppendEntry(nil, []Command{{Lease: &Lease{ID: id, At: 0, Seconds: 1, Quota: 5}}}); err == nil {
		t.Error("a lease on all collections without a time")
	}
}

// A query for some collections does not read the others.
func TestChangesOfFew(t *testing.T) {
	h := newHistorian(t)
	h.raise()
	const collections = 100
	for c := range placement.CollectionID(collections) {
		h.write(1, c+1, api.OpInsert, "a", 0)
	}
	for range testTail { // checkpoints them
		h.write(0, 1, api.OpPut, "b", 0)
	}
	from := AfterChanges(h.view.Load().changeLogStart)
	none, err := h.Changes(&ChangesQuery{Collection: 200, To: h.Clock(), From: from}) // reads the metadata
	if err != nil {
		t.Fatal(err)
	}
	page, err := h.Changes(&ChangesQuery{Of: []placement.CollectionID{3, 50, 200}, To: h.Clock(), From: from})
	if err != nil {
		t.Fatal(err)
	}
	var of []placement.CollectionID
	for i := range page.Changes {
		of = append(of, page.Changes[i].Collection)
	}
	if want := []placement.CollectionID{3, 50}; !slices.Equal(of, want) || page.Rows > none.Rows+20 {
		t.Errorf("changes of collections %v, want %v; %d rows of changes were looked at", of, want, page.Rows-none.Rows)
	}
}

// A page is cut by all that it has, the documents as they were before included.
func TestChangesCountWhatWas(t *testing.T) {
	r := newTxnRig(t)
	r.do(0, Command{Raise: &Raise{To: placement.Level2}})
	large, small := `{"v":"`+strings.Repeat("x", 1000)+`"}`, `{}`
	for i, body := range []string{large, small} {
		for j, id := range []string{"a", "b", "c"} {
			r.put(hlc.Timestamp(100+100*i+j), 1, id, body)
		}
	}
	q := ChangesQuery{From: AfterChanges(150), To: 300, MaxBytes: 1500, Before: true}
	page, err := r.Changes(&q)
	if err != nil || len(page.Changes) != 1 || !page.More || len(page.Changes[0].Before.Body) < 1000 {
		t.Errorf("with what was: %d changes, more %v, %v", len(page.Changes), page.More, err)
	}
	q.NoBody = true
	if page, err = r.Changes(&q); err != nil || len(page.Changes) != 3 || page.Changes[0].Before.Version != 1 || page.Changes[0].Before.Body != nil {
		t.Errorf("without bodies: %+v, %v", page, err)
	}
}
