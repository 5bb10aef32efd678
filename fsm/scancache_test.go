package fsm

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/txn/hlc"
)

// readAllWays lists what the scans and lookups of a snapshot return.
func readAllWays(t *testing.T, s Snapshot, c placement.CollectionID, after, inside string) (all []string) {
	t.Helper()
	defer s.Close()
	note := func(d api.Document) bool {
		all = append(all, fmt.Sprintf("%q %d %d %d %x", d.ID, d.Version, d.CreatedAt, d.UpdatedAt, d.Body))
		return true
	}
	lookUp := func(p placement.PartitionID, d *api.Document) bool {
		note(*d)
		found, err := s.Get(ReadKey{Partition: p, Epoch: 1 << 20, Collection: c, ID: d.ID}, 0)
		if err != nil {
			t.Fatal(err)
		}
		return note(found)
	}
	for _, err := range []error{s.Iterate(0, after, false, note), s.Iterate(0, after, true, note), s.ByPartition(0, after, inside, lookUp)} {
		if err != nil {
			t.Fatal(err)
		}
	}
	return all
}

// compareCached checks a large read against the engine, and reports whether the cache has served it.
func compareCached(t *testing.T, m *Machine, at hlc.Timestamp, r Range, after, inside string) bool {
	t.Helper()
	of := Footprint{Ranges: []Range{r}}
	want := readAllWays(t, m.Read(at, of), r.Collection, after, inside)
	s := m.Read(at, of)
	cached, err := s.UseScanCache()
	if err != nil {
		t.Fatal(err)
	}
	if got := readAllWays(t, s, r.Collection, after, inside); !slices.Equal(got, want) {
		t.Fatalf("at %d, after %q: the cache has other documents than the engine (%d and %d)", at, after, len(got), len(want))
	}
	return cached
}

func TestScanCache(t *testing.T) {
	const documents, turns = 1500, 60
	for seed := range uint64(2) {
		rng, r := rand.New(rand.NewPCG(seed, 0)), newSpreadReplica(t, 5)
		r.write(api.OpPut, rng.Perm(documents)[:documents/2]...)
		times, hits := []hlc.Timestamp{r.Clock()}, 0
		for turn := range turns {
			changes := []int{0, 1, 1, 5, 10, 10, 10, 200}[rng.IntN(8)]
			r.write(api.OpPut, rng.Perm(documents)[:changes]...)
			r.write(api.OpDelete, rng.Perm(documents)[:changes]...)
			times = append(times, r.Clock())
			in := r.of.Ranges[0]
			if turn%4 == 0 {
				in.Partitions = in.Partitions[1:3]
			}
			at := times[max(0, len(times)-1-rng.IntN(2)*rng.IntN(4))]
			if compareCached(t, r.Machine, at, in, spreadID(rng.IntN(documents)), spreadID(rng.IntN(documents))) {
				hits++
			}
		}
		if hits < turns/4 || hits == turns {
			t.Errorf("seed %d: %d of %d reads were cached", seed, hits, turns)
		}
	}
}

// The third scan builds an image, and a drop releases it.
func TestScanCacheAdmission(t *testing.T) {
	r := newSpreadReplica(t, 31)
	r.write(api.OpPut, rand.New(rand.NewPCG(1, 1)).Perm(500)...)
	for n, want := range []bool{false, false, true, true} {
		s := r.Read(r.Clock(), r.of)
		if cached, err := s.UseScanCache(); cached != want || err != nil {
			t.Errorf("scan %d: cached is %v: %v", n+1, cached, err)
		}
		firstIDs(t, s, "", false, 1000)
	}
	before := r.engine.ImageMemory().Bytes()
	r.do(Command{Drop: &Drop{Collection: 1}})
	if after := r.engine.ImageMemory().Bytes(); before == 0 || after != 0 {
		t.Errorf("%d bytes are reserved before the drop, and %d after it", before, after)
	}
}

// A small collection in many partitions has an image from its first scan on, and then needs no columns.
func TestThinCollectionIsCachedAtOnce(t *testing.T) {
	r := newSpreadReplica(t, 271)
	r.write(api.OpPut, rand.New(rand.NewPCG(1, 1)).Perm(500)...)
	in := r.of.Ranges[0]
	if !compareCached(t, r.Machine, r.Clock(), in, "", "") {
		t.Error("the first scan has built no image")
	}
	r.write(api.OpPut, rand.New(rand.NewPCG(1, 2)).Perm(600)...)
	if !compareCached(t, r.Machine, r.Clock(), in, "", "") {
		t.Error("the first scan after a reload has built no image")
	}
	in.Reads = []string{"n"}
	for n := range 3 {
		s := r.Read(r.Clock(), Footprint{Ranges: []Range{in}})
		if has, err := s.InColumns(0); has || err != nil {
			t.Errorf("scan %d reads columns: %v", n+1, err)
		}
		readAllWays(t, s, in.Collection, "", "")
	}
}

func TestScanCacheAfterMoves(t *testing.T) {
	m, hits := newMover(t, 1), 0
	for i := range m.groups {
		m.apply(i, Command{Raise: &Raise{To: placement.Level4}})
	}
	m.work(60)
	for i := range 2 * workPartitions {
		m.move(placement.PartitionID(i%workPartitions), 0)
		for _, g := range slices.Repeat(m.groups[:], 2) {
			_, owned := g.Owned()
			for c := placement.CollectionID(1); c <= 3 && len(owned) > 0; c++ {
				in := Range{Collection: c, Partitions: owned}
				closed := g.readable(c) == nil && len(g.IntentsIn(&in)) == 0
				if closed && compareCached(t, g.Machine, g.Clock(), in, "", "") {
					hits++
				}
			}
		}
	}
	if hits == 0 {
		t.Error("no read was cached")
	}
}

// Erased versions leave the cache, and a read that began before the erasure does not bring them back.
func TestScanCacheAfterErasure(t *testing.T) {
	h, _ := indexedGroups(t)
	h.lease(1, 1, 1, 0)
	h.writeBody(0, api.OpPut, "other", `{"a":1}`)
	h.writeBody(0, api.OpPut, "secret", `{"a":2}`)
	then, in := h.Clock(), Range{Collection: 1}
	compareCached(t, h.Machine, then, in, "", "")
	if !compareCached(t, h.Machine, then, in, "", "") {
		t.Fatal("the collection is not cached")
	}
	h.writeBody(0, api.OpDelete, "secret", "")
	of := Footprint{Ranges: []Range{in}}
	early := h.Read(then, of)
	defer early.Close()
	if err := early.(*snapshot).open(); err != nil {
		t.Fatal(err)
	}
	h.erase(Erasure{Collection: 1, ID: "secret", Through: h.Clock(), Newest: EraseTombstone})
	if all := readAllWays(t, h.Read(then, of), 1, "", ""); strings.Contains(fmt.Sprint(all), "secret") {
		t.Fatal("the document is not erased")
	}
	compareCached(t, h.Machine, then, in, "", "")
	if cached, err := early.UseScanCache(); cached || err != nil {
		t.Errorf("a read from before the erasure: cached is %v: %v", cached, err)
	}
	compareCached(t, h.Machine, then, in, "", "")
}

// A cached scan after a write reads the metadata of that log entry, and not that of all entries since the checkpoint.
func TestChangedIDsReadRecentEntries(t *testing.T) {
	const entries = 500
	r := newSpreadReplica(t, 5)
	for n := range entries {
		r.write(api.OpPut, n)
	}
	q := ChangesQuery{Partitions: r.of.Ranges[0].Partitions, Collection: 1, From: AfterChanges(r.Clock())}
	r.write(api.OpPut, 0)
	q.To = r.Clock()
	allocations := testing.AllocsPerRun(5, func() {
		ids, known, err := r.changedIDs(&q, r.view.Load().since)
		if err != nil || !known || len(ids) != 1 || !slices.Equal(ids[0], []string{spreadID(0)}) {
			t.Fatal(ids, known, err)
		}
	})
	if allocations >= entries {
		t.Errorf("%v allocations after %d entries", allocations, entries)
	}
}
