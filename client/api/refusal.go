package api

import (
	"context"
	"errors"
	"fmt"
	"strconv"
)

// Refuse makes an Error. The text says what was wrong, where, and what to do:
// "users/u17: version is 9, the write expected 8 (re-read and retry)".
func Refuse(code Code, format string, args ...any) *Error {
	return &Error{Code: code, Message: fmt.Sprintf(format, args...)}
}

// CodeOf is the outcome that an error of Conn tells: its own code if the
// server answered; OutcomeUnknown if the request may have arrived and has no
// answer; Unavailable if it never left, Timeout if that was for lack of time.
func CodeOf(err error) Code {
	if err == nil {
		return CodeOK
	}
	if lost, ok := errors.AsType[*ConnError](err); ok {
		switch {
		case lost.Sent:
			return CodeOutcomeUnknown
		case errors.Is(lost.Err, context.DeadlineExceeded), errors.Is(lost.Err, context.Canceled):
			return CodeTimeout
		}
		return CodeUnavailable
	}
	if refusal, ok := errors.AsType[*Error](err); ok {
		return refusal.Code
	}
	return CodeInternal
}

// String is the code's name, as in metrics and in -o json, or its number.
func (c Code) String() string {
	if name, ok := codeNames[c]; ok {
		return name
	}
	return strconv.Itoa(int(c))
}
