package fsm

import (
	"bytes"
	"encoding/binary"

	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/placement"
)

// highestKeys spares inserts with ascending IDs, such as those of a bulk load, their lookup in the engine. It has
// the collections that this replica has seen empty since its start and its last move. Only Apply uses it, and its
// result does not depend on it.
//
// Invariant: no row of such a collection in an owned partition has a higher key, without the group and the partition.
type highestKeys map[placement.CollectionID][]byte

// maxHighestKeys bounds the collections of highestKeys, which then starts over.
const maxHighestKeys = 1024

// cutPartition returns the collection of a document's key, and the key from there on.
func cutPartition(key []byte) (placement.CollectionID, []byte) {
	rest := key[keyHeader:]
	return placement.CollectionID(binary.BigEndian.Uint32(rest)), rest
}

// isAboveHighest reports whether the document at a.key is known to have no row.
func (a *applier) isAboveHighest() bool {
	c, key := cutPartition(a.key)
	highest, known := a.m.highest[c]
	return known && !a.moved && bytes.Compare(key, highest) > 0
}

// raiseHighest is called for each version that is written at a.key.
func (a *applier) raiseHighest() {
	c, key := cutPartition(a.key)
	highest, known := a.m.highest[c]
	if (known || a.m.sums.totals[c] == counts{}) && bytes.Compare(key, highest) > 0 {
		a.m.highest[c] = append(highest[:0], key...)
	}
}

// trimHighest is called when a batch is committed.
func (a *applier) trimHighest() {
	if a.moved && !mutant.On(mutant.HighestOutlivesMove) || len(a.m.highest) > maxHighestKeys {
		clear(a.m.highest)
	}
}
