package cli

import (
	"strings"
	"testing"

	"github.com/impossibledb/idb/client/api"
)

func TestStatusOfRegions(t *testing.T) {
	t.Parallel()
	s := api.ClusterStatus{Members: []string{"n1", "n3", "n4"}}
	s.Topology = api.Topology{ClusterID: "c", LeaderRegion: "eu", Groups: []api.GroupInfo{{ID: 1, Replicas: []string{"n1", "n3", "n4"}}}}
	for _, n := range []api.NodeInfo{{ID: "n1", Region: "eu"}, {ID: "n2", Region: "eu"}, {ID: "n3", Region: "us"}, {ID: "n4", Region: "ap"}} {
		s.Topology.Nodes = append(s.Topology.Nodes, n)
		s.Nodes = append(s.Nodes, api.NodeAnswer{ID: n.ID, Status: api.NodeStatus{Node: n, Ready: true}})
	}
	s.Nodes[0].Status.RoundTrips = []api.RoundTrip{{Node: "n3", Micros: 91_000}}
	s.Nodes[1].Status.RoundTrips = []api.RoundTrip{{Node: "n3", Micros: 80_400}}
	shows := func(lines ...string) {
		t.Helper()
		var b strings.Builder
		if err := newStatusView(s).writeTable(&b); err != nil {
			t.Fatal(err)
		}
		for _, line := range lines {
			if !strings.Contains(strings.Join(strings.Fields(b.String()), " "), line) {
				t.Errorf("no %q in\n%s", line, &b)
			}
		}
	}
	shows("3, leaders in eu", "any 1 node, or the loss of any one region", "eu n1 n2 - - 80 ms available")
	s.Topology.Groups[0].Replicas = []string{"n1", "n2", "n3"}
	shows("any 1 node; not the loss of every region", "80 ms stops g1", "us n3 - - - available")
	s.Nodes[3].Error = "no answer"
	shows("no further node failure", "us n3 - - - stops placement", "ap n4 - - - available")
}
