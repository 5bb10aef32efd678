package client

import (
	"bytes"
	"context"
	"iter"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/route"
)

// Aggregate runs a pipeline as Collection.Aggregate does, at the transaction's timestamp and with its writes.
// The commit conflicts with any other write to a collection that the pipeline reads, and with a change of
// a view that it reads. It cannot have $out or $merge. Options: Let, Collation, Foreign, StagesTo, PlanOnly, MaxCost.
func (c *TxCollection) Aggregate(ctx context.Context, pipeline any, opts ...ReadOption) iter.Seq2[Raw, error] {
	return pipelineResults(func() ([]Raw, error) { return c.aggregate(ctx, pipeline, opts) })
}

func (c *TxCollection) aggregate(ctx context.Context, pipeline any, opts []ReadOption) ([]Raw, error) {
	r := readingOf(opts)
	encoded, err := c.tx.db.Collection(c.name).aggregation(pipeline, &r)
	switch {
	case err != nil:
		return nil, err
	case r.atTime != 0 || r.job != "":
		return nil, refused(api.CodeBadRequest, "aggregate", c.name, "", "a transaction has no AtTime and no Job")
	case endsWithWrite(encoded.req.Pipeline):
		return nil, refused(api.CodeBadQuery, "aggregate", c.name, "", "a transaction has no $out and no $merge")
	}
	// Only the server parses the pipeline, so its first response names the collections.
	x := &txAggregation{aggregation: encoded}
	for {
		x.req.AtTime = uint64(c.tx.Timestamp())
		if err := c.tx.db.backend().do(ctx, api.KindSessionAggregate, route.Read, x); err != nil {
			return nil, ofFailure(err, "aggregate", c.name, "")
		}
		if len(x.missing) == 0 {
			break
		}
		for _, name := range x.missing {
			own, err := c.tx.readWhole(ctx, name)
			if err != nil {
				return nil, err
			}
			x.sources = append(x.sources, api.PipelineSource{Collection: name, Own: own})
		}
	}
	c.tx.noteViews(x.aggregation)
	if r.indexes.stages != nil {
		*r.indexes.stages = append(*r.indexes.stages, x.stages...)
	}
	return x.pages, nil
}

// viewRead is a pipeline that has read views, with the digest of their definitions.
type viewRead struct {
	req      api.AggregateRequest
	digest   []byte
	previous *viewRead
}

func (tx *Tx) noteViews(x *aggregation) {
	for read := tx.views; read != nil; read = read.previous {
		if bytes.Equal(read.digest, x.views) {
			return
		}
	}
	if len(x.views) > 0 {
		tx.views = &viewRead{x.req, x.views, tx.views}
	}
}

// validateViews returns a conflict if a view that a pipeline has read has changed. It checks each only once, so that
// a repeated Commit reports the outcome of the first. Without sources, the server only parses the pipeline.
func (tx *Tx) validateViews(ctx context.Context) error {
	for ; tx.views != nil; tx.views = tx.views.previous {
		x := &txAggregation{aggregation: &aggregation{req: tx.views.req}}
		if err := tx.db.backend().do(ctx, api.KindSessionAggregate, route.Read, x); err != nil {
			return refused(api.CodeTxnAborted, "commit", x.req.Collection, "", "a view could not be validated (run the transaction again): %v", err)
		}
		if !bytes.Equal(x.views, tx.views.digest) {
			return refused(api.CodeTxnConflict, "commit", x.req.Collection, "", "a view was redefined or dropped (run the transaction again)")
		}
	}
	return nil
}

// wantOwnWrites marks the query of readWhole for the backend. It is never sent.
const wantOwnWrites api.Want = 255

// readWhole adds a whole collection to the read set, and returns the transaction's writes to it.
func (tx *Tx) readWhole(ctx context.Context, name string) ([]api.Document, error) {
	page, err := tx.s.Query(ctx, api.FindRequest{Collection: name, Want: wantOwnWrites})
	if e, ok := asError(err); ok && e.Code == api.CodeCollectionNotFound {
		return nil, tx.s.CreateWritten(ctx, name)
	}
	return page.Docs, err
}

// ownWrites serves readWhole. A count of one document fixes the read timestamp. The page is Ranked and names no
// documents, so the transaction depends on the whole range of IDs.
func (b *backend) ownWrites(ctx context.Context, req *api.FindRequest) (api.FindPage, error) {
	count := *req
	count.Want, count.Limit, count.Own = api.WantCount, 1, nil
	page, err := b.Find(ctx, &count)
	return api.FindPage{Docs: req.Own, Time: page.Time, Narrow: req.Narrow, Ranked: true}, err
}

// txAggregation is the exchange of a pipeline in a transaction.
type txAggregation struct {
	*aggregation
	sources []api.PipelineSource
}

func (x *txAggregation) Append(dst []byte, _ uint64, _ bool) []byte {
	return api.Append(dst, &api.SessionAggregateRequest{Query: x.req, Sources: x.sources})
}
