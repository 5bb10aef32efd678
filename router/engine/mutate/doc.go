// Package mutate is the path of writes by ID.
//
// It sends each write to the leader of its partition. The leader proposes the write as one log entry, or
// evaluates it first and commits the result in a transaction.
package mutate
