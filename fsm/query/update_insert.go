package query

import (
	"bytes"
	"context"
	"slices"
	"strings"

	"github.com/impossibledb/idb/client/doc"
)

// MongoDB's codes for filters that are invalid in an upsert.
const (
	codeBadID     = 53
	codeTwoValues = 54
	codePartOfID  = 111
)

// Insert builds the document that an upsert inserts if nothing matches. It starts with the fields for which the
// filter has an equality, and applies the update, including $setOnInsert. id is the document's _id, or nil if neither
// the filter nor the update sets one. body is the rest of the document.
func (u *Update) Insert() (id, body doc.Raw, err error) { return u.InsertContext(context.Background()) }

// InsertContext is Insert that ends with the context's error when the context ends.
func (u *Update) InsertContext(ctx context.Context) (id, body doc.Raw, err error) {
	start := doc.EmptyMap()
	if u.filter != nil {
		if start, err = u.start(); err != nil {
			return nil, nil, err
		}
	}
	fixed, _ := doc.Field(start, doc.FieldID)
	switch {
	case u.replacement != nil:
		id, body = u.id, u.replacement
	case u.pipeline != nil:
		id, body, err = u.runStages(ctx, start, doc.Meta{})
	default:
		m := newMatcher(start, doc.Meta{}, &u.opts)
		defer m.done()
		w := updater{Update: u, m: m, before: start, position: -1, insert: true}
		if body, err = w.run(); err == nil {
			id, _ = doc.Field(body, doc.FieldID)
			if fixed != nil && !bytes.Equal(id, fixed) {
				err = u.changedID(fixed, id)
			}
		}
	}
	switch {
	case err != nil:
		return nil, nil, err
	case id == nil:
		id = fixed
	case fixed != nil && doc.CompareOrdered(id, fixed) != 0:
		return nil, nil, u.changedID(fixed, id)
	}
	if _, there := doc.Field(body, doc.FieldID); !there && id != nil {
		body = withOwnID(id, body)
	}
	if _, body, err = doc.SplitForeign(body); err != nil {
		return nil, nil, (*queryPath)(nil).field(doc.FieldID).failed(codeBadID, "%v", err)
	}
	return id, body, checkResult(body)
}

// start is the document that a filter describes: of an update that replaces
// documents, _id only.
func (u *Update) start() (doc.Raw, error) {
	p, err := newParser(u.opts.Shared())
	if err != nil {
		return nil, err
	}
	e := equalities{updateParser: updateParser{parser: p, out: &Update{}}, idOnly: u.replacement != nil}
	if err := e.filter(nil, u.filter.raw); err != nil {
		return nil, err
	}
	slices.SortStableFunc(e.out.changes, comparePaths)
	for i, c := range e.out.changes {
		if e.idOnly && len(c.parts) > 1 {
			return nil, c.at.failed(codePartOfID, "a new document needs the whole _id")
		}
		if i == 0 {
			continue
		}
		if before := e.out.changes[i-1]; slices.EqualFunc(before.parts, c.parts[:min(len(before.parts), len(c.parts))], func(a, b part) bool { return a.name == b.name }) {
			return nil, c.at.failed(codeTwoValues, "a new document cannot be made of the filter: it has another value for %q", pathText(before.parts))
		}
	}
	m := newMatcher(doc.EmptyMap(), doc.Meta{}, &u.opts)
	defer m.done()
	w := updater{Update: e.out, m: m, before: doc.EmptyMap(), position: -1, insert: true}
	return w.run()
}

// equalities collects the fields for which a filter has an equality.
type equalities struct {
	updateParser
	idOnly bool
}

func (e *equalities) filter(at *queryPath, filter doc.Raw) error {
	for it := filter.Iter(); it.Next(); {
		name, v := string(it.Key()), it.Value()
		here := at.field(name)
		var err error
		switch {
		case name == "$and", name == "$or" && v.Len() == 1:
			for it, i := v.Iter(), 0; it.Next() && err == nil; i++ {
				err = e.filter(here.element(i), it.Value())
			}
		case name == "$expr":
			err = here.failed(codeNotAllowed, "the filter of an update that may insert cannot have $expr")
		case isOperators(v, false):
			err = e.operators(here, name, v)
		default:
			err = e.equal(here, name, v)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// operators collects the equality among the operators of a field.
func (e *equalities) operators(at *queryPath, name string, ops doc.Raw) error {
	for it := ops.Iter(); it.Next(); {
		v := it.Value()
		here := at.field(string(it.Key()))
		var err error
		switch string(it.Key()) {
		case "$eq":
			err = e.equal(here, name, v)
		case "$in":
			if all := items(v); len(all) > 0 && !slices.ContainsFunc(all, func(x doc.Raw) bool { return !x.Equal(all[0]) }) {
				err = e.equal(here, name, all[0])
			}
		case "$all":
			for it := v.Iter(); it.Next() && err == nil; {
				if !isOperators(it.Value(), false) {
					err = e.equal(here, name, it.Value())
				}
			}
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (e *equalities) equal(at *queryPath, name string, v doc.Raw) error {
	if v.Kind() == doc.KindRegex || strings.HasPrefix(name, "$") && !strings.HasPrefix(name, "$_") {
		return nil
	}
	if first, _, _ := strings.Cut(name, "."); e.idOnly && first != doc.FieldID {
		return nil
	}
	parts, err := e.path(at, name)
	if err != nil {
		return err
	}
	e.out.changes = append(e.out.changes, &change{at: at, parts: parts, op: modifiers["$set"], value: v})
	return nil
}
