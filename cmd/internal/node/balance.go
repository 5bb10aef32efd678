package node

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/placement/balance"
	"github.com/impossibledb/idb/router"
)

// This file runs the balancer on the node that leads the placement group: it asks the nodes what
// they serve, and has the placement group carry out what package balance proposes.

// balancing is what this node knows as the one that balances.
type balancing struct {
	mu   sync.Mutex
	info api.BalancerInfo // guarded by mu; zero: it is another node's turn, or nobody wants it
}

func (b *balancing) say(info api.BalancerInfo) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.info = info
}

func (b *balancing) said(v *placement.View) api.BalancerInfo {
	if !balance.Enabled(v) {
		return api.BalancerInfo{}
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.info
}

// balance runs until ctx ends.
func (n *Node) balance(ctx context.Context) {
	var b *balance.Balancer // nil: it is not this node's turn
	var grower *balance.Grower
	begin := time.Now()
	wanted := func(v *placement.View) bool { return balance.Enabled(v) || v.Ready && v.AutoGroups }
	for range router.Every(ctx, balance.New(n.cfg.Balance).Interval()) {
		v, err := n.places.WaitFor(ctx, wanted)
		if err != nil {
			return
		}
		if !(local{n}).Leads(0) || n.stopping.Load() {
			b = nil
			n.balancing.say(api.BalancerInfo{})
		} else {
			if b == nil {
				b, grower = balance.New(n.cfg.Balance), balance.NewGrower(n.cfg.Balance)
				n.recall(ctx, v, b)
			}
			now := time.Unix(0, 0).Add(time.Since(begin)) // it goes on while a wall clock jumps
			reports := n.reports(ctx)
			n.grow(ctx, grower, now, reports)
			n.rebalance(ctx, b, now, reports)
		}
	}
}

// grow adds shard groups if the cluster needs them.
func (n *Node) grow(ctx context.Context, g *balance.Grower, now time.Time, reports []*balance.Report) {
	command, reason := g.Step(now, n.places.View(), reports)
	if command == nil {
		return
	}
	if err := router.Propose(ctx, n.places, *command); err != nil {
		n.log.Debug("no shard groups were added", "error", err)
		return
	}
	plan := &command.Grow.Plan
	n.log.Info("shard groups added", "groups", len(plan.New), "because", reason, "partitions", len(plan.Moves))
}

// rebalance is one step of the balancer.
func (n *Node) rebalance(ctx context.Context, b *balance.Balancer, now time.Time, reports []*balance.Report) {
	clock := n.clocks.agreed.Now()
	command, info := b.Step(now, clock, n.places.View(), reports)
	n.balancing.say(info)
	if name, record := b.Hours.Record(); record != nil {
		n.keepHour(ctx, name, record)
	}
	if command == nil {
		return
	}
	switch err := router.Propose(ctx, n.places, *command); {
	case err != nil:
		n.log.Debug("the balancer's proposal was not carried out", "error", err)
	case command.Rebalance != nil:
		p := &command.Rebalance.Proposal
		n.log.Info("balancer", "proposal", p.Number, "changes", p.What, "because", p.Reason, "partitions", p.Count, "uneven", p.Before, "predicted", p.Predicted)
	case command.Judge != nil:
		n.log.Info("balancer", "proposal", command.Judge.Number, "verdict", command.Judge.Verdict, "gained", command.Judge.Gained)
	}
}

// reports are those of the nodes that answer within a second.
func (n *Node) reports(ctx context.Context) []*balance.Report {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	v := n.places.View()
	out := make([]*balance.Report, len(v.Nodes))
	n.engine.Parallel(len(out), func(i int) {
		if id := v.Nodes[i].ID; id == n.self {
			out[i] = n.engine.Load()
		} else if body, err := n.peers.Call(ctx, id, api.KindLoad, nil); err == nil {
			if r, err := balance.ReadReport(id, body); err == nil {
				out[i] = r
			}
		}
	})
	// The balancer sees whose partitions are missing.
	return slices.DeleteFunc(out, func(r *balance.Report) bool { return r == nil })
}

// hoursKept is the collection of the hours in which it is recorded where requests came from. It exists
// when leaders follow the load and nodes are in several places.
const hoursKept = api.TrafficRecords

type keptHour struct {
	Hour []byte `idb:"hour"`
}

func (n *Node) keepHour(ctx context.Context, name string, record []byte) {
	if n.places.View().Leaders != api.LeadersAuto {
		return
	}
	db, err := n.own.get(ctx)
	if err == nil { // where writes create no collections too, and without history
		_, err = db.CreateCollection(ctx, hoursKept, client.CollectionOptions{RetentionSeconds: 60})
	}
	if err == nil {
		_, err = db.Collection(hoursKept).Put(ctx, name, keptHour{record})
	}
	if err != nil {
		n.log.Debug("an hour's traffic was not recorded", "error", err)
	}
}

// recall reads the hours that other nodes have recorded. Without them leaders follow the last hour.
func (n *Node) recall(ctx context.Context, v *placement.View, b *balance.Balancer) {
	if _, ok := v.Collection(hoursKept); !ok || v.Leaders != api.LeadersAuto {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	err := func() error {
		db, err := n.own.get(ctx)
		if err != nil {
			return err
		}
		for doc, err := range db.Collection(hoursKept).Scan(ctx) {
			if err != nil {
				return err
			}
			var kept keptHour
			if err := doc.Decode(&kept); err != nil {
				return err
			}
			if err := b.Hours.Load(kept.Hour); err != nil {
				return err
			}
		}
		return nil
	}()
	if err != nil {
		n.log.Info("the recorded hours of traffic cannot be read; leaders follow the last hour", "error", err)
	}
}
