package admin

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
)

// move has partitions go to another shard group, or stay where they are.
func (o *Operator) move(ctx context.Context, v *placement.View, req *api.MembersRequest) (*api.MembersReply, error) {
	if len(req.Partitions) == 0 {
		return nil, api.Refuse(api.CodeBadRequest, "%s: no partition is named", req.Act)
	}
	if req.Act != api.ActMove {
		return o.stopMoves(ctx, v, req.Partitions)
	}
	to := placement.GroupID(req.Group)
	start := &placement.StartMoves{Request: req.RequestID}
	there := 0
	for _, p := range req.Partitions {
		start.Moves = append(start.Moves, placement.MoveOrder{Partition: placement.PartitionID(p), To: to})
		if v.Owner(placement.PartitionID(p)) == to {
			there++
		}
	}
	if err := router.Propose(ctx, o.opts.Placement, placement.Command{StartMoves: start}); err != nil {
		return nil, err
	}
	text := fmt.Sprintf("%s to %s", partitions(len(req.Partitions)-there), to)
	if there == len(req.Partitions) {
		text = fmt.Sprintf("%s already owns the partitions; nothing was changed", to)
	}
	return &api.MembersReply{Text: text, Topology: o.opts.Placement.View().Topology()}, nil
}

// stopMoves aborts the moves of some partitions. A move may be committed or restarted meanwhile, so the
// result is read from the map.
func (o *Operator) stopMoves(ctx context.Context, v *placement.View, named []uint32) (*api.MembersReply, error) {
	moves := slices.DeleteFunc(slices.Clone(v.Moves), func(m placement.Move) bool {
		return !slices.Contains(named, uint32(m.Partition)) || m.Phase == placement.MoveAborted && !m.Again
	})
	if err := o.abortMoves(ctx, moves); err != nil {
		return nil, err
	}
	stay, gone := 0, 0
	for _, m := range moves {
		if o.opts.Placement.View().Owner(m.Partition) == m.From {
			stay++
		} else {
			gone++
		}
	}
	text := "none of the partitions is moving; nothing was changed"
	switch {
	case stay > 0 && gone > 0:
		text = fmt.Sprintf("%d of the partitions stay where they are, %d have moved already", stay, gone)
	case stay > 0:
		text = fmt.Sprintf("%d of the partitions stay where they are", stay)
	case gone > 0:
		text = fmt.Sprintf("%d of the partitions have moved already, nothing was done", gone)
	}
	return &api.MembersReply{Text: text, Topology: o.opts.Placement.View().Topology()}, nil
}

// abortMoves returns when none of the moves' partitions is being copied, or will be again.
func (o *Operator) abortMoves(ctx context.Context, moves []placement.Move) error {
	for {
		ended := true
		for _, first := range moves {
			m := o.opts.Placement.View().MoveOf(first.Partition)
			if m == nil || m.Phase != placement.MoveCopying && !m.Again {
				continue
			}
			ended = false
			if m.Again {
				continue // it can be aborted when it has restarted
			}
			abort := &placement.EndMove{Number: m.Number, Reason: "an operator has ended it"}
			if _, err := o.opts.Placement.Propose(ctx, placement.Command{EndMove: abort}); err != nil {
				return err
			}
		}
		if ended {
			return nil
		}
		if !router.Pause(ctx, 20*time.Millisecond) {
			return api.Refuse(api.CodeUnavailable, "a move is restarting after a failure (retry)")
		}
	}
}

func partitions(n int) string {
	if n == 1 {
		return "1 partition moves"
	}
	return fmt.Sprintf("%d partitions move", n)
}

// resize changes the number of shard groups. A plan that comes too late is refused as not yet:
// whoever asked asks again.
func (o *Operator) resize(ctx context.Context, v *placement.View, req *api.MembersRequest) (*api.MembersReply, error) {
	up := o.running(ctx, v)
	plan, err := v.PlanResize(int(req.Group), up)
	if err != nil {
		return nil, api.Refuse(api.CodeBadClusterRequest, "%v", err)
	}
	if err := stranded(up, plan.New); err != nil {
		return nil, err
	}
	if len(plan.New)+len(plan.Gone) == 0 && (len(plan.Moves) == 0 || v.EvenAfterMoves()) {
		return o.keepGroups(ctx, v, req, len(plan.Moves) > 0)
	}
	plan.Request = req.RequestID
	if err := router.Propose(ctx, o.opts.Placement, placement.Command{SetGroups: plan}); err != nil {
		return nil, err
	}
	if v.AutoGroups { // only now, so that a refused request changes nothing
		if err := o.fixGroups(ctx, req); err != nil {
			return nil, err
		}
	}
	text := fmt.Sprintf("from %d to %d shard groups: %s, of %d", len(v.Groups), req.Group, partitions(len(plan.Moves)), v.Partitions())
	return &api.MembersReply{Text: text, Topology: o.opts.Placement.View().Topology()}, nil
}

// keepGroups serves a request for the number of groups that the cluster has, or will have after its moves.
func (o *Operator) keepGroups(ctx context.Context, v *placement.View, req *api.MembersRequest, moving bool) (*api.MembersReply, error) {
	text := fmt.Sprintf("there are %d shard groups, nothing was done", len(v.Groups))
	if moving {
		text = fmt.Sprintf("the change to %d shard groups is in progress: %s", req.Group, partitions(len(v.Moves)))
	}
	if v.AutoGroups {
		if err := o.fixGroups(ctx, req); err != nil {
			return nil, err
		}
		text = fmt.Sprintf("the number of shard groups is now fixed at %d", req.Group)
	}
	return &api.MembersReply{Text: text, Topology: o.opts.Placement.View().Topology()}, nil
}

// fixGroups ends the automatic number of shard groups, as a step of a request.
func (o *Operator) fixGroups(ctx context.Context, req *api.MembersRequest) error {
	step := &placement.SetAutoGroups{Request: req.RequestID}
	step.Request.Random[0]++
	return router.Propose(ctx, o.opts.Placement, placement.Command{SetAutoGroups: step})
}

// autoGroups has the cluster add shard groups when it needs them.
func (o *Operator) autoGroups(ctx context.Context, req *api.MembersRequest) (*api.MembersReply, error) {
	auto := &placement.SetAutoGroups{Request: req.RequestID, On: true}
	if err := router.Propose(ctx, o.opts.Placement, placement.Command{SetAutoGroups: auto}); err != nil {
		return nil, err
	}
	return &api.MembersReply{Text: "the cluster now adds shard groups when it needs them", Topology: o.opts.Placement.View().Topology()}, nil
}
