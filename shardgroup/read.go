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

// Snapshot returns a view for reading a footprint. The reads are linearizable if at is 0, and stable at that
// timestamp otherwise. Every transaction that they must see is resolved. Snapshot fails if this replica is not the
// leader or cannot confirm its leadership.
//
// Stable means that no leader will write at or below the timestamp, so the reads are repeatable while the history is
// retained. It does not order the timestamp after writes that were acknowledged elsewhere; for that, take it from
// Clock.
func (g *Group) Snapshot(ctx context.Context, at hlc.Timestamp, f fsm.Footprint) (fsm.Snapshot, error) {
	return g.BeginSnapshot(at, f)(ctx)
}

// BeginSnapshot starts Snapshot without blocking. The returned function waits for the rest, and may be called once.
// This lets a caller start snapshots of several groups concurrently and then wait for each.
func (g *Group) BeginSnapshot(at hlc.Timestamp, f fsm.Footprint) func(context.Context) (fsm.Snapshot, error) {
	return g.begin(at, f).snapshot
}

// pendingRead is a read that has started and may have to wait.
//
// A read must see every write that is ordered before it, including writes that are in flight or prepared. It takes
// three steps:
//
//  1. Establish the read point. A linearizable read joins a leadership confirmation. A read at a timestamp closes the
//     timestamp (see ceilingRaiser), and waits for the entries in flight at or below it that affect the footprint.
//  2. Resolve the intents in the footprint. The coordinator partition supplies each transaction's outcome, and the
//     intents of committed transactions become versions.
//  3. Create the fsm.Snapshot, which can read only the footprint.
//
// Invariant: applied is read before step 2. The snapshot rejects partitions that arrived after that index, because
// step 2 may have missed their intents.
type pendingRead struct {
	g  *Group
	at hlc.Timestamp
	of fsm.Footprint

	keys         []fsm.ReadKey // wait only for entries in flight that touch these; nil: for all
	applied      uint64        // applied index before intents were resolved
	ready        bool          // step 1 is complete, or has failed with err
	err          error
	confirmation *confirmation // nil for a read at a timestamp
	drained      <-chan error  // see drain; nil: the timestamp is not closed yet
}

// begin does as much of step 1 as it can without blocking. A read of documents at a timestamp skips the entries in
// flight that do not touch them, which is usually all.
func (g *Group) begin(at hlc.Timestamp, f fsm.Footprint) *pendingRead {
	p := &pendingRead{g: g, at: at, of: f}
	if len(f.Ranges) == 0 {
		p.keys = f.Documents
	}
	switch {
	case !g.IsLeader(): // wait handles this case
	case at == 0:
		p.confirmation = g.joinConfirmation(nil)
	case g.machine.Ceiling() < at:
		g.ceiling.start(at)
	default:
		g.ceiling.used(at)
		if len(g.machine.IntentsOn(p.keys)) > 0 {
			// The entry that resolves the intents is usually in flight. Waiting for all entries is cheaper than
			// querying the coordinator partition.
			p.keys = nil
		}
		p.drained, p.err = g.writer.closeTimestamp(at, p.keys)
		p.ready = p.drained == nil
	}
	return p
}

// wait blocks until the state machine may be read and every intent that the read must see is resolved.
func (p *pendingRead) wait(ctx context.Context) (err error) {
	switch {
	case p.ready:
		err = p.err
	case p.confirmation != nil:
		err = p.g.awaitConfirmation(ctx, p.confirmation)
	case p.drained != nil:
		err = p.g.drain(ctx, p.drained)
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

func (p *pendingRead) snapshot(ctx context.Context) (fsm.Snapshot, error) {
	if err := p.wait(ctx); err != nil {
		return nil, err
	}
	return p.g.machine.ReadResolved(p.applied, p.at, p.g.host.throttled(p.of)), nil
}

// readAt closes ts, and waits until the state machine has applied all writes to keys at or below it. Nil keys means
// all documents.
func (g *Group) readAt(ctx context.Context, ts hlc.Timestamp, keys []fsm.ReadKey) error {
	if _, err := g.term(ctx); err != nil {
		return err
	}
	if g.machine.Ceiling() < ts {
		if err := g.ceiling.raise(ctx, ts); err != nil {
			return err
		}
	} else {
		g.ceiling.used(ts)
	}
	drained, err := g.writer.closeTimestamp(ts, keys)
	if err != nil {
		return err
	}
	return g.drain(ctx, drained)
}

// ReadClock confirms leadership, and returns the group clock and the undecided transactions that write to these
// collections (nil means all). It is like Fence, but blocks no writes.
func (g *Group) ReadClock(ctx context.Context, collections []placement.CollectionID) (txn.FenceResponse, error) {
	if err := g.ReadIndex(ctx); err != nil {
		return txn.FenceResponse{}, err
	}
	state := g.undecided(collections)
	state.Floor = g.writer.floor()
	return state, nil
}

// Verify validates a transaction's reads in these partitions. It returns a nil conflict if they are still current.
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
	for _, s := range fsm.IndexReadSets(parts) {
		holders, err := g.machine.ConflictingIntents(s)
		if err == nil {
			err = g.resolveHolders(ctx, holders, 0)
		}
		if err != nil {
			return nil, err
		}
	}
	no, err := g.machine.Verify(parts, epoch)
	for i := range parts {
		if err == nil {
			err = g.machine.CheckOwnedSince(p.applied, parts[i].Partition)
		}
	}
	if err == nil && groupWide {
		err = g.machine.CheckNoArrivals(p.applied)
	}
	return no, err
}

// Decision returns the status of a transaction whose coordinator partition is in this group. If the transaction is
// staged, it first waits briefly for the confirmation.
func (g *Group) Decision(ctx context.Context, coordinator placement.PartitionID, epoch placement.Epoch, id txn.ID) (txn.Response, error) {
	g.awaitConfirm(ctx, coordinator, id)
	if err := g.ReadIndex(ctx); err != nil {
		return txn.Response{}, err
	}
	return g.machine.Decision(coordinator, epoch, id)
}

// resolveIntents waits until a read of a footprint can ignore intents. The read is at timestamp at, or of the newest
// versions if at is 0. Afterward each transaction with an intent is either resolved here, or invisible to the read:
// it aborted, was undecided at some point during the call, or can only commit above at.
func (g *Group) resolveIntents(ctx context.Context, f *fsm.Footprint, at hlc.Timestamp) error {
	if g.machine.LocksHeld() == 0 {
		return nil
	}
	holders := g.machine.Intents(f)
	if at != 0 {
		holders = slices.DeleteFunc(holders, func(h fsm.Holder) bool { return h.At > at })
	}
	return g.resolveHolders(ctx, holders, at)
}

// resolveHolders is resolveIntents for the given transactions.
func (g *Group) resolveHolders(ctx context.Context, holders []fsm.Holder, at hlc.Timestamp) error {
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
	var a txn.Response
	var err error
	overdue := h.Deadline <= g.host.cfg.Clock.Now()
	switch {
	case overdue:
		a, err = r.Step(ctx, &fsm.Txn{ID: h.ID, Partition: h.CoordinatorPartition, Push: &fsm.PushTxn{Abort: true}})
	case at != 0:
		a, err = r.Step(ctx, &fsm.Txn{ID: h.ID, Partition: h.CoordinatorPartition, Push: &fsm.PushTxn{Raise: at}})
	default:
		a, err = r.Decision(ctx, h.CoordinatorPartition, h.ID)
	}
	if err == nil {
		a, err = RecoverStatus(ctx, r, h.ID, h.CoordinatorPartition, overdue, at, a)
	}
	if err != nil || !a.Decided() {
		return err
	}
	if overdue {
		g.recovery.note(txn.AbortIfUndecided, &a)
	}
	if a.State != txn.Committed || at != 0 && a.At > at {
		return nil // invisible to this read; it is resolved later
	}
	if !g.isPrepared(h) {
		return nil // usually the coordinator's own Resolve has arrived already
	}
	if h.Partition == h.CoordinatorPartition {
		return g.notLeader() // another leader has confirmed it, but it is still staged here
	}
	_, err = r.Step(ctx, fsm.MessageTxn(h.ID, a.Resolve(h.Partition, h.At)))
	if err == nil && g.isPrepared(h) && !mutant.On(mutant.ResolvedElsewhere) {
		// Another leader resolved it, and its writes are not readable here yet.
		return g.notLeader()
	}
	return err
}

// isPrepared reports whether a transaction is still prepared and unresolved here.
func (g *Group) isPrepared(h *fsm.Holder) bool { return g.machine.Prepared(h.Partition, h.ID) }

// The lead is how far a new ceiling is ahead of the clock, so that one entry covers the reads of that period. A new
// leader's timestamps start above the ceiling, so it waits until its clock gets there. The lead is no longer than an
// election takes, so a failover rarely waits.
const (
	ceilingLead  = 500 * time.Millisecond // at most, round trips excluded
	maxLead      = 2 * time.Second        // round trips included; a successor may measure shorter ones
	minLead      = 100 * time.Millisecond // when the clock is already ahead
	handoverLead = 20 * time.Millisecond  // during a leadership transfer
)

// ceilingRaiser raises the ceiling, the replicated upper bound of all closed timestamps.
//
// A read at timestamp T requires that no leader, present or future, writes at or below T afterward. A log entry for
// every read would be too expensive, so closing T has a replicated part and a local part:
//
//  1. If the ceiling is below T, the leader proposes one that is ahead of both T and its clock. Concurrent readers
//     share that proposal. When a reader comes near the ceiling, the leader raises it in the background.
//  2. The leader raises its in-memory floor to T (leader.VolatileState), and assigns only timestamps above the floor.
//  3. The read waits for the entries in flight that have timestamps at or below T.
//
// Invariant: a timestamp is closed in this way only if the applied ceiling is at or above it. A new leader starts
// with its floor at or above the ceiling, so it honors the closed timestamps of its predecessors.
type ceilingRaiser struct {
	g         *Group
	handovers atomic.Int32 // leadership transfers in progress

	mu      sync.Mutex
	raising *ceilingRaise // guarded by mu; the proposal in flight, or nil
}

// ceilingRaise is one proposal to raise the ceiling, shared by all readers that wait for it.
type ceilingRaise struct {
	to   hlc.Timestamp
	done chan struct{}
	err  error // valid after done
}

func (p *ceilingRaiser) reset() {
	p.mu.Lock()
	p.raising = nil
	p.mu.Unlock()
}

// raise returns when the ceiling is at or above ts.
func (p *ceilingRaiser) raise(ctx context.Context, ts hlc.Timestamp) error {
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

// used raises the ceiling in the background if a read at ts is close to it.
func (p *ceilingRaiser) used(ts hlc.Timestamp) {
	if ts.Add(p.lead()/2) > p.g.machine.Ceiling() && ts <= p.g.host.cfg.Clock.Now() {
		p.start(ts)
	}
}

func (p *ceilingRaiser) lead() time.Duration {
	if p.handovers.Load() > 0 {
		return handoverLead
	}
	return max(p.fullLead()-p.g.host.cfg.Clock.Ahead(), minLead)
}

// fullLead allows for the round trips of an election: the pre-vote, the vote and the first entry.
func (p *ceilingRaiser) fullLead() time.Duration {
	cfg := &p.g.host.cfg
	lead := cfg.RoundTrip.Extend(min(cfg.Timing.Heartbeat, ceilingLead), 3)
	return min(max(lead, minLead), maxLead)
}

// awaitCeiling returns when the clock has reached the ceiling, including a raise in flight. It does not wait
// for a ceiling beyond the longest lead, which comes from a wrong clock.
func (p *ceilingRaiser) awaitCeiling(ctx context.Context) {
	ceiling := p.g.machine.Ceiling()
	p.mu.Lock()
	if p.raising != nil {
		ceiling = max(ceiling, p.raising.to)
	}
	p.mu.Unlock()
	wait := ceiling.Time().Sub(p.g.host.cfg.Clock.Now().Time())
	if wait <= 0 || wait > maxLead+minLead || mutant.On(mutant.CeilingAhead) {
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

// TransferLeadership transfers leadership to another member. The leader first keeps serving until its clock has
// passed the ceiling, so that the successor need not keep clients waiting.
func (g *Group) TransferLeadership(ctx context.Context, to placement.NodeID) error {
	g.ceiling.handovers.Add(1)
	defer g.ceiling.handovers.Add(-1)
	if g.IsLeader() {
		g.ceiling.awaitCeiling(ctx)
	}
	return g.replica.TransferLeadership(ctx, to)
}

// start proposes a higher ceiling, or returns the proposal that is already in flight.
func (p *ceilingRaiser) start(ts hlc.Timestamp) *ceilingRaise {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.raising != nil {
		return p.raising
	}
	r := &ceilingRaise{to: max(ts, p.g.host.cfg.Clock.Now()).Add(p.lead()), done: make(chan struct{})}
	p.raising = r
	p.g.host.spawn(func() {
		_, r.err = p.g.proposeInternal(p.g.host.ctx, fsm.Command{Ceiling: &fsm.Ceiling{To: r.to}})
		p.mu.Lock()
		if p.raising == r {
			p.raising = nil
		}
		p.mu.Unlock()
		close(r.done)
	})
	return r
}
