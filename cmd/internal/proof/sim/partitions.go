package sim

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	balancer "github.com/impossibledb/idb/placement/balance"
)

// moveWithin is how long a partition may take to its new group. Everything is healed before, but
// long reads may hold history for a minute that the new group has not.
const moveWithin = 4 * time.Minute

// movePartition has the operator move a partition, and wait until it is there. Moves overlap.
func movePartition(x *stage, _ *Event, _, _ []*Node) error {
	v := x.c.newest()
	if v == nil || len(v.Groups) == 0 {
		return nil
	}
	p, g := uint32(x.rng.IntN(x.c.o.Partitions)), uint32(v.Groups[x.rng.IntN(len(v.Groups))].ID)
	x.insistMoves(client.MembersRequest{Act: client.ActMove, Partitions: []uint32{p}, Group: g})
	return nil
}

// setGroups has the operator change the number of shard groups, and wait until all partitions
// are where they belong.
func setGroups(x *stage, e *Event, _, _ []*Node) error {
	n, err := strconv.Atoi(e.Set["to"])
	x.insistMoves(client.MembersRequest{Act: client.ActGroups, Group: uint32(n)})
	return err
}

// growGroups makes the number of shard groups automatic, waits until the cluster has added some, and fixes it again.
func growGroups(x *stage, _ *Event, _, _ []*Node) error {
	x.bg.Go(func() {
		ctx, cancel := context.WithTimeout(context.Background(), moveWithin)
		defer cancel()
		if err := x.grown(ctx); err != nil {
			x.c.stuck(fmt.Errorf("the cluster did not add shard groups within %v: %w", moveWithin, err))
		}
	})
	return nil
}

func (x *stage) grown(ctx context.Context) error {
	if err := x.moved(ctx, client.MembersRequest{Act: client.ActAutoGroups}); err != nil {
		return err
	}
	for ; ctx.Err() == nil; time.Sleep(50 * time.Millisecond) {
		v := x.c.newest()
		if v == nil || !v.Ready { // only spare nodes run
			continue
		}
		if v.AutoGroups && len(v.Groups) <= x.c.o.Shards || len(v.Moves) > 0 {
			continue
		}
		x.c.note("the cluster has %d shard groups", len(v.Groups))
		return x.moved(ctx, client.MembersRequest{Act: client.ActGroups, Group: uint32(len(v.RemainingGroups()))})
	}
	return ctx.Err()
}

// balance switches the balancer. Off, it waits until no partition moves any more.
func balance(to client.Balance) func(*stage, *Event, []*Node, []*Node) error {
	return func(x *stage, _ *Event, _, _ []*Node) error {
		req := client.MembersRequest{Act: client.ActBalance, Group: uint32(to)}
		if to == client.BalanceOff {
			x.insistMoves(req)
			return nil
		}
		x.bg.Go(func() {
			ctx, cancel := context.WithTimeout(context.Background(), patience)
			defer cancel()
			if _, err := x.db.ChangeMembers(ctx, req); err != nil {
				x.c.note("balancer %s: %v", to, err)
				return
			}
			x.c.note("balancer %s: decided", to)
		})
		return nil
	}
}

// hasty is a balancer that finds something to do all the time.
var hasty = balancer.Options{
	Interval: 150 * time.Millisecond, Window: 450 * time.Millisecond, BusyRate: 2, Documents: 10, Bytes: 1 << 10,
	MinImbalance: 0.1, MinGain: 0.01, TargetImbalance: 0.01, MaxMoves: 4, UndoBackoff: time.Second,
	LeaderCooldown: 400 * time.Millisecond,
	GroupBytes:     1,
}

func (x *stage) insistMoves(req client.MembersRequest) {
	x.bg.Go(func() {
		ctx, cancel := context.WithTimeout(context.Background(), moveWithin)
		defer cancel()
		what := fmt.Sprintf("%s %v to %d", req.Act, req.Partitions, req.Group)
		err := x.moved(ctx, req)
		if err != nil {
			x.c.note("%s: %v", what, err)
		}
		if ctx.Err() != nil {
			x.c.stuck(fmt.Errorf("%s was not done within %v: %w", what, moveWithin, err))
		}
	})
}

// moved repeats a request until it is granted, and waits until its partitions, or all, do not
// move any more. Another request may have been granted first.
func (x *stage) moved(ctx context.Context, req client.MembersRequest) error {
	catalog := uint64(0)
	var left []api.MoveInfo
	for {
		one, stop := context.WithTimeout(ctx, patience)
		var err error
		if catalog == 0 {
			var reply *client.MembersReply
			if reply, err = x.db.ChangeMembers(one, req); err == nil {
				catalog = reply.Topology.Catalog
				x.c.note("%s", reply.Text)
			}
		}
		var t api.Topology
		if err == nil {
			var s *client.ClusterStatus
			if s, err = x.db.Status(one); err == nil {
				t, left = s.Topology, s.Topology.Moves
			}
		}
		stop()
		moving := slices.ContainsFunc(t.Moves, func(m api.MoveInfo) bool {
			return len(req.Partitions) == 0 || slices.Contains(req.Partitions, m.Partition)
		})
		var e *client.Error
		switch {
		case err == nil && t.Catalog >= catalog && !moving:
			return nil
		case errors.As(err, &e) && e.Code == api.CodeBadClusterRequest:
			return err // the group has gone
		case ctx.Err() != nil:
			return fmt.Errorf("given up: %v, moves %+v", err, left)
		}
		time.Sleep(50 * time.Millisecond)
	}
}
