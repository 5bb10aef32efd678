package commit

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/trace"
	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/shardgroup"
	"github.com/impossibledb/idb/txn"
)

// txnDriver delivers a coordinator's messages. It has no goroutine: the goroutine that delivers a response
// sends the next messages. Usually that is a local leader reporting the result of a log entry
// (Group.StartTxn). Commands that must wait or go to another node get a temporary goroutine.
type txnDriver struct {
	t      *Transaction
	others []placement.PartitionID // participants other than the coordinator partition
	until  time.Time               // when the driver stops
	ended  chan<- txnEnd           // receives one value

	mu      sync.Mutex
	c       *txn.Coordinator // guarded by mu
	attempt int              // guarded by mu; counts lost messages
	// unknown means that a lost message may have committed the transaction. Guarded by mu.
	unknown  bool
	reported bool // guarded by mu; the outcome was sent to ended
	over     bool // guarded by mu; no more messages are sent
}

// inFlight is a sent message and its command.
type inFlight struct {
	m    txn.Message
	s    *step
	sent time.Time // zero: not traced
}

// newTxnDriver returns a driver. unknown means that an earlier attempt may have committed.
func newTxnDriver(t *Transaction, ps []placement.PartitionID, unknown bool, ended chan<- txnEnd) *txnDriver {
	d := &txnDriver{t: t, unknown: unknown, ended: ended, others: slices.DeleteFunc(ps, func(p placement.PartitionID) bool { return p == t.Coordinator })}
	exclusive := t.exclusive && t.Request == nil // each attempt of a single write has its own ID
	// A scan locks many partitions in one step, so no order of the steps prevents a deadlock.
	t.Ordered = t.Ordered && !exclusive && !t.HasScanned()
	staged := !t.LocksFirst && !t.locked() && t.Request == nil && t.bulk == nil && len(d.others) <= maxStaged && !t.HasScanned()
	d.c = txn.NewCoordinator(txn.Spec{
		ID: t.ID, CoordinatorPartition: t.Coordinator, Deadline: t.deadline, Ordered: t.Ordered,
		Participants: slices.Clone(d.others), Parallel: exclusive || staged, Exclusive: exclusive,
		FirstVotes: t.HasScanned() && !exclusive && t.Request == nil,
	})
	return d
}

// begin starts the driver. It returns false after Close or at maxCoordinators.
func (d *txnDriver) begin() bool {
	d.until = time.Now().Add(d.t.left() + cleanupTimeout)
	if !d.t.r.txns.enter(d) {
		return false
	}
	d.mu.Lock()
	var out []inFlight
	if !d.over { // the router may be closed already
		out = d.stepsLocked(d.c.Begin())
	}
	d.mu.Unlock()
	d.send(out, 0)
	return true
}

// tick checks the deadlines.
func (d *txnDriver) tick(now time.Time) {
	if now.After(d.until) {
		d.stop()
		return
	}
	d.mu.Lock()
	if d.over {
		d.mu.Unlock()
		return
	}
	d.advanceLocked(d.c.Tick(d.t.now()))
}

// stop abandons the transaction, which the leaders then resolve.
func (d *txnDriver) stop() {
	d.mu.Lock()
	over, reported := d.over, d.reported
	d.over, d.reported = true, true
	d.mu.Unlock()
	if !reported {
		d.ended <- txnEnd{e: d.t.undecided()}
	}
	if !over {
		d.t.r.txns.leave(d)
	}
}

// take passes the results of messages to the coordinator.
func (d *txnDriver) take(batch ...inFlight) {
	d.mu.Lock()
	if d.over {
		d.mu.Unlock()
		return
	}
	var next []txn.Message
	for _, x := range batch {
		if d.t.span != nil {
			d.t.span.Child(x.m.Step.String(), x.sent, time.Now(), trace.Attribute{Name: "idb.partition", Value: int64(x.m.To)})
		}
		var back *shardgroup.YieldError
		switch {
		case x.s.err == nil:
			next = append(next, d.c.HandleResponse(x.m, x.s.answer)...)
		case errors.As(x.s.err, &back) && x.m.Step == txn.Prepare:
			next = append(next, d.c.HandleResponse(x.m, txn.Response{
				Conflict: blockedBy(d.t.sent[x.m.To], back.Holder),
			})...)
		default:
			d.attempt++
			d.c.Lost(x.m)
			e := d.t.r.ToError(x.s.err, router.Subject{})
			d.unknown = d.unknown || e.Code.Unknown() && (x.m.Step == txn.Prepare || x.m.Step == txn.Decide || x.m.Step == txn.Confirm)
			if e.Code == api.CodeStaleEpoch {
				// This goroutine must not wait.
				d.spawn(func(ctx context.Context) { d.t.r.RefreshFor(ctx, e) })
			}
		}
	}
	d.advanceLocked(next)
}

// advanceLocked reports a known outcome and sends the next messages. It unlocks mu.
func (d *txnDriver) advanceLocked(next []txn.Message) {
	a, known := d.c.Outcome()
	report := known && !d.reported
	d.reported = d.reported || known
	d.over = d.c.Ended()
	over, attempt, unknown := d.over, d.attempt, d.unknown
	out := d.stepsLocked(next)
	d.mu.Unlock()
	switch {
	case report && unknown && a.State == txn.Expired:
		d.ended <- txnEnd{e: d.t.outcomeLost()}
	case report:
		d.ended <- txnEnd{a: a}
	}
	d.send(out, attempt)
	if over {
		d.t.r.txns.leave(d)
	}
}

// spawn runs f, which may wait.
func (d *txnDriver) spawn(f func(ctx context.Context)) {
	txns := &d.t.r.txns
	txns.spawn(func() {
		ctx, cancel := context.WithDeadline(txns.ctx, d.until)
		defer cancel()
		if d.t.span != nil {
			ctx = context.WithValue(ctx, trace.Key{}, d.t.span)
		}
		f(ctx)
	})
}

// sendBytes is the approximate size of a batch of commands. A larger command is sent alone.
const sendBytes = 4 << 20

// send starts messages at local leaders, and batches the others by group. The caller must hold no lock: an
// immediate rejection calls take before send returns.
func (d *txnDriver) send(out []inFlight, attempt int) {
	if len(out) == 0 {
		return
	}
	r := d.t.r
	v := r.Opts.Placement.View()
	type load struct {
		batch []inFlight
		bytes int
	}
	var remote map[placement.GroupID]load
	dispatch := func(batch []inFlight) {
		d.spawn(func(ctx context.Context) {
			steps := make([]*step, len(batch))
			for i := range batch {
				steps[i] = batch[i].s
			}
			r.steps(ctx, v, steps, attempt)
			d.take(batch...)
		})
	}
	for _, x := range out {
		if d.t.span != nil {
			x.sent = time.Now()
		}
		x.s.route(v)
		id := v.Owner(x.m.To)
		if g, _ := r.Locate(v, id, attempt); g != nil && x.s.start(g, func() { d.take(x) }) {
			r.countSteps(r.txns.ctx, []*step{x.s})
			continue
		}
		size := (&fsm.Command{Txn: x.s.x}).EncodedLen()
		if remote == nil {
			remote = map[placement.GroupID]load{}
		}
		l := remote[id]
		if n := len(l.batch); n == fsm.MaxCommands || n > 0 && l.bytes+size > sendBytes {
			dispatch(l.batch)
			l = load{}
		}
		remote[id] = load{append(l.batch, x), l.bytes + size}
	}
	for _, l := range remote {
		dispatch(l.batch)
	}
}

// blockedBy returns the conflict of a part with an older transaction. It names one item of the part.
func blockedBy(part *txn.Part, older txn.ID) *txn.Conflict {
	c := &txn.Conflict{Code: api.CodeTxnConflict, Holder: older}
	switch {
	case len(part.Writes) > 0:
		c.Collection, c.ID = part.Writes[0].Collection, part.Writes[0].ID
	case len(part.Reads) > 0:
		c.Collection, c.ID = part.Reads[0].Collection, part.Reads[0].ID
	case len(part.Ranges) > 0:
		c.Collection = part.Ranges[0].Collection
	}
	return c
}

// stepsLocked converts messages to commands.
func (d *txnDriver) stepsLocked(ms []txn.Message) []inFlight {
	if len(ms) == 0 {
		return nil
	}
	out := make([]inFlight, len(ms))
	for i, m := range ms {
		out[i] = inFlight{m: m, s: d.stepLocked(m)}
	}
	return out
}

func (d *txnDriver) stepLocked(m txn.Message) *step {
	s := &step{born: d.t.Born}
	switch m.Step {
	case txn.Prepare:
		s.free, s.built = d.t.Ordered, d.t.built
		s.x = &fsm.Txn{ID: d.t.ID, Partition: m.To, Prepare: &fsm.Prepare{
			CoordinatorPartition: d.t.Coordinator, Deadline: d.t.deadline, FirstAttempt: d.t.Born,
			Part: *d.t.sent[m.To],
		}}
		if m.To == d.t.Coordinator {
			s.x.Prepare.Participants = d.others
			// Steps for one group share their flags, so the record must be alone in its group.
			s.free = s.free || d.t.Groups == len(d.t.sent) && d.t.onlySessionRecord(m.To)
		}
	case txn.Decide:
		s.built = d.t.built
		s.x = &fsm.Txn{ID: d.t.ID, Partition: m.To, Request: d.t.Request, Decide: &fsm.Decide{
			MaxP: m.At, Participants: d.others, Part: *cmp.Or(d.t.sent[m.To], &txn.Part{By: d.t.By}), Bulk: d.t.bulk,
		}}
	default:
		s.x = fsm.MessageTxn(d.t.ID, m)
		s.later = m.Step == txn.Resolve || m.Step == txn.Forget
		if m.Step == txn.Confirm {
			_, s.later = d.c.Outcome()
		}
	}
	return s
}
