package transport

import (
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
)

// A leader reads its last index before its commit index, so a message can end below the commit index. The follower's
// entries beyond the message are not verified, and must not be applied.
func TestFollowerCommitsOnlyVerifiedEntries(t *testing.T) {
	const follower = "c@1"
	var transports []*RaftTransport
	for _, p := range testPeers(t, "a", "b", "c") {
		rt, err := p.Raft(1, RaftOptions{})
		if err != nil {
			t.Fatal(err)
		}
		transports = append(transports, rt)
	}
	conf := raft.DefaultConfig()
	conf.LocalID, conf.Logger = follower, hclog.NewNullLogger()
	conf.HeartbeatTimeout, conf.ElectionTimeout = time.Hour, time.Hour
	applied, store := &journal{}, raft.NewInmemStore()
	r, err := raft.NewRaft(conf, applied, store, store, raft.NewInmemSnapshotStore(), transports[2])
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = r.Shutdown().Error() })

	// The leader of term 1 is a, and that of term 2 is b. The entry before each message is from term 1.
	send := func(term, previous, commit uint64, entries ...string) {
		t.Helper()
		req := &raft.AppendEntriesRequest{Term: term, PrevLogEntry: previous, PrevLogTerm: 1, LeaderCommitIndex: commit}
		for i, data := range entries {
			req.Entries = append(req.Entries, &raft.Log{Index: previous + 1 + uint64(i), Term: term, Data: []byte(data)})
		}
		var resp raft.AppendEntriesResponse
		if err := transports[term-1].AppendEntries(follower, "c", req, &resp); err != nil || !resp.Success {
			t.Fatalf("%+v: %+v, %v", req, resp, err)
		}
	}
	send(1, 0, 0, "kept", "uncommitted")
	send(2, 1, 2)
	send(2, 1, 3, "replacement", "last")
	eventually(t, "the last entry", func() bool { return strings.HasSuffix(applied.String(), "last") })
	if got := applied.String(); got != "1:kept 2:replacement 3:last" {
		t.Errorf("the follower has applied %s", got)
	}
}
