package engine

import (
	"cmp"
	"context"
	"errors"
	"iter"
	"slices"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/route"
	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/engine/commit"
	"github.com/impossibledb/idb/router/engine/jobs"
	"github.com/impossibledb/idb/txn"
	"github.com/impossibledb/idb/txn/hlc"
	"github.com/impossibledb/idb/txn/session"
)

// Begin starts a transaction of the session's principal. It does no I/O.
func (s *Session) Begin(o session.Options) *session.Tx { return session.Begin(&backend{s: s}, o) }

// Transact runs fn in a transaction and commits it. After a conflict it runs fn again, until ctx ends.
func (s *Session) Transact(ctx context.Context, o session.Options, fn func(*session.Tx) error) error {
	return session.Transact(ctx, &backend{s: s}, o, fn)
}

// WriteWhere executes a write by filter in a transaction of its own, or in several if it is batched.
func (s *Session) WriteWhere(ctx context.Context, w *session.FilterWrite) (session.Result, error) {
	if w.Batched {
		return s.writeBatches(ctx, *w)
	}
	return session.WriteWhere(ctx, &backend{s: s}, w)
}

// backend runs the requests of a transaction through a Session, so each is authorized and audited like a
// client's. Its errors are *api.Error.
type backend struct {
	s    *Session
	held *heldTx // pays for the documents that the transaction keeps; may be nil
	// catalog is this node's before the transaction began, if it reads without a timestamp; else nil.
	catalog *placement.View
}

const (
	// retryTime is how long a request without a deadline is retried, as while a group elects a leader.
	retryTime = 20 * time.Second
	// maxFaults is how many attempts may end in CodeInternal.
	maxFaults = 3
)

// RetryRead repeats a request without effect while its error is transient. It returns a copy of the reply, which
// therefore must not contain a lock.
func RetryRead[A any](ctx context.Context, attempt func() (*A, *api.Error)) (A, error) {
	return retryRequest(ctx, false, false, attempt)
}

// retryRequest repeats a request, under the same ID, while its error is transient or its outcome unknown.
// inDoubt says that an earlier attempt may have had an effect. From then on the error is
// CodeOutcomeUnknown, unless it holds for all attempts.
func retryRequest[A any](ctx context.Context, mutates, inDoubt bool, attempt func() (*A, *api.Error)) (none A, err error) {
	var backoff router.Backoff
	for faults := 0; ; {
		reply, e := attempt()
		if e == nil {
			return *reply, nil
		}
		again, unknown := route.Pending(e, inDoubt)
		inDoubt = mutates && unknown
		if e.Code == api.CodeInternal {
			faults++
		}
		if again && faults < maxFaults && e.Code != api.CodeNotInitialised {
			if backoff.Wait(ctx, retryTime) {
				continue
			}
			if _, ok := ctx.Deadline(); ok {
				<-ctx.Done() // it is less than a pause away, and callers tell a timeout by their context
			}
		}
		if inDoubt && !e.Code.Unknown() && !mutant.On(mutant.EngineForgetsDoubt) {
			e = api.Refuse(api.CodeOutcomeUnknown, "outcome unknown: an earlier attempt may have been applied, and the last one failed: %s", api.WithoutRetryAdvice(e.Message))
		}
		return none, e
	}
}

func (b *backend) Commit(ctx context.Context, req *api.CommitRequest, repeat bool) (api.CommitReply, error) {
	if jobs.Canceled(ctx) && !repeat {
		return api.CommitReply{}, api.Refuse(api.CodeQueryEnded, "%v", jobs.ErrCanceled)
	}
	ctx = jobs.Uninterrupted(ctx)
	if b.catalog != nil {
		ctx = commit.WithReadCatalog(ctx, b.catalog)
	}
	writes := len(req.Collections) > 0 && len(req.Collections[0].Writes) > 0
	return retryRequest(ctx, writes, writes && repeat, func() (*api.CommitReply, *api.Error) {
		reply, e := b.s.commit(ctx, req)
		if e != nil && mutant.On(mutant.EngineRetriesUnderNewID) {
			req.ID = b.NewRequestID()
		}
		return reply, e
	})
}

func (b *backend) Get(ctx context.Context, collection string, ids []string, at hlc.Timestamp) ([]*api.Document, error) {
	docs := make([]*api.Document, 0, len(ids))
	for len(docs) < len(ids) {
		rest := ids[len(docs):]
		rest = rest[:min(len(rest), api.MaxItems)]
		results, err := RetryRead(ctx, func() (*[]api.GetResult, *api.Error) { return b.getSome(ctx, collection, rest, at) })
		if err != nil {
			return nil, err
		}
		for i := range results {
			if results[i].Error != nil {
				docs = append(docs, nil)
				continue
			}
			if err := b.held.charge(len(results[i].Doc.Body)); err != nil {
				return nil, err
			}
			docs = append(docs, &results[i].Doc)
		}
	}
	return docs, nil
}

// getSome returns the results of the first IDs, at least one: a response may not have space for all.
// A result with an error is a document that does not exist.
func (b *backend) getSome(ctx context.Context, collection string, ids []string, at hlc.Timestamp) (*[]api.GetResult, *api.Error) {
	reply, e := b.s.get(ctx, &api.GetRequest{Collection: collection, IDs: ids, AtTime: uint64(at)})
	if e != nil {
		return nil, e
	}
	for i, r := range reply.Results {
		switch {
		case r.Error == nil || r.Error.Code == api.CodeNotFound || r.Error.Code == api.CodeVersionNotFound:
			continue
		case i > 0:
			reply.Results = reply.Results[:i]
			return &reply.Results, nil
		case r.Error.Code == api.CodeFrameTooLarge && len(ids) > 1:
			return b.getSome(ctx, collection, ids[:len(ids)/2], at)
		}
		return nil, r.Error
	}
	return &reply.Results, nil
}

func (b *backend) Scan(ctx context.Context, req api.ScanRequest) iter.Seq2[api.Document, error] {
	return func(yield func(api.Document, error) bool) {
		for {
			last, err := RetryRead(ctx, func() (*api.ScanPage, *api.Error) { return b.s.ScanPage(ctx, req) })
			if err != nil {
				yield(api.Document{}, err)
				return
			}
			for _, d := range last.Docs {
				if !yield(d, nil) {
					return
				}
			}
			if len(last.Cursor) == 0 {
				return
			}
			req.Cursor = last.Cursor
		}
	}
}

func (b *backend) Find(ctx context.Context, req *api.FindRequest) (api.FindPage, error) {
	return findPage(ctx, req, b.s.Find)
}

// ComparesExactly implements session.ExactComparer.
func (b *backend) ComparesExactly(collection string) bool {
	c, ok := b.s.e.Opts.Placement.View().Collection(collection)
	return ok && c.Policy(api.PolicyCollation) == nil && c.Policy(api.PolicyAccess) == nil
}

// findPage joins the parts of one response, and retries transient errors.
func findPage(ctx context.Context, req *api.FindRequest, find findFunc) (api.FindPage, error) {
	return RetryRead(ctx, func() (*api.FindPage, *api.Error) {
		var parts [][]api.Document
		attempt := *req // the permission check may narrow it
		last, e := find(ctx, &attempt, func(part api.Message) error {
			parts = append(parts, part.(*api.FindPage).Docs)
			return nil
		})
		if e == nil && parts != nil {
			last.Docs = slices.Concat(append(parts, last.Docs)...)
		}
		return last, e
	})
}

func (b *backend) Evaluate(ctx context.Context, req *api.EvaluateRequest) (api.EvaluateReply, error) {
	reply, err := RetryRead(ctx, func() (*api.EvaluateReply, *api.Error) { return b.s.Evaluate(ctx, req) })
	return reply, cmp.Or(err, b.held.charge(len(reply.Body)))
}

func (b *backend) Lock(ctx context.Context, req *api.LockRequest) (api.LockReply, error) {
	reply, err := RetryRead(ctx, func() (*api.LockReply, *api.Error) {
		reply, e := b.s.Lock(ctx, req)
		if e != nil {
			return nil, e
		}
		b.Observe(reply.AsOf) // later reads are not older
		if e := reply.Result.Error; e != nil && e.Code != api.CodeNotFound {
			return nil, e
		}
		return reply, nil
	})
	return reply, cmp.Or(err, b.held.charge(len(reply.Result.Doc.Body)))
}

func (b *backend) Unlock(ctx context.Context, req *api.UnlockRequest) {
	_ = b.s.Unlock(ctx, req) // locks expire
}

func (b *backend) CachedCollection(name string) *api.CollectionInfo {
	c, ok := b.s.e.Opts.Placement.View().Collection(name)
	if !ok {
		return nil
	}
	return new(c.InfoForWriters())
}

func (b *backend) Collection(ctx context.Context, name string) (api.CollectionInfo, error) {
	return RetryRead(ctx, func() (*api.CollectionInfo, *api.Error) {
		return b.s.Collection(ctx, &api.CollectionRequest{Name: name})
	})
}

func (b *backend) CreateCollection(ctx context.Context, req *api.CreateCollectionRequest) (api.CollectionInfo, error) {
	return retryRequest(ctx, true, false, func() (*api.CollectionInfo, *api.Error) { return b.s.CreateCollection(ctx, req) })
}

func (b *backend) NewRequestID() api.RequestID { return b.s.e.NewRequestID() }

func (b *backend) Status(err error) *api.Error {
	e, _ := errors.AsType[*api.Error](err)
	return e
}

func (b *backend) Error(_ session.Op, status *api.Error, cause error) error {
	if status == nil {
		return cause
	}
	return status
}

// Bound leaves ctx as it is: a query may take long, and retryTime bounds the wait for a leader.
func (b *backend) Bound(ctx context.Context) (context.Context, context.CancelFunc) { return ctx, nil }

// MaxTransactionBytes implements session.Large.
func (b *backend) MaxTransactionBytes() int {
	_, bytes := txn.Limits(b.s.e.Opts.Placement.View().Level)
	return bytes
}

func (b *backend) Contention() *session.Contention { return &b.s.e.contention }
func (b *backend) Clock() session.Clock            { return b }
func (b *backend) Now() hlc.Timestamp              { return b.s.e.Opts.Clock.Now() }
func (b *backend) Observe(ts uint64)               { b.s.e.Opts.Clock.Observe(hlc.Timestamp(ts)) }

// Correct does nothing, because a node's clock never goes back.
func (b *backend) Correct(hlc.Timestamp) {}
