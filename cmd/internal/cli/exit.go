package cli

import (
	"context"
	"errors"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/cmd/internal/exit"
)

// exitTable is the documentation of the codes, in the help of idb and in
// docs/cli.md.
var exitTable = []struct {
	code int
	text string
}{
	{exit.OK, "success"},
	{exit.Fault, "server error or local I/O error; for check and verify, a fault was found"},
	{exit.Usage, "usage error: unknown command, flag, setting or argument"},
	{exit.Refused, "rejected: invalid input (JSON, document, update, ID, name or cursor)"},
	{exit.NotFound, "not found: the document, version or collection does not exist"},
	{exit.Conflict, "conflict: a version, existence or type condition was not met"},
	{exit.Limit, "limit exceeded: size, nesting depth, item count or disk space"},
	{exit.Unavailable, "unavailable: nothing was changed, and the command can be retried"},
	{exit.Unknown, "outcome unknown: the write may have been applied; check before you retry"},
	{exit.Incomplete, "incomplete: only some items were processed"},
	{exit.Start, "the node failed to start"},
	{exit.Stopped, "the node stopped after a disk or replica failure"},
	{exit.Interrupted, "interrupted"},
}

// docExit is the exit code of a document that package doc refuses.
func docExit(err error) int {
	if errors.Is(err, doc.ErrTooLarge) || errors.Is(err, doc.ErrTooDeep) {
		return exit.Limit
	}
	return exit.Refused
}

// explain says in the error of a request that nobody could answer in time which
// groups have no majority and which nodes are down.
func (a *app) explain(c *cli.Context, err error) error {
	e := (*client.Error)(nil)
	if !errors.As(err, &e) || c.Context.Err() != nil || !errors.Is(err, context.DeadlineExceeded) {
		return err
	}
	view, statusErr := a.status(c, statusPatience)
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
