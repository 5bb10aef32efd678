// Package exit has the exit codes of idb, and the errors that carry them.
package exit

import (
	"context"
	"errors"
	"fmt"
	"os"
	"regexp"
	"strings"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
)

// Exit codes. Scripts decide by them; docs/cli.md lists them.
const (
	OK          = 0
	Fault       = 1   // a fault of the server or of this machine
	Usage       = 2   // the command line or a setting is wrong
	Refused     = 3   // the input is wrong: not JSON, not a document, not an update
	NotFound    = 4   // no such document, version or collection
	Conflict    = 5   // it does not fit what is stored
	Limit       = 6   // too large, too many, too deep, disk full
	Unavailable = 7   // no node or no majority answered; nothing was done
	Unknown     = 8   // the write may or may not have happened
	Incomplete  = 9   // an import, export or bulk did a part of its work
	Start       = 10  // the node could not start
	Stopped     = 11  // the node stopped because something failed
	Interrupted = 130 // Ctrl-C
)

// Error is an error with its exit code decided where it arose.
type Error struct {
	code int
	err  error
}

func (e *Error) Error() string { return e.err.Error() }

func (e *Error) Unwrap() error { return e.err }

// Said is a failure that was told already; only its code is left.
type Said struct{ Code int }

func (e *Said) Error() string { return fmt.Sprintf("exit code %d", e.Code) }

// Usagef returns an error of the command line.
func Usagef(format string, args ...any) error {
	return &Error{Usage, fmt.Errorf(format, args...)}
}

// Refusedf returns an error of the input.
func Refusedf(format string, args ...any) error {
	return &Error{Refused, fmt.Errorf(format, args...)}
}

// With gives an error, unless it is nil, an exit code.
func With(code int, err error) error {
	if err == nil {
		return nil
	}
	return &Error{code, err}
}

// Code is what the process answers for err.
func Code(err error) int {
	if err == nil {
		return OK
	}
	if e := (*Error)(nil); errors.As(err, &e) {
		return e.code
	}
	if e := (*Said)(nil); errors.As(err, &e) {
		return e.Code
	}
	if e := (*client.Error)(nil); errors.As(err, &e) {
		return OfCode(e.Code)
	}
	if e := (*api.Error)(nil); errors.As(err, &e) {
		return OfCode(e.Code)
	}
	switch {
	case errors.Is(err, context.Canceled):
		return Interrupted
	case errors.Is(err, context.DeadlineExceeded):
		return Unavailable
	}
	return Fault
}

// OfCode maps a code of the protocol: the hundreds tell the kind.
func OfCode(c api.Code) int {
	switch {
	case c == api.CodeOutcomeExpired:
		return Unknown
	case c == api.CodeNoModel:
		return Usage
	case c == api.CodeModelUnavailable:
		return Unavailable
	case c == api.CodeModelRejected:
		return Refused
	case c < 100:
		return Fault
	case c < 200, c == api.CodeKeyVault:
		return Refused
	case c < 300:
		return NotFound
	case c < 400:
		return Conflict
	case c < 500:
		return Limit
	case c < 600:
		return Unavailable
	case c < 700:
		return Unknown
	}
	return Fault
}

// Partly is an error that ended a command. Unavailable would say that nothing was done.
func Partly(err error, done bool) error {
	if done && Code(err) == Unavailable {
		return With(Incomplete, err)
	}
	return err
}

// HasCode says that err is a refusal with this code.
func HasCode(err error, code api.Code) bool {
	if e := (*client.Error)(nil); errors.As(err, &e) {
		return e.Code == code
	}
	if e := (*api.Error)(nil); errors.As(err, &e) {
		return e.Code == code
	}
	return false
}

// Bare drops the "open /path:" that the message around it already says.
func Bare(err error) error {
	if pe := (*os.PathError)(nil); errors.As(err, &pe) {
		return pe.Err
	}
	return err
}

// OneLine is an error's message on one line of standard error, without advice
// that is for programs.
func OneLine(err error) string {
	s := strings.ReplaceAll(strings.TrimSpace(err.Error()), "\n", "; ")
	if e := (*client.Error)(nil); errors.As(err, &e) && e.Unknown() {
		s = strings.Replace(s, "retry with the same request ID using client.RetryOf, or read to check", "read the document to check", 1)
	}
	return urlPassword.ReplaceAllString(s, "$1:xxxxx@")
}

// urlPassword matches a URL up to the end of its password. Errors often repeat the argument that they reject.
var urlPassword = regexp.MustCompile(`(\w://[^\s:/"]*):[^\s"]*@`)
