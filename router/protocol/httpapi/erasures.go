package httpapi

import (
	"context"
	"net/http"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
)

func erasureRoutes() []*route {
	const erasurePath = "/v1/erasures/{job}"
	return []*route{
		mutation("PUT "+erasurePath, "erasePerson", "Start a job that erases a person's documents with their history", erasePerson).returns(http.StatusAccepted),
		endpoint("GET "+erasurePath, "getErasure", "Describe an erasure, or wait until it ends", getErasure),
	}
}

type atErasure struct {
	Job string `path:"job" example:"request-17"`
}

type personSelector struct {
	Collection collectionName `json:"collection,omitzero" example:"books" doc:"Omit it for all collections"`
	Path       string         `json:"path" example:"reader"`
	Values     array          `json:"values" example:"[\"u17\"]"`
}

type eraseRequest struct {
	atErasure
	idempotent
	Selectors    []personSelector `json:"selectors"`
	IDs          string           `json:"ids,omitzero" enum:"matching,all,none" doc:"Which IDs are removed too; the default is matching"`
	GraceSeconds uint64           `json:"graceSeconds,omitzero" doc:"How long feeds have to read the deletions"`
	KeepFiles    bool             `json:"keepFiles,omitzero" doc:"Do not rewrite the nodes' files"`
	DryRun       bool             `json:"dryRun,omitzero"`
}

func erasePerson(ctx context.Context, c *call, in *eraseRequest) (*api.JobInfo, error) {
	args := api.EraseArgs{IDs: in.IDs, GraceSeconds: in.GraceSeconds, KeepFiles: in.KeepFiles, DryRun: in.DryRun}
	for _, s := range in.Selectors {
		selector := api.Selector{Collection: string(s.Collection), Path: s.Path}
		for it := doc.Raw(s.Values).Iter(); it.Next(); {
			selector.Digests = append(selector.Digests, api.ValueDigest(in.Job, it.Value()))
		}
		args.Selectors = append(args.Selectors, selector)
	}
	raw, err := doc.Form2.Marshal(args)
	if err != nil {
		return nil, badRequest("invalid erasure: %v", err)
	}
	job, e := c.session.SubmitJob(ctx, &api.JobSubmission{ID: in.Job, Kind: api.JobErase, Args: raw, RequestID: c.attempt.ID})
	if e != nil {
		return nil, e
	}
	c.status = http.StatusAccepted
	return job, nil
}

type getErasureRequest struct {
	atErasure
	WaitMillis uint32 `json:"waitMillis,omitzero" max:"5000" doc:"How long to wait until the job ends"`
}

func getErasure(ctx context.Context, c *call, in *getErasureRequest) (*api.JobInfo, error) {
	job, e := c.session.Job(ctx, in.Job, time.Duration(in.WaitMillis)*time.Millisecond)
	switch {
	case e != nil:
		return nil, e
	case job.Kind != api.JobErase:
		return nil, api.Refuse(api.CodeJobNotFound, "there is no erasure %.200q", in.Job)
	}
	return job, nil
}
