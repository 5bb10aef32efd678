package plan

import (
	"bytes"
	"slices"

	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/index"
	"github.com/impossibledb/idb/fsm/query"
)

// ranges are where the keys lie of the values that satisfy something: in order, and none
// touches another.
type ranges []index.Range

var compared = map[query.AskKind]index.Op{
	query.AskEqual: index.Equal, query.AskLess: index.Less, query.AskLessOrEqual: index.LessOrEqual,
	query.AskGreater: index.Greater, query.AskGreaterOrEqual: index.GreaterOrEqual, query.AskIn: index.Equal,
}

// rangesOf are those of a comparison. ok is false if the keys do not tell; exact, that all
// values in them satisfy it.
func rangesOf(a *query.Ask) (all ranges, exact, ok bool) {
	switch a.Kind {
	case query.AskExists:
		return ranges{index.All}, false, true
	case query.AskType:
		return nil, false, false
	case query.AskPrefix:
		key := doc.AppendOrderedKey(nil, a.In[0])
		key = key[:len(key)-2] // without its end
		regexes := doc.AppendOrderedKey(nil, doc.AppendRegex(nil, "", ""))[:1]
		return ranges{{From: key, To: index.After(key)}, {From: regexes, To: index.After(regexes)}}, false, true
	}
	exact = true
	for _, v := range a.In {
		r, ok := index.Compared(compared[a.Kind], v)
		if !ok {
			return nil, false, false
		}
		exact = exact && v.Kind() != doc.KindNull // which also finds undefined
		if !r.Empty() {
			all = append(all, r)
		}
	}
	return all.tidy(), exact, true
}

// dropLongLists takes the lists out of a conjunction that are too long for an index scan, and that no other
// comparison can shorten. Their ranges would be computed in vain for every request to a shard group.
func dropLongLists(a *query.Ask, all []query.Ask) (dropped bool) {
	if a.Kind == query.AskAll {
		for i := range a.Of {
			dropped = dropLongLists(&a.Of[i], all) || dropped
		}
		return dropped
	}
	if len(a.In) <= maxList {
		return false
	}
	same := 0
	for i := range all {
		if all[i].Path == a.Path {
			same++
		}
	}
	if same == 1 {
		*a = query.Ask{}
	}
	return same == 1
}

// tidy puts ranges in order and joins those that overlap.
func (all ranges) tidy() ranges {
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

// both are the ranges that lie in two lists. It is never nil, which would mean any value.
func (all ranges) both(o ranges) ranges {
	out := ranges{}
	for len(all) > 0 && len(o) > 0 {
		if r := index.Both(all[0], o[0]); !r.Empty() {
			out = append(out, r)
		}
		if bytes.Compare(all[0].To, o[0].To) <= 0 { // no other range meets the one that ends first
			all = all[1:]
		} else {
			o = o[1:]
		}
	}
	return out
}

func (all ranges) within(o *index.Range) bool {
	return !slices.ContainsFunc(all, func(r index.Range) bool { return !r.Within(o) })
}

func (all ranges) points() bool {
	return !slices.ContainsFunc(all, func(r index.Range) bool { return !r.Point })
}

// narrower guesses which of two lists has fewer keys.
func (all ranges) narrower(o ranges) bool {
	if all.points() != o.points() {
		return all.points()
	}
	if all.points() {
		return len(all) < len(o)
	}
	return all.closed() > o.closed()
}

// closed is how many ends are not those of a class of values.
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
