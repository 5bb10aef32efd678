package jobs

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
)

// Job is background work as one state of the catalog describes it. The runner calls the value that was
// listed last, so whatever a step passes on to the next belongs in the checkpoint.
type Job interface {
	Spec() Spec
	// Step does a bounded amount of work at the leader of run.Group. The first checkpoint is nil. After
	// an error or a leader change, steps are repeated from an earlier checkpoint.
	Step(ctx context.Context, run *Run, checkpoint []byte) (next []byte, done bool, err error)
	// Cancel ends the job and describes the effect, or returns the reason why it cannot. It runs on any node.
	Cancel(ctx context.Context, info *api.JobInfo) (effect string, err error)
}

// queueable is a Job of a kind with long queues, which the runner would otherwise describe at every change.
type queueable interface {
	// Queued reports that no task of the job runs or may start.
	Queued() bool
}

// Spec describes a job to the runner.
type Spec struct {
	ID          string // begins with the kind
	Collection  string
	Description string
	// Groups is the scope: the leader of each runs one task.
	Groups []placement.GroupID
	// Queue makes a group run the tasks with this name one at a time, in listed order. Empty means ID.
	Queue string
	// Revision distinguishes jobs that reuse an ID: a change restarts the tasks without a checkpoint.
	Revision string
	// Rest is the least pause after a step, as a multiple of the step's duration.
	Rest float64
	// BusyRest replaces a shorter Rest in Run.Yield while the node serves clients.
	BusyRest float64
	// SaveEvery is how often the checkpoint is stored for the next leader. Zero keeps it in memory.
	SaveEvery time.Duration
	// Interrupt makes a successful Cancel also end the current step, with the cause ErrCanceled.
	Interrupt bool
}

// Cluster is the scope of a job that runs once in the cluster, at the placement group's leader.
var Cluster = []placement.GroupID{0}

// Checkpoints is replicated storage. Load returns nil for an unknown key, and saving nil deletes the key.
type Checkpoints interface {
	Load(ctx context.Context, key string) ([]byte, error)
	Save(ctx context.Context, key string, checkpoint []byte) error
}

// Options of a Runner.
type Options struct {
	// LeadsCluster reports whether this node leads the placement group. Nil: it never does.
	LeadsCluster func() bool
	Throttle     *Throttle // nil: foreground latency is not considered
}

const (
	// relistAfter is when jobs are listed again if a task is queued or has ended. Otherwise the runner has no timer.
	relistAfter = 50 * time.Millisecond
	// A failed step is repeated after minRetry, and then less and less often.
	minRetry, maxRetry = 50 * time.Millisecond, time.Second
)

var errEnded = errors.New("the catalog no longer calls for the job")

// Runner runs the jobs of one node. Call Wake when the leader of a group has changed.
type Runner struct {
	Options
	router      *router.Router
	checkpoints Checkpoints
	wake        chan struct{}

	mu       sync.Mutex
	kinds    []kind          // guarded by mu
	runs     map[runKey]*Run // guarded by mu
	attached uint64          // guarded by mu; the number of the last attached job
}

type kind struct {
	name string
	list func(*placement.View) []Job
}

type runKey struct {
	kind, queue string
	group       placement.GroupID
}

// New returns a runner without kinds. Attached jobs work at once, background jobs during Run.
func New(r *router.Router, checkpoints Checkpoints, o Options) *Runner {
	return &Runner{
		Options: o, router: r, checkpoints: checkpoints, wake: make(chan struct{}, 1), runs: map[runKey]*Run{},
		attached: uint64(time.Now().UnixMilli() % 1e6), // so that IDs are unlikely to repeat after a restart
	}
}

// Register adds a kind of job. list returns those that a catalog calls for, and must not wait.
func (r *Runner) Register(name string, list func(*placement.View) []Job) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.kinds = append(r.kinds, kind{name, list})
	r.Wake()
}

// Wake makes the runner list its jobs again. It does not block.
func (r *Runner) Wake() { router.TrySend(r.wake) }

// Run runs this node's tasks until ctx ends, and waits for them.
func (r *Runner) Run(ctx context.Context) {
	var tasks sync.WaitGroup
	defer tasks.Wait()
	relist := time.AfterFunc(relistAfter, r.Wake)
	defer relist.Stop()
	for ctx.Err() == nil {
		changed := r.router.Opts.Placement.Changed()
		queued := r.reconcile(func(run *Run) {
			ctx, stop := context.WithCancelCause(ctx)
			run.stop = stop
			tasks.Go(func() {
				defer stop(nil)
				r.execute(ctx, run)
				run.End()
				time.AfterFunc(relistAfter, r.Wake)
			})
		})
		if queued {
			relist.Reset(relistAfter)
		}
		select {
		case <-changed:
		case <-r.wake:
		case <-ctx.Done():
		}
	}
}

// reconcile starts the tasks that are due on this node, and stops those of jobs that have ended or
// groups that it no longer leads. It reports whether a task waits in a queue.
func (r *Runner) reconcile(start func(*Run)) (queued bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	listed := map[[2]string]bool{}
	v := r.router.Opts.Placement.View()
	for _, k := range r.kinds {
		for _, job := range k.list(v) {
			if q, ok := job.(queueable); ok && q.Queued() {
				continue
			}
			spec := job.Spec()
			listed[[2]string{spec.ID, spec.Revision}] = true
			for _, group := range spec.Groups {
				key := runKey{k.name, cmp.Or(spec.Queue, spec.ID), group}
				switch run := r.runs[key]; {
				case !r.leads(group):
				case run == nil:
					run = r.addLocked(key, infoOf(k.name, &spec))
					run.job, run.spec = job, spec
					start(run)
				case run.spec.ID == spec.ID && run.spec.Revision == spec.Revision:
					run.job = job
					router.TrySend(run.changed)
				default:
					queued = true
				}
			}
		}
	}
	for _, run := range r.runs {
		switch {
		case run.job == nil:
		case !listed[[2]string{run.spec.ID, run.spec.Revision}]:
			run.stop(errEnded)
		case !r.leads(run.Group):
			run.stop(nil)
		}
	}
	return queued
}

func (r *Runner) leads(id placement.GroupID) bool {
	if id == 0 {
		return r.LeadsCluster != nil && r.LeadsCluster()
	}
	local, _ := r.router.Locate(r.router.Opts.Placement.View(), id, 0)
	return local != nil
}

// execute takes the steps of a task until it is done or ctx ends.
func (r *Runner) execute(ctx context.Context, run *Run) {
	store, durable := r.checkpoints, run.spec.SaveEvery > 0
	key := fmt.Sprint(run.spec.ID, "/", run.spec.Revision, "/", run.Group)
	var checkpoint []byte
	loaded, stored, done, savedAt := !durable, false, false, time.Now()
	for retry := minRetry; r.leads(run.Group); {
		var err error
		began := time.Now()
		if !loaded {
			checkpoint, err = store.Load(ctx, key)
			loaded, stored = err == nil, checkpoint != nil
		}
		if loaded {
			checkpoint, done, err = run.step(ctx, checkpoint)
		}
		if done || ctx.Err() != nil {
			break
		}
		if err == nil && durable && checkpoint != nil && time.Since(savedAt) >= run.spec.SaveEvery {
			_ = store.Save(ctx, key, checkpoint) // without it, the next leader repeats more steps
			stored, savedAt = true, time.Now()
		}
		state, wait := api.JobRunning, r.Throttle.Rest(time.Since(began), run.spec.Rest, 0)
		if err != nil {
			r.router.Log.Debug("job step failed", "job", run.spec.ID, "group", run.Group, "error", err)
			state, wait, retry = api.JobRetrying, retry, min(2*retry, maxRetry)
			run.Failed(wholeStep)
		} else {
			retry = minRetry
			run.Succeeded(wholeStep)
		}
		if run.wait > 0 {
			state, wait = run.waitState, run.wait
		}
		if run.repeats(err) {
			run.awaitRemedy(ctx, err)
		} else {
			run.setState(state, err)
		}
		if !run.pause(ctx, wait) {
			break
		}
	}
	if stored && (done || errors.Is(context.Cause(ctx), errEnded)) {
		_ = store.Save(context.WithoutCancel(ctx), key, nil) // a record that stays is never read again
	}
}
