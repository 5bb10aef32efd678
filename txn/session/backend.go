package session

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"strings"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/txn/hlc"
)

// Backend executes the requests of a transaction. It routes them and retries transient failures.
// It is safe for concurrent use.
type Backend interface {
	Catalog

	// Get reads documents at a timestamp. The result has nil for a document that does not exist.
	Get(ctx context.Context, collection string, ids []string, at hlc.Timestamp) ([]*api.Document, error)
	// Scan returns the documents of all pages. req.Limit is the page size.
	Scan(ctx context.Context, req api.ScanRequest) iter.Seq2[api.Document, error]
	// Find returns one response, with its pages joined.
	Find(ctx context.Context, req *api.FindRequest) (api.FindPage, error)
	Evaluate(ctx context.Context, req *api.EvaluateRequest) (api.EvaluateReply, error)
	UniqueValues(ctx context.Context, req *api.UniqueValuesRequest) (api.UniqueValuesReply, error)
	// Lock leaves only CodeNotFound in the reply's result. It returns any other error.
	Lock(ctx context.Context, req *api.LockRequest) (api.LockReply, error)
	// Unlock is best effort, because locks expire.
	Unlock(ctx context.Context, req *api.UnlockRequest)
	// Commit sends the request until its outcome is known or ctx ends. repeat says that an earlier call
	// ended with an unknown outcome.
	Commit(ctx context.Context, req *api.CommitRequest, repeat bool) (api.CommitReply, error)

	Clock() Clock
	Contention() *Contention
	// Bound gives ctx the default deadline of an operation if it has none. cancel may be nil.
	Bound(ctx context.Context) (bounded context.Context, cancel context.CancelFunc)
	// Error builds what the backend's caller sees when op fails. cause is an error of the backend, ErrDone
	// or nil. status, unless it is nil, has the code and the message.
	Error(op Op, status *api.Error, cause error) error
}

// Clock estimates the cluster's time.
type Clock interface {
	// Now is at or after every timestamp that the clock has observed.
	Now() hlc.Timestamp
	// Observe advances the estimate to a timestamp that a node has reported.
	Observe(ts uint64)
	// Correct sets back an estimate that a node has rejected as in the future.
	Correct(ts hlc.Timestamp)
}

// ErrDone is the cause of an error about a transaction that has ended.
var ErrDone = errors.New("session: transaction has ended")

// Op identifies an operation in errors.
type Op struct {
	Name, Collection, ID string
	Commit               api.RequestID // of a failed commit
}

// String is how a message begins: "put users/u17".
func (o Op) String() string {
	switch {
	case o.Collection == "":
		return o.Name
	case o.ID == "":
		return o.Name + " " + o.Collection
	}
	return o.Name + " " + o.Collection + "/" + ShortID(o.ID)
}

// ShortID formats a document's ID for a message, truncated if it is long.
func ShortID(id string) string {
	id = doc.FormatID(id)
	if len(id) <= 128 {
		return id
	}
	return strings.ToValidUTF8(id[:128], "") + "…"
}

// reject builds an error that this package has detected itself.
func reject(b Backend, code api.Code, op Op, format string, args ...any) error {
	return b.Error(op, api.Refuse(code, "%s: %s", op, fmt.Sprintf(format, args...)), nil)
}

// amend returns err with a changed status.
func amend(b Backend, err error, change func(*api.Error)) error {
	status := b.Status(err)
	if status == nil {
		return err
	}
	changed := *status
	change(&changed)
	return b.Error(Op{}, &changed, err)
}

// codeOf returns the code of err. It is CodeInternal for an error that is not the backend's.
func codeOf(c Catalog, err error) api.Code {
	if err == nil {
		return api.CodeOK
	}
	if status := c.Status(err); status != nil {
		return status.Code
	}
	return api.CodeInternal
}

// isConflict reports whether a transaction had no effect and may succeed if it runs again.
func isConflict(code api.Code) bool { return code == api.CodeTxnConflict || code == api.CodeTxnAborted }

// IsTooLarge reports whether a request exceeded a limit of size or cost.
func IsTooLarge(code api.Code) bool {
	switch code {
	case api.CodeDocumentTooLarge, api.CodeTooDeep, api.CodeFrameTooLarge, api.CodeTooManyItems, api.CodeQueryTooLarge, api.CodeCostExceeded:
		return true
	}
	return false
}

// isDropped reports whether a collection existed at a read's timestamp and was dropped since.
func isDropped(status *api.Error) bool {
	return status.Code == api.CodeCollectionNotFound && status.Mongo == api.MongoQueryKilled
}
