package exec

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/index"
	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/fsm/plan"
	"github.com/impossibledb/idb/fsm/query"
	"github.com/impossibledb/idb/fsm/scan"
	_ "github.com/impossibledb/idb/fsm/search" // registers $text and $search
	_ "github.com/impossibledb/idb/fsm/vector" // registers its kind
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
)

// A ranked find reads one index, whose kind finds and scores the documents (scan.RankKind). The request
// names the kind, or the filter implies it. In rank order it is a sorted find whose key is the score.

// parseRank sets the query's Rank, if it has one, and checks the $meta values that it reads.
func (f *findExecution) parseRank(o query.Options) *api.Error {
	q := f.want
	name, spec := scan.RankInFilter(f.query.Filter)
	if len(q.Rank) > 0 {
		it := doc.Raw(q.Rank).Iter()
		if doc.Raw(q.Rank).Kind() != doc.KindMap || !it.Next() || it.Left() > 0 || scan.RankKindOf(string(it.Key())) == nil {
			return f.rankError(errors.New(`the search is a document with one field, such as "$vectorSearch", that this server supports`))
		}
		if name != "" {
			return f.rankError(errors.New(string(it.Key()) + " cannot be combined with " + name + " in the filter"))
		}
		name, spec = string(it.Key()), it.Value()
	}
	var available []string
	kind := scan.RankKindOf(name)
	if kind != nil {
		available = kind.MetaNames()
	}
	for _, part := range [][]byte{q.Sort, q.Fields} {
		if err := query.CheckMeta(part, available); err != nil {
			return f.rankError(err)
		}
	}
	if f.query.Rank = nil; kind == nil {
		return nil
	}
	rank := &scan.Rank{Name: name, Spec: spec}
	f.query.Rank, f.named, f.ids = rank, nil, nil
	switch by := f.query.Sort; {
	case by != nil:
		rank.InOrder = !kind.Ascending && (by.ByMeta() == kind.ScoreName || by.ByMeta() == "score")
	case q.After != "" || len(q.Cursor) > 0 && len(f.past.Key) == 0: // the first page was in ID order
	case kind.Ordered && !q.ByID && (q.Want == api.WantDocuments || q.Want == api.WantChanged):
		rank.InOrder = true
		f.query.Sort, _ = query.ParseSort(byScore, o)
	}
	return nil
}

// byScore stands for the sort of a find in rank order.
var byScore, _ = doc.FromJSON([]byte(`{"score": {"$meta": "score"}}`))

// chooseRankIndex selects the index of a ranked find.
func (f *findExecution) chooseRankIndex(ctx context.Context) *api.Error {
	rank := f.query.Rank
	if rank == nil {
		return nil
	}
	choose := func(c *placement.Collection) (*placement.Index, error) {
		indexes := slices.DeleteFunc(slices.Clone(c.Indexes), func(x placement.Index) bool {
			return x.Dropped || f.want.Hint != "" && f.want.Hint != x.Spec.Name || !f.hasAllMatches(&x.Spec)
		})
		if prefer := rank.Kind().Prefer; prefer != nil && len(indexes) > 1 {
			prefer(indexes, f.query.Filter)
		}
		return rank.Kind().Choose(rank.Spec, indexes, f.query.Filter.Options())
	}
	var err error
	if f.rankIndex, err = choose(f.coll); err != nil {
		return f.rankError(err)
	}
	if f.rankIndex != nil {
		return f.checkRankLimit()
	}
	// The result is empty only if the current catalog has no such index either.
	now, err := f.r.Opts.Placement.Refresh(ctx)
	if err != nil {
		return f.r.ToReadError(err, router.Subject{Collection: f.want.Collection})
	}
	if c, ok := now.Collection(f.want.Collection); ok {
		if x, err := choose(c); x != nil || err != nil {
			return f.rankError(api.Refuse(api.CodeIndexNotFound, "the index of the search has just changed (retry)"))
		}
	}
	f.groups, f.own = nil, nil
	return nil
}

// checkRankLimit rejects a find that wants more than a kind with a limit finds.
func (f *findExecution) checkRankLimit() *api.Error {
	q, rank := f.want, f.query.Rank
	if rank.Kind().Limit == nil {
		return nil
	}
	if most := rank.Kind().Limit(rank.Spec); most > 0 && (!rank.InOrder || q.Limit == 0 || q.Limit > most || q.Skip > most-q.Limit) {
		return f.rankError(fmt.Errorf("%s finds its best %d documents, so the query has no sort, and a skip and a limit of at most that many together", rank.Name, most))
	}
	return nil
}

// hasAllMatches reports whether an index has every document that the filter matches. A partial one may not.
func (f *findExecution) hasAllMatches(spec *api.IndexSpec) bool {
	if len(spec.Partial) == 0 {
		return true
	}
	x, err := index.New(spec)
	return err == nil && plan.Complete(x, f.query.Planned())
}

// checkLevel rejects a search or a geospatial query while nodes may not know its operators.
func (f *findExecution) checkLevel() *api.Error {
	what := "geospatial"
	switch rank := f.query.Rank; {
	case f.view.Level >= placement.Level4, rank == nil && !f.query.Filter.Geospatial():
		return nil
	case rank != nil && rank.Name != scan.GeoNear:
		what = rank.Name
	}
	return api.Refuse(api.CodeUnsupported, "%s: %s queries need cluster level 4 (upgrade all nodes, then run idb cluster finalize)", f.want.Collection, what)
}

// openRank prepares the Ranker. If it needs statistics of all groups, that takes a pass of its own.
func (f *findExecution) openRank(ctx context.Context) error {
	rank := f.query.Rank
	if rank == nil || f.rankIndex == nil {
		return nil
	}
	x, err := index.New(&f.rankIndex.Spec)
	if err != nil {
		return err
	}
	rank.Index, rank.Stats = uint32(f.rankIndex.ID), nil
	if rank.Ranker, err = rank.Kind().New(rank.Spec, x, nil, f.query.Filter.Options()); err != nil {
		return f.rankError(err)
	}
	counter, ok := rank.Ranker.(scan.Counter)
	if !ok {
		return nil
	}
	if f.optimistic != nil { // only leaders remember the statistics of frequent terms
		f.optimistic.atLeaders = true
	}
	counting, all := *rank, scan.Accumulator{}
	counting.Counting, counting.InOrder = true, false
	pass := scan.Query{Filter: f.query.Filter, Rank: &counting, Rules: f.query.Rules}
	if mutant.On(mutant.ScoresSeeHidden) {
		pass.Rules = nil
	}
	if err := f.gather(ctx, scan.Request{Query: pass}, &all); err != nil {
		return err
	}
	rank.Stats = scan.Statistics{}
	for _, part := range all.Partial {
		if err := rank.Stats.Add(part); err != nil {
			return err
		}
	}
	if err := f.countOwn(ctx, counter, rank.Stats); err != nil {
		return err
	}
	if rank.Ranker, err = rank.Kind().New(rank.Spec, x, rank.Stats, f.query.Filter.Options()); err != nil {
		return f.rankError(err)
	}
	return nil
}

func (f *findExecution) rankError(err error) *api.Error {
	subj := router.Subject{Collection: f.want.Collection}
	if known, ok := errors.AsType[*api.Error](err); ok {
		e := *known
		e.Message = subj.String() + ": " + e.Message
		return &e
	}
	e := api.Refuse(api.CodeBadQuery, "%s: %v", subj, err)
	e.Mongo = MongoCode(err)
	return e
}
