// Package exec executes reads at the gateway: gets, scans, finds and counts.
//
// It owns the choice between a validated optimistic read, a consistent snapshot and a stale read,
// the requests to the shard groups, and the merging of their results. The shard's part is package
// fsm/scan. Permissions are the engine's job.
//
// Life of a find: Find chooses the consistency, prepare parses the request, newPlan builds the
// operators, and execute makes a response of the root's batch.
package exec
