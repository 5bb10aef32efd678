package exec

import (
	"bytes"
	"context"
	"encoding/binary"
	"sync"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/engine/auth"
)

// From cluster level 5 on, one node counts a collection for all others:
//
//	KindStaleCount: version u8 = 1 | collection uvarint | maximum age in µs uvarint → version | count uvarint | age in ns uvarint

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

func (c *countCache) get(id placement.CollectionID, maxAge time.Duration) (cachedCount, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	cached, ok := c.counts[id]
	return cached, ok && time.Since(cached.begun) <= maxAge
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

// staleSize answers such a find from the last count of this node or of the counting one, if that is recent enough.
// Otherwise it reads the counters of all groups. It returns nil if the replicas nearby have to count the documents instead.
func (r *Executor) staleSize(ctx context.Context, caller *auth.Principal, q *api.FindRequest) *api.FindPage {
	v := r.Opts.Placement.View()
	c, exists := v.Collection(q.Collection)
	if !exists || c.Renaming != nil {
		return nil
	}
	if rules, e := auth.ReadRules(ctx, caller, v, c.Name, c); rules != nil || e != nil {
		return nil
	}
	if cached, ok := r.sizes.get(c.ID, maxAge(q.MaxStale)); ok {
		return &api.FindPage{Count: cached.count}
	}
	if v.Stretched() { // the leaders may be far away
		return nil
	}
	if count, ok := r.requestCount(ctx, v, c.ID, q.MaxStale); ok {
		return &api.FindPage{Count: count}
	}
	reply, e := r.refreshCount(ctx, caller, v, c)
	if e != nil {
		return nil
	}
	return &api.FindPage{Count: reply.Count, Cost: reply.Cost}
}

func maxAge(micros uint64) time.Duration {
	return time.Duration(min(micros, maxStale)) * time.Microsecond
}

// refreshCount reads the counters of all groups, and caches the sum.
func (r *Executor) refreshCount(ctx context.Context, caller *auth.Principal, v *placement.View, c *placement.Collection) (*api.CountReply, *api.Error) {
	begun := time.Now()
	ctx, cancel := beforeDeadline(ctx, begun.Add(r.Opts.RoundTrip.Extend(optimisticTime, 6)))
	defer cancel()
	reply, e := r.Size(ctx, caller, &api.CountRequest{Collection: c.Name})
	if e == nil && r.Opts.Placement.View().Catalog == v.Catalog { // the name and its rules are the same
		r.sizes.put(c.ID, cachedCount{reply.Count, begun})
	}
	return reply, e
}

// requestCount gets a count from the node that counts the collection, unless that is this one, and caches it.
func (r *Executor) requestCount(ctx context.Context, v *placement.View, id placement.CollectionID, maxMicros uint64) (count uint64, ok bool) {
	_, node := r.Locate(v, v.Owners[int(id)%len(v.Owners)], 0)
	if v.Level < placement.Level5 || node == "" || node == r.Opts.Self {
		return 0, false
	}
	sent := time.Now()
	ctx, cancel := beforeDeadline(ctx, sent.Add(r.Opts.RoundTrip.Extend(optimisticTime, 6)))
	defer cancel()
	body := binary.AppendUvarint([]byte{router.PeerVersion}, uint64(id))
	response, err := r.Call(ctx, node, api.KindStaleCount, binary.AppendUvarint(body, maxMicros), 0)
	if err != nil {
		return 0, false
	}
	d := router.ReadPeer(response)
	count, age := d.Uvarint(), time.Duration(d.Uvarint())
	if d.End() != nil {
		return 0, false
	}
	r.sizes.put(id, cachedCount{count, sent.Add(-age)})
	return count, true
}

// serveStaleCount serves KindStaleCount.
func (r *Executor) serveStaleCount(ctx context.Context, body []byte) ([]byte, error) {
	d := router.ReadPeer(body)
	id, limit := placement.CollectionID(d.Uvarint32()), maxAge(d.Uvarint())
	if bad := router.Malformed(d.End(), "count"); bad != nil {
		return nil, bad
	}
	received, v := time.Now(), r.Opts.Placement.View()
	cached, ok := r.sizes.get(id, limit)
	if c := v.Collections.WithID(id); !ok && c != nil && c.Renaming == nil {
		if named, _ := v.Collection(c.Name); named == c {
			_, _ = r.refreshCount(ctx, nil, v, c) // a failure leaves the cache as it is
			cached, _ = r.sizes.get(id, limit)
			ok = !cached.begun.Before(received)
		}
	}
	if !ok {
		return nil, api.Refuse(api.CodeUnavailable, "node %s has no recent count (retry)", r.Opts.Self)
	}
	out := binary.AppendUvarint([]byte{router.PeerVersion}, cached.count)
	return binary.AppendUvarint(out, uint64(time.Since(cached.begun))), nil
}
