package encryption

import (
	"context"
	"sync"
	"time"
)

const maxCachedKeys = 10_000

// keyCache holds unwrapped keys. An entry exists before its key is loaded, so concurrent callers share one
// load, and a key that was read before clear is not cached after it. Failures are not cached.
type keyCache struct {
	ttl time.Duration

	mu      sync.Mutex
	entries map[string]*cacheEntry
}

type cacheEntry struct {
	expires time.Time
	lock    chan struct{} // guards key; unlike a mutex, a wait for it can be canceled
	key     *dataKey
}

func (c *keyCache) get(ctx context.Context, label string, load func() (*dataKey, error)) (key *dataKey, err error) {
	e := c.entry(label)
	select {
	case e.lock <- struct{}{}:
		defer func() { <-e.lock }()
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	if e.key == nil {
		e.key, err = load()
	}
	return e.key, err
}

func (c *keyCache) entry(label string) *cacheEntry {
	c.mu.Lock()
	defer c.mu.Unlock()
	if e := c.entries[label]; e != nil && time.Now().Before(e.expires) {
		return e
	}
	for other := range c.entries { // evicts an arbitrary entry
		if len(c.entries) < maxCachedKeys {
			break
		}
		delete(c.entries, other)
	}
	c.entries[label] = &cacheEntry{expires: time.Now().Add(c.ttl), lock: make(chan struct{}, 1)}
	return c.entries[label]
}

func (c *keyCache) clear() {
	c.mu.Lock()
	defer c.mu.Unlock()
	clear(c.entries)
}
