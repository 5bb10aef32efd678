package engine

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/audit"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/engine/auth"
	"github.com/impossibledb/idb/router/engine/jobs"
	"github.com/impossibledb/idb/router/engine/pipeline"
	"github.com/impossibledb/idb/txn/session"
)

// jobs lists the jobs that the principal may see, or submits, awaits or cancels one.
func (r *Engine) jobs(ctx context.Context, caller *auth.Principal, req *api.JobsRequest) (*api.JobsReply, *api.Error) {
	var reply *api.JobsReply
	switch {
	case req.Here && caller == nil: // the node that forwards it has checked the permissions
		return r.Jobs.Local(req.Cancel), nil
	case req.Here:
		reply = r.Jobs.Local("")
	case req.Submit != nil:
		return jobsReply(r.submitJob(ctx, caller, req.Submit))
	case req.ID != "" && req.Cancel == "":
		return jobsReply(r.awaitJob(ctx, caller, req.ID, time.Duration(req.WaitMillis)*time.Millisecond))
	default:
		reply = r.listJobs(ctx, caller, req.Ended || req.Cancel != "")
	}
	scope := r.Auth.ScopeOf(caller)
	reply.Jobs = slices.DeleteFunc(reply.Jobs, func(job api.JobInfo) bool {
		return req.Cancel != "" && job.ID != req.Cancel || !maySee(scope, &job)
	})
	if req.Cancel == "" {
		return reply, nil
	}
	if len(reply.Jobs) == 0 {
		e := api.Refuse(api.CodeNotFound, "there is no job %.100s (see idb job list)", req.Cancel)
		if len(reply.Unreachable) > 0 {
			e.Message += "; requests on these nodes were not searched: " + strings.Join(reply.Unreachable, "; ")
		}
		return nil, e
	}
	job := &reply.Jobs[0]
	needed, on := api.RightOperate, ""
	if job.Collection != "" && !job.Attached {
		needed, on = api.RightManage, job.Collection
	}
	if !scope.Has(needed, on) && !ownsJob(scope, job) {
		return nil, scope.Denial(needed, on)
	}
	if job.Ended() {
		return nil, api.Refuse(api.CodeBadRequest, "job %s has already ended (%s)", job.ID, job.State)
	}
	ctx, cancel := r.WithDeadline(ctx)
	defer cancel()
	record := audit.Record{Kind: audit.Admin, By: r.Auth.Actor(caller), Action: "cancel job", Collection: job.Collection, Detail: job.ID}
	defer func() { r.Auth.RecordEvent(record) }()
	var err error
	if reply.Effect, err = r.Jobs.Cancel(r.Auth.WithActor(ctx, caller, api.KindChangeIndex), job); err != nil { // as a catalog change
		e := r.ToError(err, router.Subject{Collection: job.Collection})
		record.Code = e.Code
		return nil, e
	}
	return reply, nil
}

func ownsJob(scope auth.Scope, job *api.JobInfo) bool {
	return job.User != "" && job.User == scope.User()
}

func maySee(scope auth.Scope, job *api.JobInfo) bool {
	return scope.Has(api.RightOperate|api.RightMonitor, "") || ownsJob(scope, job) ||
		job.Collection != "" && !job.Attached && scope.Has(api.RightRead|api.RightManage, job.Collection)
}

// Attach lists a request of this session as a job, until the returned Run ends. Canceling the job ends the
// returned context. description must not contain values of documents.
func (s *Session) Attach(ctx context.Context, kind, collection, description string) (context.Context, *jobs.Run) {
	return s.e.Jobs.Attach(ctx, api.JobInfo{Kind: kind, Collection: collection, Description: description, User: s.e.Auth.ScopeOf(s.caller).User()})
}

// writeBatches runs a batched write by filter as a job.
func (s *Session) writeBatches(ctx context.Context, w session.FilterWrite) (session.Result, error) {
	kind := "update"
	if w.Delete {
		kind = "delete"
	}
	ctx, run := s.Attach(ctx, kind, w.Query.Collection, kind+" by filter")
	defer run.End()
	w.BetweenBatches = func(modified uint64) {
		run.Progress(modified, 0)
		run.Yield(ctx)
	}
	done, err := session.WriteWhere(ctx, &backend{s: s}, &w)
	err = run.Stopped(ctx, err)
	if e, ok := err.(*api.Error); ok && jobs.Canceled(ctx) && done.Modified > 0 {
		e.Message = api.PartlyDone(done.Modified, e.Message)
	}
	return done, err
}

func (r *Engine) dropUnfinishedIndex(ctx context.Context, collection, name string) *api.Error {
	_, e := r.changeIndex(ctx, &api.ChangeIndexRequest{Collection: collection, Name: name, Change: api.DropIndex, RequestID: r.NewRequestID()})
	return e
}

// checkpoints stores the checkpoints of background jobs beside the records of $merge, and in the same way
// they are deleted once they have been unused for a day.
type checkpoints struct{ e *Engine }

func (c checkpoints) Load(ctx context.Context, key string) ([]byte, error) {
	if _, ok := c.e.Opts.Placement.View().Collection(api.SessionRecords); !ok {
		return nil, nil
	}
	d, err := c.e.Own().Document(ctx, api.SessionRecords, pipeline.JobPrefix+key)
	if d == nil {
		return nil, err
	}
	value, _ := doc.Field(d.Body, "checkpoint")
	checkpoint, _ := value.Bytes()
	return checkpoint, nil
}

func (c checkpoints) Save(ctx context.Context, key string, checkpoint []byte) error {
	db := c.e.Own()
	item := api.WriteItem{Op: api.OpDelete, ID: pipeline.JobPrefix + key}
	if checkpoint != nil {
		body := doc.AppendBytes(doc.AppendString(doc.AppendMapHead(nil, 2), "checkpoint"), checkpoint)
		item.Op, item.Body = api.OpPut, doc.AppendTime(doc.AppendString(body, "used"), c.e.Opts.Clock.Now().Time())
	}
	if _, ok := c.e.Opts.Placement.View().Collection(api.SessionRecords); !ok {
		if err := db.EnsureCollection(ctx, api.SessionRecords, api.SessionRecordsOptions); err != nil {
			return err
		}
	}
	results, err := db.WriteEach(ctx, api.SessionRecords, item)
	if err == nil && results[0].Error != nil {
		return results[0].Error
	}
	return err
}
