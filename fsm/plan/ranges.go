package plan

import (
	"bytes"
	"slices"
	"strings"

	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/index"
	"github.com/impossibledb/idb/fsm/query"
)

// ranges are the bounds of one field: sorted, disjoint key ranges.
type ranges []index.Range

var compared = map[query.PredicateKind]index.Op{
	query.PredEqual: index.Equal, query.PredLess: index.Less, query.PredLessOrEqual: index.LessOrEqual,
	query.PredGreater: index.Greater, query.PredGreaterOrEqual: index.GreaterOrEqual, query.PredIn: index.Equal,
}

// rangesOf returns the bounds of a predicate. ok is false if key ranges cannot express it. exact is set if all values
// in the ranges satisfy it.
func rangesOf(a *query.Predicate) (all ranges, exact, ok bool) {
	switch a.Kind {
	case query.PredExists:
		return ranges{index.All}, false, true
	case query.PredNone, query.PredAnd, query.PredOr:
		return nil, false, false
	case query.PredNot:
		return rangesOutside(&a.Of[0])
	case query.PredType:
		for _, v := range a.In {
			name, _ := v.Str()
			r, ok := index.OfType(name)
			if !ok {
				return nil, false, false
			}
			all = append(all, r)
		}
		return all.normalize(), false, true
	case query.PredPrefix:
		key := doc.AppendOrderedKey(nil, a.In[0])
		key = key[:len(key)-2] // without the string's terminator
		regexes := doc.AppendOrderedKey(nil, doc.AppendRegex(nil, "", ""))[:1]
		return ranges{{From: key, To: index.After(key)}, {From: regexes, To: index.After(regexes)}}, false, true
	}
	all, exact = make(ranges, 0, len(a.In)), true
	for _, v := range a.In {
		r, ok := index.Compared(compared[a.Kind], v)
		if !ok {
			return nil, false, false
		}
		exact = exact && v.Kind() != doc.KindNull // the range of null also has undefined
		if !r.Empty() {
			all = append(all, r)
		}
	}
	return all.normalize(), exact, true
}

// rangesOfArray is rangesOf for the equality of a path with an array. A matching document has the key of the first
// element or, if the array is itself an element, the array's key. ok is false for other predicates.
func rangesOfArray(a *query.Predicate) (all ranges, ok bool) {
	if a.Kind != query.PredEqual || a.In[0].Kind() != doc.KindArray || slices.ContainsFunc(strings.Split(a.Path, "."), isPosition) {
		return nil, false
	}
	first, ok := index.Nullish, true // the key of an empty array
	if element, found := doc.Element(a.In[0], 0); found {
		first, ok = index.Compared(index.Equal, element)
	}
	return ranges{first, index.PointOf(doc.AppendOrderedKey(nil, a.In[0]))}.normalize(), ok
}

// rangesOutside is rangesOf for the negation of a predicate.
func rangesOutside(a *query.Predicate) (all ranges, exact, ok bool) {
	if a.Kind == query.PredExists {
		return ranges{index.Nullish}, false, true
	}
	inside, _, ok := rangesOf(a)
	if !ok {
		return nil, false, false
	}
	rest := index.All
	for _, r := range inside {
		if bytes.Equal(r.From, index.Nullish.From) {
			r = index.Null // undefined and an empty array do not equal null
		}
		if gap := (index.Range{From: rest.From, To: r.From}); !gap.Empty() {
			all = append(all, gap)
		}
		rest.From = r.To
	}
	return append(all, rest), true, true
}

func isNegation(a query.Predicate) bool { return a.Kind == query.PredNot }

// excludesNull reports whether a predicate is like {$ne: null}.
func excludesNull(a *query.Predicate) bool {
	return a.Kind == query.PredNot && slices.ContainsFunc(a.Of[0].In, doc.Raw.IsNull)
}

// nested reports whether a path can lead through an array. In {a: [1]}, a.b has no value and is
// not missing either: the document matches {"a.b": {$ne: null}}, and has the key of null.
func nested(path string) bool { return strings.Contains(path, ".") }

// demandsField reports whether a predicate holds only for documents that have its field.
func demandsField(a *query.Predicate) bool {
	switch a.Kind {
	case query.PredExists, query.PredType, query.PredPrefix:
		return true
	case query.PredNot:
		return excludesNull(a) && !nested(a.Path)
	}
	return a.Path != "" && !slices.ContainsFunc(a.In, func(v doc.Raw) bool {
		kind := v.Kind()
		return kind == doc.KindNull || kind == doc.KindMinKey || kind == doc.KindMaxKey
	})
}

// dropLongLists removes the lists with more than limit values.
func dropLongLists(a *query.Predicate, limit int) (dropped bool) {
	if len(a.In) > limit {
		*a = query.Predicate{}
		return true
	}
	for i := range a.Of {
		dropped = dropLongLists(&a.Of[i], limit) || dropped
	}
	return dropped
}

// normalize sorts the ranges and merges those that overlap.
func (all ranges) normalize() ranges {
	slices.SortFunc(all, func(a, b index.Range) int { return bytes.Compare(a.From, b.From) })
	out := all[:0]
	for _, r := range all {
		if n := len(out); n > 0 && bytes.Compare(r.From, out[n-1].To) < 0 {
			if last := &out[n-1]; bytes.Compare(r.To, last.To) > 0 {
				last.To, last.Point, last.Whole = r.To, false, false
			}
			continue
		}
		out = append(out, r)
	}
	return out
}

// intersect returns the intersection of two lists. The result is never nil, which would mean no bounds.
func (all ranges) intersect(o ranges) ranges {
	out := ranges{}
	for len(all) > 0 && len(o) > 0 {
		if r := index.Intersect(all[0], o[0]); !r.Empty() {
			out = append(out, r)
		}
		if bytes.Compare(all[0].To, o[0].To) <= 0 { // no other range overlaps the one that ends first
			all = all[1:]
		} else {
			o = o[1:]
		}
	}
	return out
}

// and is intersect for lists that may be nil.
func (all ranges) and(o ranges) ranges {
	switch {
	case all == nil:
		return o
	case o == nil:
		return all
	}
	return all.intersect(o)
}

// inside reports whether all keys lie in another list.
func (all ranges) inside(o ranges) bool {
	return slices.EqualFunc(all, all.intersect(o), func(a, b index.Range) bool { return a.Within(&b) })
}

func (all ranges) within(o *index.Range) bool {
	return !slices.ContainsFunc(all, func(r index.Range) bool { return !r.Within(o) })
}

func (all ranges) points() bool {
	return !slices.ContainsFunc(all, func(r index.Range) bool { return !r.Point })
}

// narrower reports whether the list is likely to contain fewer keys than o.
func (all ranges) narrower(o ranges) bool {
	if all.points() != o.points() {
		return all.points()
	}
	if all.points() {
		return len(all) < len(o)
	}
	return all.closed() > o.closed()
}

// closed counts the endpoints that are values, not the ends of a class of values.
func (all ranges) closed() (n int) {
	for _, r := range all {
		if len(r.From) > 1 {
			n++
		}
		if len(r.To) > 1 {
			n++
		}
	}
	return n
}
