package scan

import (
	"cmp"
	"context"
	"slices"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/fsm/access"
	"github.com/impossibledb/idb/fsm/index"
	"github.com/impossibledb/idb/fsm/plan"
	"github.com/impossibledb/idb/fsm/query"
)

// Ranked finds under access rules. Neither the results nor their scores may depend on hidden data.

// searchesIndex reports whether a ranked find may read its index as it does without rules. Term statistics depend
// on hidden documents, and the terms of a text on hidden fields. A vector is compared only with those that match the filter.
func (q *Request) searchesIndex(x *plan.Index) bool {
	_, counts := q.Rank.Ranker.(Counter)
	switch {
	case q.Rules == nil:
		return true
	case counts:
		return false
	case q.Rank.Kind().Limit != nil:
		return q.Rules.IndexedSearch && !readsConcealed(q.Rules, x.Spec().Options)
	case q.Rank.Name == GeoNear && !x.Partial():
		return !slices.ContainsFunc(x.Spec().Fields, func(f api.IndexField) bool { return q.Rules.Conceals(f.Path) })
	}
	return !q.Rules.ConcealsFields()
}

// readsConcealed reports whether the definition of a vector index names a concealed field.
func readsConcealed(rules *access.Rules, options doc.Raw) bool {
	fields, _ := doc.Field(options, "fields")
	for it := fields.Iter(); it.Next(); {
		path, _ := doc.Field(it.Value(), "path")
		if name, _ := path.Str(); rules.Conceals(name) {
			return true
		}
	}
	return false
}

// Under Rules.IndexedSearch, the statistics of a Counter are those of the visible documents that have a term of the
// query. The index finds these documents, and so does a scan of the visible ones, with the same result.

// CountDocument returns what a visible document adds to the statistics.
func (q *Query) CountDocument(counter Counter, d *api.Document) (Statistics, error) {
	counts, err := counter.CountDocument(d)
	if q.Rules != nil && q.Rules.IndexedSearch && len(counter.Terms(counts)) == 0 {
		return nil, err
	}
	return counts, err
}

// searchVisible executes a Counter's search by its index. It returns nil if the visible documents are fewer than the
// entries of its terms, or if the index lacks their terms, as it does those of masked values.
func searchVisible(ctx context.Context, s *Search, counter Counter) (*Result, error) {
	x, q := s.x, s.x.q
	resumesScan := q.Inside != "" || q.After != "" && (q.Rank.Counting || q.Rank.InOrder)
	if !q.Rules.IndexedSearch || len(q.Rules.Masked) > 0 || q.Access.PlanOnly || resumesScan {
		return nil, nil
	}
	stored, err := counter.Count(ctx, s)
	if err != nil {
		return nil, err
	}
	terms, entries := counter.Terms(stored), int64(0)
	for _, term := range terms {
		entries += stored[term]
	}
	scan := newVisibleScan(q, x.storage, nil)
	if err := scan.choosePlan(); err != nil {
		return nil, err
	}
	visible := float64(s.Documents)
	if len(scan.Scans) > 0 || scan.IDs > 0 {
		visible = max(scan.Cost.Keys, scan.Cost.Docs, float64(scan.IDs))
	}
	if float64(entries) > visible {
		return nil, nil
	}
	s.Unscored = q.Rules.ConcealsFields()
	switch {
	case q.Rank.Counting:
		err = s.countVisible(counter, terms)
	case q.Rank.InOrder:
		err = s.inRankOrder(ctx)
	default:
		err = s.inIDOrder(ctx)
	}
	if err = cmp.Or(x.err, err, ctx.Err()); err != nil {
		return nil, err
	}
	s.report()
	return x.out, nil
}

// countVisible sums the statistics of the visible documents that have one of some terms.
func (s *Search) countVisible(counter Counter, terms []string) error {
	x, sums := s.x, Statistics{}
	seen := map[string]bool{}
	for _, term := range terms {
		var hits []Hit
		err := s.Entries(index.PointOf([]byte(term)), false, func(e fsm.IndexEntry) bool {
			if id := e.ID(); !seen[id] {
				seen[id] = true
				hits = append(hits, Hit{Partition: e.Partition, ID: id})
			}
			return true
		})
		if err == nil && x.q.Optimistic && uint64(len(seen)) > x.maxExamined() {
			err = fsm.ErrReadTooLarge
		}
		for i := 0; i < len(hits) && err == nil && x.err == nil; i++ {
			if d, ok := s.fetch(&hits[i]); ok && x.q.Rules.Show(&d) {
				err = tally{&x.q.Query, counter, sums}.add(&d)
			}
		}
		if err = cmp.Or(err, x.err); err != nil {
			return err
		}
	}
	x.out.Partial = append(x.out.Partial, sums.encode())
	return nil
}

// newVisibleScan returns an execution that reads the visible documents. It adds their statistics to sums, if the
// request is the pass of a Counter.
func newVisibleScan(ranked *Request, storage Storage, sums Statistics) *execution {
	q := *ranked
	q.Access.Hint, q.Access.Unordered = "", true
	x := newExecution(&q, storage)
	if counter, counts := q.Rank.Ranker.(Counter); counts && q.Rank.Counting {
		q.Filter = everyDocument
		x.filter, x.chain = q.Planned(), &filter{&q, tally{&q.Query, counter, sums}}
	}
	return x
}

// rankVisible executes a ranked find as an ordinary one: it scores or counts every visible document, as if
// it were a transaction's own write.
func rankVisible(ctx context.Context, ranked *Request, storage Storage) (*Result, error) {
	sums := Statistics{}
	res, err := newVisibleScan(ranked, storage, sums).execute(ctx)
	if _, counts := ranked.Rank.Ranker.(Counter); err == nil && counts && ranked.Rank.Counting {
		res.Partial = append(res.Partial, sums.encode())
	}
	return res, err
}

var everyDocument, _ = query.ParseFilter(nil, query.Options{})

// tally sums the statistics of documents.
type tally struct {
	query   *Query
	counter Counter
	sums    Statistics
}

func (o tally) push(_ context.Context, r *row) error { return o.add(&r.Document) }

func (o tally) add(d *api.Document) error {
	counts, err := o.query.CountDocument(o.counter, d)
	if err != nil {
		return api.Refuse(api.CodeBadQuery, "%v", err)
	}
	for name, n := range counts {
		o.sums[name] += n
	}
	return nil
}
