// Package insight finds problems in a cluster's workload and data.
//
// Each node has an Observer, which counts requests in small sketches and keeps the History of the node's
// metrics. The gateway of a request for insights collects a Snapshot from every node, and samples stored
// documents. The detectors (Detect, TypeDrift, UnboundedArray) are pure functions of those.
//
// The package checks no permissions and does no I/O. Document IDs and field names are only in memory, for an
// hour. A History has numbers only.
package insight
