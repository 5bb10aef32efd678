package plan

import (
	"math"
	"slices"

	"github.com/impossibledb/idb/fsm/geo"
	"github.com/impossibledb/idb/fsm/index"
	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/fsm/query"
)

func init() { kinds[index.Sphere], kinds[index.Plane] = (*Index).byRegion, (*Index).byRegion }

const (
	// maxPrefixes limits the combinations of values that precede the cells. Each repeats the seeks of a region.
	maxPrefixes = 100
	// maxRegionShare caps the selectivity of a region. Cells have no statistics, so the estimate favors the index; a
	// scan that finds too much is abandoned.
	maxRegionShare = 0.1
)

// byRegion is planScan for a geospatial index. The bounds are the cells of a region, after the values of the
// preceding fields.
func (x *Index) byRegion(all []query.Predicate) (w IndexScan, ok bool) {
	g := x.Derived().(*index.Geo)
	for _, a := range all {
		field := x.field(a.RegionPath)
		if a.Region == nil || !slices.Contains(g.Fields, field) {
			continue
		}
		cells, serves := a.Region.Cover(g.Grid)
		if !serves {
			continue
		}
		prefixes := x.prefixes(all, field)
		if prefixes == nil {
			w, ok = IndexScan{Index: x, Keys: []index.Range{index.All}, selectivity: 1}, true
			continue
		}
		w = IndexScan{Index: x, Bound: field + 1, Fixed: field}
		if len(prefixes) == 1 {
			w.Single = field
		}
		spans := x.spans(cells)
		for _, prefix := range prefixes {
			for _, span := range spans {
				w.Keys = append(w.Keys, index.CellRange(prefix, span[0], span[1]))
			}
		}
		for _, c := range cells {
			w.selectivity += math.Ldexp(1, -2*c.Level())
		}
		w.Keys, w.selectivity = ranges(w.Keys).normalize(),
			min(w.selectivity, maxRegionShare)*math.Pow(guessEqual, float64(field))
		return w, true
	}
	return w, ok
}

// spans returns the ranges of cell numbers that overlap the given cells: their descendants and, if the index has
// lines or polygons, their ancestors.
func (x *Index) spans(cells []geo.Cell) (spans [][2]geo.Cell) {
	for _, c := range cells {
		if n := len(spans); n > 0 && spans[n-1][1]+2 == c.First() {
			spans[n-1][1] = c.Last()
		} else {
			spans = append(spans, [2]geo.Cell{c.First(), c.Last()})
		}
	}
	if x.Traits&index.Coarse == 0 || mutant.On(mutant.GeoCoarseUnread) {
		return spans
	}
	var around []geo.Cell
	for _, c := range cells {
		for level := range c.Level() {
			around = append(around, c.Parent(level))
		}
	}
	slices.Sort(around)
	for _, c := range slices.Compact(around) {
		spans = append(spans, [2]geo.Cell{c, c})
	}
	return spans
}

// prefixes returns the keys of the values to which the predicates fix the fields before a geospatial one. It returns
// nil unless those fields are fixed to a few values.
func (x *Index) prefixes(all []query.Predicate, field int) [][]byte {
	prefixes := [][]byte{{}}
	for i := range field {
		some := x.ordinaryBounds(all, i)
		if some == nil || !some.points() || len(some)*len(prefixes) > maxPrefixes {
			return nil
		}
		next := [][]byte{}
		for _, before := range prefixes {
			for _, r := range some {
				next = append(next, x.AppendRange(before, i, r).From)
			}
		}
		slices.SortFunc(next, slices.Compare)
		prefixes = slices.CompactFunc(next, slices.Equal) // long values are truncated
	}
	return prefixes
}

// ordinaryBounds is bounds for a field of a geospatial index. A geospatial field has none.
func (x *Index) ordinaryBounds(all []query.Predicate, field int) ranges {
	if field == len(x.Spec().Fields) || slices.Contains(x.Derived().(*index.Geo).Fields, field) {
		return nil
	}
	some, _ := x.bounds(all, x.Spec().Fields[field].Path)
	return some
}

// comparisons returns the predicates of a filter that the index can use.
func (x *Index) comparisons(f *query.Filter) []query.Predicate {
	pred, _, same := extractPredicate(f, []Index{*x})
	if len(same) == 0 {
		return nil
	}
	dropLongLists(&pred, longList)
	return x.collatable(conjunction(nil, &pred))
}

// Around returns the bounds that a filter puts on the fields around a geospatial one. A matching document has a key
// that begins with one of the prefixes, and continues after the cell in one of the ranges. nil means no bound.
func (x *Index) Around(f *query.Filter, field int) (prefixes [][]byte, after []index.Range) {
	if len(x.Spec().Fields) == 1 {
		return [][]byte{{}}, nil
	}
	all := x.comparisons(f)
	for _, r := range x.ordinaryBounds(all, field+1) {
		after = append(after, x.AppendRange(nil, field+1, r))
	}
	return x.prefixes(all, field), ranges(after).normalize()
}

// Complete reports whether an index, which may be partial, has every document that matches a filter.
func Complete(x *index.Index, f *query.Filter) bool {
	one := &Index{Index: x}
	return !x.Partial() || implied(one, one.comparisons(f))
}
