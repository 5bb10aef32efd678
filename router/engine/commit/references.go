package commit

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/client/reference"
	"github.com/impossibledb/idb/fsm/access"
	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/fsm/unique"
	"github.com/impossibledb/idb/fsm/update"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/engine/hook"
	"github.com/impossibledb/idb/txn"
)

// references adds to a transaction what the references between collections require of its final state:
//
//   - The target of each new value joins the read set, as "exists" (txn.Exists). It is not read here.
//   - For each deleted document, an index search finds the documents that reference it, and joins the read set.
//     They are deleted or changed, and then evaluated like any other write.
//
// So of a delete and a concurrent write that references the document, at most one commits.
type references struct {
	t    *Transaction
	view *placement.View
	size *atomic.Int64 // see Transaction.evaluate

	origin   hook.Origin
	isExempt Exemption

	docs    []*evaluatedDoc // the request's, then those that references have affected
	byKey   map[docKey]*evaluatedDoc
	written map[docKey]bool // by the request
	// deleted maps each deleted document to the delete of the request that has caused it. It does not change
	// while documents are evaluated.
	deleted  map[docKey]docKey
	affected int
	searches []search
	searched map[string]bool // the collections

	required  map[docKey]link                                  // the targets in the read set
	consulted map[placement.CollectionID]*placement.Collection // the collections whose references were used
	rules     map[placement.CollectionID]*access.Rules         // of the user, for the actions that observe them
}

// noAction is the action of a reference that the commit's deletes ignore.
const noAction reference.Action = ""

// actionOf returns what the commit's deletes do to the documents of a collection. r may be nil.
func (r *references) actionOf(c *placement.Collection, ref *reference.Reference) reference.Action {
	action := ref.Action()
	switch {
	case r != nil && r.isExempt(c, ref):
		return noAction
	case r == nil || action == reference.Restrict:
		return action
	case r.origin.IsLink() && c.Replica: // the collection's owner runs the action, and sends the result
		return noAction
	case r.origin == hook.Mirror, r.origin == hook.Revert:
		return reference.Restrict
	}
	return action
}

type docKey struct{ collection, id string }

func (k docKey) subject() router.Subject { return router.Subject{Collection: k.collection, ID: k.id} }

// link is one value of a reference.
type link struct {
	from, to docKey
	*reference.Reference
}

// links is what a write of one document means to its collection's references.
type links struct {
	added    []link // values that the stored version does not have
	dangling *link  // a value whose target the transaction deletes
	cascaded *link  // the value for which the document is deleted
	changed  bool   // an action has changed or deleted the document
	checked  bool   // the reference of such an action observes the access policy
	denied   bool   // and that does not allow the change
	invalid  string // describes a value that is not an ID
}

// Violation is a write that references do not allow. It names no document but those of the request and the
// values that they contain, because the user may be unable to read others.
type Violation struct {
	Subject router.Subject
	Code    api.Code
	Detail  string
}

func (v *Violation) Error() string { return fmt.Sprintf("%s: %s", v.Subject, v.Detail) }

func violation(of docKey, format string, args ...any) *Violation {
	return &Violation{Subject: of.subject(), Code: api.CodeReferenceViolation, Detail: fmt.Sprintf(format, args...)}
}

func (l *link) missing() *Violation {
	return violation(l.from, "%s references %s, which does not exist (create it first)", l.Field, l.to.subject())
}

// ChangesReferences reports whether a write may give a document another value of a reference.
func ChangesReferences(coll *placement.Collection, item *api.WriteItem) bool {
	if len(coll.References()) == 0 || item.Op == api.OpDelete {
		return false
	}
	if item.Op != api.OpUpdate && item.Op != api.OpUpsert || item.FullLanguage {
		return true
	}
	u, err := update.Parse(item.Body, doc.Form2)
	return err != nil || slices.ContainsFunc(u.Paths(), func(path string) bool {
		return slices.ContainsFunc(coll.References(), func(r reference.Reference) bool { return topField(r.Field) == topField(path) })
	})
}

func topField(path string) string {
	name, _, _ := strings.Cut(path, ".")
	return name
}

// relate notes a collection whose writes concern references. It reports whether the actions may reach any
// document that the request writes there.
func (t *Transaction) relate(v *placement.View, coll *placement.Collection, c *api.TxnCollection) bool {
	deletes := func(c api.TxnCollection) bool {
		return slices.ContainsFunc(c.Writes, func(w api.WriteItem) bool { return w.Op == api.OpDelete })
	}
	refers := len(coll.References()) > 0 && len(c.Writes) > 0
	if refers || deletes(*c) && len(v.Collections.Referrers(coll.Name)) > 0 {
		t.related = append(t.related, coll)
	}
	return refers && slices.ContainsFunc(t.req.Collections, deletes)
}

// findDeleted returns the first of a stored document's values whose target the transaction deletes.
func (r *references) findDeleted(d *evaluatedDoc, ref *reference.Reference, body doc.Raw) *link {
	if r == nil {
		return nil
	}
	for _, value := range ref.Values(body) {
		if to := (docKey{ref.To, reference.Target(value)}); r.deleted[to] != (docKey{}) {
			return &link{d.key, to, ref}
		}
	}
	return nil
}

// act applies the actions to the next version of a document. They concern only values that are stored: a new
// value of a deleted target is a violation. r may be nil.
func (r *references) act(d *evaluatedDoc, old, next doc.Raw) doc.Raw {
	all := d.coll.References()
	for i := range all {
		ref := &all[i]
		action := r.actionOf(d.coll, ref)
		if action == reference.Restrict || action == noAction || r.findDeleted(d, ref, old) == nil {
			continue
		}
		stored := targetsOf(ref, old)
		cleared := ref.Clear(next, func(value doc.Raw) bool {
			id := reference.Target(value)
			return stored[id] && r.deleted[docKey{ref.To, id}] != docKey{}
		})
		if slices.Equal(cleared, next) {
			continue
		}
		d.changed = true
		if slices.Contains(checkedFields(d.coll), ref.Field) {
			d.checked = true
			d.denied = d.denied || action == reference.SetNull && r.rules[d.coll.ID].Protects(ref.Field)
		}
		if action == reference.Cascade {
			d.cascaded = r.findDeleted(d, ref, next)
			return nil
		}
		next = cleared
	}
	return next
}

// checkedFields returns the fields of those references whose actions observe the access policy.
func checkedFields(c *placement.Collection) []string {
	if c.Policy(api.PolicyAccess) == nil {
		return nil
	}
	return reference.Checked(c.Policies)
}

// bindRules finds the user's rules in a collection that actions are about to change, if they observe them.
func (r *references) bindRules(ctx context.Context, c *placement.Collection) (e *api.Error) {
	if _, known := r.rules[c.ID]; !known && len(checkedFields(c)) > 0 {
		r.rules[c.ID], e = r.t.completeRules(ctx, r.view, access.ForWrites(r.view, c, subjectOf(ctx)), 0, true)
	}
	return e
}

func targetsOf(ref *reference.Reference, body doc.Raw) map[string]bool {
	ids := map[string]bool{}
	for _, value := range ref.Values(body) {
		ids[reference.Target(value)] = true
	}
	return ids
}

// inspect notes the values of a document's final version. r may be nil.
func (r *references) inspect(d *evaluatedDoc, old, next doc.Raw) {
	all := d.coll.References()
	for i := range all {
		ref := &all[i]
		known := targetsOf(ref, old)
		for _, value := range ref.Values(next) {
			switch l := (link{d.key, docKey{ref.To, reference.Target(value)}, ref}); {
			case l.to.id == "":
				d.invalid = fmt.Sprintf("%s references %s, and its value, %s, cannot be an ID there", ref.Field, ref.To, value.Kind().Phrase())
			case len(d.added) > txn.OldMaxItems:
				d.invalid = fmt.Sprintf("the write adds more than %d values to references (split it)", txn.OldMaxItems)
			case !known[l.to.id]:
				d.added, known[l.to.id] = append(d.added, l), true
			case r != nil && r.deleted[l.to] != docKey{} && r.actionOf(d.coll, ref) != noAction:
				d.dangling = &l
			}
		}
	}
}

// EnforceReferences completes the transaction of a single write, which has the document's write and its index
// entries. A *Violation is final once the caller has validated the document's version.
func (t *Transaction) EnforceReferences(ctx context.Context, v *placement.View, coll *placement.Collection, id string, old, next doc.Raw) error {
	if len(coll.References()) == 0 && (next != nil || len(v.Collections.Referrers(coll.Name)) == 0) {
		return nil
	}
	d := &evaluatedDoc{view: v, coll: coll, key: docKey{coll.Name, id}}
	t.refs.inspect(d, old, next)
	t.names = map[placement.CollectionID]string{coll.ID: coll.Name}
	docs, err := t.enforceReferences(ctx, v, []*evaluatedDoc{d}, new(atomic.Int64))
	if _, rejected := errors.AsType[*Violation](err); rejected && len(docs) > 1 {
		t.addResults(ctx, docs) // the path of a cascade must have existed at one instant
		if e := t.Verify(ctx); e != nil {
			return e
		}
	}
	if err != nil {
		return err
	}
	t.addResults(ctx, docs)
	if t.addEntries(docs); t.rejection != nil {
		return &Violation{Subject: d.subject(), Code: t.rejection.Code, Detail: strings.TrimPrefix(t.rejection.Message, d.subject().String()+": ")}
	}
	return nil
}

// enforceReferences returns the evaluated documents, with those that references have affected.
func (t *Transaction) enforceReferences(ctx context.Context, v *placement.View, docs []*evaluatedDoc, size *atomic.Int64) ([]*evaluatedDoc, error) {
	r := &references{
		t: t, view: v, size: size, docs: docs, byKey: map[docKey]*evaluatedDoc{}, written: map[docKey]bool{}, deleted: map[docKey]docKey{},
		searched: map[string]bool{}, required: map[docKey]link{}, consulted: map[placement.CollectionID]*placement.Collection{},
	}
	r.origin, r.rules = hook.WriterOf(ctx).Origin, map[placement.CollectionID]*access.Rules{}
	r.isExempt = exemptionOf(ctx)
	t.refs = r
	for _, d := range docs {
		r.byKey[d.key] = d
	}
	var deleted []docKey
	for _, p := range t.Parts.partitions() {
		for _, w := range t.Parts[p].Writes {
			if unique.IsEntries(w.Collection) {
				continue
			}
			key := docKey{t.names[w.Collection], w.ID}
			if r.written[key] = true; w.Ops[len(w.Ops)-1].Op == api.OpDelete {
				deleted, r.deleted[key] = append(deleted, key), key
			}
		}
	}
	err := r.applyActions(ctx, deleted)
	if err == nil {
		err = r.requireTargets()
	}
	if err == nil {
		r.addSearches()
		return r.docs, nil
	}
	return r.docs, cmp.Or(r.outdated(ctx), err)
}

// applyActions follows the cascades to their end, and then applies the other actions. So a document that one
// reference deletes is no obstacle to another, and the order of the references does not matter.
func (r *references) applyActions(ctx context.Context, deleted []docKey) error {
	for done := 0; done < len(deleted); {
		wave := deleted[done:]
		done = len(deleted)
		err := r.visit(ctx, wave, reference.Cascade, func(d *evaluatedDoc) error {
			if d.cascaded != nil && r.deleted[d.key] == (docKey{}) {
				deleted, r.deleted[d.key] = append(deleted, d.key), r.deleted[d.cascaded.to]
			}
			return nil
		})
		if err != nil {
			return err
		}
	}
	if err := r.visit(ctx, deleted, reference.SetNull, func(*evaluatedDoc) error { return nil }); err != nil {
		return err
	}
	return r.visit(ctx, deleted, reference.Restrict, r.check)
}

// check returns why a document's final version is not allowed.
func (r *references) check(d *evaluatedDoc) error {
	switch l := d.dangling; {
	case d.denied:
		return &Violation{Subject: d.cause.subject(), Code: api.CodeNotAllowed, Detail: fmt.Sprintf(
			"permission denied: the access policy of %s does not allow changing a document that references it", d.coll.Name)}
	case l != nil:
		cause, state := r.deleted[l.to], ""
		if l.State == reference.Checking {
			state = ", a reference that is still being checked"
		}
		if cause != l.to {
			return violation(cause, "the delete cascades to a document of %s that is referenced by %s of %s%s", l.To, l.Field, d.coll.Name, state)
		}
		return violation(cause, "is referenced by %s of %s%s (delete or change the referencing documents first)", l.Field, d.coll.Name, state)
	case d.rejection != nil && d.rejection.Code == api.CodeTxnConflict:
		return d.rejection
	case d.rejection != nil && d.rejection.Code == api.CodeFrameTooLarge:
		return &Violation{Subject: d.cause.subject(), Code: api.CodeTooManyItems, Detail: fmt.Sprintf("the documents that reference it have more than %d bytes (change some of them first)", txn.MaxBytes)}
	case d.rejection != nil:
		return violation(d.cause, "a rule of %s rejects the change of a document that references it", d.coll.Name)
	case d.invalid != "" && r.written[d.key]:
		return violation(d.key, "%s", d.invalid)
	}
	return nil
}

// visit evaluates the documents that reference the deleted ones with an action, and passes each to then.
func (r *references) visit(ctx context.Context, deleted []docKey, action reference.Action, then func(*evaluatedDoc) error) error {
	ids := map[string][]string{}
	var names []string
	for _, key := range deleted {
		if ids[key.collection] = append(ids[key.collection], key.id); len(ids[key.collection]) == 1 {
			names = append(names, key.collection)
		}
	}
	for _, name := range names {
		for _, from := range r.view.Collections.Referrers(name) {
			if r.actionOf(from.Collection, from.Reference) != action {
				continue
			}
			c := from.Collection
			r.consulted[c.ID], r.t.names[c.ID], r.searched[c.Name], r.t.exclusive = c, c.Name, true, true
			cause := r.deleted[docKey{name, ids[name][0]}]
			if err := r.search(ctx, from, ids[name], func(found []string) error { return r.evaluate(ctx, from, cause, found, then) }); err != nil {
				return err
			}
		}
	}
	return nil
}

// evaluate computes the next versions of documents that a search has found.
func (r *references) evaluate(ctx context.Context, from placement.Referrer, cause docKey, ids []string, then func(*evaluatedDoc) error) error {
	coll := from.Collection
	set, hooks := unique.SetOf(coll), r.t.r.Hooks.For(coll, r.origin)
	var docs []*evaluatedDoc
	for _, id := range ids {
		key := docKey{coll.Name, id}
		if r.deleted[key] != (docKey{}) {
			continue
		}
		d := r.byKey[key]
		if d == nil {
			d = &evaluatedDoc{view: r.view, coll: coll, key: key, hooks: hooks}
		}
		d.set, d.cause, d.rejection, docs = set, cause, nil, append(docs, d)
	}
	r.prefetch(ctx, docs)
	if e := r.bindRules(ctx, coll); e != nil {
		return e
	}
	if e := r.t.evaluateEach(ctx, docs, r.size); e != nil {
		return e
	}
	for _, d := range docs {
		if d.changed && r.byKey[d.key] == nil {
			if r.affected++; r.affected > reference.MaxAffected {
				return &Violation{Subject: cause.subject(), Code: api.CodeTooManyItems, Detail: fmt.Sprintf(
					"the delete would change more than %d referencing documents in one transaction (delete or change some in %s first)", reference.MaxAffected, coll.Name)}
			}
			r.docs, r.byKey[d.key] = append(r.docs, d), d
		}
		if err := then(d); err != nil {
			return err
		}
	}
	return nil
}

// requireTargets checks the final versions, and adds the targets of their new values to the read set.
func (r *references) requireTargets() error {
	var read map[docKey]bool // whether the document existed
	for _, d := range r.docs {
		if len(d.coll.References()) > 0 {
			r.consulted[d.coll.ID] = d.coll
		}
		if err := r.check(d); err != nil {
			return err
		}
		for _, l := range d.added {
			if r.isExempt(d.coll, l.Reference) {
				continue
			}
			if read == nil {
				read = r.readSet()
			}
			target, exists := r.view.Collection(l.To)
			existed, known := read[l.to]
			switch {
			case !exists || r.deleted[l.to] != docKey{} || known && !existed && !r.written[l.to]:
				return l.missing()
			case known || r.written[l.to] || mutant.On(mutant.ReferenceTargetUnread):
				continue
			}
			part := r.t.Part(router.PartitionOf(r.view, target, l.to.id))
			part.Reads = append(part.Reads, txn.Read{Collection: target.ID, ID: l.to.id, At: txn.Exists})
			read[l.to], r.required[l.to], r.t.names[target.ID] = true, l, target.Name
			most, _ := r.t.r.limits()
			if r.t.items++; r.t.items > most {
				return &Violation{Subject: d.subject(), Code: api.CodeTooManyItems, Detail: fmt.Sprintf(
					"with the documents that it references, the transaction reads and writes more than %d (split it)", most)}
			}
		}
	}
	return nil
}

func (r *references) readSet() map[docKey]bool {
	read := map[docKey]bool{}
	for _, part := range r.t.Parts {
		for _, x := range part.Reads {
			read[docKey{r.t.names[x.Collection], x.ID}] = x.At != 0
		}
	}
	return read
}

// outdated returns an error if a rejection may rest on references that have changed. No shard group checks the
// epoch of a rejection.
func (r *references) outdated(ctx context.Context) error {
	ctx, cancel := r.t.r.WithDeadline(ctx)
	defer cancel()
	v, err := r.t.r.Opts.Placement.Refresh(ctx)
	if err != nil {
		return nil
	}
	return r.changedIn(v)
}

func (r *references) changedIn(v *placement.View) error {
	for _, was := range r.consulted {
		if c, ok := v.Numbered(was.Name, was.ID); !ok || !slices.Equal(c.References(), was.References()) || r.rules[c.ID] != nil && c.Version != was.Version {
			return api.Refuse(api.CodeStaleEpoch, "the references of %s have changed", was.Name)
		}
	}
	return nil
}

// ReferenceConflict explains a conflict on something that references have added to the transaction. It returns
// nil for any other conflict.
func (t *Transaction) ReferenceConflict(ctx context.Context, c *txn.Conflict) error {
	r := t.refs
	if r == nil {
		return nil
	}
	key := t.documentOf(c)
	l, required := r.required[key]
	d := r.byKey[key]
	switch {
	case c.Code == api.CodeReferenceViolation && required:
		return cmp.Or(r.outdated(ctx), error(l.missing()))
	case c.Code == api.CodeDuplicateValue && d != nil && d.changed:
		return d.duplicateNull()
	case !r.hasAdded(key):
		return nil
	case c.Code == api.CodeStaleEpoch || c.Code == api.CodeCollectionNotFound:
		return api.Refuse(api.CodeStaleEpoch, "the collection %s has changed", key.collection)
	case c.Code == api.CodeTxnConflict:
		return conflictIn(key.collection)
	}
	return nil
}

// documentOf returns the document of a conflict, which may be on one of its index entries.
func (t *Transaction) documentOf(c *txn.Conflict) docKey {
	key := docKey{t.names[c.Collection], c.ID}
	if unique.IsEntries(c.Collection) {
		key.id = t.entries[entryName(&unique.Claim{Collection: c.Collection, Entry: c.ID})].id
	}
	return key
}

// hasAdded reports whether references may have added a document to the transaction. r may be nil.
func (r *references) hasAdded(key docKey) bool {
	if r == nil || r.written[key] {
		return false
	}
	_, required := r.required[key]
	return required || r.searched[key.collection]
}

// conflictIn does not name the document, because the user may be unable to read it.
func conflictIn(collection string) *api.Error {
	return api.Refuse(api.CodeTxnConflict, "%s: another transaction writes a document that a reference depends on (run the transaction again)", collection)
}

func (d *evaluatedDoc) duplicateNull() *Violation {
	return violation(d.cause, "a unique index of %s rejects null in a document that references it", d.coll.Name)
}

// enforceRequest is enforceReferences for a commit request. Its collections may come from several views.
func (t *Transaction) enforceRequest(ctx context.Context, docs []*evaluatedDoc, size *atomic.Int64) ([]*evaluatedDoc, error) {
	v := t.r.Opts.Placement.View()
	for _, was := range t.related {
		if c, ok := v.Numbered(was.Name, was.ID); !ok || !slices.Equal(c.References(), was.References()) {
			return docs, api.Refuse(api.CodeStaleEpoch, "the collection %s has changed", was.Name)
		}
		// An earlier attempt may have prepared parts that lack what a reference adds.
		for _, from := range append(v.Collections.Referrers(was.Name), placement.Referrer{Collection: was}) {
			if p := from.Collection.Policy(api.PolicyReferences); p != nil && t.ID.Time < p.Time {
				return docs, api.Refuse(api.CodeStaleEpoch, "the references of %s have changed since the transaction began", from.Collection.Name)
			}
		}
	}
	for _, d := range docs {
		t.exclusive = t.exclusive || len(d.coll.References()) > 0 && (d.fetched || slices.ContainsFunc(d.items, isRandom))
	}
	return t.enforceReferences(ctx, v, docs, size)
}

// asRejection converts an error of the references to the result of a commit request.
func (t *Transaction) asRejection(err error) *api.Error {
	if v, ok := errors.AsType[*Violation](err); ok {
		return api.Refuse(v.Code, "%s", v)
	}
	e := t.r.ToError(err, router.Subject{})
	if e.Code == api.CodeStaleEpoch {
		return api.Refuse(api.CodeTxnConflict, "%s (run the transaction again)", e.Message)
	}
	return e
}

// addAffected adds a document that only references have written. The audit log attributes it to the user.
func (t *Transaction) addAffected(ctx context.Context, d *evaluatedDoc) {
	d.part = t.Part(router.PartitionOf(d.view, d.coll, d.id()))
	if d.coll.Audit.Audited&api.AuditWrites != 0 {
		d.part.By = hook.WriterOf(ctx).Actor
	}
	if t.req != nil {
		d.part.Label = string(t.req.Label)
	}
	if d.ops != nil {
		d.write, d.part.Writes = len(d.part.Writes), append(d.part.Writes, txn.Write{Collection: d.coll.ID, ID: d.id(), MaxBytes: uint32(t.r.Limits(d.view).MaxBytes)})
		t.writes++
		t.items++
	}
}
