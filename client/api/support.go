package api

import (
	"github.com/tinylib/msgp/msgp"
)

// KindReport asks a node for what explains its behaviour: its log, its settings, profiles.
const KindReport Kind = 60 // ReportRequest → ReportReply

// KindRecord has a node keep the requests that it answers, for idb record to fetch.
const KindRecord Kind = 61 // RecordRequest → RecordPage

// Parts of a report.
const (
	ReportLog        = "log"        // the newest lines of the node's log
	ReportSettings   = "settings"   // that it was started with
	ReportMetrics    = "metrics"    // in the text form of Prometheus
	ReportMemory     = "memory"     // a profile of what holds memory, in pprof's form
	ReportGoroutines = "goroutines" // what the node's goroutines do, in pprof's form
	ReportProcessor  = "processor"  // a profile of the processors' time, in pprof's form
)

// ReportRequest asks for one part.
type ReportRequest struct {
	Node   string // whose; empty: of the node that is asked
	Part   string // one of the constants
	Millis uint32 // how long ReportProcessor looks
}

// ReportReply has no documents, no IDs of documents and no secrets.
type ReportReply struct{ Data []byte }

// RecordAct is what a RecordRequest wants.
type RecordAct uint8

const (
	RecordBegin RecordAct = 1 // the answer has the recording's number
	RecordFetch RecordAct = 2 // waits a little for requests
	RecordEnd   RecordAct = 3 // the answer has the last ones
)

// RecordRequest begins, continues or ends a recording. A node has one at a time, and ends it by
// itself when nobody fetches.
type RecordRequest struct {
	Node   string // whose; empty: of the node that is asked
	Act    RecordAct
	Number uint64 // of the recording; 0 with RecordBegin
}

// RecordPage has requests in the order in which they were answered.
type RecordPage struct {
	Number   uint64
	Requests []Recorded
	Lost     uint64 // requests that were answered meanwhile and are not kept: they came too fast
	More     bool   // there are some already
}

// Recorded is one request of a client, with its answer.
type Recorded struct {
	Conn    uint64 // numbers the connection that it came over
	Kind    uint32
	Code    uint32 // of the answer
	At      uint64 // when it came: microseconds since the recording began
	Micros  uint64 // until it was answered
	Request []byte // its body
	Answers []RecordedBody
}

// RecordedBody is the body of one frame of an answer.
type RecordedBody struct {
	Bytes []byte `wire:"inline"`
}

// CollectionOf is the name that the body of a request for documents begins with; empty: it has none.
func CollectionOf(k Kind, body []byte) string {
	switch k {
	case KindWrite, KindGet, KindScan, KindCount, KindHistory, KindFind, KindAggregate, KindEvaluate, KindCreateCollection, KindDropCollection:
	default:
		return ""
	}
	_, rest, err := msgp.ReadArrayHeaderBytes(body)
	if err != nil {
		return ""
	}
	name, _, err := msgp.ReadStringBytes(rest)
	if err != nil || len(name) > MaxCollectionBytes {
		return ""
	}
	return name
}
