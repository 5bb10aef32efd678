package api

// ChangesRequest asks for changes of documents in the order in which they were
// committed. docs/protocol.md tells how to read on without a gap.
type ChangesRequest struct {
	Collection string `wire:"shared"` // empty: all of them
	From       []byte `wire:"shared"` // Until of the last page; empty: see After
	After      uint64 // without From: only changes later than this time
	To         uint64 // and not later than this; 0: up to now
	// MaxChanges and MaxBytes end this answer. 0: server's choice.
	MaxChanges uint32
	MaxBytes   uint32
	NoBody     bool
	// Number is the ID that Collection must have; 0: any. With it the changes of a dropped collection
	// can be read, while a hold from before the drop keeps them. Nodes below cluster level 4 may ignore it.
	Number uint32 `wire:"optional"`
}

// ChangesPage has all changes behind From up to Until, Until included.
type ChangesPage struct {
	From  []byte     `wire:"shared"` // as it was asked for
	Until []byte     `wire:"shared"` // the next request's From
	To    uint64     // the time up to which there may be changes now
	More  bool       // there may be some between Until and To
	Docs  []Document `wire:"items"`
	// Collections has the number of each document's collection.
	Collections []uint32 `wire:"items"`
	Cost        Cost
}

// HoldRequest keeps the history of all collections for somebody who reads it in many
// requests, such as a copy of the cluster.
type HoldRequest struct {
	Hold    RequestID // names the hold; the same to renew and to end it
	At      uint64    // reads at this time and later stay possible; 0: now, strictly
	Seconds uint32    // how long it lasts without a renewal; 0: the hold ends
	Owner   string    // who reads, for people
	Since   uint64    // also what changed in the catalog after this time; 0: not asked
}

// HoldReply says what is held, with the catalog as it was at Time (At was 0) or as it
// is.
type HoldReply struct {
	Time        uint64
	Collections []CollectionInfo `wire:"catalog"`
	Settings    Settings
	Catalog     []CatalogChange // later than Since, in order
	// CatalogFrom is from when on all changes of the catalog are known.
	CatalogFrom uint64
	// Revisions are those after Since, without users, roles and providers.
	Revisions Revisions `wire:"optional"`
}

// CatalogChange is one change of the catalog, with its place among the changes of
// documents.
type CatalogChange struct {
	Time       uint64
	What       CatalogEvent
	Collection CollectionInfo // as it is afterwards; dropped: as it was
	Settings   Settings       // with CatalogSettings: as they are afterwards
	// From is the previous name of a collection that was renamed (CatalogAltered), undropped
	// (CatalogCreated) or replaced by a rename (CatalogDropped, CatalogGone).
	From string `wire:"optional" json:",omitempty"`
	More bool   `wire:"optional" json:",omitempty"` // the next change belongs to the same rename
}

// CatalogEvent is what happened to the catalog. Numbers are on disk.
type CatalogEvent uint32

// What can happen.
const (
	CatalogCreated  CatalogEvent = 1
	CatalogDropped  CatalogEvent = 2
	CatalogAltered  CatalogEvent = 3 // its name, options or policies changed
	CatalogSettings CatalogEvent = 4 // the cluster's settings are others
	CatalogGone     CatalogEvent = 5 // a dropped collection has ended in every group: its last changes are before this
)
