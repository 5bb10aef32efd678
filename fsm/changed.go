package fsm

import (
	"slices"
	"sync"

	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/fsm/unique"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/txn/hlc"
)

// changeNotifier wakes the readers of the change log when there may be new changes. It records the group clock at the
// last write of each collection, so no version has a later timestamp. It is local to this replica, and is reset when
// the state is reloaded.
type changeNotifier struct {
	mu      sync.Mutex
	begun   hlc.Timestamp                            // guarded by mu; writes up to this timestamp are not tracked
	last    map[placement.CollectionID]hlc.Timestamp // guarded by mu
	waiting []*changeWaiter                          // guarded by mu
}

type changeWaiter struct {
	collections []placement.CollectionID // nil: all but those of unique entries
	after       hlc.Timestamp
	wake        chan<- struct{}
}

func (w *changeWaiter) wants(c placement.CollectionID) bool {
	if w.collections == nil {
		return !unique.IsEntries(c)
	}
	return slices.Contains(w.collections, c)
}

// ready wakes the waiter. The channel buffers one signal, which is enough.
func (w *changeWaiter) ready() {
	select {
	case w.wake <- struct{}{}:
	default:
	}
}

// reset discards the recorded timestamps, and wakes all waiters.
func (c *changeNotifier) reset(clock hlc.Timestamp) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.begun, c.last = clock, map[placement.CollectionID]hlc.Timestamp{}
	for _, w := range c.waiting {
		w.ready()
	}
}

// after reports whether a collection may have a version after a timestamp.
func (c *changeNotifier) after(of placement.CollectionID, at hlc.Timestamp) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.begun > at || c.last[of] > at
}

// note records the collections that a batch has changed. Apply calls it after the batch is readable and before it is
// published, because the readers of columns call after once they have waited for the batch.
func (c *changeNotifier) note(dirty map[countKey]counts, clock hlc.Timestamp) {
	if len(dirty) == 0 {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	for k := range dirty {
		c.last[k.collection] = clock
	}
	for _, w := range c.waiting {
		for k := range dirty {
			if w.wants(k.collection) && clock > w.after {
				w.ready()
				break
			}
		}
	}
}

// NotifyChanged signals wake whenever documents of the collections (nil: of any) may have changed after a timestamp.
// It signals at once if they already have. wake must buffer one signal. cancel ends the notifications.
func (m *Machine) NotifyChanged(collections []placement.CollectionID, after hlc.Timestamp, wake chan<- struct{}) (cancel func()) {
	c, w := &m.changed, &changeWaiter{collections: collections, after: after, wake: wake}
	c.mu.Lock()
	defer c.mu.Unlock()
	is := c.begun > after
	for of, at := range c.last {
		is = is || at > after && w.wants(of)
	}
	if is && !mutant.On(mutant.FeedWakeLost) {
		w.ready()
	}
	c.waiting = append(c.waiting, w)
	return func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.waiting = slices.DeleteFunc(c.waiting, func(o *changeWaiter) bool { return o == w })
	}
}
