package shardgroup

import (
	"fmt"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	files "github.com/impossibledb/idb/fsm/vfs"
)

// watchdog stops the node when its disk stalls or fails. Raft's heartbeats continue while a leader waits for an
// fsync, so a leader that cannot make progress would otherwise keep its leadership.
type watchdog struct {
	h     *Host
	probe busy // the probe in progress
}

func newWatchdog(h *Host) *watchdog { return &watchdog{h: h, probe: busy{clock: h.clock}} }

// stopwatch is a monotonic clock.
type stopwatch struct{ begun time.Time }

func newStopwatch() *stopwatch { return &stopwatch{begun: time.Now()} }

// now returns the nanoseconds since the start. It never returns 0.
func (s *stopwatch) now() int64 { return int64(time.Since(s.begun)) + 1 }

// busy records since when an operation has been waiting for the disk.
type busy struct {
	clock *stopwatch
	since atomic.Int64 // stopwatch time; 0: idle
}

func (b *busy) begin() { b.since.Store(b.clock.now()) }
func (b *busy) end()   { b.since.Store(0) }

// probeBytes is the size of a probe's write: one page.
const probeBytes = 4096

// probeDisk periodically writes and syncs a small file. It blocks as long as the disk does; watch enforces the time
// limit.
func (w *watchdog) probeDisk() {
	path := w.h.cfg.path("probe")
	tick := time.NewTicker(w.h.cfg.ProbeInterval)
	defer tick.Stop()
	var f vfs.File
	defer func() {
		if f != nil {
			_ = f.Close() // was synced after every write
		}
	}()
	page := make([]byte, probeBytes)
	for {
		w.probe.begin()
		var err error
		if f == nil {
			f, err = w.h.cfg.FS.OpenReadWrite(path, vfs.WriteCategoryUnspecified)
		}
		if err == nil {
			page[0]++
			if _, err = f.WriteAt(page, 0); err == nil {
				err = f.Sync()
			}
		}
		w.probe.end()
		if err != nil && !w.outOfSpace(err) {
			w.h.fatal(fmt.Errorf("shardgroup: disk probe %s: %w", path, err))
			return
		}
		select {
		case <-tick.C:
		case <-w.h.stop:
			return
		}
	}
}

// outOfSpace reports whether a probe failed for lack of space or descriptors, which is not a disk failure. The space
// may have been freed since.
func (w *watchdog) outOfSpace(err error) bool {
	if files.NoSpace(err) || files.NoDescriptors(err) {
		return true
	}
	free, e := w.h.cfg.FreeSpace()
	return e == nil && free < w.h.cfg.DiskReserve
}

// watch fails the node when a disk operation exceeds StallLimit. Time during which the whole process was paused does
// not count, because every operation looks stalled after a pause.
func (w *watchdog) watch() {
	limit := w.h.cfg.StallLimit
	every := max(limit/10, time.Millisecond)
	tick := time.NewTicker(every)
	defer tick.Stop()
	seen, resumed := w.h.clock.now(), int64(0)
	for {
		select {
		case <-w.h.stop:
			return
		case <-tick.C:
		}
		now := w.h.clock.now()
		if time.Duration(now-seen) > limit/2 {
			resumed = now
		}
		seen = now
		if what, since := w.oldest(); since != 0 {
			if d := time.Duration(now - max(since, resumed)); d > limit {
				w.h.fatal(fmt.Errorf("shardgroup: the disk of %s stalls: %s has waited %v, the limit is %v (check the disk)", w.h.cfg.Dir, what, d.Round(time.Millisecond), limit))
				return
			}
		}
	}
}

// oldest returns the disk operation that has waited longest, and its start.
func (w *watchdog) oldest() (what string, since int64) {
	consider := func(name string, b *busy) {
		t := b.since.Load()
		if t != 0 && (since == 0 || t < since) {
			what, since = name, t
		}
	}
	consider("the disk probe", &w.probe)
	for _, g := range w.h.Groups() {
		consider("the log of "+g.id.String(), &g.logs.busy)
		consider("the vote of "+g.id.String(), &g.stable.busy)
	}
	if p := w.h.Placement(); p != nil {
		consider("the vote of placement", &p.stable.busy)
	}
	return what, since
}

// watchSpace checks the free space periodically, and whenever spare space is released.
func (h *Host) watchSpace() {
	tick := time.NewTicker(h.cfg.SpaceInterval)
	defer tick.Stop()
	for {
		select {
		case <-h.stop:
			return
		case <-tick.C:
			h.measureSpace()
		case <-h.cfg.Spare.Released():
			h.measureSpace()
		}
	}
}

// fewFiles is the number of free inodes below which the disk counts as full. A flush and the compactions that it
// triggers create a few dozen files.
const fewFiles = 512

// refillAgain is how long a node waits before it retries allocating its spare space. That allocation is the only way
// to detect a quota.
const refillAgain = 10 * time.Second

// refill reallocates released spare space if the disk has enough free bytes. It returns why writes must be rejected
// despite those free bytes, or "".
func (h *Host) refill(free uint64) (why string) {
	spare := h.cfg.Spare
	if spare.IsComplete() {
		return ""
	}
	if free < h.cfg.DiskReserve+spare.Missing() {
		return ""
	}
	if now := h.clock.now(); h.refilled.Load() == 0 || time.Duration(now-h.refilled.Load()) > refillAgain {
		h.refilled.Store(now)
		if err := spare.Refill(); err == nil {
			h.refilled.Store(0)
			return ""
		} else if !files.NoSpace(err) {
			h.log.Warn("no spare space is kept for a full disk", "error", err)
			return ""
		}
	}
	return "the quota of this user or of the directory is used up"
}

// measureSpace updates full and critical. Both thresholds have hysteresis, so that they do not flap.
func (h *Host) measureSpace() {
	free, err := h.cfg.FreeSpace()
	if err != nil {
		h.log.Warn("free space is not known", "error", err)
		return
	}
	below := func(was bool, limit uint64) bool {
		if was {
			limit += limit / 8
		}
		return free < limit
	}
	full := below(h.full.Load(), h.cfg.DiskReserve)
	why := "the disk is nearly full"
	if !full {
		if s, err := files.SpaceOf(h.cfg.FS, h.cfg.Dir); err == nil && s.FreeFiles < fewFiles {
			full, why = true, "the disk has hardly any inodes left"
		} else if w := h.refill(free); w != "" {
			full, why = true, w
		}
	}
	if full {
		h.fullWhy.Store(&why)
	}
	if full && !h.full.Load() {
		h.fullAt.Store(uint64(h.cfg.Clock.Now()))
	}
	critical := below(h.critical.Load(), h.cfg.DiskReserve/4)
	if h.full.Swap(full) != full {
		if full {
			h.log.Error("writes are refused", "reason", why, "free_bytes", free, "reserve_bytes", h.cfg.DiskReserve)
		} else {
			h.log.Info("disk has space again, writes are accepted", "free_bytes", free)
		}
	}
	if h.critical.Swap(critical) != critical {
		h.log.Warn("entries of other nodes", "refused", critical, "free_bytes", free)
	}
	for _, g := range h.Groups() {
		h.reportSpace(&g.replica)
	}
	if p := h.Placement(); p != nil {
		h.reportSpace(&p.replica)
	}
}

// errCritical is the error with which a follower rejects entries when its disk is almost out of space.
var errCritical = fmt.Errorf("shardgroup: %w, and this node takes no entries until space is back", ErrDiskFull)

func (h *Host) reportSpace(r *replica) {
	r.trans.SetFull(h.full.Load())
	if h.critical.Load() {
		r.trans.RejectEntries(errCritical)
	} else {
		r.trans.RejectEntries(nil)
	}
}
