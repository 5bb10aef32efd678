package plan

import (
	"maps"
	"sync"
)

// Cache remembers by the shape of a query (query.Shape) which indexes served it best. The next
// query of this shape is planned with these alone, or with none. Its values still count, by the
// statistics of all indexes: a plan that would cost much more than the first one, or much more
// than planning, is looked for anew among all indexes.
// It also keeps what executions have shown about costs; see Choice.
// A Cache is safe for concurrent use.
type Cache struct {
	lessons lessons

	mu      sync.Mutex
	known   map[uint64]remembered // guarded by mu; by a hash of the shape and of the indexes there are
	hits    uint64                // guarded by mu
	misses  uint64                // guarded by mu
	givenUp uint64                // guarded by mu
}

type remembered struct {
	collection uint32
	indexes    []uint32
	micros     float64
}

const (
	// maxRemembered is how many shapes a cache has. When it is full it begins anew.
	maxRemembered = 1000
	// maxFilter is how many bytes a filter has at most that is planned from the cache. A longer one
	// must not be planned twice.
	maxFilter = 4096
	// dearer is how many times the remembered cost a plan may have.
	dearer = 4
	// worthPlanning is what a plan costs, in microseconds, that is looked for among all indexes
	// every time. That takes some tens of them.
	worthPlanning = 1000
	// farMore is how many times as many rows as it promised a plan may read, and farRows more.
	farMore = 10
	farRows = 1000
)

// CacheStats count what a cache did.
type CacheStats struct {
	Hits, Misses uint64
	GivenUp      uint64 // plans that read far more than they had promised
	Trials       uint64
	Promotions   uint64 // plans that have won their trials
}

// Choose is the function of this name, for a query whose shape has this hash.
func (c *Cache) Choose(shape uint64, q Question, indexes []Index) Plan {
	c.mu.Lock()
	known, ok := c.known[shape]
	c.mu.Unlock()
	if ok && !q.Explain && len(q.Filter.Raw()) <= maxFilter {
		if p := choose(q, indexes, known.indexes); p.Cost.Micros <= min(dearer*known.micros+searchCost, worthPlanning) && (len(p.Walks) > 0 || !q.Must && q.Hint == "") {
			c.mu.Lock()
			defer c.mu.Unlock()
			c.hits++
			return p
		}
	}
	p := Choose(q, indexes)
	now := remembered{collection: q.Collection, indexes: []uint32{}, micros: p.Cost.Micros} // none is not nil, which would mean all
	for i := range p.Walks {
		now.indexes = append(now.indexes, p.Walks[i].Index.Number)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.misses++
	if c.known == nil || len(c.known) >= maxRemembered {
		c.known = make(map[uint64]remembered)
	}
	c.known[shape] = now
	return p
}

// Ran tells what a plan of this shape has read. One that read far more than it promised is
// forgotten, and true is answered.
func (c *Cache) Ran(shape uint64, p *Plan, entries, documents uint64) (givenUp bool) {
	if float64(entries+documents) <= farMore*(p.Cost.Keys+p.Cost.Docs)+farRows {
		return false
	}
	c.GiveUp(shape)
	return true
}

// GiveUp forgets the plan of a shape: it was given up.
func (c *Cache) GiveUp(shape uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.known, shape)
	c.givenUp++
}

// Forget has everything planned anew: statistics have changed. Lessons stay, because they are of the
// documents, and correct themselves.
func (c *Cache) Forget() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.known = nil
}

// Entry is a cached plan.
type Entry struct {
	Shape   uint64
	Indexes []uint32 // none: a collection scan
	Micros  float64
}

// Entries returns the cached plans of a collection, in no order.
func (c *Cache) Entries(collection uint32) (all []Entry) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for shape, known := range c.known {
		if known.collection == collection {
			all = append(all, Entry{shape, known.indexes, known.micros})
		}
	}
	return all
}

// Clear removes the cached plans of a collection. Lessons stay, as after Forget.
func (c *Cache) Clear(collection uint32) {
	c.mu.Lock()
	defer c.mu.Unlock()
	maps.DeleteFunc(c.known, func(_ uint64, known remembered) bool { return known.collection == collection })
}

// Stats says what the cache did.
func (c *Cache) Stats() CacheStats {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.lessons.mu.Lock()
	defer c.lessons.mu.Unlock()
	return CacheStats{c.hits, c.misses, c.givenUp, c.lessons.trials, c.lessons.promotions}
}
