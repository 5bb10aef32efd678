package cli

import (
	"fmt"
	"io"
	"testing"
	"time"

	"github.com/prometheus/procfs"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/placement/balance"
)

// BenchmarkScale says what a cluster of 100 nodes with 250 shard groups costs those who look after it,
// and clusters of half and a quarter of that: what more than doubles from one to the next grows faster
// than the cluster.
func BenchmarkScale(b *testing.B) {
	for _, size := range []struct{ nodes, groups, partitions int }{{25, 63, 2503}, {50, 125, 5003}, {100, 250, 10007}} {
		s := newScaled(b, size.nodes, size.groups, size.partitions)
		run := func(what string, f func() (bytes int)) {
			b.Run(fmt.Sprintf("%s/nodes=%d/groups=%d", what, size.nodes, size.groups), func(b *testing.B) {
				b.ReportAllocs()
				bytes := 0
				before := processorTime(b)
				for b.Loop() {
					bytes = f()
				}
				// On a busy machine the time that passes says little.
				b.ReportMetric(float64(processorTime(b)-before)/float64(b.N)/1e6, "cpu-ms/op")
				if bytes > 0 {
					b.ReportMetric(float64(bytes), "message-B")
				}
			})
		}
		run("map", func() int { // a group more
			if _, err := placement.ComputeMap(s.ids(size.groups+1), uint32(size.partitions), s.owners); err != nil {
				b.Fatal(err)
			}
			return 0
		})
		run("replicas", func() int {
			if _, err := placement.PlanGroups(s.nodes, size.groups, 3, api.LeadersSpread); err != nil {
				b.Fatal(err)
			}
			return 0
		})
		run("state", func() int { // that every node hears after a change
			m := placement.NewMachine()
			snapshot, err := s.m.Snapshot()
			if err == nil {
				err = m.Restore(snapshot)
			}
			if err != nil {
				b.Fatal(err)
			}
			return len(snapshot)
		})
		run("report", func() int { // of one node, every five seconds
			body := s.reports(1)[0].Append(nil)
			if _, err := balance.ReadReport("n", body); err != nil {
				b.Fatal(err)
			}
			return len(body)
		})
		step := func(hot float64) func() int {
			balancer := balance.New(balance.Options{})
			at := time.Unix(0, 0)
			round := uint64(0)
			return func() int {
				for range 16 { // past the time in which it only measures
					round++
					at = at.Add(balancer.Interval())
					balancer.Step(at, at, s.m.View(), s.reports(round, hot))
				}
				return 0
			}
		}
		run("balancer-even-16-steps", step(1))
		run("balancer-hot-16-steps", step(40))
		run("status", func() int { // the answer of a node, and what people see of it
			status := s.status()
			body := api.Append(nil, status)
			var read api.ClusterStatus
			if err := api.Decode(body, &read); err != nil {
				b.Fatal(err)
			}
			if err := newStatusView(read).writeTable(io.Discard); err != nil {
				b.Fatal(err)
			}
			return len(body)
		})
	}
}

// processorTime is what the process has had of the processors.
func processorTime(b *testing.B) time.Duration {
	p, err := procfs.Self()
	if err != nil {
		b.Skip(err)
	}
	s, err := p.Stat()
	if err != nil {
		b.Skip(err)
	}
	return time.Duration(s.CPUTime() * float64(time.Second))
}

// scaled is a cluster of some size, without its nodes.
type scaled struct {
	nodes  []placement.Node
	groups []placement.Group
	owners []placement.GroupID
	m      *placement.Machine
}

func newScaled(b *testing.B, nodes, groups, partitions int) *scaled {
	s := &scaled{m: placement.NewMachine()}
	for i := range nodes {
		s.nodes = append(s.nodes, placement.Node{
			ID: placement.NodeID(fmt.Sprintf("n%03d", i+1)), ClientAddr: fmt.Sprintf("10.0.0.%d:7400", i), PeerAddr: fmt.Sprintf("10.0.0.%d:7401", i),
			HTTPAddr: fmt.Sprintf("10.0.0.%d:7402", i), Zone: string(rune('a' + i%3)), Incarnation: fmt.Sprintf("%032d", i), Level: placement.LatestLevel,
		})
	}
	var err error
	if s.groups, err = placement.PlanGroups(s.nodes, groups, 3, api.LeadersSpread); err != nil {
		b.Fatal(err)
	}
	if s.owners, err = placement.ComputeMap(s.ids(groups), uint32(partitions), nil); err != nil {
		b.Fatal(err)
	}
	for i, c := range []placement.Command{
		{InitCluster: &placement.InitCluster{ClusterID: "c", Members: placement.PlanMembers(s.nodes), Nodes: s.nodes, Groups: s.groups, Owners: s.owners}},
		{FinishInit: &placement.FinishInit{ClusterID: "c"}},
		{SetBalance: &placement.SetBalance{Request: api.RequestID{Time: 1}, Mode: api.BalanceDryRun}},
	} {
		if r, err := s.m.Apply(uint64(i+1), c.Encode()); err != nil || r.Code != api.CodeOK {
			b.Fatal(r, err)
		}
	}
	return s
}

func (s *scaled) ids(n int) (ids []placement.GroupID) {
	for i := range n {
		ids = append(ids, placement.GroupID(i+1))
	}
	return ids
}

// reports are those of all nodes after so many rounds. Every 250th partition is hot.
func (s *scaled) reports(round uint64, hot ...float64) []*balance.Report {
	out := make([]*balance.Report, len(s.nodes))
	index := map[placement.NodeID]int{}
	for i, n := range s.nodes {
		out[i], index[n.ID] = &balance.Report{Node: n.ID, Start: 1}, i
	}
	for p, g := range s.owners {
		r := out[index[s.groups[g-1].Preferred]]
		served := balance.PartitionStats{Partition: placement.PartitionID(p), Led: true, Documents: 1000, Bytes: 1 << 20, Reads: 50 * round, Writes: 15 * round}
		if len(hot) > 0 && p%250 == 0 {
			served.Reads = uint64(float64(served.Reads) * hot[0])
		}
		r.Partitions = append(r.Partitions, served)
	}
	return out
}

func (s *scaled) status() *api.ClusterStatus {
	v := s.m.View()
	status := &api.ClusterStatus{Topology: v.Topology()}
	for _, n := range v.Nodes {
		a := api.NodeAnswer{ID: string(n.ID), Status: api.NodeStatus{Node: n.Info(), Ready: true}}
		for _, g := range v.Groups {
			if !g.Has(n.ID) {
				continue
			}
			state := "follower"
			if g.Preferred == n.ID {
				state = "leader"
			}
			a.Status.Groups = append(a.Status.Groups, api.GroupStatus{ID: uint32(g.ID), State: state, Leader: string(g.Preferred), Term: 2, Commit: 1e6, Applied: 1e6, Documents: 4e4, Bytes: 4e7})
		}
		status.Nodes = append(status.Nodes, a)
	}
	return status
}
