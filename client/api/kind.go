package api

import "strconv"

// Kind says what a frame asks for. An answer carries the kind of its request.
// Numbers are part of the protocol and never change meaning.
type Kind uint8

// Client kinds, 1 to 63 and 128 to 255. They are served on the client port, and on the peer
// port to other nodes of the same cluster.
const (
	KindHello            Kind = 1  // Hello → HelloReply; always the first frame
	KindPing             Kind = 2  // empty, or the ID of the node that answers the client fastest → empty
	KindTopology         Kind = 3  // TopologyRequest → Topology
	KindWrite            Kind = 4  // WriteRequest → WriteReply
	KindGet              Kind = 5  // GetRequest → GetReply
	KindScan             Kind = 6  // ScanRequest → stream of ScanPage
	KindCount            Kind = 7  // CountRequest → CountReply
	KindHistory          Kind = 8  // HistoryRequest → HistoryReply
	KindCreateCollection Kind = 9  // CreateCollectionRequest → CollectionInfo
	KindDropCollection   Kind = 10 // DropCollectionRequest → CollectionInfo
	KindClusterInit      Kind = 11 // ClusterInitRequest → ClusterInitReply
	KindClusterStatus    Kind = 12 // empty → ClusterStatus
	KindNodeStatus       Kind = 13 // empty → NodeStatus; this node only
	KindSettings         Kind = 14 // SettingsRequest → Settings; changes the cluster's settings
	KindCancel           Kind = 15 // empty → empty: stops the request of the same request ID, and has no reply of its own
	KindCheck            Kind = 16 // CheckRequest → CheckReply: compares a group's replicas
	KindCommit           Kind = 17 // CommitRequest → CommitReply: a transaction
	KindLock             Kind = 18 // LockRequest → LockReply: locks a document for a transaction, and reads it
	KindUnlock           Kind = 19 // UnlockRequest → empty
	KindEvaluate         Kind = 20 // EvaluateRequest → EvaluateReply: what operations make of a document
	KindTxnList          Kind = 21 // TxnListRequest → TxnList: transactions that hold something, or one
	KindTxnAbort         Kind = 22 // TxnAbortRequest → TxnAbortReply: aborts one that is not decided
	KindCollection       Kind = 23 // CollectionRequest → CollectionInfo: what a name stands for now
	KindLeaders          Kind = 24 // LeadersRequest → Topology: changes where the leaders of shard groups should be
	KindFind             Kind = 25 // FindRequest → stream of FindPage
	KindAggregate        Kind = 26 // AggregateRequest → stream of AggregatePage
)

// Kinds of nodes and replicas that join and leave.
const (
	KindJoin    Kind = 30 // JoinRequest → JoinReply: a node wants to be a member of the cluster
	KindMembers Kind = 31 // MembersRequest → MembersReply: changes nodes and replicas

	KindReplica Kind = 90 // between nodes: how far a replica is that is being built
)

// Kinds of copies.
const (
	KindChanges Kind = 35 // ChangesRequest → ChangesPage: changes in the order of their commits
	KindHold    Kind = 36 // HoldRequest → HoldReply: keeps history for a reader of many requests
	KindCopies  Kind = 32 // CopiesRequest → CopiesInfo: changes the schedule of copies

	KindGroupChanges Kind = 95 // one group's part of the changes
)

// Kinds of feeds.
const (
	KindWatch Kind = 37 // WatchRequest → WatchPage: the next changes of a feed

	KindGroupChanged Kind = 96 // waits until groups of a node may have changes
)

// Kinds of indexes.
const (
	KindCreateIndex Kind = 40 // CreateIndexRequest → IndexInfo
	KindChangeIndex Kind = 41 // ChangeIndexRequest → IndexInfo: drops, hides or shows an index
	KindIndexes     Kind = 42 // IndexesRequest → IndexesReply

	KindGroupIndexes Kind = 100 // between nodes: how far a group is with its indexes
)

// KindGroupDrain is between nodes: it waits for the transactions that are about to write to some collections.
const KindGroupDrain Kind = 114

// KindQueries tells which queries the nodes have answered.
const KindQueries Kind = 46 // QueriesRequest → QueriesReply

// KindRunning tells which queries run now, and ends them.
const KindRunning Kind = 47 // RunningRequest → RunningReply

// Kinds of users.
const (
	KindAccess Kind = 50 // AccessRequest → AccessReply: lists and changes users and roles
	KindLogin  Kind = 51 // LoginRequest → LoginReply: says who is at the other end of the connection

	KindAudit    Kind = 54 // AuditRequest → AuditPage: reads the audit log
	KindSetAudit Kind = 55 // SetAuditRequest → CollectionInfo: says which uses of a collection are recorded
)

// Kinds of small queries (router/engine/exec/optimisticpeer.go).
const (
	KindGlance    Kind = 105 // between nodes: what groups find of a query, as far as their leaders have applied
	KindUnchanged Kind = 106 // between nodes: whether what was found has changed since
	KindVotedGet  Kind = 107 // between nodes: KindGet with the sender's vote for a leadership confirmation

	KindValidatedRead Kind = 108 // between nodes: KindGlance and KindUnchanged in one request
	KindStaleCount    Kind = 109 // between nodes: a recent count of a collection
)

// KindGroupMove brings steps of a partition's move to a group's leader on another node.
const KindGroupMove Kind = 110

// Steps of an erasure, at a group's leader.
const (
	KindGroupStored Kind = 124 // reads all stored versions of a partition
	KindGroupErase  Kind = 125 // removes versions
)

// KindLoad asks a node what it has served (package balance).
const KindLoad Kind = 111

// KindRaftHeartbeats has the heartbeats of all groups that one node leads to another.
const KindRaftHeartbeats Kind = 112

// Peer kinds, 64 to 127, are refused on the client port. Their bodies belong
// to the packages that register them.
const (
	KindPeerHello     Kind = 64
	KindRaftAppend    Kind = 65 // group, AppendEntries
	KindRaftVote      Kind = 66
	KindRaftPreVote   Kind = 67
	KindRaftTimeout   Kind = 68 // TimeoutNow
	KindRaftSnapshot  Kind = 69 // InstallSnapshot: a connection of its own
	KindConfirm       Kind = 70 // leadership confirmation, all groups of a node pair
	KindPlacement     Kind = 71 // a placement command, to the placement leader
	KindPlacementWait Kind = 72 // long poll for placement state newer than mine
	KindAdopt         Kind = 73 // cluster init: take this cluster's identity
	KindGroupScan     Kind = 74 // one group's part of a scan
	KindGroupCount    Kind = 75 // one group's part of a count
	KindGroupClock    Kind = 76 // one group's clock, leadership confirmed
	KindGroupCommand  Kind = 77 // an administrative command for one group's leader
	KindGroupMark     Kind = 78 // has one group's replicas add their rows up at one entry
	KindGroupFindings Kind = 79 // what a replica found at such an entry
	KindGroupTxn      Kind = 80 // commands of a transaction, for one group's leader
	KindGroupTxnRead  Kind = 81 // what is decided, still newest, or held, at one group's leader
	KindGroupCut      Kind = 82 // fence, promise and release, of a cut through several groups
	KindGroupLease    Kind = 83 // places, renews or ends a history lease at one group's leader
	KindClock         Kind = 84 // a node's wall clock
	KindGroupFind     Kind = 85 // what a find looks for, in a part of one group's documents
	KindGroupResolved Kind = 86 // up to which timestamp and log entry one group's state is final

	KindReplicaResolved Kind = 93 // up to which timestamp a replica serves stale reads
	KindReplicaFind     Kind = 94 // KindGroupFind for a stale read, at any replica
)

// The range of peer kinds.
const (
	firstPeerKind Kind = 64
	lastPeerKind  Kind = 127
)

// Peer says that only nodes send requests of this kind.
func (k Kind) Peer() bool { return k >= firstPeerKind && k <= lastPeerKind }

// Known says that the kind is one of clients, or in the range of nodes' kinds.
func (k Kind) Known() bool { return k.Peer() || kindNames[k] != "" }

// Mutates says that a request of this kind may have changed something when its
// answer is lost.
func (k Kind) Mutates() bool {
	switch k {
	case KindTopology, KindGet, KindScan, KindCount, KindHistory, KindClusterStatus, KindNodeStatus, KindCheck, KindEvaluate, KindUniqueValues, KindLock, KindUnlock, KindTxnList, KindCollection, KindFind, KindAggregate,
		KindChanges, KindHold, KindWatch, KindLive, KindLiveInterrupt, KindIndexes, KindDescribe, KindQueries, KindRunning, KindJobs, KindLogin, KindAudit, KindReport,
		KindReadEvents, KindViews, KindIndexAdvice, KindPull, KindLinkVerify, KindLinkDigests, KindEncryption,
		KindInsights, KindMetricHistory,
		KindPlanSteps, KindSessionBegin, KindSessionGet, KindSessionQuery, KindSessionAggregate, KindSessionRollback:
		return false
	}
	return true
}

// String is the kind's name, as in metrics, or its number.
func (k Kind) String() string {
	if kindNames[k] != "" {
		return kindNames[k]
	}
	return strconv.Itoa(int(k))
}
