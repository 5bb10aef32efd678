// Package shardgroup runs the Raft groups that have a replica on this node.
//
// It owns logs, votes, snapshots, leadership, proposals and reads. Package fsm defines what an entry means, and
// package placement decides where the members are.
//
// Life of a proposal: Group.Propose queues the command, the scheduler assigns its timestamp and batches it into an
// entry, a quorum syncs the entry, fsm.Machine.Apply applies it, and the caller gets the result. See writer.
//
// Life of a read: Group.Snapshot joins a leadership confirmation, a quorum of voters confirms the term, the state
// machine applies the read index, intents are resolved, and the caller gets an fsm.Snapshot. See confirmation and
// pendingRead.
//
// Life of a Host:
//
//	h, err := shardgroup.OpenHost(cfg)   // opens the stores; no group runs yet
//	err = h.Recover()                    // restarts the existing groups
//	g, err := h.StartGroup(spec)         // starts a new group; idempotent
//	h.HandOver(ctx)                      // transfers leadership before stopping
//	h.Close()                            // joins every goroutine
//
// See DESIGN.md for the files on disk, the crash argument and the read protocol.
package shardgroup
