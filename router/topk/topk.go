// Package topk finds the most frequent keys of a stream in bounded memory, with the space-saving algorithm
// (Metwally et al., 2005).
package topk

// Size is the number of keys in a sketch. It has every key with a share above 1/Size.
const Size = 64

// Sketch counts keys. The zero value is empty. It is not safe for concurrent use.
type Sketch[K comparable] struct {
	Entries []Entry[K]
}

// Entry is the count of one key.
type Entry[K comparable] struct {
	Key        K
	hits, over uint64 // upper bound of the frequency, and its maximum error
}

// Count is a lower bound of the key's frequency.
func (e Entry[K]) Count() uint64 { return e.hits - e.over }

// Add counts a key n times. If the sketch is full, a new key replaces the least frequent one.
func (s *Sketch[K]) Add(key K, n uint64) {
	least := 0
	for i := range s.Entries {
		e := &s.Entries[i]
		if e.Key == key {
			e.hits += n
			return
		}
		if e.hits < s.Entries[least].hits {
			least = i
		}
	}
	if len(s.Entries) < Size {
		s.Entries = append(s.Entries, Entry[K]{key, n, 0})
		return
	}
	was := s.Entries[least].hits
	s.Entries[least] = Entry[K]{key, was + n, was}
}

// Halve halves all counts, so that recent keys outweigh old ones.
func (s *Sketch[K]) Halve() {
	for i := range s.Entries {
		s.Entries[i].hits /= 2
		s.Entries[i].over /= 2
	}
}
