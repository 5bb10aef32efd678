package plan

import (
	"bytes"
	"slices"

	"github.com/impossibledb/idb/fsm/index"
	"github.com/impossibledb/idb/fsm/query"
)

// Value is a value of a global index's first field that documents must have to match a filter.
type Value struct {
	First []byte       // its key
	Rest  *index.Range // where the keys of the other fields lie; nil: anywhere
}

// ByValue finds the values of a global index's first field that a filter asks for, at most so many.
// All documents that match have one of them. ok is false if the filter does not ask for single
// values, or the index may lack some of the documents.
func ByValue(f *query.Filter, x *index.Index, most int) (values []Value, ok bool) {
	q := Question{Filter: f}
	// Nothing is known of the documents here: some may have arrays.
	ask, _, same := asks(q.Filter, []Index{{Index: x, Traits: index.Many}})
	if len(same) == 0 || same[0].otherOrder {
		return nil, false
	}
	all := slices.DeleteFunc(conjunction(nil, &ask), isNegation) // which would split the ranges
	w, ok := walk(&same[0], all)
	if !ok || w.Fixed == 0 || len(w.Keys) == 0 || len(w.Keys) > most {
		return nil, false
	}
	firsts, _ := same[0].bounded(same[0].combinable(same[0].collatable(all)), 0)
	for i := range w.Keys {
		keys := &w.Keys[i]
		at := slices.IndexFunc(firsts, func(r index.Range) bool {
			return bytes.HasPrefix(keys.From, x.AppendRange(nil, 0, r).From)
		})
		if at < 0 {
			return nil, false
		}
		v := Value{First: x.AppendRange(nil, 0, firsts[at]).From}
		if w.Bound > 1 {
			v.Rest = &index.Range{From: keys.From[len(v.First):], To: keys.To[len(v.First):]}
		}
		values = append(values, v)
	}
	return values, true
}
