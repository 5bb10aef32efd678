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
	feedback feedbackTable

	mu        sync.Mutex
	plans     map[uint64]cachedPlan // guarded by mu; by a hash of the shape and of the available indexes
	hits      uint64                // guarded by mu
	misses    uint64                // guarded by mu
	abandoned uint64                // guarded by mu
}

type cachedPlan struct {
	collection uint32
	indexes    []uint32
	micros     float64
}

const (
	// maxCachedPlans limits the shapes in a cache. A full cache is emptied.
	maxCachedPlans = 1000
	// maxFilter is the size in bytes of the largest filter that is planned from the cache. A larger one is too
	// expensive to plan twice.
	maxFilter = 4096
	// maxCostRatio limits a plan's cost, as a multiple of the cached cost.
	maxCostRatio = 4
	// alwaysPlanMicros is the cost above which a query is always planned with all indexes. Planning takes some tens
	// of microseconds.
	alwaysPlanMicros = 1000
	// A plan is evicted if it reads more than overrunFactor times its estimated rows, plus overrunRows.
	overrunFactor = 10
	overrunRows   = 1000
)

// CacheStats are the counters of a Cache.
type CacheStats struct {
	Hits, Misses uint64
	Abandoned    uint64 // plans that read far more than estimated
	Trials       uint64
	Promotions   uint64 // plans that have won their trials
}

// Choose is like the function Choose, but uses the cache. shape is the hash of the query's shape.
func (c *Cache) Choose(shape uint64, q Query, indexes []Index) Plan {
	c.mu.Lock()
	known, ok := c.plans[shape]
	c.mu.Unlock()
	if ok && !q.Explain && len(q.Filter.Raw()) <= maxFilter {
		if p := choose(q, indexes, known.indexes); p.Cost.Micros <= min(maxCostRatio*known.micros+searchCost, alwaysPlanMicros) && (len(p.Scans) > 0 || !q.RequireIndex && q.Hint == "") {
			c.mu.Lock()
			defer c.mu.Unlock()
			c.hits++
			return p
		}
	}
	p := Choose(q, indexes)
	// indexes must not be nil, which would mean all indexes.
	now := cachedPlan{collection: q.Collection, indexes: []uint32{}, micros: p.Cost.Micros}
	for i := range p.Scans {
		now.indexes = append(now.indexes, p.Scans[i].Index.Number)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.misses++
	if c.plans == nil || len(c.plans) >= maxCachedPlans {
		c.plans = make(map[uint64]cachedPlan)
	}
	c.plans[shape] = now
	return p
}

// RecordExecution compares what a plan has read with its estimate. If it read far more, RecordExecution evicts the
// plan and returns true.
func (c *Cache) RecordExecution(shape uint64, p *Plan, entries, documents uint64) (abandoned bool) {
	if float64(entries+documents) <= overrunFactor*(p.Cost.Keys+p.Cost.Docs)+overrunRows {
		return false
	}
	c.Evict(shape)
	return true
}

// Evict removes the plan of a shape, and counts it as abandoned.
func (c *Cache) Evict(shape uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.plans, shape)
	c.abandoned++
}

// Invalidate removes all cached plans, after statistics have changed. Feedback stays, because it describes the
// documents and corrects itself.
func (c *Cache) Invalidate() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.plans = nil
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
	for shape, known := range c.plans {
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
	maps.DeleteFunc(c.plans, func(_ uint64, known cachedPlan) bool { return known.collection == collection })
}

// Stats returns the cache's counters.
func (c *Cache) Stats() CacheStats {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.feedback.mu.Lock()
	defer c.feedback.mu.Unlock()
	return CacheStats{c.hits, c.misses, c.abandoned, c.feedback.trials, c.feedback.promotions}
}
