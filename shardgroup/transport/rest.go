package transport

import (
	"time"

	"github.com/hashicorp/raft"
)

// Raft's replication to a follower of an idle group comes round every few hundred milliseconds,
// at random, and each time wakes the node. The transport holds such a call until the group has
// news: the replication rests.
//
// A leader steps down when raft has had no answer from a majority for a heartbeat timeout. While
// the replications rest, raft gets only the answers to heartbeats, every second one of each
// follower. So the followers alternate, and every beat brings raft a majority:
//
//	beat          0   1   2   3
//	raft hears    n2  n3  n2  n3

// Stored tells the transport that the log ends at index now. Replications that rest go on.
func (t *RaftTransport) Stored(index uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.stored = index
	if t.news != nil {
		close(t.news)
		t.news = nil
	}
}

// rest holds a message without entries for as long as the group is idle.
func (t *RaftTransport) rest(id raft.ServerID, args *raft.AppendEntriesRequest) {
	if t.o.MayRest == nil || t.o.HeartbeatEvery <= 0 || args.LeaderCommitIndex != args.PrevLogEntry {
		return
	}
	for t.o.MayRest() {
		news := t.idle(id, args)
		if news == nil {
			return
		}
		now := time.Now()
		beat := time.NewTimer(t.peers.nextBeat(now, t.o.HeartbeatEvery).Sub(now)) // the node is awake then
		select {
		case <-beat.C:
			continue
		case <-news:
		case <-t.ctx.Done():
		}
		beat.Stop()
		return
	}
}

// idle returns a channel that the next entry closes, or nil if the group is not idle. A group is
// idle if its log ends where the message says, and the follower and all other voters know that
// and have answered the last heartbeat. Half of the other voters must make a majority with this one.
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
		if p := t.progress[id]; !p.knows(args, t.o.HeartbeatEvery*3/2) {
			return nil
		}
	}
	if t.news == nil {
		t.news = make(chan struct{})
	}
	return t.news
}

// otherVoters are the group's voters on other nodes, in the order of the configuration.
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
