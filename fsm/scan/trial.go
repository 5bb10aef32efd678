package scan

import (
	"context"
	"errors"
	"time"

	"github.com/impossibledb/idb/fsm/plan"
)

// A request that learns (plan.Choice) may run two more plans, each as an execution of its own with a cost
// limit. A probe runs first, and provides the result if it finishes. A trial runs last on the same snapshot,
// so that the costs are comparable, and its result is discarded. Neither can fail the request.

// errOverLimit stops a probe or a trial.
var errOverLimit = errors.New("scan: the plan has reached its cost limit")

// minProgress bounds the projection from one request to the whole query.
const minProgress = 0.01

// applyFeedback replaces the static plan if earlier executions have shown a better one.
func (x *execution) applyFeedback(shape uint64, question *plan.Query, indexes []plan.Index) {
	q, a := x.q, &x.q.Access
	// Whether a query exceeds its budget must not depend on what was learned.
	if a.Static || a.Hint != "" || a.Budget > 0 || q.Rank != nil || q.Inside != "" {
		return
	}
	if x.learns = x.choice.Begin(x.cache, shape, question, indexes, &x.Plan); !x.learns || !x.choice.HasFeedback() && q.Repeats == nil {
		return
	}
	var better *plan.Plan
	if q.Repeats == nil {
		better = x.choice.Plan()
	} else if q.Repeats.choice != nil {
		better = x.choice.Follow(q.Repeats.choice)
	}
	if better != nil {
		x.Plan, x.learned = *better, true
	}
}

// teaches reports whether the request's cost is that of its query, and it may read more than it needs.
// Later rounds and transactions only use what was learned.
func (x *execution) teaches() bool {
	q := x.q
	return x.learns && !x.inColumns && q.After == "" && q.Until.ID == "" && q.Repeats == nil && !q.inTransaction()
}

// runLearning is run, with a probe before it and a trial after it if they are due.
func (x *execution) runLearning(ctx context.Context) error {
	hasFeedback := x.choice.HasFeedback()
	if hasFeedback && x.probe(ctx) {
		return nil
	}
	if err := x.run(ctx); err != nil {
		return err
	}
	if !hasFeedback && !x.out.More && x.work() < plan.Learning.Costly {
		return nil
	}
	if x.q.Optimistic && x.progress() < 1 {
		return nil // the query starts over at a snapshot
	}
	results, groups := float64(len(x.out.Matches)), float64(x.groups())
	if x.q.aggregates() {
		results = float64(x.out.Count)
	}
	if x.choice.RecordExecution(x.projected(), results/groups, groups) && x.hasTimeForTrial(ctx) {
		x.tryChallenger(ctx)
	}
	return nil
}

// probe runs the probe if there is one, and reports whether it has provided the result.
func (x *execution) probe(ctx context.Context) bool {
	p, limit := x.choice.Probe()
	if p == nil {
		return false
	}
	restore := x.untracked() // what was read before only served the planner
	probe, ok := x.attempt(ctx, p, limit)
	ok = ok && probe.progress() == 1
	x.choice.Probed(ok)
	if !ok {
		restore()
		x.charge(probe)
		x.start = time.Now()
		return false
	}
	x.Plan, x.ran, x.out, x.wasted, x.learned = probe.Plan, probe.ran, probe.out, probe.wasted, true
	return true
}

// hasTimeForTrial reports whether the request is far from its deadline.
func (x *execution) hasTimeForTrial(ctx context.Context) bool {
	deadline, ok := ctx.Deadline()
	return !ok || time.Until(deadline) > 4*time.Duration(float64(time.Since(x.start))/x.progress())
}

func (x *execution) tryChallenger(ctx context.Context) {
	p, limit := x.choice.Challenger(x.out.More || x.out.Full())
	if p == nil {
		return
	}
	defer x.untracked()() // the result does not depend on what the trial reads
	trial, ok := x.attempt(ctx, p, limit)
	x.charge(trial)
	if ctx.Err() != nil {
		return
	}
	cost := trial.projected()
	x.choice.Tried(cost, ok && cost.Micros <= limit && (!x.q.Optimistic || trial.progress() == 1))
}

// untracked starts an empty read set, if the storage keeps one. restore replaces it with the earlier one.
func (x *execution) untracked() (restore func()) {
	if tracked, ok := x.storage.(interface{ Untracked() (restore func()) }); ok {
		return tracked.Untracked()
	}
	return func() {}
}

// attempt runs another plan up to a cost for each shard group, and reports whether it has a result.
func (x *execution) attempt(ctx context.Context, p *plan.Plan, limit float64) (*execution, bool) {
	other := newExecution(x.q, x.storage)
	other.Plan, other.forced, other.documents = *p, x.forced, x.documents
	other.limit = max(limit*float64(x.groups()), 1)
	other.orderByID()
	err := other.run(ctx)
	return other, err == nil && other.abandoned == "" && !other.out.Plan.Abandoned
}

// charge adds the work of a discarded execution to what the request reports.
func (x *execution) charge(other *execution) {
	x.extraDocs += other.ran.Docs
	x.extraMicros += other.spent()
}

// work is the cost so far, in microseconds.
func (x *execution) work() float64 { return x.wasted + x.Work(&x.ran, x.groups()) }

// projected is the cost of the whole query for one shard group, of which the request may be the first round.
func (x *execution) projected() plan.Cost {
	scale := 1 / x.progress() / float64(x.groups())
	return plan.Cost{
		Keys: float64(x.ran.All()) * scale, Docs: float64(x.ran.Docs) * scale,
		Found: float64(x.out.Count) * scale, Micros: max(x.work(), 1) * scale,
	}
}

// progress is the share of its query's work that a finished request has done.
func (x *execution) progress() float64 {
	out := x.out
	stopsEarly := !x.q.aggregates() && (x.q.Sort == nil || x.Ordered)
	if !out.More || out.Plan.Abandoned || stopsEarly && out.Full() {
		return 1
	}
	var share float64
	switch {
	case len(x.Scans) == 0:
		share = float64(x.ran.Docs) / float64(max(x.documents, 1))
	case x.Ordered:
		share = float64(x.ran.All()) / max(x.Scans[0].Rows, 1)
	default:
		share = float64(x.ran.Docs+x.ran.Covered) / float64(max(x.named, 1))
	}
	if stopsEarly {
		share = max(share, float64(len(out.Matches))/float64(out.First))
	}
	return min(max(share, minProgress), 1-minProgress)
}
