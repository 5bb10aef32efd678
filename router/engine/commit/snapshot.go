package commit

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/shardgroup"
	"github.com/impossibledb/idb/shardgroup/leader"
	"github.com/impossibledb/idb/txn"
	"github.com/impossibledb/idb/txn/hlc"
)

const (
	// snapshotTimeout bounds one snapshot attempt, round trips excluded. Its fences expire then.
	snapshotTimeout = 500 * time.Millisecond
	// inquiryBatch bounds the commands for coordinator partitions in one message.
	inquiryBatch = 256
	// maxSnapshotCollections bounds the collections of one fence; with more, all are fenced.
	maxSnapshotCollections = 256
)

// txnTimeout is the default time for a commit, which may have to wait for a fence.
func (r *Committer) txnTimeout() time.Duration {
	return r.Opts.RoundTrip.Extend(defaultTxnTimeout, leader.FenceRoundTrips)
}

// snapshotQueues takes consistent snapshots (txn.SnapshotProtocol). Requests that arrive during a snapshot share the
// next one, which begins after all of them have arrived.
type snapshotQueues struct {
	mu     sync.Mutex
	queues map[string]*snapshotQueue // by epoch and groups
}

// snapshotQueue serializes the snapshots of one set of groups.
type snapshotQueue struct {
	busy bool         // guarded by snapshotQueues.mu
	next *snapshotRun // guarded by snapshotQueues.mu; not started yet; nil: no waiters
}

// snapshotRun is one snapshot, with the combined requirements of the requests that share it.
type snapshotRun struct {
	view   *placement.View // of the first request; all have the same epoch
	groups []placement.GroupID
	all    bool // covers all collections
	colls  []placement.CollectionID
	counts []placement.CollectionID
	least  hlc.Timestamp // lower bound of At

	done chan struct{}
	// Valid after done.
	At    hlc.Timestamp
	Kept  map[placement.CollectionID]shardgroup.CollectionCount
	Exact bool // Kept is exact at At: no included transaction was resolved after the count
	err   *api.Error
}

// Snapshot returns a timestamp for strictly serializable reads of collection c (0: any) in the groups. If
// counted is set, it also returns the stored counts.
func (r *Committer) Snapshot(ctx context.Context, v *placement.View, groups []placement.GroupID, c placement.CollectionID, counted bool) (*snapshotRun, *api.Error) {
	return r.SnapshotFrom(ctx, v, groups, c, counted, router.LastDrop(v))
}

// SnapshotFrom is Snapshot with a lower bound. Without one, the timestamp is that of the last write, however old.
func (r *Committer) SnapshotFrom(ctx context.Context, v *placement.View, groups []placement.GroupID, c placement.CollectionID, counted bool, least hlc.Timestamp) (*snapshotRun, *api.Error) {
	if len(groups) == 0 { // as for a search without its index
		groups = v.Owners
	}
	groups = slices.Compact(slices.Sorted(slices.Values(groups)))
	name := fmt.Sprint(v.Epoch, groups)
	k := &r.snapshots
	k.mu.Lock()
	queue := k.queues[name]
	if queue == nil {
		queue = &snapshotQueue{}
		k.queues[name] = queue
	}
	run := queue.next
	if run == nil {
		run = &snapshotRun{view: v, groups: groups, done: make(chan struct{})}
		queue.next = run
	}
	if run.all = run.all || c == 0 || len(run.colls) >= maxSnapshotCollections; !run.all && !slices.Contains(run.colls, c) {
		run.colls = append(run.colls, c)
	}
	run.least = max(run.least, least)
	if counted && !slices.Contains(run.counts, c) && len(run.counts) < maxSnapshotCollections {
		run.counts = append(run.counts, c)
	}
	started := queue.busy
	if !queue.busy {
		queue.busy = true
		started = r.txns.start(func(ctx context.Context) { r.runSnapshots(ctx, name, queue) })
		if !started {
			queue.busy, queue.next = false, nil
			delete(k.queues, name)
		}
	}
	k.mu.Unlock()
	if !started {
		return nil, api.Refuse(api.CodeOverloaded, "node %s has reached its limit of concurrent transactions and queries (back off, then retry)", r.Opts.Self)
	}
	select {
	case <-run.done:
		return run, run.err
	case <-ctx.Done():
		return nil, api.Refuse(api.CodeTimeout, "timed out while taking a consistent snapshot%s (retry with a longer timeout)", r.leaderless(groups))
	}
}

// leaderless returns ": g2 has no known leader" for the first group whose local replica knows none, or "".
func (r *Committer) leaderless(groups []placement.GroupID) string {
	for _, id := range groups {
		if g, ok := r.Opts.Groups.Group(id); ok {
			if _, _, known := g.Leader(); !known {
				return fmt.Sprintf(": %s has no known leader", id)
			}
		}
	}
	return ""
}

// runSnapshots takes a queue's snapshots until no request waits.
func (r *Committer) runSnapshots(ctx context.Context, name string, queue *snapshotQueue) {
	for {
		r.snapshots.mu.Lock()
		run := queue.next
		queue.next = nil
		if run == nil {
			queue.busy = false
			delete(r.snapshots.queues, name)
			r.snapshots.mu.Unlock()
			return
		}
		r.snapshots.mu.Unlock()
		r.takeSnapshot(ctx, run)
		close(run.done)
	}
}

// takeSnapshot retries a snapshot until it succeeds or the retry deadline passes.
func (r *Committer) takeSnapshot(ctx context.Context, run *snapshotRun) {
	ctx, cancel := context.WithTimeout(ctx, r.Opts.RoundTrip.Extend(r.Opts.RetryTimeout, 2*leader.FenceRoundTrips))
	defer cancel()
	var p router.Backoff
	for {
		var e *api.Error
		if e = r.trySnapshot(ctx, run); e == nil {
			return
		}
		run.err = e
		if e.Code == api.CodeStaleEpoch || !router.IsTransient(e.Code) && e.Code != api.CodeTimeout || !p.Wait(ctx, r.Opts.RetryTimeout) {
			return
		}
		// Do not fence writers while a group has no leader.
		if _, e := r.LargestClock(ctx, run.view, run.groups, router.Subject{}); e != nil {
			run.err = e
			return
		}
		run.err = nil
	}
}

// snapshotReply holds the responses to a batch of snapshot messages.
type snapshotReply struct {
	ms      []txn.SnapshotMessage
	fenced  txn.FenceResponse
	kept    []shardgroup.CollectionCount
	answers []txn.Response
	errs    []error
}

// trySnapshot makes one attempt.
func (r *Committer) trySnapshot(ctx context.Context, run *snapshotRun) *api.Error {
	timeout := r.Opts.RoundTrip.Extend(snapshotTimeout, leader.FenceRoundTrips)
	attempt, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	c := txn.NewSnapshotProtocol(run.groups)
	c.NotBefore(run.least)
	kept := make(map[placement.CollectionID]shardgroup.CollectionCount, len(run.counts))
	arrived := make(chan snapshotReply)
	pending := 0
	send := func(ms []txn.SnapshotMessage) {
		for _, batch := range r.snapshotBatches(run.view, ms) {
			if batch[0].Step == txn.ReleaseFence {
				// The result does not depend on its delivery.
				r.txns.start(func(ctx context.Context) {
					ctx, cancel := context.WithTimeout(ctx, timeout)
					defer cancel()
					r.sendSnapshotMessages(ctx, run, batch)
				})
				continue
			}
			pending++
			go func() { arrived <- r.sendSnapshotMessages(attempt, run, batch) }() // joined: see the loop
		}
	}
	send(c.Begin())
	var first error
	for pending > 0 {
		x := <-arrived
		pending--
		for i, m := range x.ms {
			switch {
			case x.errs[i] != nil:
				if first == nil {
					first = x.errs[i]
				}
				send(c.Lost(m))
			case m.Step == txn.FenceWrites:
				for i, id := range run.counts {
					sum := kept[id]
					sum.Documents += x.kept[i].Documents
					sum.Bytes += x.kept[i].Bytes
					sum.Bound = max(sum.Bound, x.kept[i].Bound)
					kept[id] = sum
				}
				send(c.HandleFence(m, x.fenced))
			case m.Step == txn.QueryStatus:
				send(c.HandleStatus(m, x.answers[i]))
			case m.Step == txn.CloseTimestamp:
				c.HandleClosed(m)
			}
		}
	}
	at, ok := c.Outcome()
	if !ok {
		if first == nil {
			return api.Refuse(api.CodeUnavailable, "more than %d transactions are undecided (retry)", txn.MaxUndecided)
		}
		e := r.ToReadError(first, router.Subject{})
		if e.Code == api.CodeTimeout && ctx.Err() == nil {
			e = api.Refuse(api.CodeUnavailable, "a shard group did not answer in time (retry)")
		}
		return e
	}
	run.At, run.Kept, run.Exact = at, kept, c.Late() == 0
	r.Opts.Clock.Observe(at)
	if !slices.ContainsFunc(run.view.Owners, func(g placement.GroupID) bool { return !isAmong(run.groups, g) }) {
		r.NoteClosed(at)
	}
	return nil
}

func isAmong(sorted []placement.GroupID, g placement.GroupID) bool {
	_, found := slices.BinarySearch(sorted, g)
	return found
}

// snapshotBatches groups messages into requests, each for one node.
func (r *Committer) snapshotBatches(v *placement.View, ms []txn.SnapshotMessage) [][]txn.SnapshotMessage {
	var out [][]txn.SnapshotMessage
	open := map[placement.GroupID]int{} // index in out of the open batch, by the coordinator partition's group
	for _, m := range ms {
		if m.Step != txn.QueryStatus {
			out = append(out, []txn.SnapshotMessage{m})
			continue
		}
		g := v.Owner(m.CoordinatorPartition)
		if i, ok := open[g]; ok && len(out[i]) < inquiryBatch {
			out[i] = append(out[i], m)
			continue
		}
		open[g] = len(out)
		out = append(out, []txn.SnapshotMessage{m})
	}
	return out
}

// sendSnapshotMessages delivers the messages for one group.
func (r *Committer) sendSnapshotMessages(
	ctx context.Context, run *snapshotRun, ms []txn.SnapshotMessage,
) snapshotReply {
	x := snapshotReply{ms: ms, errs: make([]error, len(ms))}
	if ms[0].Step == txn.QueryStatus {
		x.answers = make([]txn.Response, len(ms))
		steps := make([]*step, len(ms))
		for i, m := range ms {
			steps[i] = &step{x: &fsm.Txn{ID: m.ID, Partition: m.CoordinatorPartition, Push: &fsm.PushTxn{Raise: m.At}}}
		}
		r.steps(ctx, run.view, steps, 0)
		r.Parallel(len(steps), func(i int) {
			s, m := steps[i], ms[i]
			if x.errs[i] = s.err; s.err == nil {
				x.answers[i], x.errs[i] = shardgroup.RecoverStatus(ctx, r, m.ID, m.CoordinatorPartition, false, m.At,
					s.answer)
			}
		})
		return x
	}
	m := ms[0]
	q := &snapshotRequest{step: m.Step, group: m.Group, term: m.Term, token: m.Token}
	switch m.Step {
	case txn.FenceWrites:
		q.all, q.collections, q.counts = run.all, run.colls, run.counts
	case txn.CloseTimestamp:
		q.promise = fsm.CloseTimestamp{To: m.At, Epoch: run.view.Epoch, Partitions: run.view.PartitionsOf(m.Group)}
	}
	a, err := r.snapshotCall.Once(ctx, run.view, q)
	if x.errs[0] = err; err == nil {
		x.fenced, x.kept = a.fenced, a.kept
	}
	return x
}

// ReadTimestamp returns a timestamp for strictly serializable reads of one collection in the groups. For a
// single group that has the partitions of the map and no undecided writers, that is the group's clock. Otherwise it
// takes a consistent snapshot, which rejects an outdated map.
func (r *Committer) ReadTimestamp(ctx context.Context, v *placement.View, groups []placement.GroupID, c placement.CollectionID, s router.Subject) (hlc.Timestamp, *api.Error) {
	if len(groups) == 1 {
		q := &snapshotRequest{step: clockStep, group: groups[0], collections: []placement.CollectionID{c}}
		a, e := r.snapshotCall.Do(ctx, v, s, q)
		if e != nil {
			return 0, e
		}
		if len(a.fenced.Undecided) == 0 && router.MatchesMap(v, groups[0], a.fenced.Token) {
			if a.fenced.Clock == 0 { // nothing was ever written, so any timestamp is valid
				return r.Opts.Clock.Now(), nil
			}
			if a.fenced.Clock >= router.LastDrop(v) {
				return a.fenced.Clock, nil
			}
		}
	}
	run, e := r.Snapshot(ctx, v, groups, c, false)
	if e != nil {
		return 0, e
	}
	return run.At, nil
}

// clockStep reads one group's clock and undecided transactions. It confirms leadership but sets no fence.
// In place of a fence's token, its response has the router.PartitionsDigest of the group.
const clockStep txn.SnapshotStep = 0

// snapshotRequest is one step of a consistent snapshot, for one group's leader.
type snapshotRequest struct {
	step  txn.SnapshotStep
	group placement.GroupID

	all                 bool
	collections, counts []placement.CollectionID

	term, token uint64
	promise     fsm.CloseTimestamp
}

func (q *snapshotRequest) GroupID() placement.GroupID { return q.group }

// reads reports whether the step returns the group's clock and undecided transactions.
func (q *snapshotRequest) reads() bool { return q.step == clockStep || q.step == txn.FenceWrites }

func (q *snapshotRequest) Fields(c *router.Codec) {
	c.Version()
	router.Byte(c, &q.step)
	router.Uvarint(c, &q.group)
	switch q.step {
	case clockStep, txn.FenceWrites:
		router.Bool(c, &q.all)
		router.List(c, &q.collections, 1, maxSnapshotCollections, router.Uvarint)
		router.List(c, &q.counts, 1, maxSnapshotCollections, router.Uvarint)
	case txn.CloseTimestamp, txn.ReleaseFence:
		router.Uvarint(c, &q.term)
		router.Uvarint(c, &q.token)
	default:
		c.Reject("step %d", q.step)
	}
	if q.step == txn.CloseTimestamp {
		router.Fixed64(c, &q.promise.To)
		router.Uvarint(c, &q.promise.Epoch)
		router.List(c, &q.promise.Partitions, 1, txn.MaxParticipants, router.Uvarint)
	}
}

// snapshotResponse is the result of a step. It is empty unless the step reads.
type snapshotResponse struct {
	request *snapshotRequest
	fenced  txn.FenceResponse
	kept    []shardgroup.CollectionCount // one for each of request.counts
}

func (a *snapshotResponse) Expect(q *snapshotRequest) { a.request = q }

func (a *snapshotResponse) hasBounds() bool {
	return slices.ContainsFunc(a.kept, func(k shardgroup.CollectionCount) bool { return k.Bound != 0 })
}

func (a *snapshotResponse) Fields(c *router.Codec) {
	c.Version()
	if !a.request.reads() {
		return
	}
	router.Uvarint(c, &a.fenced.Term)
	router.Uvarint(c, &a.fenced.Token)
	router.Fixed64(c, &a.fenced.Clock)
	router.List(c, &a.fenced.Undecided, txn.IDLen+1, txn.MaxUndecided+1, func(c *router.Codec, o *txn.UnresolvedTxn) {
		router.TxnID(c, &o.ID)
		router.Uvarint(c, &o.CoordinatorPartition)
	})
	router.List(c, &a.kept, 2, maxSnapshotCollections, func(c *router.Codec, k *shardgroup.CollectionCount) {
		router.Uvarint(c, &k.Documents)
		router.Uvarint(c, &k.Bytes)
	})
	c.Trailer(a.hasBounds, func() { // from level 4 on
		for i := range a.kept {
			router.Uvarint(c, &a.kept[i].Bound)
		}
	})
	if len(a.kept) != len(a.request.counts) {
		c.Reject("%d counts instead of %d", len(a.kept), len(a.request.counts))
	}
}

// snapshotLocal runs a step at the group's leader.
func snapshotLocal(ctx context.Context, g router.Group, q *snapshotRequest) (a *snapshotResponse, err error) {
	a = &snapshotResponse{request: q}
	collections := q.collections
	if q.all {
		collections = nil
	}
	switch q.step {
	case clockStep:
		var whole bool
		whole, err = g.ReadWhole(func() (err error) {
			a.fenced, err = g.ReadClock(ctx, collections)
			a.fenced.Token = router.PartitionsDigest(g.OwnedPartitions())
			return err
		})
		a.fenced.Undecided = a.fenced.Undecided[:min(len(a.fenced.Undecided), 1)] // the caller only tests for presence
		if !whole && err == nil {
			a.fenced.Undecided = []txn.UnresolvedTxn{{}} // an incoming partition may have some
		}
	case txn.FenceWrites:
		a.fenced, a.kept, err = g.Fence(ctx, collections, q.counts)
		a.fenced.Undecided = distinctTxns(a.fenced.Undecided)
	case txn.CloseTimestamp:
		err = g.CloseAndRelease(ctx, q.term, q.token, q.promise)
	case txn.ReleaseFence:
		g.ReleaseFence(q.term, q.token)
	}
	return a, err
}

// distinctTxns removes duplicates, and truncates the list to one more than txn.MaxUndecided.
func distinctTxns(all []txn.UnresolvedTxn) []txn.UnresolvedTxn {
	slices.SortFunc(all, func(a, b txn.UnresolvedTxn) int {
		return cmp.Or(cmp.Compare(a.ID.Time, b.ID.Time), bytes.Compare(a.ID.Random[:], b.ID.Random[:]))
	})
	all = slices.Compact(all)
	return all[:min(len(all), txn.MaxUndecided+1)]
}
