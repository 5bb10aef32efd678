package mongo

import (
	"runtime"
	"testing"
	"time"

	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router/engine"
	"github.com/impossibledb/idb/router/routertest"
)

func TestDriversAreSteeredToTheLeader(t *testing.T) {
	for _, tc := range []struct {
		name, set, region  string
		nodes, groups      int
		leader             placement.NodeID
		fixed, busy, delay bool
	}{
		{name: "follower", nodes: 3, groups: 1, leader: "n2", delay: true},
		{name: "leader", nodes: 3, groups: 1, leader: "n1"},
		{name: "busy leader", nodes: 3, groups: 1, leader: "n1", busy: true, delay: true},
		{name: "one node", nodes: 1, groups: 1, leader: "n1", busy: true},
		{name: "two groups", nodes: 3, groups: 2, leader: "n2"},
		{name: "fixed groups", nodes: 3, groups: 1, leader: "n2", fixed: true},
		{name: "two regions", nodes: 3, groups: 1, leader: "n2", region: "far"},
		{name: "replica set", nodes: 3, groups: 1, leader: "n2", set: "rs0"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			c := routertest.NewFakeCluster(t, tc.nodes, tc.groups)
			c.Groups[1].SetLeader(tc.leader)
			e := routertest.Component[*engine.Engine](c.Nodes["n1"].Router)
			leader, _ := e.Opts.Placement.View().Node(tc.leader)
			leader.Region = tc.region
			c.Place(placement.Command{UpsertNode: &placement.UpsertNode{Node: leader}})
			c.Place(placement.Command{SetAutoGroups: &placement.SetAutoGroups{Request: c.RequestID(), On: !tc.fixed}})
			routertest.Until(t, "the setting", func() bool { return e.Opts.Placement.View().AutoGroups != tc.fixed })
			used := map[bool]time.Duration{true: 1000 * time.Hour}[tc.busy]
			s, addr := serve(t, Options{Engine: e, ReplicaSet: tc.set, CPUTime: func() time.Duration { return used }})
			s.cpu.sampled = time.Now().Add(-cpuWindow)
			if got := s.delaysHello(); got != tc.delay {
				t.Errorf("hello is delayed: %t", got)
			}
			began := time.Now()
			dial(t, addr).ask(`{"hello":1,"$db":"admin"}`)
			if took := time.Since(began); tc.delay && took < steeringDelay {
				t.Errorf("hello took %v", took)
			}
		})
	}
}

func TestLeaderStaysBusyWhenRequestsSpread(t *testing.T) {
	var m cpuMeter
	now, used := time.Now(), time.Hour
	for i, step := range []struct {
		share float64
		busy  bool
	}{{1, false}, {0.6, false}, {0.8, true}, {0.3, true}, {0.1, false}, {0.3, false}} {
		now = now.Add(cpuWindow)
		used += time.Duration(step.share * float64(runtime.GOMAXPROCS(0)) * float64(cpuWindow))
		if got := m.isBusy(now, func() time.Duration { return used }); got != step.busy {
			t.Errorf("sample %d, of %.1f: busy is %t", i, step.share, got)
		}
	}
}
