package client

import (
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/txn/hlc"
)

// The types that callers meet, by the name they use.
type (
	// D is a document as a map.
	D = doc.D
	// Raw is a value in canonical encoding: what is stored and sent. Taken as
	// input it is not encoded again, asked for as output it is not decoded.
	Raw = doc.Raw
	// Timestamp orders versions and reads as a wall time.
	Timestamp = hlc.Timestamp
	// RequestID names one write for ever.
	RequestID = api.RequestID
	// Cost is what an answer took.
	Cost = api.Cost
	// Code is the stable number of an outcome.
	Code = api.Code

	// CollectionOptions are set when a collection is created. AlterCollection changes some.
	CollectionOptions = api.CollectionOptions
	// Unique is a constraint of a collection: fields whose values no two of its
	// documents have in common.
	Unique = api.Unique
	// CollectionInfo describes a collection.
	CollectionInfo = api.CollectionInfo
	// Settings are the cluster's.
	Settings = api.Settings
	// UserLimits bound the load of each user (Settings.Limits).
	UserLimits = api.UserLimits
	// UserQuotas bound what each user can create (Settings.Quotas).
	UserQuotas = api.UserQuotas
	// Leaders says where the leaders of shard groups should be.
	Leaders = api.Leaders
	// Balance says what the balancer may do.
	Balance = api.Balance
	// Topology is the placement map, the nodes and the catalog.
	Topology = api.Topology
	// CheckRequest says what of a shard group to compare.
	CheckRequest = api.CheckRequest
	// CheckReply is what was found.
	CheckReply = api.CheckReply
	// CheckFinding is something that is not as it should be.
	CheckFinding = api.CheckFinding
	// ClusterStatus is every node's answer, or why there is none.
	ClusterStatus = api.ClusterStatus
	// NodeStatus is what one node knows of itself.
	NodeStatus = api.NodeStatus
	// NodeProblem is something that a node knows to be wrong with itself.
	NodeProblem = api.NodeProblem
	// TransactionList is what the cluster knows of transactions now.
	TransactionList = api.TxnList
	// TransactionInfo is one transaction.
	TransactionInfo = api.TxnInfo
	// AbortReply says what became of a transaction that was to be aborted.
	AbortReply = api.TxnAbortReply
	// InitRequest forms a cluster.
	InitRequest = api.ClusterInitRequest
	// InitReply says what was formed.
	InitReply = api.ClusterInitReply
	// MembersRequest changes nodes and replicas.
	MembersRequest = api.MembersRequest
	// MembersReply says what was decided.
	MembersReply = api.MembersReply
	// CopySchedule has the nodes copy the cluster by themselves.
	CopySchedule = api.CopySchedule
	// User is somebody who may log in.
	User = api.User
	// Role is a name for grants.
	Role = api.Role
	// Grant gives rights on some collections.
	Grant = api.Grant
	// Audited says which uses of a collection are recorded in the audit log.
	Audited = api.Audited
	// AuditPage has audit records (package client/audit).
	AuditPage = api.AuditPage
	// CopiesInfo is the schedule and what became of it.
	CopiesInfo = api.CopiesInfo
)

// Uses of a collection that can be recorded.
const (
	AuditReads  = api.AuditReads
	AuditWrites = api.AuditWrites
)

// Values of Settings.AuditAll.
const (
	AuditAllOn  = api.AuditAllOn
	AuditAllOff = api.AuditAllOff
)

// What ChangeMembers can do with nodes and replicas.
const (
	ActRepair  = api.ActRepair
	ActReplace = api.ActReplace
	ActAdd     = api.ActAdd
	ActDrain   = api.ActDrain
	ActRemove  = api.ActRemove
	ActMove    = api.ActMove
	ActStay    = api.ActStay
	ActGroups  = api.ActGroups
	ActBalance = api.ActBalance
	ActSpread  = api.ActSpread

	ActAutoGroups = api.ActAutoGroups

	ActFinalize = api.ActFinalize
)

// Where leaders should be.
const (
	LeadersSpread   = api.LeadersSpread
	LeadersTogether = api.LeadersTogether
	LeadersAuto     = api.LeadersAuto
)

// What the balancer may do.
const (
	BalanceOff    = api.BalanceOff
	BalanceDryRun = api.BalanceDryRun
	BalanceOn     = api.BalanceOn
)

// RetainForever as CollectionOptions.RetentionSeconds keeps all history.
const RetainForever = api.RetainForever
