package engine

import (
	"cmp"
	"context"
	"maps"
	"slices"

	"github.com/impossibledb/idb/fsm/collation"
	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/txn/hlc"
	"github.com/impossibledb/idb/txn/session"
)

// A commit for each statement of a batch would wait for the disk as often. So consecutive statements form a
// run: they share a transaction, in which each sees the writes of those before it.
//
//	statements  0 1 2 3 4 5 6 7 8 …
//	            └─ run ─┘ │ └─ run ─…
//	                      └ alone: it fails, or may write many documents
//
// If a statement or the commit of a run fails, the run has no effect, and a shorter one is tried. So every
// error is that of a statement which ran alone.
//
// A retry may choose other runs. All statements of a batch therefore record their results in the session's
// own partition, and a run requires that its first statement is newer than the record.

const (
	// firstRun is how many statements the first run has. Each run that commits doubles the next.
	firstRun = 16
	// runBytes is about how much a run reads ahead, and how much it writes.
	runBytes = 4 << 20
	// runQueries is how far into a run a statement may need a query, which carries all that the run has written.
	runQueries = 32
	// aloneStatements is how many statements run alone after the shortest run has failed.
	aloneStatements = 8
)

// BatchOptions apply to all writes of one request.
type BatchOptions struct {
	Ordered bool         // the first failure ends the batch, as it always does in a transaction
	Retry   *OperationID // makes the batch retryable: on all nodes together, each statement takes effect once
	Tx      *Interactive // the transaction to write in; Retry is nil then
	Within  string       // see api.FindRequest.Within
}

// batch is the state of one call of Execute or Insert.
type batch struct {
	BatchOptions
	s       *Session
	records []*sessionRecord
	// born is the age of all transactions of a batch with several statements, so that each waits for the locks
	// of the one before. It is 0 for a single statement.
	born      hlc.Timestamp
	explained int  // rejections with details
	repeated  bool // another attempt has run, so the records are read first
}

func (s *Session) newBatch(o BatchOptions) *batch {
	o.Ordered = o.Ordered || o.Tx != nil
	return &batch{BatchOptions: o, s: s}
}

// interrupts reports whether an error ends the batch, and not only a statement: the client can retry it.
func (b *batch) interrupts(ctx context.Context, err error) bool {
	return ctx.Err() != nil || (b.Retry != nil || b.Tx != nil) && clientMayRetry(err)
}

// Execute runs statements in their order, and returns a result for each one that ran. An error ends the batch;
// the results then say what was committed before it.
func (s *Session) Execute(ctx context.Context, o BatchOptions, all []Statement) ([]StatementResult, error) {
	done, waited, err := s.e.turns.take(ctx, o.Retry)
	if err != nil {
		return nil, err
	}
	defer done()
	b := s.newBatch(o)
	b.repeated = waited
	ctx = b.validating(ctx)
	if len(all) > 1 {
		b.born = s.e.Opts.Clock.Now()
	}
	for i := range all {
		if st := &all[i]; st.Insert == nil && collation.Omitted(st.Collation) {
			st.Collation, st.inherits = s.DefaultCollation(st.Collection), true
		}
		if e := s.e.Auth.ScopeOf(s.caller).CheckUpdate(all[i].Collection, all[i].Update); e != nil {
			all[i].Err = e
		}
		if all[i].Update != nil {
			s.sortOperands(&all[i])
		}
	}
	out := make([]StatementResult, 0, len(all))
	var unknown error // of a statement that may have committed
	for most, alone := firstRun, 0; len(out) < len(all); {
		first := len(out)
		run, err := b.nextRun(ctx, all, first, most)
		if len(run) > 1 && alone == 0 {
			var results []StatementResult
			results, most, err = b.tryRun(ctx, first, run)
			if most == 1 && len(run) < 4 {
				alone = aloneStatements
			}
			if out = append(out, results...); err == nil {
				continue
			}
		}
		if err != nil {
			return out, cmp.Or(unknown, err)
		}
		most, alone = max(most, 2), max(alone-1, 0)
		r, err := b.executeAudited(ctx, &all[first], first)
		if err != nil && b.Tx != nil {
			r = StatementResult{} // the transaction is rolled back
		}
		r.Err = b.bounded(err)
		out = append(out, r)
		switch {
		case err == nil:
		case b.interrupts(ctx, err):
			return out, cmp.Or(unknown, err)
		case b.Ordered:
			return out, nil
		case router.CodeOf(err).Unknown():
			unknown = err
		}
	}
	return out, nil
}

// executeAudited is execute, and records a rejection in the audit log.
func (b *batch) executeAudited(ctx context.Context, st *Statement, index int) (StatementResult, error) {
	ctx, latest := b.s.beginAttempts(ctx)
	r, err := b.execute(ctx, st, index)
	if err != nil {
		b.s.auditOutcome(st.Collection, st.documentID(), latest, err)
	}
	return r, err
}

// execute runs one statement alone.
func (b *batch) execute(ctx context.Context, st *Statement, index int) (StatementResult, error) {
	if st.Multi && b.Retry != nil {
		return StatementResult{}, cmp.Or(st.Err, sessionError(mongoInvalidOptions, "Cannot use (or request) retryable writes with multi=true"))
	}
	st.functions = b.s.Functions()
	p, err := st.parse()
	if err != nil {
		return StatementResult{}, err
	}
	if st.Multi && b.Tx == nil {
		// The matches may be too many for one transaction. An upsert needs one.
		w := b.filterWrite(st)
		w.Batched, w.Query.Upsert = true, false
		if r, err := st.result(b.s.WriteWhere(ctx, w)); err != nil || r.Matched > 0 || !st.Upsert {
			return r, err
		}
	}
	general := func() (StatementResult, error) {
		return b.run(ctx, st.Collection, st.target(), index, func(tx *session.Tx, how attempt) (StatementResult, error) {
			return b.apply(ctx, tx, st, p, how)
		})
	}
	if b.claims(st, p) && ctx.Value(validationKey{}) == nil { // claims of several requests share one context
		return b.claim(ctx, st, p, general)
	}
	return general()
}

// nextRun returns up to most statements from first on that may share a transaction.
func (b *batch) nextRun(ctx context.Context, all []Statement, first, most int) ([]Statement, error) {
	run := all[first:min(len(all), first+most, (first/recordStatements+1)*recordStatements)]
	if len(run) < 2 || b.Tx != nil {
		return nil, nil
	}
	if b.Retry != nil {
		record, err := b.record(ctx, "", "", first)
		if err != nil || record.guard >= b.Retry.guard(first) { // an earlier attempt has come further
			return nil, err
		}
	}
	for i := range run {
		st := &run[i]
		if st.Err != nil || st.Multi || i >= runQueries && st.Insert == nil && st.byID() == "" || !b.s.e.HasCollection(st.Collection) {
			return run[:i], nil
		}
	}
	return run, nil
}

// tryRun runs statements in one transaction; first is the index of the first one. It returns the results of
// those that it has committed, if any, and the length of the next run.
func (b *batch) tryRun(ctx context.Context, first int, run []Statement) (results []StatementResult, next int, err error) {
	ctx, _ = b.s.beginAttempts(ctx) // a statement that fails runs again alone
	tx := b.s.Begin(session.Options{Born: b.born})
	defer tx.Rollback(ctx)
	failed := func(err error, next int) ([]StatementResult, int, error) {
		if final(ctx, err) {
			return nil, 0, cmp.Or(err, ctx.Err())
		}
		return nil, max(next, 1), nil
	}
	read, err := readAhead(ctx, tx, run)
	if err != nil {
		return failed(err, len(run)/2)
	}
	for i := range run {
		if _, bytes := tx.Size(); bytes > runBytes {
			break
		}
		var r StatementResult
		before := tx.Written()
		run[i].functions = b.s.Functions()
		p, err := run[i].parse()
		if err == nil {
			r, err = b.apply(ctx, tx, &run[i], p, shared)
		}
		// A second write of one document would leave no version, and no event, of the first.
		if err != nil || r.Written() > 0 && tx.Written() == before {
			return failed(err, i)
		}
		results = append(results, r)
	}
	if err := b.commitRun(ctx, tx, first, results); err != nil {
		return failed(err, len(results)/2)
	}
	if read > runBytes || len(results) < len(run) {
		return results, max(len(results)/2, 2), nil
	}
	return results, max(2*len(results), firstRun), nil
}

// readAhead reads the documents that statements name, with one request for each collection. It returns their size.
func readAhead(ctx context.Context, tx *session.Tx, run []Statement) (bytes int, err error) {
	ids := map[string][]string{}
	for i := range run {
		if id := run[i].byID(); id != "" {
			ids[run[i].Collection] = append(ids[run[i].Collection], id)
		}
	}
	for _, collection := range slices.Sorted(maps.Keys(ids)) {
		docs, err := tx.GetMany(ctx, collection, ids[collection])
		if err != nil {
			return 0, err
		}
		for _, d := range docs {
			if d != nil {
				bytes += len(d.Body)
			}
		}
	}
	return bytes, nil
}

// commitRun commits a run, with its results if the batch is retryable.
func (b *batch) commitRun(ctx context.Context, tx *session.Tx, first int, results []StatementResult) (err error) {
	record, next := new(sessionRecord), sessionRecord{}
	if b.Retry != nil {
		if record, err = b.record(ctx, "", "", first); err != nil {
			return err
		}
		next = sessionRecord{id: record.id, guard: b.Retry.guard(first + len(results) - 1), number: record.number, results: slices.Clip(record.results)}
		for i := range results {
			next.results = append(next.results, results[i].encode(first+i, false))
		}
		guard := b.Retry.guard(first)
		if mutant.On(mutant.RunGuardsLast) {
			guard = next.guard
		}
		if err := next.write(ctx, tx, guard, b.s.e.Opts.Clock.Now()); err != nil {
			return err
		}
	}
	reply, err := tx.Commit(ctx)
	if err != nil {
		return err
	}
	*record = next
	for i := range results {
		results[i].committedAt(hlc.Timestamp(reply.Time))
	}
	return nil
}
