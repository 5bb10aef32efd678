// Package route sends a request to a node that can serve it, and retries until one does.
//
// It owns the topology, the known leaders, the connections, the estimate of the servers' clock and the retry loop. An
// Exchange encodes the request and interprets the response.
//
// Life of a request: Cluster.Do repeats pick (partition, group, leader, connection), attempt (one round trip) and
// handleResult (finish or retry) until the context ends. A Failure says whether the request was rejected, was
// certainly not applied, or has an unknown outcome.
package route
