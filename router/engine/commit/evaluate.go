package commit

import (
	"bytes"
	"cmp"
	"context"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/access"
	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/fsm/unique"
	"github.com/impossibledb/idb/fsm/update"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/engine/hook"
	"github.com/impossibledb/idb/txn"
	"github.com/impossibledb/idb/txn/hlc"
)

// MaxParallelReads is how many documents of one request are evaluated at once. Each holds two versions.
const MaxParallelReads = 16

// prefetchDocs is how many stored versions one request reads for the evaluation.
const prefetchDocs = 256

// evaluatedDoc is a document whose next version the coordinator computes before the commit: for an access
// policy, for hooks, for unique values, or because Apply does not know the update's operators. The commit
// validates the version that was read.
//
// Where unique values depend on it, the request names that version. So every coordinator of the
// transaction derives the same index entries, and with them the same participants.
type evaluatedDoc struct {
	view   *placement.View
	coll   *placement.Collection
	set    *unique.Set // nil: the writes change no unique value
	hooks  hook.Chain
	rules  *access.Rules        // of the user; nil: no policy restricts it, or only a reference changes the document
	exists func(id string) bool // see hook.Change; nil if only a reference changes it
	key    docKey
	items  []*api.WriteItem // none: only a reference changes it
	part   *txn.Part
	write  int // index in part.Writes

	read bool          // the request has read the document
	at   hlc.Timestamp // of the version that was read; 0: there was none
	// fetched: the coordinator has read the document instead.
	fetched    bool
	prefetched *api.Document // until it is evaluated

	links
	cause docKey // the delete for which a reference has visited it

	ops          []txn.Op // that store the result; nil: the log carries the items
	gives, takes []unique.Claim
	values       []byte     // the body that has the values in takes, as errors may show it
	rejection    *api.Error // why the transaction cannot commit
}

func (d *evaluatedDoc) id() string { return d.key.id }

func (d *evaluatedDoc) subject() router.Subject {
	return router.Subject{Collection: d.coll.Name, ID: d.id()}
}

// logsResult reports whether the log must carry the result instead of the operations.
func (d *evaluatedDoc) logsResult() bool {
	return len(d.hooks) > 0 || d.rules != nil || slices.ContainsFunc(d.items, func(w *api.WriteItem) bool {
		return w.FullLanguage || d.takesTime(w)
	})
}

// takesTime reports whether a write makes the current time a unique value, which must be the evaluated one.
func (d *evaluatedDoc) takesTime(w *api.WriteItem) bool {
	if d.set == nil || w.Op != api.OpUpdate && w.Op != api.OpUpsert {
		return false
	}
	u, err := update.Parse(w.Body, doc.Form2)
	return err == nil && u.UsesTime() && d.set.Touches(u.Paths())
}

// evaluatedDocs lists the documents of one collection that have to be evaluated. writes has the index of
// each document in its part.
func (t *Transaction) evaluatedDocs(ctx context.Context, v *placement.View, coll *placement.Collection, rules *access.Rules, c *api.TxnCollection, writes map[string]int) ([]*evaluatedDoc, *api.Error) {
	origin := hook.WriterOf(ctx).Origin
	set, hooks := unique.SetOf(coll), t.r.Hooks.For(coll, origin)
	reachable := origin != hook.Standby && t.relate(v, coll, c)
	var docs []*evaluatedDoc
	var byID map[string]*evaluatedDoc
	for i := range c.Writes {
		w := &c.Writes[i]
		if isStrayAppend(coll, w) {
			t.rejection = t.r.Rejected(ctx, coll, w.ID, api.Refuse(api.CodeWriteRejected, "events can be appended only to a stream collection (create one with idb stream create)"))
			return nil, nil
		}
		changesValues := set != nil && (len(hooks) > 0 || !KeepsUniqueValues(w, set))
		changesReferences := origin != hook.Standby && ChangesReferences(coll, w)
		if rules == nil && !changesValues && !w.FullLanguage && !changesReferences && (!reachable || w.Op == api.OpDelete) && hooks.Passes(ctx, coll, w) {
			continue
		}
		if byID == nil {
			byID = map[string]*evaluatedDoc{}
		}
		d := byID[w.ID]
		if d == nil {
			d = &evaluatedDoc{view: v, coll: coll, key: docKey{coll.Name, w.ID}, hooks: hooks, rules: rules, part: t.Part(router.PartitionOf(v, coll, w.ID)), write: writes[w.ID]}
			docs, byID[w.ID] = append(docs, d), d
		}
		if changesValues {
			d.set = set
		}
	}
	if len(docs) == 0 {
		return nil, nil
	}
	for i := range c.Writes {
		if d := byID[c.Writes[i].ID]; d != nil {
			d.items = append(d.items, &c.Writes[i])
		}
	}
	for _, r := range c.Reads {
		if d := byID[r.ID]; d != nil {
			d.read, d.at = true, hlc.Timestamp(r.At)
		}
	}
	// An earlier attempt of a transaction that is older than an index may have committed without entries.
	older := slices.ContainsFunc(coll.Indexes, func(x placement.Index) bool { return x.HasValueEntries() && t.ID.Time < max(x.CreatedAt, x.GlobalAt) })
	exists := existingIn(c)
	for _, d := range docs {
		d.exists = exists
		// A plugin's hook may give another attempt other unique values, and so other participants.
		t.exclusive = t.exclusive || d.set != nil && coll.Hooked
		known := d.read || d.items[0].Op == api.OpInsert // an insert fails unless there was no document
		switch {
		case d.set == nil:
		case older || !known && len(coll.Options.Unique) == 0:
			t.rejection = api.Refuse(api.CodeTxnConflict, "%s: the collection got a unique or global index, so a transaction has to begin after that and read what it writes (run the transaction again; the client library of this version reads it)", d.subject())
			return nil, nil
		case !known:
			return nil, api.Refuse(api.CodeBadRequest, "%s: the collection has unique fields, so a transaction has to read what it writes (the client library does it before the commit)", d.subject())
		case slices.ContainsFunc(d.items, isRandom):
			return nil, api.Refuse(api.CodeBadUpdate, "%s: in a transaction, an update by ID cannot use $rand if the collection has unique or global indexes (update by filter)", d.subject())
		}
	}
	return docs, nil
}

// isStrayAppend reports whether a write appends to a collection that a client cannot tell from a stream
// collection, such as one that is still being restored. The event would never get its position.
func isStrayAppend(coll *placement.Collection, w *api.WriteItem) bool {
	if coll.Options.Separator != api.StreamSeparator || w.Op != api.OpInsert || coll.Policy(api.PolicyStreams) != nil {
		return false
	}
	_, _, isEvent := api.ParseEventID(w.ID)
	return isEvent && api.IsUnstamped(w.Body)
}

// existingIn returns hook.Change.Exists for one collection of a transaction. Few hooks call it.
func existingIn(c *api.TxnCollection) func(id string) bool {
	existing := sync.OnceValue(func() map[string]bool {
		all, otherwise := map[string]bool{}, map[string]bool{}
		for _, r := range c.Reads {
			all[r.ID] = r.At != 0
		}
		for i := range c.Writes {
			w := &c.Writes[i]
			otherwise[w.ID] = otherwise[w.ID] || w.Op != api.OpInsert
			all[w.ID] = !otherwise[w.ID]
		}
		return all
	})
	return func(id string) bool { return existing()[id] }
}

// isRandom reports whether two evaluations of an update may differ.
func isRandom(w *api.WriteItem) bool {
	return w.FullLanguage && bytes.Contains(w.Body, doc.AppendString(nil, "$rand"))
}

// evaluateAll evaluates the documents and adds the results to the transaction's parts.
func (t *Transaction) evaluateAll(ctx context.Context, docs []*evaluatedDoc) *api.Error {
	if len(docs)+len(t.related) == 0 || t.rejection != nil {
		return nil
	}
	var size atomic.Int64
	for some := range slices.Chunk(docs, prefetchDocs) {
		t.prefetchRead(ctx, some)
		if e := t.evaluateEach(ctx, some, &size); e != nil {
			return e
		}
	}
	for _, d := range docs {
		if t.rejection = d.rejection; d.rejection != nil {
			return nil
		}
	}
	if len(t.related) > 0 {
		var err error
		if docs, err = t.enforceRequest(ctx, docs, &size); err != nil {
			e := t.asRejection(err)
			if e.Code != api.CodeTxnConflict && e.Code.Retryable() {
				return e
			}
			t.rejection = e
		}
	}
	if t.addResults(ctx, docs); t.rejection == nil {
		t.addEntries(docs)
	}
	return nil
}

// prefetchRead gets, with one request, the versions that the transaction has read in the collection of the first
// document. The others are read one by one.
func (t *Transaction) prefetchRead(ctx context.Context, all []*evaluatedDoc) {
	coll := all[0].coll
	req := &api.GetRequest{Collection: coll.Name, MaxBytes: prefetchBytes, AtTime: coll.NamedAt}
	var docs []*evaluatedDoc
	for _, d := range all {
		if d.coll == coll && d.read && d.at != 0 {
			docs = append(docs, d)
			req.IDs = append(req.IDs, d.id())
			req.AtTime = max(req.AtTime, uint64(d.at))
		}
	}
	if len(docs) <= MaxParallelReads {
		return
	}
	reply, e := t.r.Get(ctx, req)
	for i := 0; e == nil && i < len(docs); i++ {
		if got := &reply.Results[i]; got.Error == nil && hlc.Timestamp(got.Doc.UpdatedAt) == docs[i].at {
			docs[i].prefetched = &got.Doc
		}
	}
}

// evaluateEach evaluates documents in parallel. It returns the first error.
func (t *Transaction) evaluateEach(ctx context.Context, docs []*evaluatedDoc, size *atomic.Int64) *api.Error {
	errs := make([]*api.Error, len(docs))
	var next atomic.Int64
	t.r.Parallel(min(len(docs), MaxParallelReads), func(int) {
		for n := next.Add(1); int(n) <= len(docs); n = next.Add(1) {
			errs[n-1] = t.evaluate(ctx, docs[n-1], size)
		}
	})
	return cmp.Or(errs...)
}

// addResults adds the results, and the versions that they were computed from, to the transaction's parts.
func (t *Transaction) addResults(ctx context.Context, docs []*evaluatedDoc) {
	for _, d := range docs {
		if d.part == nil && d.fetched {
			t.addAffected(ctx, d)
		}
		if d.ops != nil {
			d.part.Writes[d.write].Ops = d.ops
		}
		if d.fetched && !mutant.On(mutant.EvaluatedUnread) {
			d.part.Reads = append(d.part.Reads, txn.Read{Collection: d.coll.ID, ID: d.id(), At: d.at})
			t.items++
		}
	}
}

// evaluate computes a document's next version and runs the hooks. size is the total of the results that
// the log will carry.
func (t *Transaction) evaluate(ctx context.Context, d *evaluatedDoc, size *atomic.Int64) *api.Error {
	old, e := t.stored(ctx, d)
	if e != nil || d.rejection != nil {
		return e
	}
	s := d.subject()
	d.links, d.ops, d.gives, d.takes = links{}, nil, nil, nil
	var how txn.Provenance
	evaluation := hook.Evaluation{
		Writer: hook.WriterOf(ctx), Collection: d.coll, Rules: d.rules, Hooks: d.hooks,
		Now: hlc.Timestamp(t.ID.Time), Limits: t.r.Limits(d.view),
		ID: d.id(), Old: old, Items: d.items, Exists: d.exists,
		Applying: func(w *api.WriteItem, exists bool) {
			op := txn.OpOf(w, d.view.Level)
			how.Add(&op, exists)
		},
		Act: func(body []byte) ([]byte, bool) {
			body = t.refs.act(d, old.Body, body)
			return body, d.changed
		},
	}
	next, err := evaluation.Run(ctx)
	switch refused := next.Refused; {
	case err != nil:
		return t.r.ToError(err, s)
	case refused != nil && d.rules != nil && !t.r.IsCurrent(ctx, d.coll):
		d.rejection = outdatedRules(s)
		return nil
	case refused != nil:
		d.rejection = t.r.Describe(&api.Error{Code: refused.Code, Version: refused.Version}, s, refused.Detail)
		return nil
	case next.Rejection != nil:
		d.rejection = t.r.Rejected(ctx, d.coll, d.id(), next.Rejection)
		return nil
	}
	d.denied = d.denied && next.Body != nil || d.checked && !t.refs.rules[d.coll.ID].AllowsAction(old, next.Body, t.ID.Time)
	t.refs.inspect(d, old.Body, next.Body)
	if len(d.items) == 0 && !d.changed {
		return nil
	}
	if len(d.items) == 0 || how.Kind == txn.Updated && (d.changed || next.Rewritten) {
		how.Paths = api.UnknownPaths
	}
	if d.changed || d.logsResult() {
		if _, most := t.r.limits(); size.Add(int64(len(next.Body))) > int64(most) {
			d.rejection = api.Refuse(api.CodeFrameTooLarge, "the documents that the transaction writes have more than %d bytes (split it)", most)
			return nil
		}
		d.ops = d.resultOps(&old, next.Body, &how)
		if n := len(d.items); n > 0 && d.items[n-1].RestoreCreatedAt != 0 && next.Body != nil {
			last := &d.ops[len(d.ops)-1]
			last.RestoreVersion, last.RestoreCreatedAt = d.items[n-1].RestoreVersion, d.items[n-1].RestoreCreatedAt
		}
	}
	if d.set == nil {
		return nil
	}
	d.gives, d.takes = ValueChanges(d.set, d.id(), old.Body, next.Body)
	if len(d.takes) > 0 {
		d.values = d.rules.Redact(next.Body)
	}
	if why := d.set.Check(d.id(), next.Body, t.r.Opts.Placement.View().Level); why != "" {
		d.rejection = api.Refuse(api.CodeTooManyItems, "%s: %s", s, why)
	}
	return nil
}

// IsCurrent reports whether a descriptor has every change that was acknowledged before the call. Shard groups
// check that only for a write, so a hook's rejection depends on it.
func (r *Committer) IsCurrent(ctx context.Context, coll *placement.Collection) bool {
	ctx, cancel := r.WithDeadline(ctx)
	defer cancel()
	v, err := r.Opts.Placement.Refresh(ctx)
	if err != nil {
		return false
	}
	now, _ := v.CollectionByID(coll.ID)
	return now.Version == coll.Version
}

// Rejected completes the rejection of a hook in a transaction, or returns a conflict if it may be outdated.
func (r *Committer) Rejected(ctx context.Context, coll *placement.Collection, id string, rejection *api.Error) *api.Error {
	s := router.Subject{Collection: coll.Name, ID: id}
	if !r.IsCurrent(ctx, coll) {
		return outdatedRules(s)
	}
	rejection.Message = s.String() + ": " + rejection.Message
	return rejection
}

func outdatedRules(s router.Subject) *api.Error {
	return api.Refuse(api.CodeTxnConflict, "%s: the rules of the collection may have changed (run the transaction again)", s)
}

// resultOps returns the operations that store a result.
func (d *evaluatedDoc) resultOps(old *api.Document, body []byte, how *txn.Provenance) []txn.Op {
	op := func(kind api.WriteOp, body []byte, paths string) txn.Op {
		return txn.OpOf(&api.WriteItem{Op: kind, Body: body, Paths: paths, Order: how.Order}, d.view.Level)
	}
	switch {
	case old.Body == nil && body == nil:
		return []txn.Op{op(api.OpInsert, doc.EmptyMap(), ""), op(api.OpDelete, nil, "")}
	case old.Body == nil:
		insert := op(api.OpInsert, body, "")
		insert.Event = d.coll.Policy(api.PolicyStreams) != nil // its hook accepts only appends
		return []txn.Op{insert}
	case body == nil:
		return []txn.Op{op(api.OpDelete, nil, "")}
	case slices.ContainsFunc(d.items, func(w *api.WriteItem) bool { return w.Op == api.OpDelete }):
		return []txn.Op{op(api.OpDelete, nil, ""), op(api.OpInsert, body, "")} // it gets a new creation timestamp
	}
	return []txn.Op{op(api.OpPut, body, how.Paths)}
}

// stored returns the version of a document that the writes apply to. Its body is nil if there is none.
func (t *Transaction) stored(ctx context.Context, d *evaluatedDoc) (api.Document, *api.Error) {
	d.fetched = !d.read && (len(d.items) == 0 || d.items[0].Op != api.OpInsert || d.rules != nil)
	if got := d.prefetched; got != nil {
		d.at, d.prefetched = hlc.Timestamp(got.UpdatedAt), nil
		return *got, nil
	}
	if d.at == 0 && !d.fetched {
		return api.Document{}, nil
	}
	get := func(at hlc.Timestamp) (api.GetResult, *api.Error) {
		reply, e := t.r.Get(ctx, &api.GetRequest{Collection: d.coll.Name, IDs: []string{d.id()}, AtTime: uint64(at)})
		if e != nil {
			return api.GetResult{}, e
		}
		return reply.Results[0], nil
	}
	at := d.at
	if at != 0 {
		at = max(at, hlc.Timestamp(d.coll.NamedAt)) // before that, the name was not this collection's
	}
	got, e := get(at)
	if e == nil && got.Error != nil && got.Error.Code == api.CodeHistoryExpired {
		got, e = get(0) // a version from before the history is the newest one, or is not kept
	}
	if e != nil {
		return api.Document{}, e
	}
	if e := got.Error; e != nil && e.Code != api.CodeHistoryExpired && e.Code != api.CodeVersionNotFound && e.Code != api.CodeNotFound {
		return api.Document{}, e
	}
	if got.Error != nil {
		got.Doc = api.Document{}
	}
	if d.fetched {
		d.at = hlc.Timestamp(got.Doc.UpdatedAt)
	} else if hlc.Timestamp(got.Doc.UpdatedAt) != d.at {
		d.rejection = api.Refuse(api.CodeTxnConflict, "%s: was written since it was read, and the version that was read is not kept any more (run the transaction again)", d.subject())
	}
	return got.Doc, nil
}

// Evaluate applies writes to a document that the request brings, and stores nothing. Hooks do not run.
func (r *Committer) Evaluate(ctx context.Context, req *api.EvaluateRequest) (*api.EvaluateReply, *api.Error) {
	v, d := r.Opts.Placement.View(), req.Document
	if d.Version == 0 {
		d.Body = nil
	}
	for _, it := range req.Items {
		s := router.Subject{Collection: req.Collection, ID: it.ID}
		it.RequestID = api.RequestID{Time: 1}
		if e := r.CheckItem(ctx, v, req.Collection, &it); e != nil {
			return nil, e
		}
		switch it.Op {
		case api.OpPut, api.OpInsert:
			d.Body = it.Body
		case api.OpDelete:
			d.Body = nil
		case api.OpUpdate, api.OpUpsert:
			it.IfVersion, it.Cond = 0, 0 // the commit checks conditions
			body, rejection, err := router.Evaluate(ctx, &it, &d, r.Opts.Clock.Now(), r.Limits(v))
			if err != nil {
				return nil, r.ToError(err, s)
			}
			if rejection != nil {
				return nil, r.Describe(&api.Error{Code: rejection.Code}, s, rejection.Detail)
			}
			d.Body = body
		default:
			return nil, api.Refuse(api.CodeBadRequest, "%s: operation %d cannot be evaluated", s, it.Op)
		}
	}
	return &api.EvaluateReply{Now: uint64(r.Opts.Clock.Now()), Body: d.Body}, nil
}
