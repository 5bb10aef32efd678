// Package session is the part of a transaction that runs before its commit request: the read set, the
// buffered writes, pessimistic locks, writes by filter and the retry loop. The Go client and the server's
// engine both use it, each with its own Backend.
//
// It works on the messages of client/api. It knows nothing of connections, routing or permissions, and it
// evaluates no filter and no update: the Backend does.
//
// Life of a transaction: Begin; reads at one timestamp, which join the read set; buffered writes; Commit,
// which sends both sets in one request. The cluster applies the writes if the read set is still current.
// Transact repeats this after a conflict.
package session
