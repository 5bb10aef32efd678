package shardgroup

import (
	"context"
	"sync"

	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/txn/hlc"
)

// Resolved is a resolved timestamp. A replica that has applied the log entry Index has every write that was or will
// be committed at or below Time.
type Resolved struct {
	Time  hlc.Timestamp
	Index uint64
}

// ResolvedNow returns the latest resolved timestamp. It works only on the leader.
func (g *Group) ResolvedNow(ctx context.Context) (Resolved, error) {
	r := Resolved{Time: g.host.cfg.Clock.Now()}
	if err := g.readAt(ctx, r.Time, nil); err != nil {
		return Resolved{}, err
	}
	// A prepared transaction commits at its own timestamp or above it.
	for _, h := range g.machine.Holders() {
		if h.At <= r.Time && !mutant.On(mutant.PreparedResolved) {
			r.Time = h.At - 1
		}
	}
	// The outcome of every transaction that is no longer prepared is in an entry at or below this index.
	r.Index = g.raft.CommitIndex()
	return r, nil
}

// resolvedTracker holds the resolved timestamps that this replica has received from the leader.
type resolvedTracker struct {
	mu      sync.Mutex
	known   Resolved // its index is applied here; guarded by mu
	pending Resolved // its index may not be applied yet; guarded by mu
}

// Resolved returns the highest timestamp that LocalSnapshot can serve.
func (g *Group) Resolved() hlc.Timestamp {
	r := &g.resolved
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.pending.Time > r.known.Time && (g.applied.load() >= r.pending.Index || mutant.On(mutant.ResolvedAhead)) {
		r.known = r.pending
	}
	return r.known.Time
}

// NoteResolved records a resolved timestamp from the leader.
func (g *Group) NoteResolved(said Resolved) {
	g.Resolved()
	r := &g.resolved
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.pending.Time <= r.known.Time { // otherwise a lagging replica would never reach the pending index
		r.pending = said
	}
}

// LocalSnapshot reads this replica at a timestamp without contacting the leader. It returns false if the replica may
// lack a write at or below that timestamp.
func (g *Group) LocalSnapshot(at hlc.Timestamp, f fsm.Footprint) (fsm.Snapshot, bool) {
	if at == 0 || at > g.Resolved() || g.check() != nil {
		return nil, false
	}
	applied := g.machine.Applied()
	// A partition that arrived after the leader computed the timestamp may have brought older prepared transactions.
	if !g.machine.IsResolved(at, &f) && !mutant.On(mutant.ComesResolved) {
		return nil, false
	}
	return g.machine.ReadResolved(applied, at, g.host.throttled(f)), true
}
