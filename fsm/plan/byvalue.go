package plan

import (
	"bytes"
	"slices"
	"strings"

	"github.com/impossibledb/idb/fsm/index"
	"github.com/impossibledb/idb/fsm/query"
)

// The gateway makes these plans, for the entries of unique and global indexes, which are partitioned by value. It
// does not know the index's traits, so it assumes that any field may have arrays.

// Value is one of the values that a matching document may have in the first field of a global index.
type Value struct {
	First []byte       // its key
	Rest  *index.Range // bounds of the other fields' keys; nil: none
}

// Lookup is a plan for a global index. Its ranges contain the entries of all matching documents.
type Lookup struct {
	Values []Value
	// Ordered is set if the entries of each value are in sort order or, with Reverse, in the opposite order.
	Ordered, Reverse bool
	// Decided is set if every entry in the range belongs to a different document, and that document matches.
	Decided bool

	rest Plan // of the other fields, if Ordered
}

// comparisons returns the predicates of a filter, without negations and without lists longer than limit. whole is
// false if the filter has further conditions. ok is false if the index's collation differs from the filter's.
func comparisons(f *query.Filter, x *index.Index, limit int) (all []query.Predicate, whole, ok bool) {
	pred, whole, same := extractPredicate(f, []Index{{Index: x}})
	if len(same) == 0 || same[0].otherOrder {
		return nil, false, false
	}
	whole = !dropLongLists(&pred, limit) && whole
	all = conjunction(nil, &pred)
	positive := slices.DeleteFunc(slices.Clone(all), isNegation) // a negation would split the ranges
	return positive, whole && len(positive) == len(all), true
}

// points returns the keys that result if the predicates fix every field of an index. It returns nil if they do not,
// or if there are more than limit keys.
func points(x *index.Index, all []query.Predicate, limit int) (keys [][]byte) {
	w, ok := planScan(&Index{Index: x, Traits: index.Multikey}, all)
	if !ok || w.Fixed < len(x.Spec().Fields) || len(w.Keys) > limit {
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

// UniqueKeys returns keys of a unique index such that every matching document has one of them. It returns nil if the
// filter does not fix the keys, or if there are more than limit.
func UniqueKeys(f *query.Filter, x *index.Index, limit int) [][]byte {
	all, _, ok := comparisons(f, x, limit)
	if !ok || !x.HoldsAllMatches() {
		return nil
	}
	keys := points(x, all, limit)
	if slices.ContainsFunc(keys, x.MayBeTruncated) {
		return nil
	}
	return keys
}

// ByValue plans a lookup in a global index that has an entry for each key of a document. It returns nil unless the
// filter fixes the first field to at most limit values and the index has every matching document.
func ByValue(f *query.Filter, x *index.Index, limit int) *Lookup {
	all, _, ok := comparisons(f, x, limit)
	if !ok {
		return nil
	}
	many := &Index{Index: x, Traits: index.Multikey}
	w, ok := planScan(many, all)
	if !ok || w.Fixed == 0 || len(w.Keys) == 0 || len(w.Keys) > limit {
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

// ByScalars is ByValue for an index that stores the documents with arrays in its other fields separately. The plan
// applies to the remaining documents, whose entries have the first keptBytes of those fields' keys.
func ByScalars(f *query.Filter, sort *query.Sort, x *index.Index, limit, keptBytes int) *Lookup {
	all, whole, ok := comparisons(f, x, limit)
	if !ok {
		return nil
	}
	firsts := points(x.First(), all, limit)
	if len(firsts) == 0 {
		return nil
	}
	l := new(Lookup)
	isExact := whole && len(firsts) == 1 && !x.MayBeTruncated(firsts[0]) && !x.Order().Outdated()
	keepsOrder := !x.MayBeTruncated(make([]byte, keptBytes-1))
	var rest *index.Range
	exactPredicates := 0
	if x.Rest() != nil {
		w, ok := planScan(&Index{Index: x.Rest()}, all)
		if !ok || len(w.Keys) == 0 {
			w, isExact = IndexScan{Index: &Index{Index: x.Rest()}, Keys: []index.Range{index.All}}, false
		}
		if w.Bound > 0 {
			rest = &index.Range{From: w.Keys[0].From, To: w.Keys[len(w.Keys)-1].To}
			isExact = isExact && keepsOrder && len(w.Keys) == 1 && max(len(rest.From), len(rest.To)) < keptBytes
		}
		l.Ordered, l.Reverse = w.sorts(sort)
		l.Ordered = l.Ordered && w.plain && keepsOrder
		l.Reverse = l.Reverse && l.Ordered
		l.rest, exactPredicates = Plan{Scans: []IndexScan{w}}, w.exactPredicates
	}
	l.Decided = isExact && isDecided(all, x.Spec().Fields[0].Path, exactPredicates)
	for _, first := range firsts {
		l.Values = append(l.Values, Value{First: first, Rest: rest})
	}
	return l
}

// isDecided reports whether the predicates are one equality on the first field and exactPredicates others, which the
// bounds express exactly.
func isDecided(all []query.Predicate, first string, exactPredicates int) bool {
	isIndirect := func(a query.Predicate) bool {
		return a.Element != nil || slices.ContainsFunc(strings.Split(a.Path, "."), isPosition)
	}
	hasFirst := slices.ContainsFunc(all, func(a query.Predicate) bool { return a.Path == first })
	return hasFirst && len(all) == exactPredicates+1 && !slices.ContainsFunc(all, isIndirect)
}

// Precedes reports whether, in an ordered lookup, a sort key comes before that of an entry and of all entries read
// after it. rest is a prefix of that entry's keys of the other fields.
func (l *Lookup) Precedes(sortKey, rest []byte) bool {
	prefix := l.rest.Scans[0].prefix
	key := slices.Concat(prefix, l.rest.EntryPart(sortKey))
	for i := len(prefix); i < len(key) && l.Reverse; i++ {
		key[i] = ^key[i]
	}
	n := min(len(key), len(rest))
	order := bytes.Compare(key[:n], rest[:n])
	return order != 0 && order > 0 == l.Reverse
}
