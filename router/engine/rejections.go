package engine

import (
	"context"
	"errors"
	"strings"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm/query"
	"github.com/impossibledb/idb/router"
)

// The audit log has one record for each rejected write. A client's commit is recorded when it fails. A statement
// that this node executes may fail in several attempts, or before any commit, so only its outcome is recorded.

// rejectedAttempt is the latest rejection among the attempts of a statement. They run one at a time.
type rejectedAttempt struct {
	collection, id string
	code           api.Code
}

type rejectedAttemptKey struct{}

// beginAttempts returns a context in which rejections are not recorded, and the place that keeps the latest one.
// The place is nil if no collection is audited.
func (s *Session) beginAttempts(ctx context.Context) (context.Context, *rejectedAttempt) {
	if !s.e.Opts.Placement.View().Audits() {
		return ctx, nil
	}
	latest := new(rejectedAttempt)
	return context.WithValue(ctx, rejectedAttemptKey{}, latest), latest
}

// auditOutcome records the error of a statement, if it has one. With an empty id it takes the document from
// the latest attempt, which may be nil.
func (s *Session) auditOutcome(collection, id string, latest *rejectedAttempt, err error) {
	e, _ := errors.AsType[*api.Error](err)
	if bad, ok := errors.AsType[*query.Error](err); ok {
		e = &api.Error{Code: bad.Code}
	}
	if e == nil {
		return
	}
	if e.Code == api.CodeNotAllowed && !s.e.Auth.RecordedAsWrite(e.Message) {
		return // it is recorded as a denial
	}
	if id == "" && e.Validation != nil {
		id = e.Validation.ID
	}
	if id == "" && latest != nil && latest.collection == collection && latest.code == e.Code {
		id = latest.id
	}
	s.e.Auth.RecordRejectedWrite(s.caller, collection, id, "transaction", e)
}

// auditRejection records a rejected write, unless it is an attempt of a statement.
func (s *Session) auditRejection(ctx context.Context, collection, id string, e *api.Error) {
	latest, isAttempt := ctx.Value(rejectedAttemptKey{}).(*rejectedAttempt)
	if !isAttempt {
		s.e.Auth.RecordRejectedWrite(s.caller, collection, id, "transaction", e)
	} else if !IsSystem(collection) {
		*latest = rejectedAttempt{collection, id, e.Code}
	}
}

// auditFailedUpdate records an update that does not fit a document. Its transaction never gets to a commit.
func (s *Session) auditFailedUpdate(ctx context.Context, collection, id string, e *api.Error) {
	if e != nil && (e.Code == api.CodeUpdateFailed || e.Code == api.CodeQueryFailed) {
		s.auditRejection(ctx, collection, id, e)
	}
}

// auditCommit records a rejected commit once for each collection that it writes.
func (s *Session) auditCommit(ctx context.Context, req *api.CommitRequest, e *api.Error) {
	if router.IsConflict(e.Code) || !s.e.Opts.Placement.View().Audits() {
		return
	}
	for i := range req.Collections {
		if c := &req.Collections[i]; len(c.Writes) > 0 {
			s.auditRejection(ctx, c.Name, rejectedID(c, e), e)
		}
	}
}

// rejectedID returns the only document that a commit writes in a collection, or else the one that its error names.
// It returns "" if there is none. Messages shorten long IDs, so several may match.
func rejectedID(c *api.TxnCollection, e *api.Error) (id string) {
	if len(c.Writes) == 1 {
		return c.Writes[0].ID
	}
	for i := range c.Writes {
		subject := router.Subject{Collection: c.Name, ID: c.Writes[i].ID}
		if !strings.HasPrefix(e.Message, subject.String()+": ") {
			continue
		}
		if id != "" && id != subject.ID {
			return ""
		}
		id = subject.ID
	}
	return id
}
