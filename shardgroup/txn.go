package shardgroup

import (
	"bytes"
	"cmp"
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/shardgroup/leader"
	"github.com/impossibledb/idb/txn"
	"github.com/impossibledb/idb/txn/hlc"
)

// Resolver sends transaction messages to the groups that own the transaction's other partitions.
type Resolver interface {
	// Step proposes a command in the group that owns its partition. The resolver fills in the epoch. After an error
	// the outcome is unknown: the command may have been applied.
	Step(ctx context.Context, x *fsm.Txn) (txn.Response, error)
	// Decision returns the transaction's status at its coordinator partition, as of some point during the call.
	Decision(ctx context.Context, coordinator placement.PartitionID, id txn.ID) (txn.Response, error)
}

// SetResolver sets how the host reaches other groups. It may be called after groups have started. Until then, no
// transaction is recovered and no intent is resolved for a reader.
func (h *Host) SetResolver(r Resolver) { h.resolver.Store(&r) }

func (g *Group) resolve() (Resolver, bool) {
	if r := g.host.resolver.Load(); r != nil {
		return *r, true
	}
	return nil, false
}

// YieldError reports that a transaction's command was not proposed because an older transaction holds a lock that it
// needs (wait-die).
type YieldError struct{ Holder txn.ID }

func (e *YieldError) Error() string { return "shardgroup: an older transaction holds what is needed" }

// ProposeTxn waits for conflicting locks and then replicates a transaction's command.
//
// mayAlwaysWait means that the transaction holds no locks elsewhere, so it cannot be part of a deadlock and may wait
// for any holder. Otherwise it waits only for younger transactions, and yields to an older one with *YieldError. A
// Decide that must yield is proposed anyway, and the state machine rejects it.
func (g *Group) ProposeTxn(
	ctx context.Context, c fsm.Command, firstAttempt hlc.Timestamp, mayAlwaysWait bool,
) (fsm.Result, error) {
	x := c.Txn
	if x.Push != nil {
		g.awaitConfirm(ctx, x.Partition, x.ID)
	}
	waits := waitsForLocks(x)
	if waits {
		if winner, yield := g.awaitLocks(ctx, &c, waitOf(&c), firstAttempt, mayAlwaysWait); yield && x.Decide == nil {
			return fsm.Result{}, &YieldError{winner}
		}
	}
	res, err := g.Propose(ctx, c)
	if waits && err == nil {
		// The state machine now holds the locks that the transaction still needs, if any.
		g.locks.releaseOnCommit(x.ID)
	}
	return res, err
}

// StartTxn is the asynchronous form of ProposeTxn. done is called once with the result and must not block. StartTxn
// returns false, and does nothing, if the command would have to wait or cannot be proposed now.
func (g *Group) StartTxn(c fsm.Command, done func(fsm.Result, error)) bool {
	x := c.Txn
	if x.Push != nil && g.machine.Staged(x.Partition, x.ID) {
		return false
	}
	if waitsForLocks(x) {
		if holders, _ := g.machine.Blockers(&c); len(g.unreleased(holders)) > 0 {
			return false
		}
		if pessimistic, _ := g.locks.blockers(&c, time.Now()); len(pessimistic) > 0 {
			return false
		}
		callback := done
		done = func(res fsm.Result, err error) {
			if err == nil {
				g.locks.releaseOnCommit(x.ID)
			}
			callback(res, err)
		}
	}
	p, ok := g.tryNewProposal(c, done)
	if ok {
		g.writer.add([]*leader.Proposal{p}, false)
	}
	return ok
}

// tryNewProposal creates a proposal without blocking. It returns false if the group cannot accept the command now.
func (g *Group) tryNewProposal(c fsm.Command, done func(fsm.Result, error)) (*leader.Proposal, bool) {
	// Do not call admit. It waits for a new term to become ready, and this goroutine may be the one that must deliver
	// the outcome of that term's first entry.
	if g.ready.Load() == 0 || g.check() != nil || !allowedWhenFull(&c) && g.checkDiskSpace() != nil {
		return nil, false
	}
	p, err := g.newProposal(c, time.Now(), done)
	return p, err == nil
}

// waitsForLocks reports whether a transaction's command waits for conflicting locks before it is proposed.
func waitsForLocks(x *fsm.Txn) bool {
	return x.Prepare != nil || x.Decide != nil || x.Commit != nil
}

// AwaitWrite waits, for a limited time, until no lock blocks a single write.
func (g *Group) AwaitWrite(ctx context.Context, c *fsm.Command) {
	if g.machine.LocksHeld() == 0 && g.locks.count.Load() == 0 {
		return
	}
	g.awaitLocks(ctx, c, Waiting{What: WaitWrite}, 0, true)
}

// confirmWait is how long a status request waits for the Confirm of a staged transaction. The Confirm is usually in
// flight, and querying all participants costs more.
const confirmWait = 5 * time.Millisecond

// awaitConfirm waits up to confirmWait while a transaction is staged at its coordinator partition in this group.
func (g *Group) awaitConfirm(ctx context.Context, coordinator placement.PartitionID, id txn.ID) {
	if !g.machine.Staged(coordinator, id) {
		return
	}
	g.beginWait()
	defer g.endWait()
	timer := time.NewTimer(confirmWait)
	defer timer.Stop()
	for {
		changed := g.machine.Changed()
		if !g.machine.Staged(coordinator, id) {
			return
		}
		select {
		case <-changed:
		case <-timer.C:
			return
		case <-ctx.Done():
			return
		case <-g.stop:
			return
		}
	}
}

// RecoverStatus determines a transaction's status, given the first response of its coordinator partition. If the
// transaction is staged, it queries the participants and reports the outcome of their votes to the coordinator
// partition. abort and above are as in txn.NewStatusRecovery.
func RecoverStatus(ctx context.Context, r Resolver, id txn.ID, coordinator placement.PartitionID, abort bool, above hlc.Timestamp, first txn.Response) (txn.Response, error) {
	if first.State != txn.Staged {
		return first, nil
	}
	q := txn.NewStatusRecovery(coordinator, abort, above)
	ms := q.HandleResponse(q.Begin()[0], first)
	for {
		if a, known := q.Outcome(); known {
			return a, nil
		}
		responses, errs := sendAll(ctx, r, id, ms)
		var next []txn.Message
		for i, m := range ms {
			if errs[i] != nil {
				return txn.Response{}, errs[i]
			}
			next = append(next, q.HandleResponse(m, responses[i])...)
		}
		ms = next
	}
}

// sendAll sends messages concurrently, so that those for one group can share log entries.
func sendAll(ctx context.Context, r Resolver, id txn.ID, ms []txn.Message) ([]txn.Response, []error) {
	responses := make([]txn.Response, len(ms))
	errs := make([]error, len(ms))
	var all sync.WaitGroup
	for i := range ms {
		one := func() { responses[i], errs[i] = r.Step(ctx, fsm.MessageTxn(id, ms[i])) }
		if i < len(ms)-1 {
			all.Go(one)
		} else {
			one()
		}
	}
	all.Wait()
	return responses, errs
}

// waitOf describes a transaction's command for Waits.
func waitOf(c *fsm.Command) Waiting {
	x := c.Txn
	switch {
	case x.Prepare != nil:
		return Waiting{What: WaitPrepare, CoordinatorPartition: x.Prepare.CoordinatorPartition, CoordinatorKnown: true}
	case x.Decide != nil:
		return Waiting{What: WaitDecide, CoordinatorPartition: x.Partition, CoordinatorKnown: true}
	}
	return Waiting{What: WaitCommit, CoordinatorPartition: x.Partition, CoordinatorKnown: true}
}

// lockPoll is how often a waiter checks for expired locks.
const lockPoll = 50 * time.Millisecond

// lockWait is how long a command waits for locks before it is proposed anyway. Too short causes conflicts on locks
// that were about to be released; too long keeps callers behind stuck transactions.
const lockWait = time.Second

// lockTimeout adds the round trips in which the holder of a lock prepares and resolves.
func (g *Group) lockTimeout() time.Duration { return g.host.cfg.RoundTrip.Extend(lockWait, 6) }

// awaitLocks waits until no other transaction holds a lock that the command needs, or until the timeout. After a
// timeout the state machine decides. If yield is set, the command must yield to the older transaction winner. shown
// describes the wait for Waits.
func (g *Group) awaitLocks(ctx context.Context, c *fsm.Command, shown Waiting, firstAttempt hlc.Timestamp, mayAlwaysWait bool) (winner txn.ID, yield bool) {
	var self txn.ID
	if c.Txn != nil {
		self = c.Txn.ID
	}
	var w *Waiting
	var timer *time.Timer
	for {
		now := time.Now()
		holders, released := g.machine.Blockers(c)
		if shown.CoordinatorKnown { // a Prepare, Decide or Commit
			holders = g.unreleased(holders)
		}
		pessimistic, unlocked := g.locks.blockers(c, now)
		if len(holders) == 0 && len(pessimistic) == 0 {
			break
		}
		late := false
		wall := g.host.cfg.Clock.Now()
		for _, h := range holders {
			late = late || h.Deadline <= wall
			if !mayAlwaysWait && h.FirstAttempt != firstAttempt && older(h.FirstAttempt, h.ID, firstAttempt, self) {
				winner, yield = h.ID, true
			}
		}
		for _, f := range pessimistic {
			if holder := f.pessimisticLock.id; !mayAlwaysWait && older(f.firstAttempt, holder, firstAttempt, self) {
				winner, yield = holder, true
			}
		}
		if yield {
			g.locks.yielded.Add(1)
			g.writer.step((*leader.Scheduler).FlushDeferred) // so that a retry does not meet the same locks
			break
		}
		if w == nil {
			g.beginWait()
			begun := shown // copied here, so that only a command that waits allocates
			begun.ID, begun.FirstAttempt, begun.Since = self, firstAttempt, now
			w = &begun
			g.locks.addWaiter(w)
			timer = time.NewTimer(g.lockTimeout())
		}
		g.locks.setBlockers(w, holders, pessimistic)
		if late {
			g.maintenance.wakeRecovery()
		}
		up := false
		poll := time.NewTimer(lockPoll)
		select {
		case <-released:
		case <-unlocked:
		case <-poll.C:
		case <-timer.C:
			up = true
		case <-ctx.Done():
			up = true
		case <-g.stop:
			up = true
		}
		poll.Stop()
		if up {
			break
		}
	}
	if w != nil {
		timer.Stop()
		g.locks.removeWaiter(w)
		g.endWait()
	}
	return winner, yield
}

// unreleased removes the holders whose Confirm or Resolve precedes any command that is proposed now. Waiting
// for it would cost a log entry. If it fails, Apply rejects the command that needs the lock.
func (g *Group) unreleased(holders []fsm.Holder) []fsm.Holder {
	if len(holders) == 0 {
		return nil
	}
	g.writer.mu.Lock()
	holders = slices.DeleteFunc(holders, func(h fsm.Holder) bool { return g.writer.sched.Releases(h.ID, h.Partition) })
	g.writer.mu.Unlock()
	return slices.DeleteFunc(holders, func(h fsm.Holder) bool { return !g.isPrepared(&h) }) // it was applied meanwhile
}

func older(firstAttempt hlc.Timestamp, id txn.ID, than hlc.Timestamp, thanID txn.ID) bool {
	return cmp.Or(cmp.Compare(firstAttempt, than), bytes.Compare(id.Random[:], thanID.Random[:])) < 0
}

// Lock acquires a pessimistic lock on a document that the transaction will then read. The lock is held until the
// commit arrives, Unlock is called or ttl expires.
//
// An older transaction waits for the holder, and a younger one yields (*YieldError). mayAlwaysWait means that the
// transaction holds no locks yet, so it cannot deadlock and may wait for any holder.
func (g *Group) Lock(ctx context.Context, id txn.ID, firstAttempt hlc.Timestamp, k fsm.ReadKey, ttl time.Duration, mayAlwaysWait bool) error {
	if _, err := g.term(ctx); err != nil {
		return err
	}
	key := docKey{k.Partition, k.Collection, k.ID}
	// Check the state machine's locks as for a write of the document.
	c := fsm.Command{Txn: &fsm.Txn{ID: id, Partition: k.Partition, Prepare: &fsm.Prepare{
		Part: txn.Part{Writes: []txn.Write{{Collection: k.Collection, ID: k.ID}}},
	}}}
	limit := time.Now().Add(g.lockTimeout())
	mine := pessimisticLock{id: id, firstAttempt: firstAttempt}
	g.locks.addRequest(key, mine)
	defer g.locks.removeRequest(key, id)
	for {
		if winner, yield := g.awaitLocks(ctx, &c, Waiting{What: WaitLock}, firstAttempt, mayAlwaysWait); yield {
			return &YieldError{winner}
		}
		if ctx.Err() != nil {
			return ErrTimeout
		}
		now := time.Now()
		mine.expires = now.Add(ttl)
		h, changed, ok := g.locks.tryAcquire(key, mine, now)
		switch {
		case ok:
			// If leadership was lost meanwhile, the table may have been cleared before this lock was added. Nothing
			// would release the lock then.
			if _, err := g.term(ctx); err != nil {
				g.locks.release(id)
				return err
			}
			// A read at the current timestamp must see the document's last write.
			g.host.cfg.Clock.Observe(g.machine.Clock())
			return nil
		case h == (pessimisticLock{}):
			return ErrOverloaded
		case h.id == id: // a delayed request of a transaction that has ended
			return &YieldError{id}
		case now.After(limit):
			return &YieldError{h.id}
		case changed == nil:
			continue // another transaction just acquired it; awaitLocks decides whether to wait
		}
		poll := time.NewTimer(lockPoll)
		select {
		case <-changed:
		case <-poll.C:
		case <-ctx.Done():
		case <-g.stop:
			poll.Stop()
			return g.stopError()
		}
		poll.Stop()
	}
}

// Unlock releases the pessimistic locks of a transaction that has ended. A later Lock of it is rejected for as long
// as the lock table tracks it (maxEnded).
func (g *Group) Unlock(id txn.ID) { g.locks.end(id) }

// TransferLocks moves a transaction's pessimistic locks to its successor for the same work, which would otherwise
// wait for them.
func (g *Group) TransferLocks(from, to txn.ID) { g.locks.transfer(from, to) }

// PessimisticLocks returns the unexpired pessimistic locks, ordered by document.
func (g *Group) PessimisticLocks() []PessimisticLock {
	all := g.locks.list(time.Now())
	slices.SortFunc(all, func(a, b PessimisticLock) int {
		return cmp.Or(cmp.Compare(a.Partition, b.Partition), cmp.Compare(a.Collection, b.Collection), cmp.Compare(a.Document, b.Document))
	})
	return all
}

// PessimisticLockCount returns the number of locks in the lock table, including expired ones.
func (g *Group) PessimisticLockCount() int { return int(g.locks.count.Load()) }

// Waits returns the commands that are waiting for locks, longest wait first.
func (g *Group) Waits() (now []Waiting) {
	b := &g.locks
	b.mu.Lock()
	for w := range b.waiting {
		now = append(now, *w)
	}
	b.mu.Unlock()
	slices.SortFunc(now, func(a, b Waiting) int { return a.Since.Compare(b.Since) })
	return now
}

// Recovery of abandoned transactions.
const (
	recoveryTick = 200 * time.Millisecond
	// finishAfter is how long a committed transaction may stay unresolved before its coordinator partition resolves
	// it. The coordinator is usually faster.
	finishAfter   = time.Second
	maxRecoveries = 16
	// maxRecoveryMessages is how many messages a recovery has in flight.
	maxRecoveryMessages = 256
	// These bound how long a prepared transaction stays undecided by this process's own clock, regardless of its
	// deadline, because clocks can disagree.
	shortestUndecided = time.Second
	longestUndecided  = time.Minute
)

// unfinishedTxn identifies a transaction that has not finished at a partition.
type unfinishedTxn struct {
	id        txn.ID
	partition placement.PartitionID
	committed bool
}

// overdueTxn is an unfinished transaction that is due for recovery.
type overdueTxn struct {
	unfinishedTxn
	begin func() (txn.Recovery, []txn.Message)
}

// recoverTxns recovers transactions whose coordinator has failed, until ctx ends. These are prepared transactions
// past their deadline, and committed ones that are not resolved.
func (k *maintenance) recoverTxns(ctx context.Context) {
	ticker := k.g.newIdleTicker(recoveryTick)
	defer ticker.stop()
	var bg sync.WaitGroup
	defer bg.Wait()
	slots := make(chan struct{}, maxRecoveries)
	var mu sync.Mutex
	busy := map[unfinishedTxn]bool{}
	seen := map[unfinishedTxn]time.Time{}  // when it was first seen, by the monotonic clock
	tried := map[unfinishedTxn]time.Time{} // when its last recovery started
	expired := time.Now()
	for {
		select {
		case <-ctx.Done():
			return
		case <-ticker.timer.C:
		case <-ticker.wake:
		case <-k.recoverNow:
		}
		if time.Since(expired) >= recoveryTick {
			expired = time.Now()
			k.g.locks.expire(expired)
		}
		r, ok := k.g.resolve()
		if !ok {
			ticker.schedule(true)
			continue
		}
		now := k.g.host.cfg.Clock.Now()
		// run starts a recovery. It returns false if no slot became free in time.
		run := func(o *overdueTxn) bool {
			mu.Lock()
			again := busy[o.unfinishedTxn]
			mu.Unlock()
			if again {
				return true
			}
			wait := time.NewTimer(recoveryTick)
			defer wait.Stop()
			select {
			case slots <- struct{}{}:
			case <-wait.C:
				return false
			case <-ctx.Done():
				return false
			}
			mu.Lock()
			busy[o.unfinishedTxn] = true
			mu.Unlock()
			tried[o.unfinishedTxn] = time.Now()
			bg.Go(func() {
				rec, first := o.begin()
				k.runRecovery(ctx, r, o.id, rec, first)
				mu.Lock()
				delete(busy, o.unfinishedTxn)
				mu.Unlock()
				<-slots
			})
			return true
		}
		var all []*overdueTxn
		// A hybrid clock that was pushed ahead stands still until the wall clock catches up. So a transaction is also
		// overdue by this process's monotonic time. Recovering too early only aborts the transaction.
		still := map[unfinishedTxn]time.Time{}
		age := func(name unfinishedTxn) time.Duration {
			first, ok := seen[name]
			if !ok {
				first = time.Now()
			}
			still[name] = first
			return time.Since(first)
		}
		for _, h := range k.g.machine.Holders() {
			name := unfinishedTxn{h.ID, h.Partition, false}
			limit := min(max(h.Deadline.Time().Sub(h.At.Time()), shortestUndecided), longestUndecided)
			if age(name) >= limit || h.Deadline <= now {
				all = append(all, &overdueTxn{name, func() (txn.Recovery, []txn.Message) {
					return txn.NewRecovery(h.ID, h.CoordinatorPartition, h.Partition, h.At)
				}})
			}
		}
		for _, u := range k.g.machine.Unfinished(hlc.Max) {
			name := unfinishedTxn{u.ID, u.CoordinatorPartition, true}
			if age(name) >= finishAfter || u.Record.At <= now.Add(-finishAfter) {
				all = append(all, &overdueTxn{name, func() (txn.Recovery, []txn.Message) {
					return txn.NewFinish(u.ID, u.CoordinatorPartition, u.Record)
				}})
			}
		}
		// Some recoveries need groups that may be unreachable for hours, and each of those occupies a slot until it
		// times out. So start with the least recently tried.
		slices.SortStableFunc(all, func(a, b *overdueTxn) int {
			return tried[a.unfinishedTxn].Compare(tried[b.unfinishedTxn])
		})
		for _, o := range all {
			if !run(o) {
				break
			}
		}
		maps.DeleteFunc(tried, func(name unfinishedTxn, _ time.Time) bool { _, there := still[name]; return !there })
		seen = still
		ticker.schedule(len(seen) > 0 || k.g.locks.count.Load() > 0)
	}
}

// wakeRecovery makes recoverTxns scan now.
func (k *maintenance) wakeRecovery() {
	select {
	case k.recoverNow <- struct{}{}:
	default:
	}
}

// runRecovery sends a recovery's messages until it ends or times out. After a timeout, recoverTxns starts it again
// from the beginning. Each resolved participant therefore renews the timeout, or a large transaction would never end.
func (k *maintenance) runRecovery(ctx context.Context, r Resolver, id txn.ID, rec txn.Recovery, ms []txn.Message) {
	timeout := k.g.host.cfg.RoundTrip.Extend(2*time.Second, 12)
	deadline := time.Now().Add(timeout)
	k.g.recovery.started.Add(1)
	for !rec.Ended() && ctx.Err() == nil && time.Now().Before(deadline) {
		if len(ms) == 0 {
			select {
			case <-time.After(20 * time.Millisecond):
			case <-ctx.Done():
				return
			}
			ms = rec.Tick(0)
			continue
		}
		sent := ms[:min(len(ms), maxRecoveryMessages)]
		ms = ms[len(sent):]
		sending, cancel := context.WithDeadline(ctx, deadline)
		responses, errs := sendAll(sending, r, id, sent)
		cancel()
		for i, m := range sent {
			if errs[i] != nil {
				rec.Lost(m)
				continue
			}
			if m.Step == txn.Resolve {
				deadline = time.Now().Add(timeout)
			}
			k.g.recovery.note(m.Step, &responses[i])
			ms = append(ms, rec.HandleResponse(m, responses[i])...)
		}
	}
}
