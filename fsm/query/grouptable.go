package query

import (
	"bytes"
	"hash/maphash"
)

// group is one _id of a $group, with its accumulators.
type group struct {
	key  []byte // equal for equal _ids
	id   []byte
	sums []sumTally // of $sum, $avg and $count, which most groupings have alone
	rest []tally    // of the other accumulators
}

// groupTable finds groups by their keys.
//
// With many keys, the time of a $group goes into cache misses and garbage collection. So a lookup reads one slot,
// which points at the group, and groups are cut from shared allocations. The zero value is an empty table.
type groupTable struct {
	all   []*group    // in the order of their insertion, until the caller sorts them
	slots []groupSlot // probed linearly; their number is a power of two, and at most half are in use

	groups slab[group]
	bytes  slab[byte]
	sums   slab[sumTally]
}

type groupSlot struct {
	hash  uint64
	group *group // nil: the slot is free
}

var groupSeed = maphash.MakeSeed()

// slot returns the slot of a key. If that is free, the caller may fill it with insert.
func (t *groupTable) slot(key []byte) *groupSlot {
	if 2*len(t.all) >= len(t.slots) {
		t.grow()
	}
	hash, mask := maphash.Bytes(groupSeed, key), uint64(len(t.slots)-1)
	for i := hash; ; i++ {
		s := &t.slots[i&mask]
		if s.group == nil {
			s.hash = hash
			return s
		}
		if s.hash == hash && bytes.Equal(s.group.key, key) {
			return s
		}
	}
}

// insert fills a free slot with a group that has copies of key and id, and a number of empty sums.
func (t *groupTable) insert(s *groupSlot, key, id []byte, sums int) *group {
	text := t.bytes.take(len(key) + len(id))
	n := copy(text, key)
	copy(text[n:], id)
	s.group = &t.groups.take(1)[0]
	*s.group = group{key: text[:n:n], id: text[n:], sums: t.sums.take(sums)}
	t.all = append(t.all, s.group)
	return s.group
}

func (t *groupTable) grow() {
	old := t.slots
	t.slots = make([]groupSlot, max(8, 2*len(old)))
	mask := uint64(len(t.slots) - 1)
	for _, s := range old {
		if s.group == nil {
			continue
		}
		i := s.hash
		for t.slots[i&mask].group != nil {
			i++
		}
		t.slots[i&mask] = s
	}
}

// slab cuts small slices from larger allocations, which grow with the number of slices.
type slab[T any] struct {
	free   []T
	pieces int // that the last allocation was made for
}

const (
	maxSlabPieces = 64
	maxSlabPiece  = 256 // elements; a longer slice gets an allocation of its own
)

// take returns n zero elements.
func (s *slab[T]) take(n int) []T {
	if n > maxSlabPiece {
		return make([]T, n)
	}
	if n > len(s.free) {
		s.pieces = min(2*s.pieces+1, maxSlabPieces)
		s.free = make([]T, n*s.pieces)
	}
	piece := s.free[:n:n]
	s.free = s.free[n:]
	return piece
}
