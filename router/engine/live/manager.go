package live

import (
	"context"
	"maps"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/engine/exec"
	"github.com/impossibledb/idb/router/engine/feed"
	"github.com/impossibledb/idb/txn/hlc"
)

const (
	// idleStep is how often the timestamp advances without a change, so that clients can resume from it.
	idleStep = 10 * time.Second
	// maxMerged is how many batches of a backlog one step applies, so that a set wakes once for all of them.
	maxMerged = 4

	minPause   = time.Millisecond
	maxPause   = 3 * time.Second
	errorPause = 100 * time.Millisecond
)

// Manager runs the live queries of a node. Its reader runs while there are any.
//
// Invariant: every result that an evaluation has is exact at now.
type Manager struct {
	*router.Router
	feeds    *feed.Reader
	executor *exec.Executor
	reading  chan struct{} // a semaphore for reads of results
	reads    atomic.Uint64

	mu          sync.Mutex // guards the fields below
	now         hlc.Timestamp
	wanted      hlc.Timestamp      // the reader waits for no change before it has reached this
	stepped     chan struct{}      // closed after each attempt at a step
	err         *api.Error         // of the last attempt
	running     bool               // the reader
	hurry       context.CancelFunc // ends the reader's wait, if it waits; may be nil
	evaluations map[string]*evaluation
	collections map[string]*index
	stats       Stats
}

// Stats describe the live queries of a node.
type Stats struct {
	Subscriptions, Evaluations int
	Bytes                      int64 // charged to the node's budget

	Changes     uint64 // of documents, read from the shard groups
	FilterTests uint64 // of a change against an evaluation
	Wakeups     uint64 // of sets
	Reads       uint64 // of whole results
	Updates     uint64 // delivered
}

// NewManager returns the manager of a node. It starts no goroutine.
func NewManager(r *router.Router, feeds *feed.Reader, executor *exec.Executor) *Manager {
	return &Manager{
		Router: r, feeds: feeds, executor: executor, reading: make(chan struct{}, maxReads), stepped: make(chan struct{}),
		evaluations: map[string]*evaluation{}, collections: map[string]*index{},
	}
}

// Stats returns the current figures.
func (m *Manager) Stats() Stats {
	m.mu.Lock()
	defer m.mu.Unlock()
	s := m.stats
	s.Evaluations, s.Reads = len(m.evaluations), m.reads.Load()
	results, _ := m.Memory.Live.Usage()
	baselines, _ := m.Memory.LiveBaselines.Usage()
	s.Bytes = results + baselines
	return s
}

// subscribeLocked attaches a subscription to the evaluation of its query. now is a result of Reader.Now.
// The set must not deliver before the returned timestamp: a step that is in flight may lack the collection.
func (m *Manager) subscribeLocked(sub *subscription, q *liveQuery, key string, now hlc.Timestamp) hlc.Timestamp {
	if !m.running {
		m.now, m.err, m.running = max(m.now, now), nil, true
		if !m.Go(m.run) {
			m.err = api.Refuse(api.CodeUnavailable, "the node is shutting down (resume the live queries on another node)")
		}
	}
	ev := m.evaluations[key]
	if ev == nil {
		ev = &evaluation{q: q, key: key, subscribers: map[*subscription]struct{}{}}
		m.evaluations[key] = ev
		if m.collections[q.find.Collection] == nil {
			m.collections[q.find.Collection] = newIndex()
		}
		m.collections[q.find.Collection].add(ev)
	}
	sub.ev, ev.subscribers[sub] = ev, struct{}{}
	m.stats.Subscriptions++
	sub.set.markLocked(sub)
	return max(now, m.now+1)
}

func (m *Manager) unsubscribeLocked(sub *subscription) {
	ev := sub.ev
	delete(ev.subscribers, sub)
	delete(sub.set.changed, sub)
	m.stats.Subscriptions--
	if len(ev.subscribers) == 0 {
		m.unlistLocked(ev)
		m.discardLocked(ev, nil)
	}
}

// unlistLocked ends the updates of an evaluation, and its sharing.
func (m *Manager) unlistLocked(ev *evaluation) {
	if m.evaluations[ev.key] != ev {
		return
	}
	delete(m.evaluations, ev.key)
	name := ev.q.find.Collection
	if m.collections[name].remove(ev); len(m.collections[name].all) == 0 {
		delete(m.collections, name)
	}
}

// awaitLocked waits until the node's timestamp is at least want. It releases the lock meanwhile.
func (m *Manager) awaitLocked(ctx context.Context, want hlc.Timestamp) *api.Error {
	for m.err == nil && m.now < want {
		if !m.running { // no query is left that a timestamp could make wrong
			m.now = want
			break
		}
		if m.wanted = max(m.wanted, want); m.hurry != nil {
			m.hurry()
		}
		stepped := m.stepped
		m.mu.Unlock()
		e := m.wait(ctx, stepped)
		m.mu.Lock()
		if e != nil {
			return e
		}
	}
	if m.err != nil {
		own := *m.err
		return &own
	}
	return nil
}

func (m *Manager) wait(ctx context.Context, done <-chan struct{}) *api.Error {
	select {
	case <-done:
		return nil
	case <-ctx.Done():
		return m.ended(ctx)
	}
}

func (m *Manager) ended(ctx context.Context) *api.Error {
	return m.ToReadError(ctx.Err(), subject)
}

// run is the reader. It ends when there are no evaluations.
func (m *Manager) run(ctx context.Context) {
	for {
		m.mu.Lock()
		names, after := m.namesLocked(), m.now
		if len(names) == 0 || ctx.Err() != nil {
			m.running, m.err = false, nil
			if ctx.Err() != nil {
				m.failLocked(m.ended(ctx))
			}
			m.signalLocked()
			m.mu.Unlock()
			return
		}
		m.mu.Unlock()
		began := time.Now()
		step, e := m.readStep(ctx, names, after)
		took := time.Since(began)

		m.mu.Lock()
		pause := errorPause
		if e != nil {
			m.failLocked(e)
		} else {
			pause = pauseAfter(took, m.advanceLocked(ctx, &step), runtime.GOMAXPROCS(0))
		}
		m.signalLocked()
		m.mu.Unlock()
		if !step.More {
			router.Pause(ctx, pause)
			m.idle(ctx)
		}
	}
}

func (m *Manager) readStep(ctx context.Context, names feed.Names, after hlc.Timestamp) (feed.Step, *api.Error) {
	all := feed.Step{Until: after, Unknown: feed.Names{}, More: true}
	for i := 0; i < maxMerged && all.More; i++ {
		step, e := m.feeds.Step(ctx, names, all.Until)
		if e != nil {
			return feed.Step{}, e
		}
		all.Until, all.More, all.Events = step.Until, step.More, append(all.Events, step.Events...)
		maps.Copy(all.Unknown, step.Unknown)
	}
	return all, nil
}

// pauseAfter returns how long the reader rests after a step. The duration of its read shows how busy the
// cluster is. If that is long and many sets have woken, their deliveries would crowd out writes, so the next
// step merges more changes instead.
func pauseAfter(read time.Duration, woken uint64, cores int) time.Duration {
	const (
		setsPerCore = 30                     // that double the duration of a step
		longestRead = 250 * time.Millisecond // a longer one has waited for an election
	)
	return min(minPause+min(read, longestRead)*time.Duration(woken)/time.Duration(setsPerCore*cores), maxPause)
}

func (m *Manager) namesLocked() feed.Names {
	names := make(feed.Names, len(m.collections))
	for name := range m.collections {
		names[name] = true
	}
	return names
}

func (m *Manager) signalLocked() {
	close(m.stepped)
	m.stepped = make(chan struct{})
}

// failLocked ends the requests that wait, so that their clients try another node.
func (m *Manager) failLocked(e *api.Error) {
	m.err = e
	for _, ev := range m.evaluations {
		m.notifyLocked(ev)
	}
}

// idle waits for a change, or until a set needs a later timestamp.
func (m *Manager) idle(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, idleStep)
	defer cancel()
	m.mu.Lock()
	names, after := m.namesLocked(), m.now
	if m.hurry = cancel; m.wanted > m.now || m.err != nil || len(names) == 0 {
		cancel()
	}
	m.mu.Unlock()
	m.feeds.Await(ctx, names, after)
}

// advanceLocked applies a step, and returns how many sets it has woken.
func (m *Manager) advanceLocked(ctx context.Context, step *feed.Step) uint64 {
	before := m.stats.Wakeups
	for name := range step.Unknown {
		if x := m.collections[name]; x != nil {
			for ev := range x.all {
				m.discardLocked(ev, nil)
			}
		}
	}
	edited := evaluations{}
	for i := range step.Events {
		event := &step.Events[i]
		x := m.collections[event.Name]
		if x == nil {
			continue
		}
		m.stats.Changes++
		x.candidates(&event.Before, &event.Document, func(ev *evaluation) {
			if ev.visited != m.stats.Changes && m.applyLocked(ctx, ev, event) {
				edited[ev] = struct{}{}
			}
			ev.visited = m.stats.Changes
		})
	}
	for ev := range edited {
		m.settleLocked(ctx, ev)
	}
	m.now, m.err = max(m.now, step.Until), nil
	return m.stats.Wakeups - before
}
