package transport

import (
	"time"

	"github.com/hashicorp/raft"
)

// In an idle group, raft's replication to each follower runs every few hundred milliseconds, at random times, and
// wakes the node each time. The transport blocks such a call until the group has a new entry: replication is
// quiesced.
//
// A leader steps down when raft has had no response from a quorum for a heartbeat timeout. While replication is
// quiesced, raft gets only heartbeat responses, and only every second one of each follower. So the followers
// alternate, and every beat gives raft a quorum:
//
//	beat          0   1   2   3
//	response of   n2  n3  n2  n3

// Stored records that the log now ends at index, and wakes quiesced replication.
func (t *RaftTransport) Stored(index uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.stored = index
	if t.wake != nil {
		close(t.wake)
		t.wake = nil
	}
}

// quiesce blocks a message without entries for as long as the group is idle.
func (t *RaftTransport) quiesce(id raft.ServerID, args *raft.AppendEntriesRequest) {
	if t.o.MayQuiesce == nil || t.o.HeartbeatEvery <= 0 || args.LeaderCommitIndex != args.PrevLogEntry {
		return
	}
	for t.o.MayQuiesce() {
		wake := t.idle(id, args)
		if wake == nil {
			return
		}
		now := time.Now()
		beat := time.NewTimer(t.peers.nextBeat(now, t.o.HeartbeatEvery).Sub(now)) // the node is awake at a beat anyway
		select {
		case <-beat.C:
			continue
		case <-wake:
		case <-t.ctx.Done():
		}
		beat.Stop()
		return
	}
}

// idle returns a channel that the next entry closes, or nil if the group is not idle. A group is idle if its log ends
// at the message's position, and the follower and all other voters know that and have responded to the last
// heartbeat. The number of voters must be odd, so that half of the other voters form a quorum with this one.
func (t *RaftTransport) idle(id raft.ServerID, args *raft.AppendEntriesRequest) <-chan struct{} {
	others := t.otherVoters()
	if len(others)%2 != 0 {
		return nil
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.stored != args.PrevLogEntry {
		return nil
	}
	for _, id := range append(others, id) {
		if p := t.progress[id]; !p.isUpToDate(args, t.o.HeartbeatEvery*3/2) {
			return nil
		}
	}
	if t.wake == nil {
		t.wake = make(chan struct{})
	}
	return t.wake
}

// otherVoters returns the group's voters on other nodes, in configuration order.
func (t *RaftTransport) otherVoters() []raft.ServerID {
	of := t.servers.Load()
	if of == nil {
		return nil
	}
	var others []raft.ServerID
	for _, s := range (*of)() {
		if node, _ := SplitServerID(s.ID); s.Suffrage == raft.Voter && node != t.peers.o.NodeID {
			others = append(others, s.ID)
		}
	}
	return others
}
