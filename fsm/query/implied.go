package query

import (
	"slices"

	"github.com/impossibledb/idb/client/doc"
)

// implied are conditions that hold wherever a $expr does, for which an index or a lookup by ID can find
// the documents: those of {$eq: ["$field", constant]} and {$in: ["$field", constants]}, alone or in $and.
func (p *parser) implied(x *expr) (all []*node) {
	if x.shape != shapeCall {
		return nil
	}
	if x.op.name == "$and" {
		for _, arg := range x.args {
			all = append(all, p.implied(arg)...)
		}
		return all
	}
	if x.op.name != "$eq" && x.op.name != "$in" {
		return nil
	}
	field, value := x.args[0], x.args[1]
	if x.op.name == "$eq" && field.isConstant() {
		field, value = value, field
	}
	if field.shape != shapeField || !value.isConstant() {
		return nil
	}
	values := []doc.Raw{value.value}
	if x.op.name == "$in" {
		if value.value.Kind() != doc.KindArray || value.value.Len() > p.allowance.members {
			return nil
		}
		values = items(value.value)
		p.allowance.members -= len(values)
	}
	for i, v := range values {
		switch classOf(v) {
		case classNumber, classString, classBytes, classObjectID, classBool, classTime:
			values[i] = p.collated(v)
		default: // a filter and an expression disagree on arrays, null and what is missing
			return nil
		}
	}
	slices.SortFunc(values, doc.CompareOrdered)
	return []*node{{op: opIn, path: field.path, list: &list{values: values}}}
}

// HasEmptyList reports whether the filter requires a value of an empty $in, and so matches no document.
func (f *Filter) HasEmptyList() bool { return f.root.hasEmptyList() }

func (n *node) hasEmptyList() bool {
	if n.op == opIn {
		return !n.list.hasNull && len(n.list.values)+len(n.list.patterns) == 0
	}
	return n.op == opAnd && slices.ContainsFunc(n.kids, (*node).hasEmptyList)
}

// WithoutIDs is a filter that means the same for the documents that IDs names. It lacks the list of
// {_id: {$in: […]}}, which can be long.
func (f *Filter) WithoutIDs() *Filter {
	id, _ := doc.Field(f.raw, doc.FieldID)
	if _, named := f.IDs(); !named || id.Len() != 1 || firstName(id) != "$in" {
		return f
	}
	raw := doc.AppendMapHead(nil, f.raw.Len()-1)
	for it := f.raw.Iter(); it.Next(); {
		if string(it.Key()) != doc.FieldID {
			raw = append(doc.AppendText(raw, it.Key()), it.Value()...)
		}
	}
	rest, err := ParseFilter(raw, f.opts.Shared())
	if err != nil {
		return f
	}
	if _, named := rest.IDs(); named { // IDs may be those of another condition
		return f
	}
	return rest
}

// manyBranches is from how many branches on an $or of equalities on one field becomes an $in.
const manyBranches = 16

// asList is a long $or of equalities on one field as the $in that means the same, which takes one
// binary search for a document and one index scan for the query. Other nodes stay as they are.
func asList(n *node) *node {
	if n.op != opOr || !n.placed || len(n.kids) < manyBranches {
		return n
	}
	l := &list{}
	for _, kid := range n.kids {
		l.values, l.hasNull = append(l.values, kid.value), l.hasNull || kid.class == classNull
	}
	slices.SortFunc(l.values, doc.CompareOrdered)
	return &node{op: opIn, path: n.kids[0].path, list: l}
}
