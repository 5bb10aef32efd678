package mongo

import (
	"context"
	"errors"
	"slices"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/mutant"
)

func init() {
	register("insert", command{
		writes: true, fields: shapes{"insert": anything, "documents": array | required, "ordered": boolean, "bypassDocumentValidation": flag, "bypassEmptyTsReplacement": flag, "stmtIds": array, "stmtId": whole, "maxTimeMS": anything},
		run: runInsert,
	})
}

// writeError is what became of one document or one statement of a command.
type writeError struct {
	index int
	*Error
}

func (c *call) appendWriteErrors(r *reply, list []writeError) error {
	if len(list) == 0 {
		return nil
	}
	c.session.failed = true
	r.array("writeErrors")
	start := len(r.b)
	for i, e := range list {
		c.auditDenial(e.Error)
		r.document(itoa(i))
		r.int32("index", e.index)
		r.int32("code", int(e.Code))
		if len(r.b)-start > maxBatchBytes { // no driver reads an answer that is too long
			r.string("errmsg", "")
			r.end()
			continue
		}
		r.string("errmsg", e.Text)
		if e.duplicate != nil {
			if err := e.duplicate.write(r); err != nil {
				return err
			}
		}
		r.end()
	}
	r.end()
	return nil
}

// ordered is whether the first error ends a command.
func (c *call) ordered() bool { return !c.has("ordered") || c.flag("ordered") }

// insertion is a document on its way.
type insertion struct {
	index int
	id    string
	key   doc.Raw // the _id as it was written
	whole doc.Raw // as the client library takes it

	generated bool // the server chose the _id, so a retry has another one
}

// newInsertion takes a document of MongoDB's apart.
func newInsertion(index int, d doc.Raw) (insertion, error) {
	in := insertion{index: index}
	if d.Kind() != doc.KindMap {
		return in, refuse(codeTypeMismatch, "BSON field 'insert.documents.%d' is the wrong type '%s', expected type 'object'", index, typeName(d))
	}
	key, ok := doc.Field(d, doc.FieldID)
	if !ok {
		key = doc.AppendObjectID(nil, doc.NewObjectID())
	}
	if err := checkKey(key); err != nil {
		return in, err
	}
	in.key, in.generated = key, !ok
	id, body, err := doc.SplitForeign(d)
	if err != nil {
		return in, refuse(codeBadValue, "%v", err)
	}
	if in.id = id; !ok {
		if in.id, err = doc.IDOf(key); err != nil {
			return in, err
		}
	}
	if err := doc.CheckBody(body, doc.Limits{Form: doc.Form2}); err != nil {
		code := int32(codeBadValue)
		switch {
		case errors.Is(err, doc.ErrTooLarge):
			code = codeTooLarge
		case errors.Is(err, doc.ErrTooDeep):
			code = codeOverflow
		}
		return in, refuse(code, "%v", err)
	}
	in.whole = asWritten(in.id, body)
	return in, nil
}

// hasOwnID is whether a body says how its _id was written.
func hasOwnID(body doc.Raw) bool {
	_, ok := doc.BodyID(body)
	return ok
}

// checkKey refuses what cannot be an _id.
func checkKey(key doc.Raw) error {
	switch key.Kind() {
	case doc.KindArray, doc.KindRegex, doc.KindUndefined:
		return refuse(codeInvalidID, "The '_id' value cannot be of type %s", typeName(key))
	case doc.KindMap:
		for it := key.Iter(); it.Next(); {
			if name := it.Key(); len(name) > 0 && name[0] == '$' {
				return refuse(codeDollarName, "_id fields may not contain '$'-prefixed fields: %s is not valid for storage.", name)
			}
		}
	}
	id, err := doc.IDOf(key)
	if err != nil {
		return refuse(codeInvalidID, "%v", err)
	}
	if id == "" {
		return refuse(codeInvalidID, "_id cannot be the empty string here")
	}
	return nil
}

func runInsert(ctx context.Context, c *call, r *reply) error {
	if err := c.refuseView(ctx); err != nil {
		return err
	}
	coll, err := c.collection(ctx)
	if err != nil {
		return err
	}
	documents := c.get("documents")
	if n := documents.Len(); n == 0 || n > maxWriteBatch {
		return refuse(codeInvalidLength, "Write batch sizes must be between 1 and %d. Got %d operations.", maxWriteBatch, n)
	}
	n, failed, err := c.insertAll(ctx, coll, documents)
	if err != nil {
		return c.partlyDone(uint64(n), err)
	}
	r.count("n", uint64(n))
	return c.appendWriteErrors(r, failed)
}

// insertAll inserts documents as clients send them. It says how many it did.
func (c *call) insertAll(ctx context.Context, coll *client.Collection, documents doc.Raw) (int, []writeError, error) {
	var failed []writeError
	var all []insertion
	for i, it := 0, documents.Iter(); it.Next(); i++ {
		d := it.Value()
		if !c.flag("bypassEmptyTsReplacement") {
			d = stamped(d)
		}
		in, err := newInsertion(i, d)
		if err != nil {
			failed = append(failed, writeError{index: i, Error: wordOf(err)})
			if c.ordered() {
				break
			}
			continue
		}
		all = append(all, in)
	}
	n, more, err := c.insert(ctx, coll, all)
	if c.ordered() && len(more) > 0 {
		return n, more, err
	}
	return n, inOrder(failed, more), err
}

// insert writes documents, many in one transaction. If something is in the way, that is found by
// smaller and smaller transactions, and those grow again behind it.
func (c *call) insert(ctx context.Context, coll *client.Collection, all []insertion) (n int, failed []writeError, err error) {
	if len(all) > 0 {
		if err := c.create(ctx, coll.Name()); hopeless(ctx, err) { // the write meets any other error itself
			return 0, nil, err
		}
	}
	looks := true // whether an _id is taken; in a client's transaction that is one more document
	if t := c.session.txn; t != nil {
		items, room, _, _ := t.tx.Size()
		looks = items+2*len(all) < room // else the commit tells
	}
	for most := maxPortion; len(all) > 0; {
		some := portion(all, most)
		id := some[0].id
		if some[0].generated && c.session.repeats && !mutant.On(mutant.RecordByNewID) {
			id = "" // every attempt must look for the session record in the same place
		}
		d, err := c.do(ctx, coll.Name(), id, some[0].index, true, func(tx *client.Tx, careful bool) (done, error) {
			return c.insertIn(ctx, tx.Collection(coll.Name()), some, careful && looks)
		})
		if err != nil && len(some) == 1 && len(all) > 1 && c.session.repeats && !c.ordered() && !hopeless(ctx, err) && !c.passing(err) {
			// The failure is recorded too, or a retry would begin here and insert the later documents again.
			failure := done{rejected: c.insertError(ctx, coll, some[0], err).Error}
			d, err = c.do(ctx, coll.Name(), id, some[0].index, true, func(*client.Tx, bool) (done, error) { return failure, nil })
		}
		switch {
		case err == nil && d.rejected != nil:
			failed, all = append(failed, writeError{some[0].index, d.rejected}), all[1:]
		case err == nil && len(d.taken) > 0 && slices.Max(d.taken) >= len(some):
			return n, failed, refuse(codeInvalidOptions, "Transaction number %d has been used by another insert (give each write a number of its own)", c.session.number)
		case err == nil:
			n += int(d.matched)
			for _, i := range d.taken {
				failed = append(failed, writeError{some[i].index, c.takenError(some[i].key)})
			}
			if c.ordered() && len(d.taken) > 0 {
				return n, failed, nil
			}
			all = all[min(int(d.matched)+len(d.taken), len(all)):]
			most = min(2*most, maxPortion)
		case hopeless(ctx, err), c.passing(err):
			return n, failed, err
		case len(some) > 1 && c.session.txn == nil:
			most = len(some) / 2
		default:
			failed = append(failed, c.insertError(ctx, coll, some[0], err))
			if c.ordered() || c.session.txn != nil {
				return n, failed, nil
			}
			all = all[1:]
		}
	}
	return n, failed, nil
}

// errTaken: the first document's _id is another one's.
var errTaken = refuse(codeDuplicateKey, "the _id is taken")

// insertIn inserts documents in a transaction. A careful one leaves out those whose _id is taken,
// and an ordered one ends before them.
func (c *call) insertIn(ctx context.Context, in *client.TxCollection, some []insertion, careful bool) (d done, err error) {
	var there []*client.Document
	if c.session.txn != nil {
		if err := in.Create(ctx); err != nil {
			return d, err
		}
	}
	if careful {
		ids := make([]string, len(some))
		for i := range some {
			ids[i] = some[i].id
		}
		// A user who may only write learns of a taken _id from the commit.
		if there, err = in.GetMany(ctx, ids); err != nil && !noCollection(err) && wordOf(err).Code != codeUnauthorized {
			return d, err
		}
	}
	new := map[string]bool{}
	for i := range some {
		if careful && (there != nil && there[i] != nil || new[some[i].id]) {
			if i == 0 && (len(some) == 1 || c.ordered()) {
				return d, errTaken
			}
			if c.ordered() {
				break
			}
			d.taken = append(d.taken, i)
			continue
		}
		new[some[i].id] = careful
		if err := in.Insert(some[i].id, some[i].whole); err != nil {
			return d, err
		}
		d.matched++
		d.modified++
	}
	return d, nil
}

// maxPortion is how many documents a transaction inserts.
const maxPortion = 500

// portion is what one transaction inserts. All of it becomes visible at once, so nobody
// sees a later document without an earlier one; and it costs less than one write after
// the other.
func portion(all []insertion, documents int) []insertion {
	const bytes = 4 << 20
	size := 0
	for i := range all {
		if size += len(all[i].whole); i == documents || i > 0 && size > bytes {
			return all[:i]
		}
	}
	return all
}

// takenError says that an _id is another document's.
func (c *call) takenError(id doc.Raw) *Error {
	e := refuse(codeDuplicateKey, "E11000 duplicate key error collection: %s index: _id_ dup key: { _id: %s }", c.namespace(), shown(id))
	e.duplicate = &duplicateKey{idKey, append(doc.AppendString(doc.AppendMapHead(nil, 1), doc.FieldID), id...)}
	return e
}

func (c *call) insertError(ctx context.Context, coll *client.Collection, in insertion, err error) writeError {
	var refusal *client.Error
	if errors.Is(err, errTaken) || errors.As(err, &refusal) && refusal.Code == api.CodeAlreadyExists {
		return writeError{in.index, c.takenError(in.key)}
	}
	return writeError{index: in.index, Error: wordOf(c.duplicated(ctx, coll, in.whole, err))}
}

// shown is a value for people.
func shown(v doc.Raw) string {
	text, err := doc.AppendExtendedJSON(nil, v, doc.Relaxed|doc.CutTimes)
	if err != nil {
		return string(doc.AppendJSON(nil, v))
	}
	if len(text) > 200 {
		text = append(text[:200], "…"...)
	}
	return string(text)
}

// inOrder merges two lists of errors by their index.
func inOrder(a, b []writeError) []writeError {
	out := make([]writeError, 0, len(a)+len(b))
	for len(a) > 0 && len(b) > 0 {
		if a[0].index < b[0].index {
			out, a = append(out, a[0]), a[1:]
		} else {
			out, b = append(out, b[0]), b[1:]
		}
	}
	return append(append(out, a...), b...)
}
