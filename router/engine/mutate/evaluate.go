package mutate

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math"
	"sync/atomic"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/fsm/access"
	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/fsm/unique"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/engine/commit"
	"github.com/impossibledb/idb/router/engine/hook"
	"github.com/impossibledb/idb/shardgroup"
	"github.com/impossibledb/idb/txn"
	"github.com/impossibledb/idb/txn/hlc"
)

// evaluatedWrite is a write that the leader of the document's partition evaluates before the log: for
// an access policy, for hooks, for unique values, or because Apply does not know its operators. The leader
// reads the document and computes the next version. One commit then validates the version that was read,
// changes the unique index entries, and stores the result.
//
//	read, evaluate, hooks ──► commit ──► done
//	        │                   ├──► conflict: lock the document and start again
//	        └── rejected ◄──────┘ duplicate value
//	               └──► commit the rejection, if the document is unchanged
//
// Each attempt is a transaction or a single write. The attempts share the request ID, under which the result is
// recorded (fsm.Request). So at most one has an effect, and a retry cannot succeed after a rejection.
type evaluatedWrite struct {
	b     *batch
	g     router.Group
	i     int
	item  *api.WriteItem
	set   *unique.Set // nil: the collection has no unique values
	hooks hook.Chain
	rules *access.Rules // of the writer, with the lookups of the last attempt
	key   fsm.ReadKey
	paths string // changed by the last attempt: api.ChangedPaths
	// rejection is that of a hook or a policy in the last attempt. The log has only its code and the start of its message.
	rejection *api.Error
	deleted   *api.Document // see hook.Evaluation
}

// hooksFor returns the hooks that see a write.
func (b *batch) hooksFor(item *api.WriteItem) hook.Chain {
	if item.RestoreCreatedAt != 0 {
		return b.r.commits.Hooks.For(b.coll, hook.Restore)
	}
	return b.hooks
}

// writer returns the writer of an item.
func (b *batch) writer(item *api.WriteItem) hook.Writer {
	w := hook.Writer{Actor: b.actor(), Origin: b.origin}
	if item.RestoreCreatedAt != 0 {
		w.Origin = hook.Restore
	}
	return w
}

// needsEvaluation reports whether the leader has to compute the result of a write.
func (b *batch) needsEvaluation(ctx context.Context, item *api.WriteItem, set *unique.Set) bool {
	return item.FullLanguage || b.rules != nil || !commit.KeepsUniqueValues(item, set) || b.concernsReferences(item) || !b.hooksFor(item).Passes(ctx, b.coll, item)
}

// concernsReferences reports whether a write may add a value to a reference, or delete a referenced document.
func (b *batch) concernsReferences(item *api.WriteItem) bool {
	return commit.ChangesReferences(b.coll, item) || item.Op == api.OpDelete && len(b.view.Collections.Referrers(b.coll.Name)) > 0
}

// proposeEvaluated runs the items that need evaluation, in parallel, and returns the others.
func (b *batch) proposeEvaluated(ctx context.Context, g router.Group, items []int, set *unique.Set) (others []int) {
	var mine []int
	for _, i := range items {
		if b.needsEvaluation(ctx, &b.req.Items[i], set) {
			mine = append(mine, i)
		} else {
			others = append(others, i)
		}
	}
	mine = b.writeInBulk(ctx, g, mine, set)
	var taken atomic.Int64
	b.r.Parallel(min(len(mine), commit.MaxParallelReads), func(int) {
		for n := taken.Add(1); int(n) <= len(mine); n = taken.Add(1) {
			b.writeEvaluated(ctx, g, mine[n-1], set)
		}
	})
	return others
}

func (b *batch) newEvaluatedWrite(g router.Group, i int, set *unique.Set) *evaluatedWrite {
	item := &b.req.Items[i]
	key := fsm.ReadKey{Partition: router.PartitionOf(b.view, b.coll, item.ID), Epoch: b.view.Epoch, Collection: b.coll.ID, ID: item.ID}
	return &evaluatedWrite{b: b, g: g, i: i, item: item, set: set, hooks: b.hooksFor(item), rules: b.rules, key: key}
}

// writeEvaluated retries one item until it has a final result or its deadline has passed.
func (b *batch) writeEvaluated(ctx context.Context, g router.Group, i int, set *unique.Set) {
	w := b.newEvaluatedWrite(g, i, set)
	waiting, cancel := b.r.WithDeadline(ctx)
	release := b.r.latches.acquire(waiting, latchKey{b.coll.ID, w.key.ID})
	cancel()
	if release == nil {
		b.finish(i, shardgroup.Outcome{Err: shardgroup.ErrTimeout})
		return
	}
	defer release()
	var p router.Backoff
	for first := true; ; first = false {
		o, again := w.attempt(ctx, first)
		if !again {
			b.finishUnder(w.rules, i, o)
			w.explain()
			return
		}
		if !p.Wait(ctx, b.r.Opts.RetryTimeout) {
			b.finish(i, shardgroup.Outcome{Err: api.Refuse(api.CodeLocked, "%s: too much contention on the document or its unique values (retry)", b.subject(i))})
			return
		}
	}
}

// maxExplainedBytes bounds the details of the rejections in one response. Later ones have a short message.
const maxExplainedBytes = 2 << 20

// explain replaces the recorded rejection of a hook with the whole one.
func (w *evaluatedWrite) explain() {
	result, whole := &w.b.results[w.i], w.rejection
	if whole == nil || result.Error == nil || result.Error.Code != whole.Code {
		return
	}
	if w.b.explained.Add(int64(len(api.Append(nil, whole)))) <= maxExplainedBytes {
		whole.Message = fmt.Sprintf("%s: %s", w.b.subject(w.i), whole.Message)
		result.Error = whole
	}
}

// attempt is one transaction. again reports a conflict, after which nothing was done.
func (w *evaluatedWrite) attempt(ctx context.Context, first bool) (o shardgroup.Outcome, again bool) {
	fail := func(err error) (shardgroup.Outcome, bool) { return shardgroup.Outcome{Err: err}, false }
	t := w.transaction()
	if !first {
		// After a conflict, a pessimistic lock keeps other writers out.
		t.LocksFirst = true
		defer w.g.Unlock(t.ID)
		err := w.g.Lock(ctx, t.ID, t.Born, w.key, t.Timeout, true)
		if _, ok := errors.AsType[*shardgroup.YieldError](err); ok {
			return o, true
		}
		if err != nil {
			return fail(err)
		}
	}
	if e := w.lookUp(ctx, t, first); e != nil {
		return shardgroup.Outcome{Err: e}, e.Code == api.CodeTxnConflict
	}
	old, since, body, rejection, err := w.read(ctx, first && w.b.coll.Hooked && w.item.Op != api.OpRestore)
	if err != nil {
		return fail(err)
	}
	base := hlc.Timestamp(old.UpdatedAt)
	still := w.unchanged(base, since)
	if rejection != nil {
		return w.reject(ctx, t, &still, rejection)
	}

	op := w.addDocument(t, base, body)
	var gives, takes []unique.Claim
	if w.set != nil {
		if rejection := w.set.Check(w.key.ID, body, w.b.view.Level); rejection != "" {
			return w.reject(ctx, t, &still, &fsm.RejectedWrite{Code: api.CodeTooManyItems, Detail: rejection})
		}
		gives, takes = commit.ValueChanges(w.set, w.key.ID, old.Body, body)
	}
	if mutant.On(mutant.UniqueGivenEarly) && len(gives) > 0 {
		early := w.transaction()
		for _, h := range gives {
			early.AddEntry(w.b.view, w.b.coll, h, txn.Op{Op: api.OpDelete, Body: h.ReleaseBody(w.key.ID)})
			early.Coordinator = unique.Partition(w.b.coll.Hash(), h.Entry, w.b.view.Partitions())
		}
		early.Request = nil
		if _, e := early.Run(ctx); e == nil {
			gives = nil
		}
	}
	w.addEntries(t, gives, takes)
	if w.b.concernsReferences(w.item) || len(w.hooks) > 0 {
		writing := commit.WithSubject(hook.WithWriter(ctx, hook.Writer{Actor: w.b.actor(), Origin: w.b.origin}), w.b.user)
		if err := t.EnforceReferences(writing, w.b.view, w.b.coll, w.key.ID, old.Body, body); err != nil {
			return w.violated(ctx, t, &still, err)
		}
	}
	if len(w.hooks) > 0 && w.fitsOneCommand(t) {
		return w.propose(ctx, &op, base)
	}
	// A transaction that holds no lock and needs one other partition cannot deadlock, so it may wait.
	t.Ordered = !t.LocksFirst && len(t.Parts) <= 2
	a, e := t.Run(ctx)
	w.b.noteGroups(t.Groups)
	if e != nil && e.Code == api.CodeTxnConflict { // it yielded to an older transaction
		return o, true
	}
	if e != nil {
		return fail(e)
	}
	if a.Write != nil || a.State == txn.Expired || a.Conflict == nil {
		if a.State == txn.Expired {
			t.ObserveClocks(ctx)
		}
		return w.result(&a)
	}
	if err := t.ReferenceConflict(ctx, a.Conflict); err != nil {
		return w.violated(ctx, t, &still, err)
	}
	switch c := a.Conflict; c.Code {
	case api.CodeTxnConflict:
		return o, true
	case api.CodeStaleEpoch: // the descriptor has changed: the write starts again with the new one
		return fail(&api.Error{Code: c.Code, Message: c.Detail})
	case api.CodeDuplicateValue:
		return w.reject(ctx, t, &still, &fsm.RejectedWrite{
			Code: c.Code, Detail: w.duplicate(c, takes, w.rules.Redact(body)),
		})
	case api.CodeCollectionNotFound, api.CodeInternal:
		return fail(w.b.r.Describe(&api.Error{Code: c.Code}, w.b.subject(w.i), c.Detail))
	default:
		return w.reject(ctx, t, &still, &fsm.RejectedWrite{Code: c.Code, Version: c.Version, Detail: c.Detail})
	}
}

// addDocument makes a transaction replace the version base with a body, and returns that operation.
func (w *evaluatedWrite) addDocument(t *commit.Transaction, base hlc.Timestamp, body []byte) txn.Op {
	part := t.Part(w.key.Partition)
	part.Reads = append(part.Reads, txn.Read{Collection: w.key.Collection, ID: w.key.ID, At: base})
	op := txn.OpOf(&api.WriteItem{Op: api.OpPut, Body: body, Paths: w.paths}, w.b.view.Level)
	if w.item.RestoreCreatedAt != 0 {
		op.RestoreVersion, op.RestoreCreatedAt = w.item.RestoreVersion, w.item.RestoreCreatedAt
	}
	if body == nil {
		op = txn.Op{Op: api.OpDelete}
	}
	maxBytes := uint32(w.b.r.Limits(w.b.view).MaxBytes)
	part.Writes = append(part.Writes, txn.Write{Collection: w.key.Collection, ID: w.key.ID, MaxBytes: maxBytes, Ops: []txn.Op{op}})
	return op
}

// addEntries makes a transaction change the document's entries by value.
func (w *evaluatedWrite) addEntries(t *commit.Transaction, gives, takes []unique.Claim) {
	for _, h := range gives {
		if !mutant.On(mutant.UniqueKept) {
			t.AddEntry(w.b.view, w.b.coll, h, txn.Op{Op: api.OpDelete, Body: h.ReleaseBody(w.key.ID)})
		}
	}
	for _, h := range takes {
		if !mutant.On(mutant.UniqueUntaken) {
			t.AddEntry(w.b.view, w.b.coll, h, commit.TakeOp(w.set, &h, w.key.ID))
		}
	}
}

// lookUp completes the rules, and makes an attempt depend on their lookups. The first attempts of a batch share them.
func (w *evaluatedWrite) lookUp(ctx context.Context, t *commit.Transaction, first bool) (e *api.Error) {
	b := w.b
	if len(b.rules.Lookups()) == 0 {
		return nil
	}
	l := b.lookups.Load()
	if !first || l.Of() != b.rules {
		if l, e = b.r.commits.ReadLookups(ctx, b.r.Opts.Placement.View(), b.rules, 0, true); e != nil {
			return e
		}
		b.lookups.Store(l)
	}
	t.DependOn(l)
	w.rules = l.Rules
	return nil
}

// fitsOneCommand reports whether an attempt needs nothing of a transaction but the validation of its document.
func (w *evaluatedWrite) fitsOneCommand(t *commit.Transaction) bool {
	part := t.Part(t.Coordinator)
	alone := len(t.Parts) == 1 && len(part.Reads) == 1 && len(part.Writes) == 1 && len(part.Ranges) == 0 && !t.HasScanned()
	return alone && !t.LocksFirst && !w.item.ReturnDoc && w.item.RestoreCreatedAt == 0 && w.b.view.Level >= placement.Level4
}

// propose logs the result as a single write, on the condition that the document is still at the version base.
func (w *evaluatedWrite) propose(ctx context.Context, op *txn.Op, base hlc.Timestamp) (o shardgroup.Outcome, again bool) {
	c := w.b.command(w.i)
	c.Write.Item = api.WriteItem{RequestID: w.item.RequestID, ID: w.item.ID, Op: op.Op, Body: op.Body}
	c.Write.Paths, c.Write.Evaluated, c.Write.Base = op.Paths, true, base
	w.g.AwaitWrite(ctx, &c)
	o.Result, o.Err = w.g.Propose(ctx, c)
	e := o.Result.Wire.Error
	return o, e != nil && (e.Code == api.CodeTxnConflict || e.Code == api.CodeLocked)
}

// violated ends an attempt that references do not allow.
func (w *evaluatedWrite) violated(ctx context.Context, t *commit.Transaction, still *txn.Part, err error) (o shardgroup.Outcome, again bool) {
	if v, ok := errors.AsType[*commit.Violation](err); ok {
		w.rejection = api.Refuse(v.Code, "%s", v.Detail)
		return w.reject(ctx, t, still, &fsm.RejectedWrite{Code: v.Code, Detail: v.Detail})
	}
	e, ok := errors.AsType[*api.Error](err)
	return shardgroup.Outcome{Err: err}, ok && e.Code == api.CodeTxnConflict
}

// transaction returns an empty transaction for one attempt.
func (w *evaluatedWrite) transaction() *commit.Transaction {
	t := w.b.r.commits.NewTransaction(w.key.Partition, w.b.view.Epoch, hlc.Timestamp(w.item.RequestID.Time))
	computed := len(w.hooks) > 0 || w.rules != nil || w.item.Op != api.OpPut && w.item.Op != api.OpInsert
	t.Request = &fsm.Request{ID: w.item.RequestID, KeepDoc: w.item.ReturnDoc && computed}
	t.By = w.b.by()
	return t
}

// read returns the newest version of the document (zero: none), and its next body (nil: a delete) or the
// reason to reject the write. A later write has a timestamp above since, unless it was prepared already.
//
// An optimistic read saves the leadership confirmation, because the commit validates the version. It has no
// since, without which the rejection of a missing document cannot be validated.
func (w *evaluatedWrite) read(ctx context.Context, optimistic bool) (old api.Document, since hlc.Timestamp, body []byte, rejection *fsm.RejectedWrite, err error) {
	var s fsm.Snapshot
	if of := (fsm.Footprint{Documents: []fsm.ReadKey{w.key}}); optimistic {
		s = w.g.OptimisticRead(of)
	} else if s, err = w.g.Snapshot(ctx, 0, of); err != nil {
		return old, 0, nil, nil, err
	} else {
		since = s.Clock()
	}
	item := *w.item
	w.rejection, w.deleted = nil, nil
	old, rejection, err = w.load(s, &item)
	s.Close()
	if optimistic && err != nil {
		return w.read(ctx, false)
	}
	if err == nil && rejection == nil {
		body, rejection, err = w.evaluate(ctx, &item, &old)
	}
	if optimistic && rejection != nil && old.Body == nil {
		return w.read(ctx, false)
	}
	if rejection != nil && (w.rejection != nil || w.rules != nil) && !w.b.r.commits.IsCurrent(ctx, w.b.coll) {
		rejection, err = nil, &api.Error{Code: api.CodeStaleEpoch}
	}
	return old, since, body, rejection, err
}

// load reads the document. It turns a restore into a put of the restored version.
func (w *evaluatedWrite) load(s fsm.Snapshot, item *api.WriteItem) (old api.Document, rejection *fsm.RejectedWrite, err error) {
	var missing *fsm.Error
	old, err = s.Get(w.key, 0)
	if errors.As(err, &missing) && missing.Code == api.CodeNotFound {
		old.Body, err = nil, nil
	}
	old.Body = bytes.Clone(old.Body)
	if err != nil || item.Op != api.OpRestore {
		return old, nil, err
	}
	visible := w.rules.Guard(item.ID, old, 0).Visible
	if rejection = fsm.CheckConditions(item, visible.Body != nil, visible.Version); rejection != nil {
		return old, rejection, nil
	}
	restored, err := s.Get(w.key, item.RestoreVersion)
	if errors.As(err, &missing) {
		switch missing.Code {
		case api.CodeNotFound, api.CodeVersionNotFound, api.CodeHistoryExpired:
			rejection, err = &fsm.RejectedWrite{
				Code: missing.Code, Version: missing.Version, Detail: missing.Detail,
			}, nil
		}
	}
	if err == nil && w.rules != nil && (rejection != nil || !w.rules.CanRead(&restored)) {
		// A version that is hidden, gone or unknown gets one error, which depends only on what is visible.
		if rejection = (&fsm.RejectedWrite{Code: api.CodeVersionNotFound}); visible.Body == nil {
			rejection.Code = api.CodeNotFound
		}
	}
	if rejection != nil {
		return old, rejection, nil
	}
	item.Op, item.Body = api.OpPut, bytes.Clone(w.rules.Redact(restored.Body))
	if err == nil && old.Body == nil && w.rules != nil {
		rejection, err = w.loadDeleted(s)
	}
	return old, rejection, err
}

// loadDeleted reads the version that a delete has removed, whose protected fields an undelete keeps.
func (w *evaluatedWrite) loadDeleted(s fsm.Snapshot) (*fsm.RejectedWrite, error) {
	last, err := s.Get(w.key, math.MaxUint64)
	if future, ok := errors.AsType[*fsm.Error](err); ok && future.Version > 1 { // that of the tombstone
		last, err = s.Get(w.key, future.Version-1)
	}
	if _, missing := errors.AsType[*fsm.Error](err); missing || err == nil && !w.rules.CanRead(&last) {
		return &fsm.RejectedWrite{Code: api.CodeNotFound}, nil
	}
	last.ID, last.Body = w.key.ID, bytes.Clone(last.Body)
	w.deleted = &last
	return nil, err
}

// evaluate computes the next body, and runs the access policy and the hooks.
func (w *evaluatedWrite) evaluate(ctx context.Context, item *api.WriteItem, old *api.Document) ([]byte, *fsm.RejectedWrite, error) {
	b := w.b
	evaluation := hook.Evaluation{
		Writer: b.writer(item), Collection: b.coll, Rules: w.rules, Hooks: w.hooks,
		Now: b.r.Opts.Clock.Now(), Limits: b.r.Limits(b.view),
		ID: item.ID, Old: *old, Items: []*api.WriteItem{item}, Deleted: w.deleted,
	}
	next, err := evaluation.Run(ctx)
	if next.Refused != nil || err != nil {
		return nil, next.Refused, err
	}
	w.rejection = next.Rejection
	if w.rejection != nil {
		return nil, &fsm.RejectedWrite{Code: w.rejection.Code, Detail: w.rejection.Message}, nil
	}
	w.paths = item.Paths
	if item.Op == api.OpUpdate || item.Op == api.OpUpsert {
		w.paths = api.ChangedPaths(item.Body)
	}
	if w.paths != "" && next.Rewritten {
		w.paths = api.UnknownPaths
	}
	return next.Body, nil, nil
}

// unchanged validates that the document is still at the version that was read. If there was none (at is
// zero), it must still be missing, and must not have been written after since. Both are needed: the document
// may have come and gone, and a transaction that was prepared before the read may commit at or below since.
func (w *evaluatedWrite) unchanged(at, since hlc.Timestamp) txn.Part {
	part := txn.Part{Reads: []txn.Read{{Collection: w.key.Collection, ID: w.key.ID, At: at}}}
	if at == 0 {
		part.Ranges = []txn.Range{{Collection: w.key.Collection, From: w.key.ID, To: w.key.ID, At: since}}
		if mutant.On(mutant.LateCommitUnseen) {
			part.Reads = nil
		}
	}
	return part
}

// reject records a rejection under the request ID, if the document is unchanged. The reason and the
// document's version were then both true at one instant. The rejection takes over the attempt's lock, for
// which it would wait otherwise.
func (w *evaluatedWrite) reject(ctx context.Context, of *commit.Transaction, still *txn.Part, rejection *fsm.RejectedWrite) (shardgroup.Outcome, bool) {
	if e := of.CheckLookups(ctx); e != nil {
		return shardgroup.Outcome{Err: e}, e.Code == api.CodeTxnConflict
	}
	t := w.transaction()
	if t.LocksFirst = of.LocksFirst; t.LocksFirst {
		w.g.TransferLocks(of.ID, t.ID)
		defer w.g.Unlock(t.ID)
	}
	t.Request.Rejected = &fsm.RejectedWrite{Code: rejection.Code, Version: rejection.Version, Detail: fsm.TruncateDetail(rejection.Detail)}
	*t.Part(t.Coordinator) = *still
	a, e := t.Run(ctx)
	if e != nil && e.Code == api.CodeTxnConflict { // it yielded to an older transaction
		return shardgroup.Outcome{}, true
	}
	if e != nil {
		return shardgroup.Outcome{Err: e}, false
	}
	return w.result(&a)
}

// result returns the recorded result of the request, from this attempt or an earlier one.
func (w *evaluatedWrite) result(a *txn.Response) (o shardgroup.Outcome, again bool) {
	switch {
	case a.Write != nil:
		o.Result, o.Err = fsm.RequestResult(a)
		if res := &o.Result.Wire; res.Error == nil && w.item.ReturnDoc && res.Doc == nil && (w.item.Op == api.OpPut || w.item.Op == api.OpInsert) {
			res.Doc = w.item.Body
		}
		return o, false
	case a.State == txn.Expired:
		o.Result.Wire.Error = &api.Error{Code: api.CodeOutcomeExpired}
		return o, false
	}
	return o, true // it timed out or had a conflict
}

// duplicate describes why an entry could not be taken.
func (w *evaluatedWrite) duplicate(c *txn.Conflict, takes []unique.Claim, body []byte) string {
	for _, h := range takes {
		if h.Entry == c.ID && h.Collection == c.Collection {
			return heldBy(w.set, h.Constraint, body, c.Detail)
		}
	}
	return "a unique value is held by " + router.ShowID(c.Detail)
}

// heldBy formats the message of a duplicate key error.
func heldBy(set *unique.Set, constraint int, body []byte, holder string) string {
	text := fmt.Sprintf("%s is held by %s", set.Text(constraint, body), router.ShowID(holder))
	if name := set.Index(constraint); name != "" {
		text += " (unique index " + name + ")"
	}
	return text
}
