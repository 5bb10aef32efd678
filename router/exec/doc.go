// Package exec executes reads at the gateway: gets, scans, finds and counts.
//
// It owns the choice between a validated optimistic read, a consistent snapshot and a stale read,
// the requests to the shard groups, and the merging of their results. It does not check
// permissions, which is the engine's job.
//
// Life of a read: the request is checked and parsed, a plan of operators is built for it, and the
// caller pulls batches from the plan's root.
package exec
