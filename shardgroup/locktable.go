package shardgroup

import (
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/txn"
	"github.com/impossibledb/idb/txn/hlc"
)

const (
	// maxPessimisticLocks bounds the pessimistic locks in one group.
	maxPessimisticLocks = 100_000
	// maxEnded is how many ended transactions the lock table tracks.
	maxEnded = 4096
)

// docKey identifies a document of the group. A key without partition and id identifies a whole collection; a lock on
// it blocks writes to the collection.
type docKey struct {
	partition  placement.PartitionID
	collection placement.CollectionID
	id         string
}

// pessimisticLock is a lock that a transaction acquires before it commits.
type pessimisticLock struct {
	id           txn.ID
	firstAttempt hlc.Timestamp
	expires      time.Time
}

// lockTable holds a leader's pessimistic locks and the commands that wait for locks.
//
// Transactions are validated at commit, so on a contended document most of them would fail and retry. A transaction
// can avoid that by locking the document before it reads:
//
//  1. Group.Lock registers a request, and waits for prepared transactions and pessimistic locks on the document.
//  2. tryAcquire grants a free lock to the oldest requester, with an expiry time.
//  3. Other commands that need the document wait in Group.awaitLocks before they are proposed, for a limited time.
//  4. The lock is released when the holder's Prepare, Decide or Commit has been applied, because the state machine
//     then holds any locks that are still needed. Unlock, expiry and the loss of leadership also release it.
//
// Deadlocks are prevented by wait-die: a transaction waits only for younger ones, and yields to an older one
// (YieldError). A transaction that holds no locks cannot be part of a cycle, so it may wait for any other.
//
// Invariants:
//
//   - The table is not replicated, and correctness does not depend on it. Validation at commit detects any conflict
//     that a lost or expired lock lets through.
//   - A key has at most one holder. held and byHolder contain the same locks.
//   - A transaction in ended acquires no lock.
type lockTable struct {
	count atomic.Int64 // len(held); lets most commands skip mu

	mu       sync.Mutex
	held     map[docKey]pessimisticLock   // guarded by mu
	byHolder map[txn.ID][]docKey          // guarded by mu; index of held
	requests map[docKey][]pessimisticLock // guarded by mu; pending lock requests
	changed  chan struct{}                // guarded by mu; closed and replaced when a lock is released
	waiting  map[*Waiting]struct{}        // guarded by mu, as are the fields of each Waiting
	// ended holds the last maxEnded transactions that have released their locks for good. A duplicated or delayed
	// lock request could otherwise block a document until the lock expires.
	ended    map[txn.ID]struct{} // guarded by mu
	order    []txn.ID            // guarded by mu; ring buffer of the IDs in ended
	oldest   int                 // guarded by mu; index of the oldest ID once order is full
	waited   [2]atomic.Uint64    // completed waits, and their total microseconds
	yielded  atomic.Uint64       // commands that yielded to an older transaction
	acquired atomic.Uint64       // locks acquired
}

// Wait is the operation that a blocked command will perform.
type Wait uint8

const (
	WaitWrite   Wait = iota + 1 // a single write
	WaitLock                    // the acquisition of a pessimistic lock
	WaitPrepare                 // a participant's vote
	WaitDecide                  // the coordinator partition's decision
	WaitCommit                  // a commit within this group
)

// Waiting describes a command that waits for locks.
type Waiting struct {
	What         Wait
	ID           txn.ID // zero: a single write
	FirstAttempt hlc.Timestamp
	// CoordinatorPartition is valid if CoordinatorKnown is set.
	CoordinatorPartition placement.PartitionID
	CoordinatorKnown     bool
	// For lists the locks that block the command.
	For   []WaitFor
	Since time.Time
}

// WaitFor is one lock that blocks a command.
type WaitFor struct {
	ID         txn.ID // the holder
	Partition  placement.PartitionID
	Collection placement.CollectionID
	Document   string
}

// maxWaitFor bounds Waiting.For.
const maxWaitFor = 16

// PessimisticLock describes a pessimistic lock that is held.
type PessimisticLock struct {
	ID           txn.ID // the holder
	FirstAttempt hlc.Timestamp
	Partition    placement.PartitionID
	Collection   placement.CollectionID
	Document     string
	Expires      time.Time
}

func (b *lockTable) init() {
	b.held, b.byHolder = map[docKey]pessimisticLock{}, map[txn.ID][]docKey{}
	b.requests = map[docKey][]pessimisticLock{}
	b.changed = make(chan struct{})
	b.ended = map[txn.ID]struct{}{}
	b.waiting = map[*Waiting]struct{}{}
}

// clear drops all locks. It is called when leadership is lost.
func (b *lockTable) clear() {
	b.mu.Lock()
	defer b.mu.Unlock()
	clear(b.held)
	clear(b.byHolder)
	b.count.Store(0)
	b.wakeLocked()
}

func (b *lockTable) wakeLocked() {
	close(b.changed)
	b.changed = make(chan struct{})
}

// addRequest registers a lock request until removeRequest, so that the oldest requester gets the lock first.
func (b *lockTable) addRequest(k docKey, l pessimisticLock) {
	b.mu.Lock()
	b.requests[k] = append(b.requests[k], l)
	b.mu.Unlock()
}

func (b *lockTable) removeRequest(k docKey, id txn.ID) {
	b.mu.Lock()
	defer b.mu.Unlock()
	left := slices.DeleteFunc(b.requests[k], func(l pessimisticLock) bool { return l.id == id })
	if len(left) > 0 {
		b.requests[k] = left
		b.wakeLocked() // it may have been the oldest
	} else {
		delete(b.requests, k)
	}
}

// tryAcquire tries to acquire a lock. If it fails, holder is one of:
//
//   - the current holder;
//   - an older requester, and changed is then closed when it is worth retrying;
//   - l itself, if its transaction has already ended;
//   - the zero value, if the table is full.
func (b *lockTable) tryAcquire(
	k docKey, l pessimisticLock, now time.Time,
) (holder pessimisticLock, changed <-chan struct{}, ok bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if _, over := b.ended[l.id]; over {
		return l, nil, false
	}
	if h, there := b.held[k]; there && h.id != l.id && now.Before(h.expires) {
		return h, nil, false
	} else if !there && len(b.held) >= maxPessimisticLocks {
		if b.expireLocked(now); len(b.held) >= maxPessimisticLocks {
			return pessimisticLock{}, nil, false
		}
	} else if there && h.id != l.id {
		b.dropLocked(h.id, k)
	}
	for _, o := range b.requests[k] {
		if older(o.firstAttempt, o.id, l.firstAttempt, l.id) {
			return o, b.changed, false
		}
	}
	if h, there := b.held[k]; !there || h.id != l.id {
		b.byHolder[l.id] = append(b.byHolder[l.id], k)
		b.acquired.Add(1)
	}
	b.held[k] = l
	b.count.Store(int64(len(b.held)))
	return l, nil, true
}

// expire releases expired locks. Without it, the locks of a crashed client would stay until another command needs the
// same documents.
func (b *lockTable) expire(now time.Time) {
	if b.count.Load() == 0 {
		return
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	b.expireLocked(now)
}

func (b *lockTable) expireLocked(now time.Time) {
	before := len(b.held)
	for k, h := range b.held {
		if !now.Before(h.expires) {
			b.dropLocked(h.id, k)
		}
	}
	if len(b.held) < before {
		b.count.Store(int64(len(b.held)))
		b.wakeLocked()
	}
}

// dropLocked releases one lock.
func (b *lockTable) dropLocked(id txn.ID, k docKey) {
	delete(b.held, k)
	keys := b.byHolder[id]
	for i := range keys {
		if keys[i] == k {
			keys[i] = keys[len(keys)-1]
			keys = keys[:len(keys)-1]
			break
		}
	}
	if len(keys) == 0 {
		delete(b.byHolder, id)
	} else {
		b.byHolder[id] = keys
	}
}

// release releases all of a transaction's locks. The transaction may lock again.
func (b *lockTable) release(id txn.ID) {
	if b.count.Load() == 0 {
		return
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	b.releaseLocked(id)
}

// releaseOnCommit releases the locks of a transaction whose commit has reached the state machine. If it held any, it
// can acquire no more. A transaction with a collection lock keeps its locks until it ends, because its commit may
// reach several partitions one after another.
func (b *lockTable) releaseOnCommit(id txn.ID) {
	if b.count.Load() == 0 {
		return
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if slices.ContainsFunc(b.byHolder[id], func(k docKey) bool { return k.id == "" }) {
		return
	}
	if b.releaseLocked(id) {
		b.endLocked(id)
	}
}

// end releases the locks of a transaction that has ended, and rejects its lock requests that are still in flight.
func (b *lockTable) end(id txn.ID) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.releaseLocked(id)
	b.endLocked(id)
}

// transfer moves one transaction's locks to another.
func (b *lockTable) transfer(from, to txn.ID) {
	b.mu.Lock()
	defer b.mu.Unlock()
	keys := b.byHolder[from]
	for _, k := range keys {
		l := b.held[k]
		l.id = to
		b.held[k] = l
	}
	if len(keys) > 0 {
		b.byHolder[to] = append(b.byHolder[to], keys...)
		delete(b.byHolder, from)
	}
}

func (b *lockTable) releaseLocked(id txn.ID) bool {
	keys := b.byHolder[id]
	if len(keys) == 0 {
		return false
	}
	for _, k := range keys {
		delete(b.held, k)
	}
	delete(b.byHolder, id)
	b.count.Store(int64(len(b.held)))
	b.wakeLocked()
	return true
}

func (b *lockTable) endLocked(id txn.ID) {
	if _, twice := b.ended[id]; twice {
		return
	}
	b.ended[id] = struct{}{}
	if len(b.order) < maxEnded {
		b.order = append(b.order, id)
		return
	}
	delete(b.ended, b.order[b.oldest])
	b.order[b.oldest] = id
	b.oldest = (b.oldest + 1) % maxEnded
}

// list returns the unexpired locks.
func (b *lockTable) list(now time.Time) (out []PessimisticLock) {
	if b.count.Load() == 0 {
		return nil
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	for k, l := range b.held {
		if now.Before(l.expires) {
			out = append(out, PessimisticLock{l.id, l.firstAttempt, k.partition, k.collection, k.id, l.expires})
		}
	}
	return out
}

// blocker is a pessimistic lock that blocks a command.
type blocker struct {
	pessimisticLock
	docKey
}

// blockers returns the locks of other transactions that block a command, and a channel that is closed when any lock
// is released. It drops the expired locks that it finds.
func (b *lockTable) blockers(c *fsm.Command, now time.Time) ([]blocker, <-chan struct{}) {
	if b.count.Load() == 0 {
		return nil, nil
	}
	var self txn.ID
	if c.Txn != nil {
		self = c.Txn.ID
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	var out []blocker
	note := func(k docKey) {
		h, there := b.held[k]
		if !there || h.id == self {
			return
		}
		if !now.Before(h.expires) {
			b.dropLocked(h.id, k)
			b.count.Store(int64(len(b.held)))
			b.wakeLocked()
			return
		}
		out = append(out, blocker{h, k})
	}
	if w := c.Write; w != nil {
		note(docKey{w.Partition, w.Collection, w.Item.ID})
		note(docKey{collection: w.Collection})
	}
	for p, part := range c.Txn.Parts() {
		for i := range part.Writes {
			note(docKey{p, part.Writes[i].Collection, part.Writes[i].ID})
			if i == 0 || part.Writes[i].Collection != part.Writes[i-1].Collection {
				note(docKey{collection: part.Writes[i].Collection})
			}
		}
		for i := range part.Reads {
			note(docKey{p, part.Reads[i].Collection, part.Reads[i].ID})
		}
	}
	return out, b.changed
}

// addWaiter lists a wait in Group.Waits until removeWaiter.
func (b *lockTable) addWaiter(w *Waiting) {
	b.mu.Lock()
	b.waiting[w] = struct{}{}
	b.mu.Unlock()
}

// setBlockers records the locks that currently block a waiter.
func (b *lockTable) setBlockers(w *Waiting, holders []fsm.Holder, pessimistic []blocker) {
	all := make([]WaitFor, 0, min(len(holders)+len(pessimistic), maxWaitFor))
	for i := range holders {
		if h := &holders[i]; len(all) < maxWaitFor {
			all = append(all, WaitFor{h.ID, h.Partition, h.Collection, h.Document})
		}
	}
	for i := range pessimistic {
		if f := &pessimistic[i]; len(all) < maxWaitFor {
			all = append(all, WaitFor{f.pessimisticLock.id, f.partition, f.collection, f.docKey.id})
		}
	}
	b.mu.Lock()
	w.For = all // a new slice, because a caller of Waits may hold the old one
	b.mu.Unlock()
}

func (b *lockTable) removeWaiter(w *Waiting) {
	b.mu.Lock()
	delete(b.waiting, w)
	b.mu.Unlock()
	b.waited[0].Add(1)
	b.waited[1].Add(uint64(time.Since(w.Since).Microseconds()))
}
