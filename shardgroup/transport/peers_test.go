package transport

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/wire"
	"github.com/impossibledb/idb/placement"
)

func within(t testing.TB, d time.Duration) context.Context {
	ctx, cancel := context.WithTimeout(context.Background(), d)
	t.Cleanup(cancel)
	return ctx
}

// book resolves nodes to listeners, and can be rewritten.
type book struct {
	mu    sync.Mutex
	addrs map[placement.NodeID]string
}

func (b *book) set(n placement.NodeID, addr string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.addrs[n] = addr
}

func (b *book) resolve(n placement.NodeID) (string, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if a := b.addrs[n]; a != "" {
		return a, nil
	}
	return "", fmt.Errorf("node %s is not known", n)
}

func (b *book) start(t testing.TB, n placement.NodeID, incarnation string, cluster func() string) *Peers {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	b.set(n, l.Addr().String())
	p, err := New(Options{NodeID: n, Incarnation: incarnation, ClusterID: cluster, Listener: l, Resolve: b.resolve})
	if err != nil {
		t.Fatal(err)
	}
	p.Handle(api.KindPlacement, func(_ context.Context, from placement.NodeID, body []byte) ([]byte, error) {
		if string(body) == "fail" {
			return nil, errors.New("asked to fail")
		}
		return []byte(fmt.Sprintf("%s heard %q from %s", n, body, from)), nil
	})
	p.Start()
	t.Cleanup(func() { _ = p.Close() })
	return p
}

func fixed(s string) func() string { return func() string { return s } }

func TestHello(t *testing.T) {
	b := &book{addrs: map[placement.NodeID]string{}}
	n1 := b.start(t, "n1", "1", fixed("east"))
	b.start(t, "n2", "1", fixed("east"))
	b.start(t, "n3", "1", fixed("west"))
	b.start(t, "n4", "1", fixed(""))
	b.set("n5", b.addrs["n2"]) // the address of another node
	b.set("n6", "127.0.0.1:1")

	cases := []struct {
		node        placement.NodeID
		incarnation string
		want        string // of the response, or of the error
		code        api.Code
	}{
		{"n2", "", `n2 heard "hi" from n1`, 0},
		{"n2", "1", `n2 heard "hi" from n1`, 0},
		{"n2", "2", "has incarnation 1, 2 is a member", 0},
		{"n3", "", "node n3 belongs to cluster west, node n1 to cluster east", api.CodeWrongCluster},
		{"n4", "", `n4 heard "hi" from n1`, 0}, // a node of no cluster may be adopted
		{"n5", "", "the node there is n2", 0},
		{"n6", "", "connection refused", 0},
		{"n7", "", "node n7 is not known", 0},
	}
	for _, c := range cases {
		t.Run(string(c.node)+c.incarnation, func(t *testing.T) {
			got, err := n1.CallIncarnation(within(t, 5*time.Second), c.node, c.incarnation, api.KindPlacement, []byte("hi"))
			text := string(got)
			if err != nil {
				text = err.Error()
			}
			if !strings.Contains(text, c.want) {
				t.Errorf("got %q, want %q", text, c.want)
			}
			var w *api.Error
			if errors.As(err, &w); c.code != 0 && (w == nil || w.Code != c.code) {
				t.Errorf("error %v, want code %d", err, c.code)
			}
		})
	}
}

// A node that has moved is found at the address that was given, whatever is at
// the one that is recorded, and only the node that is meant is taken.
func TestGivenAddress(t *testing.T) {
	b := &book{addrs: map[placement.NodeID]string{}}
	b.start(t, "n2", "2", fixed("")) // of the same name, and new
	wiped := b.addrs["n2"]
	b.start(t, "n3", "1", fixed("east"))
	other := b.addrs["n3"]
	b.start(t, "n2", "1", fixed("east"))
	right := b.addrs["n2"]
	silent, err := net.Listen("tcp", "127.0.0.1:0") // takes connections and says nothing
	if err != nil {
		t.Fatal(err)
	}
	defer silent.Close()
	const nobody = "127.0.0.1:1"
	for name, c := range map[string]struct{ recorded, given, want string }{
		"moved":                         {nobody, right, "heard"},
		"recorded is silent":            {silent.Addr().String(), right, "heard"},
		"given is silent":               {right, silent.Addr().String(), "heard"},
		"given is wrong":                {right, other, "heard"},
		"another node is there now":     {other, right, "heard"},
		"a wiped node is there now":     {wiped, right, "heard"},
		"not recorded":                  {"", right, "heard"},
		"given is a wiped node":         {nobody, wiped, "its data was wiped"},
		"neither, and both are said":    {nobody, other, "connection refused; transport: node n2 at " + other + ": the node there is n3"},
		"the same, so there is but one": {right, right, "heard"},
	} {
		t.Run(name, func(t *testing.T) {
			l, err := net.Listen("tcp", "127.0.0.1:0")
			if err != nil {
				t.Fatal(err)
			}
			n1, err := New(Options{NodeID: "n1", Incarnation: "1", ClusterID: fixed("east"), Listener: l, DialTimeout: 5 * time.Second,
				Resolve: func(placement.NodeID) (string, error) {
					if c.recorded == "" {
						return "", errors.New("not known")
					}
					return c.recorded, nil
				},
				AltAddress: func(placement.NodeID) (string, string) { return c.given, "1" },
			})
			if err != nil {
				t.Fatal(err)
			}
			defer n1.Close()
			got, err := n1.Call(within(t, 10*time.Second), "n2", api.KindPlacement, []byte("hi"))
			text := string(got)
			if err != nil {
				text = err.Error()
			}
			if !strings.Contains(text, c.want) {
				t.Errorf("%q, want %q", text, c.want)
			}
			if unreachable := n1.Unreachable("n2"); (unreachable != nil) != (err != nil) {
				t.Errorf("unreachable is %v after %v", unreachable, err)
			}
		})
	}
}

// A node whose view is old reaches one that joined meanwhile, once that one has
// introduced itself.
func TestHeardNode(t *testing.T) {
	known, none := &book{addrs: map[placement.NodeID]string{}}, &book{addrs: map[placement.NodeID]string{}}
	n1 := known.start(t, "n1", "1", fixed("east"))
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	n2, err := New(Options{NodeID: "n2", Incarnation: "1", ClusterID: fixed("east"), Listener: l, Address: l.Addr().String(), Resolve: known.resolve})
	if err != nil {
		t.Fatal(err)
	}
	n2.Handle(api.KindPlacement, func(context.Context, placement.NodeID, []byte) ([]byte, error) { return []byte("hi"), nil })
	n2.Start()
	defer n2.Close()
	n1.o.Resolve = none.resolve
	if _, err := n2.Call(within(t, 5*time.Second), "n1", api.KindPlacement, nil); err != nil {
		t.Fatal(err)
	}
	if got, err := n1.Call(within(t, 5*time.Second), "n2", api.KindPlacement, nil); string(got) != "hi" || !slices.Equal(n1.Heard(), []placement.NodeID{"n2"}) {
		t.Errorf("the node that introduced itself answers %q, %v; heard %v", got, err, n1.Heard())
	}
}

// A node that joins a cluster says hello again on its connections.
func TestAdoption(t *testing.T) {
	b := &book{addrs: map[placement.NodeID]string{}}
	var cluster atomic.Pointer[string]
	none, west := "", "west"
	cluster.Store(&none)
	n1 := b.start(t, "n1", "1", func() string { return *cluster.Load() })
	b.start(t, "n2", "1", fixed("east"))
	ctx := within(t, 5*time.Second)
	if _, err := n1.Call(ctx, "n2", api.KindPlacement, nil); err != nil {
		t.Fatal(err)
	}
	cluster.Store(&west)
	if _, err := n1.Call(ctx, "n2", api.KindPlacement, nil); err == nil || !strings.Contains(err.Error(), "belongs to cluster") {
		t.Errorf("a node of another cluster was served on an old connection: %v", err)
	}
}

func TestCalls(t *testing.T) {
	ps := testPeers(t, "n1", "n2")
	ps[1].Handle(api.KindPlacement, func(_ context.Context, _ placement.NodeID, body []byte) ([]byte, error) {
		switch string(body) {
		case "plain":
			return nil, errors.New("a plain error")
		case "wire":
			return nil, &api.Error{Code: api.CodeStaleEpoch, Message: "old map", Epoch: 7}
		case "cut":
			ps[1].Isolate()
		}
		return body, nil
	})
	ps[1].Handle(api.KindAdopt, func(ctx context.Context, _ placement.NodeID, _ []byte) ([]byte, error) {
		<-ctx.Done()
		return nil, ctx.Err()
	})
	ctx := within(t, 10*time.Second)
	var w *api.Error
	if _, err := ps[0].Call(ctx, "n2", api.KindPlacement, []byte("plain")); !errors.As(err, &w) || w.Code != api.CodeInternal || w.Message != "a plain error" {
		t.Errorf("plain error: %v", err)
	}
	if _, err := ps[0].Call(ctx, "n2", api.KindPlacement, []byte("wire")); !errors.As(err, &w) || w.Code != api.CodeStaleEpoch || w.Epoch != 7 {
		t.Errorf("wire error: %v", err)
	}
	if _, err := ps[0].Call(ctx, "n2", api.KindPlacementWait, nil); !errors.As(err, &w) || w.Code != api.CodeUnsupported {
		t.Errorf("kind without a handler: %v", err)
	}
	if _, err := ps[0].Call(ctx, "n2", api.KindGet, nil); !errors.As(err, &w) || w.Code != api.CodeUnsupported {
		t.Errorf("client kind without a handler: %v", err)
	}
	short, cancel := context.WithTimeout(ctx, 30*time.Millisecond)
	defer cancel()
	if _, err := ps[0].Call(short, "n2", api.KindAdopt, nil); err == nil {
		t.Error("a call outlived its context")
	}
	ps[1].HandleClient(wire.HandlerFunc(func(_ context.Context, req *wire.Request, resp *wire.Responder) {
		_ = resp.Reply([]byte("client"))
	}))
	if b, err := ps[0].Call(ctx, "n2", api.KindGet, nil); err != nil || string(b) != "client" {
		t.Errorf("client kind: %q %v", b, err)
	}

	// Many at once, over one connection.
	var wg sync.WaitGroup
	for i := range 200 {
		wg.Add(1)
		go func() {
			defer wg.Done()
			body := []byte(fmt.Sprint(i))
			if got, err := ps[0].Call(ctx, "n2", api.KindPlacement, body); err != nil || !bytes.Equal(got, body) {
				t.Errorf("call %d: %q %v", i, got, err)
			}
		}()
	}
	wg.Wait()
	if n := ps[1].Stats().Conns; n != 1 {
		t.Errorf("%d connections, want 1", n)
	}

	// What a node did before its disk failed may have happened; later it does nothing.
	for _, want := range []api.Code{api.CodeOutcomeUnknown, api.CodeShuttingDown} {
		if _, err := ps[0].Call(ctx, "n2", api.KindPlacement, []byte("cut")); api.CodeOf(err) != want {
			t.Errorf("a node that is cut off answers %v, want code %s", err, want)
		}
	}
	ps[0].Isolate()
	if _, err := ps[0].Call(ctx, "n2", api.KindPlacement, nil); !errors.Is(err, errIsolated) {
		t.Errorf("a node that is cut off called: %v", err)
	}
	if _, err := ps[1].Call(ctx, "n1", api.KindPlacement, nil); !errors.Is(err, errIsolated) {
		t.Errorf("a node that is cut off called: %v", err)
	}
}

// fakeRaft responds to messages as a raft instance would.
func fakeRaft(t testing.TB, rt *RaftTransport, answer func(raft.RPC) (any, error)) {
	done := make(chan struct{})
	t.Cleanup(func() { close(done) })
	go func() {
		for {
			select {
			case rpc := <-rt.Consumer():
				rpc.Respond(answer(rpc))
			case <-done:
				return
			}
		}
	}()
}

func raftPair(t testing.TB, ro RaftOptions) (*RaftTransport, *RaftTransport) {
	t.Helper()
	ps := testPeers(t, "n1", "n2")
	a, err := ps[0].Raft(1, RaftOptions{})
	if err != nil {
		t.Fatal(err)
	}
	b, err := ps[1].Raft(1, ro)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := ps[1].Raft(1, ro); err == nil {
		t.Error("a group has two transports")
	}
	return a, b
}

func TestRaftMessages(t *testing.T) {
	a, b := raftPair(t, RaftOptions{})
	var got any
	fakeRaft(t, b, func(rpc raft.RPC) (any, error) {
		got = rpc.Command
		switch c := rpc.Command.(type) {
		case *raft.AppendEntriesRequest:
			return &raft.AppendEntriesResponse{Term: c.Term, LastLog: 41, Success: true, NoRetryBackoff: len(c.Entries) == 0}, nil
		case *raft.RequestVoteRequest:
			return &raft.RequestVoteResponse{Term: c.Term + 1, Granted: c.LeadershipTransfer}, nil
		case *raft.RequestPreVoteRequest:
			return &raft.RequestPreVoteResponse{Term: c.Term, Granted: true}, nil
		case *raft.TimeoutNowRequest:
			return &raft.TimeoutNowResponse{}, nil
		}
		return nil, fmt.Errorf("unexpected %T", rpc.Command)
	})
	at := time.Unix(5, 6)
	req := &raft.AppendEntriesRequest{Term: 3, PrevLogEntry: 9, PrevLogTerm: 2, LeaderCommitIndex: 8, Entries: []*raft.Log{
		{Index: 10, Term: 3, Data: []byte("ten"), AppendedAt: at},
		{Index: 11, Term: 3, Type: raft.LogNoop, Extensions: []byte("x")},
	}}
	var resp raft.AppendEntriesResponse
	if err := a.AppendEntries("n2@1", "n2", req, &resp); err != nil {
		t.Fatal(err)
	}
	if resp.Term != 3 || resp.LastLog != 41 || !resp.Success || resp.NoRetryBackoff {
		t.Errorf("answer: %+v", resp)
	}
	c := got.(*raft.AppendEntriesRequest)
	if string(c.ID) != "n1@1" || string(c.Addr) != "n1" || c.PrevLogEntry != 9 || c.LeaderCommitIndex != 8 || len(c.Entries) != 2 ||
		c.Entries[0].Index != 10 || string(c.Entries[0].Data) != "ten" || !c.Entries[0].AppendedAt.Equal(at) ||
		c.Entries[1].Index != 11 || c.Entries[1].Type != raft.LogNoop || string(c.Entries[1].Extensions) != "x" {
		t.Errorf("arrived: %+v", c)
	}
	if p := a.Progress("n2@1"); p.LastIndex != 41 || !p.Success || p.Full || p.At.IsZero() {
		t.Errorf("progress: %+v", p)
	}
	b.SetFull(true)
	if err := a.AppendEntries("n2@1", "n2", &raft.AppendEntriesRequest{Term: 3}, &resp); err != nil || !resp.NoRetryBackoff {
		t.Errorf("heartbeat: %+v %v", resp, err)
	}
	if !a.Progress("n2@1").Full {
		t.Error("a full disk was not told")
	}

	// Rejecting entries does not affect heartbeats and votes.
	b.RejectEntries(errors.New("no room"))
	if err := a.AppendEntries("n2@1", "n2", req, &resp); err == nil || !strings.Contains(err.Error(), "no room") {
		t.Errorf("entries for a full disk: %v", err)
	}
	if err := a.AppendEntries("n2@1", "n2", &raft.AppendEntriesRequest{Term: 3}, &resp); err != nil {
		t.Errorf("heartbeat for a full disk: %v", err)
	}
	b.RejectEntries(nil)

	var vote raft.RequestVoteResponse
	if err := a.RequestVote("n2@1", "n2", &raft.RequestVoteRequest{Term: 4, LastLogIndex: 5, LastLogTerm: 3, LeadershipTransfer: true}, &vote); err != nil || vote.Term != 5 || !vote.Granted {
		t.Errorf("vote: %+v %v", vote, err)
	}
	var pre raft.RequestPreVoteResponse
	if err := a.RequestPreVote("n2@1", "n2", &raft.RequestPreVoteRequest{Term: 4}, &pre); err != nil || pre.Term != 4 || !pre.Granted {
		t.Errorf("pre-vote: %+v %v", pre, err)
	}
	if err := a.TimeoutNow("n2@1", "n2", &raft.TimeoutNowRequest{}, &raft.TimeoutNowResponse{}); err != nil {
		t.Errorf("timeout now: %v", err)
	}
	if err := a.RequestVote("n2@9", "n2", &raft.RequestVoteRequest{}, &vote); err == nil {
		t.Error("a vote was asked of another incarnation")
	}
	b.Shut()
	if err := a.RequestVote("n2@1", "n2", &raft.RequestVoteRequest{}, &vote); err == nil {
		t.Error("a group that is shut answered")
	}
}

// An append is shortened to fit one message, and raft sees the shortened request.
func TestAppendIsCut(t *testing.T) {
	a, b := raftPair(t, RaftOptions{})
	fakeRaft(t, b, func(rpc raft.RPC) (any, error) {
		c := rpc.Command.(*raft.AppendEntriesRequest)
		return &raft.AppendEntriesResponse{Success: true, LastLog: c.PrevLogEntry + uint64(len(c.Entries))}, nil
	})
	var entries []*raft.Log
	for i := range 12 {
		entries = append(entries, &raft.Log{Index: uint64(i + 1), Term: 1, Data: make([]byte, 512<<10)})
	}
	entries[0].Data = make([]byte, 9<<20)
	for sent, sizes := 0, []int{}; sent < len(entries); {
		req := &raft.AppendEntriesRequest{Term: 1, PrevLogEntry: uint64(sent), Entries: entries[sent:]}
		var resp raft.AppendEntriesResponse
		if err := a.AppendEntries("n2@1", "n2", req, &resp); err != nil {
			t.Fatal(err)
		}
		n := len(req.Entries)
		if n == 0 || resp.LastLog != uint64(sent+n) {
			t.Fatalf("%d entries are said to be sent, the other side has %d", n, resp.LastLog)
		}
		sent, sizes = sent+n, append(sizes, n)
		if sent == len(entries) && fmt.Sprint(sizes) != "[1 3 3 3 2]" {
			t.Errorf("messages of %v entries", sizes)
		}
	}
}

// Large entries have the time that they take on a thin line: a leader that gave up would send them
// again for ever, and its group would stand still.
func TestLargeAppendHasTime(t *testing.T) {
	ps := testPeers(t, "n1", "n2")
	a, err := ps[0].Raft(1, RaftOptions{AppendTimeout: time.Millisecond}) // less than to copy them takes
	if err != nil {
		t.Fatal(err)
	}
	b, err := ps[1].Raft(1, RaftOptions{})
	if err != nil {
		t.Fatal(err)
	}
	fakeRaft(t, b, func(raft.RPC) (any, error) { return &raft.AppendEntriesResponse{Success: true}, nil })
	if err := ps[0].Connect(within(t, 10*time.Second), "n2"); err != nil {
		t.Fatal(err)
	}
	req := &raft.AppendEntriesRequest{Term: 1, Entries: []*raft.Log{{Index: 1, Term: 1, Data: make([]byte, MaxEntryBytes-1<<10)}}}
	if err := a.AppendEntries("n2@1", "n2", req, new(raft.AppendEntriesResponse)); err != nil {
		t.Error(err)
	}
}

// A deposed leader's log may have entries of the next one. It must not send them
// under its own term.
func TestDeposedLeaderSendsNothingNewer(t *testing.T) {
	a, b := raftPair(t, RaftOptions{})
	fakeRaft(t, b, func(rpc raft.RPC) (any, error) {
		t.Errorf("%T arrived", rpc.Command)
		return nil, errors.New("refused")
	})
	entries := []*raft.Log{{Index: 8, Term: 3}, {Index: 9, Term: 4}}
	if err := a.AppendEntries("n2@1", "n2", &raft.AppendEntriesRequest{Term: 3, Entries: entries}, new(raft.AppendEntriesResponse)); !errors.Is(err, errDeposed) {
		t.Errorf("entries: %v", err)
	}
	snapshot := &raft.InstallSnapshotRequest{SnapshotVersion: 1, Term: 3, LastLogIndex: 9, LastLogTerm: 4}
	if err := a.InstallSnapshot("n2@1", "n2", snapshot, new(raft.InstallSnapshotResponse), strings.NewReader("")); !errors.Is(err, errDeposed) {
		t.Errorf("a snapshot: %v", err)
	}
}

func TestSnapshotStream(t *testing.T) {
	a, b := raftPair(t, RaftOptions{})
	want := make([]byte, 2*chunkBytes+12345)
	for i := range want {
		want[i] = byte(i * 7)
	}
	conf := raft.EncodeConfiguration(raft.Configuration{Servers: []raft.Server{{ID: "n1@1", Address: "n1"}}})
	fakeRaft(t, b, func(rpc raft.RPC) (any, error) {
		c := rpc.Command.(*raft.InstallSnapshotRequest)
		got, err := io.ReadAll(rpc.Reader)
		if err != nil || !bytes.Equal(got, want) {
			return nil, fmt.Errorf("%d bytes arrived, %d were sent: %v", len(got), len(want), err)
		}
		if c.LastLogIndex != 77 || c.LastLogTerm != 3 || c.ConfigurationIndex != 5 || !bytes.Equal(c.Configuration, conf) || c.Size != int64(len(want)) || string(c.ID) != "n1@1" {
			return nil, fmt.Errorf("meta: %+v", c)
		}
		return &raft.InstallSnapshotResponse{Term: 4, Success: true}, nil
	})
	req := func(size int) *raft.InstallSnapshotRequest {
		return &raft.InstallSnapshotRequest{SnapshotVersion: 1, Term: 4, LastLogIndex: 77, LastLogTerm: 3, Configuration: conf, ConfigurationIndex: 5, Size: int64(size)}
	}
	var resp raft.InstallSnapshotResponse
	if err := a.InstallSnapshot("n2@1", "n2", req(len(want)), &resp, bytes.NewReader(want)); err != nil || !resp.Success || resp.Term != 4 {
		t.Fatalf("install: %+v %v", resp, err)
	}
	// A stream that breaks off, or does not keep its word, is not installed.
	if err := a.InstallSnapshot("n2@1", "n2", req(len(want)), &resp, bytes.NewReader(want[:100])); err == nil {
		t.Error("a short snapshot was installed")
	}
	if err := a.InstallSnapshot("n2@1", "n2", req(100), &resp, bytes.NewReader(want)); err == nil {
		t.Error("a long snapshot was installed")
	}
	if err := a.InstallSnapshot("n2@1", "n2", req(len(want)), &resp, io.MultiReader(bytes.NewReader(want[:chunkBytes+1]), broken{})); err == nil {
		t.Error("a broken snapshot was installed")
	}
	if err := a.InstallSnapshot("n2@1", "n2", req(MaxMemorySnapshot+1), &resp, bytes.NewReader(want)); err == nil {
		t.Error("a snapshot beyond the limit was received into memory")
	}
	b.RejectEntries(errors.New("no room"))
	if err := a.InstallSnapshot("n2@1", "n2", req(len(want)), &resp, bytes.NewReader(want)); err == nil {
		t.Error("a full node received a snapshot")
	}
	b.RejectEntries(nil)
	b.mu.Lock()
	left := len(b.streams)
	b.mu.Unlock()
	if left != 0 {
		t.Errorf("%d streams are left", left)
	}
	if err := a.InstallSnapshot("n2@1", "n2", req(len(want)), &resp, bytes.NewReader(want)); err != nil || !resp.Success {
		t.Errorf("install after failures: %+v %v", resp, err)
	}
}

// sized is a snapshot that counts the calls of Size.
type sized struct {
	*strings.Reader
	asked int
}

func (s *sized) Size() (int64, error) {
	s.asked++
	return s.Reader.Size(), nil
}

// Computing a snapshot's size scans the whole state. That is not repeated for a follower that rejects snapshots.
func TestRefusedSnapshotIsNotMeasured(t *testing.T) {
	a, b := raftPair(t, RaftOptions{})
	fakeRaft(t, b, func(rpc raft.RPC) (any, error) { return &raft.InstallSnapshotResponse{Success: true}, nil })
	s := &sized{Reader: strings.NewReader("state")}
	install := func() error {
		req := &raft.InstallSnapshotRequest{SnapshotVersion: 1, Configuration: raft.EncodeConfiguration(raft.Configuration{})}
		return a.InstallSnapshot("n2@1", "n2", req, new(raft.InstallSnapshotResponse), s)
	}
	b.RejectEntries(errors.New("no room"))
	if err := install(); err == nil || s.asked != 0 {
		t.Errorf("a follower without room: %v; the size was asked for %d times", err, s.asked)
	}
	b.RejectEntries(nil)
	if err := install(); err != nil || s.asked == 0 {
		t.Errorf("a follower with room: %v; the size was asked for %d times", err, s.asked)
	}
	b.Shut()
	s.asked = 0
	if err := install(); err == nil || s.asked != 0 {
		t.Errorf("a follower that does not run the group: %v; the size was asked for %d times", err, s.asked)
	}
}

// A replica that stops does not wait until another node has installed its snapshot.
func TestStopWhileInstalling(t *testing.T) {
	a, b := raftPair(t, RaftOptions{})
	installing, stopped := make(chan struct{}), make(chan struct{})
	defer close(stopped)
	fakeRaft(t, b, func(raft.RPC) (any, error) {
		close(installing)
		<-stopped
		return nil, errors.New("too late")
	})
	ended := make(chan error, 1)
	req := &raft.InstallSnapshotRequest{SnapshotVersion: 1, Size: 5, Configuration: raft.EncodeConfiguration(raft.Configuration{})}
	go func() {
		ended <- a.InstallSnapshot("n2@1", "n2", req, new(raft.InstallSnapshotResponse), strings.NewReader("state"))
	}()
	select {
	case <-installing:
		a.Shut()
	case err := <-ended:
		t.Fatal(err)
	}
	select {
	case err := <-ended:
		if err == nil {
			t.Error("a snapshot was installed by a replica that has stopped")
		}
	case <-time.After(10 * time.Second):
		t.Error("the stopped replica still waits for the install")
	}
}

type broken struct{}

func (broken) Read([]byte) (int, error) { return 0, errors.New("broken") }

func TestServerID(t *testing.T) {
	for _, c := range []struct {
		node placement.NodeID
		inc  string
		id   raft.ServerID
	}{{"n1", "", "n1"}, {"n1", "abc", "n1@abc"}} {
		if id := ServerID(c.node, c.inc); id != c.id {
			t.Errorf("ServerID(%q, %q) = %q", c.node, c.inc, id)
		}
		if n, inc := SplitServerID(c.id); n != c.node || inc != c.inc {
			t.Errorf("SplitServerID(%q) = %q, %q", c.id, n, inc)
		}
	}
}

func FuzzDecodeAppend(f *testing.F) {
	b, _ := appendAppend(nil, &raft.AppendEntriesRequest{Term: 3, PrevLogEntry: 9, PrevLogTerm: 2, LeaderCommitIndex: 8, Entries: []*raft.Log{
		{Index: 10, Term: 3, Data: []byte("ten"), AppendedAt: time.Unix(1, 2)},
		{Index: 11, Term: 3, Type: raft.LogConfiguration, Data: raft.EncodeConfiguration(raft.Configuration{Servers: []raft.Server{{ID: "a", Address: "b"}}})},
	}})
	f.Add(b)
	f.Add(b[:40])
	f.Add([]byte{})
	f.Fuzz(func(t *testing.T, b []byte) {
		var a raft.AppendEntriesRequest
		if err := decodeAppend(b, &a); err != nil {
			return
		}
		again, n := appendAppend(nil, &a)
		if n != len(a.Entries) && len(b) < maxAppendBytes {
			t.Fatalf("%d of %d entries", n, len(a.Entries))
		}
		if n == len(a.Entries) && !bytes.Equal(again, b) {
			t.Errorf("%x decodes to what encodes as %x", b, again)
		}
	})
}

func FuzzServe(f *testing.F) {
	f.Add(byte(api.KindRaftVote), appendVote(nil, &raft.RequestVoteRequest{Term: 1}))
	f.Add(byte(api.KindRaftPreVote), appendPreVote(nil, &raft.RequestPreVoteRequest{Term: 1}))
	f.Add(byte(api.KindRaftTimeout), []byte{})
	f.Add(byte(api.KindRaftSnapshot), append([]byte{stepBegin, 0, 0, 0, 0, 0, 0, 0, 1}, appendMeta(nil, &raft.InstallSnapshotRequest{Term: 1, Size: 3, Configuration: raft.EncodeConfiguration(raft.Configuration{})})...))
	f.Add(byte(api.KindRaftSnapshot), []byte{stepData, 0, 0, 0, 0, 0, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0, 0, 'x'})
	f.Add(byte(api.KindRaftSnapshot), []byte{stepEnd, 0, 0, 0, 0, 0, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0, 1})
	p := testPeers(f, "n1")[0]
	rt, err := p.Raft(1, RaftOptions{})
	if err != nil {
		f.Fatal(err)
	}
	fakeRaft(f, rt, func(rpc raft.RPC) (any, error) { return nil, errors.New("no") })
	from := &peerInfo{Node: "n2", Incarnation: "1"}
	f.Fuzz(func(t *testing.T, kind byte, body []byte) {
		_, _ = rt.serve(within(t, time.Second), from, api.Kind(kind), body) // must neither panic nor hang
	})
}

func FuzzDecodeHello(f *testing.F) {
	p := &Peers{o: Options{NodeID: "n1", Incarnation: "7", Build: "0.2.0", Level: 2}}
	f.Add(p.appendHello("cluster"))
	f.Add(append(p.appendHello("cluster"), "a later field"...))
	f.Add([]byte{1, 0, 0, 0})
	f.Add([]byte(releasedHello))
	f.Fuzz(func(t *testing.T, b []byte) {
		i, err := decodeHello(b)
		if err != nil {
			return
		}
		q := &Peers{o: Options{NodeID: i.Node, Incarnation: i.Incarnation, Build: i.Build, Level: i.Level, Address: i.Addr}}
		again := q.appendHello(i.Cluster)
		if again = again[:len(again)-2]; !bytes.HasPrefix(b, again) { // without what this build knows
			t.Errorf("%x decodes to what encodes as %x", b, again)
		}
	})
}
