package placement

import (
	"bytes"
	"slices"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/audit"
)

// Limits of submitted jobs. Succeeded jobs and the others each have a history of their own, so routine
// work does not evict a job that waits to be resumed.
const (
	maxActiveJobs    = 64
	maxEndedJobs     = 100
	maxEndedJobBytes = 1 << 20
)

const (
	kindSubmitJob = 81
	kindCancelJob = 82
	kindEndJob    = 83

	// jobsSection precedes the history in the record of a state that has jobs.
	jobsSection = 81
)

// Job is a submitted job. The catalog has its definition and its outcome; its runner stores the progress.
// A published Job is never modified.
//
//	SubmitJob ─► running ─► (CancelJob ─► canceling) ─► EndJob ─► succeeded, failed or canceled
//	                ▲──────────────────── SubmitJob with Resume ─────────────────┘
type Job struct {
	ID, Kind, Collection, Description string
	Args                              []byte
	// Run is the request that submitted or last resumed the job.
	Run         api.RequestID
	SubmittedAt uint64
	// By is the principal; empty: the cluster itself. Claims are those of its token.
	By     audit.By
	Claims api.Claims
	Outcome
}

// Outcome is the state of a job.
type Outcome struct {
	State   string // api.JobRunning, JobCanceling, or one of a job that has ended
	EndedAt uint64
	Code    api.Code
	Message string
	// Checkpoint is the result, and where a resumed job continues. Only the runner reads it.
	Checkpoint []byte
}

// SubmitJob adds a running job, unless an equal one exists. With Resume it restarts one that has failed
// or was canceled. Under one Run it is done once.
type SubmitJob struct {
	Job
	Resume bool
}

// CancelJob tells the runner of a job to end it.
type CancelJob struct{ Run api.RequestID }

// EndJob records the outcome of a run, unless it has one.
type EndJob struct {
	Run api.RequestID
	Outcome
}

// Active reports whether the job has not ended.
func (j *Job) Active() bool { return j.State == api.JobRunning || j.State == api.JobCanceling }

func (j *Job) size() int {
	n := 2*fixedBytes + len(j.ID) + len(j.Kind) + len(j.Collection) + len(j.Description) + len(j.Args) + len(j.By) + len(j.Message) + len(j.Checkpoint)
	for _, group := range j.Claims.Groups {
		n += itemBytes + len(group)
	}
	return n
}

// Job returns the submitted job with an ID, or nil.
func (s *State) Job(id string) *Job {
	return s.findJob(func(j *Job) bool { return j.ID == id })
}

// ActiveJob returns the job of a run that has not ended, or nil.
func (s *State) ActiveJob(run api.RequestID) *Job {
	return s.findJob(func(j *Job) bool { return j.Run == run && j.Active() })
}

func (s *State) findJob(match func(*Job) bool) *Job {
	if i := slices.IndexFunc(s.Jobs, match); i >= 0 {
		return s.Jobs[i]
	}
	return nil
}

func (c *SubmitJob) apply(s *State) *Result {
	have, job := s.Job(c.ID), c.Job
	job.Outcome = Outcome{State: api.JobRunning}
	active := 0
	for _, j := range s.Jobs {
		if j.Active() {
			active++
		}
	}
	switch {
	case have == nil && c.Resume:
		return refuse(api.CodeJobNotFound, "there is no job %s to resume (see idb job list --all)", c.ID)
	case have != nil && (have.Kind != c.Kind || !bytes.Equal(have.Args, c.Args)):
		return refuse(api.CodeJobExists, "a job %s with other arguments exists (choose another ID)", c.ID)
	case have != nil && (!c.Resume || have.Active() || have.State == api.JobSucceeded):
		return &Result{}
	case active >= maxActiveJobs:
		return refuse(api.CodeTooManyItems, "%d submitted jobs are running, which is the limit (wait for one, or cancel one)", active)
	case s.size()+job.size() > maxStateBytes:
		return refuse(api.CodeTooManyItems, "the catalog has no space for job %s: its limit is %d bytes", c.ID, maxStateBytes)
	case have != nil:
		job.SubmittedAt, job.Checkpoint = have.SubmittedAt, have.Checkpoint
	}
	return s.putJob(&job)
}

func (c *CancelJob) apply(s *State) *Result {
	have := s.ActiveJob(c.Run)
	if have == nil {
		return refuse(api.CodeBadRequest, "the job has already ended")
	}
	job := *have
	job.State = api.JobCanceling
	return s.putJob(&job)
}

func (c *EndJob) apply(s *State) *Result {
	have := s.ActiveJob(c.Run)
	if have == nil {
		return &Result{}
	}
	job := *have
	job.Outcome = c.Outcome
	return s.putJob(&job)
}

// putJob moves a job to the end of the list, and evicts the jobs that ended first.
func (s *State) putJob(job *Job) *Result {
	type history struct{ jobs, bytes int }
	kept, succeeded := []*Job{job}, map[bool]history{}
	for _, j := range slices.Backward(s.Jobs) {
		if j.ID == job.ID {
			continue
		}
		if !j.Active() {
			h := succeeded[j.State == api.JobSucceeded]
			h = history{h.jobs + 1, h.bytes + j.size()}
			succeeded[j.State == api.JobSucceeded] = h
			if h.jobs > maxEndedJobs || h.bytes > maxEndedJobBytes {
				continue
			}
		}
		kept = append(kept, j)
	}
	slices.Reverse(kept)
	s.Jobs = kept
	s.Catalog++
	return &Result{}
}

func (c *SubmitJob) encode() []byte {
	e := newAccessEncoder(kindSubmitJob)
	e.job(&c.Job)
	e.bool(c.Resume)
	return e.b
}

func (c *SubmitJob) traits() traits {
	return traits{kind: kindSubmitJob, level: Level4, request: &c.Run, name: c.ID}
}

func (c *SubmitJob) describe(*State) (action, collection, detail string) {
	return "submit job", c.Collection, c.ID + ": " + c.Description
}

func (c *SubmitJob) decode(d *decoder) {
	*c = SubmitJob{Job: d.job(), Resume: d.bool()}
}

func (c *CancelJob) encode() []byte {
	e := newAccessEncoder(kindCancelJob)
	e.request(c.Run)
	return e.b
}

func (*CancelJob) traits() traits { return traits{kind: kindCancelJob, level: Level1} }

func (c *CancelJob) decode(d *decoder) {
	*c = CancelJob{Run: d.request()}
}

func (c *EndJob) encode() []byte {
	e := newAccessEncoder(kindEndJob)
	e.request(c.Run)
	e.outcome(&c.Outcome)
	return e.b
}

func (*EndJob) traits() traits { return traits{kind: kindEndJob, level: Level1} }

func (c *EndJob) decode(d *decoder) {
	*c = EndJob{Run: d.request(), Outcome: d.outcome()}
}

func (e *encoder) job(j *Job) {
	for _, text := range []string{j.ID, j.Kind, j.Collection, j.Description, string(j.Args)} {
		e.str(text)
	}
	e.request(j.Run)
	e.uint(j.SubmittedAt)
	e.str(string(j.By))
	encodeList(e, j.Claims.Groups, func(group *string) { e.str(*group) })
	e.uint(j.Claims.Until)
	e.outcome(&j.Outcome)
}

func (d *decoder) job() Job {
	return Job{
		ID: d.str(), Kind: d.str(), Collection: d.str(), Description: d.str(), Args: d.bytes(), Run: d.request(), SubmittedAt: d.Uvarint(),
		By: audit.By(d.str()), Claims: api.Claims{Groups: decodeList(d, d.str), Until: d.Uvarint()}, Outcome: d.outcome(),
	}
}

func (e *encoder) outcome(o *Outcome) {
	e.str(o.State)
	e.uint(o.EndedAt)
	e.uint(uint64(o.Code))
	e.str(o.Message)
	e.str(string(o.Checkpoint))
}

func (d *decoder) outcome() Outcome {
	return Outcome{State: d.str(), EndedAt: d.Uvarint(), Code: api.Code(d.Uvarint32()), Message: d.str(), Checkpoint: d.bytes()}
}

func (e *encoder) jobs(s *State) {
	if len(s.Jobs) > 0 {
		e.b = append(e.b, jobsSection)
		encodeList(e, s.Jobs, func(j **Job) { e.job(*j) })
	}
}

func (d *decoder) jobs(s *State) {
	if len(d.B) > 0 && d.B[0] == jobsSection {
		d.U8()
		s.Jobs = decodeList(d, func() *Job { j := d.job(); return &j })
	}
}
