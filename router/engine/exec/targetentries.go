package exec

import (
	"bytes"
	"context"
	"slices"
	"strings"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/fsm/query"
	"github.com/impossibledb/idb/fsm/scan"
	"github.com/impossibledb/idb/fsm/unique"
	"github.com/impossibledb/idb/router"
)

// entry is an entry by value.
type entry struct {
	holder  string // the ID of its document
	rest    []byte // the keys of a global index's other fields
	isApart bool   // the document has arrays in those
}

// foundEntries is the result of one read of entries.
type foundEntries struct {
	entries []entry
	apart   []entry
	unread  []entry // the last one of each span that has more
}

// entrySpan is the part of a global index that a cursor reads.
type entrySpan struct {
	unique.Span
	reverse *scan.Query // reads it backward; nil: it is read forward
	buckets int         // that share the limit of an unordered read
}

// restrict makes a request read the span.
func (s *entrySpan) restrict(q *scan.Request) {
	q.In.Prefix = s.Prefix
	if s.buckets > 1 {
		const spare = 16 // buckets differ in size
		q.First = min(q.First, 2*q.First/s.buckets+spare)
	}
	if s.reverse != nil {
		q.Query = *s.reverse
		return
	}
	q.After, q.Until = s.After, scan.Position{ID: s.Until}
}

// hasMore reports whether a result may lack entries of the span.
func (s *entrySpan) hasMore(res *scan.Result) bool {
	if s.reverse != nil {
		return res.More || res.Plan.Truncated
	}
	return res.More && res.After < s.Until
}

// backward returns the query that reads a span from its end.
func backward(s unique.Span) (q *scan.Query, err error) {
	filter, err := doc.Form2.Marshal(doc.Ordered{{Name: doc.FieldID, Value: doc.Ordered{{Name: "$gt", Value: s.After}, {Name: "$lt", Value: s.Until}}}})
	if err != nil {
		return nil, err
	}
	q = new(scan.Query)
	if q.Filter, err = query.ParseFilter(filter, query.Options{}); err != nil {
		return nil, err
	}
	q.Sort, err = query.ParseSort(byIDDescending, query.Options{})
	return q, err
}

// spans returns where a global index has the entries of the find.
func (t *target) spans() (all []entrySpan, err error) {
	for _, v := range t.lookup.Values {
		scalars, arrays := unique.SpanOf(t.index, v.First, v.Rest), unique.ArraysOf(t.index, v.First)
		isReverse := t.isOrdered() && t.lookup.Reverse
		if t.isOrdered() && !isReverse && v.Rest == nil { // the limit must not cut off the entries at the end
			scalars.Until = arrays.After
		}
		readsArrays := t.index.GlobalAt != 0 && len(t.index.Spec.Fields) > 1 && scalars.Until < arrays.Until
		buckets := t.index.SpreadOf(unique.ValueOf(scalars.Prefix)).Buckets
		for bucket := range buckets {
			span := entrySpan{Span: scalars.InBucket(bucket)}
			if !t.isOrdered() {
				span.buckets = int(buckets)
			}
			if isReverse {
				if span.reverse, err = backward(span.Span); err != nil {
					return nil, err
				}
			}
			all = append(all, span)
			if readsArrays {
				all = append(all, entrySpan{Span: arrays.InBucket(bucket)})
			}
		}
	}
	return all, nil
}

// openEntries returns a find on the entries, and its cursors.
func (t *target) openEntries() (*findExecution, []*shardCursor, error) {
	f := t.f
	of := &findExecution{want: &api.FindRequest{Collection: f.want.Collection}, optimistic: f.optimistic}
	of.r, of.view, of.coll = f.r, f.view, router.EntriesOfIndex(f.coll, t.index.ID)
	of.req = new(api.ScanRequest)
	var cursors []*shardCursor
	if t.keys != nil {
		for _, key := range t.keys {
			of.ids = append(of.ids, unique.EntryOf(key))
		}
		slices.Sort(of.ids)
		of.groups = of.holders()
		for _, p := range of.groups {
			cursors = append(cursors, &shardCursor{part: p})
		}
		return of, cursors, nil
	}
	spans, err := t.spans()
	for i := range spans {
		of.req.Prefix = spans[i].Prefix
		p := of.holders()[0]
		of.groups = append(of.groups, p)
		cursors = append(cursors, &shardCursor{part: p, span: &spans[i]})
	}
	return of, cursors, err
}

// readEntries reads up to n entries of each span. Whatever goes wrong, the local indexes can still serve the find.
func (t *target) readEntries(ctx context.Context, n int) (*foundEntries, error) {
	f := t.f
	of, cursors, err := t.openEntries()
	if err != nil {
		return nil, errUntargeted
	}
	q := &scan.Request{First: n, Span: scan.Span{At: f.from.time}}
	if q.Filter, err = query.ParseFilter(nil, query.Options{}); err != nil {
		return nil, errUntargeted
	}
	reads := f.optimistic.len()
	if err := of.readRound(ctx, 0, q, new(scan.Accumulator), cursors); err != nil {
		return nil, errUntargeted
	}
	if mutant.On(mutant.GlobalLookedOnce) {
		f.optimistic.truncate(reads)
	}
	t.cursors = cursors
	found := new(foundEntries)
	for _, c := range cursors {
		t.contact(c.group)
		if c.err != nil || c.result != nil && !found.add(c) {
			return nil, errUntargeted
		}
		if c.result != nil {
			f.cost.Keys += c.result.Rows
			f.spent += c.result.Plan.Spent
		}
	}
	return found, nil
}

// add adds the result of a cursor, and reports whether that tells where the documents are.
func (found *foundEntries) add(c *shardCursor) bool {
	var last entry
	for _, m := range c.result.Sorted() {
		holder, ok := unique.Holder(m.Doc.Body)
		if !ok {
			return false
		}
		last = entry{holder: holder}
		if c.span != nil {
			rest, isScalar := unique.RestOf(m.ID)
			last.rest, last.isApart = rest, !isScalar
		}
		if last.isApart {
			found.apart = append(found.apart, last)
		} else {
			found.entries = append(found.entries, last)
		}
	}
	if c.span == nil {
		return !c.result.More
	}
	if c.span.hasMore(c.result) {
		found.unread = append(found.unread, last)
		return last.holder != ""
	}
	return true
}

// compare orders the entries of an ordered lookup.
func (t *target) compare(a, b entry) int {
	if t.lookup.Reverse {
		return bytes.Compare(b.rest, a.rest)
	}
	return bytes.Compare(a.rest, b.rest)
}

// inOrderOfIDs returns one entry for each document that the find has not passed.
func (f *findExecution) inOrderOfIDs(all []entry) []entry {
	if f.query.Sort == nil {
		all = slices.DeleteFunc(all, func(e entry) bool { return e.holder <= f.past.ID })
	}
	slices.SortFunc(all, func(a, b entry) int { return strings.Compare(a.holder, b.holder) })
	return slices.CompactFunc(all, func(a, b entry) bool { return a.holder == b.holder })
}

func holdersOf(all []entry) []string {
	ids := make([]string, len(all))
	for i := range all {
		ids[i] = all[i].holder
	}
	return ids
}

// searches returns the ranges of entries that a transaction depends on, once it has read them at a timestamp.
func (t *target) searches(at uint64) (all []api.TxnSearch) {
	f := t.f
	add := func(from, to string) {
		all = append(all, api.TxnSearch{
			Index: uint32(unique.IndexEntries(t.index.ID)), Partition: uint32(unique.Partition(f.coll.Hash(), from, f.view.Partitions())),
			From: []byte(from), To: []byte(to), At: at, Traits: t.index.Spreads,
		})
	}
	for _, key := range t.keys {
		add(unique.EntryOf(key), unique.EntryOf(key))
	}
	for _, c := range t.cursors {
		switch s := c.span; {
		case s == nil:
		case !s.hasMore(c.result):
			add(s.After, s.Until)
		case s.reverse != nil:
			add(c.result.Last().ID, s.Until)
		default:
			add(s.After, c.result.Last().ID)
		}
	}
	return all
}
