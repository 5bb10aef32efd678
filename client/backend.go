package client

import (
	"context"
	"errors"
	"iter"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/route"
	"github.com/impossibledb/idb/txn/session"
)

// backend is the session.Backend of a DB. Its errors are *route.Failure or *Error.
type backend DB

func (db *DB) backend() *backend { return (*backend)(db) }

func (b *backend) db() *DB                         { return (*DB)(b) }
func (b *backend) Clock() session.Clock            { return b.c.Clock() }
func (b *backend) Contention() *session.Contention { return &b.contention }
func (b *backend) NewRequestID() RequestID         { return b.db().NewRequestID() }

func (b *backend) Bound(ctx context.Context) (context.Context, context.CancelFunc) {
	return b.db().bound(ctx)
}

// do sends a request under the client's timeout.
func (b *backend) do(ctx context.Context, kind api.Kind, mode route.Mode, x route.Exchange) error {
	ctx, cancel := b.Bound(ctx)
	defer cancel()
	return b.c.Do(ctx, kind, mode, x)
}

func (b *backend) CachedCollection(name string) *CollectionInfo {
	if v := b.c.View(); v != nil {
		return v.Collection(name)
	}
	return nil
}

func (b *backend) Collection(ctx context.Context, name string) (info CollectionInfo, err error) {
	before := b.c.View()
	err = b.c.Do(ctx, api.KindCollection, route.Read, &control{ask: &api.CollectionRequest{Name: name}, answer: &info})
	if err == nil {
		if before.IsLarge() {
			before.Learn(info)
		}
		b.refresh(ctx, name, info.ID)
	}
	return info, during("its collection was looked up", err)
}

func (b *backend) CreateCollection(ctx context.Context, req *api.CreateCollectionRequest) (info CollectionInfo, err error) {
	err = b.c.Do(ctx, api.KindCreateCollection, route.Write, &control{ask: req, answer: &info})
	if err == nil {
		b.refresh(ctx, req.Name, info.ID)
	}
	return info, during("its collection was created", decisive(err))
}

// refresh fetches the topology if it lacks a collection, so that requests go directly to the leaders.
func (b *backend) refresh(ctx context.Context, name string, number uint32) {
	v := b.c.View()
	if v.IsLarge() && v.Collection(name) == nil {
		return // the next write looks it up
	}
	if v == nil || !v.Numbered(name, number) {
		_ = b.c.Refresh(ctx) // any node forwards without it
	}
}

func (b *backend) Get(ctx context.Context, collection string, ids []string, at Timestamp) ([]*api.Document, error) {
	return b.db().Collection(collection).getMany(ctx, ids, reading{atTime: uint64(at)})
}

func (b *backend) Scan(ctx context.Context, req api.ScanRequest) iter.Seq2[api.Document, error] {
	r := reading{prefix: req.Prefix, atTime: req.AtTime, reverse: req.Reverse, noBody: req.NoBody, page: uint64(req.Limit)}
	return func(yield func(api.Document, error) bool) {
		for d, err := range stepping(ctx, func() *Iterator { return &Iterator{c: b.db().Collection(req.Collection), r: r} }) {
			if err != nil {
				yield(api.Document{}, err)
			} else if !yield(d.message(), nil) {
				return
			}
		}
	}
}

func (b *backend) Find(ctx context.Context, req *api.FindRequest) (api.FindPage, error) {
	if req.Want == wantOwnWrites {
		return b.ownWrites(ctx, req)
	}
	x := finding{req: *req}
	err := b.do(ctx, api.KindFind, route.Read, &x)
	x.last.Docs = x.docs
	return x.last, err
}

func (b *backend) Evaluate(ctx context.Context, req *api.EvaluateRequest) (reply api.EvaluateReply, err error) {
	err = b.db().control(ctx, "evaluate", api.KindEvaluate, req, &reply)
	return reply, err
}

func (b *backend) UniqueValues(ctx context.Context, req *api.UniqueValuesRequest) (reply api.UniqueValuesReply, err error) {
	err = b.do(ctx, api.KindUniqueValues, route.Read, &control{ask: req, answer: &reply})
	return reply, err
}

func (b *backend) Lock(ctx context.Context, req *api.LockRequest) (api.LockReply, error) {
	x := lockExchange{clock: b.c.Clock(), req: *req}
	err := b.do(ctx, api.KindLock, route.Read, &x)
	return x.reply, err
}

func (b *backend) Unlock(ctx context.Context, req *api.UnlockRequest) {
	_ = b.c.Do(ctx, api.KindUnlock, route.Read, &control{ask: req}) // locks expire
}

func (b *backend) Commit(ctx context.Context, req *api.CommitRequest, repeat bool) (api.CommitReply, error) {
	mode := route.Write
	if len(req.Collections) == 0 || len(req.Collections[0].Writes) == 0 {
		mode = route.Read
	} else if repeat {
		mode = route.Repeat
	}
	x := commitExchange{clock: b.c.Clock(), req: req}
	err := b.do(ctx, api.KindCommit, mode, &x)
	return x.reply, err
}

// Status also classifies the errors of a transaction's function, which may be or wrap sentinels.
func (b *backend) Status(err error) *api.Error {
	if f, ok := err.(*route.Failure); ok {
		if f.Final() {
			return f.Refusal
		}
		err = ofFailure(f, "", "", "")
	}
	e, ok := asError(err)
	var status api.Error
	if ok && e.Written == 0 {
		status = api.Error{Code: e.Code, Message: e.Message, Version: e.Version, Mongo: uint32(e.Mongo)}
	}
	for _, code := range [...]Code{api.CodeOutcomeUnknown, api.CodeTxnConflict, api.CodeTxnAborted} {
		if errors.Is(err, sentinel(code)) {
			status.Code = code
			break
		}
	}
	if status.Code == api.CodeOK {
		return nil
	}
	return &status
}

func (b *backend) Error(op session.Op, status *api.Error, cause error) error {
	var e Error
	switch described, ok := cause.(*Error); {
	case ok:
		e = *described
	case cause == nil || cause == session.ErrDone:
		e = Error{Op: op.Name, Collection: op.Collection, ID: op.ID}
		if cause != nil {
			e.causes = []error{ErrTxDone}
		}
	default:
		e = *ofFailure(cause, op.Name, op.Collection, op.ID)
	}
	if status != nil {
		e.Code, e.Message, e.Mongo = status.Code, status.Message, int32(status.Mongo)
		if cause == nil {
			e.Version = status.Version
		}
	}
	if op.Commit != (RequestID{}) {
		e.RequestID = op.Commit
	}
	return &e
}

// lockExchange is the exchange of a lock.
type lockExchange struct {
	clock *route.Clock
	req   api.LockRequest
	reply api.LockReply
}

func (x *lockExchange) Place(v *route.View) (uint32, bool) {
	if x.req.Document == "" { // a whole collection is in every partition
		return 0, false
	}
	return v.Partition(x.req.Collection, x.req.Document)
}

func (x *lockExchange) Append(dst []byte, _ uint64, direct bool) []byte {
	x.req.Direct = direct
	return x.req.AppendTo(dst)
}

func (x *lockExchange) Read(body []byte, _ bool) error {
	if err := api.Decode(body, &x.reply); err != nil {
		return route.BadAnswer(err)
	}
	x.clock.Observe(max(x.reply.Now, x.reply.AsOf)) // later reads are not older
	if e := x.reply.Result.Error; e != nil && e.Code != api.CodeNotFound {
		return e
	}
	return nil
}

// commitExchange is the exchange of a commit.
type commitExchange struct {
	clock *route.Clock
	req   *api.CommitRequest
	reply api.CommitReply
}

// Place is the coordinator partition: a commit within one group is decided there.
func (x *commitExchange) Place(v *route.View) (uint32, bool) {
	if len(x.req.Collections) == 0 {
		return 0, false
	}
	switch c := &x.req.Collections[0]; {
	case !v.Numbered(c.Name, c.Number):
	case len(c.Writes) > 0:
		return v.Partition(c.Name, c.Writes[0].ID)
	case len(c.Reads) > 0:
		return v.Partition(c.Name, c.Reads[0].ID)
	}
	return 0, false
}

func (x *commitExchange) Append(dst []byte, _ uint64, _ bool) []byte { return x.req.AppendTo(dst) }

func (x *commitExchange) Read(body []byte, _ bool) error {
	if err := api.Decode(body, &x.reply); err != nil {
		return route.BadAnswer(err)
	}
	x.clock.Observe(x.reply.Now)
	return nil
}
