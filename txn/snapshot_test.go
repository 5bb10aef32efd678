package txn

import (
	"fmt"
	"slices"
	"testing"

	"github.com/impossibledb/idb/placement"
)

// cutScript drives a cut by hand and writes down what it sends.
type cutScript struct {
	t    *testing.T
	c    *SnapshotProtocol
	sent []SnapshotMessage
}

func newCutScript(t *testing.T, groups ...placement.GroupID) *cutScript {
	s := &cutScript{t: t, c: NewSnapshotProtocol(groups)}
	s.sent = s.c.Begin()
	return s
}

// expect checks what was sent since, and forgets it.
func (s *cutScript) expect(want ...string) []SnapshotMessage {
	s.t.Helper()
	var got []string
	for _, m := range s.sent {
		switch m.Step {
		case QueryStatus:
			got = append(got, fmt.Sprintf("ask %d at %d", m.ID.Time, m.At))
		case FenceWrites:
			got = append(got, fmt.Sprintf("fence %d", m.Group))
		default:
			got = append(got, fmt.Sprintf("%s %d by %d/%d at %d", m.Step, m.Group, m.Term, m.Token, m.At))
		}
	}
	if !slices.Equal(got, want) {
		s.t.Fatalf("sent %q, want %q", got, want)
	}
	out := s.sent
	s.sent = nil
	return out
}

func open(ids ...uint64) (out []UnresolvedTxn) {
	for _, n := range ids {
		out = append(out, UnresolvedTxn{ID: ID{Time: n}, CoordinatorPartition: placement.PartitionID(n)})
	}
	return out
}

func TestCut(t *testing.T) {
	t.Run("nobody is undecided", func(t *testing.T) {
		s := newCutScript(t, 1, 2)
		fences := s.expect("fence 1", "fence 2")
		s.sent = s.c.HandleFence(fences[0], FenceResponse{Term: 3, Token: 7, Clock: 50})
		s.expect() // nothing before all have fenced
		s.sent = s.c.HandleFence(fences[1], FenceResponse{Term: 4, Token: 9, Clock: 80})
		promises := s.expect("promise 1 by 3/7 at 80", "promise 2 by 4/9 at 80")
		s.c.HandleClosed(promises[0])
		if _, ok := s.c.Outcome(); ok {
			t.Fatal("an outcome with one of two promises")
		}
		s.c.HandleClosed(promises[0]) // twice
		s.c.HandleClosed(promises[1])
		if at, ok := s.c.Outcome(); !ok || at != 80 {
			t.Fatalf("outcome %d, %v", at, ok)
		}
	})
	t.Run("asks go on until a whole round finds no commit", func(t *testing.T) {
		s := newCutScript(t, 1, 2)
		fences := s.expect("fence 1", "fence 2")
		s.c.HandleFence(fences[0], FenceResponse{Term: 3, Token: 7, Clock: 50, Undecided: open(11, 12, 13)})
		s.sent = s.c.HandleFence(fences[1], FenceResponse{Term: 4, Token: 9, Clock: 60, Undecided: open(12)})
		asks := s.expect("ask 11 at 60", "ask 12 at 60", "ask 13 at 60")
		s.c.HandleStatus(asks[1], Response{State: Committed, At: 90})
		s.c.HandleStatus(asks[1], Response{}) // twice: the first counts
		s.c.HandleStatus(asks[0], Response{})
		s.sent = s.c.HandleStatus(asks[2], Response{State: Aborted})
		again := s.expect("ask 11 at 90")
		s.c.HandleStatus(asks[0], Response{State: Committed, At: 200}) // of the round before
		s.sent = s.c.HandleStatus(again[0], Response{})
		s.expect("promise 1 by 3/7 at 90", "promise 2 by 4/9 at 90")
		if s.c.Rounds() != 2 || s.c.Late() != 1 {
			t.Fatalf("%d rounds, %d commits found", s.c.Rounds(), s.c.Late())
		}
	})
	t.Run("a commit below T is asked after too", func(t *testing.T) {
		s := newCutScript(t, 1)
		fences := s.expect("fence 1")
		s.sent = s.c.HandleFence(fences[0], FenceResponse{Term: 3, Token: 7, Clock: 50, Undecided: open(11, 12)})
		asks := s.expect("ask 11 at 50", "ask 12 at 50")
		s.c.HandleStatus(asks[0], Response{State: Committed, At: 40})
		s.sent = s.c.HandleStatus(asks[1], Response{})
		s.expect("ask 12 at 50")
	})
	for _, at := range []string{"fence", "ask", "promise"} {
		t.Run("a lost "+at, func(t *testing.T) {
			s := newCutScript(t, 1, 2)
			fences := s.expect("fence 1", "fence 2")
			s.c.HandleFence(fences[0], FenceResponse{Term: 3, Token: 7, Clock: 50, Undecided: open(11)})
			if at == "fence" {
				s.sent = s.c.Lost(fences[1])
				s.expect("release 1 by 3/7 at 0")
				return
			}
			s.sent = s.c.HandleFence(fences[1], FenceResponse{Term: 4, Token: 9, Clock: 60})
			asks := s.expect("ask 11 at 60")
			if at == "ask" {
				s.sent = s.c.Lost(asks[0])
				s.expect("release 1 by 3/7 at 0", "release 2 by 4/9 at 0")
				return
			}
			s.sent = s.c.HandleStatus(asks[0], Response{})
			promises := s.expect("promise 1 by 3/7 at 60", "promise 2 by 4/9 at 60")
			s.c.HandleClosed(promises[0])
			s.sent = s.c.Lost(promises[1])
			s.expect("release 2 by 4/9 at 0")
			if _, ok := s.c.Outcome(); ok || !s.c.Failed() {
				t.Fatal("it did not fail")
			}
		})
	}
	t.Run("a fence that comes too late is released", func(t *testing.T) {
		s := newCutScript(t, 1, 2)
		fences := s.expect("fence 1", "fence 2")
		s.sent = s.c.Lost(fences[0])
		s.expect()
		s.sent = s.c.HandleFence(fences[1], FenceResponse{Term: 4, Token: 9, Clock: 60})
		s.expect("release 2 by 4/9 at 0")
	})
	t.Run("too many are undecided", func(t *testing.T) {
		s := newCutScript(t, 1)
		fences := s.expect("fence 1")
		many := make([]UnresolvedTxn, MaxUndecided+1)
		for i := range many {
			many[i].ID.Time = uint64(i)
		}
		s.sent = s.c.HandleFence(fences[0], FenceResponse{Term: 3, Token: 7, Undecided: many})
		s.expect("release 1 by 3/7 at 0")
	})
	t.Run("nothing was ever written", func(t *testing.T) {
		s := newCutScript(t, 1)
		fences := s.expect("fence 1")
		s.sent = s.c.HandleFence(fences[0], FenceResponse{Term: 3, Token: 7})
		s.expect("promise 1 by 3/7 at 1") // 0 would be the newest of each document
	})
}
