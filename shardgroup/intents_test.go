package shardgroup

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/txn"
)

// elsewhere simulates a coordinator partition that has committed, and resolves at the group's leader.
type elsewhere struct {
	at      txn.Response
	resolve func(context.Context, *fsm.Txn) error
}

func (e *elsewhere) Step(ctx context.Context, x *fsm.Txn) (txn.Response, error) {
	if x.Resolve == nil {
		return e.at, nil
	}
	x.Epoch = 1
	return txn.Response{State: txn.Done}, e.resolve(ctx, x)
}

func (e *elsewhere) Decision(context.Context, placement.PartitionID, txn.ID) (txn.Response, error) {
	return e.at, nil
}

// A snapshot includes a committed transaction's writes in its footprint, for documents and for ranges, now or at a
// timestamp.
func TestSnapshotResolvesIntents(t *testing.T) {
	c := seeded(t, 1, 1, nil)
	l := c.leader(1)
	for i, f := range []fsm.Footprint{
		{Documents: []fsm.ReadKey{{Epoch: 1, Collection: 1, ID: "a"}}},
		{Ranges: []fsm.Range{{Collection: 1, Prefix: "a"}}},
	} {
		for _, now := range []bool{true, false} {
			at := prepared(t, l, "a").Resolve.At
			l.host.SetResolver(&elsewhere{
				at: txn.Response{State: txn.Committed, At: at},
				resolve: func(ctx context.Context, x *fsm.Txn) error {
					_, err := l.Propose(ctx, fsm.Command{Txn: x})
					return err
				},
			})
			ts := at
			if now {
				ts = 0
			}
			s, err := l.Snapshot(ctxFor(t, 30*time.Second), ts, f)
			if err != nil {
				t.Fatal(err)
			}
			if d, err := s.Get(fsm.ReadKey{Epoch: 1, Collection: 1, ID: "a"}, 0); err != nil || d.UpdatedAt != uint64(at) {
				t.Errorf("footprint %d, now %v: read %d, %v; the transaction has committed at %d", i, now, d.UpdatedAt, err, at)
			}
			s.Close()
		}
	}
}

// A read may meet thousands of prepared transactions. It checks whether each is still prepared without listing them
// all.
func TestHoldsListsNothing(t *testing.T) {
	c := seeded(t, 1, 1, nil)
	l := c.leader(1)
	resolve := prepared(t, l, "a")
	prepared(t, l, "b")
	h := l.machine.IntentsOn([]fsm.ReadKey{{Collection: 1, ID: "a"}})
	if len(h) != 1 || h[0].ID != resolve.ID || !l.isPrepared(&h[0]) {
		t.Fatalf("%+v holds the document, want the transaction %s", h, resolve.ID)
	}
	if n := testing.AllocsPerRun(10_000, func() { l.isPrepared(&h[0]) }); n != 0 {
		t.Errorf("it makes %v allocations to find one transaction", n)
	}
	if _, err := l.Propose(ctxFor(t, 30*time.Second), fsm.Command{Txn: resolve}); err != nil {
		t.Fatal(err)
	}
	if l.isPrepared(&h[0]) {
		t.Error("a transaction that is resolved still holds its documents")
	}
}

// The changes up to a timestamp include the writes of a transaction that was committed but not yet resolved.
func TestChangesResolveIntents(t *testing.T) {
	c := seeded(t, 1, 1, nil)
	l := c.leader(1)
	if _, err := l.Propose(ctxFor(t, 30*time.Second), fsm.Command{Raise: &fsm.Raise{To: placement.Level2}}); err != nil {
		t.Fatal(err)
	}
	from := l.Machine().Clock()
	at := prepared(t, l, "a").Resolve.At
	l.host.SetResolver(&elsewhere{
		at: txn.Response{State: txn.Committed, At: at},
		resolve: func(ctx context.Context, x *fsm.Txn) error {
			_, err := l.Propose(ctx, fsm.Command{Txn: x})
			return err
		},
	})
	page, err := l.Changes(ctxFor(t, 30*time.Second), &fsm.ChangesQuery{From: fsm.AfterChanges(from), To: at})
	if err != nil || len(page.Changes) != 1 || page.Changes[0].Time != at || page.Until != fsm.AfterChanges(at) {
		t.Errorf("the changes are %+v, %v; the transaction has committed at %d", page, err, at)
	}
}

// A reader whose node is deposed while it has an intent resolved does not read
// the state from before.
func TestIntentResolvedElsewhere(t *testing.T) {
	c := seeded(t, 3, 1, nil)
	l := c.leader(1)
	at := prepared(t, l, "a").Resolve.At
	key := fsm.ReadKey{Epoch: 1, Collection: 1, ID: "a"}
	l.host.SetResolver(&elsewhere{
		at: txn.Response{State: txn.Committed, At: at},
		resolve: func(ctx context.Context, x *fsm.Txn) error {
			c.isolate(l.host.cfg.NodeID, true)
			_, err := c.leader(1, l.host.cfg.NodeID).Propose(ctx, fsm.Command{Txn: x})
			return err
		},
	})
	_, err := l.Snapshot(ctxFor(t, 30*time.Second), at, fsm.Footprint{Documents: []fsm.ReadKey{key}})
	var no *NotLeaderError
	if !errors.As(err, &no) {
		_, read := l.Machine().Get(key, fsm.At{Time: at}, false)
		t.Errorf("a deposed leader cleared a read (%v), which then says: %v", err, read)
	}
	c.isolate(l.host.cfg.NodeID, false)
}

// A replica serves a resolved timestamp on its own. So that must be below every prepared transaction, which can still
// commit at its prepare timestamp.
func TestResolvedIsBelowPrepared(t *testing.T) {
	c := seeded(t, 1, 1, nil)
	l := c.leader(1)
	resolve := prepared(t, l, "a")
	at := resolve.Resolve.At - 1 // prepared says that it commits just above
	if r, err := l.ResolvedNow(ctxFor(t, 30*time.Second)); err != nil || r.Time >= at {
		t.Errorf("resolved at %d, %v; a transaction may still commit at %d", r.Time, err, at)
	}
	if _, err := l.Propose(ctxFor(t, 30*time.Second), fsm.Command{Txn: resolve}); err != nil {
		t.Fatal(err)
	}
	if r, err := l.ResolvedNow(ctxFor(t, 30*time.Second)); err != nil || r.Time < at {
		t.Errorf("resolved at %d, %v; the transaction has committed at %d", r.Time, err, at)
	}
}

// A replica has a resolved timestamp. A partition that arrives later may bring an older prepared transaction, which
// the leader must resolve for a read.
func TestPartitionComesUnresolved(t *testing.T) {
	c := seeded(t, 1, 1, nil)
	l := c.leader(1)
	resolve := prepared(t, l, "a")
	at := resolve.Resolve.At
	l.NoteResolved(Resolved{Time: at, Index: l.Machine().Applied()}) // as said before it came
	here := func(f fsm.Footprint) bool {
		s, ok := l.LocalSnapshot(at, f)
		if ok {
			s.Close()
		}
		return ok
	}
	of := func(id string, epoch placement.Epoch) fsm.Footprint {
		return fsm.Footprint{Documents: []fsm.ReadKey{{Epoch: epoch, Collection: 1, ID: id}}}
	}
	all := fsm.Footprint{Ranges: []fsm.Range{{Collection: 1, Partitions: []placement.PartitionID{0}, Epoch: 1}}}
	if here(of("a", 1)) || here(all) {
		t.Error("a replica reads a document that an unresolved transaction has written")
	}
	if !here(of("b", 1)) {
		t.Error("a document that no transaction writes to is not read here")
	}
	if here(of("b", 0)) {
		t.Error("a replica reads a partition by a map from before it came")
	}
	if _, err := l.Propose(ctxFor(t, 30*time.Second), fsm.Command{Txn: resolve}); err != nil {
		t.Fatal(err)
	}
	if !here(of("a", 1)) || !here(all) {
		t.Error("the transaction is resolved, and its document is not read here")
	}
}
