package jobs

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/placement"
)

// peerTimeout bounds the wait for another node, so that one which is down does not block the list.
const peerTimeout = 2 * time.Second

// urgency orders states: a job has the last one that any of its tasks has.
var urgency = []string{api.JobIdle, api.JobWaiting, api.JobRunning, api.JobRetrying}

func infoOf(kind string, s *Spec) api.JobInfo {
	return api.JobInfo{ID: s.ID, Kind: kind, Collection: s.Collection, Description: s.Description, State: api.JobWaiting}
}

// Local lists the tasks of this node, each as a job with one task. If interrupt is not empty, it lists
// only those of that job, and ends their steps or their request.
func (r *Runner) Local(interrupt string) *api.JobsReply {
	r.mu.Lock()
	defer r.mu.Unlock()
	reply := &api.JobsReply{}
	for _, run := range r.runs {
		if interrupt != "" {
			if run.info.ID != interrupt || run.interrupt == nil {
				continue
			}
			run.interrupt(ErrCanceled)
		}
		info := run.info
		info.State, info.Done, info.Total = run.state, run.done.Load(), run.total.Load()
		if info.State == api.JobRunning && run.isFailingLocked() {
			info.State = api.JobRetrying
		}
		info.Tasks = []api.JobTask{{
			Node: string(r.router.Opts.Self), Group: uint32(run.Group), State: info.State, Done: info.Done, Total: info.Total,
			Micros: uint64(time.Since(run.started).Microseconds()), Error: run.failure,
		}}
		reply.Jobs = append(reply.Jobs, info)
	}
	slices.SortFunc(reply.Jobs, func(a, b api.JobInfo) int { return cmp.Compare(b.Tasks[0].Micros, a.Tasks[0].Micros) })
	return reply
}

// List returns the jobs of the catalog and of all nodes' requests, with their tasks.
func (r *Runner) List(ctx context.Context) *api.JobsReply {
	nodes := r.router.Opts.Placement.View().Nodes
	replies, errs := make([]*api.JobsReply, len(nodes)), make([]error, len(nodes))
	r.router.Parallel(len(nodes), func(i int) { replies[i], errs[i] = r.localAt(ctx, nodes[i].ID, "") })
	refresh, cancel := context.WithTimeout(ctx, peerTimeout)
	_, _ = r.router.Opts.Placement.Refresh(refresh) // without a majority, this node's catalog is listed
	cancel()

	all := &api.JobsReply{}
	position := map[string]int{}
	r.Each(func(kind string, job Job) {
		spec := job.Spec()
		position[spec.ID] = len(all.Jobs)
		all.Jobs = append(all.Jobs, infoOf(kind, &spec))
	})
	for i, reply := range replies {
		if errs[i] != nil {
			all.Unreachable = append(all.Unreachable, fmt.Sprintf("%s: %v", nodes[i].ID, errs[i]))
			continue
		}
		for _, task := range reply.Jobs {
			if at, ok := position[task.ID]; ok {
				addTask(&all.Jobs[at], &task)
			} else if task.Attached {
				all.Jobs = append(all.Jobs, task)
			}
		}
	}
	return all
}

func addTask(job, task *api.JobInfo) {
	if len(job.Tasks) == 0 || slices.Index(urgency, task.State) > slices.Index(urgency, job.State) {
		job.State = task.State
	}
	job.Done, job.Total = job.Done+task.Done, job.Total+task.Total
	job.Tasks = append(job.Tasks, task.Tasks...)
	slices.SortFunc(job.Tasks, func(a, b api.JobTask) int { return cmp.Compare(a.Group, b.Group) })
}

// Cancel cancels a job that List has returned, and describes the effect.
func (r *Runner) Cancel(ctx context.Context, info *api.JobInfo) (effect string, err error) {
	var job Job
	r.Each(func(_ string, j Job) {
		if j.Spec().ID == info.ID {
			job = j
		}
	})
	effect = "the request stops and reports what it has written"
	if job != nil {
		if effect, err = job.Cancel(ctx, info); err != nil || !job.Spec().Interrupt {
			return effect, err
		}
	}
	found := false
	for _, task := range info.Tasks {
		reply, err := r.localAt(ctx, placement.NodeID(task.Node), info.ID)
		if err != nil {
			return "", api.Refuse(api.CodeUnavailable, "job %s: node %s: %v (retry)", info.ID, task.Node, err)
		}
		found = found || len(reply.Jobs) > 0
	}
	if !found {
		return "", api.Refuse(api.CodeNotFound, "job %s has ended", info.ID)
	}
	return effect, nil
}

// Each visits the jobs that the catalog calls for.
func (r *Runner) Each(visit func(kind string, job Job)) {
	r.mu.Lock()
	kinds := r.kinds
	r.mu.Unlock()
	v := r.router.Opts.Placement.View()
	for _, k := range kinds {
		for _, job := range k.list(v) {
			visit(k.name, job)
		}
	}
}

// localAt is Local on any node. A node of an earlier release rejects the request kind.
func (r *Runner) localAt(ctx context.Context, node placement.NodeID, interrupt string) (*api.JobsReply, error) {
	if node == r.router.Opts.Self {
		return r.Local(interrupt), nil
	}
	ctx, cancel := context.WithTimeout(ctx, peerTimeout)
	defer cancel()
	body, err := r.router.Opts.Peers.Call(ctx, node, api.KindJobs, api.Append(nil, &api.JobsRequest{Here: true, Cancel: interrupt}))
	if err != nil {
		return nil, err
	}
	reply := &api.JobsReply{}
	return reply, api.Decode(body, reply)
}
