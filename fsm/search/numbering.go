package search

import (
	"hash/maphash"
	"sync"

	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/placement"
)

// keyNumbering is the key of a numbering among the resident copies of an index. No entry has it.
const keyNumbering = 'n'

// numbering gives small numbers to the documents that the posting lists of one index have in one replica. It only
// grows, so lists of any age agree. It has no pointer for each document, so the garbage collector passes over it.
type numbering struct {
	mu         sync.RWMutex
	ids        []byte   // guarded by mu
	ends       []uint32 // guarded by mu; of each ID in ids
	partitions []uint16 // guarded by mu
	slots      []uint32 // guarded by mu; a hash table of the numbers plus one
}

// maxNumberedBytes bounds the IDs, so that their ends fit in 32 bits.
const maxNumberedBytes = 2 << 30

var numberingSeed = maphash.MakeSeed()

// Add implements fsm.Resident.
func (*numbering) Add(*fsm.IndexEntry) {}

// Bytes implements fsm.Resident.
func (n *numbering) Bytes() int64 {
	n.mu.RLock()
	defer n.mu.RUnlock()
	return int64(cap(n.ids) + 4*cap(n.ends) + 2*cap(n.partitions) + 4*len(n.slots))
}

// suits reports whether the numbering is not mostly of deleted documents.
func (n *numbering) suits(documents uint64) bool {
	n.mu.RLock()
	defer n.mu.RUnlock()
	return uint64(len(n.ends)) <= 2*documents+windowSize && len(n.ids) < maxNumberedBytes
}

// number returns the number of a document, which may be new.
func (n *numbering) number(p placement.PartitionID, id string) uint32 {
	n.mu.Lock()
	defer n.mu.Unlock()
	if 2*len(n.ends) >= len(n.slots) {
		n.growLocked()
	}
	mask := uint64(len(n.slots) - 1)
	at := maphash.String(numberingSeed, id) & mask
	for ; n.slots[at] != 0; at = (at + 1) & mask {
		if number := n.slots[at] - 1; string(n.idLocked(number)) == id {
			return number
		}
	}
	n.ids = append(n.ids, id...)
	n.ends = append(n.ends, uint32(len(n.ids)))
	n.partitions = append(n.partitions, uint16(p))
	n.slots[at] = uint32(len(n.ends))
	return n.slots[at] - 1
}

func (n *numbering) growLocked() {
	n.slots = make([]uint32, max(2*len(n.slots), 64))
	mask := uint64(len(n.slots) - 1)
	for number := range uint32(len(n.ends)) {
		at := maphash.Bytes(numberingSeed, n.idLocked(number)) & mask
		for n.slots[at] != 0 {
			at = (at + 1) & mask
		}
		n.slots[at] = number + 1
	}
}

func (n *numbering) idLocked(number uint32) []byte {
	if number == 0 {
		return n.ids[:n.ends[0]]
	}
	return n.ids[n.ends[number-1]:n.ends[number]]
}

// document returns the document with a number.
func (n *numbering) document(number uint32) docKey {
	n.mu.RLock()
	defer n.mu.RUnlock()
	return docKey{placement.PartitionID(n.partitions[number]), string(n.idLocked(number))}
}
