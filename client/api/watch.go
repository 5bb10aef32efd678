package api

// WatchRequest asks for the next changes of a feed, and may wait for them. A feed has the
// changes of documents and of the catalog in the order in which they were committed.
type WatchRequest struct {
	Collection string `wire:"shared"` // of this one; empty: see Database
	Database   string `wire:"shared"` // of the collections whose names begin with it and a dot, "idb" of those without a dot; empty: of all
	From       []byte `wire:"shared"` // the Until of the last page, or an event's Place; empty: see After
	After      uint64 // without From: only what is later than this time; 0: than now
	Filter     []byte `wire:"shared"` // only documents that match it, or did before the change; empty: all
	Before     bool   // also documents as they were before
	NoBody     bool   // no documents, only their IDs
	WaitMillis uint32 // how long to wait for a change; 0: not at all
	MaxEvents  uint32 // ends the page, as soon as a commit is whole; 0: server's choice
	MaxBytes   uint32 // the same

	// Hold names a hold on the history (HoldRequest), which follows the feed: what comes behind
	// Done stays readable, for Seconds after the last renewal and while it keeps not more than
	// Quota. Zero: there is none.
	Hold    RequestID
	Seconds uint32
	Quota   uint64 // bytes of old versions in each shard group; 0: any number
	Owner   string `wire:"shared"` // who reads, for people
	Must    bool   // the feed fails if its history cannot be held
	Held    uint64 // as the last page had it
	// Done is the newest place that the program can come back with. The hold reaches back to it, but
	// not further than Seconds behind From. Empty: it is From.
	Done []byte `wire:"shared"`
}

// WatchPage has all events behind From up to Until, Until included.
type WatchPage struct {
	From   []byte      `wire:"shared"` // as it was asked for; without one, the place where the feed begins
	Until  []byte      `wire:"shared"` // the next request's From
	Time   uint64      // everything up to this time was given, now or before
	More   bool        // there may be more without waiting
	Events []FeedEvent `wire:"items"`
	Held   uint64      // when the hold was last renewed
	Cost   Cost
}

// FeedEvent is a change of a document, or of the catalog.
type FeedEvent struct {
	Place      []byte `wire:"shared"` // a feed from here goes on behind the event
	Time       uint64 // of the commit
	Partition  uint32 // with Time, the number of the collection and the ID it orders events
	More       bool   // the next event is of the same time: of the same transaction, mostly
	Number     uint32 // the collection's
	Collection string `wire:"shared"` // its name
	What       CatalogEvent
	Info       CollectionInfo `wire:"nullable"` // with What: the collection as it is afterwards; gone: as it was
	Doc        Document       // without What: the version that was written; Deleted: it has no body
	Was        Document       // the version before; Version is 0: there was no document, or it was not asked for
	Cut        bool           // Was has no body, for both versions together are too large for an answer
	From       string         `wire:"optional"` // with What: CatalogChange.From
}

// Inserts reports whether a change that is no delete has created its document. withBefore says that the
// previous version was requested, by which a restored document with an earlier creation time is recognized.
func (e *FeedEvent) Inserts(withBefore bool) bool {
	return e.Doc.CreatedAt == e.Doc.UpdatedAt || e.Doc.Version == 1 || withBefore && e.Was.Version == 0
}
