package engine

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/audit"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/engine/auth"
	"github.com/impossibledb/idb/router/engine/jobs"
	"github.com/impossibledb/idb/router/engine/pipeline"
)

// JobKind defines a kind of submitted job.
type JobKind struct {
	Name string
	// Check validates the arguments and the permissions of the submitter, and changes nothing. Who may
	// read or manage the collection sees the job. The description must not contain values of documents.
	Check func(ctx context.Context, s *Session, args doc.Raw) (collection, description string, err error)
	// Run does the work at the placement group's leader. After a leader change or a transient error it is
	// called again, and must make the same sequence of Step and Visit calls; the finished ones return at
	// once. Any other error fails the job.
	Run func(ctx context.Context, j *Job) error
	// Abort, unless it is nil, undoes the work of a failed or canceled job, which then cannot be resumed.
	// It is repeated until it succeeds.
	Abort func(ctx context.Context, j *Job) error
	// Snapshot makes SubmittedAt a consistent snapshot: it has every write that was acknowledged before the
	// submission, and none that begins after the response.
	Snapshot bool
}

// maxJobWait bounds how long one request waits for a job.
const maxJobWait = 5 * time.Second

func (r *Engine) addJob(k JobKind) error {
	if _, taken := r.jobKinds[k.Name]; taken || k.Name == "" || k.Check == nil || k.Run == nil {
		return fmt.Errorf("job %q needs a new Name, Check and Run", k.Name)
	}
	r.jobKinds[k.Name] = k
	r.Jobs.Register(k.Name, func(v *placement.View) (active []jobs.Job) {
		for _, j := range v.Jobs {
			if j.Kind == k.Name && j.Active() {
				active = append(active, submittedJob{r, k, j})
			}
		}
		return active
	})
	return nil
}

// Require returns an error unless the principal has one of the permissions on a whole collection, or on
// the cluster if the name is empty.
func (s *Session) Require(rights api.Rights, collection string) error {
	scope := s.e.Auth.ScopeOf(s.caller)
	if scope.Has(rights, collection) {
		return nil
	}
	return scope.Denial(rights, collection)
}

// SubmitJob starts a job that runs with the session's principal, or returns the equal job that exists.
func (s *Session) SubmitJob(ctx context.Context, sub *api.JobSubmission) (*api.JobInfo, *api.Error) {
	return run(ctx, s, api.KindJobs, &api.JobsRequest{Submit: sub}, func(ctx context.Context, _ *api.JobsRequest) (*api.JobInfo, *api.Error) {
		return s.e.submitJob(ctx, s.caller, sub)
	})
}

// Job describes a job, after it has ended or the time has passed.
func (s *Session) Job(ctx context.Context, id string, wait time.Duration) (*api.JobInfo, *api.Error) {
	return run(ctx, s, api.KindJobs, &api.JobsRequest{ID: id}, func(ctx context.Context, _ *api.JobsRequest) (*api.JobInfo, *api.Error) {
		return s.e.awaitJob(ctx, s.caller, id, wait)
	})
}

// AwaitJob waits until a submitted job has ended. The job's own error is in the result.
func (s *Session) AwaitJob(ctx context.Context, id string) (*api.JobInfo, *api.Error) {
	for {
		info, e := s.e.awaitJob(ctx, s.caller, id, maxJobWait)
		if e != nil || info.Ended() || info.SubmittedAt == 0 {
			return info, e
		}
		if ctx.Err() != nil {
			return nil, api.Refuse(api.CodeTimeout, "job %s is still running (it continues; wait again)", id)
		}
	}
}

// DecodeArgs reads the arguments of a job. It rejects a field that the struct lacks.
func DecodeArgs(raw doc.Raw, args any) error {
	if err := raw.Decode(args); err != nil {
		return api.Refuse(api.CodeBadRequest, "invalid arguments of a job: %v", err)
	}
	known := map[string]bool{}
	for _, field := range reflect.VisibleFields(reflect.TypeOf(args).Elem()) {
		name, _, _ := strings.Cut(field.Tag.Get("json"), ",")
		known[name] = true
	}
	for it := raw.Iter(); it.Next(); {
		if !known[string(it.Key())] {
			return api.Refuse(api.CodeBadRequest, "invalid arguments of a job: unknown field %.40q", it.Key())
		}
	}
	return nil
}

func jobsReply(info *api.JobInfo, e *api.Error) (*api.JobsReply, *api.Error) {
	if e != nil {
		return nil, e
	}
	return &api.JobsReply{Jobs: []api.JobInfo{*info}}, nil
}

func jobNotFound(id string) *api.Error {
	return api.Refuse(api.CodeJobNotFound, "there is no job %.200s (see idb job list --all)", id)
}

func (r *Engine) checkJobID(id string) *api.Error {
	if id == "" || len(id) > api.MaxJobIDBytes || strings.ContainsFunc(id, func(c rune) bool { return c <= ' ' || c > '~' }) {
		return api.Refuse(api.CodeBadRequest, "invalid job ID %.40q: it must have 1 to %d printable ASCII characters, and no spaces", id, api.MaxJobIDBytes)
	}
	if prefix, _, _ := strings.Cut(id, "-"); slices.Contains(r.reservedIDs, prefix) {
		return api.Refuse(api.CodeBadRequest, "invalid job ID %s: the prefix %s is reserved", id, prefix)
	}
	return nil
}

func (r *Engine) submitJob(ctx context.Context, caller *auth.Principal, sub *api.JobSubmission) (*api.JobInfo, *api.Error) {
	if e := r.checkJobID(sub.ID); e != nil {
		return nil, e
	}
	v, e := r.CurrentView(ctx, "")
	if e != nil {
		return nil, e
	}
	if v.Level < placement.Level4 {
		return nil, api.Refuse(api.CodeBadClusterRequest, "the cluster is at level %d, and submitted jobs require level %d (upgrade all nodes, then run idb cluster finalize)", v.Level, placement.Level4)
	}
	who, _ := auth.UserOf(r.Auth.WithUser(auth.Itself(ctx), caller))
	job := placement.Job{
		ID: sub.ID, Kind: sub.Kind, Args: sub.Args, Run: cmp.Or(sub.RequestID, r.NewRequestID()), SubmittedAt: uint64(r.Opts.Clock.Now()),
		By: r.Auth.Actor(caller), Claims: who.Unexpiring().Claims,
	}
	scope := r.Auth.ScopeOf(caller)
	if info := equalJob(v, scope, sub); info != nil {
		return info, nil
	}
	if have := v.Job(sub.ID); sub.Resume {
		if have == nil || !maySee(scope, jobInfo(scope, have)) {
			return nil, jobNotFound(sub.ID)
		}
		job.Kind, job.Args = have.Kind, have.Args
	}
	kind, known := r.jobKinds[job.Kind]
	switch err := CheckValue(job.Args, api.MaxJobArgsBytes); {
	case !known:
		return nil, api.Refuse(api.CodeUnsupported, "there is no kind of job %.40q", job.Kind)
	case err != nil:
		return nil, api.Refuse(api.CodeBadRequest, "job %s: invalid arguments: %v", job.ID, err)
	case sub.Resume && kind.Abort != nil:
		return nil, api.Refuse(api.CodeBadRequest, "job %s cannot be resumed, because a %s job undoes its work when it fails (submit a new one)", job.ID, job.Kind)
	}
	var err error
	if job.Collection, job.Description, err = kind.Check(ctx, r.NewSession(caller), job.Args); err != nil {
		if info := equalJob(r.Opts.Placement.View(), scope, sub); info != nil {
			return info, nil // Check has met the effects of a concurrent submission
		}
		return nil, pipeline.APIError(ctx, "job "+job.ID, err)
	}
	if kind.Snapshot {
		at, e := r.SnapshotNow(ctx)
		if e != nil {
			return nil, e
		}
		job.SubmittedAt = uint64(at)
	}
	job.Description = audit.Clean(job.Description, 500)
	submit := router.FixedCommand(placement.Command{SubmitJob: &placement.SubmitJob{Job: job, Resume: sub.Resume}})
	if _, e := r.ProposeCatalog(r.Auth.WithActor(ctx, caller, api.KindAlter), router.Subject{Collection: job.Collection}, job.Run, submit); e != nil {
		return nil, e
	}
	if v, e = r.CurrentView(ctx, ""); e != nil || v.Job(job.ID) == nil {
		return nil, api.Refuse(api.CodeOutcomeUnknown, "job %s was submitted, but its state is not available (see idb job show)", job.ID)
	}
	return jobInfo(scope, v.Job(job.ID)), nil
}

// equalJob returns the job that a submission repeats, or nil.
func equalJob(v *placement.View, scope auth.Scope, sub *api.JobSubmission) *api.JobInfo {
	have := v.Job(sub.ID)
	if have == nil || sub.Resume || have.Kind != sub.Kind || !bytes.Equal(have.Args, sub.Args) {
		return nil
	}
	if info := jobInfo(scope, have); maySee(scope, info) {
		return info
	}
	return nil
}

// awaitJob describes a job, after it has ended or the time has passed.
func (r *Engine) awaitJob(ctx context.Context, caller *auth.Principal, id string, wait time.Duration) (*api.JobInfo, *api.Error) {
	if _, e := r.CurrentView(ctx, ""); e != nil {
		return nil, e
	}
	waiting, cancel := context.WithTimeout(ctx, min(wait, maxJobWait))
	defer cancel()
	_, _ = r.Opts.Placement.WaitFor(waiting, func(v *placement.View) bool { // it fails if the job is still running
		j := v.Job(id)
		return j == nil || !j.Active()
	})
	scope := r.Auth.ScopeOf(caller)
	var all []api.JobInfo
	if j := r.Opts.Placement.View().Job(id); j != nil && !j.Active() {
		all = append(all, *jobInfo(scope, j))
	} else {
		all = r.listJobs(ctx, caller, true).Jobs
	}
	for i := range all {
		if all[i].ID == id && maySee(scope, &all[i]) {
			return &all[i], nil
		}
	}
	return nil, jobNotFound(id)
}

// listJobs adds to the runner's list what the catalog has on submitted jobs. It checks no permissions, but
// redacts the results.
func (r *Engine) listJobs(ctx context.Context, caller *auth.Principal, ended bool) *api.JobsReply {
	reply, scope := r.Jobs.List(ctx), r.Auth.ScopeOf(caller)
	for _, j := range r.Opts.Placement.View().Jobs {
		info := jobInfo(scope, j)
		if i := slices.IndexFunc(reply.Jobs, func(listed api.JobInfo) bool { return listed.ID == j.ID }); i >= 0 {
			if listed := &reply.Jobs[i]; j.Active() {
				info.Done, info.Total, info.Tasks = listed.Done, listed.Total, listed.Tasks
				if j.State == api.JobRunning {
					info.State = listed.State
				}
			}
			reply.Jobs = slices.Delete(reply.Jobs, i, i+1)
		}
		if ended || j.Active() {
			reply.Jobs = append(reply.Jobs, *info)
		}
	}
	return reply
}

// jobInfo describes a submitted job. Only its submitter and the readers of its collection see IDs and
// values of documents.
func jobInfo(scope auth.Scope, j *placement.Job) *api.JobInfo {
	info := &api.JobInfo{
		ID: j.ID, Kind: j.Kind, Collection: j.Collection, Description: j.Description, User: j.By.User(), State: j.State,
		SubmittedAt: j.SubmittedAt, EndedAt: j.EndedAt, Code: j.Code, Error: j.Message,
	}
	if j.Active() {
		return info
	}
	c, _ := decodeCheckpoint(j.Checkpoint) // a damaged one has failed the job
	info.Done, info.Total, info.Skipped = c.Done, c.Total, c.Skipped
	for _, name := range slices.Sorted(maps.Keys(c.Values)) {
		info.Values = append(info.Values, api.JobValue{Name: name, Value: c.Values[name]})
	}
	unreadable := func(d api.SkippedDocument) bool { return d.ID != "" && !scope.Has(api.RightRead, d.Collection) }
	if !ownsJob(scope, info) && (!scope.Has(api.RightRead, j.Collection) || slices.ContainsFunc(c.Skipped, unreadable)) {
		if info.Skipped = nil; j.State == api.JobFailed {
			info.Error = "the job failed; the details require the read permission on " + cmp.Or(j.Collection, "the cluster")
		}
	}
	return info
}

// EraseFromJob returns the result of a job that has ended without the errors and IDs for which quotes is true.
func EraseFromJob(j *placement.Job, quotes func(text, collection string) bool) (_ placement.ErasedJob, changed bool) {
	erased := placement.ErasedJob{ID: j.ID, EndedAt: j.EndedAt, Message: j.Message, Checkpoint: j.Checkpoint}
	c, err := decodeCheckpoint(j.Checkpoint)
	if j.Active() || err != nil {
		return erased, false
	}
	for i, d := range c.Skipped {
		if d.ID != "" && (quotes(d.ID, d.Collection) || quotes(d.Reason, d.Collection)) {
			c.Skipped[i].Reason, changed = placement.ErasedText, true
			if quotes(d.ID, d.Collection) {
				c.Skipped[i].ID = api.ErasedEvent
			}
		}
	}
	if changed {
		erased.Checkpoint = c.encode()
	}
	if quotes(j.Message, j.Collection) {
		erased.Message, changed = placement.ErasedText, true
	}
	return erased, changed
}
