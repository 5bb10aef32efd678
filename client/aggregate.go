package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"strconv"
	"strings"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/client/route"
)

// Aggregate runs a pipeline of MongoDB's stages over the collection, as of one instant:
//
//	perCountry := []client.D{
//		{"$group": client.D{"_id": "$country", "n": client.D{"$count": client.D{}}}},
//		{"$sort": client.D{"n": -1}},
//	}
//	for r, err := range cities.Aggregate(ctx, perCountry) { … }
//
// A Go map has no order, and its keys are sent alphabetically. A $sort or sortBy with several fields
// therefore needs a doc.Ordered; a map there logs a warning.
//
//	{"$sort": doc.Ordered{{Name: "n", Value: -1}, {Name: "_id", Value: 1}}}
//
// The pipeline is a slice of documents, a Raw or a json.RawMessage. docs/aggregation.md has
// the stages. The results are in memory when the first one comes; they may have 64 MiB.
// Options: Let, Collation, Foreign, AtTime, StagesTo, PlanOnly, MaxCost (for each read), NoWrites, Job.
//
// A pipeline that ends with $out or $merge gives no results, and runs when the iteration begins.
// It writes each result once, also if a node is lost meanwhile.
func (c *Collection) Aggregate(ctx context.Context, pipeline any, opts ...ReadOption) iter.Seq2[Raw, error] {
	return pipelineResults(func() ([]Raw, error) { return c.aggregate(ctx, pipeline, opts) })
}

// pipelineResults runs a pipeline when the iteration begins, and yields the elements of its pages.
func pipelineResults(run func() ([]Raw, error)) iter.Seq2[Raw, error] {
	return func(yield func(Raw, error) bool) {
		pages, err := run()
		if err != nil {
			yield(nil, err)
			return
		}
		for _, page := range pages {
			for it := page.Iter(); it.Next(); {
				if !yield(it.Value(), nil) {
					return
				}
			}
		}
	}
}

// Aggregate runs a pipeline and decodes its results; see Collection.Aggregate.
func Aggregate[T any](ctx context.Context, c *Collection, pipeline any, opts ...ReadOption) iter.Seq2[T, error] {
	return func(yield func(T, error) bool) {
		for raw, err := range c.Aggregate(ctx, pipeline, opts...) {
			var v T
			if err == nil {
				if err = raw.Decode(&v); err != nil {
					err = refused(api.CodeBadDocument, "aggregate", c.name, "", "%v", err).causedBy(err)
				}
			}
			if !yield(v, err) || err != nil {
				return
			}
		}
	}
}

// aggregation encodes a pipeline with its options.
func (c *Collection) aggregation(pipeline any, r *reading) (*aggregation, error) {
	x := &aggregation{req: api.AggregateRequest{Collection: c.name, Foreign: r.foreign, AtTime: r.atTime, Explain: r.indexes.stages != nil}}
	for _, part := range []struct {
		name string
		v    any
		to   *[]byte
	}{{"pipeline", pipeline, &x.req.Pipeline}, {"variables", r.let, &x.req.Let}, {"collation", r.collation, &x.req.Collation}} {
		if part.v == nil {
			continue
		}
		raw, err := encode(part.v)
		if err != nil {
			return nil, refused(api.CodeBadQuery, "aggregate", c.name, "", "the %s: %v", part.name, err).causedBy(err)
		}
		c.db.checkSorts(part.v, raw)
		*part.to = raw
	}
	x.req.MaxCost, x.req.PlanOnly = uint64(r.indexes.maxCost.Microseconds()), r.indexes.planOnly && x.req.Explain
	return x, nil
}

func (c *Collection) aggregate(ctx context.Context, pipeline any, opts []ReadOption) ([]Raw, error) {
	r := readingOf(opts)
	x, err := c.aggregation(pipeline, &r)
	if err != nil {
		return nil, err
	}
	mode := route.Read
	if x.req.Job = r.job; r.noWrites || x.req.PlanOnly {
		x.req.Job = "" // the server runs a pipeline that writes only as a job
	} else if endsWithWrite(x.req.Pipeline) {
		mode, x.req.Job = route.Write, cmp.Or(r.job, NewID())
	}
	ctx, cancel := c.db.bound(ctx)
	defer cancel()
	if err := c.db.c.Do(ctx, api.KindAggregate, mode, x); err != nil {
		failure := ofFailure(err, "aggregate", c.name, "")
		if errors.Is(failure, ErrOutcomeUnknown) && !strings.Contains(failure.Error(), strconv.Quote(x.req.Job)) {
			return nil, fmt.Errorf("%w (run the same pipeline as job %q to resume)", failure, x.req.Job)
		}
		return nil, failure
	}
	if r.indexes.stages != nil {
		*r.indexes.stages = append(*r.indexes.stages, x.stages...)
	}
	return x.pages, nil
}

// Job names a pipeline that ends with $out or $merge. For a day, the same pipeline with the same name
// goes on where the last one has ended, and does nothing if that one was done. Without the option a
// pipeline gets a random name, which its errors tell.
func Job(name string) ReadOption { return ReadOption{kind: optJob, text: name} }

// NoWrites makes the server reject a pipeline that has $out or $merge, even if the user may write.
func NoWrites() ReadOption { return ReadOption{kind: optNoWrites} }

// endsWithWrite says that a pipeline ends with $out or $merge.
func endsWithWrite(pipeline Raw) bool {
	last, _ := doc.Element(pipeline, pipeline.Len()-1)
	_, out := doc.Field(last, "$out")
	_, merge := doc.Field(last, "$merge")
	return out || merge
}

// aggregation is the exchange of one pipeline.
type aggregation struct {
	req   api.AggregateRequest
	pages []Raw

	stages  []StageRun
	missing []string
	views   []byte
}

func (x *aggregation) Place(*route.View) (uint32, bool) { return 0, false }

func (x *aggregation) Append(dst []byte, _ uint64, _ bool) []byte { return x.req.AppendTo(dst) }

func (x *aggregation) Begin() { x.pages, x.stages = nil, nil }

func (x *aggregation) Part(body []byte) error {
	var page api.AggregatePage
	if err := api.Decode(body, &page); err != nil {
		return route.BadAnswer(err)
	}
	x.pages = append(x.pages, append(Raw(nil), page.Results...))
	x.stages = page.Stages
	x.missing = page.Missing
	x.views = page.Views
	return nil
}

func (x *aggregation) Read([]byte, bool) error { return nil }
