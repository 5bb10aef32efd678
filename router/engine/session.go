package engine

import (
	"context"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm/query"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/engine/auth"
	"github.com/impossibledb/idb/router/engine/hook"
	"github.com/impossibledb/idb/router/engine/live"
	"github.com/impossibledb/idb/txn/session"
)

// Session runs the requests of one principal. Every protocol decodes a request and calls a method of a
// Session, which checks the permissions, writes the audit log, and redacts the result. It is safe for
// concurrent use.
//
// A method may narrow its request to the documents that the principal may read. A result may share memory
// with the request.
type Session struct {
	e      *Engine
	caller *auth.Principal // nil: another node
	origin hook.Origin     // of its commits
	held   heldSet
	live   live.Sets

	unobserved bool // its requests do not count for insights
}

// NewSession returns a session of a principal. A nil principal is another node, which may do everything.
func (r *Engine) NewSession(p *auth.Principal) *Session { return &Session{e: r, caller: p} }

// SessionOf returns a session of the user that a context names (auth.As), or of this node if it names none.
func (r *Engine) SessionOf(ctx context.Context) *Session { return r.NewSession(auth.PrincipalOf(ctx)) }

// WithOrigin returns another session of the same principal, whose transactions have an origin.
func (s *Session) WithOrigin(o hook.Origin) *Session {
	return &Session{e: s.e, caller: s.caller, origin: o}
}

// Engine returns the engine of the session.
func (s *Session) Engine() *Engine { return s.e }

// Principal is the identity of the session.
func (s *Session) Principal() *auth.Principal { return s.caller }

// Close releases what the session holds, after its connection has ended.
func (s *Session) Close() {
	s.held.close()
	s.live.Close()
	s.e.Commits.Disconnect(s.caller)
}

// Authorize checks the permissions for a request, and audits a denial.
func (s *Session) Authorize(kind api.Kind, req api.Message) *api.Error {
	e := s.e.Auth.Authorize(s.caller, kind, req)
	if e != nil {
		s.e.Auth.RecordDenial(s.caller, kind, req, e, "")
		return e
	}
	s.observeUse(req)
	return nil
}

// run runs a request if the principal may send it.
func run[Q api.Message, A any](ctx context.Context, s *Session, kind api.Kind, req Q, do func(context.Context, Q) (*A, *api.Error)) (*A, *api.Error) {
	a := s.e.Auth
	if e := s.Authorize(kind, req); e != nil {
		return nil, e
	}
	a.RecordIntervention(s.caller, req)
	if e := a.RecordRead(s.caller, kind, req); e != nil {
		return nil, e
	}
	reply, e := do(a.WithActor(ctx, s.caller, kind), req)
	switch {
	case s.caller == nil:
		return reply, e
	case e == nil:
		if m, ok := any(reply).(api.Message); ok {
			a.RedactReply(s.caller, req, m)
		}
		return reply, nil
	case e.Code == api.CodeNotAllowed:
		a.RecordDenial(s.caller, kind, req, e, e.Message)
	}
	if q, ok := any(req).(*api.CommitRequest); ok {
		e = auth.RedactCommit(a.ScopeOf(s.caller), q, e)
	}
	return nil, e
}

// runAs is run for an operation that depends on the principal.
func runAs[Q api.Message, A any](ctx context.Context, s *Session, kind api.Kind, req Q, do func(context.Context, *auth.Principal, Q) (*A, *api.Error)) (*A, *api.Error) {
	return run(ctx, s, kind, req, func(ctx context.Context, req Q) (*A, *api.Error) { return do(ctx, s.caller, req) })
}

// stream is runAs for a read that sends parts before it returns the last one. It checks the permissions
// again before each part.
func stream[Q api.Message, A any](ctx context.Context, s *Session, kind api.Kind, req Q, send router.Send, do func(context.Context, *auth.Principal, Q, router.Send) (*A, *api.Error)) (*A, *api.Error) {
	before := s.e.Auth.ScopeOf(s.caller)
	return run(ctx, s, kind, req, func(ctx context.Context, req Q) (*A, *api.Error) {
		var denied *api.Error
		last, e := do(ctx, s.caller, req, func(part api.Message) error {
			if denied = s.e.Auth.StillAllowed(s.caller, before, req); denied != nil {
				return denied
			}
			return send(part)
		})
		if e == nil {
			denied = s.e.Auth.StillAllowed(s.caller, before, req)
		}
		if denied != nil {
			return nil, denied
		}
		return last, e
	})
}

// infallible adapts an operation that cannot fail.
func infallible[Q, A any](do func(context.Context, Q) *A) func(context.Context, Q) (*A, *api.Error) {
	return func(ctx context.Context, req Q) (*A, *api.Error) { return do(ctx, req), nil }
}

// Backend returns the session's requests with retries, for a caller that builds its own commits.
func (s *Session) Backend() session.Backend { return &backend{s: s} }

// Functions returns the functions of plugins for the session's queries.
func (s *Session) Functions() query.Functions { return s.e.Reads.Functions(s.caller) }
