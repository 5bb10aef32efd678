package scan

import (
	"context"
	"slices"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/fsm/plan"
	"github.com/impossibledb/idb/fsm/query"
)

// Under access rules, Query.match is the first thing that happens to a document, so no other operator sees
// hidden data. Indexes and columns have the stored values, and may answer only for fields that are not concealed.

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

// conceals reports whether a part of the query, which reads these paths or else any, may read a concealed field.
func (q *Query) conceals(paths []string, known bool) bool {
	return q.Rules.ConcealsFields() && (!known || slices.ContainsFunc(paths, q.Rules.Conceals))
}

// restrict keeps the planner from ordering or answering by the concealed values in an index.
func (q *Query) restrict(p *plan.Question) {
	if !q.Rules.ConcealsFields() {
		return
	}
	if q.Sort != nil && q.conceals(q.Sort.Reads()) {
		p.InOrder, p.Bare = false, false
	}
	if q.Fields != nil && q.conceals(q.Fields.Paths()) || q.Values != nil && q.conceals(q.Values.Reads()) || q.Grouping != nil && q.conceals(q.Grouping.Reads()) {
		p.Bare = false
	}
}

// searchesIndex reports whether a ranked find may read its index. Term statistics and the candidates of an
// approximate search depend on hidden documents, and the terms of a text on hidden fields.
func (q *Request) searchesIndex(x *plan.Index) bool {
	_, counts := q.Rank.Ranker.(Counter)
	switch {
	case q.Rules == nil:
		return true
	case counts || q.Rank.Kind().Limit != nil:
		return false
	case q.Rank.Name == GeoNear && !x.Partial():
		return !slices.ContainsFunc(x.Spec().Fields, func(f api.IndexField) bool { return q.Rules.Conceals(f.Path) })
	}
	return !q.Rules.ConcealsFields()
}

// rankVisible executes a ranked find as an ordinary one: it scores or counts every visible document, as if
// it were a transaction's own write.
func rankVisible(ctx context.Context, ranked *Request, storage Storage) (*Result, error) {
	q := *ranked
	q.Access.Hint, q.Access.Unordered = "", true
	x := newExecution(&q, storage)
	counter, counts := q.Rank.Ranker.(Counter)
	var stats Statistics
	if counts && q.Rank.Counting {
		q.Filter, stats = everyDocument, Statistics{}
		x.filter, x.chain = q.Planned(), &filter{&q, tally{counter, stats}}
	}
	res, err := x.execute(ctx)
	if err == nil && stats != nil {
		res.Partial = append(res.Partial, stats.encode())
	}
	return res, err
}

var everyDocument, _ = query.ParseFilter(nil, query.Options{})

// tally sums the statistics of documents.
type tally struct {
	counter Counter
	sums    Statistics
}

func (o tally) push(_ context.Context, r *row) error {
	counts, err := o.counter.CountDocument(&r.Document)
	if err != nil {
		return api.Refuse(api.CodeBadQuery, "%v", err)
	}
	for name, n := range counts {
		o.sums[name] += n
	}
	return nil
}
