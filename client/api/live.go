package api

// Live queries belong to a live set, which the node keeps for the connection. docs/protocol.md describes the
// client's loop.
const (
	KindLive          Kind = 27 // LiveRequest → stream of LivePage
	KindLiveInterrupt Kind = 29 // LiveInterruptRequest → empty
)

// LiveRequest changes the queries of a live set, and waits for its next delivery. A set serves one request
// at a time. Any error ends the set.
type LiveRequest struct {
	Set        uint64      // from the last response; 0: open a new set
	Remove     []uint64    `wire:"items"` // IDs of queries; unknown ones are ignored
	Add        []LiveQuery `wire:"items"` // after Remove
	MinTime    uint64      // respond as soon as the results include this commit timestamp, even without a change
	WaitMillis uint32      // how long to wait for a change, at most a minute
}

// LiveQuery is a query that is added to a live set.
type LiveQuery struct {
	ID   uint64 // chosen by the client, unique in the set
	Find FindRequest
	// Time and Digest describe a result that the client already has: the Time of its last response, and the
	// Digest of the query's last update. The first update then has patches for that result. Zero: it has none.
	Time   uint64
	Digest uint64
}

// LivePage is a part of a delivery. After all its pages, every query of the set has its result as of Time.
type LivePage struct {
	Set     uint64
	Time    uint64
	Updates []LiveUpdate `wire:"items"`
}

// LiveUpdate changes the result of one query. A large one continues in further updates with the same Query.
type LiveUpdate struct {
	Query   uint64
	Error   *Error      // the query has failed and left the set
	Reset   bool        // clear the result before applying the patches
	Expired bool        // with Reset: the result to resume from could not be rebuilt
	Shown   bool        // as in FindPage; always set for groups
	Digest  uint64      // identifies the new result; never 0
	Patches []LivePatch `wire:"items"`
}

// LivePatch is one edit of a result, which is a list. Unless Op is LiveEnter, remove the element at From.
// Then, unless Op is LiveLeave, insert Doc at To.
type LivePatch struct {
	Op   LiveOp
	From uint32
	To   uint32
	Doc  Document // with LiveLeave only its ID; a group has only a Body
}

// LiveOp is the kind of a LivePatch.
type LiveOp uint8

// The kinds of patches.
const (
	LiveEnter  LiveOp = 1
	LiveChange LiveOp = 2 // From equals To
	LiveMove   LiveOp = 3 // the document has changed, and so has its position
	LiveLeave  LiveOp = 4
)

// LiveInterruptRequest makes the set's waiting LiveRequest respond at once, or else its next one. An unknown
// set is no error.
type LiveInterruptRequest struct {
	Set   uint64
	Close bool // end the set instead
}
