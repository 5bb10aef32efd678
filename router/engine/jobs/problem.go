package jobs

import (
	"fmt"
	"slices"
	"time"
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
