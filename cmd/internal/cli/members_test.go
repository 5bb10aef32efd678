package cli

import (
	"slices"
	"strings"
	"testing"

	"github.com/impossibledb/idb/client/api"
)

// Status says how far every replica is that moves, and about how long it takes.
func TestMovingReplicas(t *testing.T) {
	t.Parallel()
	joining := func(g uint32, n string, generation uint64) api.ReplicaInfo {
		return api.ReplicaInfo{Group: g, Node: n, Generation: generation, Joining: true}
	}
	s := api.ClusterStatus{
		Topology: api.Topology{
			ClusterID: "c", Nodes: []api.NodeInfo{{ID: "n1"}, {ID: "n3"}}, Waiting: []api.NodeInfo{{ID: "n4", ClientAddr: "h4:7400"}},
			Groups:   []api.GroupInfo{{ID: 1, Replicas: []string{"n1", "n3"}}, {ID: 2, Replicas: []string{"n1", "n3"}}},
			Replicas: []api.ReplicaInfo{{Group: 0, Node: "n1", Generation: 1}, {Group: 0, Node: "n2", Generation: 2, Leaving: true}, joining(1, "n3", 3), joining(2, "n3", 4), joining(3, "n3", 5)},
		},
		Nodes: []api.NodeAnswer{
			{ID: "n1", Status: api.NodeStatus{Ready: true, Groups: []api.GroupStatus{{ID: 1, State: "leader", Commit: 500, Applied: 500}, {ID: 2, State: "leader", Commit: 1500, Applied: 1500}}}},
			{ID: "n3", Status: api.NodeStatus{Groups: []api.GroupStatus{
				{ID: 1, State: "follower", Generation: 3, Rebuild: api.Rebuild{Building: true, Received: 1 << 30, Expected: 4 << 30, Millis: 60_000}},
				{ID: 2, State: "follower", Generation: 4, Commit: 1500, Applied: 300},
				{ID: 3, State: "follower", Generation: 2}, // the former one
			}}},
		},
	}
	v := newStatusView(s)
	want := []string{
		"placement on n2: leaving",
		"g1 on n3: building, 25 % of 4.0 GiB, 3m0s left",
		"g2 on n3: catching up, log entries behind: 1,200",
		"g3 on n3: waiting for its node",
	}
	if got := v.movingForEyes(); !slices.Equal(got, want) {
		t.Errorf("%q\nwant %q", got, want)
	}
	var out strings.Builder
	if err := v.writeTable(&out); err != nil || !strings.Contains(out.String(), "\nNodes waiting to join: n4 (h4:7400) (use idb cluster add") {
		t.Errorf("%v\n%s", err, out.String())
	}
}
