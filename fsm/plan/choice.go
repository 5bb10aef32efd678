package plan

import (
	"bytes"
	"cmp"
	"fmt"
	"slices"

	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/query"
)

// Choice applies what a Cache has learned to one execution, and learns from it. All costs are those of
// one shard group. Its methods are called in this order, and each may be left out:
//
//	Plan           the cheapest plan by corrected costs
//	Probe, Probed  a plan to run first, with a limit
//	Ran            what the plan has cost
//	Rival, Tried   a plan to run afterwards, with a limit, only to compare the costs
//	Explain
type Choice struct {
	lessons *lessons
	key     lessonKey
	q       Question
	indexes []Index

	lesson *lesson // nil: these queries have not been wasteful
	chosen candidate
	other  *candidate // the probe or the rival
	cost   Cost       // of the execution

	// Computed on first use.
	reckoning  *reckoning
	candidates []candidate
}

// candidate is a plan that a Choice may take.
type candidate struct {
	Plan
	id planID
}

// planID identifies a plan among those of a shape, whatever the values are. It is 0 for a collection scan.
type planID uint64

func (p *Plan) identify() (id planID) {
	const prime = 1099511628211
	walks := make([]planID, 0, fewBranches)
	for i := range p.Walks {
		bound := planID(p.Walks[i].Bound)
		if p.Walks[i].Inner != nil {
			bound = 0xff
		}
		walks = append(walks, planID(p.Walks[i].Index.Number)<<8|bound)
	}
	slices.Sort(walks)
	for _, w := range slices.Compact(walks) {
		id = (id ^ w) * prime
	}
	for _, flag := range []bool{p.Both, p.Ordered, len(p.Walks) > 1} {
		if id *= 2; flag {
			id++
		}
	}
	return id
}

// Begin prepares a Choice for a query whose static plan, the one with the lowest estimate, is given. shape
// is a hash of the query's shape and of the usable indexes. It reports whether the query may learn.
func (c *Choice) Begin(cache *Cache, shape uint64, q *Question, indexes []Index, static *Plan) bool {
	if Learning.Frequent == 0 || static.IDs > 0 || len(indexes) == 0 {
		return false
	}
	c.lessons, c.key, c.q, c.indexes, c.chosen.Plan = &cache.lessons, lessonKey{shape, static.class}, *q, indexes, *static
	c.lessons.mu.Lock()
	c.lesson = c.lessons.findLocked(c.key)
	c.lessons.mu.Unlock()
	return c.lesson == nil || c.admit()
}

// admit completes Begin, and reports whether the query may have a lesson. Most queries never get here.
func (c *Choice) admit() bool {
	c.chosen.id = c.chosen.identify()
	filter := c.q.Filter.Raw()
	return len(filter) <= maxFilter && !mayFail(filter) && !c.q.dependsOnOrder(&c.chosen.Plan)
}

// HasLesson reports whether queries like this one have been wasteful. If not, only a costly one needs to call Ran.
func (c *Choice) HasLesson() bool { return c.lesson != nil }

// mayFail reports whether a filter may have an operator whose evaluation can be an error. The plan
// decides which documents it meets.
func mayFail(filter []byte) bool {
	return bytes.Contains(filter, []byte("$expr")) || bytes.Contains(filter, []byte("$jsonSchema"))
}

// dependsOnOrder reports whether a plan passes documents to a $group in an order of its own. That order
// decides how floating-point sums are rounded, and which of several equal keys names a group.
func (q *Question) dependsOnOrder(p *Plan) bool {
	return q.Group != nil && q.Group.AnyOrder() && (len(p.Walks) == 0 || p.Cover != nil)
}

// plans returns the query's plans with the lowest estimates.
func (c *Choice) plans() []candidate {
	if c.reckoning != nil {
		return c.candidates
	}
	q := c.q
	q.Explain = true
	c.reckoning = reckon(&q, c.indexes, nil)
	for _, p := range c.reckoning.others {
		if q.dependsOnOrder(&p) || q.Narrow && len(p.Walks) == 0 {
			continue // after a collection scan, a transaction would depend on the whole collection
		}
		// The estimate of a scan that stops early is not trusted here.
		p.Most = max(p.Most, p.entriesWorth(c.reckoning.docs*(nextCost+matchCost)))
		c.candidates = append(c.candidates, candidate{p, p.identify()})
	}
	slices.SortStableFunc(c.candidates, func(a, b candidate) int { return cmp.Compare(a.Cost.Micros, b.Cost.Micros) })
	c.candidates = c.candidates[:min(len(c.candidates), maxRivals)]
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

// consult runs fn under the lock if there is a lesson, and returns its result. fn must not compute plans.
func (c *Choice) consult(fn func(l *lesson) bool) bool {
	if c.lesson == nil {
		return false
	}
	c.lessons.mu.Lock()
	defer c.lessons.mu.Unlock()
	return fn(c.lesson)
}

// Plan returns a proven plan whose corrected cost is below that of the static one, or nil.
func (c *Choice) Plan() *Plan {
	if !c.consult(func(l *lesson) bool { return l.proven }) {
		return nil
	}
	plans, static := c.plans(), c.chosen.id
	replaced := c.consult(func(l *lesson) bool {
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

// Follow is Plan for a shard group that repeats its part of another execution. It returns that one's
// plan, or nil if nothing was learned.
func (c *Choice) Follow(other *Choice) *Plan {
	c.lessons, c.lesson, c.chosen.id = other.lessons, other.lesson, c.chosen.identify()
	if !c.consult(func(l *lesson) bool { return l.proven || l.credit > 0 }) {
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
	due := c.consult(func(l *lesson) bool {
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
	c.lessons.mu.Lock()
	defer c.lessons.mu.Unlock()
	if !finished {
		c.lesson.credit--
		return
	}
	c.chosen, c.lesson.credit = *c.other, min(c.lesson.credit+probeSaving, maxCredit)
}

// Ran records the cost of the chosen plan, and reports whether a trial is due. The execution has returned
// or aggregated so many results, and groups shard groups have taken part.
func (c *Choice) Ran(cost Cost, results, groups float64) (trial bool) {
	wasteful := cost.Micros > Learning.Waste*(searchCost+results*(entryCost+lookupCost+matchCost))
	costly := cost.Micros*groups >= Learning.Costly
	if c.lesson == nil && !(wasteful && costly && c.admit()) {
		return false
	}
	c.lessons.mu.Lock()
	defer c.lessons.mu.Unlock()
	l := c.lessons.findLocked(c.key)
	if l == nil {
		l = &lesson{recent: cost.Micros, usual: cost.Micros}
		c.lessons.addLocked(c.key, l)
	}
	c.lesson, c.cost = l, cost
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

// Rival returns the runner-up and the cost at which its trial is lost, or nil if no plan is due and can win.
// stopsEarly says that there may be more matches than the query wants.
func (c *Choice) Rival(stopsEarly bool) (p *Plan, limit float64) {
	plans, limit := c.plans(), Learning.Margin*c.cost.Micros
	c.lessons.mu.Lock()
	defer c.lessons.mu.Unlock()
	l := c.lesson
	c.other = nil
	for i := range plans {
		p := &plans[i]
		if p.id == c.chosen.id || l.known(p.id).due > l.wasteful || c.reckoning.least(&p.Plan, stopsEarly) >= limit {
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
	c.lessons.trials++
	return &c.other.Plan, limit
}

// least is what a plan costs even if its conditions are correlated in its favor.
func (r *reckoning) least(p *Plan, stopsEarly bool) (micros float64) {
	if len(p.Walks) == 0 {
		if byID, _ := SortsByID(r.Sort); stopsEarly && r.First > 0 && (r.Sort == nil || byID) {
			return 0
		}
		return r.docs * (nextCost + matchCost)
	}
	for i := range p.Walks {
		micros += p.Walks[i].seeks() * searchCost
		if !p.Ordered || !stopsEarly {
			micros += p.Walks[i].Rows * entryCost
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

// Tried records the result of the rival's trial. cost counts only if it has won.
func (c *Choice) Tried(cost Cost, won bool) {
	c.lessons.mu.Lock()
	defer c.lessons.mu.Unlock()
	if !won {
		c.lesson.lose(c.other.id)
	} else if c.lesson.win(c.other, &c.chosen, cost, c.cost) {
		c.lessons.promotions++
	}
}

// Explain gives the executed plan its corrected estimates, and says of the rejected ones what was learned.
// Only those texts have figures, because a user who may read a part of the collection gets none of them.
func (c *Choice) Explain(p *Plan) {
	if !c.consult(func(l *lesson) bool { return l.wasteful >= Learning.Frequent }) {
		return
	}
	c.plans()
	c.lessons.mu.Lock()
	defer c.lessons.mu.Unlock()
	r, l := *c.reckoning, c.lesson
	r.best, r.others = c.chosen.Plan, slices.Clone(r.others)
	if l.credit <= 0 || l.probe != c.chosen.id { // a probe's record has only its expensive executions
		r.best.Cost = l.cost(&c.chosen)
	}
	for i := range r.others {
		o := candidate{r.others[i], r.others[i].identify()}
		if o.id == c.chosen.id && o.Cost == c.chosen.Cost {
			r.others[i] = r.best
			continue
		}
		r.others[i].Cost, r.others[i].why = l.cost(&o), l.why(&o, r.best.Cost.Micros)
	}
	p.Cost, p.Others = r.best.Cost, r.lost()
}

// why says what is known of a plan that lost to one with this cost; empty: only its estimate.
func (l *lesson) why(p *candidate, best float64) (text string) {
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
