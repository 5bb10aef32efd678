package commit

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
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
	// cutTime is how long one attempt at a cut may take, besides round trips: its fences end then.
	cutTime = 500 * time.Millisecond
	// askBatch is how many homes' commands go into one message.
	askBatch = 256
	// maxSnapshotCollections bounds the collections of one fence; with more, all are fenced.
	maxSnapshotCollections = 256
)

// TxnTimeout is the default time for a commit, which may have to wait for a fence.
func (r *Committer) TxnTimeout() time.Duration {
	return r.Opts.RoundTrip.Extend(defaultTxnTimeout, leader.FenceRoundTrips)
}

// snapshotQueues makes cuts (package txn). Those who want one while one is under way
// share the next: it begins after all of them have come.
type snapshotQueues struct {
	mu    sync.Mutex
	lanes map[string]*snapshotQueue // by the groups
}

// snapshotQueue makes one cut after the other through the same groups.
type snapshotQueue struct {
	busy bool         // guarded by cutter.mu
	next *snapshotRun // guarded by cutter.mu; not begun, nil: nobody waits
}

// snapshotRun is one cut, and what all that share it want of it.
type snapshotRun struct {
	view   *placement.View // of the first of them; nobody else joins
	groups []placement.GroupID
	all    bool // of all collections
	colls  []placement.CollectionID
	counts []placement.CollectionID
	least  hlc.Timestamp // the cut is at this time or later

	done chan struct{}
	// Valid after done.
	At    hlc.Timestamp
	Kept  map[placement.CollectionID]shardgroup.Kept
	Exact bool // kept is as of at: nothing of the cut was resolved later than it was counted
	err   *api.Error
}

// Snapshot finds a timestamp at which these groups can be read strictly, as far as
// this collection (0: any) is concerned. counted wants the kept counts too.
func (r *Committer) Snapshot(ctx context.Context, v *placement.View, groups []placement.GroupID, c placement.CollectionID, counted bool) (*snapshotRun, *api.Error) {
	return r.SnapshotFrom(ctx, v, groups, c, counted, router.LastDrop(v))
}

// SnapshotFrom is cut at a time or later. A cut is at the time of the last write otherwise,
// however long ago that was.
func (r *Committer) SnapshotFrom(ctx context.Context, v *placement.View, groups []placement.GroupID, c placement.CollectionID, counted bool, least hlc.Timestamp) (*snapshotRun, *api.Error) {
	groups = slices.Clone(groups)
	slices.Sort(groups)
	name := fmt.Sprint(v.Epoch, groups)
	k := &r.snapshots
	k.mu.Lock()
	lane := k.lanes[name]
	if lane == nil {
		lane = &snapshotQueue{}
		k.lanes[name] = lane
	}
	run := lane.next
	if run == nil {
		run = &snapshotRun{view: v, groups: groups, done: make(chan struct{})}
		lane.next = run
	}
	if run.all = run.all || c == 0 || len(run.colls) >= maxSnapshotCollections; !run.all && !slices.Contains(run.colls, c) {
		run.colls = append(run.colls, c)
	}
	run.least = max(run.least, least)
	if counted && !slices.Contains(run.counts, c) && len(run.counts) < maxSnapshotCollections {
		run.counts = append(run.counts, c)
	}
	started := lane.busy
	if !lane.busy {
		lane.busy = true
		started = r.txns.start(func(ctx context.Context) { r.runSnapshots(ctx, name, lane) })
		if !started {
			lane.busy, lane.next = false, nil
			delete(k.lanes, name)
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

// leaderless says which of these groups have no leader, as far as their replicas here
// know: ": g2 has no known leader", or nothing.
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

// runSnapshots makes a lane's cuts until nobody waits.
func (r *Committer) runSnapshots(ctx context.Context, name string, lane *snapshotQueue) {
	for {
		r.snapshots.mu.Lock()
		run := lane.next
		lane.next = nil
		if run == nil {
			lane.busy = false
			delete(r.snapshots.lanes, name)
			r.snapshots.mu.Unlock()
			return
		}
		r.snapshots.mu.Unlock()
		r.makeCut(ctx, run)
		close(run.done)
	}
}

// makeCut tries until a cut succeeds, or the router's patience is over.
func (r *Committer) makeCut(ctx context.Context, run *snapshotRun) {
	ctx, cancel := context.WithTimeout(ctx, r.Opts.RoundTrip.Extend(r.Opts.Patience, 2*leader.FenceRoundTrips))
	defer cancel()
	var p router.Backoff
	for {
		var e *api.Error
		if e = r.trySnapshot(ctx, run); e == nil {
			return
		}
		run.err = e
		if e.Code == api.CodeStaleEpoch || !router.IsTransient(e.Code) && e.Code != api.CodeTimeout || !p.Wait(ctx, r.Opts.Patience) {
			return
		}
		// Nobody is to be kept back while a group has no leader.
		if _, e := r.LargestClock(ctx, run.view, run.groups, router.Subject{}); e != nil {
			run.err = e
			return
		}
		run.err = nil
	}
}

// cutReply is the answer to some messages of a cut.
type cutReply struct {
	ms      []txn.CutMessage
	fenced  txn.Fenced
	kept    []shardgroup.Kept
	answers []txn.Answer
	errs    []error
}

// trySnapshot makes one attempt.
func (r *Committer) trySnapshot(ctx context.Context, run *snapshotRun) *api.Error {
	timeout := r.Opts.RoundTrip.Extend(cutTime, leader.FenceRoundTrips)
	attempt, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	c := txn.NewCut(run.groups)
	c.NotBefore(run.least)
	kept := make(map[placement.CollectionID]shardgroup.Kept, len(run.counts))
	arrived := make(chan cutReply)
	flying := 0
	send := func(ms []txn.CutMessage) {
		for _, batch := range r.cutBatches(run.view, ms) {
			if batch[0].Step == txn.CutRelease {
				// Whether it arrives does not matter to anybody here.
				r.txns.start(func(ctx context.Context) {
					ctx, cancel := context.WithTimeout(ctx, timeout)
					defer cancel()
					r.sendSnapshotMessages(ctx, run, batch)
				})
				continue
			}
			flying++
			go func() { arrived <- r.sendSnapshotMessages(attempt, run, batch) }() // joined: see the loop
		}
	}
	send(c.Begin())
	var first error
	for flying > 0 {
		x := <-arrived
		flying--
		for i, m := range x.ms {
			switch {
			case x.errs[i] != nil:
				if first == nil {
					first = x.errs[i]
				}
				send(c.Lost(m))
			case m.Step == txn.CutFence:
				for i, id := range run.counts {
					sum := kept[id]
					sum.Documents += x.kept[i].Documents
					sum.Bytes += x.kept[i].Bytes
					kept[id] = sum
				}
				send(c.Fenced(m, x.fenced))
			case m.Step == txn.CutAsk:
				send(c.Asked(m, x.answers[i]))
			case m.Step == txn.CutPromise:
				c.Promised(m)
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
	return nil
}

// cutBatches puts messages together that go to one node in one request.
func (r *Committer) cutBatches(v *placement.View, ms []txn.CutMessage) [][]txn.CutMessage {
	var out [][]txn.CutMessage
	open := map[placement.GroupID]int{} // asks, by home's group: which of out
	for _, m := range ms {
		if m.Step != txn.CutAsk {
			out = append(out, []txn.CutMessage{m})
			continue
		}
		g := v.Owner(m.Home)
		if i, ok := open[g]; ok && len(out[i]) < askBatch {
			out[i] = append(out[i], m)
			continue
		}
		open[g] = len(out)
		out = append(out, []txn.CutMessage{m})
	}
	return out
}

// sendSnapshotMessages carries messages for one group.
func (r *Committer) sendSnapshotMessages(ctx context.Context, run *snapshotRun, ms []txn.CutMessage) cutReply {
	x := cutReply{ms: ms, errs: make([]error, len(ms))}
	if ms[0].Step == txn.CutAsk {
		x.answers = make([]txn.Answer, len(ms))
		steps := make([]*step, len(ms))
		for i, m := range ms {
			steps[i] = &step{x: &fsm.Txn{ID: m.ID, Partition: m.Home, Settle: &fsm.Settle{Raise: m.At}}}
		}
		r.steps(ctx, run.view, steps, 0)
		r.Parallel(len(steps), func(i int) {
			s, m := steps[i], ms[i]
			if x.errs[i] = s.err; s.err == nil {
				x.answers[i], x.errs[i] = shardgroup.Inquire(ctx, r, m.ID, m.Home, false, m.At, s.answer)
			}
		})
		return x
	}
	m := ms[0]
	q := &snapshotRequest{step: m.Step, group: m.Group, term: m.Term, token: m.Token}
	switch m.Step {
	case txn.CutFence:
		q.all, q.collections, q.counts = run.all, run.colls, run.counts
	case txn.CutPromise:
		q.promise = fsm.Promise{To: m.At, Epoch: run.view.Epoch, Partitions: run.view.PartitionsOf(m.Group)}
	}
	var answer snapshotResponse
	answer, x.errs[0] = r.callSnapshot(ctx, run.view, q)
	x.fenced, x.kept = answer.fenced, answer.kept
	return x
}

// ReadTimestamp is a timestamp at which these groups can be read strictly, as far as
// one collection is concerned: of one group that no transaction is about to write
// to, its clock; else a cut's.
func (r *Committer) ReadTimestamp(ctx context.Context, v *placement.View, groups []placement.GroupID, c placement.CollectionID, s router.Subject) (hlc.Timestamp, *api.Error) {
	if len(groups) == 1 {
		q := &snapshotRequest{step: lookStep, group: groups[0], collections: []placement.CollectionID{c}}
		var a snapshotResponse
		e := r.OnLeader(ctx, v, groups[0], false, s,
			func(ctx context.Context, g router.Group) (err error) { a, err = snapshotLocal(ctx, g, q); return err },
			func(ctx context.Context, node placement.NodeID) (err error) {
				a, err = r.callCut(ctx, node, q)
				return err
			})
		if e != nil {
			return 0, e
		}
		if len(a.fenced.Undecided) == 0 {
			if a.fenced.Clock == 0 { // nothing was ever written: any time will do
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

// lookStep asks one group alone: its clock, leadership confirmed, and who is
// undecided. Nothing is fenced.
const lookStep txn.CutStep = 0

// snapshotRequest is a message of a cut to one group's leader:
//
//	| version u8 | step u8 | group uvarint |
//	look, fence: | all u8 | n uvarint, collection uvarint ... | n uvarint, counted collection uvarint ... |
//	promise:     | term, token uvarint | to u64 | epoch uvarint | n uvarint, partition uvarint ... |
//	release:     | term, token uvarint |
type snapshotRequest struct {
	step  txn.CutStep
	group placement.GroupID

	all                 bool
	collections, counts []placement.CollectionID

	term, token uint64
	promise     fsm.Promise
}

// snapshotResponse is the answer to a look or a fence:
//
//	| version u8 | term, token uvarint | clock u64 | n uvarint, (id 24, home uvarint) ... | n uvarint, (documents, bytes uvarint) ... |
//
// The others are answered with the version alone.
type snapshotResponse struct {
	fenced txn.Fenced
	kept   []shardgroup.Kept
}

func (q *snapshotRequest) encode() []byte {
	b := binary.AppendUvarint([]byte{router.PeerVersion, byte(q.step)}, uint64(q.group))
	switch q.step {
	case lookStep, txn.CutFence:
		b = append(b, router.BoolByte(q.all))
		for _, list := range [...][]placement.CollectionID{q.collections, q.counts} {
			b = binary.AppendUvarint(b, uint64(len(list)))
			for _, c := range list {
				b = binary.AppendUvarint(b, uint64(c))
			}
		}
	case txn.CutPromise, txn.CutRelease:
		b = binary.AppendUvarint(binary.AppendUvarint(b, q.term), q.token)
	}
	if q.step == txn.CutPromise {
		b = binary.BigEndian.AppendUint64(b, uint64(q.promise.To))
		b = binary.AppendUvarint(b, uint64(q.promise.Epoch))
		b = binary.AppendUvarint(b, uint64(len(q.promise.Partitions)))
		for _, p := range q.promise.Partitions {
			b = binary.AppendUvarint(b, uint64(p))
		}
	}
	return b
}

func decodeSnapshotRequest(b []byte) (*snapshotRequest, error) {
	d := router.ReadPeer(b)
	q := &snapshotRequest{step: txn.CutStep(d.U8()), group: placement.GroupID(d.Uvarint32())}
	switch q.step {
	case lookStep, txn.CutFence:
		switch d.U8() {
		case 0:
		case 1:
			q.all = true
		default:
			d.Fail(fmt.Errorf("not a truth value"))
		}
		for _, list := range [...]*[]placement.CollectionID{&q.collections, &q.counts} {
			n := d.Count(1, maxSnapshotCollections)
			*list = make([]placement.CollectionID, 0, n)
			for range n {
				*list = append(*list, placement.CollectionID(d.Uvarint32()))
			}
		}
	case txn.CutPromise, txn.CutRelease:
		q.term, q.token = d.Uvarint(), d.Uvarint()
	default:
		d.Fail(fmt.Errorf("step %d", q.step))
	}
	if q.step == txn.CutPromise {
		q.promise.To, q.promise.Epoch = d.Time(), placement.Epoch(d.Uvarint())
		n := d.Count(1, txn.MaxParticipants)
		q.promise.Partitions = make([]placement.PartitionID, 0, n)
		for range n {
			q.promise.Partitions = append(q.promise.Partitions, placement.PartitionID(d.Uvarint32()))
		}
	}
	return q, d.End()
}

func (a *snapshotResponse) append(b []byte) []byte {
	b = binary.AppendUvarint(binary.AppendUvarint(b, a.fenced.Term), a.fenced.Token)
	b = binary.BigEndian.AppendUint64(b, uint64(a.fenced.Clock))
	b = binary.AppendUvarint(b, uint64(len(a.fenced.Undecided)))
	for _, o := range a.fenced.Undecided {
		b = binary.AppendUvarint(txn.AppendID(b, o.ID), uint64(o.Home))
	}
	b = binary.AppendUvarint(b, uint64(len(a.kept)))
	for _, k := range a.kept {
		b = binary.AppendUvarint(binary.AppendUvarint(b, k.Documents), k.Bytes)
	}
	return b
}

func decodeSnapshotResponse(b []byte, q *snapshotRequest) (a snapshotResponse, err error) {
	d := router.ReadPeer(b)
	if q.step == lookStep || q.step == txn.CutFence {
		a.fenced.Term, a.fenced.Token, a.fenced.Clock = d.Uvarint(), d.Uvarint(), d.Time()
		n := d.Count(txn.IDLen+1, txn.MaxUndecided+1)
		a.fenced.Undecided = make([]txn.Open, 0, n)
		for range n {
			a.fenced.Undecided = append(a.fenced.Undecided, txn.Open{ID: d.ID(), Home: placement.PartitionID(d.Uvarint32())})
		}
		n = d.Count(2, maxSnapshotCollections)
		if n != len(q.counts) {
			d.Fail(fmt.Errorf("%d counts instead of %d", n, len(q.counts)))
		}
		a.kept = make([]shardgroup.Kept, 0, n)
		for range n {
			a.kept = append(a.kept, shardgroup.Kept{Documents: d.Uvarint(), Bytes: d.Uvarint()})
		}
	}
	return a, d.End()
}

// callSnapshot asks a group's leader, here or there, once.
func (r *Committer) callSnapshot(ctx context.Context, v *placement.View, q *snapshotRequest) (a snapshotResponse, err error) {
	group, node := r.Locate(v, q.group, 0)
	switch {
	case group != nil:
		return snapshotLocal(ctx, group, q)
	case node == "":
		return a, router.NotLeaderHere(q.group, "", router.Subject{})
	}
	if a, err = r.callCut(ctx, node, q); err != nil {
		r.NoteLeaderError(q.group, err)
		return a, err
	}
	r.NoteLeader(q.group, node)
	return a, nil
}

func (r *Committer) callCut(ctx context.Context, node placement.NodeID, q *snapshotRequest) (a snapshotResponse, err error) {
	body, err := r.Call(ctx, node, api.KindGroupCut, q.encode(), 0)
	if err != nil {
		return a, err
	}
	if a, err = decodeSnapshotResponse(body, q); err != nil {
		return a, api.Refuse(api.CodeInternal, "node %s: the answer to a message of a cut is damaged: %v", node, err)
	}
	return a, nil
}

// snapshotLocal is one group's leader's part.
func snapshotLocal(ctx context.Context, g router.Group, q *snapshotRequest) (a snapshotResponse, err error) {
	collections := q.collections
	if q.all {
		collections = nil
	}
	switch q.step {
	case lookStep:
		var whole bool
		whole, err = g.Wholly(func() (err error) { a.fenced, err = g.Look(ctx, collections); return err })
		a.fenced.Undecided = a.fenced.Undecided[:min(len(a.fenced.Undecided), 1)] // that there are some is all that is asked
		if !whole && err == nil {
			a.fenced.Undecided = []txn.Open{{}} // a partition that comes may bring some
		}
	case txn.CutFence:
		a.fenced, a.kept, err = g.Fence(ctx, collections, q.counts)
		a.fenced.Undecided = eachOnce(a.fenced.Undecided)
	case txn.CutPromise:
		err = g.Redeem(ctx, q.term, q.token, q.promise)
	case txn.CutRelease:
		g.Release(q.term, q.token)
	}
	return a, err
}

// eachOnce names each transaction once, however many partitions it writes into; and no more of them than it
// takes to see that they are too many.
func eachOnce(all []txn.Open) []txn.Open {
	slices.SortFunc(all, func(a, b txn.Open) int {
		return cmp.Or(cmp.Compare(a.ID.Time, b.ID.Time), bytes.Compare(a.ID.Random[:], b.ID.Random[:]))
	})
	all = slices.Compact(all)
	return all[:min(len(all), txn.MaxUndecided+1)]
}

// serveSnapshot serves KindGroupCut.
func (r *Committer) serveSnapshot(ctx context.Context, body []byte) ([]byte, error) {
	q, err := decodeSnapshotRequest(body)
	if err != nil {
		return nil, api.Refuse(api.CodeBadRequest, "the message of a cut from another node is malformed, or of another version: %v", err)
	}
	return r.AtLeader(q.group, nil, func(g router.Group) ([]byte, error) {
		a, err := snapshotLocal(ctx, g, q)
		out := []byte{router.PeerVersion}
		if q.step == lookStep || q.step == txn.CutFence {
			out = a.append(out)
		}
		return out, err
	})
}
