package native

import (
	"context"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/engine"
)

// handler decodes one kind of request and runs it in a session.
type handler func(ctx context.Context, s *engine.Session, body []byte, send router.Send) (api.Message, error)

var handlers = map[api.Kind]handler{
	api.KindGet:              unary((*engine.Session).Get),
	api.KindHistory:          unary((*engine.Session).History),
	api.KindScan:             streaming((*engine.Session).Scan),
	api.KindCount:            unary((*engine.Session).Count),
	api.KindFind:             streaming((*engine.Session).Find),
	api.KindAggregate:        streaming((*engine.Session).Aggregate),
	api.KindWrite:            unary((*engine.Session).Write),
	api.KindCommit:           unary((*engine.Session).Commit),
	api.KindLock:             unary((*engine.Session).Lock),
	api.KindUniqueValues:     unary((*engine.Session).UniqueValues),
	api.KindEvaluate:         unary((*engine.Session).Evaluate),
	api.KindChanges:          unary((*engine.Session).Changes),
	api.KindWatch:            unary((*engine.Session).Watch),
	api.KindHold:             unary((*engine.Session).Hold),
	api.KindTopology:         unary((*engine.Session).Topology),
	api.KindCollection:       unary((*engine.Session).Collection),
	api.KindCreateCollection: unary((*engine.Session).CreateCollection),
	api.KindDropCollection:   unary((*engine.Session).DropCollection),
	api.KindCreateIndex:      unary((*engine.Session).CreateIndex),
	api.KindChangeIndex:      unary((*engine.Session).ChangeIndex),
	api.KindIndexes:          unary((*engine.Session).Indexes),
	api.KindAlter:            unary((*engine.Session).Alter),
	api.KindDescribe:         unary((*engine.Session).Describe),
	api.KindSettings:         unary((*engine.Session).Settings),
	api.KindLeaders:          unary((*engine.Session).Leaders),
	api.KindClusterInit:      unary((*engine.Session).InitCluster),
	api.KindMembers:          unary((*engine.Session).Members),
	api.KindJoin:             unary((*engine.Session).Join),
	api.KindCopies:           unary((*engine.Session).ScheduleBackups),
	api.KindCheck:            unary((*engine.Session).Check),
	api.KindTxnList:          unary((*engine.Session).Transactions),
	api.KindTxnAbort:         unary((*engine.Session).AbortTransaction),
	api.KindQueries:          unary((*engine.Session).QueryStats),
	api.KindJobs:             unary((*engine.Session).Jobs),
	api.KindRunning:          unary((*engine.Session).Running),
	api.KindReport:           unary((*engine.Session).Report),
	api.KindRecord:           unary((*engine.Session).Record),
	api.KindAccess:           unary((*engine.Session).Access),
	api.KindAudit:            unary((*engine.Session).Audit),
	api.KindSetAudit:         unary((*engine.Session).SetAudit),
	api.KindLogin:            unary((*engine.Session).Login),

	api.KindSessionBegin:    unary((*engine.Session).SessionBegin),
	api.KindSessionGet:      unary((*engine.Session).SessionGet),
	api.KindSessionQuery:    streaming((*engine.Session).SessionQuery),
	api.KindSessionWrite:    unary((*engine.Session).SessionWrite),
	api.KindSessionCommit:   unary((*engine.Session).SessionCommit),
	api.KindSessionRollback: noResult((*engine.Session).SessionRollback),

	api.KindUnlock: noResult((*engine.Session).Unlock),
	api.KindClusterStatus: func(ctx context.Context, s *engine.Session, _ []byte, _ router.Send) (api.Message, error) {
		return response(s.ClusterStatus(ctx))
	},
	api.KindNodeStatus: func(ctx context.Context, s *engine.Session, _ []byte, _ router.Send) (api.Message, error) {
		return s.NodeStatus(ctx), nil
	},
	api.KindPing: func(context.Context, *engine.Session, []byte, router.Send) (api.Message, error) { return nil, nil },
}

func serve(ctx context.Context, s *engine.Session, kind api.Kind, body []byte, send router.Send) (api.Message, error) {
	h, ok := handlers[kind]
	if !ok {
		return nil, api.Refuse(api.CodeUnsupported, "request kind %d is not known here (upgrade the server)", kind)
	}
	return h(ctx, s, body, send)
}

// request is a pointer to a message of type M.
type request[M any] interface {
	*M
	api.Message
}

// unary returns the handler of a method with one response.
func unary[M any, Q request[M], A api.Message](method func(*engine.Session, context.Context, Q) (A, *api.Error)) handler {
	return streaming(func(s *engine.Session, ctx context.Context, req Q, _ router.Send) (A, *api.Error) {
		return method(s, ctx, req)
	})
}

// noResult returns the handler of a method whose response is empty.
func noResult[M any, Q request[M]](method func(*engine.Session, context.Context, Q) *api.Error) handler {
	return unary(func(s *engine.Session, ctx context.Context, req Q) (api.Message, *api.Error) {
		return nil, method(s, ctx, req)
	})
}

// streaming returns the handler of a method whose response may have several parts.
func streaming[M any, Q request[M], A api.Message](method func(*engine.Session, context.Context, Q, router.Send) (A, *api.Error)) handler {
	return func(ctx context.Context, s *engine.Session, body []byte, send router.Send) (api.Message, error) {
		req := Q(new(M))
		if err := api.Decode(body, req); err != nil {
			return nil, err
		}
		return response(method(s, ctx, req, send))
	}
}

// response turns a nil *api.Error into a nil error.
func response(m api.Message, e *api.Error) (api.Message, error) {
	if e != nil {
		return nil, e
	}
	return m, nil
}
