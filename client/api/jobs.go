package api

import (
	"crypto/sha256"
	"encoding/hex"
)

// KindJobs lists the cluster's jobs, or submits, awaits or cancels one.
const KindJobs Kind = 48 // JobsRequest → JobsReply

// JobsRequest lists the jobs that the user may see.
type JobsRequest struct {
	Here   bool   // only the tasks that run on this node
	Cancel string // the ID of a job to cancel; the reply has only this job
	// Ended also lists the submitted jobs that have ended.
	Ended bool `wire:"optional"`
	// ID selects one job, which may have ended.
	ID string `wire:"optional"`
	// WaitMillis delays the reply until the submitted job with this ID ends, at most so long.
	WaitMillis uint32 `wire:"optional"`
	// Submit starts a job; the reply has only this job. It needs cluster level 4.
	Submit *JobSubmission `wire:"optional"`
}

// Limits of a submitted job, in bytes.
const (
	MaxJobIDBytes   = 200
	MaxJobArgsBytes = 256 << 10
)

// JobSubmission starts a job that runs in the cluster, with the permissions of the user who submits it.
// If a job with this ID, kind and arguments exists, in any state, nothing is started.
type JobSubmission struct {
	ID   string // printable ASCII without spaces
	Kind string
	Args []byte // a document in canonical bytes
	// Resume continues the failed or canceled job with this ID from its checkpoint. Kind and Args are its own.
	Resume    bool
	RequestID RequestID // zero: a new one
}

// JobsReply lists jobs by kind, in the order in which they were created.
type JobsReply struct {
	Jobs        []JobInfo
	Unreachable []string // "node: reason" for each node whose tasks are missing
	Effect      string   // what Cancel did
}

// JobInfo is long-running work: an index build, a TTL index, a partition move, a scheduled backup,
// a request that writes in several transactions, or a submitted job.
type JobInfo struct {
	ID          string    `json:"id"`
	Kind        string    `json:"kind"`
	Collection  string    `json:"collection,omitempty"` // empty: it concerns the cluster
	Description string    `json:"description"`
	Attached    bool      `json:"attached,omitempty"` // it belongs to a request, and ends with it
	User        string    `json:"user,omitempty"`     // who sent that request, or submitted the job
	State       string    `json:"state"`              // the most urgent state of its tasks; JobWaiting if it has none
	Done        uint64    `json:"done"`               // the sum of its tasks, as is Total
	Total       uint64    `json:"total"`
	Tasks       []JobTask `json:"tasks,omitempty"`

	// The remaining fields are of submitted jobs. Those after SubmittedAt are set when the job ends.
	SubmittedAt uint64            `json:"submittedAt,omitempty,string" wire:"optional"`
	EndedAt     uint64            `json:"endedAt,omitempty,string" wire:"optional"` // after its last commit
	Code        Code              `json:"code,omitempty" wire:"optional"`
	Error       string            `json:"error,omitempty" wire:"optional"`
	Values      []JobValue        `json:"values,omitempty" wire:"optional"`  // by name
	Skipped     []SkippedDocument `json:"skipped,omitempty" wire:"optional"` // the first MaxSkipped of the value "skipped"
}

// JobValue is a counter or a timestamp in the result of a job.
type JobValue struct {
	Name  string `json:"name"`
	Value uint64 `json:"value"`
}

// MaxSkipped is how many skipped documents a job lists.
const MaxSkipped = 100

// SkippedDocument is a document that a job has left as it was.
type SkippedDocument struct {
	Collection string `json:"collection"`
	ID         string `json:"id"` // as doc.FormatID prints it
	Reason     string `json:"reason"`
}

// Ended reports whether a submitted job has succeeded, failed or been canceled.
func (j *JobInfo) Ended() bool {
	return j.State == JobSucceeded || j.State == JobFailed || j.State == JobCanceled
}

// Err returns the *Error of a job that has failed or been canceled, and otherwise nil.
func (j *JobInfo) Err() error {
	if j.Code == CodeOK {
		return nil
	}
	return &Error{Code: j.Code, Message: j.Error}
}

// Value returns one of the Values, or 0.
func (j *JobInfo) Value(name string) uint64 {
	for _, v := range j.Values {
		if v.Name == name {
			return v.Value
		}
	}
	return 0
}

// JobLabel is the label of a submitted job's transactions in change events.
func JobLabel(id string) string {
	if label := "job:" + id; len(label) <= MaxLabelBytes {
		return label
	}
	sum := sha256.Sum256([]byte(id))
	return "job:" + hex.EncodeToString(sum[:16])
}

// JobTask is the part of a job that runs at one group's leader, or in a request.
type JobTask struct {
	Node   string `json:"node"`
	Group  uint32 `json:"group"` // 0: the placement group, or a request
	State  string `json:"state"`
	Done   uint64 `json:"done"`            // bytes for a move, else documents
	Total  uint64 `json:"total"`           // 0: unknown
	Micros uint64 `json:"micros"`          // since it started on this node
	Error  string `json:"error,omitempty"` // of the last step
}

// States of jobs and tasks.
const (
	JobWaiting  = "waiting"  // queued, or its groups have no leader
	JobIdle     = "idle"     // nothing to do at present
	JobRunning  = "running"  // in a step, or throttled after one
	JobRetrying = "retrying" // the last step failed

	JobCanceling = "canceling" // a submitted job may still commit its current batch
	JobSucceeded = "succeeded"
	JobFailed    = "failed"
	JobCanceled  = "canceled"
)
