package balance

import (
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/placement"
)

// model is a cluster in numbers: the placement group's real machine, clients as rates of requests with
// chance in them, and moves that take their time. A minute of it takes a millisecond.
type model struct {
	t     testing.TB
	rng   *rand.Rand
	m     *placement.Machine
	index uint64
	asked uint64
	now   time.Time
	b     *Balancer
	info  api.BalancerInfo

	rate      [][2]float64 // by partition: reads and writes a second
	size      []Load       // by partition: Documents and Bytes
	place     []string     // by partition: where its clients are; nil: nowhere in particular
	counts    map[placement.NodeID]map[int]*PartitionStats
	hot       map[placement.PartitionID]float64
	moveTakes time.Duration // a partition; every group gives one away at a time
	busy      map[placement.GroupID]time.Time

	moves int // that were committed
	log   []string
}

func newModel(t testing.TB, seed uint64, nodes, groups, partitions int, o Options) *model {
	x := &model{
		t: t, rng: rand.New(rand.NewPCG(seed, 1)), m: placement.NewMachine(), now: time.Date(2026, 3, 2, 9, 0, 0, 0, time.UTC), b: New(o),
		rate: make([][2]float64, partitions), size: make([]Load, partitions), counts: map[placement.NodeID]map[int]*PartitionStats{},
		moveTakes: 300 * time.Millisecond, busy: map[placement.GroupID]time.Time{}, hot: map[placement.PartitionID]float64{},
	}
	var list []placement.Node
	for i := range nodes {
		list = append(list, placement.Node{ID: placement.NodeID(fmt.Sprintf("n%03d", i+1)), Zone: string(rune('a' + i%3)), Incarnation: "x", Level: placement.LatestLevel})
	}
	placed, err := placement.PlanGroups(list, groups, 3, api.LeadersSpread)
	if err != nil {
		t.Fatal(err)
	}
	ids := make([]placement.GroupID, groups)
	for i := range ids {
		ids[i] = placement.GroupID(i + 1)
	}
	owners, err := placement.ComputeMap(ids, uint32(partitions), nil)
	if err != nil {
		t.Fatal(err)
	}
	x.do(placement.Command{InitCluster: &placement.InitCluster{ClusterID: "c", Members: placement.PlanMembers(list), Nodes: list, Groups: placed, Owners: owners}})
	x.do(placement.Command{FinishInit: &placement.FinishInit{ClusterID: "c"}})
	for p := range x.rate {
		x.rate[p] = [2]float64{3000.0 / float64(partitions), 1000.0 / float64(partitions)}
		x.size[p] = Load{Documents: 400, Bytes: 100 << 10}
	}
	return x
}

func (x *model) request() api.RequestID {
	x.asked++
	return api.RequestID{Time: x.asked, Random: [16]byte{1}}
}

func (x *model) do(c placement.Command) *placement.Result {
	x.t.Helper()
	x.index++
	decoded, err := placement.DecodeCommand(c.Encode())
	if err != nil {
		x.t.Fatalf("%v of %+v", err, c)
	}
	r, err := x.m.Apply(x.index, decoded.Encode())
	if err != nil {
		x.t.Fatal(err)
	}
	if r.Code != api.CodeOK {
		x.log = append(x.log, fmt.Sprintf("%s refused: %s", x.now.Format("15:04:05"), r.Message))
	}
	return r
}

func (x *model) set(mode api.Balance) {
	x.do(placement.Command{SetBalance: &placement.SetBalance{Request: x.request(), Mode: mode}})
}

func (x *model) lead(l api.Leaders) {
	x.do(placement.Command{SetLeaders: &placement.SetLeaders{Request: x.request(), Leaders: l, Preferred: placement.PlanLeaders(x.m.View().Groups, l)}})
}

// chance is how many requests come of an expected number.
func (x *model) chance(expect float64) uint64 {
	return uint64(max(0, expect+math.Sqrt(expect)*x.rng.NormFloat64()+0.5))
}

// reports are those of all nodes: the preferred leaders lead.
func (x *model) reports() (out []*Report) {
	v := x.m.View()
	for i := range v.Nodes {
		r := &Report{Node: v.Nodes[i].ID, Start: 1, Locations: places}
		for p, g := range v.Owners {
			s := x.counts[r.Node][p]
			group, _ := v.Group(g)
			led := group.Preferred == r.Node
			if s == nil && !led {
				continue
			}
			said := PartitionStats{Partition: placement.PartitionID(p)}
			if s != nil {
				said = *s
			}
			if said.Led = led; led {
				said.Documents, said.Bytes = uint64(x.size[p].Documents), uint64(x.size[p].Bytes)
			}
			said.From = slices.Clone(said.From)
			r.Partitions = append(r.Partitions, said)
			if share := x.hot[said.Partition]; share > 0 && said.Led {
				r.Hot = append(r.Hot, Hot{Partition: said.Partition, Collection: 1, ID: "star", Share: uint64(1000 * share)})
			}
		}
		out = append(out, r)
	}
	return out
}

// places are where clients of the model can be.
var places = []string{"/a", "/b", "/c"}

// serve makes the leaders serve the clients' requests of a period.
func (x *model) serve(d time.Duration) {
	v := x.m.View()
	for p, g := range v.Owners {
		group, _ := v.Group(g)
		if x.counts[group.Preferred] == nil {
			x.counts[group.Preferred] = map[int]*PartitionStats{}
		}
		s := x.counts[group.Preferred][p]
		if s == nil {
			s = &PartitionStats{Partition: placement.PartitionID(p), From: make([]uint64, len(places))}
			x.counts[group.Preferred][p] = s
		}
		reads, writes := x.chance(x.rate[p][0]*d.Seconds()), x.chance(x.rate[p][1]*d.Seconds())
		s.Reads += reads
		s.Writes += writes
		if x.place != nil {
			if at := slices.Index(places, x.place[p]); at >= 0 {
				s.From[at] += reads + writes
			}
		}
	}
}

// run lets the cluster go on for a while.
func (x *model) run(d time.Duration) {
	x.t.Helper()
	every := x.b.Interval()
	for end := x.now.Add(d); x.now.Before(end); {
		x.now = x.now.Add(every)
		x.serve(every)
		x.carry(every)
		reports := x.reports()
		for i, r := range reports { // as they travel
			read, err := ReadReport(r.Node, r.Append(nil))
			if err != nil {
				x.t.Fatal(err)
			}
			reports[i] = read
		}
		command, info := x.b.Step(x.now, x.now, x.m.View(), reports)
		x.info = info
		if command != nil {
			x.note(command)
			x.do(*command)
		}
	}
}

// carry moves partitions: each group gives one away at a time.
func (x *model) carry(d time.Duration) {
	left := map[placement.GroupID]time.Duration{}
	for _, m := range slices.Clone(x.m.View().Moves) {
		if left[m.From]+x.moveTakes > d {
			continue
		}
		left[m.From] += x.moveTakes
		x.do(placement.Command{EndMove: &placement.EndMove{Number: m.Number, Commit: true}})
		x.do(placement.Command{MoveDone: &placement.MoveDone{Number: m.Number, Group: m.From}})
		x.do(placement.Command{MoveDone: &placement.MoveDone{Number: m.Number, Group: m.To}})
		x.moves++
	}
	v := x.m.View()
	for _, r := range v.Replicas {
		x.do(placement.Command{Settle: &placement.Settle{Group: r.Group, Node: r.Node, Generation: r.Generation, Joined: r.Joining && !r.Leaving}})
	}
}

func (x *model) note(c *placement.Command) {
	at := x.now.Format("15:04:05")
	switch {
	case c.Rebalance != nil:
		p := &c.Rebalance.Proposal
		line := fmt.Sprintf("%s %s: %s", at, p.What, p.Reason)
		if p.Count > 0 {
			line += fmt.Sprintf("; %d move, uneven %d → %d", p.Count, p.Before, p.Predicted)
		}
		x.log = append(x.log, line)
	case c.Judge != nil:
		x.log = append(x.log, fmt.Sprintf("%s proposal %d: %s, gained %d", at, c.Judge.Number, c.Judge.Verdict, c.Judge.Gained))
	}
}

// apart is by how much less the idlest group has to do than the busiest, by the true rates.
func (x *model) apart() float64 {
	by := map[placement.GroupID]float64{}
	v := x.m.View()
	for p, g := range v.Owners {
		l := Load{Reads: x.rate[p][0], Writes: x.rate[p][1]}
		by[g] += l.work()
	}
	least, most := math.Inf(1), 0.0
	for _, g := range v.Groups {
		least, most = min(least, by[g.ID]), max(most, by[g.ID])
	}
	return (most - least) / most
}
