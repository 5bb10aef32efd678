package cli

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/cmd/internal/display"
	"github.com/impossibledb/idb/cmd/internal/exit"
	"github.com/impossibledb/idb/txn/hlc"
)

// maxScriptOutput bounds the documents that a script prints, which are kept
// until it is committed.
const maxScriptOutput = 64 << 20

const txnHelp = `Runs a script as one atomic transaction. Write one operation per line, or separate
operations with ";":

  get COLLECTION ID...               read and print documents
  get-for-update COLLECTION ID...    read and lock until the transaction ends
  scan COLLECTION [PREFIX] [limit N] [reverse]
  require COLLECTION ID exists       or absent, or version N
  require COLLECTION ID PATH >= 5    = != < <= > >=, or exists, or absent
  put COLLECTION [ID] DOCUMENT [if-version N | if-absent | if-present]
  insert COLLECTION [ID] DOCUMENT    update, upsert COLLECTION ID OPERATORS
  delete COLLECTION ID...            restore COLLECTION ID VERSION

Documents and operators are JSON and can span lines. Write an ID that contains
whitespace, ";" or a quote as a JSON string. "#" starts a comment. Reads see the
script's earlier writes. If a get finds no document or a require fails, the
transaction is rolled back.

The documents that the script reads are printed after the commit, one per line. The
script is retried on a conflict. Errors include the line number.

Examples:
  idb txn -e 'update accounts ada {"$inc":{"balance":-5}};
              require accounts ada balance >= 0;
              update accounts bob {"$inc":{"balance":5}}'
  idb txn --file transfer.txt
  idb txn --read-only -o json -e 'get accounts ada bob'
  idb txn --at 10m -e 'scan orders acme/'
  idb txn list`

func (a *app) txnCommands() []*cli.Command {
	return []*cli.Command{{
		Name:        "txn",
		Usage:       "run a transaction, or list, show and abort active transactions",
		UsageText:   "idb txn [flags] < SCRIPT\nidb txn list|show|abort",
		Description: txnHelp,
		Flags: clientFlags(
			&cli.StringFlag{Name: "file", Aliases: []string{"f"}, Usage: "`FILE`: read the script from a file (- for standard input)"},
			&cli.StringFlag{Name: "execute", Aliases: []string{"e"}, Usage: "`SCRIPT`: run this script"},
			&cli.BoolFlag{Name: "read-only", Usage: "run a read-only transaction, which takes no locks"},
			atFlag(),
			&cli.BoolFlag{Name: "lock", Usage: "lock all documents that the script names before it starts"},
			outputFlag("text"),
		),
		Action:      a.txnRun,
		Subcommands: []*cli.Command{a.txnList(), a.txnShow(), a.txnAbort()},
	}}
}

// scriptText is the script, and whether its operations are counted instead of
// its lines.
func (a *app) scriptText(c *cli.Context) (text string, numbered bool, err error) {
	file := c.String("file")
	switch {
	case c.IsSet("execute") && file != "":
		return "", false, exit.Usagef("idb txn: the script was given with both --execute and --file")
	case c.IsSet("execute"):
		return c.String("execute"), !strings.Contains(strings.TrimSpace(c.String("execute")), "\n"), nil
	case file != "" && file != "-":
		f, err := os.Open(file)
		if err != nil {
			return "", false, exit.Refusedf("%s cannot be read: %w", file, exit.Bare(err))
		}
		defer f.Close()
		text, err = readScript(f)
		return text, false, wrapRefused(file, err)
	}
	if _, isTerminal := display.Terminal(a.In); isTerminal && file == "" {
		return "", false, exit.Usagef("idb txn: missing script (pass it with --execute, with --file, or on standard input; see idb txn --help)")
	}
	text, err = readScript(a.In)
	return text, false, wrapRefused("standard input", err)
}

func wrapRefused(name string, err error) error {
	if err == nil {
		return nil
	}
	return exit.Refusedf("%s: %w", name, exit.Bare(err))
}

func readScript(r io.Reader) (string, error) {
	b, err := io.ReadAll(io.LimitReader(r, maxScript+1))
	if err == nil && len(b) > maxScript {
		err = fmt.Errorf("larger than %s", display.Bytes(maxScript))
	}
	return string(bytes.TrimPrefix(b, byteOrderMark)), err
}

// txnRun runs a script.
func (a *app) txnRun(c *cli.Context) error {
	at, past, err := readTimeOf(c, "at", time.Now())
	if err != nil {
		return err
	}
	text, numbered, err := a.scriptText(c)
	if err != nil {
		return err
	}
	ops, err := parseScript(text, numbered)
	if err != nil {
		return err
	}
	opts := []client.TxOption{}
	switch {
	case past:
		opts = append(opts, client.TxAt(hlc.EndOf(at)))
	case c.Bool("read-only"):
		opts = append(opts, client.ReadOnly())
	}
	if past || c.Bool("read-only") {
		if c.Bool("lock") {
			return exit.Usagef("idb txn: --lock cannot be used in a read-only transaction")
		}
		for i := range ops {
			if op := &ops[i]; op.writes() || op.verb == "get-for-update" {
				return op.refusef("%s is not allowed in a read-only transaction", op.verb)
			}
		}
	}
	limit, err := a.timeout(c, defaultTimeout)
	if err != nil {
		return err
	}
	opts = append(opts, client.TxTimeout(limit))
	return a.withDB(c, func(ctx context.Context, db *client.DB) error {
		if ago, ok := longAgo(c, "at"); ok {
			opts = append(opts, client.TxAt(timestampAgo(db, ago)))
		}
		var run *scriptRun
		attempts, id := 0, ""
		err := db.Transact(ctx, func(tx *client.Tx) error {
			attempts++
			id = tx.ID().String()
			run = &scriptRun{tx: tx}
			if c.Bool("lock") {
				if err := run.lock(ctx, ops); err != nil {
					return err
				}
			}
			for i := range ops {
				if err := run.do(ctx, &ops[i]); err != nil {
					return err
				}
			}
			return nil
		}, opts...)
		if err != nil {
			return placed(err, ops)
		}
		if err = a.writeScript(c.String("output"), run, attempts, id); err != nil && run.tx.Result().Timestamp != 0 {
			err = fmt.Errorf("the transaction committed, but its output could not be written: %w", exit.Bare(err))
		}
		return err
	})
}

// placed gives an error of a commit the line of the operation that it is about,
// where it names a document that one writes.
func placed(err error, ops []scriptOp) error {
	if e := (*lineError)(nil); errors.As(err, &e) {
		return err
	}
	message := err.Error()
	for i := len(ops) - 1; i >= 0; i-- {
		for _, id := range ops[i].ids {
			if ops[i].writes() && strings.HasPrefix(message, ops[i].collection+"/"+doc.FormatID(id)+":") {
				return &lineError{ops[i].where, err}
			}
		}
	}
	return err
}

// lineError is an error of an operation.
type lineError struct {
	where string
	err   error
}

func (e *lineError) Error() string { return e.where + ": " + e.err.Error() }
func (e *lineError) Unwrap() error { return e.err }

// scriptRun is one attempt at a script.
type scriptRun struct {
	tx      *client.Tx
	results []scriptResult
	bytes   int
}

// scriptResult is what an operation came to. It is also its JSON.
type scriptResult struct {
	Line       int                `json:"line"` // or number, of a script on the command line
	Op         string             `json:"op"`
	Collection string             `json:"collection"`
	IDs        []string           `json:"ids,omitempty"`
	Documents  []*client.Document `json:"documents,omitempty"`
}

// lock locks every document that is named, in order, so that scripts that name
// the same do not meet in a circle.
func (r *scriptRun) lock(ctx context.Context, ops []scriptOp) error {
	type target struct{ collection, id, where string }
	var all []target
	seen := map[[2]string]bool{}
	for i := range ops {
		for _, id := range ops[i].ids {
			if k := [2]string{ops[i].collection, id}; !seen[k] {
				seen[k] = true
				all = append(all, target{k[0], k[1], ops[i].where})
			}
		}
	}
	slices.SortFunc(all, func(a, b target) int {
		return cmp.Or(strings.Compare(a.collection, b.collection), strings.Compare(a.id, b.id))
	})
	for _, t := range all {
		_, err := r.tx.Collection(t.collection).GetForUpdate(ctx, t.id)
		if err != nil && !errors.Is(err, client.ErrNotFound) && !errors.Is(err, client.ErrCollectionNotFound) {
			return &lineError{t.where, err}
		}
	}
	return nil
}

// do runs one operation.
func (r *scriptRun) do(ctx context.Context, op *scriptOp) error {
	res := scriptResult{Line: op.line, Op: op.verb, Collection: op.collection}
	for _, id := range op.ids {
		res.IDs = append(res.IDs, doc.FormatID(id))
	}
	c := r.tx.Collection(op.collection)
	keep := func(d *client.Document) error {
		if r.bytes += len(d.Body()) + len(d.ID) + 100; r.bytes > maxScriptOutput {
			return exit.With(exit.Limit, fmt.Errorf("the script's output exceeds %s", display.Bytes(maxScriptOutput)))
		}
		res.Documents = append(res.Documents, d)
		return nil
	}
	var opts []client.WriteOption // the parser has checked that the operation supports its condition
	switch op.cond {
	case "if-version":
		opts = append(opts, client.IfVersion(op.version))
	case "if-absent":
		opts = append(opts, client.IfAbsent())
	case "if-present":
		opts = append(opts, client.IfPresent())
	}
	var err error
	switch op.verb {
	case "get", "get-for-update":
		for _, id := range op.ids {
			var d *client.Document
			if op.verb == "get" {
				d, err = c.Get(ctx, id)
			} else {
				d, err = c.GetForUpdate(ctx, id)
			}
			if err == nil {
				err = keep(d)
			}
			if err != nil {
				break
			}
		}
	case "scan":
		opts := []client.ReadOption{client.Prefix(op.prefix)}
		if op.limit > 0 {
			opts = append(opts, client.Limit(op.limit))
		}
		if op.reverse {
			opts = append(opts, client.Reverse())
		}
		for d, e := range c.Scan(ctx, opts...) {
			if err = e; err == nil {
				err = keep(d)
			}
			if err != nil {
				break
			}
		}
	case "require":
		err = op.hold(ctx, c)
	case "put":
		err = c.Put(op.ids[0], op.raw, opts...)
	case "insert":
		err = c.Insert(op.ids[0], op.raw)
	case "update", "upsert", "delete":
		for _, id := range op.ids {
			switch op.verb {
			case "update":
				err = c.Update(id, op.raw, opts...)
			case "upsert":
				err = c.Upsert(id, op.raw)
			default:
				err = c.Delete(id, opts...)
			}
			if err != nil {
				break
			}
		}
	case "restore":
		err = c.Restore(ctx, op.ids[0], op.version)
	}
	if err != nil {
		return &lineError{op.where, err}
	}
	r.results = append(r.results, res)
	return nil
}

// hold is an error if what is required of a document does not hold.
func (op *scriptOp) hold(ctx context.Context, c *client.TxCollection) error {
	d, err := c.Get(ctx, op.ids[0])
	missing := errors.Is(err, client.ErrNotFound) || errors.Is(err, client.ErrCollectionNotFound)
	if err != nil && !missing {
		return err
	}
	name := op.collection + "/" + doc.FormatID(op.ids[0])
	not := func(format string, args ...any) error {
		return exit.With(exit.Conflict, fmt.Errorf("%s: %s (nothing was changed)", name, fmt.Sprintf(format, args...)))
	}
	if op.path == "" {
		switch {
		case op.test == "absent" && !missing:
			return not("exists, but must be absent")
		case op.test != "absent" && missing:
			return not("does not exist, but must exist")
		case op.test == "version" && d.Version != op.version:
			return not("version is %d, but must be %d", d.Version, op.version)
		}
		return nil
	}
	if missing {
		return not("does not exist, but %s is required", op.demand())
	}
	v, there := d.Get(op.path)
	switch {
	case op.test == "absent" && there:
		return not("has %s, which must be absent", op.path)
	case op.test == "absent":
		return nil
	case !there:
		return not("has no %s, but %s is required", op.path, op.demand())
	case op.test == "exists":
		return nil
	}
	if !doc.SameClass(v, op.value) && op.test != "!=" {
		return not("%s is %s, but %s is required", op.path, v.Kind().Phrase(), op.demand())
	}
	order := doc.Compare(v, op.value)
	holds := map[string]bool{
		"=": order == 0, "==": order == 0, "!=": order != 0,
		"<": order < 0, "<=": order <= 0, ">": order > 0, ">=": order >= 0,
	}
	if !holds[op.test] {
		return not("%s is %s, but %s is required", op.path, firstLine(v.String()), op.demand())
	}
	return nil
}

// demand is what a require asks of a path.
func (op *scriptOp) demand() string {
	if op.value == nil {
		return op.path + " " + op.test
	}
	return op.path + " " + op.test + " " + firstLine(op.value.String())
}

// writeScript prints what a script came to.
func (a *app) writeScript(format string, run *scriptRun, attempts int, id string) error {
	res := run.tx.Result()
	if format == "json" {
		view := struct {
			Transaction string         `json:"transaction"`
			Committed   string         `json:"committed,omitempty"` // empty: nothing was written
			Timestamp   uint64         `json:"timestamp,omitempty"`
			ReadAt      uint64         `json:"readTimestamp,omitempty"`
			Attempts    int            `json:"attempts"`
			Results     []scriptResult `json:"results"`
		}{Transaction: id, Timestamp: uint64(res.Timestamp), ReadAt: uint64(run.tx.Timestamp()), Attempts: attempts, Results: run.results}
		if res.Timestamp != 0 {
			view.Committed = timeText(res.Timestamp)
		}
		return a.line(view)
	}
	for i := range run.results {
		for _, d := range run.results[i].Documents {
			if err := a.print(d); err != nil {
				return err
			}
		}
	}
	if err := a.out.Flush(); err != nil {
		return err
	}
	again := ""
	if attempts > 1 {
		again = fmt.Sprintf(", in %d attempts", attempts)
	}
	switch {
	case res.Timestamp != 0:
		a.say("committed at %s (timestamp %d)%s", timeText(res.Timestamp), uint64(res.Timestamp), again)
	case run.tx.Timestamp() != 0:
		a.say("read at %s (timestamp %d)%s", timeText(run.tx.Timestamp()), uint64(run.tx.Timestamp()), again)
	default:
		a.say("nothing was read or written")
	}
	return nil
}
