package transport

import (
	"context"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/impossibledb/idb/placement"
)

// pipes is a listener without sockets, for virtual time.
type pipes struct {
	conns chan net.Conn
	done  context.Context
	close context.CancelFunc
}

func (l *pipes) Accept() (net.Conn, error) {
	select {
	case c := <-l.conns:
		return c, nil
	case <-l.done.Done():
		return nil, net.ErrClosed
	}
}

func (l *pipes) Close() error   { l.close(); return nil }
func (l *pipes) Addr() net.Addr { return &net.UnixAddr{} }

const testBeat = 150 * time.Millisecond

// idleGroup is a group of three in virtual time whose log ends at 7. n1 leads, and sends
// heartbeats as raft does.
type idleGroup struct {
	leader    *RaftTransport
	followers map[raft.ServerID]*follower
	offered   atomic.Bool
	heard     chan time.Time // when raft got the response to a heartbeat
}

var idleMessage = raft.AppendEntriesRequest{Term: 3, PrevLogEntry: 7, PrevLogTerm: 3, LeaderCommitIndex: 7}

func newIdleGroup(t *testing.T) *idleGroup {
	g := &idleGroup{followers: map[raft.ServerID]*follower{}, heard: make(chan time.Time, 1000)}
	var bg sync.WaitGroup
	t.Cleanup(bg.Wait)
	listeners := map[string]*pipes{}
	var servers []raft.Server
	for _, id := range []placement.NodeID{"n1", "n2", "n3"} {
		l := &pipes{conns: make(chan net.Conn, 8)}
		l.done, l.close = context.WithCancel(context.Background())
		listeners[string(id)] = l
		p, err := New(Options{
			NodeID: id, Incarnation: "1", ClusterID: func() string { return "c" }, Listener: l,
			Resolve: func(n placement.NodeID) (string, error) { return string(n), nil },
			Dial: func(_ context.Context, addr string) (net.Conn, error) {
				here, there := net.Pipe()
				listeners[addr].conns <- there
				return here, nil
			},
		})
		if err != nil {
			t.Fatal(err)
		}
		p.Start()
		t.Cleanup(func() { _ = p.Close() })
		rt, err := p.Raft(1, RaftOptions{HeartbeatEvery: testBeat, Timeout: 3 * testBeat, MayQuiesce: func() bool { return !g.offered.Load() }})
		if err != nil {
			t.Fatal(err)
		}
		servers = append(servers, raft.Server{ID: ServerID(id, "1")})
		if id == "n1" {
			g.leader = rt
			continue
		}
		f := &follower{}
		g.followers[ServerID(id, "1")] = f
		fakeRaft(t, rt, f.answer)
	}
	g.leader.SetServers(func() []raft.Server { return servers })
	g.leader.Stored(7)
	for id := range g.followers {
		if err := g.send(id, idleMessage); err != nil {
			t.Fatal(err)
		}
		bg.Go(func() {
			for {
				select {
				case <-time.After(testBeat / 3):
				case <-t.Context().Done():
					return
				}
				if g.send(id, raft.AppendEntriesRequest{Term: 3}) == nil {
					g.heard <- time.Now()
				}
			}
		})
	}
	g.beats(4)
	return g
}

func (g *idleGroup) send(id raft.ServerID, a raft.AppendEntriesRequest) error {
	return g.leader.AppendEntries(id, "", &a, new(raft.AppendEntriesResponse))
}

// beats waits until raft has got the given number of further responses, and returns their times.
func (g *idleGroup) beats(n int) (at []time.Time) {
	for range n {
		at = append(at, <-g.heard)
	}
	synctest.Wait()
	return at
}

// The leader's raft hears from a quorum at every beat, although it gets only every second response of each follower.
// All connections of a node share the same beats.
func TestFollowersAlternate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newIdleGroup(t)
		at := g.beats(10)
		for i := 1; i < len(at); i++ {
			if gap, off := at[i].Sub(at[i-1]), at[i].Sub(g.leader.peers.made)%testBeat; gap != testBeat || off != 0 {
				t.Errorf("answer %d came %v after the one before and %v after a beat, want %v and 0s", i, gap, off, testBeat)
			}
		}
	})
}

// Replication quiesces while the group is idle. It resumes at once for a new entry, and within two beats when
// anything else changes.
func TestReplicationRests(t *testing.T) {
	for _, c := range []struct {
		name   string
		change func(*idleGroup)
		within time.Duration
	}{
		{"a new entry", func(g *idleGroup) { g.leader.Stored(8) }, 0},
		{"the transport is shut", func(g *idleGroup) { g.leader.Shut() }, 0},
		{"leadership is offered", func(g *idleGroup) { g.offered.Store(true) }, testBeat},
		{"the follower is silent", func(g *idleGroup) { g.followers["n2@1"].mute.Store(true) }, 2 * testBeat},
		{"the other follower is silent", func(g *idleGroup) { g.followers["n3@1"].mute.Store(true) }, 2 * testBeat},
		{"the follower knows a later term", func(g *idleGroup) { g.followers["n2@1"].term.Store(4) }, 2 * testBeat},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				g := newIdleGroup(t)
				ended := make(chan time.Time, 1)
				replicate := func() {
					_ = g.send("n2@1", idleMessage)
					ended <- time.Now()
				}
				go replicate()
				if g.beats(20); len(ended) > 0 {
					t.Fatal("the replication of an idle group does not rest")
				}
				changed := time.Now()
				c.change(g)
				select {
				case at := <-ended:
					if at.Sub(changed) > c.within {
						t.Errorf("the replication went on after %v, want %v at most", at.Sub(changed), c.within)
					}
				case <-time.After(10 * testBeat):
					t.Fatal("the replication still rests")
				}
				go replicate()
				if synctest.Wait(); len(ended) == 0 {
					t.Error("the replication rests again")
				}
			})
		})
	}
}

// Raft has to tell the followers when the last entry is committed.
func TestNoRestBeforeTheCommit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newIdleGroup(t)
		open, began := idleMessage, time.Now()
		open.LeaderCommitIndex--
		defer time.AfterFunc(10*testBeat, g.leader.Shut).Stop()
		if err := g.send("n2@1", open); err != nil || time.Since(began) != 0 {
			t.Errorf("the message took %v: %v", time.Since(began), err)
		}
	})
}
