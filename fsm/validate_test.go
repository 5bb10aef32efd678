package fsm

import (
	"bytes"
	"math/rand/v2"
	"testing"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/txn"
	"github.com/impossibledb/idb/txn/hlc"
)

// validateRange compares Apply's validation of a range with the stored rows, and reports whether it has read them.
func validateRange(t *testing.T, m *Machine, p placement.PartitionID, r txn.Range) (scanned bool) {
	t.Helper()
	a := applier{m: m}
	start, end := rangeSpan(m.group, p, &r)
	got, err := a.storedNewer(start, end, r.At)
	if err != nil {
		t.Fatal(err)
	}
	scanned = a.reader != nil
	reader, err := a.read()
	if err != nil {
		t.Fatal(err)
	}
	defer reader.Close()
	if want, err := reader.FirstNewer(start, end, r.At); err != nil || !bytes.Equal(got, want) {
		t.Fatalf("partition %d, %+v: %q has changed, but the rows say %q, %v", p, r, got, want, err)
	}
	return scanned
}

// Every replica validates a range as its rows do, whatever its list of written rows has.
func TestRangeValidatedByList(t *testing.T) {
	rng, r := rand.New(rand.NewPCG(1, 0)), newSpreadReplica(t, 5)
	check := func() {
		for range 300 {
			first, age := rng.IntN(200), rng.Uint64N(min(uint64(r.Clock()), 10<<rng.IntN(10)))
			ids := txn.Range{Collection: 1, From: spreadID(first), To: spreadID(first + rng.IntN(10)), At: r.Clock() - hlc.Timestamp(age)}
			validateRange(t, r.Machine, placement.PartitionID(rng.IntN(5)), ids)
		}
	}
	r.write(api.OpPut, rng.Perm(200)...)
	r.write(api.OpDelete, rng.Perm(200)[:50]...)
	check()
	if err := r.load(); err != nil { // as after a restart
		t.Fatal(err)
	}
	check()
	r.write(api.OpPut, rng.Perm(maxWritten+500)...)
	check()

	whole := txn.Range{Collection: 1, At: r.Clock()}
	r.write(api.OpPut, 0)
	for p := range placement.PartitionID(5) {
		if scanned := validateRange(t, r.Machine, p, whole); scanned != (p == 0) {
			t.Errorf("after a write to partition 0, partition %d is scanned: %v", p, scanned)
		}
	}
}

// An erasure gives a tombstone another ID, which can lie in other ranges.
func TestRangeValidatedAfterErasure(t *testing.T) {
	h, _ := indexedGroups(t)
	h.lease(1, 1, 1, 0)
	h.writeBody(0, api.OpPut, "secret", `{"a":2}`)
	then := h.Clock()
	h.writeBody(0, api.OpDelete, "secret", "")
	h.erase(Erasure{Collection: 1, ID: "secret", Through: h.Clock(), Newest: EraseTombstone})
	validateRange(t, h.Machine, 0, txn.Range{Collection: 1, From: "t", At: then})
	validateRange(t, h.Machine, 0, txn.Range{Collection: 1, To: "r", At: then})
}

// The ranges and the size of a collection include the partitions that have arrived, and omit those that have left.
func TestRangesAndCountsAfterMoves(t *testing.T) {
	m := newMover(t, 1)
	for i := range m.groups {
		m.apply(i, Command{Raise: &Raise{To: placement.Level4}})
	}
	m.work(60)
	for i := range 2 * workPartitions {
		then := min(m.groups[0].Clock(), m.groups[1].Clock())
		m.move(placement.PartitionID(i%workPartitions), i%3)
		for _, g := range m.groups {
			_, owned := g.Owned()
			for c := placement.CollectionID(1); c <= 3; c++ {
				var want counts
				for _, p := range owned {
					validateRange(t, g.Machine, p, txn.Range{Collection: c, At: then})
					want.add(g.counts[countKey{p, c}])
				}
				if got := g.sums.totals[c]; got != want {
					t.Fatalf("collection %d has %v, and its partitions %v", c, got, want)
				}
			}
		}
	}
}
