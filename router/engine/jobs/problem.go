package jobs

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
)

// reportAfter is how long a task may fail before that is a problem of the node. An election takes less.
const reportAfter = 30 * time.Second

// failure is a series of failed attempts.
//
// A step that follows a feed does not return while it succeeds. So a series also ends when no attempt has failed
// for much longer than between its last two.
type failure struct {
	first, last time.Time
	interval    time.Duration // the longest between two attempts
	stopped     bool          // there are no further attempts
}

func (f *failure) lasts(now time.Time) bool {
	const (
		shortest = 2 * time.Minute // more than any pause before a retry, with the timeout of the attempt
		factor   = 3
	)
	return f.stopped || now.Sub(f.last) <= max(shortest, factor*f.interval)
}

// Failed notes a failed attempt of a part of the task, which retries within a step. The runner notes the errors
// of steps. Any goroutine of the task may call it.
func (r *Run) Failed(part string) {
	r.runner.mu.Lock()
	defer r.runner.mu.Unlock()
	now, f := time.Now(), r.failing[part]
	if f == nil || !f.lasts(now) {
		f = &failure{first: now, last: now}
		r.failing[part] = f
	}
	f.interval = max(f.interval, now.Sub(f.last))
	f.last = now
}

// Halted notes that a part of the task has stopped until an operator acts.
func (r *Run) Halted(part string) {
	r.runner.mu.Lock()
	defer r.runner.mu.Unlock()
	r.failing[part] = &failure{stopped: true}
}

// Succeeded ends the failure of a part. Success of any part also shows that the step is working.
func (r *Run) Succeeded(part string) {
	r.runner.mu.Lock()
	defer r.runner.mu.Unlock()
	delete(r.failing, part)
	delete(r.failing, wholeStep)
}

// isFailingLocked reports whether a part of the task retries within a step.
func (r *Run) isFailingLocked() bool {
	for part, f := range r.failing {
		if part != wholeStep && f.lasts(time.Now()) {
			return true
		}
	}
	return false
}

// A task stops after maxPanics panics, or when the same rejection has lasted for stopAfter. Most remedies change
// the catalog, so it then waits for such a change, and at most for stoppedFor.
const (
	maxPanics  = 3
	stopAfter  = 5 * time.Minute
	stoppedFor = time.Hour
)

// repeats notes the result of a step, and reports whether the task fails in the same way each time. A step that
// has chosen its own pause expects to fail.
func (r *Run) repeats(err error) bool {
	if err == nil {
		r.panics = 0
	}
	e, ok := errors.AsType[*api.Error](err)
	switch {
	case r.panics >= maxPanics:
		return true
	case !ok || router.JobRetries(e.Code) || r.wait > 0:
		r.rejection = ""
		return false
	case e.Message != r.rejection:
		r.rejection, r.rejectedSince = e.Message, time.Now()
	}
	return time.Since(r.rejectedSince) >= stopAfter
}

// awaitRemedy reports a task as stopped, and waits until it should try once more.
func (r *Run) awaitRemedy(ctx context.Context, err error) {
	places := r.runner.router.Opts.Placement
	catalog := places.View().Catalog
	r.runner.router.Log.Warn("job stopped after repeated failures", "job", r.spec.ID, "group", r.Group)
	r.Halted(wholeStep)
	r.setState(api.JobRetrying, fmt.Errorf("stopped for an hour or until the catalog changes, because it fails each time: %w", err))
	ctx, cancel := context.WithTimeout(ctx, stoppedFor)
	defer cancel()
	_, _ = places.WaitFor(ctx, func(v *placement.View) bool { return v.Catalog != catalog }) // either end is a reason to try
}

// wholeStep is the part that the errors of steps are noted for.
const wholeStep = ""

// Problems describes this node's tasks that have stopped, or have been failing for some time. It omits their
// errors, which need more permissions than the status of a node.
func (r *Runner) Problems() (problems []string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	now := time.Now()
	for _, run := range r.runs {
		for part, f := range run.failing {
			if part == wholeStep {
				part = "job " + run.spec.ID
			}
			switch failedFor := f.last.Sub(f.first); {
			case f.stopped:
				problems = append(problems, part+" has stopped with an error")
			case failedFor >= reportAfter && f.lasts(now):
				problems = append(problems, fmt.Sprintf("%s has been failing for %s", part, failedFor.Round(time.Second)))
			}
		}
	}
	slices.Sort(problems)
	return slices.Compact(problems)
}
