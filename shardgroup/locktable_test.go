package shardgroup

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/txn"
	"github.com/impossibledb/idb/txn/hlc"
)

// TestLocksOfTheDeadExpire: the pessimistic locks of crashed clients expire even if no command needs those documents,
// and never fill the lock table.
func TestLocksOfTheDeadExpire(t *testing.T) {
	var b lockTable
	b.init()
	now := time.Now()
	key := func(i int) docKey { return docKey{placement.PartitionID(1), placement.CollectionID(1), fmt.Sprint(i)} }
	lock := func(i int, at time.Time) bool {
		_, _, ok := b.tryAcquire(key(i), pessimisticLock{
			id: txn.ID{Time: uint64(i + 1)}, expires: at.Add(time.Second),
		}, at)
		return ok
	}
	for i := range 3 {
		if !lock(i, now.Add(time.Duration(i)*time.Second/4)) {
			t.Fatalf("lock %d is refused", i)
		}
	}
	b.mu.Lock()
	changed := b.changed
	b.mu.Unlock()
	b.expire(now.Add(time.Second / 2))
	if n := b.count.Load(); n != 3 {
		t.Fatalf("%d locks are left, none of three has expired", n)
	}
	b.expire(now.Add(5 * time.Second / 4))
	if n := b.count.Load(); n != 1 || len(b.byHolder) != 1 {
		t.Fatalf("%d locks of %d transactions are left, one of three has not expired", n, len(b.byHolder))
	}
	select {
	case <-changed:
	default:
		t.Error("nobody was told")
	}
	for i := range maxPessimisticLocks - 1 {
		if !lock(10+i, now.Add(time.Second)) {
			t.Fatalf("lock %d is refused", i)
		}
	}
	if lock(5, now.Add(time.Second)) {
		t.Error("more locks than the book may have")
	}
	if !lock(5, now.Add(10*time.Second)) {
		t.Error("expired locks keep the book full")
	}
	if n := b.count.Load(); n != 1 {
		t.Errorf("%d locks are counted, there is one", n)
	}
}

// TestLateLockIsRefused: a duplicated or delayed lock request locks nothing for a transaction that has ended. The set
// of ended transactions is bounded.
func TestLateLockIsRefused(t *testing.T) {
	c := seeded(t, 1, 1, nil)
	l := c.leader(1)
	ctx := ctxFor(t, 20*time.Second)
	now := hlc.NewClock(nil).Now()
	key := fsm.ReadKey{Epoch: 1, Collection: 1, ID: "a"}
	id := txn.ID(newRequest(now))
	lock := func(id txn.ID) error { return l.Lock(ctx, id, now, key, time.Minute, true) }
	late := func(what string) {
		t.Helper()
		var back *YieldError
		if err := lock(id); !errors.As(err, &back) || back.Holder != id {
			t.Errorf("%s: %v", what, err)
		}
		if locks := l.PessimisticLocks(); len(locks) > 0 {
			t.Fatalf("%s: %+v is held for nobody", what, locks)
		}
	}
	if err := lock(id); err != nil {
		t.Fatal(err)
	}
	l.Unlock(id)
	late("carried twice, after the end")
	id = txn.ID(newRequest(now))
	l.Unlock(id)
	late("carried after the end only")

	// One whose commit has come needs no more locks here.
	id = txn.ID(newRequest(now))
	if err := lock(id); err != nil {
		t.Fatal(err)
	}
	l.locks.releaseOnCommit(id)
	late("after its commit")
	// One that was never locked for is not remembered: there are many.
	other := txn.ID(newRequest(now))
	l.locks.releaseOnCommit(other)
	if err := lock(other); err != nil {
		t.Error(err)
	}
	l.Unlock(other)

	for range 2 * maxEnded {
		l.Unlock(txn.ID(newRequest(now)))
	}
	if len(l.locks.ended) != maxEnded || len(l.locks.order) != maxEnded {
		t.Errorf("%d and %d are remembered, want %d", len(l.locks.ended), len(l.locks.order), maxEnded)
	}
	if err := lock(id); err != nil {
		t.Errorf("one that ended long ago is remembered for ever: %v", err)
	}
}

// TestLocksPassedOn: who gets another's locks is not kept from the document by
// them, and lets go of them.
func TestLocksPassedOn(t *testing.T) {
	c := seeded(t, 1, 1, nil)
	l := c.leader(1)
	ctx := ctxFor(t, 10*time.Second)
	now := hlc.NewClock(nil).Now()
	key := fsm.ReadKey{Epoch: 1, Collection: 1, ID: "a"}
	first, second, third := txn.ID(newRequest(now)), txn.ID(newRequest(now)), txn.ID(newRequest(now))
	if err := l.Lock(ctx, first, now, key, time.Minute, true); err != nil {
		t.Fatal(err)
	}
	l.TransferLocks(first, second)
	l.TransferLocks(third, first) // nothing
	blocks := func(id txn.ID) bool {
		holders, _ := l.locks.blockers(&fsm.Command{Txn: &fsm.Txn{ID: id, Commit: &fsm.Commit{
			Parts: []fsm.PartitionPart{{Part: txn.Part{Reads: []txn.Read{{Collection: 1, ID: "a"}}}}},
		}}}, time.Now())
		return len(holders) > 0
	}
	if blocks(second) {
		t.Error("it waits for its own lock")
	}
	if !blocks(third) {
		t.Error("the lock keeps nobody away any more")
	}
	l.Unlock(first)
	if locks := l.PessimisticLocks(); len(locks) != 1 || locks[0].ID != second {
		t.Errorf("after the first has let go: %+v", locks)
	}
	l.Unlock(second)
	if locks := l.PessimisticLocks(); len(locks) != 0 || blocks(third) {
		t.Errorf("after the second has let go: %+v", locks)
	}
}

// TestWholeCollectionLocked: a collection lock blocks all writes to it, and is held while its transaction prepares
// one partition after another.
func TestWholeCollectionLocked(t *testing.T) {
	var b lockTable
	b.init()
	now := time.Now()
	holder := txn.ID{Time: 1}
	if _, _,
		ok := b.tryAcquire(docKey{collection: 5}, pessimisticLock{id: holder, expires: now.Add(time.Second)}, now); !ok {
		t.Fatal("the lock is refused")
	}
	part := func(id txn.ID, part txn.Part) *fsm.Command {
		return &fsm.Command{Txn: &fsm.Txn{ID: id, Partition: 3, Prepare: &fsm.Prepare{Part: part}}}
	}
	writes := txn.Part{Writes: []txn.Write{{Collection: 4, ID: "a"}, {Collection: 5, ID: "a"}}}
	for _, tc := range []struct {
		name string
		c    *fsm.Command
		held bool
	}{
		{"a write", &fsm.Command{Write: &fsm.Write{Partition: 3, Collection: 5, Item: api.WriteItem{ID: "a"}}}, true},
		{"a write elsewhere", &fsm.Command{Write: &fsm.Write{Partition: 3, Collection: 4, Item: api.WriteItem{ID: "a"}}}, false},
		{"a transaction that writes", part(txn.ID{Time: 2}, writes), true},
		{"a transaction that reads", part(txn.ID{Time: 2}, txn.Part{Reads: []txn.Read{{Collection: 5, ID: "a"}}}), false},
		{"the holder", part(holder, writes), false},
	} {
		if in, _ := b.blockers(tc.c, now); (len(in) > 0) != tc.held {
			t.Errorf("%s meets %d locks", tc.name, len(in))
		}
	}
	if b.releaseOnCommit(holder); b.count.Load() != 1 {
		t.Error("the lock is gone after the first partition")
	}
	if b.end(holder); b.count.Load() != 0 {
		t.Error("the lock outlives its transaction")
	}
}
