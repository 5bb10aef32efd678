package engine

import (
	"context"
	"fmt"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/audit"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/engine/auth"
	"github.com/impossibledb/idb/router/engine/jobs"
	"github.com/impossibledb/idb/router/engine/pipeline"
	"github.com/impossibledb/idb/txn/hlc"
	"github.com/impossibledb/idb/txn/session"
)

// submittedJob is an active job of the catalog, for the runner.
type submittedJob struct {
	e    *Engine
	kind JobKind
	job  *placement.Job
}

func (s submittedJob) Spec() jobs.Spec {
	return jobs.Spec{
		ID: s.job.ID, Collection: s.job.Collection, Description: s.job.Description, Groups: jobs.Cluster,
		Revision: fmt.Sprint(s.job.Run, s.job.State), Rest: 1, BusyRest: 2,
	}
}

func (s submittedJob) Cancel(ctx context.Context, _ *api.JobInfo) (string, error) {
	effect := "the job stops, and its committed batches stay (idb job resume continues it)"
	if s.kind.Abort != nil {
		effect = "the job stops and undoes its work"
	}
	// Without an actor, because the request has its own audit record.
	return effect, router.Propose(audit.With(ctx, "", 0), s.e.Opts.Placement, placement.Command{CancelJob: &placement.CancelJob{Run: s.job.Run}})
}

// Step runs the job from its checkpoint to its end.
func (s submittedJob) Step(ctx context.Context, run *jobs.Run, _ []byte) ([]byte, bool, error) {
	j := s.e.newJob(s.job, run)
	defer j.stopRenewals() // the next attempt renews them
	err := j.execute(ctx, s.kind)
	return nil, err == nil, err
}

// Job is one attempt to run a submitted job. One goroutine uses it.
type Job struct {
	ID   string
	Args doc.Raw
	// Session has the submitter's principal: each request checks its current permissions, and the audit
	// log names it.
	Session *Session
	Entry   *placement.Job // of the catalog
	Run     *jobs.Run
	Key     string // unique to the submission; the ID of the home record

	e        *Engine
	numbers  map[string]uint32
	leases   []jobLease
	renewals map[jobLease]*jobs.Lease

	progress checkpoint // ahead of the stored one by batches that wrote nothing
	record   jobRecord  // has the stored one
	calls    int        // of Step and Visit in this attempt
}

func (r *Engine) newJob(entry *placement.Job, run *jobs.Run) *Job {
	var principal *auth.Principal
	if by := entry.By; by != "" {
		submitter := auth.As(context.Background(), auth.Identity{User: by.User(), Claims: entry.Claims})
		principal = auth.PrincipalOf(auth.Via(submitter, by.Protocol(), by.Address()))
	}
	return &Job{
		ID: entry.ID, Args: entry.Args, Session: r.NewSession(principal), e: r, Entry: entry, Run: run,
		Key: fmt.Sprintf("%x%x/job", entry.Run.Time, entry.Run.Random), renewals: map[jobLease]*jobs.Lease{},
		numbers: map[string]uint32{},
	}
}

// Engine returns the engine that runs the job.
func (j *Job) Engine() *Engine { return j.e }

// Replays reports whether an earlier attempt has finished the next Step or Visit.
func (j *Job) Replays() bool { return j.progress.Steps > j.calls }

// Value returns a counter of the job, as the committed batches have left it.
func (j *Job) Value(name string) uint64 { return j.progress.Values[name] }

// Now returns the timestamp of a consistent snapshot that is after every acknowledged write and catalog change.
func (j *Job) Now(ctx context.Context) (hlc.Timestamp, error) {
	now, e := j.e.SnapshotNow(ctx)
	return now, router.AsError(e)
}

// SnapshotNow is Job.Now for other callers.
func (r *Engine) SnapshotNow(ctx context.Context) (hlc.Timestamp, *api.Error) {
	v, e := r.CurrentView(ctx, "")
	if e != nil {
		return 0, e
	}
	least := max(r.Opts.Clock.Now(), hlc.Timestamp(max(v.LastRevision(), v.Journal.Latest())))
	snapshot, e := r.Commits.SnapshotFrom(ctx, v, router.GroupIDs(v), 0, false, least)
	if e != nil {
		return 0, e
	}
	return snapshot.At, nil
}

// latest returns a timestamp for reads that the commit validates. It is not before the submission, so
// the job's commits are after JobInfo.SubmittedAt, whatever the clocks of the shard groups say.
func (j *Job) latest(ctx context.Context) (hlc.Timestamp, error) {
	now, err := session.LatestNow(ctx, &backend{s: j.Session})
	return max(now, hlc.Timestamp(j.Entry.SubmittedAt)), err
}

// execute returns an error if the job has to be attempted again.
func (j *Job) execute(ctx context.Context, kind JobKind) error {
	if err := j.claim(ctx); err != nil {
		return err
	}
	v, e := j.e.CurrentView(ctx, "")
	if e != nil {
		return e
	}
	if active := v.ActiveJob(j.Entry.Run); active != nil {
		if j.progress.State == "" {
			var err error = api.Refuse(api.CodeQueryEnded, "job %s was canceled", j.ID)
			state := api.JobCanceled
			if active.State == api.JobRunning {
				state = api.JobFailed
				charged := j.e.Auth.WithQuotas(ctx, j.Session.Principal())
				err = j.e.Guard("job "+j.ID, func() error { return kind.Run(charged, j) })
			}
			if err := j.decide(ctx, state, err); err != nil {
				return err
			}
		}
		if err := j.end(ctx, kind); err != nil {
			return err
		}
	}
	// A record that stays is never read again.
	ctx, cancel := j.e.WithDeadline(context.WithoutCancel(ctx))
	defer cancel()
	_, _ = j.e.Own().WriteEach(ctx, api.SessionRecords, api.WriteItem{Op: api.OpDelete, ID: j.Key})
	return nil
}

// decide stores the outcome that an error stands for, unless the error is transient.
func (j *Job) decide(ctx context.Context, state string, err error) error {
	next := j.progress
	next.State = api.JobSucceeded
	if err != nil {
		e := pipeline.APIError(ctx, "job "+j.ID, err)
		if ctx.Err() != nil || router.JobRetries(e.Code) {
			return err
		}
		next.State, next.Code, next.Message = state, e.Code, audit.Clean(e.Message, 2000)
	}
	return j.store(ctx, next)
}

// end moves the decided outcome to the catalog.
func (j *Job) end(ctx context.Context, kind JobKind) error {
	c := j.progress
	j.stopRenewals()
	for _, lease := range j.leases {
		if err := j.changeLease(ctx, lease, 0); err != nil {
			return err
		}
	}
	if c.State != api.JobSucceeded && kind.Abort != nil {
		if err := kind.Abort(ctx, j); err != nil {
			return err
		}
	}
	o := placement.Outcome{State: c.State, EndedAt: j.record.committed, Code: c.Code, Message: c.Message}
	if c.State == api.JobSucceeded {
		c.Total = c.Done // it was an estimate
		c.Numbers = nil
	}
	c.State, c.Code, c.Message, c.Leases = "", api.CodeOK, "", nil
	o.Checkpoint = c.encode()
	ctx, cancel := j.e.WithDeadline(context.WithoutCancel(ctx)) // the end of the job also ends ctx
	defer cancel()
	return router.Propose(ctx, j.e.Opts.Placement, placement.Command{EndJob: &placement.EndJob{Run: j.Entry.Run, Outcome: o}})
}

func (j *Job) advance(next checkpoint) {
	j.progress = next
	j.Run.Progress(next.Done, max(next.Total, next.Done))
}

// TimeText formats a timestamp for a message.
func TimeText(at hlc.Timestamp) string { return at.Time().UTC().Format("2006-01-02T15:04:05.000Z") }

// LongStep is Step for work that may outlast a transaction.
func (j *Job) LongStep(ctx context.Context, work func(context.Context) error, record func(*Batch)) error {
	if j.calls >= j.progress.Steps {
		if err := work(ctx); err != nil {
			return err
		}
	}
	return j.Step(ctx, func(_ context.Context, b *Batch) error {
		record(b)
		return nil
	})
}
