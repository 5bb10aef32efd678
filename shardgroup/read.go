package shardgroup

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/txn"
	"github.com/impossibledb/idb/txn/hlc"
)

// Snapshot gives what a footprint's reads need: they are linearizable (at is 0),
// or stable at a timestamp, and no transaction that they must see is unresolved.
// It fails on a replica that does not lead, or cannot prove it.
//
// Stable means that nothing is written at or below the timestamp any more, for as
// long as the history reaches back, whoever leads next. It does not order the
// timestamp after writes acknowledged elsewhere: take it from Clock for that.
func (g *Group) Snapshot(ctx context.Context, at hlc.Timestamp, f fsm.Footprint) (fsm.Snapshot, error) {
	return g.BeginSnapshot(at, f)(ctx)
}

// BeginSnapshot is Snapshot up to where it waits; what it answers waits, once.
// Snapshots of several groups are begun side by side and waited for in turn.
func (g *Group) BeginSnapshot(at hlc.Timestamp, f fsm.Footprint) func(context.Context) (fsm.Snapshot, error) {
	return g.begin(at, f).snapshot
}

// pending is a read that was begun and may have to wait.
type pending struct {
	g  *Group
	at hlc.Timestamp
	of fsm.Footprint

	keys         []fsm.ReadKey // whose entries in flight matter; nil: all do
	applied      uint64        // when prepared transactions were looked for
	ready        bool          // the replica may be read, or err says why not
	err          error
	confirmation *confirmation // confirms; nil: the read is at a timestamp
	landed       <-chan error  // of the promise; nil: it is not made yet
}

// begin goes as far as it need not wait. At a timestamp, a read of documents does
// not wait for entries in flight that have nothing to do with them, which is mostly
// all of them.
func (g *Group) begin(at hlc.Timestamp, f fsm.Footprint) *pending {
	p := &pending{g: g, at: at, of: f}
	if len(f.Ranges) == 0 {
		p.keys = f.Documents
	}
	switch {
	case !g.IsLeader(): // wait knows what to do
	case at == 0:
		p.confirmation = g.joinConfirmation(nil)
	case g.machine.Ceiling() < at:
		g.promise.start(at)
	default:
		g.promise.used(at)
		if len(g.machine.IntentsOn(p.keys)) > 0 {
			// Mostly what ends them is on its way; it costs less than to ask home.
			p.keys = nil
		}
		p.landed, p.err = g.writer.promise(at, p.keys)
		p.ready = p.landed == nil
	}
	return p
}

// wait returns when the machine may be read, and has every intent resolved that the
// read must see.
func (p *pending) wait(ctx context.Context) (err error) {
	switch {
	case p.ready:
		err = p.err
	case p.confirmation != nil:
		err = p.g.awaitConfirmation(ctx, p.confirmation)
	case p.landed != nil:
		err = p.g.drain(ctx, p.landed)
	case p.at != 0:
		err = p.g.readAt(ctx, p.at, p.keys)
	default:
		err = p.g.ReadIndex(ctx)
	}
	if err != nil {
		return err
	}
	p.applied = p.g.machine.Applied()
	return p.g.resolveIntents(ctx, &p.of, p.at)
}

func (p *pending) snapshot(ctx context.Context) (fsm.Snapshot, error) {
	if err := p.wait(ctx); err != nil {
		return nil, err
	}
	return p.g.machine.ReadResolved(p.applied, p.at, p.g.host.paced(p.of)), nil
}

// readAt returns when nothing will be written to the documents (nil: to any) at or
// below ts that is not in the machine.
func (g *Group) readAt(ctx context.Context, ts hlc.Timestamp, keys []fsm.ReadKey) error {
	if _, err := g.term(ctx); err != nil {
		return err
	}
	if g.machine.Ceiling() < ts {
		if err := g.promise.raise(ctx, ts); err != nil {
			return err
		}
	} else {
		g.promise.used(ts)
	}
	landed, err := g.writer.promise(ts, keys)
	if err != nil {
		return err
	}
	return g.drain(ctx, landed)
}

// Look says, with leadership confirmed, how far the group's clock is and which
// transactions are about to write into these collections (nil: into any). It is a
// fence that keeps nothing back.
func (g *Group) Look(ctx context.Context, collections []placement.CollectionID) (txn.Fenced, error) {
	if err := g.ReadIndex(ctx); err != nil {
		return txn.Fenced{}, err
	}
	state := g.undecided(collections)
	state.Floor = g.writer.floor()
	return state, nil
}

// Verify says whether what a transaction has read in these partitions is still the
// newest; nil if it is.
func (g *Group) Verify(ctx context.Context, parts []fsm.PartitionPart, epoch placement.Epoch) (*txn.Conflict, error) {
	var f fsm.Footprint
	groupWide := false
	for i := range parts {
		p := &parts[i]
		for _, r := range p.Part.Reads {
			f.Documents = append(f.Documents, fsm.ReadKey{Partition: p.Partition, Epoch: epoch, Collection: r.Collection, ID: r.ID})
		}
		for _, r := range p.Part.Ranges {
			if r.Index != 0 {
				continue
			}
			in := fsm.Range{Collection: r.Collection, Prefix: r.Prefix}
			if r.IsGroupWide() {
				groupWide = true
			} else {
				in.Partitions = []placement.PartitionID{p.Partition}
			}
			f.Ranges = append(f.Ranges, in)
		}
	}
	p := g.begin(0, f)
	if err := p.wait(ctx); err != nil {
		return nil, err
	}
	for _, s := range fsm.Searches(parts) {
		holders, err := g.machine.Touching(s)
		if err == nil {
			err = g.settleHolders(ctx, holders, 0)
		}
		if err != nil {
			return nil, err
		}
	}
	no, err := g.machine.Verify(parts, epoch)
	for i := range parts {
		if err == nil {
			err = g.machine.Here(p.applied, parts[i].Partition)
		}
	}
	if err == nil && groupWide {
		err = g.machine.NoneCame(p.applied)
	}
	return no, err
}

// Decision is what this group, a transaction's home, has decided. It waits a
// moment for the word on what is staged.
func (g *Group) Decision(ctx context.Context, home placement.PartitionID, epoch placement.Epoch, id txn.ID) (txn.Answer, error) {
	g.awaitConfirm(ctx, home, id)
	if err := g.ReadIndex(ctx); err != nil {
		return txn.Answer{}, err
	}
	return g.machine.Decision(home, epoch, id)
}

// resolveIntents returns when reads of a footprint, now or (at is not 0) at a time,
// need not look at intents: what was decided is resolved here, and what is
// undecided was so at a moment of this call, or will be above at.
func (g *Group) resolveIntents(ctx context.Context, f *fsm.Footprint, at hlc.Timestamp) error {
	if g.machine.LocksHeld() == 0 {
		return nil
	}
	holders := g.machine.Intents(f)
	if at != 0 {
		holders = slices.DeleteFunc(holders, func(h fsm.Holder) bool { return h.At > at })
	}
	return g.settleHolders(ctx, holders, at)
}

// settleHolders is resolveIntents of certain transactions.
func (g *Group) settleHolders(ctx context.Context, holders []fsm.Holder, at hlc.Timestamp) error {
	if len(holders) == 0 {
		return nil
	}
	g.beginWait()
	defer g.endWait()
	r, ok := g.resolve()
	if !ok {
		return ErrTimeout
	}
	errs := make([]error, len(holders))
	var all sync.WaitGroup
	for i := range holders {
		one := func() { errs[i] = g.resolveIntent(ctx, r, &holders[i], at) }
		if i < len(holders)-1 {
			all.Go(one)
		} else {
			one()
		}
	}
	all.Wait()
	for _, err := range errs {
		if err != nil {
			return err
		}
	}
	return nil
}

func (g *Group) resolveIntent(ctx context.Context, r Resolver, h *fsm.Holder, at hlc.Timestamp) error {
	var a txn.Answer
	var err error
	overdue := h.Deadline <= g.host.cfg.Clock.Now()
	switch {
	case overdue:
		a, err = r.Step(ctx, &fsm.Txn{ID: h.ID, Partition: h.Home, Settle: &fsm.Settle{Abort: true}})
	case at != 0:
		a, err = r.Step(ctx, &fsm.Txn{ID: h.ID, Partition: h.Home, Settle: &fsm.Settle{Raise: at}})
	default:
		a, err = r.Decision(ctx, h.Home, h.ID)
	}
	if err == nil {
		a, err = Inquire(ctx, r, h.ID, h.Home, overdue, at, a)
	}
	if err != nil || !a.Decided() {
		return err
	}
	if overdue {
		g.recovery.note(txn.AbortIfUndecided, &a)
	}
	if a.State != txn.Committed || at != 0 && a.At > at {
		return nil // nothing of it is to be seen; it is resolved in its time
	}
	if !g.holds(h) {
		return nil // the coordinator's own message is mostly here already
	}
	if h.Partition == h.Home {
		return g.notLeader() // another leader has confirmed it, and it is staged here yet
	}
	_, err = r.Step(ctx, fsm.MessageTxn(h.ID, a.Resolve(h.Partition, h.At)))
	if err == nil && g.holds(h) && !mutant.On(mutant.ResolvedElsewhere) {
		// Another leader has resolved it, and here its writes are not readable yet.
		return g.notLeader()
	}
	return err
}

// holds says whether what a transaction has prepared is still unresolved here.
func (g *Group) holds(h *fsm.Holder) bool { return g.machine.Prepared(h.Partition, h.ID) }

// A ceiling is set above the present, so that one entry serves the reads of some
// time. A new leader's timestamps begin above the ceiling, so it waits until that
// time has come. The lead is no longer than an election takes, so that a failover
// rarely waits.
const (
	ceilingLead  = 500 * time.Millisecond // at most, round trips excluded
	longestLead  = 2 * time.Second        // round trips included; a successor may measure shorter ones
	leastLead    = 100 * time.Millisecond // where the clock is ahead already
	handoverLead = 20 * time.Millisecond  // while the leader hands over
)

// promises raises the ceiling for readers.
type promises struct {
	g         *Group
	handovers atomic.Int32 // in progress

	mu      sync.Mutex
	raising *raise // guarded by mu; nil: none on its way
}

// raise is one entry that raises the ceiling, and everybody who waits for it.
type raise struct {
	to   hlc.Timestamp
	done chan struct{}
	err  error // valid after done
}

func (p *promises) reset() {
	p.mu.Lock()
	p.raising = nil
	p.mu.Unlock()
}

// raise returns when the ceiling is at or above ts.
func (p *promises) raise(ctx context.Context, ts hlc.Timestamp) error {
	for p.g.machine.Ceiling() < ts {
		r := p.start(ts)
		select {
		case <-r.done:
			if r.err != nil {
				return r.err
			}
		case <-ctx.Done():
			return ErrTimeout
		case <-p.g.stop:
			return p.g.stopError()
		}
	}
	return nil
}

// used raises the ceiling in the background when a reader has come close to it.
func (p *promises) used(ts hlc.Timestamp) {
	if ts.Add(p.lead()/2) > p.g.machine.Ceiling() && ts <= p.g.host.cfg.Clock.Now() {
		p.start(ts)
	}
}

func (p *promises) lead() time.Duration {
	if p.handovers.Load() > 0 {
		return handoverLead
	}
	return max(p.fullLead()-p.g.host.cfg.Clock.Ahead(), leastLead)
}

// fullLead allows for the round trips of an election: the pre-vote, the vote and the first entry.
func (p *promises) fullLead() time.Duration {
	cfg := &p.g.host.cfg
	lead := cfg.RoundTrip.Extend(min(cfg.Timing.Heartbeat, ceilingLead), 3)
	return min(max(lead, leastLead), longestLead)
}

// awaitCeiling returns when the clock has reached the ceiling, including a raise in flight. It does not wait
// for a ceiling beyond the longest lead, which comes from a wrong clock.
func (p *promises) awaitCeiling(ctx context.Context) {
	ceiling := p.g.machine.Ceiling()
	p.mu.Lock()
	if p.raising != nil {
		ceiling = max(ceiling, p.raising.to)
	}
	p.mu.Unlock()
	wait := ceiling.Time().Sub(p.g.host.cfg.Clock.Now().Time())
	if wait <= 0 || wait > longestLead+leastLead || mutant.On(mutant.CeilingAhead) {
		return
	}
	timer := time.NewTimer(wait)
	defer timer.Stop()
	select {
	case <-timer.C:
	case <-ctx.Done():
	case <-p.g.stop:
	}
}

// TransferLeadership is that of the replica. The leader first serves until the ceiling has passed, so that its
// successor need not keep the clients waiting.
func (g *Group) TransferLeadership(ctx context.Context, to placement.NodeID) error {
	g.promise.handovers.Add(1)
	defer g.promise.handovers.Add(-1)
	if g.IsLeader() {
		g.promise.awaitCeiling(ctx)
	}
	return g.replica.TransferLeadership(ctx, to)
}

// start proposes a higher ceiling unless one is on its way.
func (p *promises) start(ts hlc.Timestamp) *raise {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.raising != nil {
		return p.raising
	}
	r := &raise{to: max(ts, p.g.host.cfg.Clock.Now()).Add(p.lead()), done: make(chan struct{})}
	p.raising = r
	p.g.host.spawn(func() {
		_, r.err = p.g.proposeOwn(p.g.host.ctx, fsm.Command{Ceiling: &fsm.Ceiling{To: r.to}})
		p.mu.Lock()
		if p.raising == r {
			p.raising = nil
		}
		p.mu.Unlock()
		close(r.done)
	})
	return r
}
