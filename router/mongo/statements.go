package mongo

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/doc"
)

// A command may have many statements, and a commit for each would wait for the disk as often. So
// statements that follow each other share a transaction, in which each sees the writes of those before it:
//
//	statements  0 1 2 3 4 5 6 7 8 …
//	            └─ run ─┘ │ └─ run ─…
//	                      └ alone: it fails, or may write many documents
//
// A run reports no error. If a statement or the commit fails, the run has no effect, and a shorter one
// is tried. So every error is that of a statement which ran alone.
//
// A retry may cut its runs elsewhere. All statements of the command therefore have their answers in the
// records at the session's own place, and a run demands that its first statement is newer than the record.

const (
	// firstRun is how many statements the first run has. Each that commits doubles the next.
	firstRun = 16
	// runBytes is about how much a run reads ahead, and how much it writes.
	runBytes = 4 << 20
	// runQueries is how far into a run a statement may need a query, which takes along all that the run has written.
	runQueries = 32
	// restStatements is how many statements run alone after the shortest run has failed.
	restStatements = 8
)

// statement is one write of a command.
type statement struct {
	collection string // empty: its name cannot be
	id         string // of the document that it reads; empty: it needs a query, or is an insert
	inserts    bool
	many       bool // it may write many documents
	write      func(ctx context.Context) (done, error)
}

// outcome is what became of a statement.
type outcome struct {
	done
	failure *Error // nil: it was done
}

// run is a transaction that statements share.
type run struct {
	tx      *client.Tx
	answers []doc.Raw // for the session record
}

// tx is the transaction that the command's writes share: the client's, or a run's. Nil: each has its own.
func (c *call) tx() *client.Tx {
	switch {
	case c.session.txn != nil:
		return c.session.txn.tx
	case c.session.run != nil:
		return c.session.run.tx
	}
	return nil
}

// writeAll does statements in their order. It gives an outcome for each up to the one that has ended an
// ordered command. An error ends the command.
func (c *call) writeAll(ctx context.Context, all []statement) (_ []outcome, err error) {
	if len(all) > 1 {
		db, err := c.connect(ctx)
		if err != nil {
			return nil, err
		}
		// Each transaction meets the one before at the session record, and has to wait for it.
		c.session.eldest = db.Begin()
		c.session.answers = map[string]*record{} // the copies of the call that bulkWrite makes share it
	}
	out := make([]outcome, 0, len(all))
	var unknown error // of a statement that may have committed
	defer func() {
		if err == nil {
			return
		}
		written := uint64(0)
		for i := range out {
			written += out[i].written()
		}
		err = c.partlyDone(written, cmp.Or(unknown, err))
	}()
	for most, rest := firstRun, 0; len(out) < len(all); {
		first := len(out)
		some, err := c.nextRun(ctx, all, first, most)
		if err != nil {
			return nil, err
		}
		if len(some) > 1 && rest == 0 {
			var did []done
			if did, most, err = c.together(ctx, first, some); err != nil {
				return nil, err
			}
			for _, d := range did {
				out = append(out, outcome{done: d})
			}
			if most == 1 && len(some) < 4 {
				rest = restStatements
			}
			continue
		}
		most, rest = max(most, 2), max(rest-1, 0)
		d, err := all[first].write(ctx)
		if err != nil && (!all[first].many || c.session.txn != nil) {
			d = done{} // it was one transaction, which is rolled back
		}
		switch {
		case err == nil:
			out = append(out, outcome{done: d})
		case ctx.Err() != nil || c.passing(err):
			out = append(out, outcome{done: d})
			return nil, err
		default:
			if errors.Is(err, client.ErrOutcomeUnknown) {
				unknown = err
			}
			out = append(out, outcome{d, wordOf(c.partlyDone(d.written(), err))})
			if c.ordered() || c.session.txn != nil {
				return out, nil
			}
		}
	}
	return out, nil
}

// nextRun gives up to most statements from first on that may share a transaction.
func (c *call) nextRun(ctx context.Context, all []statement, first, most int) ([]statement, error) {
	some := all[first:min(len(all), first+most, (first/recordStatements+1)*recordStatements)]
	if len(some) < 2 || c.session.txn != nil {
		return nil, nil
	}
	if c.session.repeats {
		_, have, err := c.recordOf(ctx, "", "", first)
		if err != nil || have.guard >= c.session.guard(first) { // an earlier attempt has come further
			return nil, err
		}
	}
	for i, s := range some {
		if s.many || s.id == "" && !s.inserts && i >= runQueries || !c.own.Knows(s.collection) {
			return some[:i], nil
		}
	}
	return some, nil
}

// together tries a run, whose first statement has an index in the command. It gives what the first
// statements did, or nothing, and how many statements the next run may have.
func (c *call) together(ctx context.Context, first int, some []statement) (did []done, next int, err error) {
	r := &run{tx: c.own.Begin(client.TxAsOldAs(c.session.eldest))}
	c.session.run = r
	defer func() {
		c.session.run = nil
		r.tx.Rollback(ctx)
	}()
	failed := func(err error, next int) ([]done, int, error) {
		if hopeless(ctx, err) {
			return nil, 0, err
		}
		return nil, max(next, 1), nil
	}
	read, err := r.readAhead(ctx, some)
	if err != nil {
		return failed(err, len(some)/2)
	}
	for i, s := range some {
		if _, _, bytes, _ := r.tx.Size(); bytes > runBytes {
			break
		}
		before := r.tx.Written()
		d, err := s.write(ctx)
		// A second write of one document would leave no version, and no event, of the first.
		if err != nil || d.changed() && r.tx.Written() == before {
			return failed(err, i)
		}
		did = append(did, d)
	}
	if err := c.commitRun(ctx, r, first, len(did)); err != nil {
		return failed(err, len(did)/2)
	}
	if read > runBytes || len(did) < len(some) {
		return did, max(len(did)/2, 2), nil
	}
	return did, max(2*len(did), firstRun), nil
}

// readAhead reads the documents that statements name, with one request for each collection. It gives their bytes.
func (r *run) readAhead(ctx context.Context, some []statement) (bytes int, err error) {
	var names []string
	ids := map[string][]string{}
	for _, s := range some {
		if s.id == "" {
			continue
		}
		if ids[s.collection] = append(ids[s.collection], s.id); len(ids[s.collection]) == 1 {
			names = append(names, s.collection)
		}
	}
	for _, name := range names {
		docs, err := r.tx.Collection(name).GetMany(ctx, ids[name])
		if err != nil {
			return 0, err
		}
		for _, d := range docs {
			if d != nil {
				bytes += len(d.Body())
			}
		}
	}
	return bytes, nil
}

// commitRun commits n statements from first on, with their answers if the driver may repeat them.
func (c *call) commitRun(ctx context.Context, r *run, first, n int) error {
	if !c.session.repeats {
		_, err := r.tx.Commit(ctx)
		return err
	}
	key, have, err := c.recordOf(ctx, "", "", first)
	if err != nil {
		return err
	}
	next := record{guard: c.session.guard(first + n - 1), txn: c.session.number, done: slices.Concat(have.done, r.answers)}
	if err := errors.Join(demandOlder(r.tx, key, c.session.guard(first)), next.write(r.tx, key, true, c.own.Now().Time())); err != nil {
		return err
	}
	if _, err = r.tx.Commit(ctx); err == nil {
		*have = next
	}
	return err
}
