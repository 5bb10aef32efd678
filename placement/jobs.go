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

// SubmitJob adds a running job, unless an equal one exists. With Resume it restarts one that has failed or was
// canceled. It is applied at most once per Run.
type SubmitJob struct {
	Job
	Resume bool
}

// CancelJob requests that the runner of a job end it.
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
		return reject(api.CodeJobNotFound, "there is no job %s to resume (see idb job list --all)", c.ID)
	case have != nil && (have.Kind != c.Kind || !bytes.Equal(have.Args, c.Args)):
		return reject(api.CodeJobExists, "a job %s with other arguments exists (choose another ID)", c.ID)
	case have != nil && (!c.Resume || have.Active() || have.State == api.JobSucceeded):
		return &Result{}
	case active >= s.maxJobs(c.isUrgent()):
		return reject(api.CodeTooManyItems, "%d submitted jobs are running, which is the limit (wait for one, or cancel one)", active)
	case s.sharedSize()+job.size() > s.maxBytes(c.isUrgent()):
		return reject(api.CodeTooManyItems, "the catalog has no space for job %s: its limit is %d bytes", c.ID, maxStateBytes)
	case have != nil:
		job.SubmittedAt, job.Checkpoint = have.SubmittedAt, have.Checkpoint
	}
	return s.putJob(&job)
}

func (c *CancelJob) apply(s *State) *Result {
	have := s.ActiveJob(c.Run)
	if have == nil {
		return reject(api.CodeBadRequest, "the job has already ended")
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

func (c *SubmitJob) fields(f *codec) {
	f.job(&c.Job)
	f.bool(&c.Resume)
}

func (c *SubmitJob) traits() traits {
	return traits{kind: kindSubmitJob, version: accessVersion, level: Level4, request: &c.Run, name: c.ID}
}

func (c *SubmitJob) describe(*State) (action, collection, detail string) {
	return "submit job", c.Collection, c.ID + ": " + c.Description
}

func (c *CancelJob) fields(f *codec) { f.request(&c.Run) }

func (*CancelJob) traits() traits {
	return traits{kind: kindCancelJob, version: accessVersion, level: Level1}
}

func (c *EndJob) fields(f *codec) {
	f.request(&c.Run)
	f.outcome(&c.Outcome)
}

func (*EndJob) traits() traits {
	return traits{kind: kindEndJob, version: accessVersion, level: Level1}
}

func (f *codec) job(j *Job) {
	f.text(&j.ID, &j.Kind, &j.Collection, &j.Description)
	f.bytes(&j.Args)
	f.request(&j.Run)
	number(f, &j.SubmittedAt)
	f.text((*string)(&j.By))
	f.texts(&j.Claims.Groups)
	number(f, &j.Claims.Until)
	f.outcome(&j.Outcome)
}

func (f *codec) outcome(o *Outcome) {
	f.text(&o.State)
	number(f, &o.EndedAt)
	number(f, &o.Code)
	f.text(&o.Message)
	f.bytes(&o.Checkpoint)
}
