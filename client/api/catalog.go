package api

// Kinds of the catalog.
const (
	KindAlter    Kind = 43 // AlterRequest → Descriptor: changes a collection, an index or a view
	KindDescribe Kind = 44 // DescribeRequest → DescribeReply: describes collections and views
)

// MaxDefinitionBytes bounds MongoDB's definition of an index.
const MaxDefinitionBytes = 256 << 10

// Descriptor describes a collection or a view.
type Descriptor struct {
	Collection CollectionInfo // of a view, only the Name
	Version    uint64         // counts the changes of options and indexes, from cluster level 4 on
	Indexes    []IndexInfo    // oldest first
	View       *View          // nil: it is a collection
	Redacted   bool           // the user lacks the permission to see its indexes or its pipeline
	// Policies are the current ones, by kind. PolicyHistory has earlier versions and removals, oldest first.
	Policies      []Policy `wire:"optional"`
	PolicyHistory []Policy `wire:"optional"`
	// DroppedAt and RetainedUntil are the timestamps of a dropped collection.
	DroppedAt     uint64 `wire:"optional"`
	RetainedUntil uint64 `wire:"optional"`
}

// View is a named pipeline. Its stages have MongoDB's meaning on every protocol: the collections
// that they name belong to the view's database.
type View struct {
	Name      string
	On        string // the collection or view that the pipeline reads
	Pipeline  []byte // an array of stages, in canonical bytes
	Collation []byte // empty: none
}

// AlterRequest changes the catalog, once for each RequestID. The response is the new Descriptor,
// with only the index that the request names.
type AlterRequest struct {
	Name      string
	Action    AlterAction
	RequestID RequestID
	Options   CollectionOptions
	// SetRetention and SetVersions select the Options that AlterOptions changes.
	SetRetention bool
	SetVersions  bool
	Index        IndexInfo // only Spec, Definition and Unbuilt count
	View         View      // its Name does not count
	// Policy is for AlterSetPolicy, and for AlterCreate, which then creates both or neither.
	Policy PolicyChange `wire:"optional"`
	// To, Rename and Number are for AlterRename, AlterClone, AlterUndrop and AlterPurge. Number is the
	// ID that the collection of Name must have; 0: any.
	To       string     `wire:"optional"`
	Rename   RenameMode `wire:"optional"`
	Number   uint32     `wire:"optional"`
	ToNumber uint32     `wire:"optional"` // the same for the collection that AlterRename replaces or swaps with
	// SetCappedDocuments has AlterOptions change that option. It changes Order and CappedBytes unless they are 0.
	SetCappedDocuments bool `wire:"optional"`
}

// AlterAction is what an AlterRequest does.
type AlterAction uint8

// The actions. Those that create something also succeed if it exists with the same definition.
const (
	AlterCreate           AlterAction = 1 // creates a collection with Options
	AlterCreateImplicitly AlterAction = 2 // creates a collection as a first write does
	AlterDrop             AlterAction = 3 // drops a collection or a view
	AlterOptions          AlterAction = 4
	AlterCreateIndex      AlterAction = 5 // does not wait for the build
	AlterDropIndex        AlterAction = 6
	AlterHideIndex        AlterAction = 7 // sets Index.Spec.Hidden
	AlterExpireIndex      AlterAction = 8 // sets Index.Spec.ExpireAfter
	AlterCreateView       AlterAction = 9
	AlterReplaceView      AlterAction = 10 // creates a view or replaces its definition
	AlterDropView         AlterAction = 11
	AlterReplaceIndex     AlterAction = 27 // gives a search index a new definition, and does not wait for the build
	AlterGlobalIndex      AlterAction = 32 // sets Index.Spec.Global, and does not wait for the build
	AlterSetPolicy        AlterAction = 12 // sets or removes Policy
)

const (
	// MaxCollections bounds the collections of a cluster, from cluster level 5 on.
	MaxCollections = 120_000
	// MaxTopologyCollections is that bound at lower levels. Beyond it, only a fresh Topology lists all collections.
	MaxTopologyCollections = 10_000
)

// DescribeRequest reads the catalog, with every change that was acknowledged before the request.
type DescribeRequest struct {
	Name    string // empty: all collections and views
	Indexes bool   // include the indexes
	// Policies and PolicyHistory include these fields of each Descriptor.
	Policies      bool `wire:"optional"`
	PolicyHistory bool `wire:"optional"`
	// AtTime gives today's collections the options, indexes and policies that they had then. 0: now.
	AtTime uint64 `wire:"optional"`
	// Dropped lists the dropped collections that can be undropped instead, in the order of their drops.
	Dropped bool `wire:"optional"`
	// NamedAt lists the collections of that time instead, under the names that they had, and no views. It includes
	// those that were dropped since and can be undropped. It excludes Name and Dropped. AtTime may have the same value.
	NamedAt uint64 `wire:"optional"`
	// Database leaves out other databases. It and the next two fields exclude Dropped.
	Database string `wire:"optional"`
	// Paged allows a reply with a part of the list. After is the Next of the previous reply.
	Paged bool   `wire:"optional"`
	After string `wire:"optional"`
}

// DescribeReply lists collections and views by name.
type DescribeReply struct {
	Descriptors []Descriptor `wire:"catalog"`
	Next        string       `wire:"optional" json:",omitempty"` // where the next page begins; empty: there is none
}
