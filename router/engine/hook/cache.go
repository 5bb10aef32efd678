package hook

import (
	"bytes"
	"sync"

	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/placement"
)

// maxCachedBytes bounds the bodies whose compiled form a Cache keeps.
const maxCachedBytes = 4 << 20

// Cache holds the compiled bodies of one kind of policy. It is safe for concurrent use.
type Cache[T any] struct {
	kind    string
	compile func(*placement.Collection, doc.Raw) (*T, error)

	mu      sync.RWMutex
	entries map[placement.CollectionID]cached[T] // guarded by mu
	bytes   int                                  // guarded by mu; the sum of the bodies
}

type cached[T any] struct {
	body     []byte
	policies int // of the collection
	value    *T
}

// NewCache returns a cache. What compile returns is shared by concurrent writes.
func NewCache[T any](kind string, compile func(body doc.Raw) (*T, error)) *Cache[T] {
	return NewCollectionCache(kind, func(_ *placement.Collection, body doc.Raw) (*T, error) { return compile(body) })
}

// NewCollectionCache is NewCache for a policy whose meaning depends on the collection's other policies.
func NewCollectionCache[T any](kind string, compile func(*placement.Collection, doc.Raw) (*T, error)) *Cache[T] {
	return &Cache[T]{kind: kind, compile: compile, entries: map[placement.CollectionID]cached[T]{}}
}

// Get returns the compiled policy of a collection, or nil if it has none.
func (c *Cache[T]) Get(coll *placement.Collection) (*T, error) {
	p := coll.Policy(c.kind)
	if p == nil {
		return nil, nil
	}
	c.mu.RLock()
	entry, ok := c.entries[coll.ID]
	c.mu.RUnlock()
	if ok && entry.policies == len(coll.Policies) && bytes.Equal(entry.body, p.Body) { // constant time if they are the same bytes
		return entry.value, nil
	}
	value, err := c.compile(coll, p.Body)
	if err != nil {
		return nil, err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.bytes += len(p.Body) - len(c.entries[coll.ID].body)
	delete(c.entries, coll.ID)
	for id, other := range c.entries {
		if c.bytes <= maxCachedBytes {
			break
		}
		c.bytes -= len(other.body)
		delete(c.entries, id)
	}
	c.entries[coll.ID] = cached[T]{p.Body, len(coll.Policies), value}
	return value, nil
}
