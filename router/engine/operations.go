package engine

import (
	"context"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/engine/auth"
)

// Operation runs one kind of request of the native protocol in a session.
type Operation struct {
	NewRequest func() api.Message // nil: the request is empty
	// Run sends the parts of a stream, and returns the last one; nil is an empty response.
	Run func(ctx context.Context, s *Session, req api.Message, send router.Send) (api.Message, *api.Error)
}

// Operation returns the operation of a kind of request.
func (r *Engine) Operation(kind api.Kind) (Operation, bool) {
	op, ok := r.operations[kind]
	return op, ok
}

// registerOperations lists every kind of request. A kind has a method of Session only if other callers need
// one, or if it checks permissions in its own way.
func (r *Engine) registerOperations() {
	r.operations = map[api.Kind]Operation{
		api.KindGet:              unary((*Session).Get),
		api.KindHistory:          unary((*Session).History),
		api.KindScan:             streaming((*Session).Scan),
		api.KindCount:            unary((*Session).Count),
		api.KindFind:             streaming((*Session).findForClient),
		api.KindAggregate:        streaming((*Session).Aggregate),
		api.KindWrite:            unary((*Session).Write),
		api.KindCommit:           unary((*Session).Commit),
		api.KindLock:             unary((*Session).Lock),
		api.KindUniqueValues:     unary((*Session).UniqueValues),
		api.KindEvaluate:         unary((*Session).Evaluate),
		api.KindWatch:            unary((*Session).Watch),
		api.KindLive:             streaming((*Session).Live),
		api.KindLiveInterrupt:    noResult((*Session).LiveInterrupt),
		api.KindHold:             unary((*Session).Hold),
		api.KindConsume:          unary((*Session).Consume),
		api.KindConsumers:        unary((*Session).Consumers),
		api.KindCollection:       unary((*Session).Collection),
		api.KindCreateCollection: unary((*Session).CreateCollection),
		api.KindIndexes:          unary((*Session).Indexes),
		api.KindIndexAdvice:      unary((*Session).IndexAdvice),
		api.KindAlter:            unary((*Session).Alter),
		api.KindDescribe:         unary((*Session).Describe),
		api.KindPlanSteps:        unary((*Session).PlanSteps),
		api.KindMembers:          unary((*Session).Members),
		api.KindRunning:          unary((*Session).Running),
		api.KindAccess:           unary((*Session).Access),
		api.KindReadEvents:       unary((*Session).ReadEvents),
		api.KindEncryption:       unary((*Session).Encryption),
		api.KindViews:            unary((*Session).Views),

		api.KindSessionBegin:    unary((*Session).SessionBegin),
		api.KindSessionGet:      unary((*Session).SessionGet),
		api.KindSessionQuery:    streaming((*Session).SessionQuery),
		api.KindSessionWrite:    unary((*Session).SessionWrite),
		api.KindSessionCommit:   unary((*Session).SessionCommit),
		api.KindSessionRollback: noResult((*Session).SessionRollback),

		api.KindUnlock:        noResult((*Session).Unlock),
		api.KindClusterStatus: {Run: clusterStatus},
		api.KindNodeStatus:    {Run: nodeStatus},
		api.KindPing:          {Run: func(context.Context, *Session, api.Message, router.Send) (api.Message, *api.Error) { return nil, nil }},
	}
	registerAs(r, api.KindSettings, r.settings)
	register(r, api.KindLeaders, r.placeLeaders)
	register(r, api.KindClusterInit, r.Admin.ClusterInit)
	register(r, api.KindJoin, r.Admin.Join)
	registerAs(r, api.KindCopies, r.scheduleBackups)
	register(r, api.KindCheck, r.Admin.Check)
	register(r, api.KindTxnList, r.Commits.ListTxns)
	register(r, api.KindTxnAbort, r.Commits.AbortTxn)
	register(r, api.KindQueries, infallible(r.Reads.ListQueries))
	register(r, api.KindReport, r.Admin.Report)
	registerAs(r, api.KindRecord, r.Admin.Record)
	register(r, api.KindAudit, r.Auth.Audit)
	register(r, api.KindSetAudit, r.Auth.SetAudit)
	registerAs(r, api.KindLogin, r.Auth.Login)
	registerAs(r, api.KindChanges, r.changesFor)
	register(r, api.KindTopology, r.topology)
	register(r, api.KindDropCollection, r.dropCollection)
	register(r, api.KindCreateIndex, r.createIndex)
	register(r, api.KindChangeIndex, r.changeIndex)
	registerAs(r, api.KindJobs, r.jobs)
}

// pointer is a pointer to a message of type M.
type pointer[M any] interface {
	*M
	api.Message
}

// register adds an operation that runs do if the principal may send the request.
func register[M, A any, Q pointer[M], R pointer[A]](r *Engine, kind api.Kind, do func(context.Context, Q) (R, *api.Error)) {
	registerAs(r, kind, func(ctx context.Context, _ *auth.Principal, req Q) (R, *api.Error) { return do(ctx, req) })
}

// registerAs is register for an operation that depends on the principal.
func registerAs[M, A any, Q pointer[M], R pointer[A]](r *Engine, kind api.Kind, do func(context.Context, *auth.Principal, Q) (R, *api.Error)) {
	r.operations[kind] = unary(func(s *Session, ctx context.Context, req Q) (R, *api.Error) {
		return run(ctx, s, kind, req, func(ctx context.Context, req Q) (*A, *api.Error) { return do(ctx, s.caller, req) })
	})
}

// unary returns the operation of a method with one response.
func unary[M any, Q pointer[M], A api.Message](method func(*Session, context.Context, Q) (A, *api.Error)) Operation {
	return streaming(func(s *Session, ctx context.Context, req Q, _ router.Send) (A, *api.Error) {
		return method(s, ctx, req)
	})
}

// noResult returns the operation of a method whose response is empty.
func noResult[M any, Q pointer[M]](method func(*Session, context.Context, Q) *api.Error) Operation {
	return unary(func(s *Session, ctx context.Context, req Q) (api.Message, *api.Error) {
		return nil, method(s, ctx, req)
	})
}

// streaming returns the operation of a method whose response may have several parts.
func streaming[M any, Q pointer[M], A api.Message](method func(*Session, context.Context, Q, router.Send) (A, *api.Error)) Operation {
	return Operation{
		NewRequest: func() api.Message { return Q(new(M)) },
		Run: func(ctx context.Context, s *Session, req api.Message, send router.Send) (api.Message, *api.Error) {
			return method(s, ctx, req.(Q), send)
		},
	}
}
