package exec

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"slices"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/scan"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
)

// Limits of a find.
const (
	findBytes    = 8 << 20  // of one response, unless the request sets fewer
	skipBytes    = 16 << 20 // of the positions that are skipped in one pass
	partialBytes = 4 << 20  // of partial groups in one response, unless the request sets them
	sunkDocs     = 100_000  // that go to a sink before a response ends, and renews the history lease
	// maxSorted bounds the documents of a sort. Every response reads the whole collection, so a
	// larger one would take too long.
	maxSorted = 256 << 20
)

// newPlan builds the gateway's operators for the find. They run at every level of consistency.
func (f *findExecution) newPlan() Operator {
	q := f.want
	switch {
	case q.Want == api.WantParts && f.optimistic == nil:
		return &partialGroups{f: f}
	case q.Want != api.WantDocuments && q.Want != api.WantChanged:
		return &aggregate{f: f}
	}
	first, maxBytes := uint64(scan.MaxFirst), uint32(findBytes)
	if f.optimistic != nil {
		first, maxBytes = optimisticDocs, optimisticBytes
	}
	docs := &topK{f: f, query: f.query, maxBytes: int(min(cmp.Or(q.MaxBytes, maxBytes), maxBytes)-1)>>f.shrink + 1}
	docs.first = int(min(first, cmp.Or(uint64(q.MaxDocs), first), cmp.Or(q.Limit, first)))
	var root Operator = docs
	if q.Limit != 0 && (f.query.Update != nil || f.query.Fields != nil) {
		root = &lateProjection{docs}
	}
	if q.Skip > 0 && len(q.Cursor) == 0 {
		positions := &topK{f: f, query: f.query, maxBytes: skipBytes >> f.shrink, noBody: true}
		positions.query.Fields = nil
		s := &skip{Operator: root, docs: docs, positions: positions, left: q.Skip}
		if f.query.Sort != nil && f.query.Rank == nil && q.Limit != 0 && q.Limit <= scan.MaxKeys {
			s.page = docs.first
		}
		root = s
	}
	return root
}

// topK returns the matching documents after the find's position, and advances it. Each batch takes
// one pass over the shard groups, which return only their first documents.
type topK struct {
	f               *findExecution
	query           scan.Query
	first, maxBytes int // of a batch
	noBody          bool
	skip            int // how many of the first documents the shards may leave out

	matches []scan.Match // of the last batch
	skipped int          // before them
	done    bool
}

func (o *topK) Next(ctx context.Context, out *Batch) error {
	out.Reset()
	if o.done {
		return nil
	}
	f, all := o.f, scan.Accumulator{First: o.first, MaxBytes: o.maxBytes}
	if err := f.gather(ctx, scan.Request{Span: scan.Span{NoBody: o.noBody}, Query: o.query, Skip: o.skip}, &all); err != nil {
		return err
	}
	o.skipped = all.Skipped
	if err := f.checkSortSize(&all); err != nil && !o.noBody {
		if f.learned && !f.access.Static { // the static plan may have the sort's order, and then no size limit
			f.access.Static = true
			return o.Next(ctx, out)
		}
		return err
	}
	more := all.Truncated || o.query.Sort != nil && all.Count > uint64(len(all.Matches))
	if f.query.Rules != nil && !f.fetching { // Truncated would tell whether hidden documents follow
		more = all.Full() || len(all.Matches)+all.Skipped >= all.First
	}
	o.emit(out, all.Sorted(), more)
	return nil
}

func (o *topK) emit(out *Batch, matches []scan.Match, more bool) {
	out.Docs = slices.Grow(out.Docs[:0], len(matches))
	for i := range matches {
		out.Docs = append(out.Docs, matches[i].Doc)
	}
	if len(matches) > 0 {
		o.f.past = matches[len(matches)-1].Position
	}
	o.matches, o.f.more, o.done = matches, more, !more
}

func (o *topK) Close() { o.matches, o.done = nil, true }

type sortsItselfKey struct{}

// SortsItself marks the finds of a caller that can sort at the gateway. If the shards have no index for a
// sort and find more than one response holds, such a find fails at once with CodeQueryTooLarge. Otherwise
// it would read the whole collection for its first page.
func SortsItself(ctx context.Context) context.Context {
	return context.WithValue(ctx, sortsItselfKey{}, true)
}

// errSortItself is that failure. It is no failure of the caller's query.
var errSortItself = api.Refuse(api.CodeQueryTooLarge, "the sort has more than one page")

// leavesSort reports whether a pass that has to continue with the open cursors ends with errSortItself.
func (f *findExecution) leavesSort(ctx context.Context, q *scan.Request, all *scan.Accumulator, open []*shardCursor) bool {
	limit := f.want.Limit
	return q.Sort != nil && !q.Sort.OnlyNatural() && q.Rank == nil && !q.NoBody && !f.fetching && len(f.want.Cursor) == 0 && all.Size >= all.MaxBytes && (limit == 0 || limit > 2*uint64(len(all.Matches))) &&
		slices.ContainsFunc(open, func(c *shardCursor) bool { return c.result != nil && !c.result.Plan.Ordered }) && ctx.Value(sortsItselfKey{}) != nil
}

// checkSortSize estimates the size of a sort from its first batch.
func (f *findExecution) checkSortSize(all *scan.Accumulator) error {
	if f.query.Sort == nil || f.query.Sort.OnlyNatural() || len(f.want.Cursor) > 0 || len(all.Matches) == 0 {
		return nil
	}
	wanted := min(all.Count, cmp.Or(f.want.Limit, all.Count))
	if bytes := wanted * uint64(all.Size/len(all.Matches)); bytes > maxSorted {
		return api.Refuse(api.CodeQueryTooLarge, "%s: the sort is of %d documents with about %d MiB, at most %d MiB can be sorted (give a limit, a narrower filter, or a projection of fewer fields)",
			f.want.Collection, wanted, bytes>>20, maxSorted>>20)
	}
	return nil
}

// skip advances the find's position before its input starts. The shards return only positions for that.
// For a short sorted page they return its positions too, and the input fetches just those documents.
type skip struct {
	Operator        // the input: docs, or an operator above it
	docs, positions *topK
	left            uint64
	page            int // how many positions to request after the skipped ones
}

func (o *skip) Next(ctx context.Context, out *Batch) error {
	f, p := o.docs.f, o.positions
	for o.left > 0 && !p.done {
		n := int(min(o.left, uint64(scan.MaxFirst-o.page)))
		p.first, p.skip = n+o.page, n-1 // the last skipped one becomes the find's position
		if err := p.Next(ctx, out); err != nil {
			return err
		}
		o.left -= uint64(p.skipped)
		if o.left < uint64(len(p.matches)) {
			f.past = p.matches[o.left-1].Position
			page := p.matches[o.left:]
			o.left = 0
			return o.fetch(ctx, page, out)
		}
		o.left -= uint64(len(p.matches))
	}
	if p.done && !f.more {
		out.Reset()
		return nil
	}
	return o.Operator.Next(ctx, out)
}

// fetch runs the input on the documents at some positions, which it looks up by ID.
func (o *skip) fetch(ctx context.Context, page []scan.Match, out *Batch) error {
	f, all := o.docs.f, o.docs.f.ids
	f.ids = make([]string, 0, len(page))
	for i := range page {
		if !f.isOwn(page[i].ID) {
			f.ids = append(f.ids, page[i].ID)
		}
	}
	slices.Sort(f.ids)
	f.groups, f.fetching, o.docs.first = f.holders(), true, len(page)
	err := o.Operator.Next(ctx, out)
	f.ids, f.fetching, f.more = all, false, f.more || !o.positions.done
	f.groups, o.docs.done = f.holders(), !f.more
	return err
}

// lateProjection handles a projection or update that fails at a shard. With a limit, the document
// may not belong to the result, so the gateway fetches the stored documents and projects those.
type lateProjection struct{ *topK }

func (o lateProjection) Next(ctx context.Context, out *Batch) error {
	var e *api.Error
	if err := o.topK.Next(ctx, out); !errors.As(err, &e) || e == errSortItself || router.IsTransient(e.Code) || ctx.Err() != nil {
		return err
	}
	o.query.Update, o.query.Fields = nil, nil
	err := o.topK.Next(ctx, out)
	o.query = o.f.query
	if err != nil {
		return err
	}
	n := 0
	for size := 0; n < len(o.matches) && size < o.maxBytes; n++ {
		if err := o.query.Project(ctx, &o.matches[n].Doc, o.f.access.Bare); err != nil {
			return o.f.inCollection(err)
		}
		size += o.matches[n].Size()
	}
	o.emit(out, o.matches[:n], o.f.more || n < len(o.matches))
	return nil
}

// aggregate merges the shards' partial aggregates into one batch: a count, distinct values or
// groups. Groups that are wanted in parts stay unmerged.
type aggregate struct {
	f    *findExecution
	done bool
}

func (o *aggregate) Next(ctx context.Context, out *Batch) error {
	out.Reset()
	if o.done {
		return nil
	}
	o.done = true
	f := o.f
	var all scan.Accumulator
	if f.want.Want == api.WantGroups {
		all.Groups = f.query.Grouping.Begin()
	}
	if err := f.gather(ctx, scan.Request{Query: f.query}, &all); err != nil {
		return err
	}
	out.Docs = all.AppendValues(out.Docs)
	out.appendBodies(all.Partial...)
	if f.want.Want == api.WantCount {
		out.appendBodies(doc.AppendInt(nil, int64(all.Count)))
	}
	for i, size := 0, 0; all.Groups != nil && i < all.Groups.Len(); i++ {
		out.appendBodies(all.Groups.Result(i))
		size += len(out.Docs[i].Body)
		if size > 2*scan.MaxAggregated {
			return f.groupsTooLarge("the groups", 2*scan.MaxAggregated)
		}
	}
	// The order of groups follows from the plan, which a policy withholds and the planner may learn to change.
	if all.Groups != nil && (hides(f.rules) || len(f.access.Indexes) > 0 && !f.query.Planned().All()) {
		slices.SortFunc(out.Docs, func(a, b api.Document) int { return bytes.Compare(a.Body, b.Body) })
	}
	return nil
}

func (o *aggregate) Close() { o.done = true }

// partialGroups returns unmerged groups. There may be as many as documents, so a batch covers only
// some partitions. The key of the find's position is the first partition that is left.
type partialGroups struct{ f *findExecution }

type sinkKey struct{}

// WithSink offers a sink to a find that wants groups in parts. The Count of its page is the documents that went there.
func WithSink(ctx context.Context, sink *scan.Sink) context.Context {
	return context.WithValue(ctx, sinkKey{}, sink)
}

func (o *partialGroups) Next(ctx context.Context, out *Batch) error {
	out.Reset()
	f := o.f
	if f.access.RequireIndex || f.access.Hint != "" {
		return api.Refuse(api.CodeQueryTooLarge, "%s: groups in parts are made without an index, and the query demands one", f.want.Collection)
	}
	f.access.Indexes = nil // an index is not divided by partition, so every batch would read all of it
	next, _ := binary.Uvarint(f.past.Key)
	f.past = scan.Position{}
	groups, end := f.groups, uint64(len(f.view.Owners))
	defer func() { f.groups = groups }()
	var all scan.Accumulator
	maxBytes := int(cmp.Or(f.want.MaxBytes, partialBytes))
	sink, _ := ctx.Value(sinkKey{}).(*scan.Sink)
	if sink != nil {
		f.refreshResolved(ctx)
	}
	for step := uint64(1); next < end && all.Size < maxBytes && all.Sunk < sunkDocs; {
		to := end // a lookup by IDs is small
		if f.ids == nil {
			to = min(next+step, end)
			inBatch := func(p placement.PartitionID) bool { return uint64(p) >= next && uint64(p) < to }
			f.groups = onlyPartitions(groups, inBatch)
		}
		before := all
		err := f.gather(ctx, scan.Request{Query: f.query, Sink: sink}, &all)
		if e, ok := errors.AsType[*api.Error](err); ok && e.Code == api.CodeQueryTooLarge && f.ids == nil && (to > next+1 || before.Size > 0) {
			// The documents may be in few partitions. Read them one by one, and leave the rest for the next batch.
			all, step = before, 1
			if to == next+1 {
				break
			}
			continue
		}
		if err != nil {
			return err
		}
		next = to
		if all.Size < maxBytes/4 {
			step *= 2
		}
	}
	out.appendBodies(all.Partial...)
	f.sunk = all.Sunk
	f.past.Key, f.more = binary.AppendUvarint(nil, next), next < end
	return nil
}

func (o *partialGroups) Close() {}
