package admin

import (
	"context"
	"fmt"
	"slices"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
)

// move has partitions go to another shard group, or stay where they are.
func (o *Operator) move(ctx context.Context, v *placement.View, req *api.MembersRequest) (*api.MembersReply, error) {
	if len(req.Partitions) == 0 {
		return nil, api.Refuse(api.CodeBadRequest, "%s: no partition is named", req.Act)
	}
	var commands []placement.Command
	text := ""
	if req.Act == api.ActMove {
		c := &placement.StartMoves{Request: req.RequestID}
		there := 0
		for _, p := range req.Partitions {
			c.Moves = append(c.Moves, placement.MoveOrder{Partition: placement.PartitionID(p), To: placement.GroupID(req.Group)})
			if v.Owner(placement.PartitionID(p)) == placement.GroupID(req.Group) {
				there++
			}
		}
		commands = append(commands, placement.Command{StartMoves: c})
		text = fmt.Sprintf("%s to %s", partitions(len(req.Partitions)-there), placement.GroupID(req.Group))
		if there == len(req.Partitions) {
			text = fmt.Sprintf("%s already owns the partitions; nothing was changed", placement.GroupID(req.Group))
		}
	} else {
		text = "none of the partitions is moving; nothing was changed"
		stay, gone := 0, 0
		for _, m := range v.Moves {
			if !slices.Contains(req.Partitions, uint32(m.Partition)) {
				continue
			}
			switch m.Phase {
			case placement.MoveCommitted: // what is left to do does not change that
				gone++
			case placement.MoveCopying:
				stay++
				commands = append(commands, placement.Command{EndMove: &placement.EndMove{Number: m.Number, Reason: "an operator has ended it"}})
			}
		}
		switch {
		case stay > 0 && gone > 0:
			text = fmt.Sprintf("%d of the partitions stay where they are, %d have moved already", stay, gone)
		case stay > 0:
			text = fmt.Sprintf("%d of the partitions stay where they are", stay)
		case gone > 0:
			text = fmt.Sprintf("%d of the partitions have moved already, nothing was done", gone)
		}
	}
	for _, c := range commands {
		if err := router.Propose(ctx, o.opts.Placement, c); err != nil {
			return nil, err
		}
	}
	return &api.MembersReply{Text: text, Topology: o.opts.Placement.View().Topology()}, nil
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
	unchanged := len(plan.New)+len(plan.Gone)+len(plan.Moves) == 0
	if unchanged && !v.AutoGroups {
		return &api.MembersReply{Text: fmt.Sprintf("there are %d shard groups, nothing was done", len(v.Groups)), Topology: v.Topology()}, nil
	}
	if unchanged {
		if err := o.fixGroups(ctx, req); err != nil {
			return nil, err
		}
		text := fmt.Sprintf("the number of shard groups is now fixed at %d", len(v.Groups))
		return &api.MembersReply{Text: text, Topology: o.opts.Placement.View().Topology()}, nil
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
