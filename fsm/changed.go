package fsm

import (
	"slices"
	"sync"

	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/fsm/unique"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/txn/hlc"
)

// changed tells readers of changes when it is worth to look again. It remembers for each
// collection the group clock at its last write. Behind a time that is not below it, nothing was
// written. It is of this replica alone, and begins anew with the memory.
type changed struct {
	mu      sync.Mutex
	begun   hlc.Timestamp                            // guarded by mu; what was written up to here is not known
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

// ready wakes who waits. The channel has room for one signal, which is enough.
func (w *changeWaiter) ready() {
	select {
	case w.wake <- struct{}{}:
	default:
	}
}

// reset forgets everything, and wakes everybody.
func (c *changed) reset(clock hlc.Timestamp) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.begun, c.last = clock, map[placement.CollectionID]hlc.Timestamp{}
	for _, w := range c.waiting {
		w.ready()
	}
}

// after says whether a collection may have a version with a later timestamp.
func (c *changed) after(of placement.CollectionID, at hlc.Timestamp) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.begun > at || c.last[of] > at
}

// note is called when a batch is readable, and before anything of it is published: readers of
// columns ask after they have waited for the batch.
func (c *changed) note(dirty map[countKey]counts, clock hlc.Timestamp) {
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

// NotifyChanged sends a signal whenever documents of the collections (nil: of any) may have changed
// after a time: at once if they have already. wake has room for one signal. Who is not interested
// any more calls forget.
func (m *Machine) NotifyChanged(collections []placement.CollectionID, after hlc.Timestamp, wake chan<- struct{}) (forget func()) {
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
