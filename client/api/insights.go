package api

// Kinds of insights.
const (
	KindInsights      Kind = 130 // InsightsRequest → InsightsReply
	KindMetricHistory Kind = 131 // MetricHistoryRequest → MetricHistoryReply

	KindObservations Kind = 91  // between nodes: what a node has recorded for both
	KindClients      Kind = 119 // between nodes: a node's sessions and live queries
)

// The values of Insight.Kind.
const (
	InsightDiskForecast     = "disk-forecast"
	InsightLatencyAnomaly   = "latency-anomaly"
	InsightRateAnomaly      = "rate-anomaly"
	InsightConflicts        = "conflicts"
	InsightHotDocument      = "hot-document"
	InsightUnboundedArray   = "unbounded-array"
	InsightNPlusOne         = "n-plus-one"
	InsightDeepPaging       = "deep-paging"
	InsightTypeDrift        = "type-drift"
	InsightUnusedCollection = "unused-collection"
)

// InsightsRequest asks for the problems that the nodes have noticed in the workload and the data.
type InsightsRequest struct {
	Collection string // only the insights about this collection; empty: all
}

// InsightsReply lists insights, the most urgent kinds first.
type InsightsReply struct {
	Insights []Insight     `json:"insights"`
	Missing  []MissingNode `json:"missing,omitempty"` // nodes whose observations are not included
	Notes    []string      `json:"notes,omitempty"`   // what was not checked, and why
}

// MissingNode is a node that did not respond.
type MissingNode struct {
	Node  string `json:"node"`
	Error string `json:"error"`
}

// Insight is one problem, with its evidence and a command that acts on it.
type Insight struct {
	Kind       string `json:"kind"`
	Collection string `json:"collection,omitempty"`
	Document   string `json:"document,omitempty"` // an ID, as the command line takes it
	Field      string `json:"field,omitempty"`
	Node       string `json:"node,omitempty"`

	Summary  string `json:"summary"`
	Evidence string `json:"evidence"`
	Advice   string `json:"advice"`
	Command  string `json:"command"` // quoted for a POSIX shell

	Unit   string         `json:"unit,omitempty"`   // of the values of Points
	Points []InsightPoint `json:"points,omitempty"` // the evidence over time, oldest first
}

// InsightPoint is one value in the chart of an insight.
type InsightPoint struct {
	Time     uint64 `json:"time"` // Unix milliseconds
	Value    uint64 `json:"value"`
	Expected uint64 `json:"expected,omitempty"` // by the daily pattern, for anomalies
}

// MetricHistoryRequest asks for the metrics that the nodes have recorded.
type MetricHistoryRequest struct {
	Coarse bool // 15-minute samples of four weeks; otherwise 10-second samples of the last hour
}

// MetricHistoryReply has one entry for each node.
type MetricHistoryReply struct {
	Nodes []NodeMetrics `json:"nodes"`
}

// NodeMetrics is the history of one node.
type NodeMetrics struct {
	Node    string         `json:"node"`
	Error   string         `json:"error,omitempty"` // why the node did not report
	Samples []MetricSample `json:"samples"`         // oldest first; none while the node was stopped
}

// MetricSample has the increase of the counters of NodeLoad during one interval.
type MetricSample struct {
	Time          uint64 `json:"time"`   // the end of the interval, in Unix milliseconds
	Millis        uint64 `json:"millis"` // how long the node ran in it
	Requests      uint64 `json:"requests"`
	RequestMicros uint64 `json:"requestMicros"`
	CPUMicros     uint64 `json:"cpuMicros"`
	Syncs         uint64 `json:"syncs"`
	SyncMicros    uint64 `json:"syncMicros"`
	DiskFreeBytes uint64 `json:"diskFreeBytes"` // at its end; 0: unknown

	Latency *Histogram `json:"latency,omitempty" wire:"optional"`
}
