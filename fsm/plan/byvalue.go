package plan

import (
	"bytes"
	"slices"
	"strings"

	"github.com/impossibledb/idb/fsm/index"
	"github.com/impossibledb/idb/fsm/query"
)

// These plans are the gateway's, for the entries that unique and global indexes place by value. It knows nothing
// of the documents, so any field may have arrays.

// Value is a value of a global index's first field that documents must have to match a filter.
type Value struct {
	First []byte       // its key
	Rest  *index.Range // where the keys of the other fields lie; nil: anywhere
}

// Lookup is where a global index has the entries of all documents that match a filter.
type Lookup struct {
	Values []Value
	// Ordered: each value has its entries in the order of the sort, or with Reverse in the opposite one.
	Ordered, Reverse bool
	// Decided: each entry in the range is of another document, and that matches.
	Decided bool

	rest Plan // of the other fields, if Ordered
}

// comparisons returns what a filter asks, without lists that are longer than most. whole is false if it asks
// more. ok is false if the index does not compare strings as the filter does.
func comparisons(f *query.Filter, x *index.Index, most int) (all []query.Ask, whole, ok bool) {
	ask, whole, same := asks(f, []Index{{Index: x}})
	if len(same) == 0 || same[0].otherOrder {
		return nil, false, false
	}
	whole = !dropLongLists(&ask, most) && whole
	all = conjunction(nil, &ask)
	positive := slices.DeleteFunc(slices.Clone(all), isNegation) // which would split the ranges
	return positive, whole && len(positive) == len(all), true
}

// points returns the keys that the comparisons demand in all fields of an index, at most so many, or nil.
func points(x *index.Index, all []query.Ask, most int) (keys [][]byte) {
	w, ok := walk(&Index{Index: x, Traits: index.Many}, all)
	if !ok || w.Fixed < len(x.Spec().Fields) || len(w.Keys) > most {
		return nil
	}
	for _, r := range w.Keys {
		if !r.Whole {
			return nil
		}
		keys = append(keys, r.From)
	}
	return keys
}

// UniqueKeys returns the keys of a unique index of which each document that matches a filter holds one. It
// returns nil if there are more than most, or if the filter does not name them.
func UniqueKeys(f *query.Filter, x *index.Index, most int) [][]byte {
	all, _, ok := comparisons(f, x, most)
	if !ok || !x.HoldsAllMatches() {
		return nil
	}
	keys := points(x, all, most)
	if slices.ContainsFunc(keys, x.MayBeCut) {
		return nil
	}
	return keys
}

// ByValue plans for a global index that has an entry for each key of a document. It returns nil if the filter does
// not name up to most values of the first field, or if the index may lack some of the documents.
func ByValue(f *query.Filter, x *index.Index, most int) *Lookup {
	all, _, ok := comparisons(f, x, most)
	if !ok {
		return nil
	}
	many := &Index{Index: x, Traits: index.Many}
	w, ok := walk(many, all)
	if !ok || w.Fixed == 0 || len(w.Keys) == 0 || len(w.Keys) > most {
		return nil
	}
	firsts, _ := many.bounded(many.combinable(many.collatable(all)), 0)
	l := new(Lookup)
	for i := range w.Keys {
		keys := &w.Keys[i]
		at := slices.IndexFunc(firsts, func(r index.Range) bool {
			return bytes.HasPrefix(keys.From, x.AppendRange(nil, 0, r).From)
		})
		if at < 0 {
			return nil
		}
		v := Value{First: x.AppendRange(nil, 0, firsts[at]).From}
		if w.Bound > 1 {
			v.Rest = &index.Range{From: keys.From[len(v.First):], To: keys.To[len(v.First):]}
		}
		l.Values = append(l.Values, v)
	}
	return l
}

// ByScalars is ByValue for an index that keeps apart the documents with arrays in its other fields. The plan
// applies to the remaining ones, whose entries have the first keptBytes of those fields' keys.
func ByScalars(f *query.Filter, sort *query.Sort, x *index.Index, most, keptBytes int) *Lookup {
	all, whole, ok := comparisons(f, x, most)
	if !ok {
		return nil
	}
	firsts := points(x.First(), all, most)
	if len(firsts) == 0 {
		return nil
	}
	l := new(Lookup)
	isExact := whole && len(firsts) == 1 && !x.MayBeCut(firsts[0]) && !x.Order().Outdated()
	keepsOrder := !x.MayBeCut(make([]byte, keptBytes-1))
	var rest *index.Range
	told := 0
	if x.Rest() != nil {
		w, ok := walk(&Index{Index: x.Rest()}, all)
		if !ok || len(w.Keys) == 0 {
			w, isExact = Walk{Index: &Index{Index: x.Rest()}, Keys: []index.Range{index.All}}, false
		}
		if w.Bound > 0 {
			rest = &index.Range{From: w.Keys[0].From, To: w.Keys[len(w.Keys)-1].To}
			isExact = isExact && keepsOrder && len(w.Keys) == 1 && max(len(rest.From), len(rest.To)) < keptBytes
		}
		l.Ordered, l.Reverse = w.sorts(sort)
		l.Ordered = l.Ordered && w.plain && keepsOrder
		l.Reverse = l.Reverse && l.Ordered
		l.rest, told = Plan{Walks: []Walk{w}}, w.told
	}
	l.Decided = isExact && isDecided(all, x.Spec().Fields[0].Path, told)
	for _, first := range firsts {
		l.Values = append(l.Values, Value{First: first, Rest: rest})
	}
	return l
}

// isDecided reports whether the comparisons are one equality of the first field, and so many that the keys tell.
func isDecided(all []query.Ask, first string, told int) bool {
	isIndirect := func(a query.Ask) bool {
		return a.Element != nil || slices.ContainsFunc(strings.Split(a.Path, "."), isPosition)
	}
	hasFirst := slices.ContainsFunc(all, func(a query.Ask) bool { return a.Path == first })
	return hasFirst && len(all) == told+1 && !slices.ContainsFunc(all, isIndirect)
}

// Precedes reports whether a sort key of an ordered lookup is before those of an entry and of all that are read
// after it. rest is the beginning of that entry's keys of the other fields.
func (l *Lookup) Precedes(sortKey, rest []byte) bool {
	prefix := l.rest.Walks[0].prefix
	key := slices.Concat(prefix, l.rest.EntryPart(sortKey))
	for i := len(prefix); i < len(key) && l.Reverse; i++ {
		key[i] = ^key[i]
	}
	n := min(len(key), len(rest))
	order := bytes.Compare(key[:n], rest[:n])
	return order != 0 && order > 0 == l.Reverse
}
