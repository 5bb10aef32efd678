// Package leader holds the decision logic of a shard group's leader, without any I/O:
//
//   - which timestamps it assigns and closes, and its write fences (VolatileState);
//   - which commands share an entry (Scheduler), and when the groups of a node start their entries (Rounds);
//   - when a quorum has confirmed its leadership (Votes);
//   - which log entries are dropped as stale (EncodeTerm, IsStale);
//   - when request IDs expire (RequestIDHorizon).
//
// The caller steps it. It has no clock, lock or goroutine and does not import Raft. So package shardgroup runs it
// with Raft, and the rules tests (cmd/internal/proof/rules) run the same code without.
//
// Life of a term: Open once the state machine has applied everything that earlier leaders committed; Assign and Send
// for each batch, and Finish when its outcome is known; CloseTimestamp for readers; Shut.
package leader
