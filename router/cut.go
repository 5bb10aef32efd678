package router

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
	// maxCutCollections bounds the collections of one fence; with more, all are fenced.
	maxCutCollections = 256
)

// txnTimeout is the default time for a commit, which may have to wait for a fence.
func (r *Router) txnTimeout() time.Duration {
	return r.opts.RoundTrip.Extend(defaultTxnTimeout, leader.FenceRoundTrips)
}

// cutter makes cuts (package txn). Those who want one while one is under way
// share the next: it begins after all of them have come.
type cutter struct {
	mu    sync.Mutex
	lanes map[string]*cutLane // by the groups
}

// cutLane makes one cut after the other through the same groups.
type cutLane struct {
	busy bool    // guarded by cutter.mu
	next *cutRun // guarded by cutter.mu; not begun, nil: nobody waits
}

// cutRun is one cut, and what all that share it want of it.
type cutRun struct {
	view   *placement.View // of the first of them; nobody else joins
	groups []placement.GroupID
	all    bool // of all collections
	colls  []placement.CollectionID
	counts []placement.CollectionID
	least  hlc.Timestamp // the cut is at this time or later

	done chan struct{}
	// Valid after done.
	at    hlc.Timestamp
	kept  map[placement.CollectionID]shardgroup.Kept
	exact bool // kept is as of at: nothing of the cut was resolved later than it was counted
	err   *api.Error
}

// cut finds a timestamp at which these groups can be read strictly, as far as
// this collection (0: any) is concerned. counted wants the kept counts too.
func (r *Router) cut(ctx context.Context, v *placement.View, groups []placement.GroupID, c placement.CollectionID, counted bool) (*cutRun, *api.Error) {
	return r.cutFrom(ctx, v, groups, c, counted, lastDrop(v))
}

// cutFrom is cut at a time or later. A cut is at the time of the last write otherwise,
// however long ago that was.
func (r *Router) cutFrom(ctx context.Context, v *placement.View, groups []placement.GroupID, c placement.CollectionID, counted bool, least hlc.Timestamp) (*cutRun, *api.Error) {
	groups = slices.Clone(groups)
	slices.Sort(groups)
	name := fmt.Sprint(v.Epoch, groups)
	k := &r.cuts
	k.mu.Lock()
	lane := k.lanes[name]
	if lane == nil {
		lane = &cutLane{}
		k.lanes[name] = lane
	}
	run := lane.next
	if run == nil {
		run = &cutRun{view: v, groups: groups, done: make(chan struct{})}
		lane.next = run
	}
	if run.all = run.all || c == 0 || len(run.colls) >= maxCutCollections; !run.all && !slices.Contains(run.colls, c) {
		run.colls = append(run.colls, c)
	}
	run.least = max(run.least, least)
	if counted && !slices.Contains(run.counts, c) && len(run.counts) < maxCutCollections {
		run.counts = append(run.counts, c)
	}
	started := lane.busy
	if !lane.busy {
		lane.busy = true
		started = r.txns.start(func(ctx context.Context) { r.makeCuts(ctx, name, lane) })
		if !started {
			lane.busy, lane.next = false, nil
			delete(k.lanes, name)
		}
	}
	k.mu.Unlock()
	if !started {
		return nil, refuse(api.CodeOverloaded, "node %s has reached its limit of concurrent transactions and queries (back off, then retry)", r.opts.Self)
	}
	select {
	case <-run.done:
		return run, run.err
	case <-ctx.Done():
		return nil, refuse(api.CodeTimeout, "timed out while taking a consistent snapshot%s (retry with a longer timeout)", r.leaderless(groups))
	}
}

// leaderless says which of these groups have no leader, as far as their replicas here
// know: ": g2 has no known leader", or nothing.
func (r *Router) leaderless(groups []placement.GroupID) string {
	for _, id := range groups {
		if g, ok := r.opts.Groups.Group(id); ok {
			if _, _, known := g.Leader(); !known {
				return fmt.Sprintf(": %s has no known leader", id)
			}
		}
	}
	return ""
}

// makeCuts makes a lane's cuts until nobody waits.
func (r *Router) makeCuts(ctx context.Context, name string, lane *cutLane) {
	for {
		r.cuts.mu.Lock()
		run := lane.next
		lane.next = nil
		if run == nil {
			lane.busy = false
			delete(r.cuts.lanes, name)
			r.cuts.mu.Unlock()
			return
		}
		r.cuts.mu.Unlock()
		r.makeCut(ctx, run)
		close(run.done)
	}
}

// makeCut tries until a cut succeeds, or the router's patience is over.
func (r *Router) makeCut(ctx context.Context, run *cutRun) {
	ctx, cancel := context.WithTimeout(ctx, r.opts.RoundTrip.Extend(r.opts.Patience, 2*leader.FenceRoundTrips))
	defer cancel()
	var p patience
	for {
		var e *api.Error
		if e = r.tryCut(ctx, run); e == nil {
			return
		}
		run.err = e
		if e.Code == api.CodeStaleEpoch || !passing(e.Code) && e.Code != api.CodeTimeout || !p.wait(ctx, r.opts.Patience) {
			return
		}
		// Nobody is to be kept back while a group has no leader.
		if _, e := r.largestClock(ctx, run.view, run.groups, subject{}); e != nil {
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

// tryCut makes one attempt.
func (r *Router) tryCut(ctx context.Context, run *cutRun) *api.Error {
	timeout := r.opts.RoundTrip.Extend(cutTime, leader.FenceRoundTrips)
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
					r.carryCut(ctx, run, batch)
				})
				continue
			}
			flying++
			go func() { arrived <- r.carryCut(attempt, run, batch) }() // joined: see the loop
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
			return refuse(api.CodeUnavailable, "more than %d transactions are undecided (retry)", txn.MaxUndecided)
		}
		e := r.wireReadError(first, subject{})
		if e.Code == api.CodeTimeout && ctx.Err() == nil {
			e = refuse(api.CodeUnavailable, "a shard group did not answer in time (retry)")
		}
		return e
	}
	run.at, run.kept, run.exact = at, kept, c.Late() == 0
	r.opts.Clock.Observe(at)
	return nil
}

// cutBatches puts messages together that go to one node in one request.
func (r *Router) cutBatches(v *placement.View, ms []txn.CutMessage) [][]txn.CutMessage {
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

// carryCut carries messages for one group.
func (r *Router) carryCut(ctx context.Context, run *cutRun, ms []txn.CutMessage) cutReply {
	x := cutReply{ms: ms, errs: make([]error, len(ms))}
	if ms[0].Step == txn.CutAsk {
		x.answers = make([]txn.Answer, len(ms))
		steps := make([]*step, len(ms))
		for i, m := range ms {
			steps[i] = &step{x: &fsm.Txn{ID: m.ID, Partition: m.Home, Settle: &fsm.Settle{Raise: m.At}}}
		}
		r.steps(ctx, run.view, steps, 0)
		r.parallel(len(steps), func(i int) {
			s, m := steps[i], ms[i]
			if x.errs[i] = s.err; s.err == nil {
				x.answers[i], x.errs[i] = shardgroup.Inquire(ctx, r, m.ID, m.Home, false, m.At, s.answer)
			}
		})
		return x
	}
	m := ms[0]
	q := &groupCut{step: m.Step, group: m.Group, term: m.Term, token: m.Token}
	switch m.Step {
	case txn.CutFence:
		q.all, q.collections, q.counts = run.all, run.colls, run.counts
	case txn.CutPromise:
		q.promise = fsm.Promise{To: m.At, Epoch: run.view.Epoch, Partitions: run.view.PartitionsOf(m.Group)}
	}
	var answer groupCutAnswer
	answer, x.errs[0] = r.askCut(ctx, run.view, q)
	x.fenced, x.kept = answer.fenced, answer.kept
	return x
}

// moment is a timestamp at which these groups can be read strictly, as far as
// one collection is concerned: of one group that no transaction is about to write
// to, its clock; else a cut's.
func (r *Router) moment(ctx context.Context, v *placement.View, groups []placement.GroupID, c placement.CollectionID, s subject) (hlc.Timestamp, *api.Error) {
	if len(groups) == 1 {
		q := &groupCut{step: lookStep, group: groups[0], collections: []placement.CollectionID{c}}
		var a groupCutAnswer
		e := r.onLeader(ctx, v, groups[0], false, s,
			func(ctx context.Context, g Group) (err error) { a, err = cutHere(ctx, g, q); return err },
			func(ctx context.Context, node placement.NodeID) (err error) {
				a, err = r.callCut(ctx, node, q)
				return err
			})
		if e != nil {
			return 0, e
		}
		if len(a.fenced.Undecided) == 0 {
			if a.fenced.Clock == 0 { // nothing was ever written: any time will do
				return r.opts.Clock.Now(), nil
			}
			if a.fenced.Clock >= lastDrop(v) {
				return a.fenced.Clock, nil
			}
		}
	}
	run, e := r.cut(ctx, v, groups, c, false)
	if e != nil {
		return 0, e
	}
	return run.at, nil
}

// lookStep asks one group alone: its clock, leadership confirmed, and who is
// undecided. Nothing is fenced.
const lookStep txn.CutStep = 0

// groupCut is a message of a cut to one group's leader:
//
//	| version u8 | step u8 | group uvarint |
//	look, fence: | all u8 | n uvarint, collection uvarint ... | n uvarint, counted collection uvarint ... |
//	promise:     | term, token uvarint | to u64 | epoch uvarint | n uvarint, partition uvarint ... |
//	release:     | term, token uvarint |
type groupCut struct {
	step  txn.CutStep
	group placement.GroupID

	all                 bool
	collections, counts []placement.CollectionID

	term, token uint64
	promise     fsm.Promise
}

// groupCutAnswer is the answer to a look or a fence:
//
//	| version u8 | term, token uvarint | clock u64 | n uvarint, (id 24, home uvarint) ... | n uvarint, (documents, bytes uvarint) ... |
//
// The others are answered with the version alone.
type groupCutAnswer struct {
	fenced txn.Fenced
	kept   []shardgroup.Kept
}

func (q *groupCut) encode() []byte {
	b := binary.AppendUvarint([]byte{peerVersion, byte(q.step)}, uint64(q.group))
	switch q.step {
	case lookStep, txn.CutFence:
		b = append(b, truth(q.all))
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

func decodeGroupCut(b []byte) (*groupCut, error) {
	d := readPeer(b)
	q := &groupCut{step: txn.CutStep(d.U8()), group: placement.GroupID(d.Uvarint32())}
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
			n := d.Count(1, maxCutCollections)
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

func (a *groupCutAnswer) append(b []byte) []byte {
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

func decodeGroupCutAnswer(b []byte, q *groupCut) (a groupCutAnswer, err error) {
	d := readPeer(b)
	if q.step == lookStep || q.step == txn.CutFence {
		a.fenced.Term, a.fenced.Token, a.fenced.Clock = d.Uvarint(), d.Uvarint(), d.Time()
		n := d.Count(txn.IDLen+1, txn.MaxUndecided+1)
		a.fenced.Undecided = make([]txn.Open, 0, n)
		for range n {
			a.fenced.Undecided = append(a.fenced.Undecided, txn.Open{ID: d.ID(), Home: placement.PartitionID(d.Uvarint32())})
		}
		n = d.Count(2, maxCutCollections)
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

// askCut asks a group's leader, here or there, once.
func (r *Router) askCut(ctx context.Context, v *placement.View, q *groupCut) (a groupCutAnswer, err error) {
	group, node := r.locate(v, q.group, 0)
	switch {
	case group != nil:
		return cutHere(ctx, group, q)
	case node == "":
		return a, notLeaderHere(q.group, "", subject{})
	}
	if a, err = r.callCut(ctx, node, q); err != nil {
		r.learnFrom(q.group, err)
		return a, err
	}
	r.learn(q.group, node)
	return a, nil
}

func (r *Router) callCut(ctx context.Context, node placement.NodeID, q *groupCut) (a groupCutAnswer, err error) {
	body, err := r.call(ctx, node, api.KindGroupCut, q.encode(), 0)
	if err != nil {
		return a, err
	}
	if a, err = decodeGroupCutAnswer(body, q); err != nil {
		return a, refuse(api.CodeInternal, "node %s: the answer to a message of a cut is damaged: %v", node, err)
	}
	return a, nil
}

// cutHere is one group's leader's part.
func cutHere(ctx context.Context, g Group, q *groupCut) (a groupCutAnswer, err error) {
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

// serveCut serves KindGroupCut.
func (r *Router) serveCut(ctx context.Context, body []byte) ([]byte, error) {
	q, err := decodeGroupCut(body)
	if err != nil {
		return nil, refuse(api.CodeBadRequest, "the message of a cut from another node is malformed, or of another version: %v", err)
	}
	return r.atLeader(q.group, nil, func(g Group) ([]byte, error) {
		a, err := cutHere(ctx, g, q)
		out := []byte{peerVersion}
		if q.step == lookStep || q.step == txn.CutFence {
			out = a.append(out)
		}
		return out, err
	})
}
