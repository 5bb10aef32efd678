package transport

import (
	"bytes"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/impossibledb/idb/placement"
)

// follower responds like raft: it accepts everything that is not from an old term.
type follower struct {
	term  atomic.Uint64
	mute  atomic.Bool
	empty atomic.Int64 // messages without entries that were no heartbeats
}

func (f *follower) answer(rpc raft.RPC) (any, error) {
	a := rpc.Command.(*raft.AppendEntriesRequest)
	if f.mute.Load() {
		return nil, errors.New("asked to be mute")
	}
	if !isHeartbeat(a) && len(a.Entries) == 0 {
		f.empty.Add(1)
	}
	return &raft.AppendEntriesResponse{Term: max(f.term.Load(), a.Term), LastLog: 7, Success: a.Term >= f.term.Load()}, nil
}

// Heartbeats of many groups share messages, and each gets its own group's response.
func TestHeartbeatsTogether(t *testing.T) {
	const groups = 20
	ps := testPeers(t, "n1", "n2")
	o := RaftOptions{HeartbeatEvery: 20 * time.Millisecond}
	leaders, followers := make([]*RaftTransport, groups), make([]*follower, groups)
	for g := range groups {
		var err error
		if leaders[g], err = ps[0].Raft(placement.GroupID(g+1), o); err != nil {
			t.Fatal(err)
		}
		if g == 3 {
			continue // n2 has no replica of it
		}
		rt, err := ps[1].Raft(placement.GroupID(g+1), o)
		if err != nil {
			t.Fatal(err)
		}
		followers[g] = &follower{}
		followers[g].term.Store(uint64(g))
		if g != 5 { // which has a main loop that does nothing
			fakeRaft(t, rt, followers[g].answer)
		}
	}
	heartbeat := func(g int, timeout time.Duration) (resp raft.AppendEntriesResponse, err error) {
		leaders[g].o.Timeout = timeout
		return resp, leaders[g].AppendEntries("n2@1", "n2", &raft.AppendEntriesRequest{Term: 10}, &resp)
	}
	if _, err := heartbeat(0, time.Second); err != nil { // makes the connection
		t.Fatal(err)
	}
	before := answered.Load()
	const rounds = 5
	var all sync.WaitGroup
	for g := range groups {
		if g == 3 || g == 5 {
			continue
		}
		all.Go(func() {
			for range rounds {
				resp, err := heartbeat(g, 10*time.Second)
				if err != nil || resp.Success != (g <= 10) || resp.Term != uint64(max(g, 10)) {
					t.Errorf("g%d: %+v, %v", g+1, resp, err)
				}
			}
		})
	}
	all.Wait()
	if n := answered.Load() - before; n > groups*rounds/2 {
		t.Errorf("%d messages for %d heartbeats", n, (groups-2)*rounds)
	}
	if _, err := heartbeat(3, time.Second); err == nil {
		t.Error("a group that does not run there has answered")
	}
	if _, err := heartbeat(5, 50*time.Millisecond); err == nil {
		t.Error("a main loop that stands still has answered")
	}
	if _, err := heartbeat(7, time.Second); err != nil {
		t.Errorf("beside one that stands still: %v", err)
	}
}

// Raft keeps sending the commit index to the followers of an idle group. Such a message is elided while the follower
// responds to heartbeats of the same term and reports that index.
func TestIdleGroupSendsNothing(t *testing.T) {
	ps := testPeers(t, "n1", "n2")
	o := RaftOptions{HeartbeatEvery: time.Millisecond, Timeout: 10 * time.Second}
	leader, err := ps[0].Raft(1, o)
	if err != nil {
		t.Fatal(err)
	}
	f := &follower{}
	replica := func() *RaftTransport {
		rt, err := ps[1].Raft(1, o)
		if err != nil {
			t.Fatal(err)
		}
		fakeRaft(t, rt, f.answer)
		return rt
	}
	rt := replica()
	send := func(a raft.AppendEntriesRequest) (resp raft.AppendEntriesResponse, err error) {
		return resp, leader.AppendEntries("n2@1", "n2", &a, &resp)
	}
	idle := raft.AppendEntriesRequest{Term: 3, PrevLogEntry: 7, PrevLogTerm: 3, LeaderCommitIndex: 7}
	heartbeat := raft.AppendEntriesRequest{Term: 3}
	for _, step := range []struct {
		what string
		do   func()
		send raft.AppendEntriesRequest
		goes bool
	}{
		{"the first", nil, idle, true},
		{"before a heartbeat", nil, idle, true},
		{"after one", func() { _, _ = send(heartbeat) }, idle, false},
		{"once more", nil, idle, false},
		{"another commit index", nil, raft.AppendEntriesRequest{Term: 3, PrevLogEntry: 7, PrevLogTerm: 3, LeaderCommitIndex: 8}, true},
		{"another end of the log", nil, raft.AppendEntriesRequest{Term: 3, PrevLogEntry: 8, PrevLogTerm: 3, LeaderCommitIndex: 7}, true},
		{"the old end, which has to be proven again", nil, idle, true},
		{"and is", nil, idle, false},
		{"another term", nil, raft.AppendEntriesRequest{Term: 4, PrevLogEntry: 7, PrevLogTerm: 3, LeaderCommitIndex: 7}, true},
		{"the term before, again", func() { _, _ = send(idle); _, _ = send(heartbeat) }, idle, false},
		{"the replica has started again", func() { rt.Shut(); rt = replica(); _, _ = send(heartbeat) }, idle, true},
		{"and knows what is committed", func() { _, _ = send(heartbeat) }, idle, false},
		{"it knows a later term", func() { f.term.Store(5); _, _ = send(heartbeat) }, idle, true},
	} {
		if step.do != nil {
			step.do()
		}
		before := f.empty.Load()
		resp, err := send(step.send)
		if went := f.empty.Load() != before; err != nil || went != step.goes {
			t.Errorf("%s: sent %t, want %t; %+v, %v", step.what, went, step.goes, resp, err)
		}
	}

	// A follower that no longer responds to heartbeats is sent the message.
	f.term.Store(0)
	_, _ = send(idle)
	_, _ = send(heartbeat)
	leader.o.Timeout = 20 * time.Millisecond
	f.mute.Store(true)
	leader.mu.Lock()
	progress := leader.progress["n2@1"]
	progress.heartbeatAt = progress.heartbeatAt.Add(-time.Minute)
	leader.progress["n2@1"] = progress
	leader.mu.Unlock()
	if _, err := send(idle); err == nil {
		t.Fatal("a follower that is silent counts as alive")
	}
}

func FuzzDecodeHeartbeats(f *testing.F) {
	f.Add(encodeHeartbeats([]*heartbeat{{group: 1, term: 2}, {group: 3, term: 4}}))
	f.Add(encodeHeartbeatResponses([]heartbeatResponse{{raftResponse: raftResponse{term: 2, last: 3, flags: flagSuccess | flagHandled}, commit: 3}}))
	f.Add([]byte{heartbeatsVersion, 0xff, 0xff, 0xff, 0xff})
	f.Fuzz(func(t *testing.T, b []byte) {
		if bs, err := decodeHeartbeats(b); err == nil {
			list := make([]*heartbeat, len(bs))
			for i := range bs {
				list[i] = &bs[i]
			}
			if again := encodeHeartbeats(list); !bytes.Equal(again, b) {
				t.Errorf("%x decodes to what encodes as %x", b, again)
			}
		}
		for n := range 3 {
			if as, err := decodeHeartbeatResponses(b, n); err == nil && !bytes.Equal(encodeHeartbeatResponses(as), b) {
				t.Errorf("%x decodes to what encodes as %x", b, encodeHeartbeatResponses(as))
			}
		}
	})
}
