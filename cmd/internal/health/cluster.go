package health

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/txn/hlc"
)

// Cluster is the state of a cluster as its nodes tell it.
type Cluster struct {
	Formed      bool      // there is a cluster; else Problems has one that says what to do
	Now         time.Time // the latest time that a node answered with
	Collections int       // without those that are being dropped
	Documents   uint64
	Bytes       uint64
	Nodes       []Node
	Groups      []Group // the placement group first
	Problems    []Problem
	Regions     *Regions // nil: all nodes are in one region
}

// States of a node.
const (
	Ready    = "ready"
	Starting = "starting"
	DiskFull = "disk full"
	Down     = "down" // it does not answer
	Lost     = "lost" // the cluster went on without its data, which must not come back
)

// Node is a member of the cluster.
type Node struct {
	api.NodeInfo
	State    string
	Reason   string          // why it is not ready, or does not answer
	Status   *api.NodeStatus // nil if it is down or lost
	Leads    int             // groups
	Replicas int
}

// Group is a Raft group, as its leader tells it, or else its most recent follower.
type Group struct {
	ID         uint32    `json:"id"`
	Name       string    `json:"name"`
	Leader     string    `json:"leader"`              // empty: none
	Preferred  string    `json:"preferred,omitempty"` // who should lead
	Term       uint64    `json:"term"`
	Commit     uint64    `json:"commit"`
	Applied    uint64    `json:"applied"` // by the leader
	Partitions uint32    `json:"partitions"`
	Documents  uint64    `json:"documents"`
	Bytes      uint64    `json:"bytes"`
	Replicas   []Replica `json:"replicas"`
}

// Replica is a node's copy of a group.
type Replica struct {
	Node    string `json:"node"`
	State   string `json:"state"` // leader, follower, candidate, stopped, unknown
	Applied uint64 `json:"applied"`
	// Lag is how many log entries the replica is behind the group's commit
	// index. Nodes do not answer at one instant, so under load a few are normal.
	Lag   uint64 `json:"lag"`
	Error string `json:"error,omitempty"`
}

// Of puts the nodes' answers together.
func Of(s *api.ClusterStatus) *Cluster {
	c := &Cluster{Nodes: []Node{}, Groups: []Group{}, Problems: []Problem{}}
	answers := map[string]*api.NodeAnswer{}
	for i := range s.Nodes {
		a := &s.Nodes[i]
		answers[a.ID] = a
		if t := hlc.Timestamp(a.Status.Now).Time(); a.Error == "" && t.After(c.Now) {
			c.Now = t
		}
	}
	c.Collections = int(s.Topology.Unlisted)
	for _, info := range s.Topology.Collections {
		if !info.Dropping {
			c.Collections++
		}
	}
	if p := notFormed(s); p != nil {
		c.Problems = append(c.Problems, *p)
		return c
	}
	c.Formed = true
	c.addGroups(s, answers)
	c.addNodes(s, answers)
	c.Regions = c.regions(s)
	c.findProblems(s)
	return c
}

// ReplicaOf is a node's replica of a group; nil if the node did not answer or has none.
func ReplicaOf(a *api.NodeAnswer, group uint32) *api.GroupStatus {
	if a == nil || a.Error != "" {
		return nil
	}
	for i := range a.Status.Groups {
		if g := &a.Status.Groups[i]; g.ID == group {
			return g
		}
	}
	return nil
}

func (c *Cluster) addGroups(s *api.ClusterStatus, answers map[string]*api.NodeAnswer) {
	owned := map[uint32]uint32{}
	for _, g := range s.Topology.Owners {
		owned[g]++
	}
	groups := slices.Clone(s.Topology.Groups)
	if !slices.ContainsFunc(groups, func(g api.GroupInfo) bool { return g.ID == 0 }) {
		// The placement group is not in the map that it keeps; its members say that they are.
		p := api.GroupInfo{}
		for i := range s.Nodes {
			if ReplicaOf(&s.Nodes[i], 0) != nil {
				p.Replicas = append(p.Replicas, s.Nodes[i].ID)
			}
		}
		groups = append(groups, p)
	}
	slices.SortFunc(groups, func(a, b api.GroupInfo) int { return cmp.Compare(a.ID, b.ID) })
	for _, info := range groups {
		g := newGroup(info, answers)
		g.Partitions = owned[g.ID]
		c.Documents += g.Documents
		c.Bytes += g.Bytes
		c.Groups = append(c.Groups, g)
	}
}

// newGroup takes leader and term from the newest term that a leader answers
// for, or else from what the most recent follower believes.
func newGroup(info api.GroupInfo, answers map[string]*api.NodeAnswer) Group {
	g := Group{ID: info.ID, Name: placement.GroupID(info.ID).String(), Preferred: info.Preferred, Replicas: []Replica{}}
	var commit uint64
	for _, node := range info.Replicas {
		r := ReplicaOf(answers[node], info.ID)
		if r == nil {
			continue
		}
		commit = max(commit, r.Commit)
		switch {
		case r.State == "leader" && (g.Leader == "" || r.Term > g.Term):
			g.Leader, g.Term, g.Commit, g.Applied = node, r.Term, r.Commit, r.Applied
			g.Documents, g.Bytes = r.Documents, r.Bytes
		case g.Leader == "" && r.Applied >= g.Applied:
			g.Term, g.Commit, g.Applied = max(g.Term, r.Term), r.Commit, r.Applied
			g.Documents, g.Bytes = r.Documents, r.Bytes
		}
	}
	for _, node := range info.Replicas {
		one := Replica{Node: node, State: "unknown"}
		if r := ReplicaOf(answers[node], info.ID); r != nil {
			one.State, one.Applied, one.Error = r.State, r.Applied, r.Error
			one.Lag = commit - min(commit, r.Applied)
		}
		g.Replicas = append(g.Replicas, one)
	}
	return g
}

func (c *Cluster) addNodes(s *api.ClusterStatus, answers map[string]*api.NodeAnswer) {
	leads, replicas := map[string]int{}, map[string]int{}
	for _, g := range c.Groups {
		leads[g.Leader]++
		for _, r := range g.Replicas {
			replicas[r.Node]++
		}
	}
	for _, info := range s.Topology.Nodes {
		n := Node{NodeInfo: info, State: Ready, Leads: leads[info.ID], Replicas: replicas[info.ID]}
		switch a := answers[info.ID]; {
		case DeclaredLost(s, info):
			n.State = Lost
		case a == nil:
			n.State = Down
		case a.Error != "":
			n.State, n.Reason = Down, silence(a)
		default:
			n.Status, n.Reason = &a.Status, a.Status.Reason
			if !a.Status.Ready {
				n.State = Starting
			}
			if a.Status.DiskFull {
				n.State = DiskFull
			}
		}
		c.Nodes = append(c.Nodes, n)
	}
}

// silence is why a node did not answer, without its name and address.
func silence(a *api.NodeAnswer) string {
	if rest, ok := strings.CutPrefix(a.Error, "transport: node "+a.ID+" at "); ok {
		if _, why, ok := strings.Cut(rest, ": "); ok {
			return strings.TrimPrefix(why, "connect: ")
		}
	}
	return a.Error
}

// DeclaredLost says that a node of the cluster is lost, and was not replaced since.
func DeclaredLost(s *api.ClusterStatus, n api.NodeInfo) bool {
	return slices.ContainsFunc(s.Topology.Recoveries, func(r api.RecoveryInfo) bool {
		return slices.Contains(r.Lost, api.LostNode{Node: n.ID, Incarnation: n.Incarnation})
	})
}
