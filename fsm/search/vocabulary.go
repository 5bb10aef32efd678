package search

import (
	"bytes"
	"slices"
	"sort"

	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/fsm/scan"
)

// vocabulary has the keys of all terms of one field in memory, and how many documents have each (fsm.Resident).
type vocabulary struct {
	keys []byte
	ends []int // of each key
	docs []uint32
}

// Add implements fsm.Resident.
func (v *vocabulary) Add(e *fsm.IndexEntry) {
	if n := len(v.ends); n == 0 || !bytes.Equal(v.key(n-1), e.Key) {
		v.keys = append(v.keys, e.Key...)
		v.ends, v.docs = append(v.ends, len(v.keys)), append(v.docs, 0)
	}
	v.docs[len(v.docs)-1]++
}

// Bytes implements fsm.Resident.
func (v *vocabulary) Bytes() int64 { return int64(cap(v.keys) + 8*cap(v.ends) + 4*cap(v.docs)) }

func (v *vocabulary) key(i int) []byte {
	start := 0
	if i > 0 {
		start = v.ends[i-1]
	}
	return v.keys[start:v.ends[i]:v.ends[i]]
}

// vocabularyView is a vocabulary for one search.
type vocabularyView struct {
	*vocabulary
	changed [][]byte // keys that were written since it was made, in order
	isWhole bool     // the search reads all documents that it has counted
	at      int      // the result of the last seek
}

// openVocabulary returns the replica's vocabulary of the field with a prefix, or nil.
func openVocabulary(s *scan.Search, prefix []byte) (*vocabularyView, error) {
	keys, err := s.ResidentKeys(prefix, func() fsm.Resident { return new(vocabulary) })
	if keys == nil {
		return nil, err
	}
	return &vocabularyView{vocabulary: keys.Copy.(*vocabulary), changed: keys.Changed, isWhole: keys.IsWhole}, nil
}

// seek returns the position of the first key from a bound on. That is usually shortly after the last result.
func (v *vocabularyView) seek(from []byte) int {
	isAfter := func(i int) bool { return bytes.Compare(v.key(i), from) >= 0 }
	low, high := v.at, v.at
	if low > 0 && isAfter(low-1) {
		low = 0
	}
	for step := 1; high < len(v.ends) && !isAfter(high); step *= 4 {
		low, high = high+1, min(high+step, len(v.ends))
	}
	v.at = low + sort.Search(high-low, func(i int) bool { return isAfter(low + i) })
	return v.at
}

// first returns the least key in [from, to) that documents may have, or nil.
func (v *vocabularyView) first(from, to []byte) (key []byte) {
	if i := v.seek(from); i < len(v.ends) {
		key = v.key(i)
	}
	i, _ := slices.BinarySearchFunc(v.changed, from, bytes.Compare)
	if i < len(v.changed) && (key == nil || bytes.Compare(v.changed[i], key) < 0) {
		key = v.changed[i]
	}
	if key == nil || bytes.Compare(key, to) >= 0 {
		return nil
	}
	return key
}

// documents returns how many documents of the search have a key. ok is false if only the index can tell.
func (v *vocabularyView) documents(key []byte) (n int64, ok bool) {
	if _, hasChanged := slices.BinarySearchFunc(v.changed, key, bytes.Compare); hasChanged || !v.isWhole {
		return 0, false
	}
	if i := v.seek(key); i < len(v.ends) && bytes.Equal(v.key(i), key) {
		n = int64(v.docs[i])
	}
	return n, true
}
