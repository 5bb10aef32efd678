package plan

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/impossibledb/idb/fsm/query"
)

// String describes the plan's access path.
func (p *Plan) String() string {
	switch {
	case p.IDs > 0:
		return "by ID"
	case len(p.Scans) == 0 && p.Ordered:
		return CollectionScan + ", in sort order"
	case len(p.Scans) == 0:
		return CollectionScan
	}
	parts := make([]string, len(p.Scans))
	for i := range p.Scans {
		parts[i] = p.Scans[i].String()
	}
	if len(p.ExtraIDs) > 0 {
		parts = append(parts, "by ID")
	}
	text := strings.Join(parts, p.joins())
	switch {
	case p.EachValue:
		text += ", one document for each value"
	case p.Ordered && p.Reverse:
		text += ", in sort order, backward"
	case p.Ordered:
		text += ", in sort order"
	}
	if p.Cover != nil {
		text += IndexOnly
	}
	return text
}

func (p *Plan) joins() string {
	if p.Intersect {
		return " and "
	}
	return " or "
}

// String describes the scan's bounds.
func (w *IndexScan) String() string {
	var parts []string
	for i, f := range w.Index.Spec().Fields[:w.Bound] {
		what := " in a range"
		switch {
		case i < w.Single:
			what = " = ?"
		case i < w.Fixed:
			what = " in a list"
		}
		parts = append(parts, f.Path+what)
	}
	if w.Inner != nil {
		fields := w.Index.Spec().Fields
		return "skip scan over " + fields[0].Path + ", by " + fields[1].Path
	}
	if len(parts) == 0 {
		return "full index scan"
	}
	ranges := "1 range"
	if len(w.Keys) != 1 {
		ranges = fmt.Sprintf("%d ranges", len(w.Keys))
	}
	if w.Merged > 0 {
		ranges += ", merged"
	}
	if w.Dense {
		ranges += " in one pass"
	}
	return strings.Join(parts, ", ") + " (" + ranges + ")"
}

// Names returns the names of the indexes that the plan scans. It is empty for a collection scan.
func (p *Plan) Names() (names []string) {
	for i := range p.Scans {
		names = append(names, p.Scans[i].Index.Spec().Name)
	}
	return names
}

// rejected lists the plans that were not chosen and the indexes that no plan uses, each with the reason.
func (r *planner) rejected() (out []RejectedPlan) {
	taken := false
	for i := range r.plans {
		p := &r.plans[i]
		if !taken && p.Cost == r.best.Cost && p.String() == r.best.String() {
			taken = true
			continue
		}
		why := cmp.Or(p.why, "costs "+times(p.Cost.Micros/max(r.best.Cost.Micros, 0.1)))
		out = append(out, RejectedPlan{strings.Join(p.Names(), ", "), p.String(), p.Cost.Micros, why})
	}
	slices.SortStableFunc(out, func(a, b RejectedPlan) int { return cmp.Compare(a.Cost, b.Cost) })
	for i := range r.indexes {
		x := &r.indexes[i]
		if used := func(p Plan) bool { return slices.Contains(p.Names(), x.Spec().Name) }; slices.ContainsFunc(r.plans, used) {
			continue
		}
		out = append(out, RejectedPlan{Index: x.Spec().Name, Why: x.unusableReason(r.all)})
	}
	return out
}

func times(n float64) string {
	switch {
	case n < 1.05:
		return "as much"
	case n < 10:
		return fmt.Sprintf("%.1f times as much", n)
	}
	return fmt.Sprintf("%.0f times as much", n)
}

// unusableReason explains why no plan uses an index.
func (x *Index) unusableReason(all []query.Predicate) string {
	switch {
	case x.otherOrder:
		return "has another collation"
	case !implied(x, all):
		return "is partial, and the filter can match documents that it lacks"
	case x.Spec().Sparse && !present(x, all):
		return "is sparse, and the filter can match documents that it lacks"
	}
	return "the filter has no condition on " + x.Spec().Fields[0].Path
}
