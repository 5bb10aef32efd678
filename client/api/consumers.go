package api

// Kinds of change data capture. They need cluster level 4.
const (
	KindConsume   Kind = 38 // ConsumeRequest → ConsumePage: one step of a consumer group's worker
	KindConsumers Kind = 39 // ConsumersRequest → ConsumersReply: lists and changes consumer groups and sinks
)

// ConsumerRecords is the collection that has the positions of consumers, and the dead letters of sinks.
const ConsumerRecords = "system.consumers"

// ConsumeAction is what a worker does after the commit of its request.
type ConsumeAction uint8

// Actions of a worker.
const (
	ConsumeFetch     ConsumeAction = 0 // join the group and get the next events; an uncommitted batch is given up
	ConsumeHeartbeat ConsumeAction = 1 // stay in the group, with the same partitions
	ConsumeLeave     ConsumeAction = 2 // hand the partitions over at once
)

// ConsumeRequest is sent to any node, and may be repeated. A worker sends one at a time.
type ConsumeRequest struct {
	Group  string
	Worker string // chosen by the worker, unique in the group
	Action ConsumeAction
	// Commit is the Receipt of the last page, whose events the worker has processed. Empty: none.
	Commit []byte
	// TimeoutMillis is how long the worker keeps its partitions after this request. 0: 30 seconds.
	TimeoutMillis uint32
	WaitMillis    uint32 // how long to wait for an event; the server may wait less
	MaxEvents     uint32 // 0: 1,000
}

// ConsumePage has the next changes of a worker's partitions, in commit order.
type ConsumePage struct {
	Events  []FeedEvent `wire:"items"` // only of documents
	Receipt []byte      // commits the events; empty if there are none
}

// ConsumersAction is what a ConsumersRequest does.
type ConsumersAction uint8

// Actions on consumer groups and sinks.
const (
	ConsumersList           ConsumersAction = 0 // with a name: only that one
	ConsumersCreate         ConsumersAction = 1 // it is done if an equal consumer exists
	ConsumersDrop           ConsumersAction = 2
	ConsumersPause          ConsumersAction = 3 // this and the following ones are for sinks
	ConsumersResume         ConsumersAction = 4
	ConsumersReplace        ConsumersAction = 5 // changes the definition, and keeps the position
	ConsumersListLetters    ConsumersAction = 6
	ConsumersRetryLetters   ConsumersAction = 7 // delivers dead letters again, and deletes the delivered ones
	ConsumersDiscardLetters ConsumersAction = 8
)

// Alters reports whether the action changes the catalog. Under one RequestID it does so once.
func (a ConsumersAction) Alters() bool { return a >= ConsumersCreate && a <= ConsumersReplace }

// ConsumersRequest lists or changes consumers. Groups and sinks share one space of names.
type ConsumersRequest struct {
	Action    ConsumersAction
	Name      string
	Spec      ConsumerSpec `wire:"nullable"` // to create or replace
	RequestID RequestID    // zero: a new one
	After     string       // for dead letters: the Next of the previous reply
}

// ConsumerSpec defines a consumer group or a sink.
type ConsumerSpec struct {
	Collection string
	Filter     []byte // only documents that match before or after the change; empty: all
	Before     bool   // events include the previous version
	After      uint64 // start with the changes after this timestamp; 0: now
	// KeepSeconds is how long undelivered changes are retained while the consumer is inactive. 0: a day.
	KeepSeconds uint32
	Sink        *SinkSpec // nil: a consumer group
}

// SinkSpec says where and how a sink delivers. No response repeats it, because it has secrets.
type SinkSpec struct {
	// Destination is an http or https URL, kafka://BROKER,BROKER/TOPIC, s3://BUCKET/FOLDER or an absolute path.
	Destination string
	// Format is cloudevents; for Kafka also debezium; for files jsonl or parquet. Empty: cloudevents or jsonl.
	Format   string
	Snapshot bool // first deliver the documents that exist
	// Secret is a webhook's signing secret (whsec_ and base64), or Kafka's SASL password.
	Secret  string
	Headers []string // of a webhook, each "Name: value"
	TLS     bool     // connect to Kafka with TLS
	CA      string   // PEM certificates that replace the system's, for a webhook or Kafka
	SASL    string   // plain, scram-sha-256 or scram-sha-512
	User    string   // for SASL
	// FlushSeconds is how long events are collected for one file. 0: 10 seconds.
	FlushSeconds   uint32
	AllowLinkLocal bool
}

// ConsumersReply has the consumers that the user may see, by name, or a page of dead letters.
type ConsumersReply struct {
	Consumers []ConsumerInfo // after a change: that consumer, without its state
	// DeadLetters are those that were listed, retried or discarded, oldest first.
	DeadLetters []DeadLetter
	Next        string // continues after them; empty: there are no more
}

// Types of consumers.
const (
	ConsumerGroup = "group"
	ConsumerSink  = "sink"
)

// States of consumers.
const (
	ConsumerActive   = "active"
	ConsumerIdle     = "idle"     // a group without workers
	ConsumerSnapshot = "snapshot" // a sink that delivers its snapshot
	ConsumerPaused   = "paused"
	ConsumerRetrying = "retrying" // a sink whose last attempt failed
	ConsumerFailed   = "failed"   // its history has expired, or its collection was dropped
)

// States of a consumer's collection. Another collection may have taken its name.
const (
	SourceDropped = "dropped" // the remaining changes can be delivered
	SourcePurged  = "purged"  // they are lost
)

// ConsumerInfo describes a consumer group or a sink.
type ConsumerInfo struct {
	Name        string   `json:"name"`
	Type        string   `json:"type"`
	Collection  string   `json:"collection"` // its current name
	User        string   `json:"user,omitempty"`
	Destination string   `json:"destination,omitempty"` // of a sink; a webhook's has only the scheme and the host
	Format      string   `json:"format,omitempty"`
	State       string   `json:"state"`
	Error       string   `json:"error,omitempty"`
	Workers     []string `json:"workers,omitempty"`
	Delivered   uint64   `json:"delivered"` // committed events
	Pending     uint64   `json:"pending"`   // uncommitted events, counted up to about 1,000
	LagMillis   uint64   `json:"lagMillis"` // the age of the oldest of them
	DeadLetters uint64   `json:"deadLetters"`
	// RetainedBytes estimates the old versions that are kept beyond the collection's retention, per replica.
	RetainedBytes uint64 `json:"retainedBytes"`
	KeepSeconds   uint32 `json:"keepSeconds"`
	// CollectionState is SourceDropped or SourcePurged, or empty while the collection exists.
	CollectionState string `wire:"optional" json:"collectionState,omitempty"`
}

// DeadLetter is an event that a sink's destination has rejected.
type DeadLetter struct {
	ID       string // the event's
	Event    FeedEvent
	Snapshot bool   // the event is part of the snapshot
	Error    string // why it was rejected; empty after a retry has delivered it
}
