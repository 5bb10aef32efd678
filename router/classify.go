package router

import (
	"errors"

	"github.com/impossibledb/idb/client/api"
)

// CodeOf returns the code of an *api.Error. Any other error has CodeOK, so it equals no code that a caller handles.
func CodeOf(err error) api.Code {
	if e, ok := errors.AsType[*api.Error](err); ok {
		return e.Code
	}
	return api.CodeOK
}

// IsConflict reports whether a transaction has failed because of another one.
func IsConflict(code api.Code) bool {
	return code == api.CodeTxnConflict || code == api.CodeTxnAborted
}

// JobRetries reports whether background work is repeated after an error, and does not fail.
func JobRetries(code api.Code) bool {
	switch code {
	case api.CodeOutcomeExpired, api.CodeDiskFull, api.CodeFutureTime:
		return true
	}
	return code.Retryable() || code.Unknown() || IsConflict(code)
}

// RejectsDocument reports whether an error may be caused by one document of a batch, or by the batch's size.
func RejectsDocument(code api.Code) bool {
	isCondition := code >= api.CodeVersionConflict && code <= api.CodeTooManyItems
	return isCondition || code == api.CodeBadDocument || code == api.CodeBadUpdate
}

// AsError returns e as an error, which is nil if e is.
func AsError(e *api.Error) error {
	if e == nil {
		return nil
	}
	return e
}
