package client

import (
	"context"
	"crypto/rand"
	"errors"
	"strings"
	"time"

	"github.com/impossibledb/idb/client/api"
)

// JobInfo is long-running work of the cluster; docs/jobs.md lists the kinds.
type JobInfo = api.JobInfo

// Jobs lists the jobs that the user may see, on all nodes. unreachable names the nodes whose tasks are
// missing, each with the reason.
func (db *DB) Jobs(ctx context.Context) (jobs []JobInfo, unreachable []string, err error) {
	var reply api.JobsReply
	err = db.control(ctx, "list jobs", api.KindJobs, &api.JobsRequest{}, &reply)
	return reply.Jobs, reply.Unreachable, err
}

// CancelJob cancels a job and describes the effect, which depends on its kind. It fails with ErrNotFound
// if there is no such job, and with code BadRequest if the job cannot be canceled.
func (db *DB) CancelJob(ctx context.Context, id string) (effect string, err error) {
	if id == "" {
		return "", refused(api.CodeBadRequest, "cancel job", "", "", "the job ID is empty")
	}
	var reply api.JobsReply
	err = db.control(ctx, "cancel job", api.KindJobs, &api.JobsRequest{Cancel: id}, &reply)
	return reply.Effect, err
}

// JobSubmission describes a job to start, such as a revert.
type JobSubmission = api.JobSubmission

// ErrJobNotFound means that a job does not exist, has left the history, or is not visible to the user.
var ErrJobNotFound = errors.New("client: job not found")

// jobPoll is how often WaitJob learns a job's progress.
const jobPoll = 500 * time.Millisecond

// JobHistory is Jobs, and also lists the submitted jobs that have ended.
func (db *DB) JobHistory(ctx context.Context) (jobs []JobInfo, unreachable []string, err error) {
	var reply api.JobsReply
	err = db.control(ctx, "list jobs", api.KindJobs, &api.JobsRequest{Ended: true}, &reply)
	return reply.Jobs, reply.Unreachable, err
}

// SubmitJob starts a job, which goes on if the client exits. If a job with the same ID, kind and arguments
// exists, SubmitJob returns that one. An empty ID is generated.
func (db *DB) SubmitJob(ctx context.Context, s JobSubmission) (JobInfo, error) {
	if s.ID == "" && !s.Resume {
		s.ID = newJobID(s.Kind)
	}
	if s.RequestID == (RequestID{}) {
		s.RequestID = db.NewRequestID()
	}
	return db.oneJob(ctx, "submit job", s.ID, &api.JobsRequest{Submit: &s})
}

func newJobID(kind string) string { return kind + "-" + strings.ToLower(rand.Text()[:10]) }

// ResumeJob continues a failed or canceled job after its last committed batch, with this user's permissions.
func (db *DB) ResumeJob(ctx context.Context, id string) (JobInfo, error) {
	return db.SubmitJob(ctx, JobSubmission{ID: id, Resume: true})
}

// Job describes a job, which may have ended.
func (db *DB) Job(ctx context.Context, id string) (JobInfo, error) {
	return db.oneJob(ctx, "get job", id, &api.JobsRequest{ID: id})
}

// WaitJob waits until a submitted job ends, and returns it with its error. It calls progress, unless that
// is nil, about twice a second. It outlasts leader changes; when ctx ends, the job goes on.
func (db *DB) WaitJob(ctx context.Context, id string, progress func(JobInfo)) (JobInfo, error) {
	const op = "wait for job"
	for {
		job, err := db.oneJob(ctx, op, id, &api.JobsRequest{ID: id, WaitMillis: uint32(jobPoll.Milliseconds())})
		switch {
		case err != nil:
			return job, err
		case job.SubmittedAt == 0:
			return job, refused(api.CodeBadRequest, op, "", "", "%s is not a submitted job, so it has no result", id)
		case progress != nil:
			progress(job)
		}
		if job.Code != api.CodeOK {
			return job, ofRefusal(&api.Error{Code: job.Code, Message: job.Error}, op, job.Collection, "")
		}
		if job.Ended() {
			return job, nil
		}
	}
}

func (db *DB) oneJob(ctx context.Context, op, id string, req *api.JobsRequest) (JobInfo, error) {
	if id == "" {
		return JobInfo{}, refused(api.CodeBadRequest, op, "", "", "the job ID is empty")
	}
	var reply api.JobsReply
	if err := db.control(ctx, op, api.KindJobs, req, &reply); err != nil {
		return JobInfo{}, err
	}
	if len(reply.Jobs) != 1 || reply.Jobs[0].ID != id { // an older node has listed all jobs
		return JobInfo{}, refused(api.CodeUnsupported, op, "", "", "the node does not support submitted jobs (upgrade all nodes, then run idb cluster finalize)")
	}
	return reply.Jobs[0], nil
}
