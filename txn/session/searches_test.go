package session

import (
	"encoding/binary"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/impossibledb/idb/client/api"
)

// More searches than a transaction has items stay few, and each remains covered from its own timestamp on.
func TestSearchesAreJoined(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 1))
	tx := Begin(offline{}, Options{})
	c := tx.collectionLocked("c")
	var sample []api.TxnSearch
	for i := range MaxItems + 1 {
		key := rng.Uint32N(1 << 30)
		s := api.TxnSearch{
			Index: 1 + rng.Uint32N(2), Partition: rng.Uint32N(8), Traits: uint8(rng.IntN(4)), At: 1 + rng.Uint64N(3),
			From: binary.BigEndian.AppendUint32(nil, key), To: binary.BigEndian.AppendUint32(nil, key+1+rng.Uint32N(1<<20)),
		}
		if err := tx.addSearchLocked(Op{}, c, s); err != nil {
			t.Fatal(err)
		}
		if i%2000 == 0 {
			sample = append(sample, s)
		}
	}
	if items, bytes := tx.Size(); items != len(c.searches) || items > maxSearches || bytes != 40*items {
		t.Errorf("%d searches count as %d items and %d bytes", len(c.searches), items, bytes)
	}
	for _, s := range sample {
		if !slices.ContainsFunc(c.searches, func(w api.TxnSearch) bool {
			same := w.Index == s.Index && w.Partition == s.Partition
			return same && string(w.From) <= string(s.From) && string(w.To) >= string(s.To) && w.At <= s.At && w.Traits&^s.Traits == 0
		}) {
			t.Fatalf("no range covers %+v", s)
		}
	}
}
