package engine

import (
	"cmp"
	"context"
	"errors"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/audit"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/engine/commit"
	"github.com/impossibledb/idb/txn/hlc"
	"github.com/impossibledb/idb/txn/session"
)

// MaxResultBytes bounds the result of TransactOnce.
const MaxResultBytes = maxRecordedDocument

// TransactOnce runs fn in a transaction, again after a conflict, and returns its result and timestamp. Under a
// request ID it commits the outcome too, be it a rejection, and every attempt returns the one that has committed.
// The record of the outcome is in the partition of the document that the request names, if any.
func (s *Session) TransactOnce(ctx context.Context, req *api.CallRequest, fn func(*session.Tx) (doc.Raw, error)) (*api.CallReply, error) {
	record := sessionRecord{guard: 1}
	if req.RequestID != (api.RequestID{}) {
		if e := s.e.checkRequestTime(ctx, req.RequestID); e != nil {
			return nil, e
		}
		key := SessionKey(s.e.Auth.ScopeOf(s.caller).User(), req.RequestID.AppendTo(nil))
		s = s.e.SessionOf(s.e.Auth.WithUser(ctx, s.caller)) // a delegate may use session records
		op := &OperationID{Key: key}
		done, _, err := s.e.turns.take(ctx, op)
		if err != nil {
			return nil, err
		}
		defer done()
		if record.id, err = s.recordID(ctx, op, req.Collection, req.ID, "call"); err != nil {
			return nil, err
		}
	}
	var outcome StatementResult
	var last *session.Tx
	// The first transaction does not read the record: its commit fails if there is one.
	local := &localBackend{backend: backend{s: s}}
	err := session.Transact(ctx, local, session.Options{}, func(tx *session.Tx) (err error) {
		last = tx
		if outcome.Document, err = fn(tx); err != nil || record.id == "" {
			return err
		}
		record.results = []doc.Raw{outcome.encode(0, s.e.mayHaveKeys(tx))}
		return record.write(ctx, tx, 1, s.e.Opts.Clock.Now())
	})
	if err != nil && ctx.Err() != nil && !router.CodeOf(err).Unknown() {
		return nil, ctx.Err() // a rejection could be neither validated nor recorded
	}
	if e, _ := errors.AsType[*api.Error](err); record.id != "" && e != nil && e.Code < api.CodeNotLeader && !router.IsConflict(e.Code) {
		err = s.Transact(ctx, session.Options{}, func(tx *session.Tx) error {
			last = tx
			stored, err := readRecord(ctx, tx, record.id)
			if err != nil {
				return err
			}
			if known := stored.result(0); known != nil {
				outcome, outcome.Timestamp = *known, stored.updated
				return nil
			}
			outcome = StatementResult{rejected: &api.Error{Mongo: uint32(e.Code), Message: audit.Clean(e.Message, 4<<10)}, Err: e}
			record.results = []doc.Raw{outcome.encode(0, false)}
			return record.write(ctx, tx, 0, s.e.Opts.Clock.Now())
		})
	}
	switch {
	case router.IsConflict(router.CodeOf(err)): // not final, because another attempt may still commit
		return nil, api.Refuse(api.CodeLocked, "%s: too much contention (retry): %v", req.Name, err)
	case err != nil:
		return nil, err
	case outcome.Err != nil:
		return nil, outcome.Err
	case outcome.rejected != nil:
		return nil, api.Refuse(api.Code(outcome.rejected.Mongo), "%s", outcome.rejected.Message)
	case outcome.Timestamp == 0:
		outcome.Timestamp = cmp.Or(hlc.Timestamp(last.Result().Time), last.Timestamp())
	}
	return &api.CallReply{Result: outcome.Document, Time: uint64(outcome.Timestamp)}, nil
}

// localBackend lets the first attempt of a transaction get documents from this node's replicas, without a request
// to their leaders. It may see outdated versions. So the attempt counts only if its commit succeeds, or the
// validation that session.Transact makes after an error of the transaction's function.
type localBackend struct {
	backend
	ended bool            // by a lock or a commit
	first *placement.View // of the attempt's first local read; nil: there was none
}

func (b *localBackend) Get(ctx context.Context, collection string, ids []string, at hlc.Timestamp) ([]*api.Document, error) {
	if !b.ended && len(ids) == 1 {
		v, req := b.s.e.Opts.Placement.View(), &api.GetRequest{Collection: collection, IDs: ids, AtTime: uint64(at)}
		if d, ok := b.s.e.Reads.GetLocal(ctx, b.s.caller, v, req); ok {
			b.first = cmp.Or(b.first, v)
			if _, e := run(ctx, b.s, api.KindGet, req, infallible(func(context.Context, *api.GetRequest) *api.Document { return &d })); e != nil {
				return nil, e
			}
			return []*api.Document{&d}, nil
		}
	}
	return b.backend.Get(ctx, collection, ids, at)
}

func (b *localBackend) Lock(ctx context.Context, req *api.LockRequest) (api.LockReply, error) {
	b.ended = true
	return b.backend.Lock(ctx, req)
}

func (b *localBackend) Commit(ctx context.Context, req *api.CommitRequest, repeat bool) (api.CommitReply, error) {
	first := b.first
	b.ended, b.first = true, nil
	if first == nil {
		return b.backend.Commit(ctx, req, repeat)
	}
	reply, err := b.backend.Commit(commit.WithReadCatalog(ctx, first), req, repeat)
	code := router.CodeOf(err)
	isRejection := code != api.CodeOK && code < api.CodeNotLeader && !router.IsConflict(code) && code != api.CodeOutcomeExpired
	if isRejection { // a hook, for example, may have rejected an outdated value
		err = api.Refuse(api.CodeTxnConflict, "%v", err)
	}
	return reply, err
}
