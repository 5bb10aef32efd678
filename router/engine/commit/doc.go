// Package commit coordinates transactions: the driver of two-phase commit, pessimistic locks, and
// consistent snapshots across shard groups.
//
// The protocols are the state machines of package txn. This package delivers their messages.
package commit
