package plan

import (
	"slices"
	"strings"

	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/index"
)

// Skip scans seek to each value of an index's leading fields. For each value, they read the ranges of a later field
// (IndexScan.Inner), the first match (Query.FirstOfEach), or any one document (Plan.EachValue). All need untruncated
// keys, and statistics for the number of distinct values.

// innerMargin raises the estimate of a skip scan, so that an index that begins with the field wins a close comparison.
const innerMargin = 1.5

// Prefix returns the part of an untruncated key that has the given number of leading fields.
func (x *Index) Prefix(key []byte, fields int) []byte {
	n := 0
	for _, f := range x.Spec().Fields[:fields] {
		n += doc.OrderedKeyLen(key[n:], flipOf(f.Descending))
	}
	return key[:n]
}

// skipScan considers a skip scan in place of a scan without bounds, if the filter bounds the index's second field. It
// does not apply with RequireIndex, because whether such a query is rejected must not depend on statistics.
func (r *planner) skipScan(w IndexScan) {
	x := w.Index
	if w.Bound > 0 || r.RequireIndex || x.Stats == nil || len(x.Spec().Fields) < 2 || !x.Sorted() ||
		!x.hasExactKeys() || x.IsOrder() {
		return
	}
	some, _ := x.bounded(x.collatable(r.all), 1)
	if some == nil || len(some) > manyRanges {
		return
	}
	w.Inner = make([]index.Range, 0, len(some))
	for _, keys := range some {
		w.Inner = append(w.Inner, x.AppendRange(nil, 1, keys))
	}
	w.Inner = ranges(w.Inner).normalize()
	w.Rows = x.Stats.entries * min(1, innerMargin*x.Stats.selectivity(1, some))
	w.gaps = max(x.Stats.distinct[0], 1)
	r.consider(Plan{Scans: []IndexScan{w}, Cover: r.cover(x)})
}

// skipsElements reports whether the query wants all distinct values of the first field of a multikey index.
func (r *planner) skipsElements(w *IndexScan) bool {
	x := w.Index
	if r.Values == nil || r.Restricted || r.RequireIndex || r.Prefix || !r.Filter.All() {
		return false
	}
	if x.Stats == nil || x.Traits != index.Multikey || x.Unordered() {
		return false
	}
	path, ok := r.Values.Path()
	isPlain := index.BodyPath(path) == path && !index.IsTime(path) && !slices.ContainsFunc(strings.Split(path, "."), isPosition)
	return ok && isPlain && x.field(path) == 0
}

// ValuePrefix returns the length of the first field in a key of a plan with EachValue. It is 0 if documents with
// that key can have different values, as a missing field and null do.
func (p *Plan) ValuePrefix(key []byte) int {
	x := p.Scans[0].Index
	if nothing := x.AppendRange(nil, 0, index.Nullish); nothing.Has(key) {
		return 0
	}
	return len(x.Prefix(key, 1))
}

// sortFields returns the number of index fields up to and including the first field of the sort that the scan
// provides.
func (w *IndexScan) sortFields() int {
	if w.Index.IsOrder() || len(w.by) == 0 {
		return 0
	}
	return w.Index.field(w.by[0].Path) + 1
}

// sortValues estimates how many values an ordered plan finds in the sort's first field, if it needs one document of each.
func (r *planner) sortValues(p *Plan) (values float64, ok bool) {
	w := &p.Scans[0]
	if !r.FirstOfEach || !p.Ordered || w.Index.Stats == nil || w.sortFields() == 0 {
		return 0, false
	}
	s := w.Index.Stats
	return max(1, s.distinct[w.sortFields()-1]*w.Rows/max(s.entries, 1)), true
}

// SortPrefix returns the part of an entry of an ordered plan that ends with the sort's first field. The fields before
// that one have a single value.
func (p *Plan) SortPrefix(entry []byte) []byte {
	w := &p.Scans[0]
	if w.sortFields() == 0 {
		return entry
	}
	return w.Index.Prefix(entry, w.sortFields())
}

// Beyond removes from the ranges of an ordered plan the keys up to the last one with a prefix.
func (p *Plan) Beyond(keys []index.Range, prefix []byte) []index.Range {
	rest := index.Range{From: index.After(prefix), To: index.All.To}
	if p.Reverse {
		rest = index.Range{From: index.All.From, To: slices.Clone(prefix)}
	}
	for len(keys) > 0 {
		keys[0] = index.Intersect(keys[0], rest)
		if !keys[0].Empty() {
			break
		}
		keys = keys[1:]
	}
	return keys
}
