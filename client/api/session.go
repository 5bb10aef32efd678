package api

// Session messages run transactions and writes by filter in the node that the client is connected to. The
// node keeps the read set and the writes, so the client needs no transaction logic.
const (
	KindSessionBegin    Kind = 56 // SessionBeginRequest → SessionBeginReply
	KindSessionGet      Kind = 57 // SessionGetRequest → GetResult
	KindSessionQuery    Kind = 58 // SessionQueryRequest → stream of FindPage
	KindSessionWrite    Kind = 59 // SessionWriteRequest → SessionWriteReply
	KindSessionCommit   Kind = 62 // SessionEndRequest → CommitReply
	KindSessionRollback Kind = 63 // SessionEndRequest → empty

	KindSessionAggregate Kind = 139 // SessionAggregateRequest → stream of AggregatePage
)

// Session reports whether the kind is one of the session messages.
func (k Kind) Session() bool {
	return k >= KindSessionBegin && k <= KindSessionWrite || k == KindSessionCommit || k == KindSessionRollback ||
		k == KindSessionAggregate
}

// SessionBeginRequest begins a transaction that belongs to the connection and its user.
type SessionBeginRequest struct {
	ReadOnly      bool
	AtTime        uint64 // read at this timestamp; implies ReadOnly
	TimeoutMillis uint32 // of the whole transaction; 0: 30 s; at most 5 minutes
	IdleMillis    uint32 // between two of its requests; 0: 30 s, which is the most
	// Retry is the reply that began the previous attempt, after a conflict. The new attempt keeps its age.
	Retry *SessionBeginReply
}

// SessionBeginReply identifies a transaction.
type SessionBeginReply struct {
	Transaction RequestID // for the transaction's other requests; a secret of the client
	ID          RequestID // as errors and lists of transactions show it
	Born        uint64    // its age in a competition for locks
	Attempt     uint32
}

// SessionGetRequest reads one document in a transaction.
type SessionGetRequest struct {
	Transaction RequestID
	Collection  string
	ID          string `wire:"id"`
	ForUpdate   bool   // lock it until the transaction ends
}

// SessionQueryRequest runs a query in a transaction.
type SessionQueryRequest struct {
	Transaction RequestID
	Query       FindRequest
}

// SessionAggregateRequest runs a pipeline in a transaction.
type SessionAggregateRequest struct {
	// Transaction is zero if the client keeps the transaction. Query.AtTime is then its read timestamp.
	Transaction RequestID
	Query       AggregateRequest // without Job
	// Sources are the collections that such a client has in its read set as a whole.
	Sources []PipelineSource
}

// PipelineSource is a collection with a transaction's writes to it.
type PipelineSource struct {
	Collection string
	Own        []Document `wire:"txitems"` // as in FindRequest
}

// SessionWriteRequest writes by ID (Items) or by filter (Where), or appends events (Append). An error ends the transaction.
type SessionWriteRequest struct {
	Transaction RequestID // zero: a write by filter or an append that commits by itself
	Collection  string
	Items       []WriteItem `wire:"items"`
	Where       *WriteWhere
	// RequestID, outside a transaction, makes a retry return the result of the first attempt. Not with Batched.
	RequestID RequestID
	Append    *StreamAppend `wire:"optional"`
}

// WriteWhere updates or deletes the documents that match a filter.
type WriteWhere struct {
	// Query selects the documents, and has the Update unless Delete is set. Its Collection is empty.
	Query    FindRequest
	Delete   bool
	UpsertID string `wire:"id"` // if the filter names no ID; empty: a generated one
	Return   uint8  // write one document, and return it: 1 as it was, 2 as it is now; 0: nothing
	Batched  bool   // outside a transaction: commit in several, in order of ID
}

// SessionWriteReply is what a write did. The counts are of a write by filter.
type SessionWriteReply struct {
	Token      []byte // for the commit
	Matched    uint64
	Modified   uint64
	UpsertedID string `wire:"id"`
	Doc        *Document
	Time       uint64 // outside a transaction: the timestamp of the last commit
	// Error ended a batched write after some commits. All up to the ID Next is done.
	Error *Error
	Next  string `wire:"id"`
	Cost  Cost
	// Version is that of the stream after an append.
	Version uint64 `wire:"optional"`
}

// SessionEndRequest commits a transaction or rolls it back.
type SessionEndRequest struct {
	Transaction RequestID
	// Token is from the transaction's last write; empty if it has none. With it any node can tell the
	// outcome of a commit whose response was lost.
	Token []byte
}
