package api

// KindJobs lists the cluster's jobs, or cancels one.
const KindJobs Kind = 48 // JobsRequest → JobsReply

// JobsRequest lists the jobs that the user may see.
type JobsRequest struct {
	Here   bool   // only the tasks that run on this node
	Cancel string // the ID of a job to cancel; the reply has only this job
}

// JobsReply lists jobs by kind, in the order in which they were created.
type JobsReply struct {
	Jobs        []JobInfo
	Unreachable []string // "node: reason" for each node whose tasks are missing
	Effect      string   // what Cancel did
}

// JobInfo is long-running work: an index build, a TTL index, a partition move, a scheduled backup, or
// a request that writes in several transactions.
type JobInfo struct {
	ID          string    `json:"id"`
	Kind        string    `json:"kind"`
	Collection  string    `json:"collection,omitempty"` // empty: it concerns the cluster
	Description string    `json:"description"`
	Attached    bool      `json:"attached,omitempty"` // it belongs to a request, and ends with it
	User        string    `json:"user,omitempty"`     // who sent that request
	State       string    `json:"state"`              // the most urgent state of its tasks; JobWaiting if it has none
	Done        uint64    `json:"done"`               // the sum of its tasks, as is Total
	Total       uint64    `json:"total"`
	Tasks       []JobTask `json:"tasks,omitempty"`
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
)
