package mongo

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/fsm/query"
	"github.com/impossibledb/idb/router/engine/pipeline"
)

// Error is a refusal as MongoDB's clients get it. Programs act on the code.
type Error struct {
	Code   int32
	Text   string
	Labels []string // for drivers: what another try may do

	duplicate *duplicateKey // of a value that another document has; nil: it is another error
	info      doc.Raw       // errInfo of a document that failed validation, or nil

	fixed bool // the labels stay as they are

	topology *topology // of a node that leaves; nil: drivers learn nothing of it
}

// topology is what drivers compare to see that something has changed.
type topology struct {
	process doc.ObjectID
	counter int64
}

func (e *Error) Error() string { return e.Text }

func refuse(code int32, format string, args ...any) *Error {
	return &Error{Code: code, Text: fmt.Sprintf(format, args...)}
}

// MongoDB's codes that this package gives.
const (
	codeInternal             = 1
	codeBadValue             = 2
	codeHostUnreachable      = 6
	codeFailedToParse        = 9
	codeUnsupportedFormat    = 12
	codeUnauthorized         = 13
	codeAuthentication       = 18
	codeTypeMismatch         = 14
	codeOverflow             = 15
	codeInvalidLength        = 16
	codeIllegalOperation     = 20
	codeInvalidBSON          = 22
	codeNamespaceNotFound    = 26
	codeIndexNotFound        = 27
	codeCursorNotFound       = 43
	codeCursorInUse          = 279
	codeNamespaceExists      = 48
	codeTimeExpired          = 50
	codeDollarName           = 52
	codeInvalidID            = 53
	codeCommandNotFound      = 59
	codeImmutableField       = 66
	codeCannotCreateIndex    = 67
	codeInvalidOptions       = 72
	codeInvalidNamespace     = 73
	codeShutdown             = 91
	codeRecovering           = 13436
	codeWriteConflict        = 112
	codeNotSupported         = 115
	codeValidationFailure    = 121
	codeNoTransaction        = 251
	codeSnapshotTooOld       = 239
	codeNoMemory             = 292
	codeQuotaExceeded        = 12501
	codeOverloaded           = 462
	codeTooLarge             = 10334
	codeDuplicateKey         = 11000
	codeOutOfDisk            = 14031
	codeChecksum             = 40354
	codeUnsupportedOp        = 352
	codeDuplicateField       = 40413
	codeMissingField         = 40414
	codeUnknownField         = 40415
	codeUnknownStage         = 40324
	codeTransactionTooOld    = 225
	codeIncompleteHistory    = 217
	codeTransactionCommitted = 256
	codeTransactionTooLarge  = 257
	codeConflictingOperation = 117
	codeNotInTransaction     = 263
	codeViewTooDeep          = 165
	codeNotOnView            = 166
	codeOptionNotSupported   = 167
	codeViewCycle            = 5
	codeCannotConvert        = 359
	codeIndexKeysConflict    = 86
	codeIndexOptionsDiffer   = 85
	codeAmbiguousIndex       = 181
	codeProjectionComputes   = 51271
	codeCommandFailed        = 125
	codeAPIVersion           = 322
	codeAPIStrict            = 323
	codeQueryRejected        = 411
	codeInterrupted          = 11601
	codeReauthenticate       = 391 // drivers then log in again, and repeat the command
)

// codeNames are those of MongoDB. A code without a name is "Location" and the number.
var codeNames = map[int32]string{
	codeViewCycle: "GraphContainsCycle", codeCannotConvert: "CannotConvertIndexToUnique",
	codeUnsupportedFormat: "UnsupportedFormat", codeCommandFailed: "CommandFailed", codeInvalidUUID: "InvalidUUID",
	codeAPIVersion: "APIVersionError", codeAPIStrict: "APIStrictError", codeQueryRejected: "QueryRejectedBySettings",
	codeInternal: "InternalError", codeBadValue: "BadValue", codeHostUnreachable: "HostUnreachable",
	codeFailedToParse: "FailedToParse", codeUnauthorized: "Unauthorized", codeAuthentication: "AuthenticationFailed", codeTypeMismatch: "TypeMismatch",
	codeOverflow: "Overflow", codeInvalidLength: "InvalidLength", codeIllegalOperation: "IllegalOperation", codeInvalidBSON: "InvalidBSON",
	codeNamespaceNotFound: "NamespaceNotFound", codeIndexNotFound: "IndexNotFound", 28: "PathNotViable",
	40: "ConflictingUpdateOperators", codeCursorNotFound: "CursorNotFound", codeCursorInUse: "CursorInUse", codeNamespaceExists: "NamespaceExists",
	codeTimeExpired: "MaxTimeMSExpired", codeDollarName: "DollarPrefixedFieldName", codeInvalidID: "InvalidIdField",
	54: "NotSingleValueField", 56: "EmptyFieldName", codeCommandNotFound: "CommandNotFound", codeImmutableField: "ImmutableField",
	codeValidationFailure: "DocumentValidationFailure",
	codeCannotCreateIndex: "CannotCreateIndex", codeInvalidOptions: "InvalidOptions", codeInvalidNamespace: "InvalidNamespace",
	codeIndexOptionsDiffer: "IndexOptionsConflict", codeIndexKeysConflict: "IndexKeySpecsConflict", codeShutdown: "ShutdownInProgress",
	codeWriteConflict: "WriteConflict", codeNotSupported: "CommandNotSupported", 146: "ExceededMemoryLimit",
	168: "InvalidPipelineOperator", 197: "InvalidIndexSpecificationOption", 224: "QueryFeatureNotAllowed",
	codeSnapshotTooOld: "SnapshotTooOld", 241: "ConversionFailure", codeNoTransaction: "NoSuchTransaction",
	codeNoMemory: "QueryExceededMemoryLimitNoDiskUseAllowed", codeUnsupportedOp: "UnsupportedOpQueryCommand",
	codeQuotaExceeded: "QuotaExceeded",
	codeOverloaded:    "IngressRequestRateLimitExceeded", codeTooLarge: "BSONObjectTooLarge", codeDuplicateKey: "DuplicateKey",
	codeTransactionTooOld: "TransactionTooOld", codeIncompleteHistory: "IncompleteTransactionHistory", codeTransactionCommitted: "TransactionCommitted",
	codeTransactionTooLarge: "TransactionTooLarge",
	codeViewTooDeep:         "ViewDepthLimitExceeded", codeNotOnView: "CommandNotSupportedOnView", codeOptionNotSupported: "OptionNotSupportedOnView",
	codeConflictingOperation: "ConflictingOperationInProgress", codeNotInTransaction: "OperationNotSupportedInTransaction",
	codeInterrupted: "Interrupted", codeOutOfDisk: "OutOfDiskSpace", codeAmbiguousIndex: "AmbiguousIndexKeyPattern",
	codeReauthenticate: "ReauthenticationRequired", api.MongoQueryKilled: "QueryPlanKilled",
	codeRecovering: "NotPrimaryOrSecondary",
}

// CodeName is MongoDB's name of a code.
func CodeName(code int32) string {
	if name := codeNames[code]; name != "" {
		return name
	}
	return fmt.Sprintf("Location%d", code)
}

// Labels that drivers act on.
const (
	labelTransient = "TransientTransactionError"
	labelRepeat    = "RetryableWriteError"
	labelUnknown   = "UnknownTransactionCommitResult"
	labelOverload  = "SystemOverloadedError"
	labelRetryable = "RetryableError"
)

// codes joins the codes of package api to MongoDB's.
var codes = map[api.Code]struct {
	code   int32
	labels []string
}{
	api.CodeBadRequest:         {code: codeBadValue},
	api.CodeBadDocument:        {code: codeBadValue},
	api.CodeBadUpdate:          {code: codeFailedToParse},
	api.CodeBadID:              {code: codeInvalidID},
	api.CodeBadCollection:      {code: codeInvalidNamespace},
	api.CodeBadCursor:          {code: codeCursorNotFound},
	api.CodeBadQuery:           {code: codeBadValue},
	api.CodeBadPolicy:          {code: codeBadValue},
	api.CodeUnsupported:        {code: codeNotSupported},
	api.CodeNotTrusted:         {code: codeUnauthorized},
	api.CodeNotLoggedIn:        {code: codeReauthenticate}, // the login has ended meanwhile
	api.CodeNotAllowed:         {code: codeUnauthorized},
	api.CodeCollectionNotFound: {code: codeNamespaceNotFound},
	api.CodeHistoryExpired:     {code: codeSnapshotTooOld},
	api.CodeAlreadyExists:      {code: codeDuplicateKey},
	api.CodeDuplicateValue:     {code: codeDuplicateKey},
	api.CodeWriteRejected:      {code: codeValidationFailure},
	api.CodeReferenceViolation: {code: codeValidationFailure},
	api.CodeUpdateFailed:       {code: codeBadValue},
	api.CodeQueryFailed:        {code: codeBadValue},
	api.CodePluginNotFound:     {code: codeBadValue},
	api.CodePluginDisabled:     {code: codeBadValue},
	api.CodePluginRejected:     {code: codeBadValue},
	api.CodePluginFailed:       {code: codePluginFailed},
	api.CodeCollectionExists:   {code: codeNamespaceExists},
	api.CodeTxnConflict:        {code: codeWriteConflict, labels: []string{labelTransient}},
	api.CodeTxnAborted:         {code: codeNoTransaction, labels: []string{labelTransient}},
	api.CodeVersionConflict:    {code: codeWriteConflict},
	api.CodeDocumentTooLarge:   {code: codeTooLarge},
	api.CodeFrameTooLarge:      {code: codeTooLarge},
	api.CodeTooManyItems:       {code: codeTransactionTooLarge},
	api.CodeQuotaExceeded:      {code: codeQuotaExceeded},
	api.CodeTooDeep:            {code: codeOverflow},
	api.CodeQueryTooLarge:      {code: codeNoMemory},
	api.CodeCostExceeded:       {code: codeNoMemory},
	api.CodeQueryEnded:         {code: codeInterrupted},
	api.CodeDiskFull:           {code: codeOutOfDisk},
	api.CodeUnavailable:        {code: codeHostUnreachable, labels: []string{labelOverload, labelRetryable}},
	api.CodeOverloaded:         {code: codeOverloaded, labels: []string{labelOverload, labelRetryable}},
	api.CodeTooManyRequests:    {code: codeOverloaded, labels: []string{labelOverload, labelRetryable}},
	api.CodeNotInitialised:     {code: codeHostUnreachable},
	api.CodeOutcomeUnknown:     {code: codeHostUnreachable},
}

// wordOf is an error of any package as MongoDB's clients get it.
func wordOf(err error) *Error {
	if partial, ok := errors.AsType[*pipeline.PartialError](err); ok {
		e := *wordOf(partial.Err)
		e.Text, e.Labels = api.PartlyDone(partial.Written, e.Text), nil
		return &e
	}
	if own, ok := errors.AsType[*Error](err); ok {
		return own
	}
	if bad, ok := errors.AsType[*query.Error](err); ok {
		if bad.Mongo == 0 {
			return refuse(codeBadValue, "%s", bad.Error())
		}
		return refuse(bad.Mongo, "%s", bad.Error())
	}
	if errors.Is(err, context.DeadlineExceeded) && !hasCode(err, api.CodeOutcomeUnknown) {
		return refuse(codeHostUnreachable, "%v", err)
	}
	e := apiError(err)
	if e == nil && errors.Is(err, context.Canceled) { // the node shuts down; labelled handles killOp
		return refuse(codeHostUnreachable, "%v", err)
	}
	if e == nil {
		return refuse(codeInternal, "%v", err)
	}
	known, ok := codes[e.Code]
	switch {
	case !ok && e.Code.Retryable(): // the engine's retry deadline has passed
		known = codes[api.CodeUnavailable]
	case !ok:
		known.code = codeInternal
	}
	if e.Mongo != 0 {
		known.code = int32(e.Mongo)
	}
	if e.Validation != nil { // programs look for MongoDB's message
		return &Error{Code: known.code, Text: "Document failed validation: " + e.Message, info: e.Validation.Info}
	}
	return &Error{Code: known.code, Text: e.Message, Labels: known.labels}
}

// apiError returns the engine's error in the chain of err, or nil.
func apiError(err error) *api.Error {
	e, _ := errors.AsType[*api.Error](err)
	return e
}

// hasCode reports whether err is an error of the engine with a code.
func hasCode(err error, code api.Code) bool {
	e := apiError(err)
	return e != nil && e.Code == code
}

// noCollection reports whether err says that there is no collection, and so no document. That is not
// so if the collection was dropped during the command.
func noCollection(err error) bool {
	e := apiError(err)
	return e != nil && e.Code == api.CodeCollectionNotFound && e.Mongo != api.MongoQueryKilled
}

// timedOut reports whether err is the result of the command's maxTimeMS. The engine reports a deadline as
// a retryable error, which does not wrap that of the context.
func (c *call) timedOut(err error) bool {
	if c.limit == 0 || hasCode(err, api.CodeOutcomeUnknown) {
		return false
	}
	e := apiError(err)
	return errors.Is(err, context.DeadlineExceeded) || e != nil && e.Code.Retryable() && time.Since(c.began) >= c.limit
}

// isPassing says that a write may succeed at another try, perhaps at another node.
func (e *Error) isPassing() bool {
	switch e.Code {
	case codeHostUnreachable, codeShutdown, codeOverloaded, codeWriteConflict:
		return true
	}
	return false
}

// partlyDone is the error of a command that has committed a number of documents. In a client's
// transaction nothing is committed yet.
func (c *call) partlyDone(written uint64, err error) error {
	if c.session.txn != nil || mutant.On(mutant.PartlyDoneRetried) {
		return err
	}
	return pipeline.PartlyDone(written, err)
}

// labelled is an error with the labels that it has for this command. After a commit, only a retryable
// write keeps a label: its retry continues from the session records.
func (c *call) labelled(err error) error {
	var written uint64
	if partial, ok := errors.AsType[*pipeline.PartialError](err); ok {
		written, err = partial.Written, partial.Err
	}
	e := *wordOf(err)
	switch {
	case c.run.Ended() && hasCode(err, api.CodeOutcomeUnknown):
		e = *refuse(codeInterrupted, "operation was interrupted: %v", err)
	case c.run.Ended():
		e = *refuse(codeInterrupted, "operation was interrupted: it was killed")
	case c.timedOut(err):
		e = *refuse(codeTimeExpired, "operation exceeded time limit: %v", err)
	}
	if written > 0 {
		e.Text, e.Labels = api.PartlyDone(written, e.Text), nil
	} else if c.session.repeats { // an earlier attempt may have committed
		e.Text = api.WithoutRetryAdvice(e.Text)
	}
	if e.fixed {
		return &e
	}
	known := e.Labels
	e.Labels = nil
	for _, label := range known {
		if label != labelTransient || c.has("autocommit") {
			e.Labels = append(e.Labels, label)
		}
	}
	commits := len(c.list) > 0 && c.list[0].name == "commitTransaction"
	switch {
	case commits && hasCode(err, api.CodeOutcomeUnknown):
		e.Labels = append(e.Labels, labelRepeat, labelUnknown)
	case c.has("autocommit") && !commits && e.isPassing() && !slices.Contains(e.Labels, labelTransient):
		e.Labels = append(e.Labels, labelTransient)
	case c.session.repeats && e.isPassing():
		e.Labels = append(e.Labels, labelRepeat)
	}
	return &e
}

// write appends the error to an answer.
func (e *Error) write(r *reply) {
	r.double("ok", 0)
	r.string("errmsg", e.Text)
	r.int32("code", int(e.Code))
	r.string("codeName", CodeName(e.Code))
	if e.duplicate != nil {
		_ = e.duplicate.write(r) // values that came from a client
	}
	if len(e.info) > 0 {
		_ = r.value("errInfo", e.info) // values that came from a client
	}
	if e.topology != nil {
		r.document("topologyVersion")
		r.objectID("processId", e.topology.process)
		r.int64("counter", e.topology.counter)
		r.end()
	}
	r.labels(e.Labels)
}

func (r *reply) labels(all []string) {
	if len(all) > 0 {
		r.strings("errorLabels", all...)
	}
}

// concernError tells of a write that was done, but not as safely as the client wanted. Only fail
// points have it: here every write is on the disks of a majority before its answer.
type concernError struct {
	what   doc.Raw
	labels []string
}

func (e *concernError) write(r *reply) error {
	r.labels(e.labels)
	return r.value("writeConcernError", e.what)
}
