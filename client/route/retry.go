package route

import (
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/impossibledb/idb/client/api"
)

// retryAction is the client's reaction to a rejection.
type retryAction uint8

const (
	retrySafe      retryAction = iota // nothing was applied: retry
	retryAmbiguous                    // it may have been applied: retry with the same ID
	failFinal                         // return the error
	failUnknown                       // give up; the outcome is unknown
)

// Decisive reports whether an error determines the outcome of all attempts of a request. Either the log recorded it
// under the request ID, or every attempt would get it. Any other error says nothing about an earlier attempt whose
// response was lost.
func Decisive(code api.Code) bool {
	switch code {
	case api.CodeBadRequest, api.CodeBadDocument, api.CodeBadUpdate, api.CodeBadID,
		api.CodeBadCollection, api.CodeBadCursor, api.CodeUnsupported, api.CodeFutureTime, api.CodeBadQuery,
		api.CodeNotFound, api.CodeVersionNotFound, api.CodeHistoryExpired,
		api.CodeVersionConflict, api.CodeAlreadyExists, api.CodeUpdateFailed, api.CodeWriteRejected,
		api.CodeCollectionExists, api.CodeNotAttempted, api.CodeTxnConflict, api.CodeTxnAborted, api.CodeDuplicateValue, api.CodeQueryFailed, api.CodeQueryTooLarge, api.CodeCostExceeded, api.CodeQueryEnded,
		api.CodeBadPolicy, api.CodeBadIndex, api.CodeIndexNotFound, api.CodeIndexExists, api.CodeIndexNeeded,
		api.CodeJobNotFound, api.CodeJobExists, api.CodeKeyVault,
		api.CodeConsumerNotFound, api.CodeConsumerExists, api.CodeWorkerFenced,
		api.CodeLinkRejected, api.CodeLinkNotFound, api.CodeLinkConnection,
		api.CodeBadPlugin, api.CodePluginNotGranted, api.CodePluginNotFound, api.CodePluginDisabled, api.CodePluginRejected, api.CodePluginFailed, api.CodePluginExists,
		api.CodeDocumentTooLarge, api.CodeTooDeep, api.CodeTooManyItems, api.CodeQuotaExceeded, api.CodeReferenceViolation:
		return true
	}
	return false
}

// classify returns the reaction to a rejection. lost reports that an earlier attempt may have been received without
// its response arriving.
func classify(code api.Code, mutates, lost bool) retryAction {
	switch {
	case code == api.CodeOutcomeUnknown:
		return retryAmbiguous
	case code.Retryable(), code == api.CodeTooManyRequests, code == api.CodeTooManyConns:
		return retrySafe
	case code == api.CodeInternal:
		if mutates {
			return retryAmbiguous
		}
		return retrySafe
	case !mutates || !lost || Decisive(code):
		return failFinal
	case code == api.CodeDiskFull:
		// A retry can still find out whether the lost attempt was written before the disk filled.
		return retrySafe
	}
	return failUnknown
}

// Pending classifies the error of one item of a bulk request. pending means that the item must be sent again, and
// doubtful that it may have been applied.
func Pending(e *api.Error, lost bool) (pending, doubtful bool) {
	switch classify(e.Code, true, lost) {
	case retrySafe:
		return true, lost
	case retryAmbiguous:
		return true, true
	case failUnknown:
		return false, true
	}
	return false, false
}

// internalTries is how many internal errors or malformed responses a request gets before it fails.
const internalTries = 3

// Failure is the error of a request that did not succeed.
type Failure struct {
	// Refusal is the last rejection, or nil if no server responded.
	Refusal *api.Error
	// Err is the last failure to reach a server, if that came after the rejection.
	Err error
	// Ended is the context's error or ErrClosed, if that ended the request.
	Ended error
	// Unknown reports that the request may have taken effect, or still may.
	Unknown bool
	// Attempts counts the frames that were sent.
	Attempts int
	// Node is the target of the last attempt, or empty if none was reachable.
	Node string
	// Took is the time from the first attempt to the end.
	Took time.Duration
	// Step names the preparatory request that failed, if it was not the caller's own: "its collection was looked up".
	Step string
}

// Final reports whether a server rejected the request permanently, with Refusal.
func (f *Failure) Final() bool { return f.Refusal != nil && f.Ended == nil && !f.Unknown }

// Cause describes the last errors for a message.
func (f *Failure) Cause() string {
	var parts []string
	if f.Refusal != nil {
		parts = append(parts, f.Refusal.Message)
	}
	if f.Err != nil {
		where := f.Node
		if where != "" {
			where += ": "
		}
		parts = append(parts, where+f.Err.Error())
	}
	return strings.Join(parts, "; ")
}

func (f *Failure) Error() string {
	switch {
	case f.Final():
		return f.Refusal.Message
	case f.Unknown:
		return fmt.Sprintf("outcome unknown after %d attempts in %s: %s", f.Attempts, f.Took.Round(time.Millisecond), f.Cause())
	}
	return fmt.Sprintf("not done after %d attempts in %s: %s", f.Attempts, f.Took.Round(time.Millisecond), f.Cause())
}

// Unwrap returns the context's error and the last causes.
func (f *Failure) Unwrap() []error {
	var errs []error
	for _, e := range []error{f.Ended, f.Err} {
		if e != nil {
			errs = append(errs, e)
		}
	}
	if f.Refusal != nil {
		errs = append(errs, f.Refusal)
	}
	return errs
}

// responseError is a response that cannot be decoded. It hides the decoder's *api.Error, which would otherwise look
// like a rejection of the request.
type responseError struct{ err error }

func (e *responseError) Error() string { return "unreadable answer: " + e.err.Error() }

// BadAnswer marks an error of Exchange.Read as a malformed response.
func BadAnswer(err error) error {
	if err == nil {
		return nil
	}
	return &responseError{err}
}

// maybeSent reports whether a failed call may have reached the server.
func maybeSent(err error) bool {
	if lost, ok := errors.AsType[*api.ConnError](err); ok {
		return lost.Sent
	}
	return !errors.Is(err, errDown)
}
