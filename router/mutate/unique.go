package mutate

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"sync/atomic"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/fsm/unique"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/commit"
	"github.com/impossibledb/idb/shardgroup"
	"github.com/impossibledb/idb/txn"
	"github.com/impossibledb/idb/txn/hlc"
)

// uniqueWrite is a write of a document whose collection has unique fields, on
// its way: it is read, what the write makes of it is found, and then one commit
// demands that it is still the version that was read, takes the entries of new
// values, gives up those of old ones, and writes the document. Whatever had
// changed meanwhile, it begins again.
//
//	| read | commit: refused, entry held by another | read still the newest: refusal kept |
//	       |         conflict | wait, begin again
//	       |         done
//
// It runs where the document's group is led. Each attempt is a transaction of
// its own; what they have in common is the request, whose answer is kept with
// the document (fsm.Request): one attempt at most has an effect, whoever makes
// it, and a refusal is kept as well before it is told.
type uniqueWrite struct {
	b    *batch
	g    router.Group
	i    int
	item *api.WriteItem
	set  *unique.Set
	key  fsm.ReadKey
}

// proposeUnique carries those items that may change unique values, side by
// side, and returns the others.
func (b *batch) proposeUnique(ctx context.Context, g router.Group, items []int, set *unique.Set) (others []int) {
	var mine []int
	for _, i := range items {
		if commit.KeepsUniqueValues(&b.req.Items[i], set) {
			others = append(others, i)
		} else {
			mine = append(mine, i)
		}
	}
	var taken atomic.Int64
	b.r.Parallel(min(len(mine), commit.MaxParallelReads), func(int) {
		for n := taken.Add(1); int(n) <= len(mine); n = taken.Add(1) {
			b.writeUnique(ctx, g, mine[n-1], set)
		}
	})
	return others
}

// writeUnique carries one item until it is done, refused for good, or its time
// is up.
func (b *batch) writeUnique(ctx context.Context, g router.Group, i int, set *unique.Set) {
	item := &b.req.Items[i]
	w := &uniqueWrite{b: b, g: g, i: i, item: item, set: set, key: fsm.ReadKey{
		Partition: router.PartitionOf(b.view, b.coll, item.ID), Epoch: b.view.Epoch, Collection: b.coll.ID, ID: item.ID,
	}}
	var p router.Backoff
	for first := true; ; first = false {
		o, again := w.attempt(ctx, first)
		if !again {
			b.finish(i, o)
			return
		}
		if !p.Wait(ctx, b.r.Opts.Patience) {
			b.finish(i, shardgroup.Outcome{Err: api.Refuse(api.CodeLocked, "%s: too much contention on the document or its unique values (retry)", b.subject(i))})
			return
		}
	}
}

// attempt is one transaction. again says that it met another, or found that the
// document had changed: nothing was done.
func (w *uniqueWrite) attempt(ctx context.Context, first bool) (o shardgroup.Outcome, again bool) {
	fail := func(err error) (shardgroup.Outcome, bool) { return shardgroup.Outcome{Err: err}, false }
	t := w.transaction()
	if !first {
		// It has lost once: now others wait for it, as long as this takes.
		t.LocksFirst = true
		defer w.g.Unlock(t.ID)
		err := w.g.Lock(ctx, t.ID, t.Born, w.key, t.Timeout, true)
		var back *shardgroup.StepBack
		if errors.As(err, &back) {
			return o, true
		}
		if err != nil {
			return fail(err)
		}
	}
	old, since, body, no, err := w.read(ctx)
	if err != nil {
		return fail(err)
	}
	read := txn.Read{Collection: w.key.Collection, ID: w.key.ID, At: hlc.Timestamp(old.UpdatedAt)}
	still := w.unchanged(read.At, since)
	if no != nil {
		return w.reject(ctx, t, &still, no)
	}

	home := t.Part(t.Coordinator)
	home.Reads = append(home.Reads, read)
	op := txn.Op{Op: api.OpPut, Body: body}
	if w.item.RestoreCreatedAt != 0 {
		op.RestoreVersion, op.RestoreCreatedAt = w.item.RestoreVersion, w.item.RestoreCreatedAt
	}
	if body == nil {
		op = txn.Op{Op: api.OpDelete}
	}
	home.Writes = append(home.Writes, txn.Write{Collection: w.key.Collection, ID: w.key.ID, MaxBytes: uint32(w.b.r.Limits(w.b.view).MaxBytes), Ops: []txn.Op{op}})
	if no := w.set.Check(w.key.ID, body); no != "" {
		return w.reject(ctx, t, &still, &fsm.Refused{Code: api.CodeTooManyItems, Detail: no})
	}
	gives, takes := commit.ValueChanges(w.set, w.key.ID, old.Body, body)
	if mutant.On(mutant.UniqueGivenEarly) && len(gives) > 0 {
		early := w.transaction()
		for _, h := range gives {
			early.AddEntry(w.b.view, w.b.coll, h, txn.Op{Op: api.OpDelete, Body: h.Give(w.key.ID)})
			early.Coordinator = unique.Partition(w.b.coll.Name, h.Entry, w.b.view.Partitions())
		}
		early.Request = nil
		if _, e := early.Run(ctx); e == nil {
			gives = nil
		}
	}
	for _, h := range gives {
		if !mutant.On(mutant.UniqueKept) {
			t.AddEntry(w.b.view, w.b.coll, h, txn.Op{Op: api.OpDelete, Body: h.Give(w.key.ID)})
		}
	}
	for _, h := range takes {
		if !mutant.On(mutant.UniqueUntaken) {
			t.AddEntry(w.b.view, w.b.coll, h, txn.Op{Op: w.set.Take(&h), Body: unique.Body(w.key.ID)})
		}
	}
	// Who wants one thing elsewhere, and holds nothing yet, may wait for it.
	t.Ordered = !t.LocksFirst && len(t.Parts) <= 2
	a, e := t.Run(ctx)
	w.b.noteGroups(t.Groups)
	if e != nil && e.Code == api.CodeTxnConflict { // it stepped back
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
	switch c := a.Conflict; c.Code {
	case api.CodeTxnConflict:
		return o, true
	case api.CodeStaleEpoch: // a unique index came or went: the write begins again when it is known here
		return fail(&api.Error{Code: c.Code, Message: c.Detail})
	case api.CodeDuplicateValue:
		return w.reject(ctx, t, &still, &fsm.Refused{Code: c.Code, Detail: w.duplicate(c, takes, body)})
	case api.CodeCollectionNotFound, api.CodeInternal:
		return fail(w.b.r.Describe(&api.Error{Code: c.Code}, w.b.subject(w.i), c.Detail))
	default:
		return w.reject(ctx, t, &still, &fsm.Refused{Code: c.Code, Version: c.Version, Detail: c.Detail})
	}
}

// transaction makes an empty one for the request.
func (w *uniqueWrite) transaction() *commit.Transaction {
	t := w.b.r.commits.NewTransaction(w.key.Partition, w.b.view.Epoch, hlc.Timestamp(w.item.RequestID.Time))
	t.Request = &fsm.Request{ID: w.item.RequestID, KeepDoc: w.item.ReturnDoc && w.item.Op != api.OpPut && w.item.Op != api.OpInsert}
	t.By = w.b.by()
	return t
}

// read reads the document's newest version (none: its zero value) and finds what
// the write makes of it (nil: it is deleted), or why it is refused. What is written
// after this has a time above since.
func (w *uniqueWrite) read(ctx context.Context) (old api.Document, since hlc.Timestamp, body []byte, no *fsm.Refused, err error) {
	s, err := w.g.Snapshot(ctx, 0, fsm.Footprint{Documents: []fsm.ReadKey{w.key}})
	if err != nil {
		return old, 0, nil, nil, err
	}
	defer s.Close()
	since = s.Clock()
	old, err = s.Get(w.key, 0)
	var none *fsm.Error
	live := err == nil
	if !live && !(errors.As(err, &none) && none.Code == api.CodeNotFound) {
		return old, since, nil, nil, err
	}
	old.Body = bytes.Clone(old.Body)
	body, no, err = w.evaluate(s, &old, live)
	return old, since, body, no, err
}

// unchanged demands that the document is the version that was read, or has not been
// there since (at is 0).
func (w *uniqueWrite) unchanged(at, since hlc.Timestamp) txn.Part {
	if at == 0 {
		return txn.Part{Ranges: []txn.Range{{Collection: w.key.Collection, From: w.key.ID, To: w.key.ID, At: since}}}
	}
	return txn.Part{Reads: []txn.Read{{Collection: w.key.Collection, ID: w.key.ID, At: at}}}
}

func (w *uniqueWrite) evaluate(s fsm.Snapshot, old *api.Document, live bool) ([]byte, *fsm.Refused, error) {
	r := w.b.r
	item := *w.item
	if item.Op == api.OpRestore {
		item.Op = api.OpPut
	}
	body, no := fsm.Evaluate(&item, live, old.Version, old.Body, r.Opts.Clock.Now(), r.Limits(w.b.view))
	if no != nil || w.item.Op != api.OpRestore {
		return body, no, nil
	}
	restored, err := s.Get(w.key, w.item.RestoreVersion)
	var gone *fsm.Error
	if errors.As(err, &gone) {
		switch gone.Code {
		case api.CodeNotFound, api.CodeVersionNotFound, api.CodeHistoryExpired:
			return nil, &fsm.Refused{Code: gone.Code, Version: gone.Version, Detail: gone.Detail}, nil
		}
	}
	return bytes.Clone(restored.Body), nil, err
}

// reject keeps a refusal under the request's ID, if the document is still the
// one that was read: so it was at the moment of whatever it is refused for. One
// that was not there must not have come and gone since: it would have held the
// value itself. What the attempt has locked is the refusal's, for it depends on
// the same document.
func (w *uniqueWrite) reject(ctx context.Context, of *commit.Transaction, still *txn.Part, no *fsm.Refused) (shardgroup.Outcome, bool) {
	t := w.transaction()
	if t.LocksFirst = of.LocksFirst; t.LocksFirst {
		w.g.PassLocks(of.ID, t.ID)
		defer w.g.Unlock(t.ID)
	}
	t.Request.Refused = &fsm.Refused{Code: no.Code, Version: no.Version, Detail: fsm.KeptDetail(no.Detail)}
	*t.Part(t.Coordinator) = *still
	a, e := t.Run(ctx)
	if e != nil && e.Code == api.CodeTxnConflict { // it stepped back
		return shardgroup.Outcome{}, true
	}
	if e != nil {
		return shardgroup.Outcome{Err: e}, false
	}
	return w.result(&a)
}

// result is what the request was answered, by this attempt or another.
func (w *uniqueWrite) result(a *txn.Answer) (o shardgroup.Outcome, again bool) {
	switch {
	case a.Write != nil:
		o.Result, o.Err = fsm.RequestAnswer(a)
		if res := &o.Result.Wire; res.Error == nil && w.item.ReturnDoc && res.Doc == nil && (w.item.Op == api.OpPut || w.item.Op == api.OpInsert) {
			res.Doc = w.item.Body
		}
		return o, false
	case a.State == txn.Expired:
		o.Result.Wire.Error = &api.Error{Code: api.CodeOutcomeExpired}
		return o, false
	}
	return o, true // it was not decided in its time, or met another
}

// duplicate words why an entry could not be taken.
func (w *uniqueWrite) duplicate(c *txn.Conflict, takes []unique.Held, body []byte) string {
	for _, h := range takes {
		if h.Entry == c.ID && h.In == c.Collection {
			return heldBy(w.set, h.Constraint, body, c.Detail)
		}
	}
	return "a unique value is held by " + router.ShowID(c.Detail)
}

// heldBy words that another document holds a value.
func heldBy(set *unique.Set, constraint int, body []byte, holder string) string {
	text := fmt.Sprintf("%s is held by %s", set.Text(constraint, body), router.ShowID(holder))
	if name := set.Index(constraint); name != "" {
		text += " (unique index " + name + ")"
	}
	return text
}
