package shardgroup

import (
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/shardgroup/leader"
	"github.com/impossibledb/idb/txn/hlc"
)

// writers holds the writers of a node's groups. They share one lock, because their groups start entries together
// (leader.Rounds). No code may block while it holds the lock.
type writers struct {
	mu     sync.Mutex
	rounds leader.Rounds // guarded by mu
	all    []*writer     // guarded by mu; the running writers
	timer  *time.Timer   // guarded by mu; calls onTimer at wake; nil until first used
	wake   time.Time     // guarded by mu; zero: the timer is stopped
}

// wakeDueLocked wakes the writers that have an entry due, and sets the timer for the earliest time at which another
// may be due.
func (ws *writers) wakeDueLocked(now time.Time) {
	var wake time.Time
	for _, w := range ws.all {
		if w.sched.Due(now) {
			w.cond.Signal()
		} else if at := w.sched.Wake(now); !at.IsZero() && (wake.IsZero() || at.Before(wake)) {
			wake = at
		}
	}
	if wake.IsZero() || !ws.wake.IsZero() && !wake.Before(ws.wake) {
		return
	}
	ws.wake = wake
	if ws.timer == nil {
		ws.timer = time.AfterFunc(wake.Sub(now), ws.onTimer)
	} else {
		ws.timer.Reset(wake.Sub(now))
	}
}

func (ws *writers) onTimer() {
	ws.mu.Lock()
	defer ws.mu.Unlock()
	ws.wake = time.Time{}
	ws.wakeDueLocked(time.Now())
}

// writer connects a group's leader.Scheduler to raft. It serializes the scheduler's calls, submits its entries and
// reports their outcomes.
//
// A log entry costs about the same for one command as for hundreds, so concurrent commands must share entries. Their
// timestamps must also follow log order, and stay above all closed timestamps. A proposal takes these steps:
//
//  1. Group.Propose checks leadership and disk space, validates the command and queues it (add). A full queue rejects
//     it. A write fence may hold it back.
//  2. When an entry is due, run takes a batch from the scheduler, which assigns the timestamps at that point.
//  3. run encodes the entry and submits it to raft, together with the scheduler's term.
//  4. Raft replicates and commits the entry, and applier applies it.
//  5. replica.collect passes the result to ended. The scheduler turns it into one outcome per command, and step
//     delivers those after it has released the lock.
//
// Invariants:
//
//   - Only run submits a group's commands to raft, in the order in which they got their timestamps. So timestamps
//     ascend in log order.
//   - An entry is applied only in the term in which its timestamps were assigned. Every replica drops it otherwise
//     (leader.IsStale).
//   - Every queued command gets exactly one outcome. If it may have reached the log but was not seen to be applied,
//     the outcome is ErrOutcomeUnknown.
type writer struct {
	g *Group
	*writers

	cond    sync.Cond         // uses mu; signaled when an entry is due, and by stop
	sched   *leader.Scheduler // guarded by mu
	stopped bool              // guarded by mu
}

// encodeError reports that an entry could not be encoded. Nothing was proposed.
type encodeError struct{ err error }

func (e *encodeError) Error() string { return "shardgroup: entry cannot be made: " + e.err.Error() }
func (e *encodeError) Unwrap() error { return e.err }

func (w *writer) init(g *Group) {
	w.g, w.writers = g, &g.host.writers
	w.cond.L = &w.mu
	w.sched = leader.NewScheduler(leader.Limits{Queue: g.host.cfg.QueueCommands, RoundTrip: g.host.cfg.RoundTrip}, &w.rounds)
}

// step calls change under the lock, and then delivers the resulting outcomes outside it.
func (w *writer) step(change func(*leader.Scheduler)) {
	w.mu.Lock()
	change(w.sched)
	outcomes := w.sched.Outcomes()
	w.wakeDueLocked(time.Now())
	w.mu.Unlock()
	for i := range outcomes {
		outcomes[i].Deliver()
	}
}

// run proposes entries until stop.
func (w *writer) run() {
	w.mu.Lock()
	if !w.stopped {
		w.all = append(w.all, w)
	}
	w.mu.Unlock()
	var commands []fsm.Command
	for {
		e := w.next()
		if e == nil {
			return
		}
		size := 16
		commands = commands[:0]
		for _, p := range e.Proposals {
			commands = append(commands, p.Command)
			size += p.Size
		}
		data, err := fsm.AppendEntry(make([]byte, 0, size), commands)
		clear(commands)
		if err != nil {
			w.ended(e, nil, &encodeError{err})
			continue
		}
		if mutant.On(mutant.AckBeforeCommit) {
			w.ackEarly(e)
		}
		ended := w.ended
		if w.g.host.cfg.Trace {
			forget := w.g.logs.traced.watch(data, e)
			ended = func(e *leader.Entry, response any, err error) {
				forget()
				traceEntry(e, w.g.id, err)
				w.ended(e, response, err)
			}
		}
		if !w.g.propose(data, e.Term, func(response any, err error) { ended(e, response, err) }) {
			w.ended(e, nil, raft.ErrRaftShutdown)
		}
	}
}

// next waits for an entry. It returns nil when the group has stopped.
func (w *writer) next() *leader.Entry {
	w.mu.Lock()
	defer w.mu.Unlock()
	for !w.stopped {
		now := time.Now()
		if e := w.sched.Next(now, w.g.host.cfg.Clock.Now); e != nil {
			return e
		}
		w.wakeDueLocked(now)
		w.cond.Wait()
	}
	return nil
}

// ended reports raft's outcome of an entry to the scheduler.
func (w *writer) ended(e *leader.Entry, response any, err error) {
	results, ok := response.([]fsm.Result)
	var encodeErr *encodeError
	w.step(func(s *leader.Scheduler) {
		switch {
		case err == nil && ok && len(results) == len(e.Proposals):
			s.OnApplied(e, time.Now(), results)
		case errors.Is(err, raft.ErrLeadershipTransferInProgress):
			s.Requeue(e, time.Now(), w.g.proposalError(err), w.g.notLeader())
		case errors.As(err, &encodeErr):
			s.OnRejected(e, encodeErr, w.g.notLeader())
		case err == nil && response == errStaleTerm:
			s.OnRejected(e, w.g.notLeader(), w.g.notLeader())
		case err == nil: // the replica has halted
			s.OnUnknown(e, ErrOutcomeUnknown, w.g.notLeader())
		default:
			s.OnUnknown(e, w.g.proposalError(err), w.g.notLeader())
		}
	})
}

// open starts a term with the state machine's clock and ceiling.
func (w *writer) open(term uint64, clock, ceiling hlc.Timestamp) {
	w.step(func(s *leader.Scheduler) { s.Open(term, clock, ceiling) })
}

// shut ends the term. Commands that were not proposed fail with err.
func (w *writer) shut(err error) { w.step(func(s *leader.Scheduler) { s.Shut(err) }) }

// stop ends run.
func (w *writer) stop() {
	err := w.g.stopError()
	w.step(func(s *leader.Scheduler) {
		w.stopped = true
		s.Shut(err)
		w.all = slices.DeleteFunc(w.all, func(o *writer) bool { return o == w })
		w.cond.Signal()
		if len(w.all) == 0 && w.timer != nil {
			w.timer.Stop()
			w.wake = time.Time{}
		}
	})
}

// add queues commands. Those that do not fit fail at once. Internal commands are essential, and are exempt from the
// queue limits.
func (w *writer) add(props []*leader.Proposal, essential bool) {
	if !essential {
		w.g.host.elastic.shortOps.Add(1)
	}
	taken, err := 0, error(nil)
	w.step(func(s *leader.Scheduler) {
		taken = s.Add(props, essential)
		if taken < len(props) {
			err = w.rejectionLocked()
		}
	})
	for _, p := range props[taken:] {
		p.Done(fsm.Result{}, err)
	}
}

// rejectionLocked returns the error for a command that the scheduler did not accept.
func (w *writer) rejectionLocked() error {
	switch {
	case w.stopped:
		return w.g.stopError()
	case w.sched.Term() == 0:
		return w.g.notLeader()
	}
	return ErrOverloaded
}

// closeTimestamp calls Scheduler.CloseTimestamp. The returned channel receives a value when the reader may proceed or
// has failed. It is nil if the reader need not wait.
func (w *writer) closeTimestamp(ts hlc.Timestamp, keys []fsm.ReadKey) (<-chan error, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	done := make(chan error, 1)
	switch drained, ok := w.sched.CloseTimestamp(ts, keys, func(err error) { done <- err }); {
	case !ok:
		return nil, w.g.notLeader()
	case drained:
		return nil, nil
	}
	return done, nil
}

// floor returns Scheduler.Floor.
func (w *writer) floor() hlc.Timestamp {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.sched.Floor()
}

// queued returns Scheduler.Queued.
func (w *writer) queued() (commands, bytes int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.sched.Queued()
}
