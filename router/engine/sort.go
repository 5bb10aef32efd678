package engine

import (
	"bytes"
	"context"
	"slices"
	"strings"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/plan"
	"github.com/impossibledb/idb/fsm/query"
	"github.com/impossibledb/idb/router/engine/exec"
	"github.com/impossibledb/idb/router/engine/pipeline"
)

// sortedFind is a find with a sort. If no index has the order, the shards scan the collection for every
// page of the results. So at most the first page comes from them, and they stop as soon as they have found
// more. A pipeline then reads the documents once and sorts them on this node, on disk if it has to.
type sortedFind struct {
	pipeline.Source // the scan, then perhaps the pipeline

	cursor   *Cursor
	scan     *pipeline.Scan // nil once the choice is made
	returned uint64
}

// sorted wraps the scan of a find that has a sort, and a projection that means the same as a $project.
func (c *Cursor) sorted(scan *pipeline.Scan) pipeline.Source {
	q := &c.query
	if _, natural := doc.Field(q.Sort, api.Natural); natural || len(q.Sort) == 0 || len(q.Rank) > 0 || q.NoDisk || q.Explain || q.Prefix != "" || c.snapshot.InTransaction {
		return scan
	}
	if query.MayBeRandom(q.Filter) { // a second read would find other documents
		return scan
	}
	if bytes.Contains(q.Filter, []byte("$near")) || bytes.Contains(q.Filter, []byte("$geoNear")) { // a $match cannot have it
		return scan
	}
	for it := doc.Raw(q.Fields).Iter(); it.Next(); {
		if kind := it.Value().Kind(); !slices.Contains(plainProjection, kind) || strings.HasSuffix(string(it.Key()), "$") {
			return scan
		}
	}
	return &sortedFind{Source: scan, cursor: c, scan: scan}
}

var plainProjection = []doc.Kind{doc.KindBool, doc.KindInt, doc.KindFloat, doc.KindDecimal}

func (s *sortedFind) Next(ctx context.Context) (doc.Raw, error) {
	if s.scan != nil && s.scan.NeedsPage() {
		s.scan = nil
		if limit := s.cursor.query.Limit; (limit == 0 || limit > 2*s.returned) && s.sortsAtShards(ctx) {
			return s.sortHere(ctx)
		}
	}
	first := ctx
	if s.scan != nil && s.returned == 0 {
		first = exec.SortsItself(ctx)
	}
	d, err := s.Source.Next(first)
	if s.scan != nil && s.returned == 0 && pipeline.TooLarge(err) {
		return s.sortHere(ctx)
	}
	s.returned++
	return d, err
}

// sortsAtShards reports whether the plan has a sort, which an index would have saved.
func (s *sortedFind) sortsAtShards(ctx context.Context) bool {
	plans, _ := s.cursor.snapshot.Plan(ctx, s.cursor.query.FindRequest) // the next page reports an error
	return slices.ContainsFunc(plans, func(u api.IndexUse) bool {
		return len(u.Steps) > 0 && strings.HasSuffix(u.Steps[0].What, plan.AndSort)
	})
}

// sortHere replaces the scan by the pipeline, and returns its first document.
func (s *sortedFind) sortHere(ctx context.Context) (doc.Raw, error) {
	c := s.cursor
	rest := c.query.FindRequest
	if rest.Skip += s.returned; rest.Limit > 0 {
		rest.Limit -= s.returned
	}
	env := c.env(ctx, rest.Foreign, nil)
	// The shards do a $sort that follows the first $match. A $skip between them keeps it here.
	stages := slices.Insert(stagesOf(&rest), 1, pipeline.Stage("$skip", doc.AppendInt(nil, 0)))
	if _, isIndex := doc.Field(rest.Sort, query.IndexOrder); isIndex { // no stage can have this sort
		env.Order, env.SortsHere = rest.Sort, true
		rest.Sort = nil
		stages = stagesOf(&rest)
	}
	p, err := pipeline.Parse(pipeline.Array(stages), env, rest.Collection)
	if err != nil {
		return nil, err
	}
	s.Source.Close()
	s.Source, s.scan = p.Open(), nil
	return s.Source.Next(ctx)
}
