package exec

import (
	"bytes"
	"context"
	"sync"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router/engine/auth"
)

// maxCachedCounts bounds the collections whose counts a node remembers.
const maxCachedCounts = 10_000

// countCache has the sizes of collections, for counts that may be stale.
type countCache struct {
	mu     sync.Mutex
	counts map[placement.CollectionID]cachedCount // guarded by mu
}

type cachedCount struct {
	count uint64
	begun time.Time // it includes every write that was acknowledged before
}

func (c *countCache) get(id placement.CollectionID, maxAge time.Duration) (count uint64, ok bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	cached, ok := c.counts[id]
	return cached.count, ok && time.Since(cached.begun) <= maxAge
}

func (c *countCache) put(id placement.CollectionID, cached cachedCount) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.counts == nil || len(c.counts) >= maxCachedCounts {
		c.counts = map[placement.CollectionID]cachedCount{}
	}
	if cached.begun.After(c.counts[id].begun) {
		c.counts[id] = cached
	}
}

// isStaleSize reports whether a find counts a whole collection, and needs neither a timestamp nor the latest writes.
func isStaleSize(q *api.FindRequest) bool {
	if q.Level != api.LevelStale || q.MaxStale == 0 {
		return false
	}
	plain := api.FindRequest{
		Collection: q.Collection, Want: api.WantCount, Level: api.LevelStale, MaxStale: q.MaxStale, NoCursor: true,
		Seen: q.Seen, Foreign: q.Foreign, Within: q.Within, Reader: q.Reader, Bare: q.Bare, MaxCost: q.MaxCost, Collation: q.Collation,
	}
	if bytes.Equal(q.Filter, doc.EmptyMap()) {
		plain.Filter = q.Filter
	}
	return bytes.Equal(api.Append(nil, q), api.Append(nil, &plain))
}

// staleSize answers such a find from the last count of this node, if that is recent enough. Otherwise it reads
// the counters of all groups. It returns nil if the replicas nearby have to count the documents instead.
func (r *Executor) staleSize(ctx context.Context, caller *auth.Principal, q *api.FindRequest) *api.FindPage {
	v := r.Opts.Placement.View()
	c, exists := v.Collection(q.Collection)
	if !exists || c.Renaming != nil {
		return nil
	}
	if rules, e := auth.ReadRules(ctx, caller, v, c.Name, c); rules != nil || e != nil {
		return nil
	}
	if count, ok := r.sizes.get(c.ID, time.Duration(min(q.MaxStale, maxStale))*time.Microsecond); ok {
		return &api.FindPage{Count: count}
	}
	if v.Stretched() { // the leaders may be far away
		return nil
	}
	begun := time.Now()
	ctx, cancel := beforeDeadline(ctx, begun.Add(r.Opts.RoundTrip.Extend(optimisticTime, 6)))
	defer cancel()
	reply, e := r.Size(ctx, caller, &api.CountRequest{Collection: q.Collection})
	if e != nil {
		return nil
	}
	if r.Opts.Placement.View().Catalog == v.Catalog { // the name and its rules are the same
		r.sizes.put(c.ID, cachedCount{reply.Count, begun})
	}
	return &api.FindPage{Count: reply.Count, Cost: reply.Cost}
}
