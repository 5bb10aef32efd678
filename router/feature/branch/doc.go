// Package branch works with earlier states of collections. A branch copies them into a new database, and a
// revert writes them back. Both are submitted jobs that read under a history lease.
//
// A revert (revert.go) compares two snapshots, the target time and its own start, and writes a document only if it is
// still as at the start. To undo one job, it reads that job's writes from the change feed by their label (undojob.go).
// References and unique values order its writes (graph.go, restore.go).
//
// A branch (branch.go) is filled under temporary names, which one rename replaces. It is a full copy, so it retains
// no history of its source. It gets the current access policy, whatever its timestamp.
package branch
