package placement

import (
	"slices"

	"github.com/impossibledb/idb/fsm/mutant"
)

// Server is one member of a group's Raft configuration.
type Server struct {
	Node        NodeID
	Incarnation string
	Voter       bool
}

// BuildProgress is how far a node has built a joining replica.
type BuildProgress int

const (
	Absent   BuildProgress = iota // the node runs no replica of this generation, or does not respond
	Started                       // it runs the replica, which may lack entries
	Complete                      // the replica has everything that was committed when it was queried
)

// Action is a leader's next change to its group's Raft configuration.
type Action int

const (
	Nothing            Action = iota
	TransferLeadership        // transfer to another voter, because this node's replica is leaving
	Remove                    // remove the server
	AddLearner                // add the node's replica as a learner
	Promote                   // make the learner a voter
	Report                    // propose Change.Settle to the placement group
)

// String returns the action in words.
func (a Action) String() string {
	return [...]string{"nothing", "hand over", "remove", "add learner", "give vote", "report"}[a]
}

// Change is one step of a membership change. The leader executes it, and then calls NextChange again.
type Change struct {
	Action Action
	Server Server
	Settle Settle // for Report
}

// NextChange returns the next step that brings a group's Raft configuration closer to the state. servers is the
// configuration of the leader, self. building has the progress of the joining replicas.
//
// A rebuilt replica leaves before its successor joins, because both have the node's ID. If it is the group's only
// voter, it first waits for another one. Any other replica stays until all joining ones are voters, so that the group
// never has fewer voters than before.
func (s *State) NextChange(g GroupID, self NodeID, servers []Server, building map[NodeID]BuildProgress) Change {
	var moving []ReplicaState
	for _, r := range s.Replicas {
		if r.Group == g {
			moving = append(moving, r)
		}
	}
	seat := func(n NodeID) (Server, bool) {
		i := slices.IndexFunc(servers, func(x Server) bool { return x.Node == n })
		if i < 0 {
			return Server{}, false
		}
		return servers[i], true
	}
	out := func(r ReplicaState) Change {
		server, in := seat(r.Node)
		switch {
		case !in:
			return Change{Action: Report, Settle: Settle{Group: g, Node: r.Node, Generation: r.Generation}}
		case r.Node == self:
			return Change{Action: TransferLeadership}
		}
		return Change{Action: Remove, Server: server}
	}
	alone := !slices.ContainsFunc(servers, func(x Server) bool { return x.Voter && x.Node != self })
	joining := false
	for _, r := range moving {
		if r.Leaving && r.Joining && !mutant.On(mutant.FormerStays) {
			if r.Node != self || !alone || mutant.On(mutant.LoneLeft) {
				return out(r)
			}
			joining = true
		}
	}
	for _, r := range moving {
		if !r.Joining || r.Leaving && !mutant.On(mutant.FormerStays) {
			continue
		}
		joining = true
		server, in := seat(r.Node)
		info, _ := s.Node(r.Node)
		switch state := building[r.Node]; {
		case in && (server.Voter || mutant.On(mutant.JoinedEarly)):
			return Change{
				Action: Report, Settle: Settle{Group: g, Node: r.Node, Generation: r.Generation, Joined: true},
			}
		case in && (state == Complete || mutant.On(mutant.PromotedEarly)):
			return Change{Action: Promote, Server: server}
		case !in && state != Absent:
			return Change{Action: AddLearner, Server: Server{Node: r.Node, Incarnation: info.Incarnation}}
		}
	}
	for _, r := range moving {
		if r.Leaving && (!joining || mutant.On(mutant.LeftEarly)) {
			return out(r)
		}
	}
	return Change{}
}

// Builds returns the nodes that must build a replica of a group, each with the replica's generation.
func (s *State) Builds(g GroupID) map[NodeID]uint64 {
	var builds map[NodeID]uint64
	for _, r := range s.Replicas {
		if r.Group == g && r.Joining && !r.Leaving {
			if builds == nil {
				builds = make(map[NodeID]uint64)
			}
			builds[r.Node] = r.Generation
		}
	}
	return builds
}
