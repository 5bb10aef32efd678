package engine

import (
	"cmp"
	"context"
	"slices"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/txn"
	"github.com/impossibledb/idb/txn/hlc"
	"github.com/impossibledb/idb/txn/session"
)

// One transaction of an Insert has at most so many documents, and about so many bytes.
const (
	maxInsertDocuments = 500
	maxInsertBytes     = 4 << 20
)

// Insertion is a document to insert.
type Insertion struct {
	Index     int // in the client's request
	ID        string
	Key       doc.Raw // the _id as the client wrote it
	Body      doc.Raw // in stored form
	Generated bool    // the server has chosen the ID, so a retry has another one
}

// target returns the ID if every attempt has the same, or "".
func (in *Insertion) target() string {
	if in.Generated && !mutant.On(mutant.RecordByNewID) {
		return ""
	}
	return in.ID
}

// InsertResult is what an Insert did.
type InsertResult struct {
	Inserted  uint64
	Timestamp hlc.Timestamp // of the last commit; 0: nothing was written, or not committed yet
	Failures  []InsertFailure
}

// InsertFailure is a document that was rejected, and why.
type InsertFailure struct {
	*Insertion
	Err error
}

var errIDExists = api.Refuse(api.CodeAlreadyExists, "a document with this ID exists")

// Insert inserts documents in their order, many in one transaction. After a failure it halves the transactions
// until it has found the document that causes it. An error ends the insert; the result then says what was
// committed before it.
//
// A retryable insert records a failure that it continues after. describe returns the Mongo and the Message
// to record, which a retry then reports.
func (s *Session) Insert(ctx context.Context, o BatchOptions, collection string, all []Insertion, describe func(InsertFailure) *api.Error) (out InsertResult, err error) {
	done, waited, err := s.e.turns.take(ctx, o.Retry)
	if err != nil {
		return out, err
	}
	defer done()
	b := s.newBatch(o)
	b.repeated = waited
	ctx = b.validating(ctx)
	ctx, _ = s.beginAttempts(ctx)
	check := false // whether IDs exist, at once
	if b.Tx != nil {
		items, _ := b.Tx.tx.Size()
		most, _ := txn.Limits(s.e.Opts.Placement.View().Level)
		check = items+2*len(all) < most // each read counts; otherwise the commit checks
	}
	fail := func(in *Insertion, err error) {
		s.auditOutcome(collection, in.ID, nil, err)
		out.Failures = append(out.Failures, InsertFailure{in, b.bounded(err)})
	}
	for most := maxInsertDocuments; len(all) > 0 && !(b.Ordered && len(out.Failures) > 0); {
		some := firstInsertions(all, most)
		run := func(write writeFunc) (StatementResult, error) {
			return b.run(ctx, collection, some[0].target(), some[0].Index, write)
		}
		r, err := run(func(tx *session.Tx, how attempt) (StatementResult, error) {
			return b.insert(ctx, tx, collection, some, check || how == exact)
		})
		switch {
		case err == nil && r.rejected != nil:
			fail(&some[0], r.rejected)
			all = all[1:]
		case err == nil && len(r.duplicates) > 0 && slices.Max(r.duplicates) >= len(some):
			return out, sessionError(mongoInvalidOptions, "Transaction number %d has been used by another insert (give each write a number of its own)", b.Retry.Number)
		case err == nil:
			out.Inserted, out.Timestamp = out.Inserted+r.Matched, max(out.Timestamp, r.Timestamp)
			if r.causes == nil && len(r.duplicates) > 0 {
				r.causes = b.explainDuplicates(ctx, collection, some)
			}
			for _, i := range r.duplicates {
				fail(&some[i], cmp.Or[error](r.causes[i], errWasDuplicate))
			}
			all, most = all[min(int(r.Matched)+len(r.duplicates), len(all)):], min(2*most, maxInsertDocuments)
		case final(ctx, err), b.interrupts(ctx, err):
			return out, err
		case b.Tx != nil:
			out.Inserted += r.Matched
			fail(&some[r.Matched], err)
		case len(some) > 1:
			most = len(some) / 2
		default:
			if b.Retry != nil && !b.Ordered && len(all) > 1 {
				// The failure is recorded too, or a retry would begin here and insert the later documents again.
				// An older release knows only duplicates, and would not advance past a result without any document.
				failure := StatementResult{rejected: describe(InsertFailure{&some[0], err}), duplicates: []int{0}}
				r, err := run(func(*session.Tx, attempt) (StatementResult, error) { return failure, nil })
				if err != nil && (final(ctx, err) || b.interrupts(ctx, err)) {
					return out, err
				}
				if err == nil && r.rejected == nil { // a concurrent attempt has inserted the document
					continue
				}
			}
			fail(&some[0], err)
			all = all[1:]
		}
	}
	return out, nil
}

// firstInsertions returns the documents of the next transaction, most at most.
func firstInsertions(all []Insertion, most int) []Insertion {
	size := 0
	for i := range all {
		if size += len(all[i].Body); i == most || i > 0 && size > maxInsertBytes {
			return all[:i]
		}
	}
	return all
}

// insert writes documents in a transaction. With check it leaves out the duplicates, or, in an ordered
// batch, ends before the first of them. With an error, Matched is the number of documents before the cause.
func (b *batch) insert(ctx context.Context, tx *session.Tx, collection string, some []Insertion, check bool) (r StatementResult, err error) {
	if b.Tx != nil {
		if err := tx.Create(ctx, collection); err != nil {
			return r, err
		}
	}
	if check {
		if r.causes, err = b.findDuplicates(ctx, tx, collection, some); err != nil {
			return r, err
		}
	}
	items := make([]api.WriteItem, 0, len(some))
	for i, in := range some {
		if check && r.causes[i] != nil {
			if i == 0 && (len(some) == 1 || b.Ordered) {
				return r, r.causes[i]
			}
			if b.Ordered {
				break
			}
			r.duplicates = append(r.duplicates, i)
			continue
		}
		items = append(items, api.WriteItem{Op: api.OpInsert, ID: in.ID, Body: in.Body})
	}
	n, err := tx.Write(ctx, collection, items...)
	if err == nil {
		n = len(items)
	}
	r.Matched, r.Modified = uint64(n), uint64(n)
	return r, err
}
