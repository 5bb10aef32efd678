package scan

import (
	"context"
	"slices"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/fsm/plan"
	"github.com/impossibledb/idb/fsm/query"
)

// Under access rules, Query.match is the first thing that happens to a document, so no other operator sees hidden
// data. Indexes and columns have the stored values, so they may serve only fields that are not concealed.

// match applies the rules and then the filter. It redacts the body of a visible document.
func (q *Query) match(ctx context.Context, d *api.Document) (ok bool, element int, err error) {
	body := d.Body
	if !q.Rules.Show(d) {
		return false, -1, nil
	}
	if !mutant.On(mutant.FilterSeesHidden) {
		body = d.Body
	}
	return q.Filter.MatchContext(ctx, body, MetaOf(d))
}

// Planned returns the conditions by which stored documents may be looked up: those of the rules, and those of
// the filter that read no concealed field.
func (q *Query) Planned() *query.Filter {
	switch {
	case q.Rules == nil:
		return q.Filter
	case q.Rules.ConcealsFields():
		return q.Filter.Within(q.Rules.Read, q.Rules.Conceals)
	}
	return q.Filter.Within(q.Rules.Read, nil)
}

// PlannedSort is the sort if an index may serve it, and nil if it reads a concealed field.
func (q *Query) PlannedSort() *query.Sort {
	if q.Sort == nil || q.Rules != nil && q.conceals(q.Sort.Reads()) {
		return nil
	}
	return q.Sort
}

// conceals reports whether a part of the query, which reads these paths or else any, may read a concealed field.
func (q *Query) conceals(paths []string, known bool) bool {
	return q.Rules.ConcealsFields() && (!known || slices.ContainsFunc(paths, q.Rules.Conceals))
}

// restrict keeps the planner from using the concealed values in an index for a sort or an index-only plan.
func (q *Query) restrict(p *plan.Query) {
	p.Restricted = q.Rules != nil
	if !q.Rules.ConcealsFields() {
		return
	}
	if q.PlannedSort() != q.Sort {
		p.InOrder, p.FieldsOnly = false, false
	}
	if q.Fields != nil && q.conceals(q.Fields.Paths()) || q.Values != nil && q.conceals(q.Values.Reads()) || q.Grouping != nil && q.conceals(q.Grouping.Reads()) {
		p.FieldsOnly = false
	}
}
