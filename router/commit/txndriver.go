package commit

import (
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

// txnDriver carries a coordinator's messages. It has no goroutine: whoever
// brings an answer sends what follows from it. That is mostly a group that this
// node leads, as it tells the outcome of an entry (Group.StartTxn); what has to
// wait, and what goes to another node, has a goroutine meanwhile.
type txnDriver struct {
	t      *Transaction
	others []placement.PartitionID // that take part, home left out
	until  time.Time               // it gives up
	ended  chan<- txnEnd           // takes one

	mu   sync.Mutex
	c    *txn.Coordinator // guarded by mu
	turn int              // guarded by mu; messages that were lost
	// unknown says that a lost message may have committed the transaction. guarded by mu
	unknown bool
	told    bool // guarded by mu; the client has its answer
	over    bool // guarded by mu; nothing is sent any more
}

// inFlight is a message on its way, as a command.
type inFlight struct {
	m    txn.Message
	s    *step
	sent time.Time // zero: nobody traces the transaction
}

// unknown says that an earlier attempt may have committed it.
func newTxnDriver(t *Transaction, ps []placement.PartitionID, unknown bool, ended chan<- txnEnd) *txnDriver {
	d := &txnDriver{t: t, unknown: unknown, ended: ended, others: slices.DeleteFunc(ps, func(p placement.PartitionID) bool { return p == t.Coordinator })}
	d.c = txn.NewCoordinator(txn.Spec{
		ID: t.ID, Home: t.Coordinator, Deadline: t.deadline, Ordered: t.Ordered, Participants: slices.Clone(d.others),
		Parallel: !t.LocksFirst && !t.locked() && t.Request == nil && len(d.others) <= maxStaged,
	})
	return d
}

// begin starts it; false if the router is closed or coordinates too many.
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

// tick looks at the time.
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
	d.goOnLocked(d.c.Tick(d.t.now()))
}

// stop gives up: what is left is for the leaders to settle.
func (d *txnDriver) stop() {
	d.mu.Lock()
	over, told := d.over, d.told
	d.over, d.told = true, true
	d.mu.Unlock()
	if !told {
		d.ended <- txnEnd{e: d.t.undecided()}
	}
	if !over {
		d.t.r.txns.leave(d)
	}
}

// take takes what became of messages.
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
		var back *shardgroup.StepBack
		switch {
		case x.s.err == nil:
			next = append(next, d.c.Answer(x.m, x.s.answer)...)
		case errors.As(x.s.err, &back) && x.m.Step == txn.Prepare:
			next = append(next, d.c.Answer(x.m, txn.Answer{Conflict: &txn.Conflict{
				Code: api.CodeTxnConflict, Collection: d.first(x.m.To), ID: d.firstID(x.m.To), Rival: back.Rival,
			}})...)
		default:
			d.turn++
			d.c.Lost(x.m)
			e := d.t.r.ToError(x.s.err, router.Subject{})
			d.unknown = d.unknown || e.Code.Unknown() && (x.m.Step == txn.Prepare || x.m.Step == txn.Decide || x.m.Step == txn.Confirm)
			if e.Code == api.CodeStaleEpoch {
				// This goroutine must not wait.
				d.spawn(func(ctx context.Context) { d.t.r.RefreshFor(ctx, e) })
			}
		}
	}
	d.goOnLocked(next)
}

// goOnLocked does what follows from what the coordinator was told. It unlocks mu.
func (d *txnDriver) goOnLocked(next []txn.Message) {
	a, known := d.c.Outcome()
	tell := known && !d.told
	d.told = d.told || known
	d.over = d.c.Ended()
	over, turn, unknown := d.over, d.turn, d.unknown
	out := d.stepsLocked(next)
	d.mu.Unlock()
	switch {
	case tell && unknown && a.State == txn.Expired:
		d.ended <- txnEnd{e: d.t.forgotten()}
	case tell:
		d.ended <- txnEnd{a: a}
	}
	d.send(out, turn)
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

// sendBytes is about how many bytes of commands travel together. A command that is larger
// travels alone.
const sendBytes = 4 << 20

// send sends messages. Those for one group that cannot be started here travel
// together, as many as one request takes. No lock is held: a command that is refused at once comes back
// before send returns.
func (d *txnDriver) send(out []inFlight, turn int) {
	if len(out) == 0 {
		return
	}
	r := d.t.r
	v := r.Opts.Placement.View()
	type load struct {
		batch []inFlight
		bytes int
	}
	var away map[placement.GroupID]load
	travel := func(batch []inFlight) {
		d.spawn(func(ctx context.Context) {
			steps := make([]*step, len(batch))
			for i := range batch {
				steps[i] = batch[i].s
			}
			r.steps(ctx, v, steps, turn)
			d.take(batch...)
		})
	}
	for _, x := range out {
		if d.t.span != nil {
			x.sent = time.Now()
		}
		x.s.route(v)
		id := v.Owner(x.m.To)
		if g, _ := r.Locate(v, id, turn); g != nil && x.s.start(g, func() { d.take(x) }) {
			continue
		}
		size := (&fsm.Command{Txn: x.s.x}).EncodedLen()
		if away == nil {
			away = map[placement.GroupID]load{}
		}
		l := away[id]
		if n := len(l.batch); n == fsm.MaxCommands || n > 0 && l.bytes+size > sendBytes {
			travel(l.batch)
			l = load{}
		}
		away[id] = load{append(l.batch, x), l.bytes + size}
	}
	for _, l := range away {
		travel(l.batch)
	}
}

// first and firstID name something of a part, for the words of a conflict.
func (d *txnDriver) first(p placement.PartitionID) placement.CollectionID {
	part := d.t.Parts[p]
	switch {
	case len(part.Writes) > 0:
		return part.Writes[0].Collection
	case len(part.Reads) > 0:
		return part.Reads[0].Collection
	case len(part.Ranges) > 0:
		return part.Ranges[0].Collection
	}
	return 0
}

func (d *txnDriver) firstID(p placement.PartitionID) string {
	part := d.t.Parts[p]
	switch {
	case len(part.Writes) > 0:
		return part.Writes[0].ID
	case len(part.Reads) > 0:
		return part.Reads[0].ID
	}
	return ""
}

// stepsLocked makes messages commands.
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
			Home: d.t.Coordinator, Deadline: d.t.deadline, Born: d.t.Born, Part: *d.t.Parts[m.To],
		}}
		if m.To == d.t.Coordinator {
			s.x.Prepare.Participants = d.others
		}
	case txn.Decide:
		s.built = d.t.built
		s.x = &fsm.Txn{ID: d.t.ID, Partition: m.To, Request: d.t.Request, Decide: &fsm.Decide{
			MaxP: m.At, Participants: d.others, Part: *d.t.Part(d.t.Coordinator),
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
