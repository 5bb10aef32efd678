package plan

import (
	"math"
	"slices"
	"sync"
)

// Policy decides when queries try other plans. It counts executions and work, never time.
type Policy struct {
	// An execution is wasteful if it costs at least Costly microseconds, and Waste times as much as
	// fetching its results. The other fields count wasteful executions.
	Costly, Waste float64
	Frequent      uint64  // before the first trial; 0: nothing is learned
	Spacing       uint64  // after a lost trial, before the next one
	Retry         uint64  // before a plan that lost is tried again; four times as many after each further loss
	Wins          int     // trials in a row that a plan must win
	Margin        float64 // a trial wins below this share of the execution's cost, and is stopped there
}

// Learning is the policy of all caches. Tests change it.
var Learning = Policy{Costly: 1000, Waste: 1.5, Frequent: 8, Spacing: 4, Retry: 32, Wins: 3, Margin: 0.75}

const (
	maxFeedback    = 1000
	maxChallengers = 8                  // plans of a query that may be tried
	maxRecords     = 2 * maxChallengers // in one feedback, because different values have different plans
	maxBackoff     = 16                 // times Policy.Retry

	// The weights of the last execution in the recent and in the usual cost.
	recentWeight = 1.0 / 4
	usualWeight  = 1.0 / 64
	// regression is the ratio of the recent to the usual cost above which all plans are tried again.
	regression = 2

	// A probe is stopped at probeShare of the chosen plan's cost. Its credit is in units of that: a
	// failure costs one, and a success saves at least probeSaving.
	probeShare  = 0.25
	probeSaving = 3
	firstCredit = 8
	maxCredit   = 16
)

// feedbackKey identifies the queries that share feedback: those with the same shape, the same usable indexes, and a
// similar estimated number of matches.
type feedbackKey struct {
	shape uint64
	class uint8
}

// classOf returns the class of an estimated number of matches. Each class spans a factor of four.
func classOf(matches float64) uint8 { return uint8(math.Log2(1+matches) / 2) }

// feedback holds the observed costs and the trial results of the queries with one feedbackKey. It has only counts and
// hashes.
type feedback struct {
	records []record
	proven  bool // a plan has been promoted

	wasteful  uint64 // wasteful executions so far; the clock of the next two fields
	nextTrial uint64
	nextReset uint64

	recent, usual float64 // moving averages of the cost

	// The probe is a plan that is much cheaper for some values but not for others, which statistics do not
	// distinguish. It runs before the chosen plan, with a cost limit, as long as it has credit.
	probe  planID
	credit int
}

// record is the feedback on one plan.
type record struct {
	plan planID
	// Moving averages of the same executions, for one shard group. observed.Micros is 0 before the first.
	observed, estimated Cost

	proven bool   // it has won its trials, and may replace the plan with the lowest estimate
	wins   int    // trials in a row
	losses int    // since it last won
	due    uint64 // the value of feedback.wasteful at which it may be tried again
}

// feedbackTable holds the feedback of a Cache. It has two generations, and drops the older one when the newer one is
// full, so feedback that is in use stays.
type feedbackTable struct {
	mu                 sync.Mutex
	newer, older       map[feedbackKey]*feedback // guarded by mu, like all that they point to
	trials, promotions uint64                    // guarded by mu
}

func (s *feedbackTable) findLocked(key feedbackKey) *feedback {
	l := s.newer[key]
	if l == nil {
		if l = s.older[key]; l != nil {
			s.addLocked(key, l)
		}
	}
	return l
}

func (s *feedbackTable) addLocked(key feedbackKey, l *feedback) {
	if s.newer == nil || len(s.newer) >= maxFeedback/2 {
		s.older, s.newer = s.newer, make(map[feedbackKey]*feedback)
	}
	s.newer[key] = l
}

// known returns a copy of a plan's record, which is empty if there is none.
func (l *feedback) known(id planID) record {
	if i := l.indexOf(id); i >= 0 {
		return l.records[i]
	}
	return record{plan: id}
}

// record returns a plan's record for a change. It is valid until the next call.
func (l *feedback) record(id planID) *record {
	if i := l.indexOf(id); i >= 0 {
		return &l.records[i]
	}
	if len(l.records) == maxRecords {
		l.records = slices.Delete(l.records, 0, 1)
	}
	l.records = append(l.records, record{plan: id})
	return &l.records[len(l.records)-1]
}

func (l *feedback) indexOf(id planID) int {
	return slices.IndexFunc(l.records, func(r record) bool { return r.plan == id })
}

// cost returns a plan's estimate, corrected by its executions.
func (l *feedback) cost(p *candidate) Cost {
	r := l.known(p.id)
	if r.observed.Micros == 0 {
		return p.Cost
	}
	// An excess is mostly a run of documents that do not match, whose length the estimate does not affect.
	correct := func(estimate, observed, estimated float64) float64 {
		if observed >= estimated {
			return estimate + observed - estimated
		}
		return estimate * observed / estimated
	}
	return Cost{
		Keys:   correct(p.Cost.Keys, r.observed.Keys, r.estimated.Keys),
		Docs:   correct(p.Cost.Docs, r.observed.Docs, r.estimated.Docs),
		Found:  correct(p.Cost.Found, r.observed.Found, r.estimated.Found),
		Micros: correct(p.Cost.Micros, r.observed.Micros, r.estimated.Micros),
	}
}

// observe records an execution of the chosen plan.
func (l *feedback) observe(p *candidate, cost Cost) {
	r := l.record(p.id)
	if r.observed.Micros == 0 {
		r.observed, r.estimated = cost, p.Cost
	}
	r.observed.approach(cost)
	r.estimated.approach(p.Cost)

	l.recent += (cost.Micros - l.recent) * recentWeight
	l.usual += (cost.Micros - l.usual) * usualWeight
	if l.recent > regression*l.usual && l.wasteful >= l.nextReset {
		l.nextTrial, l.nextReset = 0, l.wasteful+2*Learning.Retry
		for i := range l.records {
			l.records[i].due, l.records[i].losses = 0, 0
		}
	}
}

func (c *Cost) approach(to Cost) {
	c.Keys += (to.Keys - c.Keys) * recentWeight
	c.Docs += (to.Docs - c.Docs) * recentWeight
	c.Found += (to.Found - c.Found) * recentWeight
	c.Micros += (to.Micros - c.Micros) * recentWeight
}

// lose records a lost trial.
func (l *feedback) lose(id planID) {
	r := l.record(id)
	if r.wins > 0 {
		l.probe, l.credit = id, firstCredit
	}
	r.due = l.wasteful + Learning.Retry*min(uint64(1)<<(2*r.losses), maxBackoff)
	r.wins, r.losses = 0, min(r.losses+1, maxBackoff)
}

// win records a won trial, and reports whether the challenger is promoted. The next trial is due at once.
func (l *feedback) win(challenger, chosen *candidate, challengerCost, chosenCost Cost) (promoted bool) {
	l.nextTrial = 0
	r := l.record(challenger.id)
	if r.wins++; r.wins < Learning.Wins {
		return false
	}
	*r = record{plan: challenger.id, observed: challengerCost, estimated: challenger.Cost, proven: true}
	// Trials follow only wasteful executions, so the displaced plan may still be cheaper in others. It becomes the
	// probe.
	*l.record(chosen.id) = record{plan: chosen.id, observed: chosenCost, estimated: chosen.Cost, due: l.wasteful + Learning.Retry}
	l.probe, l.credit = chosen.id, firstCredit
	l.proven, l.recent, l.usual = true, challengerCost.Micros, challengerCost.Micros
	return true
}
