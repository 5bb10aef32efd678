package session

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/impossibledb/idb/client/api"
)

const (
	// A document counts as contended for minContended after a conflict. The period doubles, up to
	// maxContended, if the next conflict follows soon after its end.
	minContended = time.Second
	maxContended = 16 * time.Second
	maxTracked   = 10_000

	// TTLs of the locks that Transact takes by itself. They bound the wait for a client that has died.
	documentLockTTL   = 2 * time.Second
	collectionLockTTL = 10 * time.Second
	// minAutoLocks is how many documents Transact locks however long that takes.
	minAutoLocks = 100

	// After so many failed attempts Transact locks the collections that were scanned, or searched through
	// an index. Fewer writes conflict with a search.
	scanAttempts   = 2
	searchAttempts = 3
)

// Contention tracks the documents on which transactions have recently had conflicts. Transact locks them
// before it reads them, so that transactions take turns instead of failing. The zero value is ready.
type Contention struct {
	mu   sync.Mutex
	docs map[docKey]contendedPeriod // guarded by mu
}

// docKey names a document. An empty id is the whole collection.
type docKey struct{ collection, id string }

type contendedPeriod struct {
	until  time.Time
	length time.Duration
}

// record notes a conflict on documents.
func (t *Contention) record(keys []docKey, now time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.docs == nil || len(t.docs)+len(keys) > maxTracked {
		t.docs = map[docKey]contendedPeriod{} // lasting contention is detected again
	}
	for _, key := range keys {
		p, tracked := t.docs[key]
		switch {
		case !tracked || now.After(p.until.Add(p.length)):
			p.length = minContended
		case now.After(p.until):
			p.length = min(2*p.length, maxContended)
		}
		t.docs[key] = contendedPeriod{now.Add(p.length), p.length}
	}
}

// Record notes a conflict on a document.
func (t *Contention) Record(collection, id string) {
	t.record([]docKey{{collection, strings.Clone(id)}}, time.Now())
}

// Has reports whether a document is contended.
func (t *Contention) Has(collection, id string) bool {
	return len(t.filter(collection, []string{id}, time.Now())) > 0
}

// filter returns the contended ones among documents.
func (t *Contention) filter(collection string, ids []string, now time.Time) (contended []string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if len(t.docs) == 0 {
		return nil
	}
	for _, id := range ids {
		key := docKey{collection, id}
		switch p, tracked := t.docs[key]; {
		case !tracked:
		case now.After(p.until.Add(p.length)):
			delete(t.docs, key)
		case !now.After(p.until):
			contended = append(contended, id)
		}
	}
	return contended
}

// lockContendedLocked locks and reads the contended ones among documents, in order of ID.
func (tx *Tx) lockContendedLocked(ctx context.Context, c *collection, ids []string) error {
	if !tx.autoLock || tx.opts.ReadOnly {
		return nil
	}
	contended := tx.backend.Contention().filter(c.name, ids, time.Now())
	slices.Sort(contended)
	for _, id := range contended {
		if err := tx.tryLockLocked(ctx, c, id); err != nil {
			return err
		}
	}
	return nil
}

// lockAll locks and reads what the previous attempt had a conflict on. All retries lock in the same order.
// So they queue for the first document, and not for a later one, where a younger lock holder must abort.
func (tx *Tx) lockAll(ctx context.Context, keys []docKey) error {
	if tx.opts.ReadOnly {
		return nil
	}
	tx.mu.Lock()
	defer tx.mu.Unlock()
	for _, key := range keys {
		if err := tx.tryLockLocked(ctx, tx.collectionLocked(key.collection), key.id); err != nil {
			return err
		}
	}
	return nil
}

// tryLockLocked returns only a conflict. After any other failure the document is read without a lock.
func (tx *Tx) tryLockLocked(ctx context.Context, c *collection, id string) error {
	ttl := documentLockTTL
	if id == "" {
		ttl = min(tx.remaining(), collectionLockTTL)
	} else if tx.locksLocked() >= minAutoLocks && time.Since(tx.lockedAt) > documentLockTTL/2 {
		return nil // the first locks would expire before the last is taken
	}
	if err := tx.lockLocked(ctx, c, id, ttl); codeOf(tx.backend, err) == api.CodeTxnConflict {
		return err
	}
	return nil
}

// contended returns, in order, what the next attempt should lock: the documents that were read and written,
// those that were locked or could not be, and the collections whose scans keep failing.
func (tx *Tx) contended() (keys []docKey) {
	tx.mu.Lock()
	defer tx.mu.Unlock()
	wide := func(r api.TxnRange) bool { return r.From == "" || r.From != r.To }
	for c := range tx.collections.values() {
		for _, read := range c.reads.all {
			if c.writes.has(read.key) {
				keys = append(keys, docKey{c.name, read.key})
			}
		}
		for _, id := range c.locked {
			keys = append(keys, docKey{c.name, id})
		}
		if tx.attempt >= scanAttempts && slices.ContainsFunc(c.ranges, wide) || tx.attempt >= searchAttempts && len(c.searches) > 0 {
			keys = append(keys, docKey{c.name, ""})
		}
	}
	slices.SortFunc(keys, func(a, b docKey) int {
		return cmp.Or(strings.Compare(a.collection, b.collection), strings.Compare(a.id, b.id))
	})
	return slices.Compact(keys)
}
