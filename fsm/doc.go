// Package fsm is the state machine of one shard group. It defines what the commands in the group's log do, and serves
// reads of the resulting state.
//
// It owns the group's rows in the state engine: documents and their history, indexes, partition ownership, the
// results of requests, transaction records, the clock, the ceiling and the horizons, counts, and the digest. It does
// not know where entries come from, which replica is the leader, or what time it is.
//
// Life of an entry: Apply decodes it, runs its commands in order, adds every effect to the digest, commits one
// storage batch that includes the applied index, and publishes the new state to readers. The applied index is
// published last.
//
// The result of an entry depends only on the entry and on the preceding state. It does not depend on how entries are
// grouped into calls of Apply, or on this node's settings. An entry that cannot be decoded, or that has a newer
// format, halts the state machine.
//
// Each protocol is described at its main type:
//   - [Machine]: applying entries and publishing their effects
//   - entryMetadata: entry metadata, checkpoints and crash recovery
//   - [Write] and [Request]: exactly-once requests
//   - [Txn] and lockTable: the participant's side of two-phase commit
//   - [OptimisticRead]: lock-free reads and their validation
//   - [CloseTimestamp]: closed timestamps
//   - [Lease] and [Collect]: history leases and garbage collection
//   - [Move]: partition moves
//   - [BuildIndex]: online index builds
//   - changeList: the change log
//   - [ConsistencyCheck]: comparing replicas
package fsm
