package placement

import (
	"slices"
	"strings"

	"github.com/impossibledb/idb/client/api"
)

// InitCluster forms the cluster. Applied again with the same cluster ID it
// changes nothing and succeeds.
type InitCluster struct {
	ClusterID string
	Members   []NodeID
	Nodes     []Node
	Groups    []Group
	Owners    []GroupID
	Leaders   api.Leaders // by which the preferred leaders of Groups were planned
}

func (c *InitCluster) apply(s *State) *Result {
	if s.ClusterID != "" {
		if s.ClusterID == c.ClusterID {
			return &Result{ClusterID: s.ClusterID}
		}
		r := reject(api.CodeClusterExists, "this is cluster %s already", s.ClusterID)
		r.ClusterID = s.ClusterID
		return r
	}
	next := State{
		ClusterID: c.ClusterID, Members: c.Members, Epoch: 1, Groups: c.Groups, Owners: c.Owners,
		Catalog: s.Catalog + 1, Nodes: slices.Clone(c.Nodes), Settings: s.Settings, NextCollection: s.NextCollection,
		Leaders: c.Leaders, Level: lowestLevel(c.Nodes),
		Journal: s.Journal,
	}
	slices.SortFunc(next.Nodes, func(a, b Node) int { return strings.Compare(string(a.ID), string(b.ID)) })
	if err := next.check(); err != nil || c.ClusterID == "" || len(c.Groups) == 0 || len(c.Owners) == 0 {
		return reject(api.CodeBadClusterRequest, "the first map is incomplete: %d nodes, %d groups, %d partitions (%v)",
			len(c.Nodes), len(c.Groups), len(c.Owners), err)
	}
	*s = next
	return &Result{ClusterID: s.ClusterID}
}

func (*InitCluster) traits() traits { return traits{kind: kindInitCluster, level: Level1} }

func (c *InitCluster) fields(f *codec) {
	f.since(levelsVersion, slices.ContainsFunc(c.Nodes, hasLevel))
	f.text(&c.ClusterID)
	f.nodeIDs(&c.Members)
	each(f, &c.Nodes, f.node)
	each(f, &c.Groups, f.group)
	f.groupIDs(&c.Owners)
	f.leaders(&c.Leaders)
}

// FinishInit records that every shard group has a leader and owns its partitions.
type FinishInit struct{ ClusterID string }

func (c *FinishInit) apply(s *State) *Result {
	if s.ClusterID != c.ClusterID || s.ClusterID == "" {
		return reject(api.CodeWrongCluster, "this is cluster %q, not %q", s.ClusterID, c.ClusterID)
	}
	if !s.Ready {
		s.Ready = true
		s.Catalog++
	}
	return &Result{ClusterID: s.ClusterID}
}

func (*FinishInit) traits() traits { return traits{kind: kindFinishInit, level: Level1} }

func (c *FinishInit) fields(f *codec) { f.text(&c.ClusterID) }

// UpsertNode registers a node's current addresses and labels. It is rejected if the node is registered with another
// incarnation.
type UpsertNode struct{ Node Node }

func (*UpsertNode) traits() traits { return traits{kind: kindUpsertNode, level: Level1} }

func (c *UpsertNode) apply(s *State) *Result { return s.upsertNode(c.Node) }

func (c *UpsertNode) fields(f *codec) {
	f.since(levelsVersion, hasLevel(c.Node))
	f.node(&c.Node)
}

func (s *State) upsertNode(n Node) *Result {
	i, found := findNode(s.Nodes, n.ID)
	if found {
		old := s.Nodes[i]
		if old == n {
			return &Result{}
		}
		if old.Incarnation != n.Incarnation {
			return reject(api.CodeWrongCluster,
				"node %s was wiped or replaced: the cluster knows it as incarnation %s, and this is %s (stop this one; a node with an empty data directory joins with --join)",
				n.ID, old.Incarnation, n.Incarnation)
		}
		s.Nodes = slices.Clone(s.Nodes)
		s.Nodes[i] = n
		s.Catalog++
		return &Result{}
	}
	if s.Level >= Level2 {
		return reject(api.CodeWrongCluster, "node %s is no member of the cluster any more (stop it; to have it back, start it with an empty data directory and --join)", n.ID)
	}
	if len(s.Nodes) >= s.Level.maxNodes() {
		return reject(api.CodeBadRequest, "the cluster has %d nodes, which is the limit", len(s.Nodes))
	}
	if n.ID == "" {
		return reject(api.CodeBadRequest, "a node without an ID cannot be registered")
	}
	s.Nodes = slices.Insert(slices.Clone(s.Nodes), i, n)
	s.Catalog++
	return &Result{}
}
