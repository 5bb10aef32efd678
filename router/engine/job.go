package engine

import (
	"bytes"
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/audit"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/engine/auth"
	"github.com/impossibledb/idb/router/engine/jobs"
	"github.com/impossibledb/idb/router/engine/pipeline"
	"github.com/impossibledb/idb/txn/hlc"
	"github.com/impossibledb/idb/txn/session"
)

// A submitted job keeps its checkpoint in a document of api.SessionRecords. Every transaction of the job
// validates the version that its runner wrote last, and writes the next one. So a batch commits at most
// once, and a runner that another one has replaced commits nothing.
//
//	claim: write the record ─► the catalog still has the job ─► batch, batch … ─► write the outcome into
//	the record ─► Abort ─► EndJob in the catalog ─► delete the record
//
// The record is deleted last. A late runner that writes it again finds the job ended at its claim.

const checkpointFormat = 1

// ErrReplaced ends an attempt whose job another runner has taken over.
var ErrReplaced = api.Refuse(api.CodeUnavailable, "another node has taken over the job")

// checkpoint is the progress of a job.
type checkpoint struct {
	Format int    `json:"format"`
	Writer int64  `json:"writer"` // random, so that no two versions are equal
	Steps  int    `json:"steps"`  // the finished calls of Step and Visit
	Number uint32 `json:"number"` // of the collection that the next one visits; 0: it has not begun
	After  []byte `json:"after"`  // its position: the last ID that it has visited

	Done    uint64                `json:"done"`
	Total   uint64                `json:"total"`
	Values  map[string]uint64     `json:"values"`
	Skipped []api.SkippedDocument `json:"skipped"`

	// Numbers has the collections that the job follows, by the names in its arguments.
	Numbers map[string]uint32 `json:"numbers,omitempty"`

	// Leases are stored before they are placed, so that whichever runner ends the job ends them all.
	Leases []jobLease `json:"leases"`

	// State is set when the outcome is decided, before the catalog has it.
	State   string   `json:"state"`
	Code    api.Code `json:"code"`
	Message string   `json:"message"`
}

func (c *checkpoint) encode() []byte {
	c.Format = checkpointFormat
	b, _ := doc.Form2.Marshal(c) // its strings are valid UTF-8, and its numbers below 2^63
	return b
}

func decodeCheckpoint(b doc.Raw) (c checkpoint, err error) {
	if len(b) == 0 {
		return c, nil
	}
	if err = b.Decode(&c); err != nil {
		return checkpoint{}, api.Refuse(api.CodeInternal, "the job's checkpoint is damaged: %v", err)
	}
	if c.Format != checkpointFormat {
		return checkpoint{}, api.Refuse(api.CodeUnsupported, "the job's checkpoint has format %d (upgrade this node)", c.Format)
	}
	return c, nil
}

func (c *checkpoint) clone() checkpoint {
	next := *c
	next.Values, next.Skipped = maps.Clone(c.Values), slices.Clip(c.Skipped)
	return next
}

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
	Key     string // unique to the submission; the ID of the checkpoint's document

	e        *Engine
	numbers  map[string]uint32
	leases   []jobLease
	renewals map[jobLease]*jobs.Lease

	progress  checkpoint // ahead of the stored one by batches that wrote nothing
	stored    []byte
	storedAt  time.Time
	committed uint64 // the timestamp of stored
	calls     int    // of Step and Visit in this attempt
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

// claim loads the checkpoint and writes it again, which fences off earlier runners.
func (j *Job) claim(ctx context.Context) error {
	own := j.e.Own()
	if !j.e.HasCollection(api.SessionRecords) {
		if err := own.EnsureCollection(ctx, api.SessionRecords, api.SessionRecordsOptions); err != nil {
			return err
		}
	}
	d, err := own.Document(ctx, api.SessionRecords, j.Key)
	switch {
	case err != nil:
		return err
	case d != nil:
		j.stored = d.Body
		j.progress, err = decodeCheckpoint(d.Body)
	default:
		j.progress, err = decodeCheckpoint(j.Entry.Checkpoint)
	}
	if err != nil {
		return err
	}
	j.leases = j.progress.Leases
	maps.Copy(j.numbers, j.progress.Numbers)
	return j.store(ctx, j.progress)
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
	o := placement.Outcome{State: c.State, EndedAt: j.committed, Code: c.Code, Message: c.Message}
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

// store commits a checkpoint alone, as the node: the submitter may have lost its permissions.
func (j *Job) store(ctx context.Context, next checkpoint) error {
	return j.commit(ctx, j.e.NewSession(nil).Begin(session.Options{}), next)
}

// commit commits a transaction together with the next checkpoint.
func (j *Job) commit(ctx context.Context, tx *session.Tx, next checkpoint) error {
	defer tx.Rollback(ctx)
	next.Writer, next.Leases, next.Numbers = rand.Int64(), j.leases, j.numbers
	body := next.encode()
	if !mutant.On(mutant.VisitUnfenced) {
		if err := j.dependOnRecord(ctx, tx); err != nil {
			return err
		}
	}
	if _, err := tx.Write(ctx, api.SessionRecords, api.WriteItem{Op: api.OpPut, ID: j.Key, Body: body}); err != nil {
		return err
	}
	reply, err := tx.Commit(ctx)
	if err != nil {
		return err
	}
	j.stored, j.storedAt, j.committed = body, time.Now(), reply.Time
	j.advance(next)
	return nil
}

// dependOnRecord makes a commit fail unless the record is as this attempt wrote it. The read also resolves
// the previous commit, whose lock would otherwise cause a conflict.
func (j *Job) dependOnRecord(ctx context.Context, tx *session.Tx) (err error) {
	var d *api.Document
	if j.stored == nil {
		if d, err = tx.Get(ctx, api.SessionRecords, j.Key); err == nil && d != nil {
			return ErrReplaced
		}
		return err
	}
	if d, err = j.e.Own().Document(ctx, api.SessionRecords, j.Key); err != nil {
		return err
	}
	if d == nil || !bytes.Equal(d.Body, j.stored) {
		return ErrReplaced
	}
	return tx.Depend(api.SessionRecords, d)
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
