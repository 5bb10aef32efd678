package pipeline

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/query"
	"github.com/impossibledb/idb/router/auth"
	"github.com/impossibledb/idb/router/running"
	"github.com/impossibledb/idb/txn/hlc"
)

// Service serves api.KindAggregate.
type Service struct {
	// Connect gives the client of the user that a context names, and the node's own if it names none.
	Connect func(context.Context) (*client.DB, error)
	Clock   *hlc.Clock
	Budget  *Budget
	Dir     string

	cleaned atomic.Int64 // when old records of jobs were deleted last, in Unix seconds
}

const (
	pageBytes = 256 << 10
	// maxResults is how many bytes one answer has at most: a client holds all of it.
	maxResults = 64 << 20
)

// Serve runs a pipeline. Pages but the last go to send; the last is returned.
func (s *Service) Serve(ctx context.Context, run *running.Query, req *api.AggregateRequest, send func(api.Message) error) (*api.AggregatePage, *api.Error) {
	if req.Job != "" {
		return s.serveJob(ctx, run, req, send)
	}
	page, err := s.run(ctx, req, s.storeOf(run, req), s.Clock.Now().Time(), nil, send)
	if err != nil {
		return nil, refusalOf(ctx, req, err)
	}
	return page, nil
}

// serveJob runs a pipeline that writes, from where earlier attempts have left it.
func (s *Service) serveJob(ctx context.Context, run *running.Query, req *api.AggregateRequest, send func(api.Message) error) (*api.AggregatePage, *api.Error) {
	if err := s.prepareJobs(ctx); err != nil {
		return nil, refusalOf(ctx, req, err)
	}
	who, _ := auth.UserOf(ctx)
	for overtaken := false; ; overtaken = true {
		j := &job{ClientStore: s.storeOf(run, req), name: req.Job, id: jobID(who.User, req.Job)}
		j.record = jobRecord{Request: requestHash(req), Now: s.Clock.Now().Time()}
		err := j.resume(ctx)
		page := &api.AggregatePage{Results: doc.AppendArrayHead(nil, 0), Time: uint64(j.At)}
		if err == nil && !j.record.Done {
			page, err = s.run(ctx, req, j.ClientStore, j.record.Now, j, send)
		}
		switch {
		case err == nil:
			return page, nil
		case !errors.Is(err, errOvertaken):
			return nil, j.partly(refusalOf(ctx, req, err), overtaken)
		}
	}
}

// refusalOf words an error of a pipeline.
func refusalOf(ctx context.Context, req *api.AggregateRequest, err error) *api.Error {
	var bad *query.Error
	var refusal *client.Error
	var unsent *api.Error // by send
	subject := req.Collection
	if subject == "" {
		subject = "the pipeline"
	}
	switch {
	case errors.As(err, &bad):
		e := api.Refuse(bad.Code, "%s: %v", subject, bad)
		e.Mongo = uint32(max(bad.Mongo, 0))
		return e
	case errors.As(err, &refusal):
		e := api.Refuse(refusal.Code, "%v", refusal)
		e.Mongo = uint32(max(refusal.Mongo, 0))
		return e
	case errors.As(err, &unsent):
		return unsent
	case ctx.Err() != nil:
		return api.Refuse(api.CodeTimeout, "%s: the pipeline was not done in time (give it more, or filter earlier)", subject)
	}
	return api.Refuse(api.CodeInternal, "%s: %v", subject, err)
}

func (s *Service) storeOf(run *running.Query, req *api.AggregateRequest) *ClientStore {
	return &ClientStore{Connect: s.Connect, Foreign: req.Foreign, Run: run, At: client.Timestamp(req.AtTime)}
}

// run runs the pipeline once. j is the job that writes through the store; nil: the request names none.
func (s *Service) run(ctx context.Context, req *api.AggregateRequest, store *ClientStore, now time.Time, j *job, send func(api.Message) error) (*api.AggregatePage, error) {
	form := doc.Limits{Form: doc.Form2, MaxBytes: doc.Form2.MaxBytes(), MaxDepth: doc.Form2.MaxDepth()}
	for _, raw := range [][]byte{req.Pipeline, req.Let, req.Collation} {
		if len(raw) == 0 {
			continue
		}
		if err := doc.Check(raw, form); err != nil {
			return nil, bad(9, "the pipeline or one of its options is no canonical value: %v", err)
		}
	}
	options := query.Options{Now: now, Foreign: req.Foreign}
	if req.Foreign {
		store.Options = append(store.Options, client.Foreign())
	}
	if len(req.Let) > 0 {
		options.Let = req.Let
	}
	if len(req.Collation) > 0 {
		options.Collation = req.Collation
		store.Options = append(store.Options, client.Collation(options.Collation))
	}
	env := &Env{Query: options, Store: store, Budget: s.Budget, Dir: s.Dir}
	if j != nil {
		env.Store, j.env = j, env
	}
	if req.Explain {
		env.Trace = &Trace{}
	}
	p, err := Parse(req.Pipeline, env, req.Collection)
	if err != nil {
		return nil, err
	}
	if p.Writes() != (j != nil) { // without a job, a request that is sent again would write twice
		return nil, bad(2, "a pipeline that ends with $out or $merge has the name of a job, and no other pipeline has one")
	}
	from := store.Keep(p.Open())
	defer from.Close()
	n, total := 0, 0
	var part []byte
	cut := func() *api.AggregatePage {
		page := &api.AggregatePage{Results: append(doc.AppendArrayHead(make([]byte, 0, len(part)+5), n), part...)}
		n, part = 0, part[:0]
		return page
	}
	for {
		d, err := from.Next(ctx)
		if err != nil {
			return nil, err
		}
		if d == nil {
			last := cut()
			if last.Time = uint64(store.At); env.Trace != nil {
				last.Stages = env.Trace.Stages()
			}
			return last, nil
		}
		if n > 0 && len(part)+len(d) > pageBytes { // a large one has a frame for itself
			if err := send(cut()); err != nil {
				return nil, err
			}
		}
		n++
		store.Run.Gave(1)
		part = append(part, d...)
		if total += len(d); total > maxResults {
			return nil, &query.Error{Code: api.CodeQueryTooLarge, Mongo: 10334, Text: "the results have more than 64 MiB (add a $limit, or show fewer fields)"}
		}
	}
}
