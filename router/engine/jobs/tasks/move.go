package tasks

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/engine/jobs"
)

// The leader of the group that gives a partition away carries the move:
//
//	target: MoveBegin, MoveRows … until few changes are left
//	source: MoveFence                      ┐
//	target: the last MoveRows, MoveFinish  │ nobody serves the partition, and requests wait
//	placement: EndMove, Commit             │
//	target: MoveActivate                   ┘
//
// What follows from the end, each group's leader does by itself, as the placement group says.
// If a step fails, or another node begins to lead, the move is aborted and begins anew: once
// the placement group has committed it, nobody can.

const (
	// moveTick is how often a move checks whether its target is ready.
	moveTick = 50 * time.Millisecond
	// moveBytes is how many bytes of rows travel together.
	moveBytes = 256 << 10
	// moveRest is how long a move rests after each step, as a multiple of the time that the step
	// took. Three replicas apply each step, and all nodes may move partitions at once.
	moveRest = 3
	// moveLag is how many bytes of changes may be left when the partition is fenced: they are
	// sent while its clients wait.
	moveLag = 64 << 10
	// moveRounds is how often changes are sent, without fewer being left than ever before, until
	// the partition is fenced all the same.
	moveRounds = 100
	// moveTimeout is how long a partition is fenced before the move is given up, besides
	// moveRoundTrips: for the fence, the last rows, the commit and the activation.
	moveTimeout    = time.Second
	moveRoundTrips = 14
	// Under load, the timeout grows by moveCommits times the latency of a commit, up to moveOverload.
	moveCommits  = 4
	moveOverload = 3 * time.Second
	// moveAgain is the pause before a fence is tried again.
	moveAgain = 5 * time.Millisecond
	// moveRetry is the pause before an aborted move begins anew, times the number of tries.
	moveRetry = 100 * time.Millisecond
	// moveWait is how long a move waits for what the target lacks.
	moveWait = 30 * time.Second
)

// moveJob is a partition's move. The source's leader copies the partition in a single step, because a
// failed copy starts again. After the decision, both leaders settle it.
type moveJob struct {
	r *Tasks
	m *placement.Move
	// orphaned: a former leader has fenced the partition, so nobody serves it until the move is aborted.
	orphaned bool
	ready    bool // the target's replicas are built
	queued   bool // an earlier move between the same groups is not decided
}

func (r *Tasks) moveJobs(v *placement.View) []jobs.Job {
	type route struct {
		source         *fsm.Machine // nil: this node has no replica
		ready, copying bool
	}
	routes := map[[2]placement.GroupID]*route{}
	list := make([]moveJob, len(v.Moves))
	all := make([]jobs.Job, len(v.Moves))
	for i := range v.Moves {
		m := &v.Moves[i]
		groups := [2]placement.GroupID{m.From, m.To}
		via := routes[groups]
		if via == nil {
			via = &route{ready: v.AcceptsPartitions(m.To)}
			_, via.source, _ = r.replica(m.From)
			routes[groups] = via
		}
		list[i] = moveJob{r: r, m: m, ready: via.ready, orphaned: r.isOrphaned(via.source, m)}
		if m.Phase == placement.MoveCopying && !list[i].orphaned {
			list[i].queued = via.copying
			via.copying = true
		}
		all[i] = &list[i]
	}
	return all
}

func (r *Tasks) isOrphaned(source *fsm.Machine, m *placement.Move) bool {
	if source == nil {
		return false
	}
	phase, number := source.Moving(m.Partition)
	if phase != fsm.MoveFenced || number != m.Number {
		return false
	}
	_, carried := r.carried.Load(m.Number)
	return !carried
}

func (j *moveJob) Queued() bool { return j.queued }

func (r *Tasks) replica(id placement.GroupID) (router.Group, *fsm.Machine, error) {
	if g, ok := r.Opts.Groups.Group(id); ok {
		if machine, ok := router.MachineOf(g); ok {
			return g, machine, nil
		}
	}
	return nil, nil, api.Refuse(api.CodeUnavailable, "this node has no replica of %s", id)
}

func (j *moveJob) Spec() jobs.Spec {
	m := j.m
	spec := jobs.Spec{
		ID:          fmt.Sprint("move-", m.Partition),
		Description: fmt.Sprintf("move partition %d from %s to %s (%s)", m.Partition, m.From, m.To, m.Phase),
		Revision:    fmt.Sprint(m.Number),
	}
	switch {
	case m.Phase != placement.MoveCopying:
		spec.Groups = slices.DeleteFunc([]placement.GroupID{m.From, m.To}, func(id placement.GroupID) bool { return slices.Contains(m.Done, id) })
	case j.orphaned:
		spec.Groups, spec.Queue = []placement.GroupID{m.From}, "abort "+spec.ID
	case j.ready:
		spec.Groups, spec.Queue = []placement.GroupID{m.From}, "copy"
	}
	return spec
}

func (j *moveJob) Step(ctx context.Context, run *jobs.Run, _ []byte) (_ []byte, done bool, err error) {
	g, machine, err := j.r.replica(run.Group)
	if err != nil {
		return nil, false, err
	}
	c := carrier{r: j.r, g: g, machine: machine, m: j.m, progress: run, turn: &turn{node: j.r.turns, throttle: j.r.throttle}}
	switch {
	case j.m.Phase != placement.MoveCopying:
		done, err = c.settle(ctx, run.Group)
		return nil, done, err
	case j.orphaned:
		c.abort(ctx, errMoveOver)
	default:
		// A new leader must first apply its predecessor's fence. If it cannot, the move is listed again.
		if _, err := g.ReadClock(ctx, nil); err == nil {
			c.runBatch(ctx)
		}
	}
	return nil, true, nil
}

func (j *moveJob) Cancel(ctx context.Context, _ *api.JobInfo) (string, error) {
	m := j.m
	if m.Phase == placement.MoveCommitted {
		return "", api.Refuse(api.CodeBadRequest, "the move is committed: %s owns partition %d (idb cluster move can move it back)", m.To, m.Partition)
	}
	if err := router.Propose(ctx, j.r.Opts.Placement, placement.Command{EndMove: &placement.EndMove{Number: m.Number, Reason: "its job was canceled"}}); err != nil {
		return "", err
	}
	if now := j.r.Opts.Placement.View().MoveOf(m.Partition); now != nil && (now.Again || now.Tries > m.Tries) {
		return "", api.Refuse(api.CodeUnavailable, "the move of partition %d is restarting after a failure (retry)", m.Partition)
	}
	return fmt.Sprintf("the move was aborted, and partition %d stays in %s", m.Partition, m.From), nil
}

// settle takes one step of what follows in a group from the move's commit or abort.
func (c *carrier) settle(ctx context.Context, id placement.GroupID) (done bool, err error) {
	m := c.m
	committed := m.Phase == placement.MoveCommitted
	step := func(x fsm.Move) error { return proposeMove(ctx, c.g, c.command(&x).Move) }
	switch {
	case committed && id == m.To:
		err = step(fsm.Move{Activate: &fsm.MoveActivate{Epoch: m.Epoch}})
	case !committed && id == m.From:
		err = step(fsm.Move{Unfence: &fsm.MoveUnfence{}})
	default:
		err = c.discard(ctx, committed)
		if phase, number := c.machine.Moving(m.Partition); phase != fsm.MoveOver || number < m.Number {
			return false, err
		}
	}
	if err == nil {
		err = router.Propose(ctx, c.r.Opts.Placement, placement.Command{MoveDone: &placement.MoveDone{Number: m.Number, Group: id}})
	}
	if err == nil {
		c.r.Log.Info("partition's move settled", "partition", m.Partition, "group", id, "end", m.Phase)
	}
	return err == nil, err
}

// discard removes the next rows of a partition that has left, or did not arrive.
func (c *carrier) discard(ctx context.Context, left bool) error {
	step := &fsm.MoveDiscard{Left: left, Bytes: 1 << 20}
	// Consistent snapshots wait while a partition is fenced. The first step only ends that phase, and needs no turn.
	if phase, _ := c.machine.Moving(c.m.Partition); phase != fsm.MoveFenced {
		if !c.turn.take(ctx) {
			return ctx.Err()
		}
		defer c.turn.rest(ctx)
		step.Documents = 500
	}
	return proposeMove(ctx, c.g, c.command(&fsm.Move{Discard: step}).Move)
}

// proposeMove has a group that is led here take a step.
func proposeMove(ctx context.Context, g router.Group, x *fsm.Move) error {
	res, err := g.Propose(ctx, fsm.Command{Move: x})
	if err == nil {
		err = moveRefusal(&res)
	}
	return err
}

func moveRefusal(res *fsm.Result) error {
	if e := res.Wire.Error; e != nil {
		return &api.Error{Code: e.Code, Message: res.Detail}
	}
	return nil
}
