package shardgroup

import (
	"sync/atomic"
	"time"

	"github.com/impossibledb/idb/shardgroup/seglog"
	"github.com/impossibledb/idb/txn"
)

// Queued returns the commands and bytes that wait to be proposed.
func (g *Group) Queued() (commands, bytes int) { return g.writer.queued() }

// LogMetrics returns the metrics of the log that all groups share.
func (h *Host) LogMetrics() seglog.Metrics { return h.logs.Metrics() }

// TxnStats holds a replica's transaction gauges, and its counters since it started. The counters advance only while
// it leads.
type TxnStats struct {
	Prepared int           // transactions that are prepared now
	Oldest   time.Duration // how long the oldest of them has been prepared

	Waiting  int           // commands that wait for locks now
	Waits    uint64        // waits that have ended
	WaitTime time.Duration // their total duration
	Yielded  uint64        // commands that yielded to an older transaction

	PessimisticLocks int    // pessimistic locks held now
	Locked           uint64 // pessimistic locks acquired

	// Recovery of abandoned transactions.
	Recoveries uint64 // recoveries started
	Aborted    uint64 // transactions that recovery aborted
	Resolved   uint64 // Resolve commands that were acknowledged
}

// recoveryCounts holds the recovery counters of TxnStats.
type recoveryCounts struct{ started, aborted, resolved atomic.Uint64 }

// note counts the result of one recovery message.
func (c *recoveryCounts) note(s txn.Step, a *txn.Response) {
	switch {
	case (s == txn.AbortIfUndecided || s == txn.Reject) && a.State == txn.Aborted && !a.Duplicate:
		c.aborted.Add(1)
	case s == txn.Resolve:
		c.resolved.Add(1)
	}
}

// TxnStats returns the group's transaction statistics.
func (g *Group) TxnStats() TxnStats {
	s := TxnStats{
		Yielded: g.locks.yielded.Load(), Waits: g.locks.waited[0].Load(),
		WaitTime: time.Duration(g.locks.waited[1].Load()) * time.Microsecond,
		Locked:   g.locks.acquired.Load(), PessimisticLocks: int(g.locks.count.Load()),
		Recoveries: g.recovery.started.Load(), Aborted: g.recovery.aborted.Load(), Resolved: g.recovery.resolved.Load(),
	}
	g.locks.mu.Lock()
	s.Waiting = len(g.locks.waiting)
	g.locks.mu.Unlock()
	now := g.host.cfg.Clock.Now().Time()
	for _, h := range g.machine.Holders() {
		s.Prepared++
		s.Oldest = max(s.Oldest, now.Sub(h.At.Time()))
	}
	return s
}
