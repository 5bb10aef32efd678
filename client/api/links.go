package api

// Kinds of linked clusters. They need cluster level 4.
const (
	KindLinks Kind = 133 // LinksRequest → LinksReply: lists and changes links, conflicts and parked changes
	KindPull  Kind = 134 // PullRequest → PullReply: a cluster requests the changes of a link's source
)

// The collections in which a linked cluster keeps its records.
const (
	LinkRecords = "system.links"        // positions, conflicts and parked changes
	LinkStates  = "system.links.states" // the merge state or the tombstone of each linked document
)

// The promotion of a standby writes the document PromotionRecord in MigrationRecords. Only an exact standby has the
// records of its primary, so on another one migrations are rejected until the field verified is true.
const (
	MigrationRecords = "system.migrations" // also the prefix of other applications' records
	PromotionRecord  = "promotion"
)

// LinksAction is what a LinksRequest does.
type LinksAction uint8

// Actions on links. All can be repeated.
const (
	LinksList      LinksAction = 0 // with a Name: only that link
	LinksCreate    LinksAction = 1 // contacts the source; an equal link only gets the new Spec.Source
	LinksDrop      LinksAction = 2
	LinksPause     LinksAction = 3
	LinksResume    LinksAction = 4
	LinksPromote   LinksAction = 5  // makes a standby writable; an exact link ends, and others go on
	LinksDemote    LinksAction = 6  // makes the cluster a standby; Time follows its last write
	LinksParked    LinksAction = 7  // lists a page of the link's parked changes
	LinksRetry     LinksAction = 8  // applies the parked changes that are now accepted
	LinksConflicts LinksAction = 9  // lists a page of conflicts; with a Name: the one with that ID
	LinksResolve   LinksAction = 10 // writes one side of the conflict with the ID in Name, and removes it
	LinksForget    LinksAction = 11 // stops keeping tombstones for the cluster in Name, which cannot link again
	LinksReseed    LinksAction = 12 // has a standby copy everything again, and makes its link exact
	LinksDiscard   LinksAction = 13 // deletes the writes that an exact standby has kept aside
)

// The sides of a conflict.
const (
	KeepWinner  = "winner"
	KeepLoser   = "loser"
	KeepCurrent = "current" // the document stays as it is
)

// LinksRequest is sent to the target of a link: the cluster that pulls the changes.
type LinksRequest struct {
	Action     LinksAction
	Name       string
	Spec       LinkSpec `wire:"nullable"` // to create
	Collection string   // only the conflicts of this one
	After      string   // the Next of the previous reply
	Keep       string   // to resolve: KeepWinner, KeepLoser, KeepCurrent, or the cluster of a side
}

// LinkSpec defines a link.
type LinkSpec struct {
	Source LinkSource `json:"-"`
	// SourceName and TargetName name the two clusters in rules and conflicts. A cluster keeps its first name.
	// Empty: that name, or else the beginning of the cluster's ID.
	SourceName string `json:"sourceName"`
	TargetName string `json:"targetName"`
	// All links every collection, including future ones. Collections then only has their settings.
	All         bool             `json:"all"`
	Collections []LinkCollection `json:"collections,omitempty"`
	// Standby makes the target read-only, until it is promoted.
	Standby bool `json:"standby"`
	// NoDefinitions keeps indexes, schemas and other policies from following the link.
	NoDefinitions bool `json:"noDefinitions"`
	// MaxAbsenceSeconds is how long the target may be away before it has to resynchronize. 0: seven days.
	MaxAbsenceSeconds uint32 `json:"maxAbsenceSeconds"`
	// Exact says that the standby is a consistent prefix of the source, and merges nothing. The target sets it if the
	// link covers everything, both clusters have level 5, and it has neither documents of its own nor another source.
	Exact bool `wire:"optional" json:"exact"`
	// Users gives an exact standby the users, roles, identity providers and plugin secrets of the source. The link's
	// user then also needs the users permission.
	Users bool `wire:"optional" json:"users"`
}

// LinkSource says how to connect to the source. No response has the password or the key.
type LinkSource struct {
	Addresses  []string
	User       string // needs the replicate permission
	Password   string
	TLS        bool
	CA         string // PEM certificates that replace the system's
	ServerName string // empty: the host of the address
	// Cert and Key are a client certificate and its key, in PEM. They need TLS and cluster level 5.
	Cert string `wire:"optional"`
	Key  string `wire:"optional"`
}

// LinkCollection has the settings of one linked collection.
type LinkCollection struct {
	Name   string   `json:"name"`
	Filter []byte   `json:"-"`               // only documents that match; empty: all
	Rules  []string `json:"rules,omitempty"` // RULE for the collection, or PATH=RULE
	Owner  string   `json:"owner,omitempty"` // the only cluster that may write; empty: all
}

// LinksReply has what the action lists. Every change returns what LinksList does.
type LinksReply struct {
	Cluster     string `json:"cluster"` // the ID of this cluster
	ClusterName string `json:"clusterName"`
	Standby     bool   `json:"standby"`
	// Time follows every write that this cluster has acknowledged. See LinkInfo.Applied.
	Time          uint64         `json:"time,string"`
	Links         []LinkInfo     `json:"links"`
	Peers         []LinkPeer     `json:"peers"`
	ConflictCount uint64         `json:"conflictCount"`
	Conflicts     []Conflict     `json:"conflicts,omitempty"`
	Parked        []ParkedChange `json:"parked,omitempty"`
	Next          string         `json:"next,omitempty"` // continues the page; empty: there are no more
}

// States of links and peers.
const (
	LinkSnapshot  = "snapshot"
	LinkResync    = "resync" // a snapshot after too long an absence
	LinkStreaming = "streaming"
	LinkPaused    = "paused"
	LinkFailing   = "failing"
	LinkPromoting = "promoting" // an exact link whose promotion has begun
	LinkPromoted  = "promoted"  // an exact link that has ended with a promotion
	LinkAway      = "away"      // a peer that has to resynchronize
	LinkDropped   = "dropped"   // a former peer, for which tombstones are still kept
)

// LinkInfo describes a link at its target.
type LinkInfo struct {
	Name          string   `json:"name"`
	SourceCluster string   `json:"sourceCluster"` // its ID
	Addresses     []string `json:"addresses"`
	Spec          LinkSpec `json:"spec"` // without Source
	State         string   `json:"state"`
	Error         string   `json:"error,omitempty"`
	ErrorCode     uint32   `json:"errorCode,omitempty"`
	Warnings      []string `json:"warnings,omitempty"` // what the link does not replicate
	// Applied is a timestamp of the source. All its writes up to then are applied or parked.
	Applied   uint64 `json:"applied,string"`
	LagMillis uint64 `json:"lagMillis"`
	Received  uint64 `json:"received"` // changes of documents
	Changes   uint64 `json:"changes"`  // those that were new to this cluster
	Parked    uint64 `json:"parked"`
	Resyncs   uint64 `json:"resyncs"`
}

// LinkPeer is a cluster that pulls from this one, or a former source.
type LinkPeer struct {
	Link        string `json:"link"`
	Cluster     string `json:"cluster"`
	ClusterName string `json:"clusterName"`
	State       string `json:"state"`
	Passed      uint64 `json:"passed,string"`  // the timestamp up to which it has confirmed changes
	Contact     uint64 `json:"contact,string"` // when that was stored
}

// Conflict is a value that lost against a concurrent write.
type Conflict struct {
	ID         string
	Collection string
	Document   string   `wire:"id"`
	Path       []string // field names; empty: the whole document
	Time       uint64   // when this cluster found it
	Winner     ConflictSide
	Loser      ConflictSide
}

// ConflictSide is one of the writes of a conflict.
type ConflictSide struct {
	Cluster string // its name, or its ID if this cluster has no link with it
	Time    uint64
	Value   []byte // at the path, in canonical bytes; empty: the write deleted it
}

// ParkedChange is a change that the target has not applied. On an exact standby it is a write that the cluster
// accepted as a primary, and that its successor lacks.
type ParkedChange struct {
	Transaction uint64 // numbers the parked transactions of the link
	Collection  string
	Document    string `wire:"id"`
	Body        []byte `wire:"document"` // nil: a delete
	Reason      string
}

// LinkProtocol is the version of the exchange between clusters.
const LinkProtocol = 1

// PullAction is what a PullRequest does.
type PullAction uint8

// Actions of a link's target.
const (
	PullChanges PullAction = 0
	PullCheck   PullAction = 1 // validates the link, and changes nothing
	PullOpen    PullAction = 2 // registers the target as a peer
	PullClose   PullAction = 3 // the link was dropped

	// An exact standby uses these instead of PullChanges.
	PullBegin  PullAction = 4 // returns the Position of a new copy
	PullFollow PullAction = 5 // returns the catalog of Position if it has another Digest, and otherwise the next changes
	PullCopy   PullAction = 6 // returns the next documents that the collection Number had at Position
	PullModule PullAction = 7 // returns the next documents of a plugin's Module
)

// PullRequest is sent by the target of a link to any node of its source.
type PullRequest struct {
	Protocol uint32
	Action   PullAction
	Cluster  string // the target's ID
	Source   string // the ID that the source must have; empty: any
	Link     string
	Spec     LinkSpec `wire:"nullable"` // to check or open, without Source
	// Position confirms everything before it. The zero value starts a snapshot.
	Position   PullPosition
	Catalog    uint64 // of the last reply
	WaitMillis uint32

	Joins  bool   `wire:"optional"` // for PullBegin: prefer the time of the source's promotion
	Digest []byte `wire:"optional"` // the SHA-256 of the StandbyCatalog that the target has
	Number uint32 `wire:"optional"`
	Module string `wire:"optional"` // PluginRelease.ModulePrefix
}

// PullPosition is a position in the snapshot or in the changes of a source.
type PullPosition struct {
	Time   uint64 // of the snapshot, or up to which the changes were read
	Cursor []byte // continues the snapshot; empty: it is complete
	Token  []byte // continues the changes; empty: after Time
}

// PullReply has the next changes of a source.
type PullReply struct {
	Cluster     string
	ClusterName string
	Batch       []byte // a PullBatch, compressed with zstd; empty: no changes
	Position    PullPosition
	Resync      bool   // the target was away for too long, and a snapshot begins
	Through     uint64 // with this batch the target has all writes up to this timestamp; for PullOpen: the present; 0: unknown
	LagMillis   uint64 // the age of the batch's oldest change
	// Catalog is the version of the source's catalog. Definitions and Warnings are sent if it has changed.
	Catalog     uint64
	Definitions []Descriptor
	Warnings    []string
	Oversize    bool // the source has documents that are too large for a link
	// For PullCheck: the names of the other clusters that the source's links mention, and, if it has never had
	// a link, a collection of the link whose documents were restored from a backup.
	Clusters []string
	Restored string

	// The remaining fields are for an exact standby, whose Batch is a StandbyBatch.
	Exact bool `wire:"optional"` // for PullCheck: the source can serve one
	// If the source was promoted from a standby of the target, it had the target's writes up to Received, and no
	// others up to its own timestamp PromotedAt.
	Received   uint64 `wire:"optional"`
	PromotedAt uint64 `wire:"optional"`
	// StandbyCatalog is compressed like Batch. Created is the number of a collection that begins at Position.
	StandbyCatalog []byte `wire:"optional"`
	Created        uint32 `wire:"optional"`
	More           bool   `wire:"optional"` // further changes follow at once
}

// StandbyBatch has documents for an exact standby. Changes are in commit order, and the last commit may continue.
type StandbyBatch struct {
	Docs        []Document `wire:"items"`
	Collections []uint32   `wire:"items"` // the number of each change's collection
}

// StandbyCatalog is what an exact standby follows of its primary's catalog.
type StandbyCatalog struct {
	Descriptors []Descriptor // of collections and views, as of the standby's position
	Plugins     []PluginInfo
	Access      *AccessState // nil: users do not follow the link
	Warnings    []string     // what the standby lacks
}

// PullBatch has whole transactions, in commit order.
type PullBatch struct {
	Changes []PullChange `wire:"items"`
}

// PullChange is the new state of a document.
type PullChange struct {
	Transaction uint32 // the same for the changes that must be applied together
	Key         string // a hash of the collection and the ID
	Collection  string
	Document    string `wire:"id"` // empty if the document does not match the filter
	// State is its merge state. For a document that does not match the filter, it is only the version vector.
	State []byte
}
