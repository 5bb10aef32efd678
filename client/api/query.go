package api

// FindRequest asks for the documents of a collection that match a filter, or for
// what is known of them. Like a scan it reads one snapshot: the first answer fixes
// its timestamp, the cursor carries it on. docs/query.md has the language.
type FindRequest struct {
	Collection string `wire:"shared"`
	Prefix     string `wire:"shared"` // only IDs that begin so
	Want       Want

	// Documents in canonical bytes (doc.Form2); empty: none.
	Filter    []byte `wire:"shared"`
	Sort      []byte `wire:"shared"` // empty: the natural order, which {"$natural": -1} reverses
	Fields    []byte `wire:"shared"` // the projection
	Collation []byte `wire:"shared"`

	Field string `wire:"shared"` // of WantDistinct: whose values

	// Of WantChanged: how the documents change (operators, a replacement or a
	// pipeline), the filters of its $[name], and whether a document is made if none
	// matches. Canonical values.
	Update       []byte `wire:"shared"`
	ArrayFilters []byte `wire:"shared"`
	Upsert       bool

	// Own are documents as the reader's transaction has written them. They stand in
	// for those with their IDs; one without a body does not exist. New ones are in the order of their
	// inserts. One that was deleted and inserted again has a CreatedAt of UpdatedAt + 1.
	Own []Document `wire:"txitems"`

	Skip   uint64 // documents before the first one that is answered; a cursor has them behind it
	Limit  uint64 // documents that are wanted in all, of this answer and those that follow; 0: all
	After  string `wire:"id,shared"` // only documents behind this ID; without a sort
	Cursor []byte `wire:"shared"`    // from the last page; empty: from the start
	// MaxDocs and MaxBytes end this answer; the cursor goes on. 0: server's choice.
	MaxDocs  uint32
	MaxBytes uint32
	AtTime   uint64 // 0: now
	Reader   string // as ScanRequest.Reader

	// Let has the variables that expressions find as $$name; empty: none.
	Let []byte `wire:"shared"`
	// Foreign: documents are seen as MongoDB's clients see them. _version, _createdAt
	// and _updatedAt are fields of their own, and bodies have them under these names.
	Foreign bool

	Hint         string // the name of the index to use; empty: the servers choose
	RequireIndex bool   // refuse a query that would look at all documents
	Explain      bool   // tell in Uses how the documents were found

	Level Level
	// MaxStale is how many microseconds LevelStale may lie behind.
	MaxStale uint64
	// Seen is the client's clock. LevelSnapshot does not go behind it, so the client sees
	// its own writes.
	Seen uint64
	// MaxCost refuses a query that takes more of the nodes' CPU time, in microseconds by the
	// planner's reckoning, all groups together (CodeCostExceeded). 0: no limit.
	MaxCost uint64
	// Bare: the reader needs no Version, CreatedAt and UpdatedAt of the documents. Where the
	// projection only names fields to show they are 0 then, and an index may answer alone.
	Bare bool

	Group []byte `wire:"shared"` // of WantGroups: a $group, a document in canonical bytes

	// NoCursor: if this answer has all that is wanted, neither a cursor behind it nor the
	// timestamp is asked for. A small query then needs no consistent snapshot.
	NoCursor bool
	// Narrow is of transactions, whose commit checks what they have read: the answer may name the
	// documents and the parts of indexes that it depends on. Without an AtTime it may then be as
	// of any time from NotBefore on.
	Narrow bool
	// NotBefore is also the commit token of a weaker level, which then reads at that timestamp or a later one.
	NotBefore uint64

	PlanOnly bool // with Explain: choose the plans, and look at no document

	Within string // the ID of the running query that this one is a part of; empty: of none

	// Rank makes an index find the documents and give each a score. It is a document with one field,
	// such as {"$vectorSearch": …}. Without a Sort the best documents come first.
	Rank []byte `wire:"shared,optional"`
	ByID bool   `wire:"optional"` // without a Sort and among its ties, the order is by ID, whatever the rank or the collection's order
	// AnyOrder says that the reader's transaction honors FindPage.Ranked. Otherwise a Narrow query is ByID.
	AnyOrder bool `wire:"optional"`
	// Tail reads a collection in insertion order without an end. The response's Cursor continues after its
	// documents at a later snapshot; it has none only if a capped collection is empty and the request had none.
	// The node waits up to WaitMillis for a document.
	Tail       bool   `wire:"optional"`
	WaitMillis uint32 `wire:"optional"`
	// FirstOfEach lets the server omit a document if an earlier one has the same value in the sort's first field.
	// It needs a Sort, and no Skip.
	FirstOfEach bool `wire:"optional"`
}

// Level says which snapshot a query reads.
type Level uint8

const (
	LevelStrict   Level = 0 // has all that was acknowledged before the query began
	LevelSnapshot Level = 1 // the present, by a node's clock
	LevelStale    Level = 2 // a recent one that any replica can serve
)

// Want says what a FindRequest asks for.
type Want uint8

const (
	WantDocuments Want = 0
	WantCount     Want = 1 // how many match
	WantDistinct  Want = 2 // the different values that a field has in them
	// WantChanged asks for the documents that match as an update makes them. Nothing
	// is written. A document that the update leaves as it is has no body.
	WantChanged Want = 3
	// WantGroups asks for what a $group makes of the documents that match. The shard groups
	// compute their part of every group, so $first and the like have no order to go by.
	WantGroups Want = 4
	// WantParts asks for the same groups in parts, as shard groups compute them, for who merges
	// them. An answer has those of some partitions' documents, and a cursor for the others.
	WantParts Want = 5
)

// FindPage is a part of the answer; the answer is a stream of pages. The last one
// has the Cursor that goes on behind it, unless there is nothing more.
type FindPage struct {
	// Docs are documents as in a scan. With Shown their bodies are what the
	// projection shows, _id and the other fields of the database included.
	Docs   []Document `wire:"items,reuse"`
	Shown  bool
	Cursor []byte `wire:"shared"`
	Time   uint64 // the snapshot's timestamp; 0: there is none (FindRequest.NoCursor)
	Count  uint64
	Values []byte `wire:"shared"` // an array in canonical bytes: distinct values in their order, or groups
	// Named: the filter names IDs, and the answer depends on these documents only.
	Named bool
	IDs   []string `wire:"id,shared,items"`
	// Inserts: nothing matched, and Docs has the one document that an upsert makes.
	// It has no ID if the filter fixes none.
	Inserts bool
	Cost    Cost       // Docs and Bytes are of the documents that were looked at
	Uses    []IndexUse `wire:"items"`
	// Searches are what the answer depends on beside IDs, if it is Narrow: their At is Time.
	Narrow   bool
	Searches []TxnSearch `wire:"items"`
	Ranked   bool        `wire:"optional"` // Docs are in the order of their scores or of their insertion, not of their IDs
	// Filter, in a transaction, is a condition that every match satisfies. The result depends on no other document.
	Filter []byte `wire:"shared,optional"`
}
