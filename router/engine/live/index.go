package live

import (
	"slices"
	"strings"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/access"
	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/fsm/query"
	"github.com/impossibledb/idb/fsm/scan"
)

type evaluations map[*evaluation]struct{}

// index finds the evaluations of one collection that a document can match. An evaluation is listed under
// terms of which every matching document has at least one.
type index struct {
	all       evaluations
	unindexed evaluations // their filters require no equality
	fields    map[field]*fieldIndex
}

// field is a path, with the options that decide which of its values are equal.
type field struct {
	path, collation string
	foreign         bool
}

type fieldIndex struct {
	values *query.Values
	byKey  map[string]evaluations
}

// term is the condition that a field has a value.
type term struct {
	field
	values *query.Values
	key    string
}

func newIndex() *index {
	return &index{all: evaluations{}, unindexed: evaluations{}, fields: map[field]*fieldIndex{}}
}

func (x *index) add(ev *evaluation) {
	x.all[ev] = struct{}{}
	ask, _ := ev.q.filter.CollatedPredicate()
	ev.terms = x.termsOf(&ask, ev.q.opts, ev.q.rules)
	if rules := ev.q.rules; rules != nil && rules.Read != nil {
		ask, _ = rules.Read.CollatedPredicate()
		ev.terms = x.lessCrowded(x.termsOf(&ask, rules.Read.Options(), nil), ev.terms)
	}
	if ev.terms == nil {
		x.unindexed[ev] = struct{}{}
	}
	for _, t := range ev.terms {
		f := x.fields[t.field]
		if f == nil {
			f = &fieldIndex{values: t.values, byKey: map[string]evaluations{}}
			x.fields[t.field] = f
		}
		if f.byKey[t.key] == nil {
			f.byKey[t.key] = evaluations{}
		}
		f.byKey[t.key][ev] = struct{}{}
	}
}

func (x *index) remove(ev *evaluation) {
	delete(x.all, ev)
	delete(x.unindexed, ev)
	for _, t := range ev.terms {
		f := x.fields[t.field]
		if f == nil { // the term was repeated
			continue
		}
		if delete(f.byKey[t.key], ev); len(f.byKey[t.key]) == 0 {
			delete(f.byKey, t.key)
		}
		if len(f.byKey) == 0 {
			delete(x.fields, t.field)
		}
	}
}

// termsOf returns nil if a document can satisfy the condition without any equality. The index looks at
// stored documents, so it cannot use a field that the rules conceal from the condition.
func (x *index) termsOf(ask *query.Predicate, opts query.Options, rules *access.Rules) (terms []term) {
	switch ask.Kind {
	case query.PredEqual, query.PredIn:
		if strings.HasPrefix(ask.Path, "$") || rules.Conceals(ask.Path) || slices.ContainsFunc(ask.In, isUnindexed) {
			return nil
		}
		values, err := query.ParseValues(doc.AppendString(nil, ask.Path), opts)
		if err != nil {
			return nil
		}
		at := field{ask.Path, string(opts.Collation), opts.Foreign}
		for _, v := range ask.In { // they are already collation keys
			terms = append(terms, term{at, values, string(doc.AppendOrderedKey(nil, v))})
		}
	case query.PredOr:
		for i := range ask.Of {
			some := x.termsOf(&ask.Of[i], opts, rules)
			if some == nil {
				return nil
			}
			terms = append(terms, some...)
		}
	case query.PredAnd:
		// Of {status: "open", owner: …}, the condition that few other queries share is the selective one.
		for i := range ask.Of {
			terms = x.lessCrowded(terms, x.termsOf(&ask.Of[i], opts, rules))
		}
	}
	return terms
}

// lessCrowded chooses between the terms of two required conditions. Either may be nil.
func (x *index) lessCrowded(a, b []term) []term {
	if b != nil && (a == nil || x.crowding(b) < x.crowding(a)) {
		return b
	}
	return a
}

// isUnindexed reports whether a value also equals a missing field or a whole array, which have no keys.
func isUnindexed(v doc.Raw) bool {
	kind := v.Kind()
	return kind == doc.KindNull || kind == doc.KindUndefined || kind == doc.KindArray
}

// crowding counts the evaluations that the terms would then have.
func (x *index) crowding(terms []term) (n int) {
	for _, t := range terms {
		if f := x.fields[t.field]; f != nil {
			n += len(f.byKey[t.key])
		}
	}
	return n + len(terms)
}

// candidates calls visit for each evaluation that one of the versions can match, perhaps more than once.
func (x *index) candidates(before, after *api.Document, visit func(*evaluation)) {
	for ev := range x.unindexed {
		visit(ev)
	}
	for _, d := range [...]*api.Document{before, after} {
		if d.Version == 0 || d.Deleted || d == before && mutant.On(mutant.LiveIgnoresPreImage) {
			continue
		}
		for _, f := range x.fields {
			f.values.Each(d.Body, scan.MetaOf(d), func(key []byte, _ doc.Raw) {
				for ev := range f.byKey[string(key)] {
					visit(ev)
				}
			})
		}
	}
}
