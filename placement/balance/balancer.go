package balance

import (
	"fmt"
	"slices"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/placement"
)

// Options configure a Balancer or a Grower. Zero values select the production defaults.
type Options struct {
	// Interval is how often reports are collected. Zero means 5s.
	Interval time.Duration
	// Window is the period over which loads are measured. Too short mistakes noise for load; too long reacts late.
	// Zero means 30s.
	Window time.Duration
	// BusyRate is the reads and writes per second of an average shard group at which requests get their full weight.
	// Below it, moves cost more than they gain. Zero means 50.
	BusyRate float64
	// Documents and Bytes are the sizes of an average shard group at which stored data gets its full weight. Zero
	// means 100,000 and 256 MiB.
	Documents, Bytes float64
	// MinImbalance is the imbalance below which no partition moves. MinGain is the reduction of the imbalance that a
	// proposal must predict. Zero means 0.15 and 0.08.
	MinImbalance, MinGain float64
	// TargetImbalance is the imbalance at which a proposal adds no more moves. Zero means 0.04.
	TargetImbalance float64
	// MaxMoves bounds the moves of one proposal. It also limits the rate of moves, because the next proposal waits
	// for this one's verdict. Zero means 64.
	MaxMoves int
	// UndoBackoff is how long a move that was undone is not proposed again. Zero means 24h.
	UndoBackoff time.Duration
	// LeaderCooldown is the minimum time between two changes of the preferred leaders. Zero means 1m.
	LeaderCooldown time.Duration
	// GroupBytes is the size of an average shard group at which a Grower doubles their number. Smaller groups
	// are rebuilt sooner, and more transactions span several. Zero means 16 GiB.
	GroupBytes float64
}

func (o Options) withDefaults() Options {
	set(&o.Interval, 5*time.Second)
	set(&o.Window, 30*time.Second)
	set(&o.BusyRate, 50)
	set(&o.Documents, 100_000)
	set(&o.Bytes, 256<<20)
	set(&o.MinImbalance, 0.15)
	set(&o.MinGain, 0.08)
	set(&o.TargetImbalance, 0.04)
	set(&o.MaxMoves, 64)
	set(&o.UndoBackoff, 24*time.Hour)
	set(&o.LeaderCooldown, time.Minute)
	set(&o.GroupBytes, 16<<30)
	return o
}

func set[T comparable](p *T, v T) {
	var zero T
	if *p == zero {
		*p = v
	}
}

// Balancer evens out the load of shard groups. The node that leads the placement group runs it.
//
// Equal numbers of partitions do not mean equal loads. But a move copies a whole partition, and loads fluctuate, so
// reacting to every difference would move data back and forth. The balancer therefore changes one thing at a time,
// and measures its effect. Each Step adds the nodes' reports to the Meter, and then takes the first of these actions
// that applies:
//  1. Wait, if partitions or replicas are moving, or the measurements do not cover a window and all partitions.
//  2. Propose other preferred leaders, at most once per Options.LeaderCooldown.
//  3. Judge the last partition moves, one window after they have finished. They are undone if they gained less than a
//     quarter of the prediction, unless most of the load has ended.
//  4. Propose the move of one replica, to another zone or to an emptier node.
//  5. Propose partition moves, if the imbalance has exceeded Options.MinImbalance for a whole window and the moves
//     are predicted to reduce it by Options.MinGain.
//
// Invariants:
//   - Step returns at most one command, and at most one proposal awaits its verdict.
//   - A proposal carries its number and its epoch, so it takes effect at most once, and only on the map that it was
//     planned for.
//   - The gain is measured against the map without the moves, at the current loads. So a change of the workload is
//     not attributed to the proposal.
//   - A move that was undone is not repeated for Options.UndoBackoff, as long as the state retains its proposal.
//   - Another node can take over at any time. The durable state is in placement.Balance and in the records of Hours.
type Balancer struct {
	o     Options
	meter *Meter // nil: nothing is measured
	Hours Hours  // the history of the locations that requests came from

	epoch           placement.Epoch
	moved           time.Time // when the epoch last changed, or a move was last in progress
	leadersChanged  time.Time // when a change of leaders was last proposed
	imbalancedSince time.Time // since when moves have seemed worthwhile; zero: they do not
	imbalance       float64   // at the last comparison
}

// New returns a Balancer without measurements.
func New(o Options) *Balancer { return &Balancer{o: o.withDefaults()} }

// Interval returns the time between two calls of Step.
func (b *Balancer) Interval() time.Duration { return b.o.Interval }

// Enabled reports whether loads must be measured, because the balancer is not off or leaders follow the load.
func Enabled(v *placement.View) bool {
	return v.Ready && v.Level >= placement.Level3 && (v.Balance.Mode != api.BalanceOff || v.Leaders == api.LeadersAuto)
}

// Step processes one round of reports. It returns the command to propose to the placement group, or nil, and the
// status for operators. clock is the wall clock time. now is used only to measure durations.
func (b *Balancer) Step(now, clock time.Time, v *placement.View, reports []*Report) (*placement.Command, api.BalancerInfo) {
	if !Enabled(v) {
		b.meter, b.imbalancedSince = nil, time.Time{}
		return nil, api.BalancerInfo{}
	}
	if b.meter == nil || len(b.meter.sizes) != int(v.Partitions()) {
		b.meter, b.moved = NewMeter(int(v.Partitions()), b.o.Window), now
	}
	b.meter.Add(now, reports)
	b.Hours.observe(clock, b.meter)
	loads := b.meter.Loads()
	info := api.BalancerInfo{Measuring: true, Groups: groupLoads(v, loads), Hot: b.hot(v, loads)}
	if len(v.Moves) > 0 || v.Epoch != b.epoch {
		b.epoch, b.moved = v.Epoch, now
	}
	command, state, would := b.decide(now, clock, v, loads)
	info.State, info.Uneven = state, uint32(thousandths(b.imbalance))
	follows := would != nil && would.What == placement.ProposeLeaders.String() && v.Leaders == api.LeadersAuto
	if would != nil && v.Balance.Mode == api.BalanceDryRun && !follows {
		info.Would, command = []api.ProposalInfo{*would}, nil
	}
	switch {
	case command == nil || command.Rebalance == nil:
	case command.Rebalance.Do.SetLeaders != nil:
		b.leadersChanged = now
	case command.Rebalance.Do.StartMoves != nil:
		b.imbalancedSince = time.Time{}
	}
	return command, info
}

// decide returns the first action that applies, in the order that Balancer lists. Only one thing changes at a time,
// so that its effect can be measured.
func (b *Balancer) decide(now, clock time.Time, v *placement.View, loads []Load) (c *placement.Command, state string, would *api.ProposalInfo) {
	switch {
	case len(v.Moves) > 0:
		return nil, fmt.Sprintf("waiting for partition moves: %d", len(v.Moves)), nil
	case slices.ContainsFunc(v.Replicas, func(r placement.ReplicaState) bool { return r.Joining || r.Leaving }):
		return nil, "waiting for replica changes", nil
	case len(v.Ending) > 0 && slices.ContainsFunc(v.Owners, func(g placement.GroupID) bool { return slices.Contains(v.Ending, g) }):
		return nil, "waiting for a shard group that is being removed and still has partitions (idb cluster move)", nil
	case !b.meter.HasAllSizes():
		return nil, "waiting for some shard groups to report their partition sizes", nil
	case !b.meter.Full():
		return nil, "measures loads", nil
	}
	propose := func(p placement.Proposal, do placement.Command) (*placement.Command, string, *api.ProposalInfo) {
		p.Number, p.At = v.Balance.Last+1, uint64(clock.UnixMilli())
		info := p.Info()
		info.Number = 0
		return &placement.Command{Rebalance: &placement.Rebalance{Epoch: v.Epoch, Proposal: p, Do: do}}, "proposes: " + p.Reason, &info
	}
	if now.Sub(b.leadersChanged) >= b.o.LeaderCooldown || b.leadersChanged.IsZero() {
		if preferred, why := b.leaders(clock, v); why != "" {
			return propose(placement.Proposal{What: placement.ProposeLeaders, Reason: why, Verdict: placement.Done},
				placement.Command{SetLeaders: &placement.SetLeaders{Leaders: v.Leaders, Preferred: preferred, Region: v.LeaderRegion}})
		}
	}
	if v.Balance.Mode == api.BalanceOff {
		return nil, "only leaders follow the load; partitions stay (idb cluster balance)", nil
	}
	x, requests := newProblem(&b.o, v.RemainingGroups(), v.Owners, loads)
	if c, open := b.judge(now, v, x, requests); c != nil || open {
		return c, "measuring the effect of the last proposal", nil
	}
	if plan, why := v.PlanReplicaMove(); plan != nil {
		return propose(placement.Proposal{What: placement.ProposeReplicas, Reason: why, Verdict: placement.Done}, placement.Command{Arrange: plan})
	}
	_, before := x.imbalance()
	b.imbalance = before
	why := x.reason()
	if before < b.o.MinImbalance || v.BuildsValueIndex() {
		b.imbalancedSince = time.Time{}
		return nil, fmt.Sprintf("the shard groups are balanced: %s", why), nil
	}
	moves := x.solve(&b.o, loads, b.bannedMoves(clock, v))
	_, after := x.imbalance()
	if before-after < b.o.MinGain {
		b.imbalancedSince = time.Time{}
		return nil, fmt.Sprintf("no moves would help: %s", why), nil
	}
	if b.imbalancedSince.IsZero() {
		b.imbalancedSince = now
	}
	if now.Sub(b.imbalancedSince) < b.o.Window { // the imbalance has not lasted a whole window yet
		return nil, fmt.Sprintf("checking whether the imbalance persists: %s", why), nil
	}
	start := &placement.StartMoves{}
	for _, m := range moves {
		start.Moves = append(start.Moves, placement.MoveOrder{Partition: m.Partition, To: m.To})
	}
	return propose(placement.Proposal{
		What: placement.ProposePartitions, Reason: why, Moves: moves, Count: uint64(len(moves)), Verdict: placement.Measuring,
		Before: thousandths(before), Predicted: thousandths(after), Requests: uint64(60 * requests),
	}, placement.Command{StartMoves: start})
}

func thousandths(v float64) uint64 { return uint64(max(0, 1000*v+0.5)) }

// judge returns the verdict on the last proposal. It compares the imbalance with that of the map without the
// proposal's moves, at the current loads. open is set if other proposals must wait for the verdict.
func (b *Balancer) judge(now time.Time, v *placement.View, x *problem, requests float64) (c *placement.Command, open bool) {
	i := slices.IndexFunc(v.Balance.Proposals, func(p placement.Proposal) bool { return p.Verdict == placement.Measuring })
	if i < 0 {
		return nil, false
	}
	if now.Sub(b.moved) < b.o.Window {
		return nil, true
	}
	p := &v.Balance.Proposals[i]
	_, is := x.imbalance()
	without := *x
	without.owner = slices.Clone(x.owner)
	for _, m := range p.Moves {
		from := slices.IndexFunc(x.groups, func(g placement.Group) bool { return g.ID == m.From })
		if from >= 0 && int(m.Partition) < len(x.owner) && x.groups[x.owner[m.Partition]].ID == m.To {
			without.owner[m.Partition] = from
		}
	}
	without.sumLoads()
	_, was := without.imbalance()
	verdict := placement.Judge{Number: p.Number, Verdict: placement.Undone, Gained: int64(thousandths(was)) - int64(thousandths(is))}
	switch {
	case 4*verdict.Gained >= int64(p.Before)-int64(p.Predicted):
		verdict.Verdict = placement.Helped
	case 2*60*requests < float64(p.Requests):
		verdict.Verdict = placement.Idle
	case v.Balance.Mode != api.BalanceOn:
		return nil, false // an undo would move partitions
	}
	return &placement.Command{Judge: &verdict}, true
}

// bannedMoves returns a predicate for the moves that were undone within Options.UndoBackoff.
func (b *Balancer) bannedMoves(clock time.Time, v *placement.View) func(placement.PartitionID, placement.GroupID) bool {
	bad := map[placement.MoveOrder]bool{}
	for i := range v.Balance.Proposals {
		p := &v.Balance.Proposals[i]
		if p.Verdict == placement.Undone && clock.Sub(time.UnixMilli(int64(p.At))) < b.o.UndoBackoff {
			for _, m := range p.Moves {
				bad[placement.MoveOrder{Partition: m.Partition, To: m.To}] = true
			}
		}
	}
	return func(p placement.PartitionID, to placement.GroupID) bool {
		return bad[placement.MoveOrder{Partition: p, To: to}]
	}
}

func groupLoads(v *placement.View, loads []Load) []api.GroupLoad {
	by := make(map[placement.GroupID]*Load, len(v.Groups))
	for _, g := range v.Groups {
		by[g.ID] = &Load{}
	}
	for p, g := range v.Owners {
		by[g].add(&loads[p])
	}
	out := make([]api.GroupLoad, len(v.Groups))
	for i, g := range v.Groups {
		l := by[g.ID]
		out[i] = api.GroupLoad{
			ID: uint32(g.ID), Documents: uint64(l.Documents), Bytes: uint64(l.Bytes), Reads: uint64(60*l.Reads + 0.5), Writes: uint64(60*l.Writes + 0.5),
		}
	}
	return out
}

// hot returns the documents with at least half as many reads and writes as an average group.
func (b *Balancer) hot(v *placement.View, loads []Load) (out []api.HotDocument) {
	of := make(map[placement.GroupID]float64, len(v.Groups))
	all := 0.0
	for p, g := range v.Owners {
		of[g] += loads[p].Reads + loads[p].Writes
		all += loads[p].Reads + loads[p].Writes
	}
	mean := all / float64(len(v.RemainingGroups()))
	if mean < b.o.BusyRate/2 {
		return nil
	}
	hot, rates := b.meter.hot()
	for i, h := range hot {
		c, ok := v.CollectionByID(h.Collection)
		if rates[i] < mean/2 || !ok {
			continue
		}
		g := v.Owner(h.Partition)
		out = append(out, api.HotDocument{
			Collection: c.Name, ID: h.ID, Partition: uint32(h.Partition), Group: uint32(g), Share: uint32(min(1000, thousandths(rates[i]/max(of[g], 1e-9)))),
		})
	}
	slices.SortFunc(out, func(a, b api.HotDocument) int {
		if a.Group != b.Group {
			return int(a.Group) - int(b.Group)
		}
		return int(b.Share) - int(a.Share)
	})
	return out
}
