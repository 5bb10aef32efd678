package insight

import (
	"cmp"
	"iter"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router/topk"
)

// Event is something that an Observer counts.
type Event uint8

// The events. Their numbers are sent between nodes.
const (
	Reads     Event = iota // of a document, estimated from a sample
	Writes                 // likewise
	Conflicts              // failed writes and commits, by document
	DeepPages              // queries that skip many documents, by sort order
	Skipped                // the documents that those skip
	Traces                 // query results that were traced, by collection
	Loops                  // traces whose values were looked up one by one
	Lookups                // the lookups of those loops
	events
)

// Key is the subject of an event.
type Key struct {
	Collection, Target placement.CollectionID // Target: of a loop's lookups
	ID                 string
	Field, TargetField string
}

// Count is how often an event happened in one minute.
type Count struct {
	Event  Event
	Key    Key
	Minute int64 // since 1970
	N      uint64
}

const (
	keptPerMinute = 16   // the most frequent keys of each event
	keptMinutes   = 60   // after which IDs and field names are forgotten
	useSlots      = 4096 // collections that share a slot count as used together
)

// Observer records what one node serves. The zero value is ready, and safe for concurrent use. Only sampled
// requests and rare events take its lock.
type Observer struct {
	used      [useSlots]atomic.Bool // since the idle times were last updated
	trace     atomic.Pointer[Trace]
	nextTrace atomic.Int64 // Unix nanoseconds

	mu      sync.Mutex // guards the fields below
	minute  int64      // of current
	current [events]topk.Sketch[Key]
	past    []Count // oldest first
	history History
	running time.Duration // since the idle times were last updated
}

// Snapshot is a copy of what a node has recorded.
type Snapshot struct {
	Node        string
	History     History
	Counts      []Count
	DiskReserve uint64 // the free bytes below which the node rejects writes
}

// Used notes that a client has read or written a collection.
func (o *Observer) Used(c placement.CollectionID) {
	if flag := &o.used[c%useSlots]; !flag.Load() { // the cache line stays shared
		flag.Store(true)
	}
}

// Sampled counts a sampled read or write of a document, which stands for weight requests.
func (o *Observer) Sampled(c placement.CollectionID, id string, write bool, weight uint64) {
	event := Reads
	if write {
		event = Writes
		o.Used(c) // also if the cluster itself writes
	}
	o.count(event, Key{Collection: c, ID: strings.Clone(id)}, weight)
}

// Conflict counts a write or a commit that has failed because of a concurrent one.
func (o *Observer) Conflict(c placement.CollectionID, id string) {
	o.count(Conflicts, Key{Collection: c, ID: strings.Clone(id)}, 1)
}

func (o *Observer) count(event Event, key Key, n uint64) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.rotateLocked()
	o.current[event].Add(key, n)
}

// rotateLocked begins a new minute if it is time, and forgets old ones.
func (o *Observer) rotateLocked() {
	now := time.Now().Unix() / 60
	if now == o.minute {
		return
	}
	o.past = slices.DeleteFunc(o.appendCurrentLocked(o.past), func(c Count) bool { return c.Minute >= now || c.Minute < now-keptMinutes })
	o.minute, o.current = now, [events]topk.Sketch[Key]{}
}

func (o *Observer) appendCurrentLocked(all []Count) []Count {
	for event, sketch := range o.current {
		top := slices.Clone(sketch.Entries)
		slices.SortStableFunc(top, func(a, b topk.Entry[Key]) int { return cmp.Compare(b.Count(), a.Count()) })
		for _, e := range top[:min(len(top), keptPerMinute)] {
			all = append(all, Count{Event(event), e.Key, o.minute, e.Count()})
		}
	}
	return all
}

// Record adds a sample to the history, and its duration to the idle time of the collections that were not
// used. It reports whether a long idle time has ended, which a crash should not undo.
func (o *Observer) Record(s api.MetricSample, collections iter.Seq[*placement.Collection]) (woken bool) {
	o.endExpiredTrace()
	o.mu.Lock()
	defer o.mu.Unlock()
	o.rotateLocked()
	o.history.Add(s)
	if o.running += time.Duration(s.Millis) * time.Millisecond; o.running < time.Minute {
		return false
	}
	var used [useSlots]bool
	for i := range used {
		used[i] = o.used[i].Load() && o.used[i].Swap(false)
	}
	idle := map[placement.CollectionID]time.Duration{}
	for c := range collections {
		before := o.history.Idle[c.ID]
		if used[c.ID%useSlots] {
			woken = woken || before > day
		} else {
			idle[c.ID] = before + o.running
		}
	}
	o.history.Idle, o.running = idle, 0
	return woken
}

// Restore continues the history of an earlier process.
func (o *Observer) Restore(h *History) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.history = h.clone()
}

// Snapshot returns a copy of what the observer has recorded.
func (o *Observer) Snapshot() *Snapshot {
	o.endExpiredTrace()
	o.mu.Lock()
	defer o.mu.Unlock()
	o.rotateLocked()
	s := &Snapshot{History: o.history.clone(), Counts: o.appendCurrentLocked(slices.Clone(o.past))}
	for c := range s.History.Idle {
		if o.used[c%useSlots].Load() {
			delete(s.History.Idle, c)
		}
	}
	return s
}
