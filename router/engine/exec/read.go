package exec

import (
	"bytes"
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/memory"
	"github.com/impossibledb/idb/shardgroup"
	"github.com/impossibledb/idb/txn/hlc"
)

// CheckTime rejects a timestamp in the future, and waits for one in the near future.
func (r *Executor) CheckTime(ctx context.Context, v *placement.View, at uint64, s router.Subject) *api.Error {
	if e := r.rejectFuture(ctx, v, at, s); e != nil {
		return e
	}
	return r.awaitTime(ctx, hlc.Timestamp(at), s)
}

// awaitTime keeps a client's timestamp from advancing the clocks of the groups, which would date the following
// writes in the future. It may wait more than once, because a clock that is ahead stands still.
func (r *Executor) awaitTime(ctx context.Context, at hlc.Timestamp, s router.Subject) *api.Error {
	for {
		wait := (at + 1).Time().Sub(r.Opts.Clock.Now().Time())
		if wait <= 0 {
			return nil
		}
		if !router.Pause(ctx, wait) {
			return api.Refuse(api.CodeTimeout, "%s: the request ended before its time %s had come (retry)",
				s, at.Time().Format(time.RFC3339Nano))
		}
	}
}

// rejectFuture rejects a timestamp beyond MaxAhead. It may come from a node whose clock is far ahead, so
// rejectFuture reads the groups' clocks before it rejects.
func (r *Executor) rejectFuture(ctx context.Context, v *placement.View, at uint64, s router.Subject) *api.Error {
	now := r.Opts.Clock.Now()
	if hlc.Timestamp(at) <= now.Add(router.MaxAhead) {
		return nil
	}
	groups := router.GroupIDs(v)
	most, e := r.LargestClock(ctx, v, groups, s)
	if e != nil {
		return e
	}
	// A feed whose scope has no collection closes only the journal.
	if !mutant.On(mutant.ClosedIsFuture) {
		most = max(most, hlc.Timestamp(v.Journal.Closed).Add(-router.MaxAhead))
	}
	r.Opts.Clock.Observe(most)
	now = r.Opts.Clock.Now()
	if hlc.Timestamp(at) <= now.Add(router.MaxAhead) {
		return nil
	}
	future := api.Refuse(api.CodeFutureTime, "%s: the time %s is in the future; the current time is %s (read at an earlier time)",
		s, hlc.Timestamp(at).Time().Format(time.RFC3339Nano), now.Time().Format(time.RFC3339Nano))
	future.Version = uint64(now)
	return future
}

// checkReadTime checks a timestamp that a client has chosen to read some documents (nil: any). It does not wait:
// the transactions of Go clients up to release 0.3.0 read at a time of day, by an estimate that may stay ahead.
func (r *Executor) checkReadTime(ctx context.Context, v *placement.View, c *placement.Collection, at uint64, ids []string) *api.Error {
	if e := r.rejectFuture(ctx, v, at, router.Subject{Collection: c.Name}); e != nil || c.Policy(api.PolicyKeyVault) == nil {
		return e
	}
	return r.CheckVaultRead(ctx, c, at, ids)
}

// lookup holds the state of one get request.
type lookup struct {
	r       *Executor
	req     *api.GetRequest
	view    *placement.View
	coll    *placement.Collection
	results []api.GetResult
	share   memory.Response
	voted   groupVote // of the node that has forwarded it
	whole   bool      // it has waited for memory for the largest document
}

// maxGetBytes bounds the documents of one response, which is one frame. forwardBytes bounds those of one
// forwarded request.
const (
	maxGetBytes  = api.MaxFrameBytes - 2<<20
	forwardBytes = 4 << 20
)

// documentBudget returns the bytes of a response that remain for documents. Each ID has a result: a document
// with the ID, or an error with the shortened ID.
func documentBudget(req *api.GetRequest) int64 {
	left := int64(api.MaxFrameBytes - 64<<10)
	for _, id := range req.IDs {
		left -= int64(max(len(id), len(req.Collection)+min(len(id), 80)+100) + 48)
	}
	return min(left, maxGetBytes)
}

// Get serves KindGet.
func (r *Executor) Get(ctx context.Context, req *api.GetRequest) (*api.GetReply, *api.Error) {
	return r.get(ctx, req, groupVote{})
}

func (r *Executor) get(ctx context.Context, req *api.GetRequest, voted groupVote) (*api.GetReply, *api.Error) {
	start := time.Now()
	switch {
	case len(req.IDs) == 0:
		return nil, api.Refuse(api.CodeBadRequest, "%s: no IDs to get", req.Collection)
	case len(req.IDs) > api.MaxItems:
		return nil, api.Refuse(api.CodeTooManyItems, "%s: %d IDs to get, at most %d are allowed (send several requests)", req.Collection, len(req.IDs), api.MaxItems)
	case req.AtVersion != 0 && req.AtTime != 0:
		return nil, api.Refuse(api.CodeBadRequest, "%s: a get is at a version or at a time, not both", req.Collection)
	}
	v, c, e := r.readableAt(ctx, req.Collection, req.AtTime)
	if e != nil {
		return nil, e
	}
	if req.AtTime != 0 {
		e = r.checkReadTime(ctx, v, c, req.AtTime, req.IDs)
	} else if req.AtVersion != 0 {
		e = router.RejectVault(v, req.Collection, "reading versions")
	}
	// A request with an epoch may be a read of a Go client's transaction, which must not wait; see checkReadTime.
	if e == nil && req.AtTime != 0 && req.Epoch == 0 {
		e = r.awaitTime(ctx, hlc.Timestamp(req.AtTime), router.Subject{Collection: req.Collection})
	}
	if e != nil {
		return nil, e
	}
	most := documentBudget(req)
	if req.MaxBytes != 0 {
		most = min(most, int64(req.MaxBytes))
	}
	l := &lookup{r: r, req: req, view: v, coll: c, results: make([]api.GetResult, len(req.IDs)), share: memory.Response{Pool: r.Memory.Reads, Max: most}}
	l.voted = voted
	defer l.share.Release()
	todo := make([]int, 0, len(req.IDs))
	for i, id := range req.IDs {
		if e := router.CheckID(req.Collection, id); e != nil {
			l.results[i].Error = e
			continue
		}
		todo = append(todo, i)
	}
	groups := l.run(ctx, todo)
	reply := &api.GetReply{Results: l.results, Now: uint64(r.Opts.Clock.Now())}
	reply.Cost = api.Cost{Groups: uint32(groups), WaitMicros: router.Micros(start), ReadVersion: req.AtTime}
	for i := range l.results {
		if l.results[i].Error == nil {
			reply.Cost.Docs++
			reply.Cost.Bytes += uint64(len(l.results[i].Doc.Body))
		}
	}
	reply.Cost.Keys = uint64(len(todo))
	return reply, nil
}

// run retries the lookups until each has a final result.
func (l *lookup) run(ctx context.Context, todo []int) (groups int) {
	var p router.Backoff
	for attempt := 0; len(todo) > 0; attempt++ {
		groups = max(groups, l.attempt(ctx, todo, attempt))
		again := todo[:0:0]
		var stale []placement.PartitionID
		gone := false
		for _, i := range todo {
			if e := l.results[i].Error; e != nil && (router.IsTransient(e.Code) || e.Code == api.CodeCollectionNotFound) {
				again = append(again, i)
				if e.Code == api.CodeStaleEpoch {
					stale = append(stale, router.PartitionOf(l.view, l.coll, l.req.IDs[i]))
				}
				gone = gone || e.Code == api.CodeCollectionNotFound
			}
		}
		l.share.Trim()
		if len(again) == 0 && l.starved(ctx) {
			for _, i := range todo {
				if e := l.results[i].Error; e != nil && e.Code == api.CodeFrameTooLarge {
					again = append(again, i)
				}
			}
			todo = again
			continue
		}
		todo = again
		if l.req.Direct && len(stale) > 0 {
			l.r.DelayRejection(ctx, stale)
		}
		if len(todo) == 0 || l.req.Direct && !gone || !p.Wait(ctx, l.r.Opts.RetryTimeout) {
			break
		}
		if e := l.reroute(ctx, stale, gone); e != nil && !router.IsTransient(e.Code) {
			for _, i := range todo {
				l.results[i].Error = e
			}
			break
		}
	}
	return groups
}

// starved reports whether the response has no document for lack of memory. It then waits for memory for the
// largest document, so that the client makes progress.
func (l *lookup) starved(ctx context.Context) bool {
	if l.whole || l.req.MaxBytes != 0 {
		return false
	}
	left := false
	for i := range l.results {
		switch e := l.results[i].Error; {
		case e == nil:
			return false
		case e.Code == api.CodeFrameTooLarge:
			left = true
		}
	}
	l.whole = left
	return left && l.share.Begin(ctx, l.document())
}

// document returns the bytes to reserve for one document.
func (l *lookup) document() int64 {
	most := min(l.r.MaxDocument(), l.share.Max)
	if l.whole {
		return most
	}
	return min(most, memory.UsualBytes)
}

// reroute updates the view. It refreshes it first if an epoch was stale or a group did not find the collection.
func (l *lookup) reroute(ctx context.Context, stale []placement.PartitionID, gone bool) *api.Error {
	if len(stale) > 0 || gone {
		if err := l.r.AwaitMoves(ctx, stale); err != nil {
			return l.r.ToReadError(err, router.Subject{Collection: l.req.Collection})
		}
	}
	v, c, e := l.r.readableAt(ctx, l.req.Collection, l.req.AtTime)
	if e == nil {
		l.view, l.coll = v, c
	}
	return e
}

func (l *lookup) owner(i int) placement.GroupID {
	return l.view.Owner(router.PartitionOf(l.view, l.coll, l.req.IDs[i]))
}

// lookupPart holds the items of one group.
type lookupPart struct {
	id    placement.GroupID
	items []int
	group router.Group     // the local leader; nil: this node does not lead
	node  placement.NodeID // the remote leader; "": unknown

	snapshot func(context.Context) (fsm.Snapshot, error) // set by begin
}

// readAlone is how many documents of local leaders the request's goroutine reads serially. More are read in parallel.
const readAlone = 64

// attempt reads each group's part and returns the number of groups. Local leaders confirm leadership
// concurrently and are then read serially, which is cheaper than a goroutine for each.
func (l *lookup) attempt(ctx context.Context, todo []int, attempt int) int {
	parts := l.divide(todo)
	local, read := 0, 0
	for i := range parts {
		p := &parts[i]
		if p.group, p.node = l.r.Locate(l.view, p.id, attempt); p.group != nil {
			read += len(p.items)
			parts[i], parts[local] = parts[local], parts[i]
			local++
		}
	}
	if local == 0 || local > 1 && read > readAlone {
		l.r.Parallel(len(parts), func(n int) { l.readPart(ctx, &parts[n]) })
		return len(parts)
	}
	localParts, remoteParts := parts[:local], parts[local:]
	l.r.Parallel(1+len(remoteParts), func(n int) {
		if n > 0 {
			l.readPart(ctx, &remoteParts[n-1])
			return
		}
		for i := range localParts {
			l.begin(&localParts[i])
		}
		for i := range localParts {
			l.read(ctx, &localParts[i])
		}
	})
	return len(parts)
}

// divide splits the items by shard group.
func (l *lookup) divide(todo []int) []lookupPart {
	parts := make([]lookupPart, 0, min(len(todo), len(l.view.Groups)))
	for _, i := range todo {
		g := l.owner(i)
		n := slices.IndexFunc(parts, func(p lookupPart) bool { return p.id == g })
		if n < 0 {
			n = len(parts)
			parts = append(parts, lookupPart{id: g})
		}
		parts[n].items = append(parts[n].items, i)
	}
	return parts
}

func (l *lookup) readPart(ctx context.Context, p *lookupPart) {
	switch {
	case p.group != nil:
		l.begin(p)
		l.read(ctx, p)
	case l.req.Direct || p.node == "":
		for _, i := range p.items {
			l.results[i] = api.GetResult{Error: l.r.NotLeaderBy(l.view, p.id, l.subject(i))}
		}
	default:
		l.forward(ctx, p.id, p.node, p.items)
	}
}

func (l *lookup) subject(i int) router.Subject {
	return router.Subject{Collection: l.req.Collection, ID: l.req.IDs[i]}
}

// begin starts the leadership confirmation of the local replica.
func (l *lookup) begin(p *lookupPart) {
	keys := make([]fsm.ReadKey, len(p.items))
	for n, i := range p.items {
		keys[n] = l.key(i)
	}
	if l.voted.group == p.id && l.req.AtTime == 0 {
		p.snapshot = p.group.BeginVotedSnapshot(l.voted.vote, fsm.Footprint{Documents: keys})
		return
	}
	p.snapshot = p.group.BeginSnapshot(hlc.Timestamp(l.req.AtTime), fsm.Footprint{Documents: keys})
}

// read completes the snapshot that begin started, and reads the part.
func (l *lookup) read(ctx context.Context, p *lookupPart) {
	s, err := p.snapshot(ctx)
	if err == nil {
		defer s.Close()
		locality := l.r.Locality(ctx, l.view)
		for _, i := range p.items {
			k := l.key(i)
			l.r.Loads.Served(l.view, k.Partition, k.Collection, k.ID, locality, false)
		}
		if !l.awaitMemory(ctx) {
			err = shardgroup.ErrTimeout
		} else {
			err = s.Visit(l.req.AtVersion, func(n int, d api.Document, err error) { l.settle(p.items[n], d, err) })
		}
	}
	if err != nil {
		for _, i := range p.items {
			l.settle(i, api.Document{}, err)
		}
	}
}

// awaitMemory waits until the budget fits a document. It returns false on a timeout.
func (l *lookup) awaitMemory(ctx context.Context) bool {
	return l.req.NoBody || l.share.Begin(ctx, l.document())
}

func (l *lookup) key(i int) fsm.ReadKey {
	id := l.req.IDs[i]
	return fsm.ReadKey{Partition: router.PartitionOf(l.view, l.coll, id), Epoch: l.view.Epoch, Collection: l.coll.ID, ID: id}
}

func (l *lookup) settle(i int, d api.Document, err error) {
	if err != nil {
		l.results[i] = api.GetResult{Error: l.describeGet(l.r.ToReadError(err, l.subject(i)), i)}
		return
	}
	if l.req.NoBody {
		d.Body = nil
	}
	if n := int64(len(d.Body)); n > 0 && !l.share.UseOrWait(n) {
		l.results[i] = api.GetResult{Error: l.leftOut(i)}
		return
	}
	d.Body = bytes.Clone(d.Body) // the storage engine owns the buffer
	l.results[i] = api.GetResult{Doc: d}
}

// leftOut returns the error for a document that exceeds the response size or the memory budget.
func (l *lookup) leftOut(i int) *api.Error {
	return api.Refuse(api.CodeFrameTooLarge, "%s: the answer has no room for this document (get it again, with fewer others)", l.subject(i))
}

// describeGet adds the requested version or timestamp to an error.
func (l *lookup) describeGet(e *api.Error, i int) *api.Error {
	described := *e
	switch {
	case e.Code == api.CodeVersionNotFound && l.req.AtVersion != 0:
		described.Message = api.Refuse(e.Code, "%s: has no version %d (list its history)", l.subject(i), l.req.AtVersion).Message
	case e.Code == api.CodeHistoryExpired && l.req.AtVersion != 0:
		described.Message = api.Refuse(e.Code, "%s: version %d is older than the retention period and was removed", l.subject(i), l.req.AtVersion).Message
	case (e.Code == api.CodeVersionNotFound || e.Code == api.CodeNotFound) && l.req.AtTime != 0:
		described.Message = api.Refuse(e.Code, "%s: did not exist at %s", l.subject(i), hlc.Timestamp(l.req.AtTime).Time().Format(time.RFC3339Nano)).Message
	case e.Code == api.CodeHistoryExpired && l.req.AtTime != 0:
		described.Message = api.Refuse(e.Code, "%s: %s is older than the retention period", l.subject(i), hlc.Timestamp(l.req.AtTime).Time().Format(time.RFC3339Nano)).Message
	}
	return &described
}

// forward reads from the remote leader in batches that fit the memory budget, while that makes progress. A
// single document needs no reservation: an unresponsive node would withhold the memory from other requests.
func (l *lookup) forward(ctx context.Context, id placement.GroupID, node placement.NodeID, items []int) {
	if l.req.NoBody || len(l.req.IDs) == 1 {
		l.fetch(ctx, id, node, items, 0)
		return
	}
	for len(items) > 0 {
		var most int64
		if l.awaitMemory(ctx) {
			most = l.share.Reserve(max(forwardBytes, l.document()), l.document())
		}
		if most <= 0 {
			for _, i := range items {
				l.results[i] = api.GetResult{Error: l.leftOut(i)}
			}
			return
		}
		left, used := l.fetch(ctx, id, node, items, most)
		l.share.Unreserve(most - used)
		if used == 0 {
			return
		}
		items = left
	}
}

// fetch sends one request to another node. It returns the omitted items and the bytes of documents received.
// most bounds those bytes; 0 means a single document.
func (l *lookup) fetch(ctx context.Context, id placement.GroupID, node placement.NodeID, items []int, most int64) (left []int, used int64) {
	sub := api.GetRequest{
		Collection: l.req.Collection, Epoch: uint64(l.view.Epoch), Direct: true,
		AtVersion: l.req.AtVersion, AtTime: l.req.AtTime, NoBody: l.req.NoBody, MaxBytes: uint32(most),
		IDs: make([]string, len(items)),
	}
	for n, i := range items {
		sub.IDs[n] = l.req.IDs[i]
	}
	kind, body := l.r.encodeGet(l.view, id, &sub)
	body, err := l.r.Call(ctx, node, kind, body, len(items))
	var reply api.GetReply
	if err == nil {
		if err = api.Decode(body, &reply); err == nil && len(reply.Results) != len(items) {
			err = api.Refuse(api.CodeInternal, "node %s answered %s to %d", node, router.Plural(len(reply.Results), "result"), len(items))
		}
	}
	if err != nil {
		l.r.NoteLeaderError(id, err)
		for _, i := range items {
			l.results[i] = api.GetResult{Error: l.r.ToReadError(err, l.subject(i))}
		}
		return nil, 0
	}
	l.r.NoteLeader(id, node)
	for n, i := range items {
		r := reply.Results[n]
		if size := int64(len(r.Doc.Body)); most > 0 && size > 0 {
			if used += size; used > most {
				// An older node ignores MaxBytes.
				used -= size
				r = api.GetResult{Error: l.leftOut(i)}
			}
		}
		l.results[i] = r
		switch e := r.Error; {
		case e == nil:
		case e.Code == api.CodeNotLeader:
			l.r.NoteLeader(id, placement.NodeID(e.Leader))
		case e.Code == api.CodeFrameTooLarge:
			left = append(left, i)
		}
	}
	return left, used
}

// defaultVersions and maxVersions are the default and the maximum length of a history page.
const (
	defaultVersions = 100
	maxVersions     = 10_000
)

// History serves KindHistory.
func (r *Executor) History(ctx context.Context, req *api.HistoryRequest) (*api.HistoryReply, *api.Error) {
	start := time.Now()
	if e := router.CheckID(req.Collection, req.ID); e != nil {
		return nil, e
	}
	limit := min(int(req.Limit), maxVersions)
	limit = cmp.Or(limit, defaultVersions)
	s := router.Subject{Collection: req.Collection, ID: req.ID}
	share := memory.Response{Pool: r.Memory.Reads, Max: router.HistoryBytes + r.MaxDocument()}
	defer share.Release()
	var p router.Backoff
	for {
		v, c, e := r.ReadableCollection(ctx, req.Collection)
		if e == nil {
			e = router.RejectVault(v, req.Collection, "reading the history")
		}
		if e != nil {
			return nil, e
		}
		reply := &api.HistoryReply{}
		partition := router.PartitionOf(v, c, req.ID)
		id := v.Owner(partition)
		e = r.OnLeader(ctx, v, id, req.Direct, s,
			func(ctx context.Context, g router.Group) error {
				key := fsm.ReadKey{Partition: partition, Epoch: v.Epoch, Collection: c.ID, ID: req.ID}
				s, err := g.Snapshot(ctx, 0, fsm.Footprint{Documents: []fsm.ReadKey{key}})
				if err != nil {
					return err
				}
				defer s.Close()
				if !share.Begin(ctx, share.Max) {
					return shardgroup.ErrTimeout
				}
				reply.Versions, reply.More, err = s.History(key, req.Before, limit, req.NoBody)
				return err
			},
			func(ctx context.Context, node placement.NodeID) error {
				sub := *req
				sub.Direct, sub.Epoch, sub.Limit = true, uint64(v.Epoch), uint32(limit)
				body, err := r.Call(ctx, node, api.KindHistory, api.Append(nil, &sub), 0)
				if err == nil {
					err = api.Decode(body, reply)
				}
				return err
			})
		if e == nil {
			reply.Cost = api.Cost{Groups: 1, Docs: uint64(len(reply.Versions)), Keys: uint64(len(reply.Versions)), WaitMicros: router.Micros(start)}
			for i := range reply.Versions {
				reply.Cost.Bytes += uint64(len(reply.Versions[i].Body))
			}
			return reply, nil
		}
		share.Release()
		if !r.RefreshStale(ctx, e, req.Direct, &p) {
			return nil, e
		}
	}
}
