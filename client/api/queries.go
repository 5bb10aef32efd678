package api

// QueriesRequest asks which queries were answered.
type QueriesRequest struct {
	Here bool // by this node only; else by all
}

// QueriesReply is the answer: one part for each node.
type QueriesReply struct{ Nodes []NodeQueries }

// NodeQueries are the shapes of queries that a node has answered lately.
type NodeQueries struct {
	Node    string
	Error   string // why nothing is known of it
	Since   uint64 // when it answered its first query, a timestamp
	Queries []QueryShape
}

// QueryShape is what queries took that differ in their values only. Every answer counts, the
// later ones of a query with a cursor too.
type QueryShape struct {
	Collection string
	What       string // find, count, distinct, update or group
	Shape      string // the filter, and what is asked beside it, without their values

	Calls     uint64
	Failed    uint64 // of them, with an error
	Micros    uint64 // of all together
	MaxMicros uint64 // of the slowest
	Keys      uint64 // rows that were looked at: entries and documents
	Docs      uint64 // documents that were looked at
	Bytes     uint64 // of these
	Found     uint64 // documents or values that were answered; of a count, that were counted
	Plan      string // how the last one was found
	Last      uint64 // when it was asked, a timestamp
}

// RunningRequest asks which queries run now, or ends one.
type RunningRequest struct {
	Here   bool   // of this node only; else of all
	Cancel string // the ID of the query that is to end; the answer has this one. Empty: none is
}

// RunningReply is the answer: one part for each node.
type RunningReply struct{ Nodes []NodeRunning }

// NodeRunning are the queries that a node is answering, the oldest first.
type NodeRunning struct {
	Node    string
	Error   string // why nothing is known of it
	Queries []RunningQuery
}

// RunningQuery is a query that runs, from its first request to its last one.
type RunningQuery struct {
	ID         string // names the node, as in n1:17
	Within     string // the ID of the query that this one is a part of; empty: of none
	Client     string // who asks: its name and address
	Collection string
	What       string // find, count, distinct, update, group, aggregate, or a command of MongoDB's clients
	Shape      string // the query without its values
	Micros     uint64 // since it began
	Docs       uint64 // that were looked at
	Found      uint64 // documents that were answered
	Waiting    bool   // for its client to ask for more
}
