package cli

import (
	"fmt"
	"testing"

	"github.com/impossibledb/idb/client/api"
)

// Status says which builds run, what idb cluster finalize would enable, and which node is
// in its way.
func TestUpgradeFacts(t *testing.T) {
	t.Parallel()
	type node struct {
		version    string // empty: it does not answer
		registered uint32
		reads      uint32
	}
	const brings = "idb cluster finalize enables partitions that move, more or fewer shard groups; until then, nodes can be downgraded"
	for _, c := range []struct {
		level uint32
		nodes []node
		want  []fact
	}{
		{3, []node{{"0.2", 3, 3}, {"0.2", 3, 3}}, []fact{{"version", "0.2; cluster level 3"}}},
		{2, []node{{"0.1", 2, 2}, {"0.1", 2, 2}}, []fact{{"version", "0.1; cluster level 2"}}},
		{2, []node{{"0.2", 3, 3}, {"0.1", 2, 2}, {"0.2", 3, 3}}, []fact{{"version", "0.2 on n1, n3; 0.1 on n2; cluster level 2"}, {"UPGRADE", "after upgrading n2 to support cluster level 3, " + brings}}},
		{2, []node{{"0.2", 3, 3}, {"0.1", 3, 2}}, []fact{{"version", "0.2 on n1; 0.1 on n2; cluster level 2"}, {"UPGRADE", "after upgrading n2 to support cluster level 3, " + brings}}},
		{2, []node{{"0.2", 3, 3}, {"", 3, 0}}, []fact{{"version", "0.2; cluster level 2"}, {"UPGRADE", brings}}},
	} {
		s := api.ClusterStatus{Topology: api.Topology{ClusterID: "c", Level: c.level}}
		for i, n := range c.nodes {
			id := fmt.Sprintf("n%d", i+1)
			s.Topology.Nodes = append(s.Topology.Nodes, api.NodeInfo{ID: id, Level: n.registered})
			a := api.NodeAnswer{ID: id, Status: api.NodeStatus{Version: n.version, Node: api.NodeInfo{ID: id, Level: n.reads}}}
			if n.version == "" {
				a.Error = "no answer"
			}
			s.Nodes = append(s.Nodes, a)
		}
		if got := newLevelView(s).facts(); fmt.Sprint(got) != fmt.Sprint(c.want) {
			t.Errorf("level %d, %v:\n got  %v\n want %v", c.level, c.nodes, got, c.want)
		}
	}
}
