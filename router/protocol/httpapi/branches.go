package httpapi

import (
	"context"
	"net/http"
	"time"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/txn/hlc"
)

// branchRoutes start reverts and branches, and follow their jobs.
func branchRoutes() []*route {
	const branchPath, jobPath = "/v1/branches/{branch}", "/v1/jobs/{job}"
	return []*route{
		mutation("PUT /v1/reverts/{job}", "revert", "Start a job that undoes the writes since a time", withClient(revert)).returns(http.StatusAccepted),
		endpoint("GET /v1/branches", "listBranches", "List the branches", withClient(listBranches)),
		mutation("PUT "+branchPath, "createBranch", "Start a job that copies collections into a branch", withClient(createBranch)).returns(http.StatusAccepted),
		mutation("DELETE "+branchPath, "dropBranch", "Drop a branch with all its collections", withClient(dropBranch)).returns(http.StatusNoContent),
		endpoint("GET "+jobPath, "getJob", "Describe a job, or wait until it ends", getJob),
		mutation("POST "+jobPath+"/cancel", "cancelJob", "Cancel a job", withClient(cancelJob)).returns(http.StatusNoContent),
		mutation("POST "+jobPath+"/resume", "resumeJob", "Continue a failed or canceled job", resumeJob).returns(http.StatusAccepted),
	}
}

// pastTime is a timestamp, or a time in RFC 3339.
type pastTime string

// timestamp returns 0 for the empty string.
func (p pastTime) timestamp() (client.Timestamp, error) {
	var at timestamp
	if p == "" || at.UnmarshalText([]byte(p)) == nil {
		return client.Timestamp(at), nil
	}
	t, err := time.Parse(time.RFC3339Nano, string(p))
	if err != nil || t.UnixMilli() <= 0 {
		return 0, badRequest("%.60q is neither a timestamp nor an RFC 3339 time after 1970", p)
	}
	return hlc.EndOf(t), nil
}

type atJob struct {
	Job string `path:"job" example:"undo-17"`
}

type jobChange struct {
	atJob
	idempotent
}

// accepted returns the response for a job that was submitted.
func (c *call) accepted(job client.JobInfo, err error) (*api.JobInfo, error) {
	c.status = http.StatusAccepted
	return &job, err
}

func namesOf(collections []collectionName) (names []string) {
	for _, name := range collections {
		names = append(names, string(name))
	}
	return names
}

type revertRequest struct {
	jobChange
	Collections []collectionName `json:"collections" example:"[\"books\"]"`
	To          pastTime         `json:"to" example:"2026-01-02T03:04:05Z" doc:"A timestamp, or an RFC 3339 time"`
	Where       object           `json:"where,omitzero" doc:"Only the documents that match it now, or did at that time"`
	DryRun      bool             `json:"dryRun,omitzero"`
}

func revert(ctx context.Context, c *call, db *client.DB, in *revertRequest) (_ *api.JobInfo, err error) {
	o := client.RevertOptions{ID: in.Job, DryRun: in.DryRun}
	if in.Where != nil {
		o.Where = doc.Raw(in.Where)
	}
	if o.To, err = in.To.timestamp(); err != nil {
		return nil, err
	}
	return c.accepted(db.Revert(ctx, namesOf(in.Collections), o))
}

type branchInfo struct {
	Name        string    `json:"name"`
	Source      string    `json:"source" doc:"The database that was copied"`
	At          timestamp `json:"at"`
	Collections []string  `json:"collections" doc:"By their names in the source"`
}

type branchList struct {
	Branches []branchInfo `json:"branches"`
}

func listBranches(ctx context.Context, _ *call, db *client.DB, _ *struct{}) (*branchList, error) {
	all, err := db.Branches(ctx)
	out := &branchList{Branches: []branchInfo{}}
	for _, b := range all {
		out.Branches = append(out.Branches, branchInfo{b.Name, b.Source, timestamp(b.At), b.Sources})
	}
	return out, err
}

type branchChange struct {
	Branch string `path:"branch" example:"trial"`
	idempotent
}

type createBranchRequest struct {
	branchChange
	Collections []collectionName `json:"collections,omitzero" doc:"Omit it for all collections of the database"`
	Database    string           `json:"database,omitzero" doc:"By default the collections whose names have no dot"`
	At          pastTime         `json:"at,omitzero" doc:"A timestamp, or an RFC 3339 time; by default now"`
	Job         string           `json:"job,omitzero" doc:"The ID of the job; by default a generated one"`
}

func createBranch(ctx context.Context, c *call, db *client.DB, in *createBranchRequest) (_ *api.JobInfo, err error) {
	o := client.BranchOptions{Collections: namesOf(in.Collections), Database: in.Database, ID: in.Job}
	if o.At, err = in.At.timestamp(); err != nil {
		return nil, err
	}
	return c.accepted(db.CreateBranch(ctx, in.Branch, o))
}

func dropBranch(ctx context.Context, c *call, db *client.DB, in *branchChange) (*noContent, error) {
	if err := db.DropBranch(ctx, in.Branch); err != nil {
		return nil, err
	}
	return c.noContent(nil)
}

type getJobRequest struct {
	atJob
	WaitMillis uint32 `json:"waitMillis,omitzero" max:"5000" doc:"How long to wait until the job ends"`
}

func getJob(ctx context.Context, c *call, in *getJobRequest) (*api.JobInfo, error) {
	job, e := c.session.Job(ctx, in.Job, time.Duration(in.WaitMillis)*time.Millisecond)
	if e != nil {
		return nil, e
	}
	return job, nil
}

func cancelJob(ctx context.Context, c *call, db *client.DB, in *jobChange) (*noContent, error) {
	if _, err := db.CancelJob(ctx, in.Job); err != nil {
		return nil, err
	}
	return c.noContent(nil)
}

func resumeJob(ctx context.Context, c *call, in *jobChange) (*api.JobInfo, error) {
	job, e := c.session.SubmitJob(ctx, &api.JobSubmission{ID: in.Job, Resume: true, RequestID: c.attempt.ID})
	if e != nil {
		return nil, e
	}
	return c.accepted(*job, nil)
}
