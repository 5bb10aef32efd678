// Package scan executes a shard group's part of a read, on a snapshot of one replica.
//
// It owns the requests and results that the gateway exchanges with shard groups, and the operators
// that run at the shard. It knows nothing of leaders, retries or consistency.
//
// Life of a request: Run chooses a plan (package plan) and the source that carries it out. The
// source pushes documents through a chain of operators into the Result:
//
//	source → filter → count | distinct | partial groups | sort key → top-k → projection or update
//
// Operators push, because a document belongs to the storage iterator: only results are copied. A
// request is bounded in documents, bytes and time, and its Result says where the next one resumes.
package scan
