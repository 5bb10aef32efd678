package engine

import (
	"cmp"
	"context"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/headroom"
	"github.com/impossibledb/idb/fsm/query"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/engine/auth"
	"github.com/impossibledb/idb/router/engine/exec"
	"github.com/impossibledb/idb/router/engine/pipeline"
	"github.com/impossibledb/idb/router/running"
)

// The native protocol has no cursor for a pipeline or a view. One response has all results, in several parts.
const (
	partBytes = 256 << 10
	// maxResults is how many bytes one response has at most: a client holds all of it.
	maxResults = 64 << 20
)

// Aggregate runs a pipeline. Parts but the last go to send; the last is returned.
func (s *Session) Aggregate(ctx context.Context, req *api.AggregateRequest, send router.Send) (*api.AggregatePage, *api.Error) {
	return s.aggregate(ctx, req, new(Query), send)
}

// aggregate is Aggregate with a query that may belong to a transaction.
func (s *Session) aggregate(
	ctx context.Context, req *api.AggregateRequest, q *Query, send router.Send,
) (*api.AggregatePage, *api.Error) {
	return run(ctx, s, api.KindAggregate, req, func(ctx context.Context, req *api.AggregateRequest) (*api.AggregatePage, *api.Error) {
		q.Pipeline = req.Pipeline
		q.Collection, q.Let, q.Collation, q.Foreign, q.AtTime, q.Explain = req.Collection, req.Let, req.Collation, req.Foreign, req.AtTime, req.Explain
		q.MaxCost, q.PlanOnly = req.MaxCost, req.PlanOnly
		last := &api.AggregatePage{Results: pipeline.Array(nil)}
		e := s.listed(ctx, q, "aggregate", func() string { return query.ShapeOfPipeline(req.Pipeline) }, func(ctx context.Context) error {
			if len(q.Pipeline) == 0 {
				return mongoError(14, "a pipeline is an array of stages")
			}
			if req.PlanOnly && (!req.Explain || req.Job != "") {
				return mongoError(2, "PlanOnly requires Explain, and a pipeline without $out or $merge")
			}
			// The reads are those of a delegate, so that a denial is audited once, as the pipeline's.
			if ctx = s.e.Auth.WithUser(ctx, s.caller); req.Job != "" {
				return s.e.SessionOf(ctx).runJob(ctx, q, req, last)
			}
			cur, err := s.e.SessionOf(ctx).Query(ctx, q)
			if err != nil {
				return err
			}
			cur.owner = s.caller
			defer cur.Close()
			if r, ok := q.reader.(*clientTxReader); ok {
				last.Missing = r.missing(cur.Reads())
			}
			if len(last.Missing) > 0 {
				return nil
			}
			page := func(part []api.Document) *api.AggregatePage { return &api.AggregatePage{Results: bodies(part)} }
			admit := func(part []api.Document) (err error) { // a stage may have made a document large
				for i := 0; i < len(part) && err == nil; i++ {
					err = headroom.Await(ctx, len(part[i].Body))
				}
				return err
			}
			part, err := cur.sendParts(ctx, func(part []api.Document) error {
				if err := admit(part); err != nil {
					return err
				}
				return send(page(part))
			})
			if err == nil {
				err = admit(part)
			}
			last = page(part)
			last.Time, last.Stages = cur.Time(), cur.Explain().Stages
			return err
		})
		return last, e
	})
}

// runJob runs a pipeline that writes, from where earlier attempts have left it.
func (s *Session) runJob(ctx context.Context, q *Query, req *api.AggregateRequest, last *api.AggregatePage) error {
	// A node of an earlier version would reject the next attempt, and the client would take the job for not done.
	if v := s.e.Opts.Placement.View(); v.ClusterID != "" && v.Level < placement.Level3 {
		return api.Refuse(api.CodeUnsupported, "$out and $merge require cluster level %d (upgrade all nodes, then run idb cluster finalize)", placement.Level3)
	}
	var cur *Cursor
	who, _ := auth.UserOf(ctx)
	at, e := s.e.pipelineJobs.Run(ctx, s.Database(), who.User, req, func(w pipeline.Writer, at uint64, now time.Time) (_ pipeline.Results, err error) {
		q.Writer, q.AtTime, q.Now = w, at, now
		if cur, err = s.Query(ctx, q); err == nil && !cur.writes {
			cur.Close()
			err = errJobName
		}
		return cur, err
	})
	if e != nil {
		return e
	}
	if last.Time = at; cur != nil {
		last.Stages = cur.Explain().Stages
	}
	return nil
}

// Without a job, a request that is sent again would write twice.
var errJobName = mongoError(2, "a pipeline that ends with $out or $merge has the name of a job, and no other pipeline has one")

// readsView reports whether a request of a principal that may run pipelines names a view. It then needs the
// permissions on the view's sources, which the reads check.
func (s *Session) readsView(ctx context.Context, name string) bool {
	if _, ok := s.e.Opts.Placement.View().Collection(name); ok || s.e.Auth.Authorize(s.caller, api.KindAggregate, &api.AggregateRequest{}) != nil {
		return false
	}
	view, _ := s.IsView(ctx, name) // after an error the request itself says what is wrong
	return view
}

// findInView serves a find on a view.
func (s *Session) findInView(ctx context.Context, req *api.FindRequest, send router.Send) (*api.FindPage, *api.Error) {
	q := &Query{FindRequest: *req}
	var last *api.FindPage
	e := s.listed(ctx, q, "find", func() string { return query.Shape(req.Filter) }, func(ctx context.Context) error {
		cur, err := s.Query(ctx, q)
		if err != nil {
			return err
		}
		defer cur.Close()
		last = &api.FindPage{Shown: len(req.Fields) > 0}
		var values []api.Document
		take := func(part []api.Document) (err error) {
			if req.Want != api.WantDocuments {
				values = append(values, part...)
				return nil
			}
			for i := 0; i < len(part) && !last.Shown && err == nil; i++ {
				if part[i].ID, part[i].Body, err = doc.SplitForeign(part[i].Body); err != nil {
					err = mongoError(2, "%s: the _id of a result is no document ID (read the view by a pipeline): %v", req.Collection, err)
				}
			}
			if err == nil && len(last.Docs) > 0 {
				err = send(last)
			}
			last = &api.FindPage{Shown: last.Shown, Docs: part}
			return err
		}
		part, err := cur.sendParts(ctx, take)
		if err != nil {
			return err
		}
		err = take(part)
		switch last.Time, last.Uses = cur.Time(), cur.Explain().Uses; req.Want {
		case api.WantCount:
			n, _ := doc.Raw(values[0].Body).Int()
			last.Count = uint64(n)
		case api.WantDistinct:
			last.Values = values[0].Body
		case api.WantGroups:
			last.Values = bodies(values)
		}
		return err
	})
	return last, e
}

// listed runs a query of the native protocol in the list of running queries, after checking its bytes.
func (s *Session) listed(ctx context.Context, q *Query, what string, shape func() string, do func(context.Context) error) *api.Error {
	form := doc.Limits{Form: doc.Form2, MaxBytes: doc.Form2.MaxBytes(), MaxDepth: doc.Form2.MaxDepth()}
	for _, raw := range [][]byte{q.Pipeline, q.Let, q.Collation, q.Filter, q.Sort, q.Fields, q.Group} {
		if len(raw) == 0 {
			continue
		}
		if err := doc.Check(raw, form); err != nil {
			return mongoError(9, "%s: the query or one of its options is no canonical value: %v", cmp.Or(q.Collection, "the pipeline"), err)
		}
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	q.Run = s.e.Opts.Running.Begin(running.Info{Client: auth.NameOf(s.caller), Collection: q.Collection, What: what, Shape: shape}, cancel)
	defer q.Run.End()
	switch err := do(ctx); {
	case err == nil:
		return nil
	case q.Run.Ended():
		return exec.Canceled(q.Run)
	default:
		return pipeline.APIError(ctx, q.Collection, err)
	}
}

// sendParts reads the cursor to its end. Parts but the last go to send; the last is returned.
func (c *Cursor) sendParts(ctx context.Context, send func([]api.Document) error) ([]api.Document, error) {
	results, lookups := pipeline.Batches(c, partBytes), new(exec.LookupLog)
	ctx = lookups.With(ctx)
	var last []api.Document
	for total := 0; ; {
		var next exec.Batch
		if err := results.Next(ctx, &next); err != nil || len(next.Docs) == 0 {
			return last, err
		}
		c.query.Run.Gave(len(next.Docs))
		for i := range next.Docs {
			total += len(next.Docs[i].Body)
		}
		if total > maxResults {
			return nil, &query.Error{Code: api.CodeQueryTooLarge, Mongo: 10334, Text: "the results have more than 64 MiB (add a $limit, or show fewer fields)"}
		}
		if last != nil {
			if err := send(last); err != nil {
				return nil, err
			}
			if e := c.session.e.Reads.CheckLookups(ctx, lookups); e != nil { // the client may have taken long
				return nil, e
			}
		}
		last = next.Docs
	}
}

// bodies returns the array of the documents' bodies.
func bodies(docs []api.Document) doc.Raw {
	all := doc.AppendArrayHead(nil, len(docs))
	for i := range docs {
		all = append(all, docs[i].Body...)
	}
	return all
}
