package client

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/client/route"
	"github.com/impossibledb/idb/txn/session"
)

// Sentinels for errors.Is. Every error of an operation is an *Error that
// matches at most a few of them; errors.As gives the details.
var (
	// ErrNotFound: no such document. Nothing was done. A Get in a collection that
	// does not exist matches it too.
	ErrNotFound = errors.New("client: document not found")
	// ErrCollectionNotFound: no such collection; the message suggests a name.
	ErrCollectionNotFound = errors.New("client: collection not found")
	// ErrCollectionDropped: the collection was dropped during the operation, or
	// after the time that it reads at, so its result is incomplete. The error
	// matches ErrCollectionNotFound too.
	ErrCollectionDropped = errors.New("client: collection dropped")
	// ErrVersionNotFound: the document never had that version, or did not exist
	// at that time.
	ErrVersionNotFound = errors.New("client: version not found")
	// ErrHistoryExpired: it did, but the version is past its retention.
	ErrHistoryExpired = errors.New("client: history expired")

	// ErrConflict: the write does not fit what is stored. Read again, then
	// decide. It matches every conflict: ErrVersionConflict, ErrAlreadyExists,
	// ErrUpdateFailed, ErrDuplicate, ErrWriteRejected and a collection that exists with other options.
	ErrConflict = errors.New("client: conflict")
	// ErrVersionConflict: the document has another version than IfVersion
	// expected; Error.Version is the one it has.
	ErrVersionConflict = errors.New("client: version conflict")
	// ErrAlreadyExists: Insert, or IfAbsent, of a document that exists.
	ErrAlreadyExists = errors.New("client: document already exists")
	// ErrUpdateFailed: the operators do not fit the document ($inc of a string).
	ErrUpdateFailed = errors.New("client: update failed")
	// ErrDuplicate: another document holds the value of a unique field; the
	// message names it. Nothing was done.
	ErrDuplicate = errors.New("client: duplicate value")
	// ErrReferenceViolation: the change would leave a reference without its target. Nothing was done.
	ErrReferenceViolation = errors.New("client: reference violation")
	// ErrWriteRejected: a rule of the collection rejected the document. Nothing was done.
	ErrWriteRejected = errors.New("client: write rejected")
	// ErrNotAttempted: ordered bulk, an earlier item failed. Nothing was done.
	ErrNotAttempted = errors.New("client: not attempted")

	// ErrTxConflict: a transaction read what has changed since, or met another.
	// Nothing was done; run it again from its beginning, as Transact does.
	ErrTxConflict = errors.New("client: transaction conflict")
	// ErrTxAborted: a transaction was not decided in its time, or somebody
	// aborted it. Nothing was done; run it again from its beginning.
	ErrTxAborted = errors.New("client: transaction aborted")
	// ErrTxDone: the transaction was committed or rolled back before.
	ErrTxDone = errors.New("client: transaction has ended")

	// ErrBadRequest: the request is wrong and will be wrong again: document, ID,
	// collection name, update operators, options or cursor.
	ErrBadRequest = errors.New("client: bad request")
	// ErrTooLarge: a document, a request or a query beyond the limits.
	ErrTooLarge = errors.New("client: too large")
	// ErrDiskFull: the servers refuse writes until there is space. Nothing was done.
	ErrDiskFull = errors.New("client: disk full")
	// ErrQuotaExceeded: the user may not create more of something. Nothing was done.
	ErrQuotaExceeded = errors.New("client: quota exceeded")

	// ErrQueryFailed: the query does not fit a document that it met ($divide by
	// zero); the message names both.
	ErrQueryFailed = errors.New("client: query failed")

	// ErrQueryEnded: somebody has ended the query (DB.CancelQuery).
	ErrQueryEnded = errors.New("client: query ended")

	// ErrIndexNotFound: there is no such index, or it cannot serve the query.
	ErrIndexNotFound = errors.New("client: index not found")
	// ErrIndexNeeded: with RequireIndex, a query that would look at all documents.
	ErrIndexNeeded = errors.New("client: index needed")

	// ErrUnavailable: no server could do it before the context ended. Nothing
	// was done; the same call may be made again.
	ErrUnavailable = errors.New("client: unavailable")
	// ErrNotInitialised: the nodes belong to no cluster yet.
	ErrNotInitialised = errors.New("client: cluster not initialised")
	// ErrWrongCluster: the node belongs to another cluster than expected.
	ErrWrongCluster = errors.New("client: wrong cluster")

	// ErrPartlyDone: a write in several transactions (InParts) failed after some
	// had committed; Error.Written counts their documents. Such an error matches
	// none of the sentinels that permit a retry.
	ErrPartlyDone = errors.New("client: partly done")
	// ErrOutcomeUnknown: the write may have happened, or may yet. RetryOf sends
	// it again under the same request ID and learns which.
	ErrOutcomeUnknown = errors.New("client: outcome unknown")
	// ErrOutcomeExpired: the request ID is older than what servers remember. It
	// comes to a retry of an old write only, whose error is ErrOutcomeUnknown too;
	// read the document to see.
	ErrOutcomeExpired = errors.New("client: outcome expired")

	// ErrInternal: a fault of the server; its log says more.
	ErrInternal = errors.New("client: server fault")

	// ErrClosed: the DB was closed.
	ErrClosed = route.ErrClosed
)

// Error is why an operation did not do what was asked.
type Error struct {
	// Code is the servers' answer. Without one it is CodeUnavailable: surely
	// nothing was done; or CodeOutcomeUnknown: it may have been.
	Code Code
	// Op, Collection and ID say what was asked: "put", "users", "u17".
	Op, Collection, ID string
	// Message is for people; Error returns it.
	Message string
	// Version is the document's (ErrVersionConflict, ErrAlreadyExists).
	Version uint64
	// RequestID names the write, for RetryOf; zero for reads.
	RequestID RequestID
	// Attempts counts how often the request was sent.
	Attempts int
	// Mongo is the number that MongoDB gives the same mistake in a query or an
	// update; 0: none.
	Mongo int32
	// Written is how many documents were written before the error (ErrPartlyDone).
	Written uint64
	// Validation lists the failed rules if the collection's schema rejected the document (ErrWriteRejected).
	Validation *Validation

	causes []error
	number uint32 // of the collection that the write was sent to; 0: none
}

// Error is the message, which stands alone.
func (e *Error) Error() string { return e.Message }

// Unwrap gives the context's error, if its end was the reason, and the last
// failure of a connection.
func (e *Error) Unwrap() []error { return e.causes }

// Unknown says that the write may have happened.
func (e *Error) Unknown() bool { return e.Code == api.CodeOutcomeUnknown }

// Is matches the sentinels.
func (e *Error) Is(target error) bool {
	switch target {
	case ErrConflict:
		return e.Code >= 300 && e.Code < 400 && e.Code != api.CodeNotAttempted && e.Code != api.CodeQueryFailed && e.Code != api.CodeIndexNeeded
	case ErrBadRequest:
		return e.Code >= 100 && e.Code < 200
	case ErrUnavailable:
		return e.Code.Retryable() && e.Written == 0
	case ErrTxConflict, ErrTxAborted:
		return sentinel(e.Code) == target && e.Written == 0
	case ErrNotFound:
		isGet := e.Op == "get" || e.Op == "get for update"
		return e.Code == api.CodeNotFound || isGet && e.Code == api.CodeCollectionNotFound && !e.Is(ErrCollectionDropped)
	case ErrPartlyDone:
		return e.Written > 0
	case ErrCollectionDropped:
		return e.Code == api.CodeCollectionNotFound && e.Mongo == api.MongoQueryKilled
	}
	s := sentinel(e.Code)
	return s != nil && s == target
}

// sentinel is the one joint between codes and sentinels.
func sentinel(code Code) error {
	switch code {
	case api.CodeNotFound:
		return ErrNotFound
	case api.CodeCollectionNotFound:
		return ErrCollectionNotFound
	case api.CodeVersionNotFound:
		return ErrVersionNotFound
	case api.CodeHistoryExpired:
		return ErrHistoryExpired
	case api.CodeVersionConflict:
		return ErrVersionConflict
	case api.CodeAlreadyExists:
		return ErrAlreadyExists
	case api.CodeConsumerNotFound:
		return ErrConsumerNotFound
	case api.CodePluginNotFound:
		return ErrPluginNotFound
	case api.CodePluginRejected:
		return ErrPluginRejected
	case api.CodePluginFailed:
		return ErrPluginFailed
	case api.CodeWorkerFenced:
		return ErrWorkerFenced
	case api.CodeJobNotFound:
		return ErrJobNotFound
	case api.CodeUpdateFailed:
		return ErrUpdateFailed
	case api.CodeReferenceViolation:
		return ErrReferenceViolation
	case api.CodeWriteRejected:
		return ErrWriteRejected
	case api.CodeNotAttempted:
		return ErrNotAttempted
	case api.CodeDuplicateValue:
		return ErrDuplicate
	case api.CodeTxnConflict:
		return ErrTxConflict
	case api.CodeTxnAborted:
		return ErrTxAborted
	case api.CodeQueryFailed:
		return ErrQueryFailed
	case api.CodeQueryEnded:
		return ErrQueryEnded
	case api.CodeIndexNotFound:
		return ErrIndexNotFound
	case api.CodeIndexNeeded:
		return ErrIndexNeeded
	case api.CodeDiskFull:
		return ErrDiskFull
	case api.CodeQuotaExceeded:
		return ErrQuotaExceeded
	case api.CodeNotInitialised:
		return ErrNotInitialised
	case api.CodeWrongCluster:
		return ErrWrongCluster
	case api.CodeOutcomeUnknown:
		return ErrOutcomeUnknown
	case api.CodeOutcomeExpired:
		return ErrOutcomeExpired
	case api.CodeInternal:
		return ErrInternal
	}
	if session.IsTooLarge(code) {
		return ErrTooLarge
	}
	return nil
}

// what names the target of an operation: "put users/u17".
func what(op, collection, id string) string {
	return session.Op{Name: op, Collection: collection, ID: id}.String()
}

// clip is an ID in a message, which stays short whatever the ID is.
func clip(id string) string { return session.ShortID(id) }

// refused is an error that was found before anything was sent.
func refused(code Code, op, collection, id, format string, args ...any) *Error {
	e := &Error{Code: code, Op: op, Collection: collection, ID: id}
	e.Message = what(op, collection, id) + ": " + fmt.Sprintf(format, args...)
	return e
}

// causedBy sets the error that e wraps, and returns e.
func (e *Error) causedBy(cause error) *Error {
	e.causes = []error{cause}
	return e
}

// badDocument words an error of package doc.
func badDocument(err error, op, collection, id string) *Error {
	code := api.CodeBadDocument
	switch {
	case errors.Is(err, doc.ErrTooLarge):
		code = api.CodeDocumentTooLarge
	case errors.Is(err, doc.ErrTooDeep):
		code = api.CodeTooDeep
	case errors.Is(err, doc.ErrBadID):
		code = api.CodeBadID
	}
	return refused(code, op, collection, id, "%v", err).causedBy(err)
}

// ofRefusal is a server's refusal as an error.
func ofRefusal(r *api.Error, op, collection, id string) *Error {
	e := &Error{
		Code: r.Code, Op: op, Collection: collection, ID: id,
		Message: r.Message, Version: r.Version, Mongo: int32(r.Mongo), Validation: r.Validation,
	}
	if e.Message == "" {
		e.Message = fmt.Sprintf("%s: rejected with code %d", what(op, collection, id), r.Code)
	}
	return e
}

// ofFailure is the error of a request that ended as err.
func ofFailure(err error, op, collection, id string) *Error {
	var f *route.Failure
	if e, ok := err.(*Error); ok && (e.Code == api.CodeNotAllowed || e.Code == api.CodeNotLoggedIn) {
		denied := *e // of a request that this one depends on
		return &denied
	}
	if !errors.As(err, &f) {
		return refused(api.CodeUnavailable, op, collection, id, "%v", err).causedBy(err)
	}
	if f.Final() {
		e := ofRefusal(f.Refusal, op, collection, id)
		e.Attempts = f.Attempts
		return e
	}
	e := &Error{Op: op, Collection: collection, ID: id, Attempts: f.Attempts, causes: f.Unwrap()}
	var b strings.Builder
	b.WriteString(what(op, collection, id))
	if f.Unknown {
		e.Code = api.CodeOutcomeUnknown
		b.WriteString(": outcome unknown: the request may have been applied")
	} else {
		e.Code = api.CodeUnavailable
		if f.Refusal != nil && f.Refusal.Code == api.CodeNotInitialised {
			e.Code = api.CodeNotInitialised
		}
		b.WriteString(api.NotExecuted)
	}
	switch {
	case errors.Is(f.Ended, ErrClosed):
		b.WriteString("; the client was closed")
	case errors.Is(f.Ended, context.Canceled):
		b.WriteString("; the context was canceled")
	case errors.Is(f.Ended, context.DeadlineExceeded):
		b.WriteString("; timed out")
	}
	if f.Step != "" {
		b.WriteString(" while " + f.Step + ",")
	}
	switch took := f.Took.Round(time.Millisecond); {
	case f.Attempts > 0:
		fmt.Fprintf(&b, " after %s and %s", plural(f.Attempts, "attempt"), took)
	case took == 0:
		b.WriteString(" before anything was sent")
	default:
		fmt.Fprintf(&b, " after %s, before a node was reached", took)
	}
	if cause := f.Cause(); cause != "" {
		b.WriteString("; last: " + cause)
	}
	switch {
	case f.Unknown && f.Ended == nil && f.Refusal != nil && f.Refusal.Code == api.CodeOutcomeExpired:
		e.causes = append(e.causes, ErrOutcomeExpired)
		b.WriteString(" (the request ID has expired: read to check)")
	case f.Unknown:
		b.WriteString(" (retry with the same request ID using client.RetryOf, or read to check)")
	case errors.Is(f.Ended, ErrClosed):
	default:
		b.WriteString(" (safe to retry)")
	}
	e.Message = b.String()
	return e
}

// interrupted is the error of an operation that had returned or written documents before.
func interrupted(err error, written uint64) error {
	cause, ok := asError(err)
	if !ok {
		return err
	}
	e := *cause
	if e.Code == api.CodeCollectionNotFound {
		e.Mongo = api.MongoQueryKilled
	}
	if e.Written = written; written > 0 {
		e.Message = api.PartlyDone(written, e.Message)
	}
	return &e
}

func plural(n int, thing string) string {
	if n == 1 {
		return "1 " + thing
	}
	return fmt.Sprintf("%d %ss", n, thing)
}
