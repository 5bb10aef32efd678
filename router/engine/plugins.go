package engine

import (
	"bytes"
	"context"
	"errors"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/audit"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/query"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/txn/hlc"
	"github.com/impossibledb/idb/txn/session"
)

// What package plugins needs of the engine.

// MaxResultBytes bounds the result of TransactOnce.
const MaxResultBytes = maxRecordedDocument

// TriggerLabel begins the labels of the transactions of triggers.
const TriggerLabel = "trigger:"

// LinkLabel is the label of the transactions that apply the changes of another cluster.
var LinkLabel = api.JobLabel("link")

// Functions returns the functions of plugins for the session's queries.
func (s *Session) Functions() query.Functions { return s.e.Reads.Functions(s.caller) }

// SkipsPlugins reports whether a write comes from a link or an erasure, which no plugin may change or reject.
func SkipsPlugins(ctx context.Context) bool {
	return isReplicating(ctx) || ctx.Value(erasingKey{}) != nil
}

// checkLabel keeps a client from hiding its writes from triggers.
func (s *Session) checkLabel(req *api.CommitRequest) *api.Error {
	if s.caller != nil && (bytes.HasPrefix(req.Label, []byte(TriggerLabel)) || string(req.Label) == LinkLabel) {
		return api.Refuse(api.CodeBadRequest, "the label %.70q is reserved for the cluster's own transactions", req.Label)
	}
	return nil
}

// rejectHooked rejects $out, whose documents are written under another name.
func rejectHooked(v *placement.View, target string) *api.Error {
	if v.IsHooked(target) {
		return api.Refuse(api.CodeWriteRejected, "%s has the write hook of a plugin, which $out would bypass (use $merge)", target)
	}
	return nil
}

// TransactOnce runs fn in a transaction, again after a conflict, and returns its result and timestamp. Under a
// request ID it commits the outcome too, be it a rejection, and every attempt returns the one that has committed.
// The record of the outcome is in the partition of the document that the request names, if any.
func (s *Session) TransactOnce(ctx context.Context, req *api.CallRequest, fn func(*session.Tx) (doc.Raw, error)) (*api.CallReply, error) {
	record := sessionRecord{guard: 1}
	if req.RequestID != (api.RequestID{}) {
		if s.e.Opts.Clock.Now().Time().Sub(hlc.Timestamp(req.RequestID.Time).Time()).Abs() > RecordRetention/4 {
			return nil, api.Refuse(api.CodeOutcomeExpired, "the request ID is not from the last %s, and this attempt changed nothing (read to check earlier attempts)", RecordRetention/4)
		}
		key := SessionKey(s.e.Auth.ScopeOf(s.caller).User(), req.RequestID.AppendTo(nil))
		s = s.e.SessionOf(s.e.Auth.WithUser(ctx, s.caller)) // a delegate may use session records
		var err error
		if record.id, err = s.recordID(ctx, &OperationID{Key: key}, req.Collection, req.ID, "call"); err != nil {
			return nil, err
		}
	}
	var outcome StatementResult
	var last *session.Tx
	// The first transaction does not read the record: its commit fails if there is one.
	err := s.Transact(ctx, session.Options{}, func(tx *session.Tx) (err error) {
		last = tx
		if outcome.Document, err = fn(tx); err != nil || record.id == "" {
			return err
		}
		record.results = []doc.Raw{outcome.encode(0)}
		return record.write(ctx, tx, 1, s.e.Opts.Clock.Now())
	})
	if e, _ := errors.AsType[*api.Error](err); record.id != "" && e != nil && e.Code < api.CodeNotLeader && !isConflict(e.Code) && ctx.Err() == nil {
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
			record.results = []doc.Raw{outcome.encode(0)}
			return record.write(ctx, tx, 0, s.e.Opts.Clock.Now())
		})
	}
	switch {
	case isConflict(errorCode(err)): // not final, because another attempt may still commit
		return nil, api.Refuse(api.CodeLocked, "%s: too much contention (retry): %v", req.Name, err)
	case err != nil:
		return nil, err
	case outcome.Err != nil:
		return nil, outcome.Err
	case outcome.rejected != nil:
		return nil, api.Refuse(api.Code(outcome.rejected.Mongo), "%s", outcome.rejected.Message)
	case outcome.Timestamp == 0:
		outcome.Timestamp = max(hlc.Timestamp(last.Result().Time), last.Timestamp())
	}
	return &api.CallReply{Result: outcome.Document, Time: uint64(outcome.Timestamp)}, nil
}

// Call runs a stored procedure.
func (s *Session) Call(ctx context.Context, req *api.CallRequest) (*api.CallReply, *api.Error) {
	op, ok := s.e.Operation(api.KindCall)
	if !ok {
		return nil, api.Refuse(api.CodeUnsupported, "this node runs no plugins")
	}
	reply, e := op.Run(ctx, s, req, nil)
	if e != nil {
		return nil, e
	}
	return reply.(*api.CallReply), nil
}
