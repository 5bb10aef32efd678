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

// writers are those of a node's groups. They share a lock, because their groups
// start their entries together (leader.Rounds). Whoever holds it waits for nothing.
type writers struct {
	mu     sync.Mutex
	rounds leader.Rounds // guarded by mu
	all    []*writer     // guarded by mu; those that run
	timer  *time.Timer   // guarded by mu; calls look at wake; nil: it never ran
	wake   time.Time     // guarded by mu; zero: the timer does not run
}

// lookLocked wakes the writers whose groups have an entry due, or sees to it that
// somebody looks again when one may be.
func (ws *writers) lookLocked(now time.Time) {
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
		ws.timer = time.AfterFunc(wake.Sub(now), ws.look)
	} else {
		ws.timer.Reset(wake.Sub(now))
	}
}

func (ws *writers) look() {
	ws.mu.Lock()
	defer ws.mu.Unlock()
	ws.wake = time.Time{}
	ws.lookLocked(time.Now())
}

// writer drives the group's scheduler (leader.Scheduler): it serialises the
// calls, gives the entries to raft, and tells what became of them.
type writer struct {
	g *Group
	*writers

	cond    sync.Cond         // with mu; signalled when an entry is due, and by stop
	sched   *leader.Scheduler // guarded by mu
	stopped bool              // guarded by mu
}

// refusedError: the entry could not be made; nothing was proposed.
type refusedError struct{ err error }

func (e *refusedError) Error() string { return "shardgroup: entry cannot be made: " + e.err.Error() }
func (e *refusedError) Unwrap() error { return e.err }

func (w *writer) init(g *Group) {
	w.g, w.writers = g, &g.host.writers
	w.cond.L = &w.mu
	w.sched = leader.NewScheduler(leader.Limits{Queue: g.host.cfg.QueueCommands, RoundTrip: g.host.cfg.RoundTrip}, &w.rounds)
}

// step changes the scheduler and tells what that has decided.
func (w *writer) step(change func(*leader.Scheduler)) {
	w.mu.Lock()
	change(w.sched)
	told := w.sched.Outcomes()
	w.lookLocked(time.Now())
	w.mu.Unlock()
	for i := range told {
		told[i].Tell()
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
			w.ended(e, nil, &refusedError{err})
			continue
		}
		if mutant.On(mutant.AckBeforeCommit) {
			w.ackEarly(e)
		}
		ended := w.ended
		if w.g.host.cfg.Trace {
			forget := w.g.logs.traced.watch(data, e)
			ended = func(e *leader.Entry, answer any, err error) {
				forget()
				traceEntry(e, w.g.id, err)
				w.ended(e, answer, err)
			}
		}
		if !w.g.propose(data, e.Term, func(answer any, err error) { ended(e, answer, err) }) {
			w.ended(e, nil, raft.ErrRaftShutdown)
		}
	}
}

// next waits for an entry; nil: the group has stopped.
func (w *writer) next() *leader.Entry {
	w.mu.Lock()
	defer w.mu.Unlock()
	for !w.stopped {
		now := time.Now()
		if e := w.sched.Next(now, w.g.host.cfg.Clock.Now); e != nil {
			return e
		}
		w.lookLocked(now)
		w.cond.Wait()
	}
	return nil
}

// ended is told by raft what became of an entry.
func (w *writer) ended(e *leader.Entry, answer any, err error) {
	results, ok := answer.([]fsm.Result)
	var refused *refusedError
	w.step(func(s *leader.Scheduler) {
		switch {
		case err == nil && ok && len(results) == len(e.Proposals):
			s.Land(e, time.Now(), results)
		case errors.Is(err, raft.ErrLeadershipTransferInProgress):
			s.Return(e, time.Now(), w.g.proposalError(err), w.g.notLeader())
		case errors.As(err, &refused):
			s.Refuse(e, refused, w.g.notLeader())
		case err == nil && answer == errVoid:
			s.Refuse(e, w.g.notLeader(), w.g.notLeader())
		case err == nil: // the replica has halted
			s.Lose(e, ErrOutcomeUnknown, w.g.notLeader())
		default:
			s.Lose(e, w.g.proposalError(err), w.g.notLeader())
		}
	})
}

// open begins a term with the machine's clock and ceiling.
func (w *writer) open(term uint64, clock, ceiling hlc.Timestamp) {
	w.step(func(s *leader.Scheduler) { s.Open(term, clock, ceiling) })
}

// shut ends the term: what was not proposed is refused.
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

// add queues commands; those that cannot be taken get their outcome at once. The
// group's own commands are essential and always fit.
func (w *writer) add(props []*leader.Proposal, essential bool) {
	if !essential {
		w.g.host.elastic.short.Add(1)
	}
	taken, err := 0, error(nil)
	w.step(func(s *leader.Scheduler) {
		taken = s.Add(props, essential)
		if taken < len(props) {
			err = w.refusalLocked()
		}
	})
	for _, p := range props[taken:] {
		p.Done(fsm.Result{}, err)
	}
}

// refusalLocked is why the scheduler takes nothing.
func (w *writer) refusalLocked() error {
	switch {
	case w.stopped:
		return w.g.stopError()
	case w.sched.Term() == 0:
		return w.g.notLeader()
	}
	return ErrOverloaded
}

// promise is Scheduler.Promise. What it answers tells when the reader has
// nothing to wait for any more; nil: it has nothing now.
func (w *writer) promise(ts hlc.Timestamp, keys []fsm.ReadKey) (<-chan error, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	done := make(chan error, 1)
	switch landed, ok := w.sched.Promise(ts, keys, func(err error) { done <- err }); {
	case !ok:
		return nil, w.g.notLeader()
	case landed:
		return nil, nil
	}
	return done, nil
}

// floor is Scheduler.Floor.
func (w *writer) floor() hlc.Timestamp {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.sched.Floor()
}

// queued is how much waits.
func (w *writer) queued() (commands, bytes int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.sched.Queued()
}
