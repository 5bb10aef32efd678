package api

// Kinds of event streams and materialized views.
const (
	KindReadEvents Kind = 33 // ReadEventsRequest → EventsPage
	KindViews      Kind = 34 // ViewsRequest → ViewsReply: the state of materialized views
)

// Catalog changes of event streams and materialized views. AlterDrop drops both.
const (
	AlterCreateStreams AlterAction = 29 // creates a stream collection
	AlterMaterialize   AlterAction = 30 // creates a materialized view from View, and does not wait for its build
	AlterRebuildView   AlterAction = 31 // starts the rebuild of a materialized view
)

// Policies of event streams and materialized views.
const (
	// PolicyStreams marks a stream collection. Its body is an empty document.
	PolicyStreams = "streams"
	// PolicyMaterialized is the definition of a materialized view.
	PolicyMaterialized = "materialized"
)

// StreamSeparator is the ID separator of a stream collection, so a stream is in one partition.
const StreamSeparator = "#"

// Limits of event streams.
const (
	MaxStreamNameBytes = 255
	MaxStreamVersion   = 999_999_999_999
	MaxEventTypeBytes  = 255
	MaxAppendEvents    = 5000 // in one append
	MaxPageEvents      = 5000
	DefaultPageEvents  = 500
)

// StreamAppend adds events to the end of a stream, all or none. A stream's version is the number of its events.
type StreamAppend struct {
	Stream string
	// Expected is the version that the stream must have; 0: it must have no events. Otherwise the append
	// fails with CodeVersionConflict, and Error.Version is the stream's version.
	Expected   uint64
	AnyVersion bool       // append whatever the version is; Expected must be 0
	Events     []NewEvent `wire:"items"`
}

// NewEvent is an event to append.
type NewEvent struct {
	Type     string
	Data     []byte `wire:"document"` // an object; nil: an empty one
	Metadata []byte `wire:"document"` // an object; nil: none
}

// ReadEventsRequest reads one stream in order of version, or all streams of a collection in commit order.
type ReadEventsRequest struct {
	Collection  string
	Stream      string // empty: all streams
	After       string // the Next of the last page, or an event's Position; empty: from the start
	FromVersion uint64 // of one stream, without After: the first version to return; 0: the first, or with Reverse the last
	Reverse     bool   // of one stream: newest first
	Limit       uint32 // events in the page; 0: DefaultPageEvents
	WaitMillis  uint32 // how long to wait if there is no event; not with Reverse
}

// EventsPage has the next events.
type EventsPage struct {
	Events []Event `wire:"items"`
	Next   string  // the next request's After; without events it is this request's
	More   bool    // the page is full, so more events may exist
}

// Event is a stored event.
type Event struct {
	Stream   string
	Version  uint64 // from 1, without gaps
	Type     string
	Data     []byte `wire:"document"`
	Metadata []byte `wire:"document"`
	Time     uint64 // of the commit
	Position string // opaque ASCII; positions of one collection compare as their events do
}

// ViewsRequest describes the materialized views that the user may read or manage.
type ViewsRequest struct {
	Name string // empty: all
	// WaitMillis, with Name, delays the reply until the view has every write that was acknowledged before
	// the request, or has failed, at most so long.
	WaitMillis uint32
}

// ViewsReply lists materialized views by name.
type ViewsReply struct{ Views []MaterializedView }

// MaterializedView is the definition and the state of a materialized view.
type MaterializedView struct {
	View      View
	User      string // whose permissions maintain it
	State     string
	Time      uint64 // the view has all changes of its source up to this timestamp; 0: it is not built yet
	LagMillis uint64 // the age of the oldest change that it lacks; 0: it lacks none
	Error     string // why it has failed
}

// States of a materialized view.
const (
	ViewBuilding   = "building" // readers see the previous result, or an empty collection
	ViewCurrent    = "current"  // it has every write that was acknowledged before the request
	ViewBehind     = "behind"
	ViewFailed     = "failed"     // it keeps its last result until the cause is corrected
	ViewReplicated = "replicated" // an exact standby gets its rows from the primary
)
