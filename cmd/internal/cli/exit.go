package cli

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
)

// Exit codes. Scripts decide by them; docs/cli.md lists them.
const (
	exitOK          = 0
	exitFault       = 1   // a fault of the server or of this machine
	exitUsage       = 2   // the command line or a setting is wrong
	exitRefused     = 3   // the input is wrong: not JSON, not a document, not an update
	exitNotFound    = 4   // no such document, version or collection
	exitConflict    = 5   // it does not fit what is stored
	exitLimit       = 6   // too large, too many, too deep, disk full
	exitUnavailable = 7   // no node or no majority answered; nothing was done
	exitUnknown     = 8   // the write may or may not have happened
	exitIncomplete  = 9   // an import, export or bulk did a part of its work
	exitStart       = 10  // the node could not start
	exitStopped     = 11  // the node stopped because something failed
	exitInterrupted = 130 // Ctrl-C
)

// exitTable is the documentation of the codes, in the help of idb and in
// docs/cli.md.
var exitTable = []struct {
	code int
	text string
}{
	{exitOK, "success"},
	{exitFault, "server error or local I/O error; for check and verify, a fault was found"},
	{exitUsage, "usage error: unknown command, flag, setting or argument"},
	{exitRefused, "rejected: invalid input (JSON, document, update, ID, name or cursor)"},
	{exitNotFound, "not found: the document, version or collection does not exist"},
	{exitConflict, "conflict: a version, existence or type condition was not met"},
	{exitLimit, "limit exceeded: size, nesting depth, item count or disk space"},
	{exitUnavailable, "unavailable: nothing was changed, and the command can be retried"},
	{exitUnknown, "outcome unknown: the write may have been applied; check before you retry"},
	{exitIncomplete, "incomplete: only some items were processed"},
	{exitStart, "the node failed to start"},
	{exitStopped, "the node stopped after a disk or replica failure"},
	{exitInterrupted, "interrupted"},
}

// exitError is an error with its exit code decided where it arose.
type exitError struct {
	code int
	err  error
}

func (e *exitError) Error() string { return e.err.Error() }
func (e *exitError) Unwrap() error { return e.err }

// saidError is a failure that was told already; only its code is left.
type saidError struct{ code int }

func (e *saidError) Error() string { return fmt.Sprintf("exit code %d", e.code) }

func usagef(format string, args ...any) error {
	return &exitError{exitUsage, fmt.Errorf(format, args...)}
}

func refusedf(format string, args ...any) error {
	return &exitError{exitRefused, fmt.Errorf(format, args...)}
}

func withCode(code int, err error) error {
	if err == nil {
		return nil
	}
	return &exitError{code, err}
}

// exitCode is what the process answers for err.
func exitCode(err error) int {
	if err == nil {
		return exitOK
	}
	if e := (*exitError)(nil); errors.As(err, &e) {
		return e.code
	}
	if e := (*saidError)(nil); errors.As(err, &e) {
		return e.code
	}
	if e := (*client.Error)(nil); errors.As(err, &e) {
		return codeExit(e.Code)
	}
	if e := (*api.Error)(nil); errors.As(err, &e) {
		return codeExit(e.Code)
	}
	switch {
	case errors.Is(err, context.Canceled):
		return exitInterrupted
	case errors.Is(err, context.DeadlineExceeded):
		return exitUnavailable
	}
	return exitFault
}

// codeExit maps a code of the protocol: the hundreds tell the kind.
func codeExit(c api.Code) int {
	switch {
	case c == api.CodeOutcomeExpired:
		return exitUnknown
	case c == api.CodeNoModel:
		return exitUsage
	case c == api.CodeModelUnavailable:
		return exitUnavailable
	case c == api.CodeModelRejected:
		return exitRefused
	case c < 100:
		return exitFault
	case c < 200, c == api.CodeKeyVault:
		return exitRefused
	case c < 300:
		return exitNotFound
	case c < 400:
		return exitConflict
	case c < 500:
		return exitLimit
	case c < 600:
		return exitUnavailable
	case c < 700:
		return exitUnknown
	}
	return exitFault
}

// docExit is the exit code of a document that package doc refuses.
func docExit(err error) int {
	if errors.Is(err, doc.ErrTooLarge) || errors.Is(err, doc.ErrTooDeep) {
		return exitLimit
	}
	return exitRefused
}

// explain says in the error of a request that nobody could answer in time which
// groups have no majority and which nodes are down.
func (a *app) explain(c *cli.Context, err error) error {
	e := (*client.Error)(nil)
	if !errors.As(err, &e) || c.Context.Err() != nil || !errors.Is(err, context.DeadlineExceeded) {
		return err
	}
	ctx, cancel := context.WithTimeout(c.Context, statusPatience)
	defer cancel()
	view, statusErr := a.status(ctx, c)
	if statusErr != nil {
		return err
	}
	return because(err, e, view.health.Leaderless())
}

// because puts a reason before anything else that e says, in the place of what the
// last attempt met. What stands around e in err stays, and so does the exit code.
func because(err error, e *client.Error, why string) error {
	outcome, rest, ok := strings.Cut(e.Message, "; ")
	if !ok || why == "" {
		return err
	}
	if last := strings.Index(rest, "; last: "); last >= 0 {
		rest = rest[:last] + rest[max(last, strings.LastIndex(rest, " (")):]
	}
	return &wordedError{strings.Replace(err.Error(), e.Message, outcome+"; "+why+"; "+rest, 1), err}
}

// wordedError is an error in other words.
type wordedError struct {
	text string
	err  error
}

func (e *wordedError) Error() string { return e.text }
func (e *wordedError) Unwrap() error { return e.err }

// oneLine is an error's message on one line of standard error, without advice
// that is for programs.
func oneLine(err error) string {
	s := strings.ReplaceAll(strings.TrimSpace(err.Error()), "\n", "; ")
	if e := (*client.Error)(nil); errors.As(err, &e) && e.Unknown() {
		s = strings.Replace(s, "retry with the same request ID using client.RetryOf, or read to check", "read the document to check", 1)
	}
	return urlPassword.ReplaceAllString(s, "$1:xxxxx@")
}

// urlPassword matches a URL up to the end of its password. Errors often repeat the argument that they reject.
var urlPassword = regexp.MustCompile(`(\w://[^\s:/"]*):[^\s"]*@`)
