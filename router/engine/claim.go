package engine

import (
	"bytes"
	"cmp"
	"context"
	"errors"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/fsm/scan"
	"github.com/impossibledb/idb/fsm/series"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/engine/exec"
	"github.com/impossibledb/idb/txn/hlc"
	"github.com/impossibledb/idb/txn/session"
)

// claim is a request's only statement, if that writes one document which a filter chooses. The engine finds
// the document with one query, evaluates the update itself, and commits. After any failure but a conflict,
// the statement runs like all others (batch.run), which reports the error or finds an earlier attempt.
//
// After a conflict, claims wait in a queue (queue.go). The first one serves those behind it that have the same
// query: it finds as many documents, and commits all their writes in one transaction.
type claim struct {
	b      *batch
	st     Statement
	p      parsed
	record string // the ID of the session record; empty: the write is not retryable

	reads *exec.ReadSet      // the query of a tentative attempt; nil: the query validates itself
	alone bool               // a shared commit has failed, so no other claim serves this one again
	wake  chan *sharedCommit // while it is queued: receives its commit, or nil when its turn begins
}

// errUnserved means that a claim's attempt has committed nothing, and that batch.run must execute it.
var errUnserved = errors.New("engine: the claim needs the general path")

// errStaleRead means that a tentative attempt has written nothing, and that its query is not valid.
var errStaleRead = errors.New("engine: the claim's query must be repeated")

// staleReads is contended in a collection whose tentative attempts have failed lately.
const staleReads = "$stale"

// claims reports whether a statement is executed as a claim.
func (b *batch) claims(st *Statement, p parsed) bool {
	return b.Tx == nil && b.born == 0 && st.Insert == nil && !st.Multi && st.byID() == "" && !p.ranked() &&
		(st.Fields.Len() == 0 || !p.fields.Positional()) && b.s.e.HasCollection(st.Collection)
}

// claim executes a claim. general is batch.run for its statement.
func (b *batch) claim(ctx context.Context, st *Statement, p parsed, general func() (StatementResult, error)) (r StatementResult, err error) {
	e, c := b.s.e, &claim{b: b, st: *st, p: p}
	if b.Retry != nil {
		if c.record, err = b.s.recordID(ctx, b.Retry, st.Collection, st.target(), "0"); err != nil {
			return r, err
		}
	}
	key := queueKey(st)
	if !e.contention.Has(st.Collection, key) && !e.queues.busy(key) {
		if r, err = c.uncontended(ctx); err == nil || final(ctx, err) {
			return r, err
		}
		if router.CodeOf(err) != api.CodeTxnConflict {
			return general()
		}
		e.contention.Record(st.Collection, key)
	}
	for {
		shared, err := e.queues.wait(ctx, key, c)
		if err != nil {
			return r, err
		}
		if shared == nil {
			break
		}
		if r, err = shared.await(ctx, c); err == nil || router.CodeOf(err).Unknown() {
			return r, err
		}
		c.alone = true
	}
	defer e.queues.next(key)
	defer e.lockQueue(ctx, st.Collection, key)()
	if r, err = c.attempt(ctx, key); err == nil || final(ctx, err) {
		return r, err
	}
	return general()
}

// uncontended is the attempt outside the queue. Without a sort it is first tentative: the query reads this
// node's replicas and asks no leader, because the commit validates the document that it writes.
// In insertion order it must be the first match, which a lagging replica may lack.
func (c *claim) uncontended(ctx context.Context) (StatementResult, error) {
	if contention := &c.b.s.e.contention; c.st.Sort.Len() == 0 && !contention.Has(c.st.Collection, staleReads) && !c.b.s.e.optionsOf(c.st.Collection).InsertionOrder() {
		c.reads = new(exec.ReadSet)
		r, err := c.attempt(ctx, "")
		if c.reads = nil; !errors.Is(err, errStaleRead) && router.CodeOf(err) != api.CodeTxnConflict {
			return r, err
		}
		contention.Record(c.st.Collection, staleReads)
	}
	return c.attempt(ctx, "")
}

// unserved is the error of an attempt that has committed nothing.
func unserved(ctx context.Context) error { return cmp.Or(ctx.Err(), errUnserved) }

// serves reports whether another claim may use the query and the transaction of c. They run under the
// session of c, so both need the same permissions, and the audit log must not need their connections.
func (c *claim) serves(other *claim) bool {
	e, a, b := c.b.s.e, &c.st, &other.st
	return !other.alone && a.Collection == b.Collection && bytes.Equal(a.Filter, b.Filter) && bytes.Equal(a.Sort, b.Sort) &&
		bytes.Equal(a.Collation, b.Collation) && a.inherits == b.inherits && bytes.Equal(a.Let, b.Let) &&
		e.Auth.ScopeOf(c.b.s.caller) == e.Auth.ScopeOf(other.b.s.caller) && !e.Opts.Placement.View().Audits()
}

// attempt runs the query and commits. If c has the turn of the queue with a key, it also serves as many
// waiting claims as it can. They must have arrived before the query, whose result may be all that they get.
func (c *claim) attempt(ctx context.Context, key string) (StatementResult, error) {
	s, options := c.b.s, session.Options{Timeout: statementTimeout}
	runner := &backend{s: s, catalog: s.e.Opts.Placement.View()}
	tx, others := session.Begin(runner, options), s.e.queues.peek(key, c.serves)
	docs, err := c.find(ctx, tx, 1+len(others))
	if err == nil && len(docs) > len(others) && c.st.Sort.Len() > 0 {
		// The query has waited for the previous turn's locks, and its workers have returned meanwhile.
		// Another query costs less than another commit in every shard group.
		if more := s.e.queues.peek(key, c.serves); len(more) > len(others) {
			tx, others = session.Begin(runner, options), more
			docs, err = c.find(ctx, tx, 1+len(others))
		}
	}
	if err != nil {
		return StatementResult{}, err
	}
	if len(others) > 0 {
		s.e.contention.Record(c.st.Collection, key)
	}
	shared := &sharedCommit{tx: tx, busy: make(chan struct{}, 1), err: errUnserved}
	shared.busy <- struct{}{}
	defer func() { <-shared.busy }()
	written := false
	for _, next := range append([]*claim{c}, others...) {
		w, err := next.evaluate(ctx, docs)
		if err != nil && next == c {
			return StatementResult{}, unserved(ctx)
		}
		if err != nil || next != c && !s.e.queues.take(key, next, shared) {
			continue
		}
		shared.writes, written = append(shared.writes, w), written || w.result.Written() > 0
		if len(docs) == 0 {
			continue
		}
		// The next document is the first match only if this one matches no longer.
		if docs = docs[1:]; len(docs) == 0 || !w.removesMatch(ctx, c.b.s.e.Opts.Placement.View(), c.st.Collection) && !mutant.On(mutant.ClaimSkipsMatch) {
			break
		}
	}
	if !written && c.reads != nil && !mutant.On(mutant.ClaimUnvalidated) && !c.reads.Validate(ctx) {
		return StatementResult{}, errStaleRead
	}
	validate := written || tx.NeedsValidation()
	if !validate { // the query was strictly serializable by itself
		shared.tx = s.Begin(options)
	}
	if shared.err = shared.buffer(ctx, validate); shared.err == nil {
		shared.commit(ctx)
	}
	return shared.resultOf(c)
}

// find returns the first n matches, or fewer. Without a sort any match will do, so the commit depends only on
// the documents that are written.
func (c *claim) find(ctx context.Context, tx *session.Tx, n int) (docs []api.Document, err error) {
	st := &c.st
	req := api.FindRequest{Collection: st.Collection, Filter: st.Filter, Collation: st.Collation, Let: st.Let, Foreign: true, Within: c.b.Within, Limit: uint64(n)}
	var page api.FindPage
	if st.Sort.Len() > 0 {
		req.Sort = st.Sort
		page, err = tx.Query(ctx, req)
	} else {
		if req.NoCursor = true; c.reads != nil {
			ctx = c.reads.With(ctx)
		}
		page, err = findPage(ctx, &req, c.b.s.findInCollection)
	}
	if err == nil && (len(page.Docs) == 0 && len(page.Cursor) > 0 || st.collationOutdated(c.b.s)) {
		err = unserved(ctx)
	}
	return page.Docs, err
}

// claimWrite is what one claim adds to a transaction.
type claimWrite struct {
	*claim
	old    *api.Document // nil: nothing matches
	item   api.WriteItem
	result StatementResult
}

// evaluate applies the statement to the first of the matching documents, if there is one.
func (c *claim) evaluate(ctx context.Context, docs []api.Document) (w claimWrite, err error) {
	w.claim = c
	if len(docs) > 0 {
		w.old = &docs[0]
		w.result, w.item, err = c.st.evaluate(ctx, c.p, w.old)
	} else if c.st.Upsert {
		err = errUnserved // the insert depends on the whole query
	}
	return w, err
}

// removesMatch reports whether the document does not match the filter after the write.
func (w *claimWrite) removesMatch(ctx context.Context, v *placement.View, collection string) bool {
	if w.item.Op == api.OpDelete {
		return true
	}
	if c, _ := v.Collection(collection); series.Filter(c, w.p.filter.Raw()) != nil { // it matches more
		return false
	}
	matches, _, err := w.p.filter.MatchContext(ctx, w.item.Body, scan.MetaOf(w.old))
	return err == nil && !matches
}

// sharedCommit is the transaction of one or more claims. Each waits for it under its own context. If the
// context of the claim that commits ends first, another claim resends the commit.
type sharedCommit struct {
	busy chan struct{} // holds a value while a claim uses the other fields

	tx      *session.Tx
	writes  []claimWrite
	reply   api.CommitReply
	err     error
	pending bool // the outcome is unknown only because a context has ended
}

// buffer adds the writes to the transaction. The session records come first, so that one is in the
// coordinator partition. Its release then shares a log entry with the session's next write.
func (sc *sharedCommit) buffer(ctx context.Context, validate bool) error {
	for i := range sc.writes {
		w := &sc.writes[i]
		if op := w.b.Retry; op != nil {
			record := sessionRecord{id: w.record, guard: op.guard(0), number: op.Number}
			record.results = append(record.results, w.result.encode(0, w.b.s.e.isVault(w.st.Collection)))
			if err := record.write(ctx, sc.tx, record.guard, w.b.s.e.Opts.Clock.Now()); err != nil {
				return err
			}
		}
	}
	for i := range sc.writes {
		w := &sc.writes[i]
		if w.old == nil || !validate {
			continue
		}
		err := sc.tx.Depend(w.st.Collection, w.old)
		if err == nil && w.result.Written() > 0 {
			_, err = sc.tx.Write(ctx, w.st.Collection, w.item)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (sc *sharedCommit) commit(ctx context.Context) {
	sc.reply, sc.err = sc.tx.Commit(ctx)
	sc.pending = router.CodeOf(sc.err).Unknown() && ctx.Err() != nil
}

// await returns the result of a claim that another one has served.
func (sc *sharedCommit) await(ctx context.Context, c *claim) (StatementResult, error) {
	select {
	case sc.busy <- struct{}{}:
		defer func() { <-sc.busy }()
	case <-ctx.Done():
		return StatementResult{}, api.Refuse(api.CodeOutcomeUnknown, "outcome unknown: the request ended while its write to %s was being committed (read to see what was done)", c.st.Collection)
	}
	if sc.pending {
		sc.commit(ctx)
	}
	return sc.resultOf(c)
}

func (sc *sharedCommit) resultOf(c *claim) (r StatementResult, err error) {
	if sc.err != nil {
		return r, sc.err
	}
	for i := range sc.writes {
		if sc.writes[i].claim == c {
			r = sc.writes[i].result
		}
	}
	r.committedAt(hlc.Timestamp(sc.reply.Time))
	c.b.s.e.records.committed(c.record, sc.reply)
	return r, nil
}
