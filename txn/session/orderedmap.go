package session

import "iter"

// orderedMap is a map that keeps insertion order. A few keys are searched linearly: most transactions
// touch two or three documents, for which a Go map costs as much as encoding the request.
type orderedMap[V any] struct {
	all []entry[V]
	at  map[string]int // where a key is in all; nil while there are few
}

type entry[V any] struct {
	key   string
	value V
}

// fewKeys is how many keys are searched linearly.
const fewKeys = 8

func (k *orderedMap[V]) len() int { return len(k.all) }

// find returns the position of a key, or -1.
func (k *orderedMap[V]) find(key string) int {
	if k.at != nil {
		if i, ok := k.at[key]; ok {
			return i
		}
		return -1
	}
	for i := range k.all {
		if k.all[i].key == key {
			return i
		}
	}
	return -1
}

func (k *orderedMap[V]) has(key string) bool { return k.find(key) >= 0 }

// get is a key's value; if there is none, the zero value.
func (k *orderedMap[V]) get(key string) (value V, ok bool) {
	if i := k.find(key); i >= 0 {
		return k.all[i].value, true
	}
	return value, false
}

// add adds a key that is not there.
func (k *orderedMap[V]) add(key string, value V) {
	k.all = append(k.all, entry[V]{key, value})
	switch {
	case k.at != nil:
		k.at[key] = len(k.all) - 1
	case len(k.all) > fewKeys:
		k.at = make(map[string]int, 2*len(k.all))
		for i := range k.all {
			k.at[k.all[i].key] = i
		}
	}
}

// drop removes the key that was added last.
func (k *orderedMap[V]) drop() {
	last := len(k.all) - 1
	delete(k.at, k.all[last].key)
	k.all[last] = entry[V]{}
	k.all = k.all[:last]
}

// values iterates in insertion order.
func (k *orderedMap[V]) values() iter.Seq[V] {
	return func(yield func(V) bool) {
		for i := range k.all {
			if !yield(k.all[i].value) {
				return
			}
		}
	}
}
