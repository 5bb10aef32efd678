package shardgroup

import (
	"errors"
	"fmt"

	"github.com/hashicorp/raft"

	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/placement"
)

var (
	// ErrOutcomeUnknown: the command may have reached the log and may still be applied. Retry only under the same
	// request ID.
	ErrOutcomeUnknown = errors.New("shardgroup: outcome unknown")
	// ErrOverloaded: the group's queue is full; nothing was proposed. Retry
	// after a pause.
	ErrOverloaded = errors.New("shardgroup: too many proposals are waiting")
	// ErrDiskFull: free space is below the reserve; nothing was proposed. Free
	// space on the node, or wait for leadership to move.
	ErrDiskFull = errors.New("shardgroup: disk is full up to the reserve")
	// ErrStopped: the group or the node is stopping, or the replica has halted; nothing was proposed. Retry on
	// another replica.
	ErrStopped = errors.New("shardgroup: group is stopped")
	// ErrTimeout: the deadline passed before anything was proposed or confirmed. Retry.
	ErrTimeout = errors.New("shardgroup: timed out before anything was done")
	// ErrNoGroup: this node has no replica of the group. Refresh the map.
	ErrNoGroup = errors.New("shardgroup: no such group on this node")
	// ErrExists: the group is already running here with other members.
	ErrExists = errors.New("shardgroup: group exists with other members")
)

// NotLeaderError reports that nothing was done because this replica is not the leader. Leader is the node to retry
// on, or empty if it is not known.
type NotLeaderError struct {
	Group  placement.GroupID
	Leader placement.NodeID
}

// Error names the leader if it is known.
func (e *NotLeaderError) Error() string {
	if e.Leader == "" {
		return fmt.Sprintf("shardgroup: %s has no known leader right now (retry)", e.Group)
	}
	return fmt.Sprintf("shardgroup: %s is led by %s (ask it instead)", e.Group, e.Leader)
}

// DiskFullError reports that nothing was done because the members with disk space above their reserve do not form a
// quorum. It matches ErrDiskFull.
type DiskFullError struct {
	Group placement.GroupID
	Nodes []placement.NodeID // the members that are full
}

// Error names the nodes.
func (e *DiskFullError) Error() string {
	return fmt.Sprintf("shardgroup: %s has too few members with disk space above their reserve: %v are full", e.Group, e.Nodes)
}

// Is reports whether target is ErrDiskFull.
func (e *DiskFullError) Is(target error) bool { return target == ErrDiskFull }

// HaltError reports why a replica stopped permanently: it could not apply an entry, or its state diverged from the
// leader's.
type HaltError struct {
	Group placement.GroupID
	Err   error
}

// Error names the group and the cause.
func (e *HaltError) Error() string {
	return fmt.Sprintf("shardgroup: replica of %s halted: %v (it is not served any more, and the other replicas go on while they are a majority; for a report keep this node's directory and log, then rebuild the replica from the others: idb cluster repair)", e.Group, e.Err)
}

// Unwrap returns the cause.
func (e *HaltError) Unwrap() error { return e.Err }

// proposalError translates the error of a raft future. The listed errors guarantee that the entry was not proposed.
// After any other, including a store error, it may be in the log of this or another node.
func (r *replica) proposalError(err error) error {
	switch {
	case err == nil:
		return nil
	case errors.Is(err, raft.ErrNotLeader), errors.Is(err, raft.ErrLeadershipTransferInProgress),
		errors.Is(err, raft.ErrEnqueueTimeout):
		return r.notLeader()
	case mutant.On(mutant.RefusalForgotten):
		return r.notLeader()
	default:
		return ErrOutcomeUnknown
	}
}
