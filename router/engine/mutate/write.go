package mutate

import (
	"context"
	"slices"
	"sync/atomic"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/audit"
	"github.com/impossibledb/idb/client/reference"
	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/fsm/access"
	"github.com/impossibledb/idb/fsm/unique"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/engine/auth"
	"github.com/impossibledb/idb/router/engine/commit"
	"github.com/impossibledb/idb/router/engine/hook"
	"github.com/impossibledb/idb/router/memory"
	"github.com/impossibledb/idb/shardgroup"
	"github.com/impossibledb/idb/txn"
	"github.com/impossibledb/idb/txn/hlc"
)

// Writer sends writes to the leaders of their partitions, and runs them there.
type Writer struct {
	*router.Router
	auth    *auth.Authorizer
	commits *commit.Committer
	latches latches
}

// NewWriter returns the writer of a node.
func NewWriter(r *router.Router, a *auth.Authorizer, commits *commit.Committer) *Writer {
	return &Writer{Router: r, auth: a, commits: commits, latches: latches{held: map[latchKey]*latch{}}}
}

// batch holds the state of one write request. Invariant: an item is in only one group's part, and only the
// goroutine that executes that part writes the item's result.
type batch struct {
	r       *Writer
	req     *api.WriteRequest
	caller  *auth.Principal // nil: a forwarded or internal write
	view    *placement.View
	coll    *placement.Collection
	origin  hook.Origin
	hooks   hook.Chain                     // that apply to coll
	user    *access.Subject                // nil: no access policy applies
	rules   *access.Rules                  // of user in coll; nil: none
	lookups atomic.Pointer[commit.Lookups] // the last result for rules; nil: none
	results []api.WriteResult
	unknown []bool // items that an attempt may have applied; nil: none
	groups  map[uint32]struct{}
	docs    atomic.Uint64
	bytes   atomic.Uint64
	most    atomic.Int64 // the most groups that one item involved

	explained atomic.Int64    // bytes of the rejections that have their details
	share     memory.Response // memory for returned documents
}

// InternalWrite is Write for this node itself.
func (r *Writer) InternalWrite(ctx context.Context, req *api.WriteRequest) (*api.WriteReply, *api.Error) {
	return r.Write(ctx, nil, req)
}

// Write serves KindWrite.
func (r *Writer) Write(ctx context.Context, caller *auth.Principal, req *api.WriteRequest) (*api.WriteReply, *api.Error) {
	start := time.Now()
	switch {
	case len(req.Items) == 0:
		return nil, api.Refuse(api.CodeBadRequest, "the write has no items")
	case len(req.Items) > api.MaxItems:
		return nil, api.Refuse(api.CodeTooManyItems, "the write has %d items, at most %d are allowed (send several)", len(req.Items), api.MaxItems)
	}
	v, e := r.ReadyView()
	if e != nil {
		return nil, e
	}
	b := &batch{r: r, req: req, caller: caller, origin: hook.WriterOf(ctx).Origin, results: make([]api.WriteResult, len(req.Items)), share: memory.Response{Pool: r.Memory.Writes, Max: MaxReturnedBytes}}
	defer b.share.Release()
	if b.user, e = r.subjectOf(caller, req); e != nil {
		return nil, e
	}
	todo := make([]int, 0, len(req.Items))
	for i := range req.Items {
		if e := r.CheckItem(ctx, v, req.Collection, &req.Items[i]); e != nil {
			b.results[i].Error = e
			if req.Ordered {
				b.notAttempted(i)
				break
			}
			continue
		}
		todo = append(todo, i)
	}
	if len(todo) > 0 {
		if e := router.CheckName(req.Collection); e != nil {
			return nil, e
		}
		if e := router.CheckNumber(req.Collection, req.Number); e != nil {
			return nil, e
		}
		if e := b.resolve(ctx, nil); e != nil {
			return nil, e
		}
		if req.Ordered {
			b.ordered(ctx, todo)
		} else {
			b.unordered(ctx, todo)
		}
	}
	return &api.WriteReply{
		Results: b.results,
		Now:     uint64(r.Opts.Clock.Now()),
		Cost: api.Cost{
			Groups: uint32(max(len(b.groups), min(1, len(todo)), int(b.most.Load()))), Docs: b.docs.Load(), Bytes: b.bytes.Load(), WaitMicros: router.Micros(start),
		},
	}, nil
}

// subjectOf returns the writer. A forwarded request carries it even if the gateway knows of no policy: the
// leader binds it to its own descriptor, which the epoch of the write proves to be current.
func (r *Writer) subjectOf(caller *auth.Principal, req *api.WriteRequest) (*access.Subject, *api.Error) {
	if caller != nil {
		return r.auth.ScopeOf(caller).Subject(), nil
	}
	s, err := access.DecodeSubject(req.Subject)
	return s, router.Malformed(err, "subject of a write")
}

// notAttempted marks the items after a failed item of an ordered write. Unless the error is final, an earlier
// attempt may have passed that item, so unknown outcomes stay unknown.
func (b *batch) notAttempted(failed int) {
	c := b.results[failed].Error.Code
	stopped := router.IsFinal(c) && !c.Unknown()
	for i := failed + 1; i < len(b.results); i++ {
		if !stopped && b.unknown != nil && b.unknown[i] {
			b.results[i] = api.WriteResult{Error: api.Refuse(api.CodeOutcomeUnknown,
				"%s: an attempt may have happened, and the later one stopped at item %d of this ordered write, of which nothing is known either (retry under the same request ID)", b.subject(i), failed+1)}
			continue
		}
		b.results[i] = api.WriteResult{Error: api.Refuse(api.CodeNotAttempted,
			"%s: not attempted, because item %d of this ordered write failed", router.Subject{Collection: b.req.Collection, ID: b.req.Items[i].ID}, failed+1)}
	}
}

// resolve loads a view and finds the collection by its number, so that every attempt writes to the same one.
// If partitions are stale, it refreshes the view first.
func (b *batch) resolve(ctx context.Context, stale []placement.PartitionID) *api.Error {
	p := b.r.Opts.Placement
	s := router.Subject{Collection: b.req.Collection}
	if len(stale) > 0 {
		if err := b.r.AwaitMoves(ctx, stale); err != nil {
			return b.r.ToReadError(err, s)
		}
	}
	v := p.View()
	c, ok := v.Numbered(b.req.Collection, placement.CollectionID(b.req.Number))
	if !ok || c.Audit.Unconfirmed {
		var err error
		v, c, err = p.LookupNumber(ctx, b.req.Collection, placement.CollectionID(b.req.Number))
		if err != nil {
			return b.r.ToReadError(err, s)
		}
	}
	b.view, b.coll, b.hooks = v, c, b.r.commits.Hooks.For(c, b.origin)
	b.rules = access.ForWrites(v, c, b.user)
	return nil
}

// unordered executes the items, one part per group in parallel, and retries until each has a final result.
func (b *batch) unordered(ctx context.Context, todo []int) {
	var p router.Backoff
	for attempt := 0; ; attempt++ {
		b.attempt(ctx, todo, attempt)
		todo = b.unfinished(todo)
		if len(todo) == 0 {
			return
		}
		if stale := b.stale(todo); b.req.Direct && len(stale) > 0 {
			b.r.DelayRejection(ctx, stale)
		}
		if b.req.Direct || !p.Wait(ctx, b.r.Opts.RetryTimeout) || !b.reroute(ctx, todo) {
			b.giveUp(todo)
			return
		}
		if b.req.Ordered && b.sameGroup(todo) < len(todo) { // a partition has moved meanwhile
			b.ordered(ctx, todo)
			return
		}
	}
}

// ordered executes the items in order. Consecutive items of one group form one ordered part.
func (b *batch) ordered(ctx context.Context, todo []int) {
	for len(todo) > 0 {
		run := todo[:b.sameGroup(todo)]
		b.unordered(ctx, run)
		for _, i := range run {
			if b.results[i].Error != nil {
				b.notAttempted(i)
				return
			}
		}
		todo = todo[len(run):]
	}
}

// sameGroup returns the number of leading items that belong to one group.
func (b *batch) sameGroup(todo []int) int {
	first := b.owner(todo[0])
	for n, i := range todo {
		if b.owner(i) != first {
			return n
		}
	}
	return len(todo)
}

func (b *batch) owner(i int) placement.GroupID {
	return b.view.Owner(router.PartitionOf(b.view, b.coll, b.req.Items[i].ID))
}

// attempt routes the items by the current view and sends each group's part.
func (b *batch) attempt(ctx context.Context, todo []int, attempt int) {
	if len(todo) == 1 || b.sameGroup(todo) == len(todo) {
		b.touch(b.owner(todo[0]))
		b.send(ctx, b.owner(todo[0]), todo, attempt)
		return
	}
	parts := make(map[placement.GroupID][]int)
	var order []placement.GroupID
	for _, i := range todo {
		g := b.owner(i)
		if _, seen := parts[g]; !seen {
			order = append(order, g)
			b.touch(g)
		}
		parts[g] = append(parts[g], i)
	}
	b.r.Parallel(len(order), func(n int) { b.send(ctx, order[n], parts[order[n]], attempt) })
}

// touch counts a group for the cost. A single item needs no set.
func (b *batch) touch(g placement.GroupID) {
	if b.groups == nil {
		if len(b.req.Items) == 1 {
			return
		}
		b.groups = make(map[uint32]struct{})
	}
	b.groups[uint32(g)] = struct{}{}
}

// noteGroups counts the groups of one item.
func (b *batch) noteGroups(groups int) {
	for n := b.most.Load(); int64(groups) > n && !b.most.CompareAndSwap(n, int64(groups)); n = b.most.Load() {
	}
}

// send delivers one group's part to its leader. Items that return documents go a few at a time, because the
// documents stay in memory until the response is sent.
func (b *batch) send(ctx context.Context, id placement.GroupID, items []int, attempt int) {
	for len(items) > 0 {
		some, reserved := b.portion(ctx, items)
		if len(some) == 0 {
			return
		}
		b.sendPart(ctx, id, some, attempt)
		if reserved > 0 {
			spare := reserved
			for _, i := range some {
				switch size := int64(len(b.results[i].Doc)); {
				case size <= spare:
					spare -= size
				case b.share.Use(size - spare):
					spare = 0
				case len(b.req.Items) > 1: // a single write has no way to say that it lacks its document
					b.results[i].Doc = nil
				}
			}
			b.share.Unreserve(spare)
		}
		items = items[len(some):]
		if b.req.Ordered && slices.ContainsFunc(some, func(i int) bool { return b.results[i].Error != nil }) {
			for _, i := range items {
				b.results[i] = api.WriteResult{Error: &api.Error{Code: api.CodeNotAttempted}} // notAttempted adds the message
			}
			return
		}
	}
}

// portion returns the items to send next, and the bytes reserved for their documents. If the budget fits no
// document, the items run without ReturnDoc; their results still report the write. If the wait for memory
// times out, it rejects the items and returns none.
func (b *batch) portion(ctx context.Context, items []int) (some []int, reserved int64) {
	first := slices.IndexFunc(items, func(i int) bool { return b.returnable(i) > 0 })
	switch {
	case first < 0:
		return items, 0
	case first > 0:
		return items[:first], 0
	}
	if !b.share.Begin(ctx, b.returnable(items[0])) {
		for _, i := range items {
			b.results[i] = api.WriteResult{Error: api.Refuse(api.CodeOverloaded, "%s: this node holds as many documents for answers as it may (retry, or do not ask for the document)", b.subject(i))}
		}
		return nil, 0
	}
	some = items[:min(len(items), returnedAtOnce)]
	var want int64
	for _, i := range some {
		want += b.returnable(i)
	}
	least := b.returnable(some[0])
	reserved = b.share.Reserve(min(want, max(MaxReturnedBytes/4, least)), least)
	if reserved == 0 {
		for _, i := range items {
			b.req.Items[i].ReturnDoc = false
		}
		return items, 0
	}
	fit, bytes := 0, int64(0)
	for _, i := range some {
		if bytes += b.returnable(i); bytes > reserved {
			break
		}
		fit++
	}
	return some[:fit], reserved
}

// returnable estimates the size of the document that item i returns.
func (b *batch) returnable(i int) int64 {
	it := &b.req.Items[i]
	switch {
	case !it.ReturnDoc:
		return 0
	case it.Op == api.OpPut || it.Op == api.OpInsert:
		return int64(len(it.Body))
	}
	return min(memory.UsualBytes, int64(b.r.Limits(b.view).MaxBytes))
}

func (b *batch) sendPart(ctx context.Context, id placement.GroupID, items []int, attempt int) {
	group, node := b.r.Locate(b.view, id, attempt)
	switch {
	case group != nil:
		b.propose(ctx, group, items)
	case b.req.Direct || node == "":
		for _, i := range items {
			b.results[i] = api.WriteResult{Error: b.r.NotLeaderBy(b.view, id, b.subject(i))}
		}
	default:
		b.forward(ctx, id, node, items)
	}
}

func (b *batch) subject(i int) router.Subject {
	return router.Subject{Collection: b.req.Collection, ID: b.req.Items[i].ID}
}

func (b *batch) command(i int) fsm.Command {
	it := &b.req.Items[i]
	return fsm.Command{Write: &fsm.Write{
		Paths:     txn.OpOf(it, b.view.Level).Paths,
		Partition: router.PartitionOf(b.view, b.coll, it.ID), Epoch: b.view.Epoch, Collection: b.coll.ID, MaxBytes: uint32(b.r.Limits(b.view).MaxBytes), Item: *it, By: b.by(),
	}}
}

// propose proposes items at the local leader.
func (b *batch) propose(ctx context.Context, g router.Group, items []int) {
	locality := b.r.Locality(ctx, b.view)
	for _, i := range items {
		id := b.req.Items[i].ID
		b.r.Loads.Served(b.view, router.PartitionOf(b.view, b.coll, id), b.coll.ID, id, locality, true)
	}
	if b.coll.Options.InsertionOrder() && slices.ContainsFunc(items, func(i int) bool { return b.req.Items[i].MayInsert() }) {
		if _, e := b.r.commits.PositionFloor(ctx); e != nil {
			for _, i := range items {
				b.results[i] = api.WriteResult{Error: api.Refuse(api.CodeUnavailable, "%s: an insert in insertion order needs all shard groups: %s", b.subject(i), e.Message)}
			}
			return
		}
	}
	set := unique.SetOf(b.coll)
	if len(items) == 1 {
		b.proposeOne(ctx, g, items[0], set)
		return
	}
	if b.req.Ordered {
		for n, i := range items {
			b.proposeOne(ctx, g, i, set)
			if b.results[i].Error == nil {
				continue
			}
			for _, later := range items[n+1:] {
				b.results[later] = api.WriteResult{Error: &api.Error{Code: api.CodeNotAttempted}} // notAttempted adds the message
			}
			return
		}
		return
	}
	if items = b.proposeEvaluated(ctx, g, items, set); len(items) == 0 {
		return
	}
	commands := make([]fsm.Command, len(items))
	for n, i := range items {
		commands[n] = b.command(i)
	}
	for n, o := range g.ProposeMany(ctx, commands) {
		b.finish(items[n], o)
	}
}

// proposeOne proposes one item at the local leader.
func (b *batch) proposeOne(ctx context.Context, g router.Group, i int, set *unique.Set) {
	if b.needsEvaluation(ctx, &b.req.Items[i], set) {
		b.writeEvaluated(ctx, g, i, set)
		return
	}
	c := b.command(i)
	g.AwaitWrite(ctx, &c)
	result, err := g.Propose(ctx, c)
	b.finish(i, shardgroup.Outcome{Result: result, Err: err})
}

// returnedAtOnce bounds the documents that one request to a group returns.
const returnedAtOnce = 16

// MaxReturnedBytes bounds the documents returned in one response.
const MaxReturnedBytes = api.MaxFrameBytes - 4<<20

// finish stores one item's result.
func (b *batch) finish(i int, o shardgroup.Outcome) { b.finishUnder(b.rules, i, o) }

// finishUnder is finish for rules that have the values of their lookups.
func (b *batch) finishUnder(rules *access.Rules, i int, o shardgroup.Outcome) {
	it := &b.req.Items[i]
	if o.Err != nil {
		b.results[i] = api.WriteResult{Error: b.r.ToError(o.Err, b.subject(i))}
		return
	}
	res := o.Result.Wire
	if res.Error != nil {
		if res.Error.Code == api.CodeLocked {
			o.Result.Detail = "is held by transaction " + o.Result.Holder.String() + " (wait, then retry)"
		}
		res.Error = b.r.DescribeWrite(res.Error, b.req.Collection, it, o.Result.Detail)
	} else {
		b.docs.Add(1)
		b.bytes.Add(uint64(len(it.Body)))
	}
	if res.Doc != nil && rules != nil {
		written := api.Document{ID: it.ID, Version: res.Version, CreatedAt: res.CreatedAt, UpdatedAt: res.Time, Body: res.Doc}
		if res.Doc = nil; rules.Show(&written) {
			res.Doc = written.Body
		}
	}
	b.results[i] = res
}

// forward sends items to their group's leader. The request is Direct, so it makes only one hop.
func (b *batch) forward(ctx context.Context, id placement.GroupID, node placement.NodeID, items []int) {
	sub := api.WriteRequest{
		Collection: b.req.Collection, Epoch: uint64(b.view.Epoch), Direct: true, Ordered: b.req.Ordered, Number: b.req.Number,
		Items: make([]api.WriteItem, len(items)), Subject: b.user.Encode(),
	}
	referenced := len(b.view.Collections.Referrers(b.coll.Name)) > 0
	if sub.By = string(b.by()); len(b.hooks) > 0 || referenced {
		sub.By = string(b.actor())
	}
	for n, i := range items {
		sub.Items[n] = b.req.Items[i]
	}
	documents := len(items)
	if referenced && b.unknown != nil { // a cascade may have exceeded the time of the first attempt
		documents += reference.MaxAffected
	}
	body, err := b.r.Call(ctx, node, api.KindWrite, api.Append(nil, &sub), documents)
	var reply api.WriteReply
	if err == nil {
		if err = api.Decode(body, &reply); err == nil && len(reply.Results) != len(items) {
			err = api.Refuse(api.CodeInternal, "node %s answered %s to %d", node, router.Plural(len(reply.Results), "result"), len(items))
		}
		if err != nil { // the node responded, so it may have applied the write
			err = &api.ConnError{Sent: true, Err: err}
		}
	}
	if err != nil {
		b.r.NoteLeaderError(id, err)
		for _, i := range items {
			b.results[i] = api.WriteResult{Error: b.r.ToError(err, b.subject(i))}
		}
		return
	}
	b.r.NoteLeader(id, node)
	for n, i := range items {
		b.results[i] = reply.Results[n]
		switch e := reply.Results[n].Error; {
		case e == nil:
		case e.Code == api.CodeNotLeader:
			b.r.NoteLeader(id, placement.NodeID(e.Leader))
		case e.Code == api.CodeOutcomeExpired:
			// The group's clock is ahead of this node's, from which the client derives its next request ID.
			b.r.Opts.Clock.Observe(hlc.Timestamp(reply.Now))
		}
	}
	b.docs.Add(reply.Cost.Docs)
	b.bytes.Add(reply.Cost.Bytes)
	b.noteGroups(int(reply.Cost.Groups))
}

// unfinished returns the items to retry: those with a transient error or an unknown outcome. The request ID
// makes the retry safe.
func (b *batch) unfinished(todo []int) []int {
	var again []int
	for _, i := range todo {
		e := b.results[i].Error
		if e == nil {
			continue
		}
		if e.Code.Unknown() {
			if b.unknown == nil {
				b.unknown = make([]bool, len(b.results))
			}
			b.unknown[i] = true
		}
		// In an ordered part, the items after a retried item are retried too.
		follows := e.Code == api.CodeNotAttempted && len(again) > 0
		if router.IsTransient(e.Code) || e.Code.Unknown() || follows {
			again = append(again, i)
			continue
		}
		b.markUnknown(i)
	}
	return again
}

// markUnknown replaces a non-final error of item i with an unknown outcome if an earlier attempt may have applied it.
func (b *batch) markUnknown(i int) {
	if e := b.results[i].Error; b.unknown != nil && b.unknown[i] && !router.IsFinal(e.Code) {
		b.results[i].Error = api.Refuse(api.CodeOutcomeUnknown,
			"%s: an earlier attempt may have been applied, and no retry got a response: %s (retry with the same request ID)", b.subject(i), e.Message)
	}
}

// stale returns the partitions of the items that failed with a stale epoch.
func (b *batch) stale(todo []int) (partitions []placement.PartitionID) {
	for _, i := range todo {
		if b.results[i].Error.Code == api.CodeStaleEpoch {
			partitions = append(partitions, router.PartitionOf(b.view, b.coll, b.req.Items[i].ID))
		}
	}
	slices.Sort(partitions)
	return slices.Compact(partitions)
}

// reroute updates the view before the next attempt. It returns false if the collection was dropped.
func (b *batch) reroute(ctx context.Context, todo []int) bool {
	if e := b.resolve(ctx, b.stale(todo)); e != nil {
		if router.IsTransient(e.Code) {
			return true // keep the view and try again
		}
		for _, i := range todo {
			if !b.results[i].Error.Code.Unknown() {
				b.results[i].Error = e
			}
		}
		return false
	}
	return true
}

// giveUp sets the final errors of the items that did not finish in time.
func (b *batch) giveUp(todo []int) {
	for _, i := range todo {
		b.markUnknown(i)
	}
}

// by returns the actor if the collection's writes are audited.
func (b *batch) by() audit.By {
	if b.coll.Audit.Audited&api.AuditWrites == 0 {
		return ""
	}
	return b.actor()
}

// actor returns the writer's audit identity. A forwarded request contains it.
func (b *batch) actor() audit.By {
	if b.caller == nil {
		return audit.By(b.req.By)
	}
	return b.r.auth.Actor(b.caller)
}
