// Package branch works with earlier states of collections. A branch copies them into a new database, and a
// revert writes them back. Both are submitted jobs that read under a history lease.
package branch
