package fsm

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/txn"
	"github.com/impossibledb/idb/txn/hlc"
)

// historian applies one command after the other to a replica.
type historian struct {
	*replica
	index uint64
	now   uint64
}

func newHistorian(t testing.TB) *historian {
	h := &historian{replica: newReplica(t, nil), now: 1000}
	h.do(Command{Own: &Own{Epoch: 1, Partitions: []placement.PartitionID{0, 1}}})
	return h
}

func (h *historian) do(commands ...Command) []Result {
	h.t.Helper()
	h.index++
	return h.mustApply(mustEntry(h.t, h.index, commands...))[0]
}

// write writes the document's next version, and returns the result.
func (h *historian) write(p placement.PartitionID, c placement.CollectionID, op api.WriteOp, id string, ifVersion uint64) api.WriteResult {
	h.t.Helper()
	h.now++
	item := api.WriteItem{Op: op, ID: id, IfVersion: ifVersion, RequestID: request(h.now, h.now)}
	if op == api.OpPut || op == api.OpInsert {
		item.Body = body(h.t, fmt.Sprintf(`{"n":%d}`, h.now))
	}
	return h.do(Command{Time: hlc.Timestamp(h.now), Write: &Write{Partition: p, Epoch: 1, Collection: c, Item: item}})[0].Wire
}

func (h *historian) horizon(c placement.CollectionID, at hlc.Timestamp) {
	h.t.Helper()
	h.do(Command{Horizon: &Horizon{History: []HistoryHorizon{{Collection: c, At: at}}}})
}

// collectAll collects until nothing is found, an entry for each Collect, and
// calls between after each.
func (h *historian) collectAll(limits SweepLimits, between func()) {
	h.t.Helper()
	var s Sweep
	for range 10_000 {
		g, err := h.FindGarbage(&s, limits, nil)
		if err != nil {
			h.t.Fatal(err)
		}
		for i := range g.Collects {
			h.do(Command{Collect: &g.Collects[i]})
			if between != nil {
				between()
			}
		}
		if g.Done {
			return
		}
	}
	h.t.Fatal("garbage has no end")
}

// unbroken reads a document's history and fails if a version is missing in it.
func (h *historian) unbroken(k ReadKey) (oldest uint64) {
	h.t.Helper()
	versions, more, err := h.History(k, 0, 1<<20, true)
	if err != nil || more {
		h.t.Fatalf("history of %s: %v (more: %t)", k.ID, err, more)
	}
	for i, v := range versions {
		if oldest = v.Version; i > 0 && oldest != versions[i-1].Version-1 {
			h.t.Fatalf("a hole in the history of %s: …%d, %d…", k.ID, versions[i-1].Version, oldest)
		}
	}
	return oldest
}

// While versions are collected, entry by entry, a history has no hole and only
// becomes shorter: also with more of them than one sweep takes.
func TestHistoryIsCollectedFromItsEnd(t *testing.T) {
	for _, limits := range []SweepLimits{{}, {Visit: 100, Find: 70}} {
		h := newHistorian(t)
		const versions = 1500
		for range versions {
			h.write(0, 1, api.OpPut, "long", 0)
			if h.now%100 == 0 {
				h.write(0, 1, api.OpPut, "z", 0)
			}
		}
		h.horizon(1, h.Clock())
		k := ReadKey{Partition: 0, Epoch: 1, Collection: 1, ID: "long"}
		last, steps := uint64(1), 0
		h.collectAll(limits, func() {
			oldest := h.unbroken(k)
			if oldest < last {
				t.Fatalf("version %d is there again, the oldest was %d", oldest, last)
			}
			if oldest > 1 {
				if _, err := h.Get(k, At{Version: oldest - 1}, true); codeOf(err) != api.CodeHistoryExpired {
					t.Fatalf("version %d, below the oldest, is answered with %v", oldest-1, err)
				}
			}
			last, steps = oldest, steps+1
		})
		if last != versions || steps < 5 {
			t.Fatalf("%d steps have left versions from %d on, written were %d", steps, last, versions)
		}
	}
}

// A page of versions, whose documents may have 16 MiB each, fits in a frame.
func TestHistoryPagesFitInAFrame(t *testing.T) {
	h := newHistorian(t)
	put := func(size int) {
		h.now++
		raw := body(t, fmt.Sprintf(`{"s":%q}`, strings.Repeat("x", size)))
		item := api.WriteItem{Op: api.OpPut, ID: "a", RequestID: request(h.now, h.now), Body: raw}
		if r := h.do(Command{Time: hlc.Timestamp(h.now), Write: &Write{Epoch: 1, Collection: 1, MaxBytes: api.MaxDocumentBytes, Item: item}})[0]; r.Wire.Error != nil {
			t.Fatal(r.Wire.Error, r.Detail)
		}
	}
	put(api.MaxDocumentBytes - 100)
	put(4<<20 - 1000)
	k := ReadKey{Epoch: 1, Collection: 1, ID: "a"}
	before := uint64(0)
	for _, want := range []uint64{2, 1} {
		docs, more, err := h.History(k, before, 0, false)
		if err != nil || len(docs) != 1 || docs[0].Version != want || more != (want == 2) {
			t.Fatalf("a page has %d versions, more: %t, %v; want only version %d", len(docs), more, err, want)
		}
		before = want
	}
	if docs, more, err := h.History(k, 0, 0, true); err != nil || len(docs) != 2 || more {
		t.Fatalf("without documents a page has %d versions, more: %t, %v", len(docs), more, err)
	}
}

func codeOf(err error) api.Code {
	var e *Error
	switch {
	case err == nil:
		return api.CodeOK
	case errors.As(err, &e):
		return e.Code
	}
	return api.CodeInternal
}

// The released program may have been killed when it had collected the middle of
// a history: what lies below the hole is as good as gone.
func TestHistoryEndsAtAHole(t *testing.T) {
	h := newHistorian(t)
	var times []uint64
	for range 10 {
		times = append(times, h.write(0, 1, api.OpPut, "a", 0).Time)
	}
	h.horizon(1, h.Clock())
	k := ReadKey{Partition: 0, Epoch: 1, Collection: 1, ID: "a"}
	h.do(Command{Collect: &Collect{Keys: [][]byte{versionKey(k, times[5])}}}) // version 6
	if oldest := h.unbroken(k); oldest != 7 {
		t.Fatalf("the history ends with version %d", oldest)
	}
	for version, want := range map[uint64]api.Code{5: api.CodeHistoryExpired, 6: api.CodeHistoryExpired, 7: api.CodeOK, 11: api.CodeVersionNotFound} {
		if _, err := h.Get(k, At{Version: version}, true); codeOf(err) != want {
			t.Errorf("version %d: %v", version, err)
		}
	}
}

// A read at a timestamp either finds the state at that timestamp or fails as expired, whatever is collected or
// dropped concurrently.
func TestReadsBesideTheHorizon(t *testing.T) {
	h := newHistorian(t)
	const documents, rounds = 20, 150
	ids := make([]string, documents)
	for i := range ids {
		ids[i] = fmt.Sprintf("d%02d", i)
		h.write(0, 1, api.OpPut, ids[i], 0)
	}
	var mu sync.Mutex
	at, version := h.Clock(), uint64(1) // at that time all documents are at this version
	stop := make(chan struct{})
	var readers sync.WaitGroup
	for reader := range 3 {
		readers.Add(1)
		go func() {
			defer readers.Done()
			for n := 0; ; n++ {
				select {
				case <-stop:
					return
				default:
				}
				mu.Lock()
				at, version := at, version
				mu.Unlock()
				var found []api.Document
				var err error
				switch reader {
				case 0:
					found, _, _, err = h.Scan(ScanSpec{Collection: 1, At: at, NoBody: true, Reverse: n%2 == 0})
				case 1:
					var count uint64
					if count, _, err = h.CountPrefix(ScanSpec{Collection: 1, At: at}); err == nil && count != documents {
						t.Errorf("%d documents counted at %d", count, at)
					}
					found = make([]api.Document, documents)
					for i := range found {
						found[i].Version = version
					}
				default:
					for _, id := range ids {
						var d api.Document
						if d, err = h.Get(ReadKey{Partition: 0, Epoch: 1, Collection: 1, ID: id}, At{Time: at}, true); err != nil {
							break
						}
						found = append(found, d)
					}
				}
				switch code := codeOf(err); {
				case code == api.CodeHistoryExpired, code == api.CodeCollectionNotFound:
					continue
				case err != nil:
					t.Errorf("read at %d: %v", at, err)
					return
				case len(found) != documents:
					t.Errorf("reader %d found %d documents at %d", reader, len(found), at)
					return
				}
				for _, d := range found {
					if d.Version != version {
						t.Errorf("reader %d found version %d of %s at %d, it was %d", reader, d.Version, d.ID, at, version)
						return
					}
				}
			}
		}()
	}
	for range rounds {
		for _, id := range ids {
			h.write(0, 1, api.OpPut, id, 0)
		}
		h.horizon(1, h.Clock())
		h.collectAll(SweepLimits{}, nil)
		mu.Lock()
		at, version = h.Clock(), version+1
		mu.Unlock()
	}
	h.do(Command{Drop: &Drop{Collection: 1}})
	close(stop)
	readers.Wait()
}

// A version never names two states of a document: one of which nothing is left
// counts on from what was collected when it is made anew, by a write or by a
// transaction, whatever the replica has in memory, and also in a copy.
func TestVersionsNeverBeginAgain(t *testing.T) {
	h := newHistorian(t)
	h.raise()
	for _, id := range []string{"x", "y"} {
		h.write(0, 1, api.OpPut, id, 0)
	}
	h.write(0, 1, api.OpPut, "y", 0)
	h.write(0, 1, api.OpDelete, "y", 0) // its version 3
	h.write(0, 1, api.OpDelete, "x", 0) // its version 2
	h.write(0, 2, api.OpPut, "y", 0)
	h.horizon(1, h.Clock())
	h.collectAll(SweepLimits{}, nil)
	if _, err := h.Get(ReadKey{Partition: 0, Epoch: 1, Collection: 1, ID: "y"}, At{}, true); codeOf(err) != api.CodeNotFound || h.Stats().Rows != 1 {
		t.Fatalf("y is still there: %v, %d rows", err, h.Stats().Rows)
	}
	h.verify()
	h.survey()
	// Written by each of three replicas: as it is, opened again, a copy.
	for way := range 3 {
		h.replica = h.interrupted(way - 1)
		id := fmt.Sprintf("new%d", way)
		if r := h.write(0, 1, api.OpPut, id, 0); r.Error != nil || r.Version != 4 || !r.Created {
			t.Fatalf("a document that nobody knew was made as version %d (%v), the largest collected was 3", r.Version, r.Error)
		}
	}
	if r := h.write(0, 1, api.OpPut, "y", 0); r.Version != 4 {
		t.Fatalf("y begins again at version %d, it had 3", r.Version)
	}
	if r := h.write(0, 1, api.OpPut, "y", 1); r.Error == nil || r.Error.Code != api.CodeVersionConflict {
		t.Fatalf("a stale writer that holds version 1 was answered %+v", r)
	}
	h.now++
	c := h.do(Command{Time: hlc.Timestamp(h.now), Txn: &Txn{ID: txn.ID(request(h.now, 9)), Partition: 0, Epoch: 1, Commit: &Commit{Parts: []PartitionPart{{0, txn.Part{
		Writes: []txn.Write{{Collection: 1, ID: "x", Ops: []txn.Op{{Op: api.OpInsert, Body: body(t, `{}`)}}}},
	}}}}}})[0]
	if c.Txn == nil || c.Txn.State != txn.Committed {
		t.Fatalf("the transaction: %+v", c)
	}
	if d, err := h.Get(ReadKey{Partition: 0, Epoch: 1, Collection: 1, ID: "x"}, At{}, true); err != nil || d.Version != 4 {
		t.Fatalf("a transaction made x anew as version %d (%v)", d.Version, err)
	}
	// Where nothing was collected, versions begin at 1.
	if r := h.write(1, 1, api.OpPut, "far", 0); r.Version != 1 {
		t.Errorf("another partition begins at version %d", r.Version)
	}
	if r := h.write(0, 2, api.OpPut, "z", 0); r.Version != 1 {
		t.Errorf("another collection begins at version %d", r.Version)
	}
	// A dropped collection leaves nothing.
	h.do(Command{Drop: &Drop{Collection: 1}})
	h.verify()
	h.survey()
	if len(h.collectedVersions) != 0 {
		t.Errorf("left of a dropped collection: %v", h.collectedVersions)
	}
}

// survey runs a consistency check, and fails on any fault.
func (h *historian) survey() {
	h.t.Helper()
	var found *Findings
	h.onMark = func(_ uint64, _ Mark, pin func() (*ConsistencyCheck, error)) {
		s, err := pin()
		if err != nil {
			h.t.Fatal(err)
		}
		h.afterApply = append(h.afterApply, func() {
			found, err = s.Run(context.Background(), func(int) error { return nil })
			if err = errors.Join(err, s.Close()); err != nil {
				h.t.Fatal(err)
			}
		})
	}
	h.do(Command{Mark: &Mark{ID: [16]byte{1}, State: true, To: 2}})
	h.runSurveys()
	if h.onMark = nil; len(found.Faults) > 0 {
		h.t.Fatalf("a survey finds %+v", found.Faults)
	}
}

func (h *historian) lease(reader byte, c placement.CollectionID, at hlc.Timestamp, quota uint64) Result {
	h.t.Helper()
	h.now++
	l := &Lease{ID: LeaseID{Reader: [16]byte{reader}, Collection: c}, At: at, Seconds: 60, Quota: quota, Owner: fmt.Sprint("reader ", reader)}
	return h.do(Command{Time: hlc.Timestamp(h.now), Lease: l})[0]
}

func (h *historian) end(reader byte, c placement.CollectionID, renewals uint64, why LeaseEnd) {
	h.t.Helper()
	h.do(Command{EndLease: &EndLease{ID: LeaseID{Reader: [16]byte{reader}, Collection: c}, Renewals: renewals, Why: why}})
}

// No command raises the horizon above a lease, and no lease is granted for history that may be collected.
func TestLeasesKeepHistory(t *testing.T) {
	h := newHistorian(t)
	h.raise()
	for range 5 {
		h.write(0, 1, api.OpPut, "a", 0)
		h.write(0, 2, api.OpPut, "a", 0)
	}
	at := h.Clock()
	if r := h.lease(1, 1, at, 0); r.Wire.Error != nil {
		t.Fatal(r.Wire.Error, r.Detail)
	}
	for range 5 {
		h.write(0, 1, api.OpPut, "a", 0)
		h.write(0, 2, api.OpPut, "a", 0)
	}
	forget := func() {
		h.t.Helper()
		h.horizon(1, h.Clock())
		h.horizon(2, h.Clock())
		h.collectAll(SweepLimits{}, nil)
		h.verify()
		h.survey()
	}
	read := func(c placement.CollectionID, at hlc.Timestamp, want api.Code) {
		h.t.Helper()
		d, err := h.Get(ReadKey{Partition: 0, Epoch: 1, Collection: c, ID: "a"}, At{Time: at}, true)
		if codeOf(err) != want || err == nil && d.Version != 5 {
			h.t.Fatalf("collection %d at %d: version %d, %v", c, at, d.Version, err)
		}
	}
	forget()
	forget()
	for way := range 3 {
		h.replica = h.interrupted(way - 1)
		read(1, at, api.CodeOK)
		read(2, at, api.CodeHistoryExpired)
	}
	held := h.Leases()
	if len(held) != 1 || held[0].Owner != "reader 1" || held[0].Versions != 5 {
		t.Fatalf("leases: %+v", held)
	}
	if r := h.lease(2, 1, at-1, 0); r.Wire.Error == nil || r.Wire.Error.Code != api.CodeHistoryExpired {
		t.Fatalf("a lease below the horizon: %+v", r)
	}
	// It was renewed since its end was decided.
	h.lease(1, 1, at, 0)
	h.end(1, 1, 0, LeaseExpired)
	h.write(0, 1, api.OpPut, "a", 0)
	forget()
	read(1, at, api.CodeOK)
	if held = h.Leases(); held[0].Versions != 6 || held[0].Bytes == 0 {
		t.Fatalf("six versions are kept for it, it says %+v", held[0])
	}
	h.end(1, 1, 1, LeaseExpired)
	forget()
	read(1, at, api.CodeHistoryExpired)
	if r := h.lease(1, 1, at, 0); r.Wire.Error == nil || r.Detail != "its history lease ended: its reader paused for longer than it lasted" {
		t.Fatalf("renewed too late: %+v", r)
	}
	h.end(1, 1, 0, LeaseDone)
	if held = h.Leases(); len(held) != 0 {
		t.Fatalf("left: %+v", held)
	}
	// A drop ends the leases on its collection.
	h.lease(3, 2, h.Clock(), 0)
	h.do(Command{Drop: &Drop{Collection: 2}})
	if held = h.Leases(); len(held) != 0 {
		t.Fatalf("left of a dropped collection: %+v", held)
	}
	h.survey()
}

// A lease keeps no more than its quota, and a group has no more than MaxLeases.
func TestLeasesAreBounded(t *testing.T) {
	h := newHistorian(t)
	h.raise()
	h.write(0, 1, api.OpPut, "a", 0)
	at := h.Clock()
	h.lease(1, 1, at, 50)
	h.lease(2, 1, at, 1000)
	h.lease(3, 0, at, 20) // on all collections
	kept := func(reader byte) bool {
		i := slices.IndexFunc(h.Leases(), func(l LeaseUsage) bool { return l.ID.Reader[0] == reader })
		return h.Leases()[i].Ended == LeaseLive
	}
	for n := 0; kept(2); n++ {
		if n > 1000 {
			t.Fatal("a lease keeps any number of versions")
		}
		h.write(0, 1, api.OpPut, "a", 0)
		h.horizon(1, h.Clock())
		_, err := h.Get(ReadKey{Partition: 0, Epoch: 1, Collection: 1, ID: "a"}, At{Time: at}, true)
		if (err == nil) != kept(2) {
			t.Fatalf("after %d versions: %v", n, err)
		}
		if n == 40 && kept(1) {
			t.Fatal("a lease of 50 bytes keeps 40 versions")
		}
	}
	if kept(3) {
		t.Error("a lease on all collections keeps more than its quota")
	}
	if r := h.lease(2, 1, at, 1000); r.Detail != "its history lease ended: it kept more old versions than its quota allows" {
		t.Fatalf("%+v", r)
	}
	for n := range MaxLeases {
		h.now++
		l := &Lease{ID: LeaseID{Reader: [16]byte{9, byte(n), byte(n >> 8)}, Collection: 1}, At: h.Clock(), Seconds: 1}
		if r := h.do(Command{Time: hlc.Timestamp(h.now), Lease: l})[0]; r.Wire.Error != nil {
			t.Fatalf("lease %d, beside three that have ended: %+v", n, r.Wire.Error)
		}
	}
	if r := h.lease(7, 1, h.Clock(), 0); r.Wire.Error == nil || r.Wire.Error.Code != api.CodeOverloaded {
		t.Fatalf("one more than there may be: %+v", r)
	}
	h.verify()
}

func (h *historian) raise() { h.do(Command{Raise: &Raise{To: placement.Level2}}) }

// The engine keeps the ranges that horizons have removed until it flushes, and cuts them up at each other's ends.
// So ranges that overlap would cost every node memory by the square of their number.
func TestHorizonsRiseOften(t *testing.T) {
	h := newHistorian(t)
	h.opts.MemTableBytes = 4 << 20 // nothing is flushed meanwhile
	h.shut()
	h.open()
	h.raise()
	const times = 300
	for range times {
		h.write(0, 1, api.OpPut, "a", 0)
		h.do(Command{Horizon: &Horizon{RequestIDs: hlc.Timestamp(h.now), History: []HistoryHorizon{{Collection: 1, At: h.Clock()}}}})
	}
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	r, err := h.reader()
	runtime.ReadMemStats(&after)
	if err = errors.Join(err, r.Close()); err != nil {
		t.Fatal(err)
	}
	if cost := after.TotalAlloc - before.TotalAlloc; cost > 2<<20 {
		t.Errorf("after %d horizons a reader costs %d KiB", times, cost>>10)
	}
	h.collectAll(SweepLimits{}, nil)
	h.verify()
	h.survey()
}

// A document that is written all the time has many versions that stay. What is garbage below them is found many at
// a time all the same, or it would grow faster than it goes.
func TestGarbageUnderManyVersions(t *testing.T) {
	h := newHistorian(t)
	var at hlc.Timestamp
	for i := range 600 {
		if h.write(0, 1, api.OpPut, "hot", 0); i == 200 {
			at = h.Clock()
		}
	}
	h.horizon(1, at)
	limits := SweepLimits{Visit: 50, Find: 50}
	g, err := h.FindGarbage(new(Sweep), limits, nil)
	if err != nil || g.Versions < limits.Find {
		t.Errorf("of 200 versions that are garbage, a call has found %d (%v)", g.Versions, err)
	}
	h.collectAll(limits, nil)
	if rows := h.Stats().Rows; rows != 400 {
		t.Errorf("%d versions are left, want 400", rows)
	}
	h.verify()
}
