package placement

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm/mutant"
)

// ReplicaState is the state of a replica that was added, rebuilt or removed. A replica that was created with its
// group has none.
type ReplicaState struct {
	Group GroupID // 0: the placement group
	Node  NodeID
	// Generation distinguishes successive replicas of a group on one node. Each request to build or remove a replica
	// assigns a new one. A node that runs an older generation discards it and starts an empty replica.
	Generation uint64
	// Leaving is set until the group's leader has removed the replica from the Raft configuration.
	Leaving bool
	// Joining is set until the replica is a voter. If Leaving is set too, the node's former replica is removed first.
	Joining bool
}

// Arrange changes the nodes of the cluster and reassigns replicas. It is applied at most once per Request.
//
// The placement group records where replicas should be, but each group has its own Raft configuration, which only its
// leader can change. Leaders and nodes can fail between any two steps, so each step is derived from the state and can
// be repeated:
//  1. The proposer plans the command with one of State's Plan methods.
//  2. Apply gives each affected replica a new generation, and marks it as Joining, Leaving or both (ReplicaState).
//  3. A node starts an empty replica for each generation that it is to build (Reconcile).
//  4. The group's leader changes the Raft configuration one server at a time (State.NextChange). It adds a joining
//     replica as a learner and promotes it when it has caught up. It then removes the leaving ones.
//  5. The leader reports each finished change with Settle. A removed node leaves the cluster with its last replica.
//
// Invariants:
//   - Apply rejects a plan that was made at another epoch.
//   - Apply rejects a plan that would restart so many of a group's voters empty that the others are no majority,
//     because the group could lose acknowledged writes. A group that never had a partition is abandoned instead.
//   - A rebuilt replica leaves the configuration before its successor joins. Any other replica stays until all
//     joining ones are voters.
//   - A node discards a replica only when the state says that it is out of the configuration.
//   - Settle names the generation, so a late report cannot finish a newer change.
type Arrange struct {
	Request api.RequestID
	Epoch   Epoch // of the map for which it was planned

	Admit   []Node      // waiting nodes that join the cluster; only ID and Incarnation are used
	Rebuild []ReplicaID // replicas to rebuild on the same node
	Groups  []Group     // the desired replicas of every group, by ID
	Members []NodeID    // the desired voters of the placement group
	Drained []NodeID    // nodes that are to have no replica
	Removed []NodeID    // drained nodes that then leave the cluster, and waiting nodes to remove
}

// ReplicaID identifies a replica.
type ReplicaID struct {
	Group GroupID
	Node  NodeID
}

// Settle reports a finished change of a group's Raft configuration: the replica was removed or, if Joined is set, is
// a voter.
type Settle struct {
	Group      GroupID
	Node       NodeID
	Generation uint64
	Joined     bool
}

// Await registers a node that waits for an operator to admit it to the cluster.
type Await struct{ Node Node }

func (*Await) traits() traits { return traits{kind: kindAwait, version: membersVersion, level: Level1} }

func (c *Await) apply(s *State) *Result { return s.await(c.Node) }

func (c *Await) fields(f *codec) { f.node(&c.Node) }

// ReplicasOf returns the nodes that should have a replica of a group. ID 0 is the placement group.
func (s *State) ReplicasOf(id GroupID) []NodeID {
	if id == 0 {
		return s.Members
	}
	g, _ := s.Group(id)
	return g.Replicas
}

// Serving returns the nodes to poll for the state: the members of the placement group, and former members that have
// not left it yet. During a membership change, only the latter may have the state.
func (s *State) Serving() []NodeID {
	if mutant.On(mutant.LeaversUnasked) {
		return s.Members
	}
	return s.nodesOf(0, nil)
}

// ReplicaState returns the state of one replica. If none is stored, it has generation 0 and no flags.
func (s *State) ReplicaState(g GroupID, n NodeID) ReplicaState {
	if i, ok := s.findReplica(g, n); ok {
		return s.Replicas[i]
	}
	return ReplicaState{Group: g, Node: n}
}

func (s *State) findReplica(g GroupID, n NodeID) (int, bool) {
	return slices.BinarySearchFunc(s.Replicas, ReplicaState{Group: g, Node: n}, compareReplicas)
}

func compareReplicas(a, b ReplicaState) int {
	return cmp.Or(cmp.Compare(a.Group, b.Group), strings.Compare(string(a.Node), string(b.Node)))
}

// setReplica stores the state of a replica, in a clone of s.Replicas.
func (s *State) setReplica(r ReplicaState) {
	i, found := s.findReplica(r.Group, r.Node)
	s.Replicas = slices.Clone(s.Replicas)
	if found {
		s.Replicas[i] = r
		return
	}
	s.Replicas = slices.Insert(s.Replicas, i, r)
}

// WaitingNode returns the node with that ID that waits to be admitted.
func (s *State) WaitingNode(id NodeID) (Node, bool) {
	i := slices.IndexFunc(s.Waiting, func(n Node) bool { return n.ID == id })
	if i < 0 {
		return Node{}, false
	}
	return s.Waiting[i], true
}

func (s *State) await(n Node) *Result {
	if s.Level < Level2 {
		return reject(api.CodeUnavailable, "the cluster takes no new nodes while some of its nodes run an older version (upgrade them, then retry)")
	}
	if known, ok := s.Node(n.ID); ok && known.Incarnation == n.Incarnation {
		return &Result{} // already admitted
	}
	if n.ID == "" || n.Incarnation == "" || n.PeerAddr == "" {
		return reject(api.CodeBadClusterRequest, "a node that wants to join must say its ID, incarnation and peer address; it said %q, %q, %q", n.ID, n.Incarnation, n.PeerAddr)
	}
	if rejection := s.rejectOutdated(&n); rejection != nil {
		return rejection
	}
	i, found := slices.BinarySearchFunc(s.Waiting, n.ID, func(a Node, id NodeID) int { return strings.Compare(string(a.ID), string(id)) })
	switch {
	case found && s.Waiting[i] == n:
		return &Result{}
	case found:
		s.Waiting = slices.Clone(s.Waiting)
		s.Waiting[i] = n
	case len(s.Waiting)+len(s.Nodes) >= s.Level.maxNodes():
		return reject(api.CodeBadClusterRequest, "the cluster has %d nodes and %d that wait, the limit is %d", len(s.Nodes), len(s.Waiting), s.Level.maxNodes())
	default:
		s.Waiting = slices.Insert(slices.Clone(s.Waiting), i, n)
	}
	s.Catalog++
	return &Result{}
}

// rejectOutdated rejects a new node whose build does not support the cluster's level.
func (s *State) rejectOutdated(n *Node) *Result {
	if n.Level.orFirst() >= s.Level {
		return nil
	}
	return reject(api.CodeBadClusterRequest, "node %s reads cluster levels up to %d, and the cluster is at %d (start it with the cluster's version of idb)", n.ID, n.Level.orFirst(), s.Level)
}

// rejectStalePlan rejects a plan that was made for an older state. The result is not stored, so the proposer can plan
// again under the same request ID.
func rejectStalePlan() *Result {
	return reject(api.CodeUnavailable, "the cluster changed while this was planned (retry)")
}

func (s *State) arrange(c *Arrange) *Result {
	if s.Level < Level2 {
		return reject(api.CodeUnavailable, "replicas cannot be moved or rebuilt while some nodes run an older version (upgrade them, then retry)")
	}
	if c.Epoch != s.Epoch && !mutant.On(mutant.PlanOutdated) || len(c.Groups) != len(s.Groups) {
		return rejectStalePlan()
	}
	next := *s
	fresh := map[NodeID]bool{} // known nodes that return with an empty disk
	next.Nodes, next.Waiting = slices.Clone(s.Nodes), slices.Clone(s.Waiting)
	for _, a := range c.Admit {
		n, ok := next.WaitingNode(a.ID)
		if !ok || n.Incarnation != a.Incarnation && !mutant.On(mutant.AnotherAdmitted) {
			return rejectStalePlan()
		}
		// The level has risen while it waited.
		if rejection := s.rejectOutdated(&n); rejection != nil && s.Level >= Level3 {
			return rejection
		}
		next.Waiting = slices.DeleteFunc(next.Waiting, func(w Node) bool { return w.ID == a.ID })
		i, found := slices.BinarySearchFunc(next.Nodes, a.ID, func(n Node, id NodeID) int { return strings.Compare(string(n.ID), string(id)) })
		if found {
			fresh[a.ID], next.Nodes[i] = true, n
			continue
		}
		next.Nodes = slices.Insert(next.Nodes, i, n)
	}
	next.Drained, next.Removed, next.Members = c.Drained, c.Removed, c.Members
	next.Groups = slices.Clone(s.Groups)
	for i := range next.Groups {
		if next.Groups[i].ID != c.Groups[i].ID {
			return rejectStalePlan()
		}
		next.Groups[i].Replicas, next.Groups[i].Preferred = c.Groups[i].Replicas, c.Groups[i].Preferred
	}
	for _, id := range append([]GroupID{0}, idsOf(s.Groups)...) {
		rejection := next.arrangeGroup(s, id, fresh, c.Rebuild)
		if id != 0 && s.unused(id) && (rejection != nil && rejection.Code == api.CodeNoMajority || next.losesVoters(s, id)) {
			next.abandonGroup(id)
			continue
		}
		if rejection != nil {
			return rejection
		}
	}
	next.removeDrainedNodes()
	next.Epoch++
	next.Catalog++
	*s = next
	return &Result{}
}

func idsOf(gs []Group) []GroupID {
	ids := make([]GroupID, len(gs))
	for i, g := range gs {
		ids[i] = g.ID
	}
	return ids
}

// arrangeGroup marks the replicas of a group that must join or leave to match s. old is the state before the command.
func (s *State) arrangeGroup(old *State, id GroupID, fresh map[NodeID]bool, rebuild []ReplicaID) *Result {
	was, now := old.ReplicasOf(id), s.ReplicasOf(id)
	if len(now) == 0 || len(now) > MaxReplicas {
		return reject(api.CodeBadClusterRequest, "%s would have %d replicas; it needs 1 to %d", id, len(now), MaxReplicas)
	}
	voters, lost := 0, 0
	for _, n := range old.nodesOf(id, now) {
		r := old.ReplicaState(id, n)
		had, wanted := slices.Contains(was, n), slices.Contains(now, n)
		rebuilt := fresh[n] || slices.Contains(rebuild, ReplicaID{id, n})
		// A leaving replica counts as a voter only if it is wanted again, because it may have been removed already,
		// or may never have been promoted.
		votes := (had && !r.Joining || !had && wanted && r.Leaving) && (!old.Lost(n) || mutant.On(mutant.LostVotes))
		if votes {
			voters++
		}
		switch {
		case wanted && !slices.ContainsFunc(s.Nodes, func(x Node) bool { return x.ID == n }):
			return reject(api.CodeBadClusterRequest, "%s would have a replica on %s, which is no node of the cluster", id, n)
		case had && wanted && !rebuilt, !had && !wanted:
			continue
		case wanted:
			// The node's former replica, if there is one, is removed first.
			r.Leaving, r.Joining = had || r.Leaving, true
			if votes {
				lost++
			}
		default:
			r.Leaving, r.Joining = true, false
		}
		s.Generation++
		r.Generation = s.Generation
		s.setReplica(r)
	}
	if lost > 0 && 2*(voters-lost) <= voters && !mutant.On(mutant.MajorityRebuilt) {
		return reject(api.CodeNoMajority, "%s has %d replicas that vote, and %d of them would begin empty: without a majority of the others the group could lose acknowledged writes (wait until other replicas are rebuilt, see idb cluster status)", id, voters, lost)
	}
	return nil
}

// nodesOf returns the nodes that have or should have a replica of a group, together with more, in order.
func (s *State) nodesOf(id GroupID, more []NodeID) []NodeID {
	all := append(slices.Clone(s.ReplicasOf(id)), more...)
	for _, r := range s.Replicas {
		if r.Group == id {
			all = append(all, r.Node)
		}
	}
	slices.Sort(all)
	return slices.Compact(all)
}

func (s *State) settle(c *Settle) *Result {
	i, found := s.findReplica(c.Group, c.Node)
	if !found || s.Replicas[i].Generation != c.Generation && !mutant.On(mutant.SettledLate) {
		return &Result{} // already reported, or superseded
	}
	r := s.Replicas[i]
	switch {
	case c.Joined && !r.Leaving:
		r.Joining = false
	case !c.Joined:
		r.Leaving = false
	}
	if r == s.Replicas[i] {
		return &Result{}
	}
	s.setReplica(r)
	if !r.Joining && !r.Leaving && !slices.Contains(s.ReplicasOf(r.Group), r.Node) {
		s.Replicas = slices.Delete(s.Replicas, i, i+1)
	}
	s.removeDrainedNodes()
	s.Catalog++
	return &Result{}
}

// removeDrainedNodes removes the nodes of s.Removed that have no replica. That includes nodes that only wait to join.
func (s *State) removeDrainedNodes() {
	for _, id := range s.Removed {
		if s.hasReplicaOn(id) && !mutant.On(mutant.DismissedEarly) {
			continue
		}
		is := func(n NodeID) bool { return n == id }
		s.Nodes = slices.DeleteFunc(slices.Clone(s.Nodes), func(n Node) bool { return n.ID == id })
		s.Drained = slices.DeleteFunc(slices.Clone(s.Drained), is)
		s.Removed = slices.DeleteFunc(slices.Clone(s.Removed), is)
		if s.Level >= Level3 {
			s.Waiting = slices.DeleteFunc(slices.Clone(s.Waiting), func(n Node) bool { return n.ID == id })
		}
	}
}

// hasReplicaOn reports whether a node has a replica, or should have one.
func (s *State) hasReplicaOn(id NodeID) bool {
	return slices.Contains(s.Members, id) ||
		slices.ContainsFunc(s.Groups, func(g Group) bool { return g.Has(id) }) ||
		slices.ContainsFunc(s.Replicas, func(r ReplicaState) bool { return r.Node == id })
}

// checkMembers rejects a decoded state whose replicas or waiting nodes are out of order.
func (s *State) checkMembers() error {
	for i := 1; i < len(s.Replicas); i++ {
		if compareReplicas(s.Replicas[i-1], s.Replicas[i]) >= 0 {
			return fmt.Errorf("%w: replicas out of order at %s of %s", ErrDamaged, s.Replicas[i].Node, s.Replicas[i].Group)
		}
	}
	for i := 1; i < len(s.Waiting); i++ {
		if s.Waiting[i-1].ID >= s.Waiting[i].ID {
			return fmt.Errorf("%w: waiting nodes out of order at %q", ErrDamaged, s.Waiting[i].ID)
		}
	}
	return nil
}

// hasMembershipChanges reports whether the state needs a record of membersVersion.
func (s *State) hasMembershipChanges() bool {
	return s.Generation != 0 || len(s.Waiting) > 0 || len(s.Drained) > 0
}

func (f *codec) members(s *State) {
	number(f, &s.Generation)
	each(f, &s.Replicas, func(r *ReplicaState) {
		number(f, &r.Group)
		f.nodeID(&r.Node)
		number(f, &r.Generation)
		f.bool(&r.Leaving, &r.Joining)
	})
	each(f, &s.Waiting, f.node)
	f.nodeIDs(&s.Drained, &s.Removed)
}

func (c *Arrange) fields(f *codec) {
	f.request(&c.Request)
	number(f, &c.Epoch)
	each(f, &c.Admit, f.node)
	each(f, &c.Rebuild, func(r *ReplicaID) {
		number(f, &r.Group)
		f.nodeID(&r.Node)
	})
	each(f, &c.Groups, f.group)
	f.nodeIDs(&c.Members, &c.Drained, &c.Removed)
}

func (c *Arrange) traits() traits {
	return traits{kind: kindArrange, version: membersVersion, level: Level1, request: &c.Request}
}

func (c *Arrange) apply(s *State) *Result { return s.arrange(c) }

func (c *Arrange) describe(*State) (action, collection, detail string) {
	return "change nodes and replicas", "", fmt.Sprintf("admitted %d, built anew %d, drained %s, removed %s", len(c.Admit), len(c.Rebuild), c.Drained, c.Removed)
}

func (c *Settle) fields(f *codec) {
	number(f, &c.Group)
	f.nodeID(&c.Node)
	number(f, &c.Generation)
	f.bool(&c.Joined)
}

func (*Settle) traits() traits {
	return traits{kind: kindSettle, version: membersVersion, level: Level1}
}

func (c *Settle) apply(s *State) *Result { return s.settle(c) }
