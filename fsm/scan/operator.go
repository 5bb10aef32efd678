package scan

import (
	"bytes"
	"context"

	"github.com/impossibledb/idb/client/api"
)

// row is the document that the operators are processing. Its body is valid during one push.
type row struct {
	api.Document
	matches bool   // an index entry has decided the filter; there may be no body
	element int    // the array element that the filter matched
	key     []byte // the sort key, which the next row overwrites
	hit     Hit    // of a ranked find
}

// operator consumes rows, and passes them on or adds them to the result.
type operator interface {
	push(ctx context.Context, r *row) error
}

// operators builds the chain that fills out.
func operators(q *Request, out *Accumulator) operator {
	var last operator
	switch {
	case q.Sink != nil:
		last = sinking{q.Sink, out}
	case q.Grouping != nil:
		out.Groups = q.Grouping.Begin()
		last = grouping{out}
	case q.Values != nil:
		last = &distinct{q, out}
	case q.Want == api.WantCount:
		last = count{out}
	case q.Sort != nil && (q.Rank == nil || !q.Rank.InOrder):
		last = &sortKey{q, &topK{q, out}}
	default:
		last = &topK{q, out}
	}
	if q.Rank != nil {
		last = &scorer{q, last}
	}
	return &filter{q, last}
}

type filter struct {
	q    *Request
	next operator
}

func (o *filter) push(ctx context.Context, r *row) error {
	if r.matches {
		return o.next.push(ctx, r)
	}
	ok, element, err := o.q.match(ctx, &r.Document)
	if err != nil {
		return failedOn(r.ID, "filter", err)
	}
	if !ok {
		return nil
	}
	r.element = element
	return o.next.push(ctx, r)
}

type count struct{ out *Accumulator }

func (o count) push(context.Context, *row) error {
	o.out.Count++
	return nil
}

type distinct struct {
	q   *Request
	out *Accumulator
}

func (o *distinct) push(_ context.Context, r *row) error {
	o.q.Values.Each(r.Body, MetaOf(&r.Document), o.out.addValue)
	return nil
}

// grouping computes partial groups, which the gateway merges.
type grouping struct{ out *Accumulator }

func (o grouping) push(ctx context.Context, r *row) error {
	if err := o.out.Groups.AddContext(ctx, bodyOf(&r.Document), MetaOf(&r.Document)); err != nil {
		return failedOn(r.ID, "group", err)
	}
	o.out.Count, o.out.Size = o.out.Count+1, o.out.Groups.Weight()
	if o.out.Size > 2*resultBytes {
		return api.Refuse(api.CodeQueryTooLarge, "%s: the groups have more than %d MiB (narrow the filter, or group by something coarser)", ShowID(r.ID), 2*resultBytes>>20)
	}
	return nil
}

// sortKey computes the sort key, and drops the rows that were skipped or returned before.
type sortKey struct {
	q    *Request
	next operator
}

func (o *sortKey) push(ctx context.Context, r *row) (err error) {
	if r.key, err = o.q.Sort.AppendKey(r.key[:0], bodyOf(&r.Document), MetaOf(&r.Document)); err != nil {
		return failedOn(r.ID, "sort", err)
	}
	if len(r.key) > maxSortKey {
		return api.Refuse(api.CodeQueryTooLarge, "%s: what it is sorted by has %d bytes, at most %d are possible (sort by something shorter)", ShowID(r.ID), len(r.key), maxSortKey)
	}
	if o.q.Past.Compare(Position{r.key, r.ID}) >= 0 {
		return nil
	}
	return o.next.push(ctx, r)
}

// topK keeps the first rows in the query's order. It projects or updates only the rows that it admits.
type topK struct {
	q   *Request
	out *Accumulator
}

func (o *topK) push(ctx context.Context, r *row) error {
	o.out.Count++
	at := Position{r.key, r.ID}
	if o.q.Until.ID != "" && at.Compare(o.q.Until) >= 0 || !o.out.admits(at) {
		return nil
	}
	if o.q.NoBody {
		r.Body, r.Meta = nil, nil
	} else if err := o.q.project(ctx, &r.Document, r.element, o.q.Access.Bare); err != nil {
		return err
	}
	at.Key = bytes.Clone(at.Key)
	o.out.add(Match{at, r.Document})
	return nil
}

// Project replaces the body of a matching document with its projection or its updated form.
func (q *Query) Project(ctx context.Context, d *api.Document, bare bool) error {
	_, element, err := q.Filter.MatchContext(ctx, d.Body, MetaOf(d))
	if err != nil {
		return err
	}
	return q.project(ctx, d, element, bare)
}

// project always leaves a body that the caller owns.
func (q *Query) project(ctx context.Context, d *api.Document, element int, bare bool) (err error) {
	switch {
	case q.Update != nil:
		body, changed, err := q.Update.ApplyContext(ctx, d.Body, MetaOf(d))
		if err != nil {
			return failedOn(d.ID, "update", err)
		}
		d.Body = nil
		if changed {
			d.Body = bytes.Clone(body)
		}
	case q.Fields != nil:
		if d.Body, err = q.Fields.ShowContext(ctx, nil, bodyOf(d), MetaOf(d), element); err != nil {
			return failedOn(d.ID, "projection", err)
		}
		if len(d.Body) > resultBytes {
			return api.Refuse(api.CodeDocumentTooLarge, "%s: the projection makes a document of more than %d MiB (show fewer fields)", ShowID(d.ID), resultBytes>>20)
		}
		if bare { // an index-only plan would not have them
			d.Version, d.CreatedAt, d.UpdatedAt = 0, 0, 0
		}
	default:
		d.Body = bytes.Clone(d.Body)
	}
	return nil
}
