package exec

import (
	"context"
	"slices"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm/headroom"
	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/fsm/scan"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/engine/auth"
)

const (
	// gatherBytes bounds the results of all groups in one round.
	gatherBytes = 4 << 20
	// maxDistinctBytes bounds all distinct values, as in MongoDB.
	maxDistinctBytes = 16 << 20
)

// shardCursor is how far one shard group has come in a pass.
type shardCursor struct {
	part               // keys and partitions: those that are left
	except    []string // IDs that the reader's own documents replace
	after     string   // the last ID examined
	inside    string   // in the first partition
	past      scan.Position
	unordered bool // a scan in sort order was abandoned
	done      bool
	span      *entrySpan // of a global index; nil: it reads documents, or entries by their IDs

	// Of the last round. result is nil if another cursor's result includes this group.
	result *scan.Result
	err    *api.Error
}

// advance notes that all documents up to an ID were examined.
func (c *shardCursor) advance(id string) {
	c.after = id
	for len(c.keys) > 0 && c.keys[0].ID <= id {
		c.keys = c.keys[1:]
	}
}

// gather makes one pass over the shard groups, and merges their results into all. It works in
// rounds of short requests. Each round tells the groups the last position that can still matter.
// The template has the query, and NoBody and Skip if they apply.
func (f *findExecution) gather(ctx context.Context, template scan.Request, all *scan.Accumulator) error {
	q := &template
	q.Want, q.Past, q.First, q.MaxExamined, q.Access = f.want.Want, f.past, all.First, f.r.Opts.FindDocs, f.access
	q.At, q.In.Prefix = f.from.time, f.req.Prefix
	countsFirst := q.Want == api.WantCount && q.Rank == nil && f.want.Limit > 0 && f.want.Limit <= scan.MaxFirst
	if countsFirst {
		q.First = int(f.want.Limit)
	}
	if q.Want == api.WantParts {
		q.Want = api.WantGroups
	}
	if q.Rank != nil && q.Rank.Counting {
		q.Want = api.WantCount
	} else if q.Sort == nil {
		q.After = f.past.ID
	}
	if err := f.gatherOwn(ctx, q, all); err != nil {
		return err
	}
	cursors, open := make([]shardCursor, len(f.groups)), make([]*shardCursor, len(f.groups))
	for i, p := range f.groups {
		cursors[i].part, open[i] = p, &cursors[i]
		cursors[i].advance(q.After)
	}
	f.omitOwn(open)
	if len(f.ids) > scan.MaxKeys { // each request names its own IDs
		q.Filter = q.Filter.WithoutIDs()
	}
	var backoff router.Backoff
	for round := 0; ; round++ {
		open = slices.DeleteFunc(open, func(c *shardCursor) bool {
			passed := q.Sort == nil && all.Full() && c.after >= all.Last().ID
			all.Truncated = all.Truncated || passed && !c.done
			counted := countsFirst && c.result != nil && all.Count >= f.want.Limit
			return c.done || passed || counted
		})
		if len(open) == 0 {
			return nil
		}
		if all.Full() && f.leavesSort(ctx, q, all, open) {
			return errSortItself
		}
		if all.Full() {
			q.Until = all.Last()
		}
		if limit := f.want.MaxCost; limit > 0 {
			q.Access.Budget = max(1, limit-min(limit, f.spent))
		}
		if err := f.readRound(ctx, round, q, all, open); err != nil {
			return err
		}
		var moved []*shardCursor
		for _, c := range open {
			if c.err != nil {
				moved = append(moved, c)
			} else if err := f.mergeResult(c, all); err != nil {
				return err
			}
		}
		f.running.Looked(f.cost.Docs)
		if err := f.checkLimits(all); err != nil {
			return err
		}
		if len(moved) == 0 {
			backoff = router.Backoff{}
			continue
		}
		rerouted, err := f.reroute(ctx, moved, &backoff)
		if err != nil {
			return err
		}
		open = append(slices.DeleteFunc(open, func(c *shardCursor) bool { return c.err != nil }), rerouted...)
	}
}

// gatherOwn runs the query on the documents that the reader's transaction has written.
func (f *findExecution) gatherOwn(ctx context.Context, template *scan.Request, all *scan.Accumulator) error {
	if len(f.own) == 0 || template.Rank != nil && template.Rank.Counting {
		return nil
	}
	for q := *template; ; {
		res, err := scan.RunOn(ctx, &q, f.own)
		if err != nil {
			return f.inCollection(err)
		}
		if err := f.merge(res, all); err != nil {
			return err
		}
		if !res.More || q.Sort == nil && all.Full() {
			all.Truncated = all.Truncated || res.More
			return f.checkLimits(all)
		}
		q.After = res.After
	}
}

// omitOwn tells each cursor the stored documents that the reader's own replace.
func (f *findExecution) omitOwn(cursors []*shardCursor) {
	for i := range f.own {
		owner := f.view.Owner(router.PartitionOf(f.view, f.coll, f.own[i].ID))
		for _, c := range cursors {
			if c.group == owner {
				c.except = append(c.except, f.own[i].ID)
			}
		}
	}
}

// request completes a round's request for one group.
func (f *findExecution) request(template *scan.Request, c *shardCursor) scan.Request {
	q := *template
	q.Skip = 0 // see skipWithin
	q.Group, q.In, q.After, q.Inside, q.Access.Unordered = c.group, f.in(c.part), c.after, c.inside, c.unordered
	q.Keys = c.keys[:min(len(c.keys), scan.MaxKeys)]
	if q.Rank == nil || !q.Rank.Counting { // countOwn subtracts the replaced documents
		first, _ := slices.BinarySearch(c.except, c.after)
		q.Except = c.except[first:]
	}
	if c.past.ID != "" {
		q.Past = c.past
	}
	if c.span != nil {
		c.span.restrict(&q)
	}
	return q
}

// skipWithin is how many documents a request that reads some cursors may skip. It must see all candidates.
func (f *findExecution) skipWithin(template *scan.Request, cursors []*shardCursor) int {
	if len(cursors) < len(f.groups) || len(f.own) > 0 {
		return 0
	}
	return template.Skip
}

// readSnapshot runs a round at the read timestamp. It leaves an error in the cursors whose partitions have moved.
func (f *findExecution) readSnapshot(ctx context.Context, template *scan.Request, all *scan.Accumulator, open []*shardCursor) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	partitions, missing := 0, all.First
	for _, c := range open {
		partitions += len(c.partitions)
	}
	if !all.Full() {
		missing -= len(all.Matches)
	}
	f.r.Parallel(len(open), func(i int) {
		c := open[i]
		q := &findRequest{Request: f.request(template, c), begun: time.Now()}
		q.MaxBytes = max(minChunk, gatherBytes>>f.shrink/len(f.groups))
		if q.Sort == nil && all.First > 0 && c.keys == nil {
			q.First = portion(missing, len(c.partitions), partitions)
			q.MaxBytes = max(minChunk, min(q.MaxBytes, f.shareOf(all.MaxBytes)))
		}
		if mutant.On(mutant.FindTimesDiffer) {
			q.At = 0
		}
		c.result, c.err = f.readShard(ctx, q)
		if c.err != nil && !router.IsTransient(c.err.Code) {
			cancel()
		}
	})
	if failed := causeOf(open); failed != nil {
		return f.inCollection(failed)
	}
	return nil
}

// causeOf returns the error that has ended a round, or nil. It has canceled the other requests, which then report a
// timeout or a lost response.
func causeOf(open []*shardCursor) (cause *api.Error) {
	for _, c := range open {
		if c.err == nil || c.err.Code == api.CodeStaleEpoch {
			continue
		}
		if cause == nil || cause.Code == api.CodeTimeout || router.IsTransient(cause.Code) && c.err.Code != api.CodeTimeout {
			cause = c.err
		}
	}
	return cause
}

// readShard runs a request at the group's leader, or at a replica nearby for a stale read or a sink.
func (f *findExecution) readShard(ctx context.Context, q *findRequest) (*scan.Result, *api.Error) {
	read := func() (*scan.Result, *api.Error) {
		if f.level == api.LevelStale || q.Sink != nil || f.want.AtTime != 0 && f.view.Stretched() {
			if res, ok := f.r.findNearby(ctx, f.view, q); ok { // otherwise the leader reports the error
				return res, nil
			}
		}
		return f.r.finds.Do(ctx, f.view, router.Subject{Collection: f.want.Collection}, q)
	}
	res, e := headroom.Read(ctx, read, largestMatch)
	return res, f.describe(ctx, q.Group, e)
}

func largestMatch(res *scan.Result) (bytes int) {
	for i := range res.Matches {
		bytes = max(bytes, len(res.Matches[i].Doc.Body))
	}
	return bytes
}

// mergeResult advances a cursor by its result, and merges that into all.
func (f *findExecution) mergeResult(c *shardCursor, all *scan.Accumulator) error {
	res := c.result
	if res == nil {
		c.done = true
		return nil
	}
	c.advance(res.After)
	if res.Passed > 0 {
		c.partitions = slices.DeleteFunc(slices.Clone(c.partitions), func(p placement.PartitionID) bool { return p < res.Passed })
	}
	c.done = !res.More && len(c.keys) == 0 || mutant.On(mutant.FindEndsEarly)
	c.unordered, c.inside = c.unordered || res.Plan.Abandoned, res.Inside
	if res.Plan.Ordered && len(res.Matches) > 0 {
		c.past = slices.MaxFunc(res.Matches, func(a, b scan.Match) int { return a.Compare(b.Position) }).Position
	}
	all.Truncated = all.Truncated || res.Plan.Truncated
	f.learned = f.learned || res.Plan.Learned
	if res.Plan.How != "" {
		f.recordPlan(c.group, res)
	}
	return f.merge(res, all)
}

func (f *findExecution) merge(res *scan.Result, all *scan.Accumulator) error {
	f.cost.Keys, f.cost.Docs, f.cost.Bytes = f.cost.Keys+res.Rows, f.cost.Docs+res.Examined, f.cost.Bytes+res.Bytes
	if err := all.Merge(&res.Accumulator); err != nil {
		return f.inCollection(api.Refuse(api.CodeQueryFailed, "the group: %v", err))
	}
	return nil
}

// checkLimits rejects a find that exceeds its cost limit, or the memory of a response.
func (f *findExecution) checkLimits(all *scan.Accumulator) error {
	switch q := f.want; {
	case q.Want == api.WantGroups && all.Size > scan.MaxAggregated:
		return f.groupsTooLarge("the groups", scan.MaxAggregated)
	case q.Want == api.WantParts && all.Size > 2*scan.MaxAggregated:
		return f.groupsTooLarge("the groups of one partition's documents", 2*scan.MaxAggregated)
	case q.MaxCost > 0 && f.spent > q.MaxCost:
		return scan.CostExceeded(q.Collection+": the query has cost", float64(f.spent), q.MaxCost, f.plan)
	case all.ValueBytes > maxDistinctBytes:
		e := api.Refuse(api.CodeQueryTooLarge, "%s: the distinct values of %s have more than %d MiB (narrow the filter)", q.Collection, q.Field, maxDistinctBytes>>20)
		e.Mongo = 17217
		return e
	}
	return nil
}

func (f *findExecution) groupsTooLarge(what string, limit int) error {
	return api.Refuse(api.CodeQueryTooLarge, "%s: %s have more than %d MiB (narrow the filter, or group by something coarser)", f.want.Collection, what, limit>>20)
}

// inCollection adds the collection's name to an error of package scan.
func (f *findExecution) inCollection(err error) error {
	e := *f.r.ToReadError(err, router.Subject{Collection: f.want.Collection})
	switch e.Code {
	case api.CodeQueryFailed, api.CodeQueryTooLarge:
		e.Message = f.want.Collection + "/" + e.Message
	case api.CodeCostExceeded:
		e.Message = f.want.Collection + ": " + e.Message
	}
	return &e
}

// reroute continues cursors in the groups that their partitions have moved to. Otherwise a query that
// takes longer than the time between two moves would never finish.
func (f *findExecution) reroute(ctx context.Context, moved []*shardCursor, backoff *router.Backoff) (cursors []*shardCursor, err error) {
	if !backoff.Wait(ctx, f.r.Opts.RetryTimeout) {
		return nil, moved[0].err
	}
	if _, err := f.r.NewerView(ctx, f.view.Epoch); err != nil {
		return nil, moved[0].err
	}
	v, coll, e := f.r.readableAt(ctx, f.want.Collection, uint64(f.from.time))
	if e != nil || coll.ID != f.coll.ID {
		return nil, moved[0].err
	}
	// A timestamp that this request has chosen may precede a rename that others saw before the request began.
	chosen := f.req.AtTime == 0 && len(f.req.Cursor) == 0
	if chosen && v.Rebound(f.want.Collection, uint64(f.from.time)) && !mutant.On(mutant.ReadBeforeRename) {
		return nil, moved[0].err
	}
	if rules, e := auth.ReadRules(ctx, f.caller, v, f.want.Collection, coll); e != nil || !rules.ReadsAlike(f.rules) {
		return nil, moved[0].err
	}
	f.view, f.coll = v, coll
	f.groups = f.holders()
	for _, c := range moved {
		byGroup := map[placement.GroupID]*shardCursor{}
		owner := func(p placement.PartitionID) *shardCursor {
			g := v.Owner(p)
			if byGroup[g] == nil {
				byGroup[g] = &shardCursor{part: part{group: g}, after: c.after, past: c.past, unordered: c.unordered}
				cursors = append(cursors, byGroup[g])
			}
			return byGroup[g]
		}
		for _, k := range c.keys {
			k.Epoch = v.Epoch
			to := owner(k.Partition)
			to.keys = append(to.keys, k)
		}
		for i, p := range c.partitions {
			if c.keys != nil && byGroup[v.Owner(p)] == nil {
				continue // no key is left there
			}
			to := owner(p)
			to.partitions = append(to.partitions, p)
			if i == 0 {
				to.inside = c.inside
			}
		}
	}
	f.omitOwn(cursors)
	return cursors, nil
}
