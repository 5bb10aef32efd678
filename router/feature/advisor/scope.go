package advisor

import (
	"context"
	"math"
	"slices"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm/index"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router/engine/shapes"
)

// A global index saves a query the groups that have none of its documents. In return, each change of an entry
// is a transaction with another group.

// Costs in microseconds, of all nodes together.
const (
	remoteCost      = 200 // to read and validate in a group of which the gateway has no replica
	globalEntryCost = 600 // to change an entry
	globalBuildCost = 60  // to build one
)

// scopeChange is an index that should become global or local.
type scopeChange struct {
	evidence
	global bool
}

func (c *scopeChange) describe() api.IndexReport {
	if c.global {
		return c.report("global", "its queries would read fewer shard groups, which outweighs the cost in writes")
	}
	return c.report("local", "its global entries cost writes more than they save queries")
}

// scopeCandidates returns the indexes that could become global or local, and that queries have used.
func (w *workload) scopeCandidates() (all []*placement.Index) {
	for i := range w.coll.Indexes {
		x := &w.coll.Indexes[i]
		global := x.Spec
		global.Global = true
		if _, err := index.New(&global); err != nil || !x.Usable() || len(x.Building)+len(x.Unheard) > 0 {
			continue
		}
		if x.Spec.Global || slices.ContainsFunc(w.queries, func(q *query) bool { return w.groupsSaved(q, x) > 0 }) {
			all = append(all, x)
		}
	}
	return all
}

// groupsSaved estimates how many fewer groups a query reads if an index is global.
func (w *workload) groupsSaved(q *query, x *placement.Index) float64 {
	namesValue := func(p shapes.Pattern) bool { return slices.Contains(p.Equal, x.Spec.Fields[0].Path) }
	if !w.targets || !q.uses(x.Spec.Name) || len(q.patterns) != 1 || !namesValue(q.patterns[0]) {
		return 0
	}
	groups := float64(w.groups)
	withoutDocuments := groups * math.Pow(1-1/groups, q.rows)
	return max(0, withoutDocuments-1) // the entries are in one more group
}

// scopeChanges returns the candidates that are clearly better as the other kind.
func (w *workload) scopeChanges(p *profile) (all []scopeChange) {
	groupCost := seekCost + remoteCost*max(0, 1-p.replicas/float64(w.nodes))
	for _, x := range w.scopeCandidates() {
		c := scopeChange{evidence{spec: x.Spec, cost: p.costOf(&x.Spec)}, !x.Spec.Global}
		c.cost.micros = c.cost.entries * globalEntryCost
		var calls uint64
		for _, q := range w.queries {
			if saved := w.groupsSaved(q, x); saved > 0 {
				without := q.micros + groupCost*float64(w.groups)
				c.effects = append(c.effects, effect{query: q, without: without, with: without - groupCost*saved, share: 1})
				calls += q.calls
			}
		}
		paysBack := c.net()*payback.Seconds() > p.docs*globalBuildCost
		gains := calls >= minCalls && c.helps() && c.gain() > margin*c.cost.micros && paysBack
		loses := len(w.missing) == 0 && w.targets && c.net() < 0
		if c.global && gains || !c.global && loses {
			all = append(all, c)
		}
	}
	return all
}

// changeScope makes one automatic index global or local. Each change lengthens the pause before the next.
func (t *round) changeScope(ctx context.Context) error {
	for _, c := range t.scopeChanges(t.profiled) {
		e := t.record.find(c.spec.Name)
		if e == nil || e.Phase != active || t.indexOf(e) == nil || t.now.Before(e.ScopeFixed) {
			continue
		}
		e.Spec.Global = c.global
		e.ScopeFixed = t.now.Add(time.Duration(e.patience() * float64(pause)))
		if !c.global {
			e.Strikes++
		}
		return done(t.decide(ctx, e, active, c.describe()))
	}
	return nil
}
