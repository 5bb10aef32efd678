package client

import (
	"context"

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
