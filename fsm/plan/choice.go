package plan

import (
	"bytes"
	"cmp"
	"fmt"
	"slices"

	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/query"
)

// Choice applies the feedback in a Cache to one execution, and records that execution as new feedback.
//
// The problem: estimates assume independent predicates and evenly spread matches. Where that is wrong, the static
// plan (the one with the lowest estimate) is wasteful in every execution, and new statistics do not correct it. So
// the planner measures the chosen plan, occasionally runs a challenger with a cost limit, and promotes a challenger
// that wins several trials in a row. Policy has the thresholds.
//
// After Begin, the executor calls the methods in this order, and may omit any step:
//
//	Plan               the cheapest plan by corrected costs
//	Probe, Probed      a plan to run first, with a cost limit
//	RecordExecution    the actual cost of the chosen plan
//	Challenger, Tried  a plan to run afterwards, with a cost limit, only to compare the costs
//	Explain
//
// Invariants:
//   - Plan replaces the static plan only with one that has won its trials.
//   - A query takes no feedback if the plan could change its outcome: its filter may fail (mayFail), or its result
//     depends on the order of the documents (dependsOnOrder).
//   - All costs are those of one shard group, and come from counts of rows, never from a clock.
type Choice struct {
	table   *feedbackTable
	key     feedbackKey
	q       Query
	indexes []Index

	feedback *feedback // nil: these queries have not been wasteful
	chosen   candidate
	other    *candidate // the probe or the challenger
	cost     Cost       // of the execution

	// Computed on first use.
	planner    *planner
	candidates []candidate
}

// candidate is a plan that a Choice may take.
type candidate struct {
	Plan
	id planID
}

// planID identifies a plan among those of a shape, regardless of the query's values. It is 0 for a collection scan.
type planID uint64

func (p *Plan) identify() (id planID) {
	const prime = 1099511628211
	scans := make([]planID, 0, fewBranches)
	for i := range p.Scans {
		bound := planID(p.Scans[i].Bound)
		if p.Scans[i].Inner != nil {
			bound = 0xff
		}
		scans = append(scans, planID(p.Scans[i].Index.Number)<<8|bound)
	}
	slices.Sort(scans)
	for _, w := range slices.Compact(scans) {
		id = (id ^ w) * prime
	}
	for _, flag := range []bool{p.Intersect, p.Ordered, len(p.Scans) > 1} {
		if id *= 2; flag {
			id++
		}
	}
	return id
}

// Begin prepares the Choice for a query, given its static plan. shape is a hash of the query's shape and of the
// usable indexes. Begin reports whether the query may use feedback.
func (c *Choice) Begin(cache *Cache, shape uint64, q *Query, indexes []Index, static *Plan) bool {
	if Learning.Frequent == 0 || static.IDs > 0 || len(indexes) == 0 {
		return false
	}
	c.table, c.key, c.q, c.indexes, c.chosen.Plan = &cache.feedback, feedbackKey{shape, static.class}, *q, indexes, *static
	c.table.mu.Lock()
	c.feedback = c.table.findLocked(c.key)
	c.table.mu.Unlock()
	return c.feedback == nil || c.admit()
}

// admit completes Begin, and reports whether the query may have feedback. Most queries never get here.
func (c *Choice) admit() bool {
	c.chosen.id = c.chosen.identify()
	filter := c.q.Filter.Raw()
	return len(filter) <= maxFilter && !mayFail(filter) && !c.q.dependsOnOrder(&c.chosen.Plan)
}

// HasFeedback reports whether queries like this one have been wasteful. If not, only a costly execution needs to call
// RecordExecution.
func (c *Choice) HasFeedback() bool { return c.feedback != nil }

// mayFail reports whether a filter may have an operator whose evaluation can fail. Whether it does depends on which
// documents the plan examines.
func mayFail(filter []byte) bool {
	return bytes.Contains(filter, []byte("$expr")) || bytes.Contains(filter, []byte("$jsonSchema"))
}

// dependsOnOrder reports whether a plan passes documents to a $group in an order of its own. That order
// decides how floating-point sums are rounded, and which of several equal keys names a group.
func (q *Query) dependsOnOrder(p *Plan) bool {
	return q.Group != nil && q.Group.AnyOrder() && (len(p.Scans) == 0 || p.Cover != nil)
}

// plans returns the query's plans with the lowest estimates.
func (c *Choice) plans() []candidate {
	if c.planner != nil {
		return c.candidates
	}
	q := c.q
	q.Explain = true
	c.planner = enumerate(&q, c.indexes, nil)
	for _, p := range c.planner.plans {
		if q.dependsOnOrder(&p) || q.Narrow && len(p.Scans) == 0 {
			continue // after a collection scan, a transaction would depend on the whole collection
		}
		// The estimate of a scan that stops early is not trusted here.
		p.MaxEntries = max(p.MaxEntries, p.abandonAfter(c.planner.docs*(nextCost+matchCost)))
		c.candidates = append(c.candidates, candidate{p, p.identify()})
	}
	slices.SortStableFunc(c.candidates, func(a, b candidate) int { return cmp.Compare(a.Cost.Micros, b.Cost.Micros) })
	c.candidates = c.candidates[:min(len(c.candidates), maxChallengers)]
	return c.candidates
}

// find returns the candidate with an ID, or nil.
func (c *Choice) find(id planID) *candidate {
	plans := c.plans()
	if i := slices.IndexFunc(plans, func(p candidate) bool { return p.id == id }); i >= 0 {
		return &plans[i]
	}
	return nil
}

// consult runs fn under the lock if there is feedback, and returns its result. fn must not compute plans.
func (c *Choice) consult(fn func(l *feedback) bool) bool {
	if c.feedback == nil {
		return false
	}
	c.table.mu.Lock()
	defer c.table.mu.Unlock()
	return fn(c.feedback)
}

// Plan returns a proven plan whose corrected cost is below that of the static one, or nil.
func (c *Choice) Plan() *Plan {
	if !c.consult(func(l *feedback) bool { return l.proven }) {
		return nil
	}
	plans, static := c.plans(), c.chosen.id
	replaced := c.consult(func(l *feedback) bool {
		for i := range plans {
			if p := &plans[i]; l.known(p.id).proven && p.id != c.chosen.id && l.cost(p).Micros < l.cost(&c.chosen).Micros {
				c.chosen = *p
			}
		}
		return c.chosen.id != static
	})
	if !replaced {
		return nil
	}
	return &c.chosen.Plan
}

// Follow is Plan for a shard group that repeats its part of another execution. It returns that execution's plan, or
// nil if feedback did not affect it.
func (c *Choice) Follow(other *Choice) *Plan {
	c.table, c.feedback, c.chosen.id = other.table, other.feedback, c.chosen.identify()
	if !c.consult(func(l *feedback) bool { return l.proven || l.credit > 0 }) {
		return nil
	}
	p := c.find(other.chosen.id)
	if p == nil {
		return nil
	}
	c.chosen = *p
	return &c.chosen.Plan
}

// Probe returns a plan that is likely to finish within the limit, or nil.
func (c *Choice) Probe() (p *Plan, limit float64) {
	var id planID
	due := c.consult(func(l *feedback) bool {
		id, limit = l.probe, probeShare*l.cost(&c.chosen).Micros
		return l.credit > 0 && id != c.chosen.id
	})
	if !due {
		return nil, 0
	}
	if c.other = c.find(id); c.other == nil {
		return nil, 0
	}
	return &c.other.Plan, limit
}

// Probed records whether the probe has finished within its limit. If so, it is the chosen plan.
func (c *Choice) Probed(finished bool) {
	c.table.mu.Lock()
	defer c.table.mu.Unlock()
	if !finished {
		c.feedback.credit--
		return
	}
	c.chosen, c.feedback.credit = *c.other, min(c.feedback.credit+probeSaving, maxCredit)
}

// RecordExecution records the cost of the chosen plan, and reports whether a trial is due. results is the number of
// documents that the execution returned or aggregated, and groups the number of shard groups that took part.
func (c *Choice) RecordExecution(cost Cost, results, groups float64) (trial bool) {
	wasteful := cost.Micros > Learning.Waste*(searchCost+results*(entryCost+lookupCost+matchCost))
	costly := cost.Micros*groups >= Learning.Costly
	if c.feedback == nil && !(wasteful && costly && c.admit()) {
		return false
	}
	c.table.mu.Lock()
	defer c.table.mu.Unlock()
	l := c.table.findLocked(c.key)
	if l == nil {
		l = &feedback{recent: cost.Micros, usual: cost.Micros}
		c.table.addLocked(c.key, l)
	}
	c.feedback, c.cost = l, cost
	l.observe(&c.chosen, cost)
	if !wasteful || !costly && !l.proven { // a plan that has made the query cheap may still not be the best
		return false
	}
	if l.wasteful++; l.wasteful < max(Learning.Frequent, l.nextTrial) {
		return false
	}
	l.nextTrial = l.wasteful + Learning.Spacing
	return true
}

// Challenger returns the plan for a trial, and the cost at which it loses. It returns nil if no plan is due and can
// win. stopsEarly is set if there may be more matches than the query needs.
func (c *Choice) Challenger(stopsEarly bool) (p *Plan, limit float64) {
	plans, limit := c.plans(), Learning.Margin*c.cost.Micros
	c.table.mu.Lock()
	defer c.table.mu.Unlock()
	l := c.feedback
	c.other = nil
	for i := range plans {
		p := &plans[i]
		if p.id == c.chosen.id || l.known(p.id).due > l.wasteful || c.planner.minCost(&p.Plan, stopsEarly) >= limit {
			continue
		}
		if c.other == nil || l.cost(p).Micros < l.cost(c.other).Micros {
			c.other = p
		}
	}
	if c.other == nil {
		l.nextTrial = l.wasteful + Learning.Retry
		return nil, 0
	}
	c.table.trials++
	return &c.other.Plan, limit
}

// minCost returns what a plan costs even if its predicates are correlated in its favor.
func (r *planner) minCost(p *Plan, stopsEarly bool) (micros float64) {
	if len(p.Scans) == 0 {
		if byID, _ := SortsByID(r.Sort); stopsEarly && r.First > 0 && (r.Sort == nil || byID) {
			return 0
		}
		return r.docs * (nextCost + matchCost)
	}
	for i := range p.Scans {
		micros += p.Scans[i].seeks() * searchCost
		if !p.Ordered || !stopsEarly {
			micros += p.Scans[i].Rows * entryCost
		}
	}
	return micros
}

// SortsByID reports whether a sort begins with _id, and whether it descends.
func SortsByID(s *query.Sort) (ok, reverse bool) {
	if s == nil || s.Natural() != 0 {
		return false, false
	}
	by, ok := s.Fields()
	return ok && by[0].Path == doc.FieldID, ok && by[0].Down
}

// Tried records the result of the challenger's trial. cost is used only if it has won.
func (c *Choice) Tried(cost Cost, won bool) {
	c.table.mu.Lock()
	defer c.table.mu.Unlock()
	if !won {
		c.feedback.lose(c.other.id)
	} else if c.feedback.win(c.other, &c.chosen, cost, c.cost) {
		c.table.promotions++
	}
}

// Explain gives the executed plan its corrected estimates, and adds the feedback on the rejected plans to their
// reasons. Only those texts have figures, because a user who may read only part of the collection does not receive
// them.
func (c *Choice) Explain(p *Plan) {
	if !c.consult(func(l *feedback) bool { return l.wasteful >= Learning.Frequent }) {
		return
	}
	c.plans()
	c.table.mu.Lock()
	defer c.table.mu.Unlock()
	r, l := *c.planner, c.feedback
	r.best, r.plans = c.chosen.Plan, slices.Clone(r.plans)
	if l.credit <= 0 || l.probe != c.chosen.id { // a probe's record has only its expensive executions
		r.best.Cost = l.cost(&c.chosen)
	}
	for i := range r.plans {
		o := candidate{r.plans[i], r.plans[i].identify()}
		if o.id == c.chosen.id && o.Cost == c.chosen.Cost {
			r.plans[i] = r.best
			continue
		}
		r.plans[i].Cost, r.plans[i].why = l.cost(&o), l.why(&o, r.best.Cost.Micros)
	}
	p.Cost, p.Rejected = r.best.Cost, r.rejected()
}

// why describes the feedback on a plan that lost to one with the cost best. It is empty if there is only an estimate.
func (l *feedback) why(p *candidate, best float64) (text string) {
	r, cost := l.known(p.id), l.cost(p)
	switch {
	case r.wins > 0:
		text = fmt.Sprintf("learned: it has won %d of the %d trials that it needs", r.wins, Learning.Wins)
	case r.observed.Micros > 0:
		text = fmt.Sprintf("learned: it reads %.0f index entries and %.0f documents (estimated: %.0f and %.0f)", cost.Keys, cost.Docs, p.Cost.Keys, p.Cost.Docs)
		if cost.Micros >= best {
			text += ", and costs " + times(cost.Micros/best)
		}
	case r.losses > 0:
		text = "learned: it lost its last trial"
	case cost.Micros < best:
		text = "its estimate is lower, but it has not won a trial"
	}
	if text != "" && l.credit > 0 && l.probe == p.id {
		text += "; it still runs first, up to a quarter of the chosen plan's cost"
	}
	return text
}
