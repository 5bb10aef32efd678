package engine

import (
	"context"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/txn/hlc"
)

// Claims that have had a conflict take turns: on one node in a queue, and between nodes by a pessimistic lock
// on the queue's key. This only avoids conflicts. Every commit is validated, so the lock may be lost.

const (
	// maxSharing is how many claims share a transaction.
	maxSharing = 32
	// queueLockWait is how long a turn waits for the lock before it runs without. queueLockTTL bounds how
	// long a node that has died keeps the lock.
	queueLockWait = time.Second
	queueLockTTL  = 2 * time.Second
)

// queueKey names the queue of a statement, in the form of a document ID. It ignores the bounds of ranges,
// because workers often ask for the jobs that are due at the current time.
func queueKey(st *Statement) string {
	h := xxhash.New()
	_, _ = h.WriteString(st.Collection)
	_, _ = h.Write(st.Sort)
	hashWithoutBounds(h, st.Filter)
	return "$queue-" + strconv.FormatUint(h.Sum64(), 16)
}

func hashWithoutBounds(h *xxhash.Digest, v doc.Raw) {
	if len(v) == 0 || v.Kind() != doc.KindMap && v.Kind() != doc.KindArray {
		_, _ = h.Write(v)
		return
	}
	for it := v.Iter(); it.Next(); {
		_, _ = h.Write(it.Key())
		switch string(it.Key()) {
		case "$lt", "$lte", "$gt", "$gte":
		default:
			hashWithoutBounds(h, it.Value())
		}
	}
}

// claimQueues has the claims that wait on this node. A key is present while a claim has its turn, so the
// number of running requests bounds the memory.
type claimQueues struct {
	mu      sync.Mutex
	waiting map[string][]*claim // guarded by mu
}

// busy reports whether a claim has its turn in a queue.
func (q *claimQueues) busy(key string) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	_, busy := q.waiting[key]
	return busy
}

// wait returns the commit that serves c, or nil when c has its turn, which next ends.
func (q *claimQueues) wait(ctx context.Context, key string, c *claim) (*sharedCommit, error) {
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	q.mu.Lock()
	if q.waiting == nil {
		q.waiting = map[string][]*claim{}
	}
	ahead, busy := q.waiting[key]
	if !busy {
		q.waiting[key] = nil
		q.mu.Unlock()
		return nil, nil
	}
	c.wake = make(chan *sharedCommit, 1)
	q.waiting[key] = append(ahead, c)
	q.mu.Unlock()
	select {
	case shared := <-c.wake:
		return shared, nil
	case <-ctx.Done():
	}
	if q.take(key, c, nil) {
		return nil, ctx.Err()
	}
	return <-c.wake, nil
}

// peek returns the first waiting claims that are wanted.
func (q *claimQueues) peek(key string, wanted func(*claim) bool) (some []*claim) {
	q.mu.Lock()
	defer q.mu.Unlock()
	all := q.waiting[key]
	for _, c := range all[:min(len(all), maxSharing-1)] {
		if wanted(c) {
			some = append(some, c)
		}
	}
	return some
}

// take removes a claim from its queue and gives it a commit. It returns false if the claim has left.
func (q *claimQueues) take(key string, c *claim, shared *sharedCommit) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	i := slices.Index(q.waiting[key], c)
	if i >= 0 {
		q.waiting[key] = slices.Delete(q.waiting[key], i, i+1)
		c.wake <- shared
	}
	return i >= 0
}

// next gives the turn to the claim that has waited longest.
func (q *claimQueues) next(key string) {
	q.mu.Lock()
	defer q.mu.Unlock()
	all := q.waiting[key]
	if len(all) == 0 {
		delete(q.waiting, key)
		return
	}
	all[0].wake <- nil
	q.waiting[key] = slices.Delete(all, 0, 1)
}

// lockQueue waits until no other node has a turn in a queue. If it cannot get the lock, the turn runs without.
func (r *Engine) lockQueue(ctx context.Context, collection, key string) (unlock func()) {
	id, limit := r.NewRequestID(), r.Opts.RoundTrip.Extend(queueLockWait, 12)
	waiting, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	ttl := r.Opts.RoundTrip.Extend(queueLockTTL, 12)
	req := api.LockRequest{ID: id, Born: id.Time, Collection: collection, Document: key, First: true, TTLMillis: uint32(ttl.Milliseconds())}
	if reply, e := r.Commits.Lock(waiting, nil, &req); e == nil {
		r.Opts.Clock.Observe(hlc.Timestamp(reply.AsOf))
	}
	return func() { // also after a failure, which may have lost only the response
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), limit)
		defer cancel()
		r.Commits.Unlock(ctx, &api.UnlockRequest{ID: id, Collections: []api.TxnCollection{{Name: collection, Reads: []api.TxnRead{{ID: key}}}}})
	}
}
