package fsm

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm/index"
	"github.com/impossibledb/idb/placement"
)

// skipThrough returns up to most entries. It skips the other entries of each key, but not after the document one.
func skipThrough(t *testing.T, s Snapshot, one string, most int) (entries []string, readEngine bool) {
	t.Helper()
	defer s.Close()
	usable, _, err := s.Indexes(0)
	if err == nil {
		err = s.SkipEntries(0, &usable[0], index.All, func(e IndexEntry) (skip int, more bool) {
			entries = append(entries, fmt.Sprintf("%s %x", e.ID(), e.Key))
			if e.ID() != one {
				skip = len(e.Key)
			}
			return skip, len(entries) < most
		})
	}
	if err != nil {
		t.Fatal(err)
	}
	optimistic, ok := s.(*OptimisticRead)
	return entries, !ok || optimistic.reader != nil
}

// A cached scan equals that of the engine, after writes, for other partitions, and for a caller that skips differently.
func TestSkipCache(t *testing.T) {
	const turns = 600
	h, _ := indexedGroups(t)
	rng, hits := rand.New(rand.NewPCG(1, 1)), 0
	for turn := range turns {
		switch n := rng.IntN(30); rng.IntN(12) {
		case 0:
			h.writeBody(placement.PartitionID(n%2), api.OpDelete, fmt.Sprint(n), "")
		case 1, 2:
			h.writeBody(placement.PartitionID(n%2), api.OpPut, fmt.Sprint(n), fmt.Sprintf(`{"n":%d}`, rng.IntN(6)))
		}
		partitions := [][]placement.PartitionID{{0}, {1}, {0, 1}}[min(rng.IntN(8), 2)]
		of := Footprint{Ranges: []Range{{Collection: 1, Partitions: partitions}}}
		one, most := fmt.Sprint(rng.IntN(30)), 1+rng.IntN(30)
		want, _ := skipThrough(t, h.Read(0, of), one, most)
		got, readEngine := skipThrough(t, h.OptimisticRead(of), one, most)
		if !slices.Equal(got, want) {
			t.Fatalf("turn %d: got %q, want %q", turn, got, want)
		}
		if !readEngine {
			hits++
		}
	}
	if hits < turns/6 {
		t.Errorf("%d of %d scans were cached", hits, turns)
	}
}

func TestSkipCacheForgetsErasedKeys(t *testing.T) {
	h, _ := indexedGroups(t)
	h.writeBody(0, api.OpPut, "secret", `{"n":2}`)
	skipThrough(t, h.OptimisticRead(Footprint{Ranges: []Range{{Collection: 1}}}), "", 10)
	before := len(h.skips.scans)
	h.writeBody(0, api.OpDelete, "secret", "")
	h.erase(Erasure{Collection: 1, ID: "secret", Through: h.Clock(), Newest: EraseTombstone})
	if after := len(h.skips.scans); before != 1 || after != 0 {
		t.Errorf("%d scans are cached before the erasure, and %d after it", before, after)
	}
}
