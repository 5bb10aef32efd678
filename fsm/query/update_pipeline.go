package query

import (
	"context"

	"github.com/impossibledb/idb/client/doc"
)

// stage is one step of a pipeline that changes documents: a projection, or an
// expression whose value takes the document's place.
type stage struct {
	at      *queryPath
	project *Projection
	replace *Expression
}

// stages reads a pipeline.
func (b *updateParser) stages(list doc.Raw) error {
	b.out.pipeline = make([]stage, 0, min(list.Len(), maxNodes))
	for it, i := list.Iter(), 0; it.Next(); i++ {
		at := (*queryPath)(nil).field("pipeline").element(i)
		if err := b.enter(at, 1); err != nil {
			return err
		}
		if it.Value().Kind() != doc.KindMap {
			return at.bad(codeTypeMismatch, "a stage of a pipeline is a document, not %s", it.Value().Kind().Phrase())
		}
		if it.Value().Len() != 1 {
			return at.bad(codeStageFields, "a stage of a pipeline has one field, its operator")
		}
		s, err := b.stage(at, it.Value())
		if err != nil {
			return err
		}
		b.out.pipeline = append(b.out.pipeline, s)
	}
	return nil
}

func (b *updateParser) stage(at *queryPath, one doc.Raw) (stage, error) {
	name := firstName(one)
	v, _ := doc.Field(one, name)
	at = at.field(name)
	s := stage{at: at}
	var err error
	switch name {
	case "$set", "$addFields":
		s.project, err = parseSet(at, v, b.Options)
	case "$project":
		s.project, err = parseProjection(at, v, b.Options, true)
	case "$unset":
		if v, err = unsetFields(at, v); err == nil {
			s.project, err = parseProjection(at, v, b.Options, true)
		}
	case "$replaceRoot", "$replaceWith":
		if name == "$replaceRoot" {
			if at, v, err = newRoot(at, v); err != nil {
				return s, err
			}
		}
		var root *expr
		if root, err = b.expression(at, v, 2); err == nil {
			s.replace = &Expression{root: root, opts: b.Options}
		}
	default:
		return s, at.bad(codeBadStage, "a pipeline that changes documents has $set, $unset, $project and $replaceWith only")
	}
	if err != nil {
		return s, err
	}
	if s.project != nil && !b.Foreign {
		for _, kid := range s.project.root.kids {
			if _, kept := b.keptName(kid.name); kept > keptID && kid.computes {
				return s, at.field(kid.name).bad(codeImmutable, "the database keeps %s: write a field of your own as $%s", kid.name, kid.name)
			}
		}
	}
	return s, nil
}

// newRoot is the expression of a $replaceRoot.
func newRoot(at *queryPath, v doc.Raw) (*queryPath, doc.Raw, error) {
	if v.Kind() != doc.KindMap {
		return at, nil, at.bad(40229, `$replaceRoot wants a document such as {"newRoot": "$address"}, not %s`, show(v))
	}
	for it := v.Iter(); it.Next(); {
		if name := string(it.Key()); name != "newRoot" {
			return at, nil, at.field(name).bad(40415, "$replaceRoot has the field newRoot only")
		}
	}
	root, ok := doc.Field(v, "newRoot")
	if !ok {
		return at, nil, at.bad(40414, "$replaceRoot needs the field newRoot")
	}
	return at.field("newRoot"), root, nil
}

// unsetFields makes a projection of the names that a $unset has: a string, or an
// array of strings.
func unsetFields(at *queryPath, v doc.Raw) (doc.Raw, error) {
	names := items(v)
	switch {
	case v.Kind() == doc.KindString:
		names = []doc.Raw{v}
	case v.Kind() != doc.KindArray:
		return nil, at.bad(31002, "$unset wants the name of a field or an array of names, not %s", v.Kind().Phrase())
	case len(names) == 0:
		return nil, at.bad(31119, "$unset wants at least one field")
	}
	seen := map[string]bool{}
	var fields []byte
	for i, name := range names {
		text, ok := name.Str()
		if !ok {
			return nil, at.bad(31120, "$unset wants the names of fields, not %s", name.Kind().Phrase())
		}
		if seen[text] {
			return nil, at.element(i).bad(31250, "%q is there twice", clip(text))
		}
		seen[text] = true
		fields = doc.AppendBool(append(fields, name...), false)
	}
	return append(doc.AppendMapHead(nil, len(names)), fields...), nil
}

// run returns the whole document that a stage produces, as clients see it.
func (s *stage) run(ctx context.Context, body doc.Raw, meta doc.Meta) (doc.Raw, error) {
	if s.project != nil {
		return s.project.ShowContext(ctx, nil, body, meta, -1)
	}
	v, err := s.replace.EvalContext(ctx, body, meta)
	if err == nil && v.Kind() != doc.KindMap {
		err = s.at.failed(40228, "a document can be replaced by a document only, not by %s", phrase(v))
	}
	return v, err
}

// runPipeline returns the body that a pipeline produces from a stored document.
func (u *Update) runPipeline(ctx context.Context, body doc.Raw, meta doc.Meta) (doc.Raw, error) {
	if len(u.pipeline) == 0 {
		return body, nil
	}
	id, after, err := u.runStages(ctx, body, meta)
	if err != nil {
		return nil, err
	}
	return u.sameID(id, after, body, meta)
}

// runStages returns the new body, and its _id if the new document has one.
func (u *Update) runStages(ctx context.Context, body doc.Raw, meta doc.Meta) (id, after doc.Raw, err error) {
	if u.opts.Foreign {
		body, meta = doc.AppendForeign(nil, meta.ID, body), doc.Meta{}
	}
	for i := range u.pipeline {
		s := &u.pipeline[i]
		whole, err := s.run(ctx, body, meta)
		if err == nil && len(whole) > keepBuffer { // there may be very many stages
			err = ctx.Err()
		}
		if err != nil {
			return nil, nil, err
		}
		if len(whole) > 2*doc.Form2.MaxBytes() {
			return nil, nil, s.at.tooLarge(len(whole))
		}
		id, _ = doc.Field(whole, doc.FieldID)
		if u.opts.Foreign && i+1 < len(u.pipeline) {
			body = whole
			continue
		}
		// System fields are available to every stage, regardless of what the previous one returned.
		split := doc.Form2.SplitMeta
		if u.opts.Foreign {
			split = doc.SplitForeign
		}
		if _, err := doc.IDOf(id); id != nil && err != nil {
			code := int32(codeImmutable) // other databases have documents of such an _id
			if kind := id.Kind(); kind == doc.KindArray || kind == doc.KindRegex || kind == doc.KindUndefined {
				code = codeBadID
			}
			return nil, nil, s.at.failed(code, "%v", err)
		}
		newID, own, err := split(whole)
		if err != nil {
			return nil, nil, s.at.failed(codeDollarName, "%v", err)
		}
		if newID != "" {
			meta.ID = newID
		}
		body = own
	}
	return id, body, nil
}
