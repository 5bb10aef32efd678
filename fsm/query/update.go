package query

import (
	"bytes"
	"context"
	"strings"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
)

// UpdateSpec is an unparsed update.
type UpdateSpec struct {
	// Update is a map of operators, a document that replaces, or an array: a pipeline.
	Update doc.Raw
	// ArrayFilters is an array of filters, one for each name in $[name]; nil: none.
	ArrayFilters doc.Raw
}

// Update changes documents. It is read only and safe for concurrent use; it refers
// to the bytes it was parsed from.
//
// Invariant: one of changes, replacement and pipeline says what happens.
type Update struct {
	changes     []*change // in order of paths
	replacement doc.Raw   // a body
	id          doc.Raw   // _id of the replacement, if it has one
	pipeline    []stage

	filter     *Filter // what chose the documents; may be nil
	positional bool    // a path has a $
	renames    bool
	touchesID  bool // a path begins with _id
	// insertOnly is a top-level field whose name begins with $. As in MongoDB, only an upsert's insert can set it.
	insertOnly *queryPath
	spec       UpdateSpec
	opts       Options
}

// MongoDB's codes that many errors of updates share.
const (
	codeNotViable   = 28
	codeConflict    = 40
	codeDollarName  = 52
	codeEmptyName   = 56
	codeImmutable   = 66
	codePadding     = 34
	codeBadStage    = 72
	codeTooLarge    = 17419
	codeNotAllowed  = 224
	codeStageFields = 40323
)

// ParseUpdate parses an update. filter is the one that selected the documents, if any. It determines which array
// element a positional $ means, and which fields an upsert inserts.
func ParseUpdate(s UpdateSpec, filter *Filter, opts Options) (*Update, error) {
	p, err := newParser(opts)
	if err != nil {
		return nil, err
	}
	u := &Update{filter: filter, spec: s, opts: p.Options}
	p.noExpr = true
	b := updateParser{parser: p, out: u}
	if err := b.arrayFilters(s.ArrayFilters); err != nil {
		return nil, err
	}
	var top *queryPath
	switch first := firstName(s.Update); {
	case s.Update.Kind() == doc.KindArray:
		if s.ArrayFilters.Len() > 0 {
			return nil, top.bad(codeFailedToParse, "a pipeline takes no array filters")
		}
		err = b.stages(s.Update)
	case s.Update.Kind() != doc.KindMap:
		return nil, top.bad(codeFailedToParse, `an update is a document such as {"$set": {"age": 36}} or a pipeline, not %s`, s.Update.Kind().Phrase())
	case strings.HasPrefix(first, "$"):
		err = b.operators(s.Update)
	default:
		err = b.replacement(s.Update)
	}
	if err != nil {
		return nil, err
	}
	return u, nil
}

// Replaces reports whether the update is a replacement, which may apply to only one document.
func (u *Update) Replaces() bool { return u.replacement != nil }

// Apply returns the updated body of a stored document, and whether it differs from the old one. meta is the
// document's metadata, and must have an ID; the caller stores the result under the same ID. The result is the old
// body itself if nothing changes, and may share memory with the update.
func (u *Update) Apply(body doc.Raw, meta doc.Meta) (after doc.Raw, changed bool, err error) {
	return u.ApplyContext(context.Background(), body, meta)
}

// ApplyContext is Apply that ends with the context's error when the context ends.
func (u *Update) ApplyContext(ctx context.Context, body doc.Raw, meta doc.Meta) (after doc.Raw, changed bool, err error) {
	switch {
	case u.insertOnly != nil:
		err = u.insertOnly.failed(codeDollarName, "an update cannot set a top-level field whose name begins with $ (use a pipeline with $setField)")
	case u.replacement != nil:
		after, err = u.sameID(u.id, u.replacement, body, meta)
	case u.pipeline != nil:
		after, err = u.runPipeline(ctx, body, meta)
	default:
		after, err = u.operate(ctx, body, meta)
	}
	if err == nil && !bytes.Equal(after, body) {
		if err = checkResult(after); err == nil {
			return after, true, nil
		}
	}
	return body, false, err
}

// checkResult rejects a body that cannot be stored.
func checkResult(body doc.Raw) error {
	var top *queryPath
	if most := doc.Form2.MaxBytes(); len(body) > most {
		return top.tooLarge(len(body))
	} else if most = doc.Form2.MaxDepth(); doc.Depth(body) > most {
		err := top.failed(codeOverflow, "arrays and maps would be nested deeper than %d", most)
		err.Code = api.CodeTooDeep
		return err
	}
	return nil
}

func (p *queryPath) tooLarge(size int) *Error {
	err := p.failed(codeTooLarge, "the document would have %d bytes, the limit is %d", size, doc.Form2.MaxBytes())
	err.Code = api.CodeDocumentTooLarge
	return err
}

// operate applies operators to a stored document.
func (u *Update) operate(ctx context.Context, body doc.Raw, meta doc.Meta) (doc.Raw, error) {
	if len(u.changes) == 0 {
		return body, nil
	}
	position := -1
	if u.positional && u.filter != nil {
		var err error
		if _, position, err = u.filter.MatchContext(ctx, body, meta); err != nil {
			return nil, err
		}
	}
	m := newMatcher(body, meta, &u.opts)
	defer m.done()
	if m.eval.ctx = ctx; !u.touchesID {
		w := updater{Update: u, m: m, before: body, position: position}
		return w.run()
	}
	whole := doc.AppendForeign(nil, meta.ID, body)
	w := updater{Update: u, m: m, before: whole, position: position}
	after, err := w.run()
	if err != nil {
		return nil, err
	}
	old, _ := doc.Field(whole, doc.FieldID)
	if id, _ := doc.Field(after, doc.FieldID); !bytes.Equal(old, id) {
		return nil, u.changedID(old, id)
	}
	_, after, err = doc.SplitForeign(after)
	return after, err
}

// changedID is the error of an update that would change a document's _id.
func (u *Update) changedID(old, id doc.Raw) error {
	at := (*queryPath)(nil).field(doc.FieldID)
	for _, c := range u.changes {
		if c.parts[0].name == doc.FieldID {
			at = c.at
			break
		}
	}
	if id == nil {
		return at.failed(codeImmutable, "_id cannot be taken away")
	}
	return at.failed(codeImmutable, "_id cannot change from %s to %s", show(old), show(id))
}

// sameID is a new body under the ID that the document has: as the new document
// writes it, or where it does not, as the old one did.
func (u *Update) sameID(id, after, body doc.Raw, meta doc.Meta) (doc.Raw, error) {
	if id == nil {
		if old, ok := doc.BodyID(body); ok {
			return withOwnID(old, after), nil
		}
		return after, nil
	}
	if text, err := doc.StoredID(id); err != nil || text != meta.ID {
		m := newMatcher(body, meta, &u.opts)
		defer m.done()
		old, _ := m.kept(keptID)
		return nil, u.changedID(old, id)
	}
	return after, nil
}

// withOwnID puts an _id in front of a body's fields.
func withOwnID(id, body doc.Raw) doc.Raw {
	it := body.Iter()
	out := doc.AppendMapHead(make([]byte, 0, len(body)+len(id)+8), body.Len()+1)
	out = append(doc.AppendString(out, doc.FieldID), id...)
	return append(out, body[it.End():]...)
}

// IsReplacement reports whether an update is an object without operators, which replaces a document.
func IsReplacement(update doc.Raw) bool {
	return update.Kind() == doc.KindMap && !strings.HasPrefix(firstName(update), "$")
}

// ReplacesMany describes a replacement that is not limited to one document.
const ReplacesMany = "an update without operators replaces every matching document " +
	"(use $set to change fields, or limit the update to one document)"
