package shardgroup

import (
	"errors"
	"testing"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/shardgroup/leader"
	"github.com/impossibledb/idb/txn"
	"github.com/impossibledb/idb/txn/hlc"
)

// unhurried is the leader of a new group whose deferred commands wait for so long.
func unhurried(t *testing.T, wait time.Duration) (*cluster, *Group) {
	t.Helper()
	c := seeded(t, 1, 1, nil)
	l := c.leader(1)
	l.writer.step(func(s *leader.Scheduler) {
		*s = *leader.NewScheduler(leader.Limits{Defer: wait}, &leader.Rounds{})
		s.Open(l.ready.Load(), l.machine.Clock(), l.machine.Ceiling())
	})
	return c, l
}

// later proposes a deferred command, and signals when it is done.
func later(t *testing.T, l *Group, x *fsm.Txn) <-chan error {
	t.Helper()
	done := make(chan error, 1)
	if !l.ProposeDeferred(fsm.Command{Txn: x}, func(_ fsm.Result, err error) { done <- err }) {
		t.Fatal("the leader takes no deferred command")
	}
	return done
}

func ended(t *testing.T, what string, done <-chan error) error {
	t.Helper()
	select {
	case err := <-done:
		return err
	case <-time.After(time.Minute):
		t.Fatalf("%s: it still waits", what)
		return nil
	}
}

func forget() *fsm.Txn {
	return &fsm.Txn{ID: txn.ID(newRequest(hlc.NewClock(nil).Now())), Epoch: 1, Forget: &fsm.Forget{}}
}

// prepared has a transaction prepare that writes a document.
func prepared(t *testing.T, l *Group, doc string) *fsm.Txn {
	t.Helper()
	now := hlc.NewClock(nil).Now()
	x := &fsm.Txn{ID: txn.ID(newRequest(now)), Epoch: 1, Prepare: &fsm.Prepare{
		CoordinatorPartition: 5, Deadline: now.Add(time.Minute), FirstAttempt: now,
		Part: txn.Part{Writes: []txn.Write{{Collection: 1, ID: doc, Ops: []txn.Op{{Op: api.OpPut, Body: raw(t, map[string]any{"n": 1})}}}}},
	}}
	res, err := l.ProposeTxn(ctxFor(t, 5*time.Second), fsm.Command{Txn: x}, now, false)
	if err != nil || res.Txn == nil || res.Txn.State != txn.Prepared {
		t.Fatalf("prepare: %+v %v", res, err)
	}
	return &fsm.Txn{ID: x.ID, Epoch: 1, Resolve: &fsm.Resolve{Commit: true, At: res.Txn.At + 1}}
}

// What has time goes with what has none, in one entry.
func TestDeferredGoesWithTheNext(t *testing.T) {
	c, l := unhurried(t, time.Hour)
	before := l.raft.LastIndex()
	first := later(t, l, forget())
	if got := l.raft.LastIndex(); got != before {
		t.Fatalf("it has made an entry: index %d after %d", got, before)
	}
	c.must(1, write(api.OpPut, "a", raw(t, map[string]any{"n": 1})))
	if err := ended(t, "with a write", first); err != nil {
		t.Fatal(err)
	}
	if got := l.raft.LastIndex(); got != before+1 {
		t.Errorf("two commands made %d entries", got-before)
	}
}

// It does not wait for ever.
func TestDeferredGoesAlone(t *testing.T) {
	_, l := unhurried(t, time.Millisecond)
	for range 3 { // the timer is armed each time
		if err := ended(t, "alone", later(t, l, forget())); err != nil {
			t.Fatal(err)
		}
	}
}

// Who waits for locks does not wait for the entry that lets them go.
func TestDeferredHurries(t *testing.T) {
	c, l := unhurried(t, time.Hour)
	put := func(doc string) {
		cmd := write(api.OpPut, doc, raw(t, map[string]any{"n": 2}))
		l.AwaitWrite(ctxFor(t, 5*time.Second), &cmd)
		res, err := l.Propose(ctxFor(t, 5*time.Second), cmd)
		if err != nil || res.Wire.Error != nil {
			t.Errorf("put %s: %+v %v", doc, res.Wire.Error, err)
		}
	}
	// The release is deferred first, then a waiter arrives.
	done := later(t, l, prepared(t, l, "a"))
	put("a")
	if err := ended(t, "for a writer", done); err != nil {
		t.Fatal(err)
	}
	// The waiter arrives first, then the release.
	resolve := prepared(t, l, "b")
	wrote := make(chan struct{})
	go func() { defer close(wrote); put("b") }()
	c.wait("a writer to wait", func() bool { return len(l.Waits()) > 0 })
	if err := ended(t, "for who waits", later(t, l, resolve)); err != nil {
		t.Fatal(err)
	}
	<-wrote
	// A reader meets an intent.
	done = later(t, l, prepared(t, l, "d"))
	_ = l.resolveIntents(ctxFor(t, time.Second), &fsm.Footprint{Documents: []fsm.ReadKey{{Epoch: 1, Collection: 1, ID: "d"}}}, hlc.Max) // no resolver here
	if err := ended(t, "for a reader", done); err != nil {
		t.Fatal(err)
	}
}

// A transaction neither waits for nor yields to a lock whose release is deferred: both share an entry.
func TestPrepareFollowsDeferredRelease(t *testing.T) {
	_, l := unhurried(t, time.Hour)
	resolve := prepared(t, l, "a")
	now := hlc.NewClock(nil).Now()
	young := fsm.Command{Txn: &fsm.Txn{ID: txn.ID(newRequest(now)), Epoch: 1, Prepare: &fsm.Prepare{
		CoordinatorPartition: 5, Deadline: now.Add(time.Minute), FirstAttempt: hlc.Max,
		Part: txn.Part{Writes: []txn.Write{{Collection: 1, ID: "a", Ops: []txn.Op{{Op: api.OpDelete}}}}},
	}}}
	var back *YieldError
	if _, err := l.ProposeTxn(ctxFor(t, time.Minute), young, hlc.Max, false); !errors.As(err, &back) {
		t.Fatalf("before the release: %v", err)
	}
	done, before := later(t, l, resolve), l.raft.LastIndex()
	if res, err := l.ProposeTxn(ctxFor(t, time.Minute), young, hlc.Max, false); err != nil || res.Txn.State != txn.Prepared {
		t.Fatalf("after the release: %+v, %v", res.Txn, err)
	}
	if err := ended(t, "with a Prepare", done); err != nil {
		t.Fatal(err)
	}
	if got := l.raft.LastIndex() - before; got != 1 {
		t.Errorf("two commands made %d entries", got)
	}
}

// A group that stops leading tells those that wait.
func TestDeferredIsRefused(t *testing.T) {
	_, l := unhurried(t, time.Hour)
	done := later(t, l, forget())
	l.writer.shut(&NotLeaderError{Group: 1})
	var no *NotLeaderError
	if err := ended(t, "without a leader", done); !errors.As(err, &no) {
		t.Errorf("it was told %v", err)
	}
	if err := ended(t, "after", later(t, l, forget())); !errors.As(err, &no) {
		t.Errorf("the next was told %v", err)
	}
}
