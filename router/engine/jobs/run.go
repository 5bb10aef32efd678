package jobs

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
)

// ErrCanceled is the cause of a context that `idb job cancel` has ended.
var ErrCanceled = errors.New("the job was canceled")

// Canceled reports whether ctx has ended because its job was canceled.
func Canceled(ctx context.Context) bool { return errors.Is(context.Cause(ctx), ErrCanceled) }

// Run is one task on this node. One goroutine calls its methods.
type Run struct {
	Group placement.GroupID

	runner      *Runner
	key         runKey
	spec        Spec
	info        api.JobInfo
	started     time.Time
	done, total atomic.Uint64
	changed     chan struct{} // of capacity 1; the catalog has changed, or the runner was woken

	// Owned by the task's goroutine.
	wait      time.Duration // before the next step, if the current one has set it
	waitState string
	awaits    bool // the wait ends at the next change
	yielded   time.Time

	// Also owned by the task's goroutine; see repeats.
	panics        int // since the last step that succeeded
	rejection     string
	rejectedSince time.Time

	// Guarded by runner.mu.
	job            Job // nil if it is attached
	state, failure string
	failing        map[string]*failure     // by the part of the task; see problem.go
	stop           context.CancelCauseFunc // ends a background task
	interrupt      context.CancelCauseFunc // ends the current step, or the request
}

func (r *Runner) addLocked(key runKey, info api.JobInfo) *Run {
	run := &Run{Group: key.group, runner: r, key: key, info: info, started: time.Now(), yielded: time.Now(), state: api.JobRunning}
	run.changed = make(chan struct{}, 1)
	run.failing = map[string]*failure{}
	r.runs[key] = run
	return run
}

// Attach lists a request as a job until End. info has its kind, collection, description and user.
// Canceling the job ends the returned context.
func (r *Runner) Attach(ctx context.Context, info api.JobInfo) (context.Context, *Run) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.attached++
	info.ID, info.Attached = fmt.Sprintf("%s-%s-%d", info.Kind, r.router.Opts.Self, r.attached), true
	run := r.addLocked(runKey{queue: info.ID}, info)
	ctx, run.interrupt = context.WithCancelCause(context.WithValue(ctx, requestKey{}, ctx))
	return ctx, run
}

type requestKey struct{}

// Uninterrupted returns the context for a commit: canceling the attached job does not end it, so the job
// knows exactly what it has written.
func Uninterrupted(ctx context.Context) context.Context {
	if request, ok := ctx.Value(requestKey{}).(context.Context); ok {
		return request
	}
	return ctx
}

// Stopped returns the error for the client if the job was canceled, and otherwise err. An unknown outcome
// stays unknown.
func (r *Run) Stopped(ctx context.Context, err error) error {
	if e, ok := errors.AsType[*api.Error](err); err == nil || !Canceled(ctx) || ok && e.Code.Unknown() {
		return err
	}
	return api.Refuse(api.CodeQueryEnded, "%s: job %s was canceled", r.info.Collection, r.info.ID)
}

// End removes the task from the list.
func (r *Run) End() {
	r.runner.mu.Lock()
	defer r.runner.mu.Unlock()
	delete(r.runner.runs, r.key)
	if r.interrupt != nil {
		r.interrupt(nil)
	}
}

// Advance adds to the work that is done.
func (r *Run) Advance(n uint64) { r.done.Add(n) }

// Done returns the work that is done.
func (r *Run) Done() uint64 { return r.done.Load() }

// Progress sets the work that is done, and the total; 0 if that is unknown.
func (r *Run) Progress(done, total uint64) {
	r.done.Store(done)
	r.total.Store(total)
}

// Wait delays the next step, and sets the state that is listed meanwhile.
func (r *Run) Wait(state string, d time.Duration) { r.waitState, r.wait, r.awaits = state, d, false }

// AwaitChange is Wait, but ends when the catalog changes or the runner is woken.
func (r *Run) AwaitChange(state string, most time.Duration) {
	r.waitState, r.wait, r.awaits = state, most, true
}

// pause waits before the next step, and reports whether the task goes on.
func (r *Run) pause(ctx context.Context, d time.Duration) bool {
	if r.wait == 0 || !r.awaits {
		return router.Pause(ctx, d)
	}
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-timer.C:
	case <-r.changed:
	case <-ctx.Done():
	}
	return ctx.Err() == nil
}

// Yield throttles a job that batches its work itself.
func (r *Run) Yield(ctx context.Context) {
	if rest := r.runner.Throttle.Rest(time.Since(r.yielded), r.spec.Rest, r.spec.BusyRest); rest > 0 {
		router.Pause(ctx, rest)
	}
	r.yielded = time.Now()
}

// afterPanic is when a step that has panicked is repeated.
const afterPanic = time.Minute

// step takes one step. After an error or a panic the checkpoint is unchanged.
func (r *Run) step(ctx context.Context, checkpoint []byte) (next []byte, done bool, err error) {
	ctx, interrupt := context.WithCancelCause(ctx)
	defer interrupt(nil)
	r.runner.mu.Lock()
	job := r.job
	r.interrupt, r.wait, r.yielded = interrupt, 0, time.Now()
	r.state = api.JobRunning
	r.runner.mu.Unlock()
	defer func() {
		// A job has no replicated state in memory, and would end every node that takes it over.
		if p := recover(); p != nil {
			r.Wait(api.JobRetrying, afterPanic)
			r.panics++
			next, done, err = checkpoint, false, fmt.Errorf("%w: %v", r.runner.router.Panicked("a step", p), p)
		}
	}()
	if next, done, err = job.Step(ctx, r, checkpoint); err != nil {
		return checkpoint, false, err
	}
	return next, done, nil
}

func (r *Run) setState(state string, err error) {
	r.runner.mu.Lock()
	defer r.runner.mu.Unlock()
	r.state, r.failure = state, ""
	if err != nil {
		r.failure = err.Error()
	}
}
