// Package cow has an ordered copy-on-write map for state that readers share without a lock.
//
// A writer clones the published map, changes the clone and publishes it. Clone takes constant time,
// and a change copies only its path through a B-tree.
package cow

import "iter"

// Key is the type of a map's keys.
type Key interface{ ~string | ~uint32 | ~uint64 }

// Map is empty as a zero value. An assigned copy shares later changes, as that of a Go map does.
type Map[K Key, V any] struct {
	tree tree // nil: nothing was set
}

// Clone returns a map that can be changed while others read or clone m. Do not change m afterwards.
func (m Map[K, V]) Clone() Map[K, V] {
	if m.tree == nil {
		return m
	}
	return Map[K, V]{m.tree.clone()}
}

// Set adds or replaces an entry.
func (m *Map[K, V]) Set(key K, value V) {
	if m.tree == nil {
		m.tree = newTree()
	}
	m.tree.set(loadKey(&key), value)
}

// Delete removes an entry if it exists.
func (m *Map[K, V]) Delete(key K) {
	if m.tree != nil {
		m.tree.remove(loadKey(&key))
	}
}

// Get returns the value of a key, or the zero value.
func (m Map[K, V]) Get(key K) (value V) {
	if m.tree != nil {
		value, _ = m.tree.get(loadKey(&key)).(V)
	}
	return value
}

// First returns the value of the smallest key, or the zero value.
func (m Map[K, V]) First() (value V) {
	if m.tree != nil {
		value, _ = m.tree.first().(V)
	}
	return value
}

// Has reports whether the key exists.
func (m Map[K, V]) Has(key K) bool { return m.tree != nil && m.tree.Has(loadKey(&key)) }

// Len is the number of entries.
func (m Map[K, V]) Len() int {
	if m.tree == nil {
		return 0
	}
	return m.tree.Len()
}

// All yields the entries in ascending order.
func (m Map[K, V]) All() iter.Seq2[K, V] { return entries[K, V](m.tree, treeKey{}, false) }

// From yields the entries at or above a key, in ascending order.
func (m Map[K, V]) From(key K) iter.Seq2[K, V] { return entries[K, V](m.tree, loadKey(&key), false) }

// Below yields the entries below a key, in descending order.
func (m Map[K, V]) Below(key K) iter.Seq2[K, V] { return entries[K, V](m.tree, loadKey(&key), true) }

//go:noinline
func entries[K Key, V any](t tree, start treeKey, below bool) iter.Seq2[K, V] {
	return func(yield func(K, V) bool) {
		if t == nil {
			return
		}
		t.scan(start, below, func(k treeKey, v any) bool {
			var key K
			storeKey(&key, k)
			value, _ := v.(V)
			return yield(key, value)
		})
	}
}
