package shardgroup

import (
	"math"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// trimTick is how often the log's size is checked.
	trimTick = 200 * time.Millisecond
	// minLogBudget is the log's budget even if the state is tiny. A smaller one would cause too many flushes.
	minLogBudget = 64 << 20
	// resendBytes bounds the suffix of a group's log that is always kept. A leader may resend those entries, and the
	// follower then looks them up in its own log.
	resendBytes = 2 << 20
	// followerBudgetFactor is by what factor the log may exceed its budget for lagging followers. It is bounded
	// because each segment needs a file descriptor.
	followerBudgetFactor = 8
)

// trim keeps the node's log within its budget.
//
// All groups share the log, and segments are freed oldest first. So one quiet group's old entries can retain disk
// space, and limits on each group's entry count would not bound it. Raft's own truncation is therefore disabled.
// Every trimTick, if a group is due for a snapshot or the log is over budget, trimOnce does this:
//
//  1. It takes snapshots, with one shared flush, of the groups that are at least halfway to their next one. Over
//     budget, it includes groups with unflushed entries in the older half of the budget.
//  2. It truncates every group to the entries in the newest 15/16 of the budget.
//
// Invariants: a group is never truncated past its snapshot marker, and keeps the entries that raft may resend. It
// also keeps the entries that responsive followers need next, unless the log exceeds followerLogBudget.
//
// See DESIGN.md, "How much log".
func (h *Host) trim() {
	tick := time.NewTicker(trimTick)
	defer tick.Stop()
	for {
		select {
		case <-h.stop:
			return
		case <-tick.C:
			h.trimOnce()
		}
	}
}

func (h *Host) trimOnce() {
	h.trimming <- struct{}{}
	defer func() { <-h.trimming }()
	groups := h.Groups()
	budget, used := h.logBudget(), h.logs.Used()
	overBudget, due := used > budget, false
	for _, g := range groups {
		due = due || g.snapshotDue(1)
	}
	if !due && !overBudget {
		return
	}
	var toFlush []*Group
	for _, g := range groups {
		// One flush serves all groups, so include those that are halfway due. Also include those whose old entries
		// must be flushed before they can be truncated.
		if g.snapshotDue(2) || overBudget && g.pins(budget/2) {
			toFlush = append(toFlush, g)
		}
	}
	h.takeSnapshots(toFlush)
	tooMuch := used > 2*budget && used > h.followerLogBudget(budget)
	for _, g := range groups {
		// Truncate in small steps. Segments that become free one by one are reused, while many at once are deleted
		// and must be created again.
		g.truncate(budget-budget/16, tooMuch)
	}
}

// logBudget returns how much disk the log may use now. If a follower lags by more than the size of the state, a
// snapshot is faster.
func (h *Host) logBudget() int64 {
	least := min(minLogBudget, h.cfg.LogBytes)
	if h.full.Load() {
		return least
	}
	if h.logs.Used() <= least {
		return h.cfg.LogBytes // the log is too small for the state's size to matter
	}
	m, err := h.state.Metrics()
	if err != nil {
		return h.cfg.LogBytes // the engine is closing
	}
	return min(h.cfg.LogBytes, max(least, 2*int64(m.DiskBytes)))
}

// followerLogBudget returns how much disk the log may use while followers receive a snapshot or catch up. Truncating
// entries that they need forces another snapshot, and under the same load that repeats indefinitely. So the log may
// grow to the size of the state, if as much disk stays free.
func (h *Host) followerLogBudget(budget int64) int64 {
	least := 2 * budget
	m, err := h.state.Metrics()
	if err != nil || h.full.Load() {
		return least
	}
	free, err := h.cfg.FreeSpace()
	if err != nil {
		return least
	}
	return max(least, min(followerBudgetFactor*budget, int64(m.DiskBytes), int64(min(free, math.MaxInt64))))
}

// snapshotDue reports whether the log has reached 1/part of a snapshot threshold.
func (g *Group) snapshotDue(part int64) bool {
	cfg := &g.host.cfg
	bytes, entries := g.logs.bytes.Load(), g.apply.entriesIn.Load()
	return g.maySnapshot() && (bytes >= cfg.SnapshotBytes/part || entries >= cfg.SnapshotEntries/uint64(part))
}

// pins reports whether the group has unflushed entries outside the newest bytes of the log.
func (g *Group) pins(bytes int64) bool {
	return g.maySnapshot() && g.logs.log.Recent(uint32(g.id), bytes) > g.snaps.marker().index+1
}

func (g *Group) maySnapshot() bool {
	return g.apply.entriesIn.Load() > 0 && g.halted.Load() == nil && !g.host.dead.Load()
}

// sharedFlush is one flush for the snapshots of several groups.
type sharedFlush struct {
	missing atomic.Int32  // groups that have not recorded their applied index yet
	taken   chan struct{} // closed when missing reaches 0
	done    chan struct{} // closed when the flush has ended and err is set
	err     error
}

// arrive reports that a group has recorded its applied index, or never will.
func (f *sharedFlush) arrive() {
	if f.missing.Add(-1) == 0 {
		close(f.taken)
	}
}

// takeSnapshots takes a snapshot of each group. All groups record their applied index first, so that one flush covers
// them.
func (h *Host) takeSnapshots(groups []*Group) {
	if len(groups) == 0 {
		return
	}
	f := &sharedFlush{taken: make(chan struct{}), done: make(chan struct{})}
	f.missing.Store(int32(len(groups)))
	var wg sync.WaitGroup
	for _, g := range groups {
		g.shared.Store(f)
		wg.Go(func() {
			err := g.raft.Snapshot().Error()
			if g.shared.CompareAndSwap(f, nil) { // raft did not call Persist
				f.arrive()
			}
			if err != nil && g.check() == nil {
				g.log.Warn("snapshot was not taken", "error", err)
			}
		})
	}
	<-f.taken
	f.err = h.state.Flush()
	close(f.done)
	wg.Wait()
}

// keepAll disables raft's truncation after a snapshot. Raft counts one group's entries, but disk usage depends on
// which segments hold the entries of all groups.
const keepAll = math.MaxUint64

// truncate removes flushed entries. It keeps the last TrailingEntries for followers, as far as they are within the
// newest bytes of the log. Unless tooMuch is set, it also keeps the entries that a follower needs next.
func (g *Group) truncate(bytes int64, tooMuch bool) {
	last, _ := g.logs.LastIndex()
	if last == 0 || g.halted.Load() != nil || g.host.dead.Load() {
		return
	}
	id := uint32(g.id)
	keep := g.logs.log.Recent(id, bytes)
	resend := max(g.logs.log.SuffixWithin(id, resendBytes), last-min(last, maxAppendEntries)+1)
	keep = max(min(keep, resend), last-min(last, g.host.cfg.TrailingEntries)+1)
	if next := g.neededByFollowers(); next != 0 && !tooMuch {
		keep = min(keep, next)
	}
	g.logs.trim(min(keep-1, g.snaps.marker().index))
}

// neededByFollowers returns the lowest index that a follower needs, or 0 if there is none. It considers followers
// that receive a snapshot and responsive ones that lag. It ignores unreachable followers.
func (g *Group) neededByFollowers() uint64 {
	next := g.snaps.pinned()
	first, _ := g.logs.FirstIndex()
	for _, s := range g.servers() {
		p := g.trans.Progress(s.ID)
		if s.ID == g.self || !g.isResponsive(&p) || p.LastIndex < first {
			continue // the log is not retained for this member
		}
		if next == 0 || p.LastIndex < next {
			next = p.LastIndex
		}
	}
	return next
}
