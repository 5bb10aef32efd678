package wire

import "github.com/impossibledb/idb/client/api"

// These aliases keep programs compiling that use the messages, codes and limits of package api under this package's
// name. This module does not use them.

// Types of package api.
type (
	Hello                   = api.Hello
	HelloReply              = api.HelloReply
	RequestID               = api.RequestID
	WriteOp                 = api.WriteOp
	WriteItem               = api.WriteItem
	WriteRequest            = api.WriteRequest
	WriteResult             = api.WriteResult
	WriteReply              = api.WriteReply
	GetRequest              = api.GetRequest
	Document                = api.Document
	GetResult               = api.GetResult
	GetReply                = api.GetReply
	ScanRequest             = api.ScanRequest
	ScanPage                = api.ScanPage
	CountRequest            = api.CountRequest
	CountReply              = api.CountReply
	HistoryRequest          = api.HistoryRequest
	HistoryReply            = api.HistoryReply
	CommitRequest           = api.CommitRequest
	TxnCollection           = api.TxnCollection
	TxnRead                 = api.TxnRead
	TxnRange                = api.TxnRange
	CommitReply             = api.CommitReply
	LockRequest             = api.LockRequest
	LockReply               = api.LockReply
	UnlockRequest           = api.UnlockRequest
	EvaluateRequest         = api.EvaluateRequest
	EvaluateReply           = api.EvaluateReply
	TxnListRequest          = api.TxnListRequest
	TxnList                 = api.TxnList
	TxnState                = api.TxnState
	TxnInfo                 = api.TxnInfo
	TxnPart                 = api.TxnPart
	TxnDocument             = api.TxnDocument
	TxnWait                 = api.TxnWait
	TxnMissing              = api.TxnMissing
	TxnAbortRequest         = api.TxnAbortRequest
	TxnAbortReply           = api.TxnAbortReply
	Cost                    = api.Cost
	CollectionOptions       = api.CollectionOptions
	Unique                  = api.Unique
	CollectionInfo          = api.CollectionInfo
	CollectionRequest       = api.CollectionRequest
	CreateCollectionRequest = api.CreateCollectionRequest
	DropCollectionRequest   = api.DropCollectionRequest
	SettingsRequest         = api.SettingsRequest
	Settings                = api.Settings
	LeadersRequest          = api.LeadersRequest
	TopologyRequest         = api.TopologyRequest
	Topology                = api.Topology
	GroupInfo               = api.GroupInfo
	NodeInfo                = api.NodeInfo
	ClusterInitRequest      = api.ClusterInitRequest
	ClusterInitReply        = api.ClusterInitReply
	NodeStatus              = api.NodeStatus
	GroupStatus             = api.GroupStatus
	ClusterStatus           = api.ClusterStatus
	NodeAnswer              = api.NodeAnswer
	CheckRequest            = api.CheckRequest
	CheckReply              = api.CheckReply
	CheckReplica            = api.CheckReplica
	CheckFinding            = api.CheckFinding
	Kind                    = api.Kind
	Code                    = api.Code
	Error                   = api.Error
	Message                 = api.Message
	ConnError               = api.ConnError
	Leaders                 = api.Leaders
)

// Constants of package api.
const (
	ProtocolVersion     = api.ProtocolVersion
	MaxFrameBytes       = api.MaxFrameBytes
	MaxDocumentBytes    = api.MaxDocumentBytes
	DefaultDocumentSize = api.DefaultDocumentSize
	MaxDepth            = api.MaxDepth
	MaxItems            = api.MaxItems
	MaxElements         = api.MaxElements
	MaxIDBytes          = api.MaxIDBytes
	MaxCollectionBytes  = api.MaxCollectionBytes
	MaxInFlight         = api.MaxInFlight

	OpPut     = api.OpPut
	OpInsert  = api.OpInsert
	OpUpdate  = api.OpUpdate
	OpUpsert  = api.OpUpsert
	OpDelete  = api.OpDelete
	OpRestore = api.OpRestore

	CondAbsent  = api.CondAbsent
	CondPresent = api.CondPresent

	MaxListedTxns  = api.MaxListedTxns
	MaxListedParts = api.MaxListedParts
	MaxListedDocs  = api.MaxListedDocs
	MinIDPrefix    = api.MinIDPrefix

	TxnUnknown   = api.TxnUnknown
	TxnOpen      = api.TxnOpen
	TxnPrepared  = api.TxnPrepared
	TxnCommitted = api.TxnCommitted
	TxnAborted   = api.TxnAborted
	TxnResolved  = api.TxnResolved
	TxnExpired   = api.TxnExpired

	HoldWrite = api.HoldWrite
	HoldRead  = api.HoldRead
	HoldRange = api.HoldRange
	HoldFront = api.HoldFront

	WaitWrite   = api.WaitWrite
	WaitLock    = api.WaitLock
	WaitPrepare = api.WaitPrepare
	WaitDecide  = api.WaitDecide
	WaitCommit  = api.WaitCommit

	MaxUnique           = api.MaxUnique
	MaxUniqueFields     = api.MaxUniqueFields
	MaxUniquePathsBytes = api.MaxUniquePathsBytes

	RetainForever = api.RetainForever

	NoPartition = api.NoPartition

	KindHello            = api.KindHello
	KindPing             = api.KindPing
	KindTopology         = api.KindTopology
	KindWrite            = api.KindWrite
	KindGet              = api.KindGet
	KindScan             = api.KindScan
	KindCount            = api.KindCount
	KindHistory          = api.KindHistory
	KindCreateCollection = api.KindCreateCollection
	KindDropCollection   = api.KindDropCollection
	KindClusterInit      = api.KindClusterInit
	KindClusterStatus    = api.KindClusterStatus
	KindNodeStatus       = api.KindNodeStatus
	KindSettings         = api.KindSettings
	KindCancel           = api.KindCancel
	KindCheck            = api.KindCheck
	KindCommit           = api.KindCommit
	KindLock             = api.KindLock
	KindUnlock           = api.KindUnlock
	KindEvaluate         = api.KindEvaluate
	KindTxnList          = api.KindTxnList
	KindTxnAbort         = api.KindTxnAbort
	KindCollection       = api.KindCollection
	KindLeaders          = api.KindLeaders

	KindPeerHello     = api.KindPeerHello
	KindRaftAppend    = api.KindRaftAppend
	KindRaftVote      = api.KindRaftVote
	KindRaftPreVote   = api.KindRaftPreVote
	KindRaftTimeout   = api.KindRaftTimeout
	KindRaftSnapshot  = api.KindRaftSnapshot
	KindConfirm       = api.KindConfirm
	KindPlacement     = api.KindPlacement
	KindPlacementWait = api.KindPlacementWait
	KindAdopt         = api.KindAdopt
	KindGroupScan     = api.KindGroupScan
	KindGroupCount    = api.KindGroupCount
	KindGroupClock    = api.KindGroupClock
	KindGroupCommand  = api.KindGroupCommand
	KindGroupMark     = api.KindGroupMark
	KindGroupFindings = api.KindGroupFindings
	KindGroupTxn      = api.KindGroupTxn
	KindGroupTxnRead  = api.KindGroupTxnRead
	KindGroupCut      = api.KindGroupCut

	CodeOK                 = api.CodeOK
	CodeBadRequest         = api.CodeBadRequest
	CodeBadVersion         = api.CodeBadVersion
	CodeBadDocument        = api.CodeBadDocument
	CodeBadUpdate          = api.CodeBadUpdate
	CodeBadID              = api.CodeBadID
	CodeBadCollection      = api.CodeBadCollection
	CodeBadCursor          = api.CodeBadCursor
	CodeBadClusterRequest  = api.CodeBadClusterRequest
	CodeUnsupported        = api.CodeUnsupported
	CodeFutureTime         = api.CodeFutureTime
	CodeNotFound           = api.CodeNotFound
	CodeCollectionNotFound = api.CodeCollectionNotFound
	CodeVersionNotFound    = api.CodeVersionNotFound
	CodeHistoryExpired     = api.CodeHistoryExpired
	CodeVersionConflict    = api.CodeVersionConflict
	CodeAlreadyExists      = api.CodeAlreadyExists
	CodeUpdateFailed       = api.CodeUpdateFailed
	CodeCollectionExists   = api.CodeCollectionExists
	CodeClusterExists      = api.CodeClusterExists
	CodeNotAttempted       = api.CodeNotAttempted
	CodeTxnConflict        = api.CodeTxnConflict
	CodeTxnAborted         = api.CodeTxnAborted
	CodeDuplicateValue     = api.CodeDuplicateValue
	CodeDocumentTooLarge   = api.CodeDocumentTooLarge
	CodeTooDeep            = api.CodeTooDeep
	CodeFrameTooLarge      = api.CodeFrameTooLarge
	CodeTooManyItems       = api.CodeTooManyItems
	CodeTooManyRequests    = api.CodeTooManyRequests
	CodeDiskFull           = api.CodeDiskFull
	CodeTooManyConns       = api.CodeTooManyConns
	CodeNotLeader          = api.CodeNotLeader
	CodeStaleEpoch         = api.CodeStaleEpoch
	CodeUnavailable        = api.CodeUnavailable
	CodeOverloaded         = api.CodeOverloaded
	CodeTimeout            = api.CodeTimeout
	CodeNotInitialised     = api.CodeNotInitialised
	CodeWrongCluster       = api.CodeWrongCluster
	CodeShuttingDown       = api.CodeShuttingDown
	CodeLocked             = api.CodeLocked
	CodeOutcomeUnknown     = api.CodeOutcomeUnknown
	CodeOutcomeExpired     = api.CodeOutcomeExpired
	CodeInternal           = api.CodeInternal

	LeadersSpread   = api.LeadersSpread
	LeadersTogether = api.LeadersTogether
)

// Functions of package api.
var (
	Append        = api.Append
	Decode        = api.Decode
	ParseLeaders  = api.ParseLeaders
	PlacementKey  = api.PlacementKey
	Partition     = api.Partition
	Refuse        = api.Refuse
	CodeOf        = api.CodeOf
	ParseIDPrefix = api.ParseIDPrefix
	CheckIDPrefix = api.CheckIDPrefix
	Validate      = api.Validate
)
