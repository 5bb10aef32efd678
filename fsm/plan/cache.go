package plan

import (
	"maps"
	"sync"
)

// Cache is the plan cache. For each query shape (query.Shape), it records the indexes of the best plan. The next
// query of that shape is planned with only those indexes, or with none.
//
// The query's values still affect the estimate, through the statistics of all indexes. If the plan would cost much
// more than the cached one, or much more than planning does, the query is planned again with all indexes.
//
// The cache also holds the feedback from executions; see Choice. It is safe for concurrent use.
type Cache struct {
	lessons lessons

	mu      sync.Mutex
	known   map[uint64]remembered // guarded by mu; by a hash of the shape and of the available indexes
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
	// maxCachedPlans limits the shapes in a cache. A full cache is emptied.
	maxRemembered = 1000
	// maxFilter is the size in bytes of the largest filter that is planned from the cache. A larger one is too
	// expensive to plan twice.
	maxFilter = 4096
	// maxCostRatio limits a plan's cost, as a multiple of the cached cost.
	dearer = 4
	// alwaysPlanMicros is the cost above which a query is always planned with all indexes. Planning takes some tens
	// of microseconds.
	worthPlanning = 1000
	// A plan is evicted if it reads more than overrunFactor times its estimated rows, plus overrunRows.
	farMore = 10
	farRows = 1000
)

// CacheStats are the counters of a Cache.
type CacheStats struct {
	Hits, Misses uint64
	GivenUp      uint64 // plans that read far more than estimated
	Trials       uint64
	Promotions   uint64 // plans that have won their trials
}

// Choose is like the function Choose, but uses the cache. shape is the hash of the query's shape.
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
	// indexes must not be nil, which would mean all indexes.
	now := remembered{collection: q.Collection, indexes: []uint32{}, micros: p.Cost.Micros}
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

// RecordExecution compares what a plan has read with its estimate. If it read far more, RecordExecution evicts the
// plan and returns true.
func (c *Cache) Ran(shape uint64, p *Plan, entries, documents uint64) (givenUp bool) {
	if float64(entries+documents) <= farMore*(p.Cost.Keys+p.Cost.Docs)+farRows {
		return false
	}
	c.GiveUp(shape)
	return true
}

// Evict removes the plan of a shape, and counts it as abandoned.
func (c *Cache) GiveUp(shape uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.known, shape)
	c.givenUp++
}

// Invalidate removes all cached plans, after statistics have changed. Feedback stays, because it describes the
// documents and corrects itself.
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

// Clear removes the cached plans of a collection. Feedback stays, as with Invalidate.
func (c *Cache) Clear(collection uint32) {
	c.mu.Lock()
	defer c.mu.Unlock()
	maps.DeleteFunc(c.known, func(_ uint64, known remembered) bool { return known.collection == collection })
}

// Stats returns the cache's counters.
func (c *Cache) Stats() CacheStats {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.lessons.mu.Lock()
	defer c.lessons.mu.Unlock()
	return CacheStats{c.hits, c.misses, c.givenUp, c.lessons.trials, c.lessons.promotions}
}
