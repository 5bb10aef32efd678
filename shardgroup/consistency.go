package shardgroup

import (
	"cmp"
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/placement"
)

// ErrNoCheckResult: this replica has passed the check's entry but has no result. It installed a later snapshot,
// restarted, or dropped the check under load. A new check may succeed.
var ErrNoCheckResult = errors.New("shardgroup: the replica has no findings of that mark")

const (
	// maxQueuedChecks is how many checks may be queued on a node. Each pins the engine's state at its entry, so the
	// limit is low. The oldest is dropped first, because a replica that is catching up applies checks that no
	// coordinator waits for anymore.
	maxQueuedChecks = 4
	// maxCheckResults is how many results are kept for their coordinators.
	maxCheckResults = 32
	// defaultCheckRate is the read rate in KiB per second, unless the check sets one.
	defaultCheckRate = 32 << 10
)

// checkIdleTimeout is how long a check continues without a request for its result, because it pins state. A check
// that is polled has no time limit: one check covers all entries of a group's indexes, which may be any number.
var checkIdleTimeout = 15 * time.Second

// consistencyChecker runs the consistency checks of all groups of this node. It runs one at a time and rate-limits
// it, to protect client traffic.
type consistencyChecker struct {
	h    *Host
	wake chan struct{}

	mu      sync.Mutex
	waiting []*consistencyCheck            // guarded by mu; oldest first
	known   map[checkKey]*consistencyCheck // guarded by mu; queued, running and finished
	order   []checkKey                     // guarded by mu; the keys of known, oldest first
	added   chan struct{}                  // guarded by mu; closed and replaced when a check is added
	closed  bool                           // guarded by mu
}

type checkKey struct {
	group placement.GroupID
	id    [16]byte
}

// consistencyCheck is one check whose log entry was applied here.
type consistencyCheck struct {
	name   checkKey
	index  uint64
	pinned *fsm.ConsistencyCheck     // nil once the check has run or was dropped
	polled atomic.Pointer[time.Time] // last request for the result; at first, the time of apply

	done   chan struct{} // closed when result or err is set
	result *fsm.Findings
	err    error
}

func newConsistencyChecker(h *Host) *consistencyChecker {
	return &consistencyChecker{
		h: h, wake: make(chan struct{}, 1), known: map[checkKey]*consistencyCheck{}, added: make(chan struct{}),
	}
}

// applied queues a check. The state machine calls it when it applies the check's entry.
func (s *consistencyChecker) applied(
	g placement.GroupID, index uint64, k fsm.Mark, pin func() (*fsm.ConsistencyCheck, error),
) {
	v := &consistencyCheck{name: checkKey{g, k.ID}, index: index, done: make(chan struct{})}
	v.notePoll()
	v.pinned, v.err = pin()
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed || s.known[v.name] != nil { // a retry may log the same check twice
		v.end(nil, ErrStopped)
		return
	}
	s.known[v.name] = v
	s.order = append(s.order, v.name)
	if len(s.order) > maxCheckResults {
		s.evictLocked()
	}
	close(s.added)
	s.added = make(chan struct{})
	if v.pinned == nil {
		v.end(nil, v.err)
		return
	}
	if len(s.waiting) == maxQueuedChecks {
		s.waiting[0].end(nil, ErrNoCheckResult)
		s.waiting = append(s.waiting[:0], s.waiting[1:]...)
	}
	s.waiting = append(s.waiting, v)
	select {
	case s.wake <- struct{}{}:
	default:
	}
}

// evictLocked drops the oldest finished check.
func (s *consistencyChecker) evictLocked() {
	for i, name := range s.order {
		select {
		case <-s.known[name].done:
			delete(s.known, name)
			s.order = append(s.order[:i], s.order[i+1:]...)
			return
		default: // queued or running
		}
	}
}

// end releases the pinned state and publishes the result. The check must not be in the queue.
func (v *consistencyCheck) end(f *fsm.Findings, err error) {
	if v.pinned != nil {
		err = errors.Join(err, v.pinned.Close())
		v.pinned = nil
	}
	if err != nil {
		f = nil
	}
	v.result, v.err = f, err
	close(v.done)
}

// run executes the queued checks until the host stops.
func (s *consistencyChecker) run() {
	for {
		select {
		case <-s.wake:
		case <-s.h.stop:
			s.mu.Lock()
			s.closed = true
			waiting := s.waiting
			s.waiting = nil
			s.mu.Unlock()
			for _, v := range waiting {
				v.end(nil, ErrStopped)
			}
			return
		}
		for {
			s.mu.Lock()
			if len(s.waiting) == 0 {
				s.mu.Unlock()
				break
			}
			v := s.waiting[0]
			s.waiting = append(s.waiting[:0], s.waiting[1:]...)
			s.mu.Unlock()
			v.end(s.work(v))
		}
	}
}

func (s *consistencyChecker) work(v *consistencyCheck) (*fsm.Findings, error) {
	ctx := s.h.ctx
	reading := rateLimiter{rate: int64(cmp.Or(v.pinned.Mark.RateKiB, defaultCheckRate)) << 10}
	return v.pinned.Run(ctx, func(bytes int) error {
		reading.wait(bytes, ctx.Done())
		if time.Since(*v.polled.Load()) > checkIdleTimeout {
			return ErrNoCheckResult
		}
		return ctx.Err()
	})
}

// notePoll records a request for the result.
func (v *consistencyCheck) notePoll() {
	now := time.Now()
	v.polled.Store(&now)
}

// BeginCheck starts a consistency check: every replica pins its rows at one log entry and computes their checksums.
// It works only on the leader, and returns the entry's index. CheckResult returns each replica's result.
func (g *Group) BeginCheck(ctx context.Context, k fsm.Mark) (index uint64, err error) {
	if _, err := g.proposeInternal(ctx, fsm.Command{Mark: &k}); err != nil {
		return 0, err
	}
	s := g.host.checker
	s.mu.Lock()
	v := s.known[checkKey{g.id, k.ID}]
	s.mu.Unlock()
	if v == nil {
		return 0, ErrNoCheckResult
	}
	return v.index, nil
}

// CheckResult waits until this replica has applied the entry at index and finished its check. It fails with
// ErrNoCheckResult if the replica passed the entry without running the check.
func (g *Group) CheckResult(ctx context.Context, id [16]byte, index uint64) (*fsm.Findings, error) {
	s, name := g.host.checker, checkKey{g.id, id}
	reached := make(chan struct{})
	g.applied.when(index, func(bool) { close(reached) })
	for {
		s.mu.Lock()
		v, news := s.known[name], s.added
		s.mu.Unlock()
		switch {
		case v != nil && v.index != index:
			// A retry logged the check twice, and a restart or a snapshot made some replica skip one of the entries.
			return nil, ErrNoCheckResult
		case v != nil:
			v.notePoll()
			select {
			case <-v.done:
				return v.result, v.err
			case <-ctx.Done():
				return nil, ErrTimeout
			case <-g.stop:
				return nil, g.stopError()
			}
		case g.applied.load() >= index:
			// A check is registered before the applied index advances, so a second lookup is conclusive.
			s.mu.Lock()
			v = s.known[name]
			s.mu.Unlock()
			if v == nil {
				return nil, ErrNoCheckResult
			}
			continue
		}
		select {
		case <-news:
		case <-reached:
		case <-ctx.Done():
			return nil, ErrTimeout
		case <-g.stop:
			return nil, g.stopError()
		}
	}
}
