package engine

import (
	"context"
	"errors"
	"slices"
	"strconv"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/txn/hlc"
	"github.com/impossibledb/idb/txn/session"
)

// statementTimeout lets the transaction of a statement last as long as its query.
const statementTimeout = 24 * time.Hour

// errRollback ends a transaction that has nothing to commit.
var errRollback = errors.New("engine: nothing to commit")

// writeFunc is the write of one statement in a transaction. It may be called several times.
type writeFunc func(tx *session.Tx, how attempt) (StatementResult, error)

// clientMayRetry reports whether a retry by the client may succeed, perhaps on another node.
func clientMayRetry(err error) bool {
	code := router.CodeOf(err)
	return code.Retryable() || code.Unknown() || code == api.CodeTxnConflict || code == api.CodeVersionConflict || errors.Is(err, context.DeadlineExceeded)
}

// final reports whether this node must not make another attempt after err.
func final(ctx context.Context, err error) bool {
	code := router.CodeOf(err)
	return code.Retryable() || code.Unknown() || ctx.Err() != nil
}

// run runs the write of the statement with an index: in the interactive transaction if there is one, else in
// its own. id is the document that every attempt writes, or "".
func (b *batch) run(ctx context.Context, collection, id string, index int, write writeFunc) (r StatementResult, err error) {
	if b.Tx != nil {
		if err := b.Tx.locateRecord(ctx, b.s, collection, id); err != nil {
			return r, err
		}
		return write(b.Tx.tx, shared)
	}
	var record *sessionRecord
	if b.Retry != nil {
		if record, err = b.record(ctx, collection, id, index); err != nil {
			return r, err
		}
		if known := record.result(index); known != nil { // an earlier statement has read it
			return *known, known.Err
		}
	}
	r, err = b.commit(ctx, collection, record, index, write, optimistic)
	if router.CodeOf(err) == api.CodeVersionConflict {
		b.s.e.contention.Record(collection, id)
		r, err = b.commit(ctx, collection, record, index, write, optimistic)
	}
	if err != nil && !final(ctx, err) {
		r, err = b.commit(ctx, collection, record, index, write, exact)
	}
	if err != nil {
		return StatementResult{}, err
	}
	return r, r.Err
}

// record returns the session record of a statement, as far as the batch knows it.
func (b *batch) record(ctx context.Context, collection, id string, index int) (*sessionRecord, error) {
	if b.born != 0 {
		id = "" // a retry may group the statements differently
	}
	key, err := b.s.recordID(ctx, b.Retry, collection, id, strconv.Itoa(index/recordStatements))
	if err != nil {
		return nil, err
	}
	if i := slices.IndexFunc(b.records, func(r *sessionRecord) bool { return r.id == key }); i >= 0 {
		return b.records[i], nil
	}
	record := &sessionRecord{id: key, number: b.Retry.Number}
	b.records = append(b.records, record)
	if !b.repeated {
		return record, b.s.awaitRecord(ctx, key, id == "")
	}
	d, err := b.s.Document(ctx, api.SessionRecords, key)
	if stored := decodeRecord(key, d); d != nil && stored.number == record.number {
		*record = stored
	}
	return record, err
}

// commit runs a write in a transaction of its own, and adds its result to the session record unless that is
// nil. An optimistic attempt does not read the record: its commit fails if the record is not older. An exact
// attempt reads the record first, and returns the result of an earlier attempt if there is one.
func (b *batch) commit(ctx context.Context, collection string, record *sessionRecord, index int, write writeFunc, how attempt) (r StatementResult, err error) {
	var next sessionRecord
	var last *session.Tx
	unchanged := false // the write has changed nothing, and its reads need no validation
	recordOnly := false
	runner := &backend{s: b.s}
	body := func(tx *session.Tx) (err error) {
		last, unchanged = tx, false
		runner.catalog = b.s.e.Opts.Placement.View()
		fresh := tx.Fresh()
		var first int64
		if record != nil {
			first = b.Retry.guard(index)
			next = sessionRecord{id: record.id, guard: first, number: record.number, results: record.results}
		}
		if record != nil && how == exact {
			stored, err := readRecord(ctx, tx, record.id)
			switch {
			case err != nil:
				return err
			case stored.number > next.number:
				return b.Retry.tooOld(stored.number)
			case stored.number == next.number:
				next, next.guard = stored, max(first, stored.guard)
			}
			if known := next.result(index); known != nil {
				r = *known
				return errRollback
			}
			first, fresh = 0, false
		}
		if !recordOnly {
			if r, err = write(tx, how); err != nil {
				return err
			}
			if unchanged = fresh && r.Written() == 0 && !r.byGet && !tx.NeedsValidation(); unchanged {
				return errRollback
			}
		}
		if record == nil {
			return nil
		}
		next.results = append(slices.Clip(next.results), r.encode(index, b.s.e.isVault(collection)))
		return next.write(ctx, tx, first, b.s.e.Opts.Clock.Now())
	}
	options := session.Options{Timeout: statementTimeout, Born: b.born, BlindInserts: how == optimistic}
	err = session.Transact(ctx, runner, options, body)
	recordOnly = errors.Is(err, errRollback) && unchanged && record != nil
	if recordOnly {
		// A transaction of its own records the result, so that it depends on nothing that others write.
		err = session.Transact(ctx, runner, options, body)
	}
	switch {
	case err == nil:
		r.committedAt(hlc.Timestamp(last.Result().Time))
		b.s.e.records.committed(next.id, last.Result())
	case !errors.Is(err, errRollback):
		return r, err
	}
	if record != nil {
		*record = next
	}
	return r, nil
}
