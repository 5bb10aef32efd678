// Package seglog is the write-ahead log of one node. It is append-only, synced, and stored in segment files that are
// recycled. All Raft groups of the node share it, so groups that write at the same time share one fsync.
//
// It stores two things per group: entries, which are numbered without gaps and can be truncated at either end, and a
// few small keyed records, which can be updated together atomically. The contents are opaque to this package.
//
// Life of an append: Append checks that the entries continue the group's log, and encodes them into the open batch.
// One of the waiting goroutines writes and syncs the batch and applies it to the in-memory table. Then all of its
// appenders return. During a sync the next batch accumulates. An append without contention writes at once, on its own
// goroutine.
//
// Life of a segment: it is prepared ahead of time (zero-filled, or recycled), written until it is full, and freed
// once neither it nor an older segment has live records. A few old entries do not retain a segment: the cleaner
// relocates them to the newest one.
//
// A failed write or sync leaves the disk in an unknown state. The log then fails permanently and calls Options.Fatal,
// and the process must exit.
//
// The comment on Log has the crash argument. The DESIGN.md of package shardgroup has the details.
package seglog
