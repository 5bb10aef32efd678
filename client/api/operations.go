package api

// Scope is what an operation needs its right on.
type Scope uint8

// Scopes.
const (
	OfAnybody    Scope = iota + 1 // everybody may send it, also who has not logged in
	OfUsers                       // every user may
	OnCluster                     // who has one of the rights on the cluster
	OnCollection                  // who has one of the rights on the collection that it names
)

// Need says who may send requests of a kind.
//
//wire:skip
type Need struct {
	Rights Rights // one of them is enough
	Scope  Scope
}

// needs has every kind of client requests. What is not here is refused while a cluster has users.
var needs = [256]Need{
	KindPing:             {0, OfAnybody},
	KindLogin:            {0, OfAnybody},
	KindNodeStatus:       {0, OfAnybody}, // strangers hear less
	KindJoin:             {0, OfAnybody}, // a new node; an operator admits it
	KindTopology:         {0, OfUsers},
	KindCollection:       {0, OfUsers},
	KindClusterStatus:    {0, OfUsers},
	KindMetricHistory:    {0, OfUsers}, // the status has the same figures
	KindUnlock:           {0, OfUsers}, // of a transaction whose ID the caller knows
	KindJobs:             {0, OfUsers}, // each job has its own permissions
	KindAggregate:        {0, OfUsers}, // its stages ask for themselves, as the same user
	KindConsume:          {0, OfUsers}, // each consumer has its own permissions
	KindLinks:            {0, OfUsers}, // each action has its own permissions
	KindPull:             {0, OfUsers}, // replicate, on the collections of the link
	KindLinkDigests:      {0, OfUsers}, // as KindPull
	KindPlugins:          {0, OfUsers}, // each action has its own permissions
	KindCall:             {0, OfUsers}, // execute, on the plugin; and what the procedure reads and writes
	KindConsumers:        {0, OfUsers},
	KindPlanSteps:        {0, OfUsers}, // it reads documents as a find does
	KindSessionBegin:     {0, OfUsers}, // what a transaction reads and writes is checked as Get, Find and Commit
	KindSessionGet:       {0, OfUsers},
	KindSessionAggregate: {0, OfUsers},
	KindSessionQuery:     {0, OfUsers},
	KindSessionWrite:     {0, OfUsers},
	KindSessionCommit:    {0, OfUsers},
	KindSessionRollback:  {0, OfUsers},
	KindLive:             {0, OfUsers}, // each query is checked as a Find, for every delivery
	KindLiveInterrupt:    {0, OfUsers},
	KindReadEvents:       {0, OfUsers},               // it reads as Scan, Find and Watch do
	KindViews:            {0, OfUsers},               // each view needs read or manage
	KindWrite:            {RightWrite, OnCollection}, // or insert, if all items are inserts
	KindGet:              {RightRead, OnCollection},
	KindScan:             {RightRead, OnCollection},
	KindCount:            {RightRead, OnCollection},
	KindFind:             {RightRead, OnCollection},
	KindHistory:          {RightRead, OnCollection},
	KindChanges:          {RightRead, OnCollection},
	KindWatch:            {RightRead, OnCollection},
	KindIndexes:          {RightRead | RightManage, OnCollection},
	KindIndexAdvice:      {RightRead | RightManage, OnCollection},
	KindUniqueValues:     {RightWrite, OnCollection}, // or insert
	KindEvaluate:         {RightRead, OnCollection},
	KindLock:             {RightWrite, OnCollection},             // and read, for the answer has the document
	KindCommit:           {RightRead | RightWrite, OnCollection}, // for what it has read, and what it writes
	KindCreateCollection: {RightManage, OnCollection},            // write, for a first write
	KindDropCollection:   {RightManage, OnCollection},
	KindCreateIndex:      {RightManage, OnCollection},
	KindChangeIndex:      {RightManage, OnCollection},
	KindAlter:            {RightManage, OnCollection},              // write, for a first write
	KindDescribe:         {0, OfUsers},                             // indexes and pipelines need read or manage
	KindHold:             {RightRead, OnCluster},                   // it keeps history in all collections
	KindInsights:         {RightOperate | RightMonitor, OnCluster}, // and read, for IDs and field names
	KindTxnList:          {RightOperate | RightMonitor, OnCluster},
	KindQueries:          {RightOperate | RightMonitor, OnCluster},
	KindEncryption:       {RightOperate | RightMonitor, OnCluster},
	KindRunning:          {RightOperate | RightMonitor, OnCluster}, // operate, to end one
	KindLinkVerify:       {RightOperate, OnCluster},                // and read, on the collections of the link
	KindSettings:         {RightOperate, OnCluster},
	KindLeaders:          {RightOperate, OnCluster},
	KindMembers:          {RightOperate, OnCluster},
	KindCopies:           {RightOperate, OnCluster},
	KindCheck:            {RightOperate, OnCluster},
	KindTxnAbort:         {RightOperate, OnCluster},
	KindClusterInit:      {RightOperate, OnCluster},
	KindAudit:            {RightAudit, OnCluster},
	KindSetAudit:         {RightAudit, OnCluster},
	KindReport:           {RightOperate, OnCluster},
	KindRecord:           {RightUsers, OnCluster}, // it has what all clients send and get: only who can give himself every right
	KindAccess:           {RightUsers, OnCluster}, // nothing, for the own password and the own rights
}

// NeedOf says who may send requests of a kind. Not known: nobody has decided, and nobody may.
func NeedOf(k Kind) (n Need, known bool) {
	n = needs[k]
	return n, n.Scope != 0
}
