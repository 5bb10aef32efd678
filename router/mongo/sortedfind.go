package mongo

import (
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/plan"
	"github.com/impossibledb/idb/router/pipeline"
)

// sortedFind is a find with a sort. If no index has the order, the shards scan the collection for every
// page of the results. So only the first page comes from them: for the others a pipeline reads the
// documents once, at the same timestamp, and sorts them on this node, on disk if it has to.
type sortedFind struct {
	pipeline.Source // pages, then perhaps the pipeline

	c     *call
	pages *found // nil: the choice is made
	given int64
}

// sorted wraps the query of a find that has a sort, and a projection that means the same as a $project.
func (c *call) sorted(pages *found) pipeline.Source {
	if c.get("sort").Len() == 0 || c.has("allowDiskUse") && !c.flag("allowDiskUse") {
		return pages
	}
	for it := c.get("projection").Iter(); it.Next(); {
		if v := it.Value(); !isNumber(v) && v.Kind() != doc.KindBool || strings.HasSuffix(string(it.Key()), "$") {
			return pages
		}
	}
	return &sortedFind{Source: pages, c: c, pages: pages}
}

func (s *sortedFind) Next(ctx context.Context) (doc.Raw, error) {
	if s.pages == nil {
		return s.Source.Next(ctx)
	}
	if it := s.pages.it; it.Cursor() != nil { // the first page is used up
		s.pages = nil
		if limit := s.c.number("limit"); (limit == 0 || limit > 2*s.given) && s.sortsAtShards(ctx) {
			if d, err := s.sortHere(ctx, it.Timestamp()); d != nil || err != nil {
				return d, err
			}
		}
		return s.Source.Next(ctx)
	}
	d, err := s.pages.Next(ctx)
	var refusal *client.Error
	if s.given == 0 && errors.As(err, &refusal) && refusal.Code == api.CodeQueryTooLarge {
		s.pages = nil
		return s.sortHere(ctx, s.c.at)
	}
	s.given++
	return d, err
}

// sortsAtShards reports whether the plan has a sort, which an index would have saved.
func (s *sortedFind) sortsAtShards(ctx context.Context) bool {
	var uses []client.IndexUse
	it, err := s.c.finding(ctx, client.ExplainTo(&uses), client.PlanOnly())
	if err != nil {
		return false // the next page reports what is wrong
	}
	for it.Next(ctx) {
	}
	return slices.ContainsFunc(uses, func(u client.IndexUse) bool {
		return len(u.Steps) > 0 && strings.HasSuffix(u.Steps[0].What, plan.AndSort)
	})
}

// sortHere returns the first document of the pipeline, which becomes the source unless it has none.
func (s *sortedFind) sortHere(ctx context.Context, at client.Timestamp) (doc.Raw, error) {
	c := *s.c
	c.at = at
	coll, filter, _, err := c.asked(ctx)
	if err != nil {
		return nil, err
	}
	// The shards do a $sort that follows the first $match. The second one keeps it here.
	steps := []doc.Raw{stage("$match", filter), stage("$match", doc.EmptyMap()), stage("$sort", c.get("sort")), stage("$skip", c.number("skip")+s.given)}
	if limit := c.number("limit"); limit > 0 {
		steps = append(steps, stage("$limit", limit-s.given))
	}
	if fields := c.get("projection"); fields.Len() > 0 {
		steps = append(steps, stage("$project", fields))
	}
	p, err := c.parse(ctx, slices.Concat(append([]doc.Raw{doc.AppendArrayHead(nil, len(steps))}, steps...)...), coll.Name())
	if err != nil {
		return nil, err
	}
	rest := c.open(p)
	d, err := rest.Next(ctx)
	if d == nil || err != nil {
		rest.Close()
		return nil, err
	}
	s.Source.Close()
	s.Source = rest
	return d, nil
}
