// Package cow has an ordered copy-on-write map for state that readers share without a lock.
//
// A writer clones the published map, changes the clone and publishes it. Clone takes constant time,
// and a change copies only its path through a B-tree.
package cow

import (
	"cmp"
	"iter"

	"github.com/RaduBerinde/btreemap"
)

// degree keeps nodes small, because each change copies one node of every level.
const degree = 8

// Map is empty as a zero value. An assigned copy shares later changes, as that of a Go map does.
type Map[K cmp.Ordered, V any] struct {
	tree *btreemap.BTreeMap[K, V]
}

// Clone returns a map that can be changed while others read or clone m. Do not change m afterwards.
func (m Map[K, V]) Clone() Map[K, V] {
	if m.tree == nil {
		return m
	}
	header := *m.tree // the library's Clone writes to its receiver
	return Map[K, V]{header.Clone()}
}

// Set adds or replaces an entry.
func (m *Map[K, V]) Set(key K, value V) {
	if m.tree == nil {
		m.tree = btreemap.New[K, V](degree, cmp.Compare[K])
	}
	m.tree.ReplaceOrInsert(key, value)
}

// Delete removes an entry if it exists.
func (m *Map[K, V]) Delete(key K) {
	if m.Has(key) { // otherwise the library copies a path in vain
		m.tree.Delete(key)
	}
}

// Get returns the value of a key, or the zero value.
func (m Map[K, V]) Get(key K) (value V) {
	if m.tree != nil {
		_, value, _ = m.tree.Get(key)
	}
	return value
}

// First returns the value of the smallest key, or the zero value.
func (m Map[K, V]) First() (value V) {
	if m.tree != nil {
		_, value, _ = m.tree.Min()
	}
	return value
}

// Has reports whether the key exists.
func (m Map[K, V]) Has(key K) bool { return m.tree != nil && m.tree.Has(key) }

// Len is the number of entries.
func (m Map[K, V]) Len() int {
	if m.tree == nil {
		return 0
	}
	return m.tree.Len()
}

// All yields the entries in ascending order.
func (m Map[K, V]) All() iter.Seq2[K, V] { return m.ascend(btreemap.Min[K]()) }

// From yields the entries at or above a key, in ascending order.
func (m Map[K, V]) From(key K) iter.Seq2[K, V] { return m.ascend(btreemap.GE(key)) }

func (m Map[K, V]) ascend(start btreemap.LowerBound[K]) iter.Seq2[K, V] {
	return func(yield func(K, V) bool) {
		if m.tree != nil {
			m.tree.AscendFunc(start, btreemap.Max[K](), yield)
		}
	}
}

// Below yields the entries below a key, in descending order.
func (m Map[K, V]) Below(key K) iter.Seq2[K, V] {
	return func(yield func(K, V) bool) {
		if m.tree != nil {
			m.tree.DescendFunc(btreemap.LT(key), btreemap.Min[K](), yield)
		}
	}
}
