package api

import "strconv"

// This file has the messages by which nodes and replicas join and leave.

// MemberAct is what an operator wants of nodes or replicas.
type MemberAct uint32

const (
	ActRepair  MemberAct = 1 // Nodes[0] builds its replica of Group anew; without Group, those that have stopped
	ActReplace MemberAct = 2 // With, or Nodes[0] with an empty disk, takes the place of Nodes[0]
	ActAdd     MemberAct = 3 // Nodes that wait, or were drained, get replicas; without Nodes, all that wait
	ActDrain   MemberAct = 4 // Nodes give their replicas to others and stay
	ActRemove  MemberAct = 5 // Nodes give their replicas to others and leave
	ActMove    MemberAct = 6 // Partitions go to the shard group Group
	ActStay    MemberAct = 7 // Partitions that are moving stay where they are, if that is possible yet
	ActGroups  MemberAct = 8 // there are to be Group shard groups
	ActBalance MemberAct = 9 // the balancer may do what Group says, one of the constants of Balance

	ActSpread     MemberAct = 10 // replicas and leaders move to where the nodes' regions and zones require them
	ActAutoGroups MemberAct = 11 // the cluster adds shard groups when it needs them, until the next ActGroups
	ActFinalize   MemberAct = 15 // ends an upgrade: the cluster level rises to the newest that all nodes read
)

// String is the act's word, or the number of one that is not known here.
func (a MemberAct) String() string {
	words := [...]string{"", "repair", "replace", "add", "drain", "remove", "move", "stay", "groups", "balance", "spread", "auto-groups"}
	if a > 0 && int(a) < len(words) {
		return words[a]
	}
	if a == ActFinalize {
		return "finalize"
	}
	return strconv.FormatUint(uint64(a), 10)
}

// MembersRequest changes nodes and replicas. Under one RequestID it is done once.
type MembersRequest struct {
	Act       MemberAct
	Nodes     []string
	With      string // ActReplace: the node that takes over; empty: the same one
	Group     uint32 // ActRepair; 0: any. ActGroups: their number
	RequestID RequestID

	Partitions []uint32 // ActMove and ActStay
}

// MembersReply says what was decided. Leaders carry it out afterwards; the
// topology has what is left to do.
type MembersReply struct {
	Text     string // one sentence for people
	Topology Topology
}

// JoinRequest is sent by a node that belongs to no cluster and wants to join
// this one. It asks again until it is a member.
type JoinRequest struct{ Node NodeInfo }

// JoinReply says whether the node is a member.
type JoinReply struct {
	ClusterID string
	Identity  string // what the node keeps of the cluster; empty: an operator has to admit it first
}

// ReplicaInfo is a replica that moves, or has moved since the cluster was formed.
type ReplicaInfo struct {
	Group      uint32 // 0: the placement group
	Node       string
	Generation uint64
	Leaving    bool // it has to leave its group
	Joining    bool // it does not vote yet
}

// Rebuild is how far a replica is that takes a snapshot.
type Rebuild struct {
	Building bool   // the replica may lack what its predecessor had
	Received uint64 // bytes of the snapshot that it is taking
	Expected uint64 // of them; 0: it takes none
	Millis   uint64 // since the snapshot began
}

// MoveInfo is a partition that is on its way from one shard group to another.
type MoveInfo struct {
	Number    uint64
	Partition uint32
	From, To  uint32
	Phase     string // "copying", "committed" or "aborted"; after the end its traces are being removed
	Tries     uint64 // that came to nothing before
	Reason    string // why the last one did
}
