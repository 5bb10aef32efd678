package shardgroup

import (
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"github.com/impossibledb/idb/fsm"
)

// elastic throttles large reads in favor of short operations (client writes and reads by ID).
//
// A large read runs in slices of a millisecond, and may sleep after each. All large reads of a node share a fraction
// of its CPUs. The share is 1 while there are no short operations or the CPUs have idle time. Otherwise it is halved
// every 100 ms, down to 1/8. It grows again when there is idle time.
//
// So a large read runs at full speed on an idle node, uses the spare CPU under light load, and still makes progress
// on a busy node.
type elastic struct {
	shortOps atomic.Uint64 // counts short operations

	mu    sync.Mutex
	share float64   // fraction of the CPUs; guarded by mu
	free  time.Time // when the share will have covered all slices so far; guarded by mu

	// The current measurement interval; guarded by mu.
	begun  time.Time
	before uint64 // shortOps at its start
	busy   bool   // the previous interval had short operations
	used   cpuUsage

	slept atomic.Int64 // nanoseconds
}

const (
	// elasticSlice is how long a large read runs without yielding. When all CPUs are busy, short operations wait that
	// long.
	elasticSlice = time.Millisecond
	// elasticSpan is the measurement interval, after which the share is adjusted.
	elasticSpan = 100 * time.Millisecond
	minShare    = 1.0 / 8
	// enoughIdle is the idle fraction of CPU time above which short operations do not queue.
	enoughIdle = 1.0 / 8
	// minSleep lets the runtime poll the network, which it does only when a processor is idle.
	minSleep = 50 * time.Microsecond
	// maxSleep bounds one sleep, so that a canceled request ends soon. The remainder carries over to the next slice.
	maxSleep = 100 * time.Millisecond
)

// throttle sleeps as long as a slice with this CPU time requires.
func (e *elastic) throttle(worked time.Duration) {
	now := time.Now()
	e.mu.Lock()
	e.measureLocked(now)
	rest := e.sleepTimeLocked(now, worked, runtime.GOMAXPROCS(0))
	e.mu.Unlock()
	if rest > 0 {
		time.Sleep(rest)
		e.slept.Add(int64(time.Since(now)))
	}
}

// hasShortOps reports whether the last interval had short operations.
func (e *elastic) hasShortOps(now time.Time) bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.measureLocked(now)
	return e.busy
}

// measureLocked adjusts the share at the end of an interval.
func (e *elastic) measureLocked(now time.Time) {
	if !e.begun.IsZero() && now.Sub(e.begun) < elasticSpan {
		return
	}
	used, short := readCPUUsage(), e.shortOps.Load()
	if e.begun.IsZero() || now.Sub(e.begun) > 10*elasticSpan { // no recent large read
		e.share, e.busy = 1, false
	} else {
		e.busy = short != e.before
		e.adjustLocked(used.idleFraction(&e.used, now.Sub(e.begun)))
	}
	e.begun, e.before, e.used = now, short, used
}

// adjustLocked adjusts the share, given the idle fraction of CPU time.
func (e *elastic) adjustLocked(left float64) {
	if e.busy && left < enoughIdle {
		e.share = max(e.share/2, minShare)
	} else {
		e.share = min(e.share*1.5, 1)
	}
}

// sleepTimeLocked charges a slice to the share and returns how long its reader must sleep.
func (e *elastic) sleepTimeLocked(now time.Time, worked time.Duration, processors int) time.Duration {
	if !e.busy {
		e.free = now
		return 0
	}
	if e.free.Before(now) {
		e.free = now
	}
	if e.share < 1 {
		e.free = e.free.Add(time.Duration(float64(worked) / (e.share * float64(processors))))
	}
	return min(max(e.free.Sub(now), minSleep), maxSleep)
}

// LargeReads returns the CPU share of large reads, and how long they have slept since the start.
func (h *Host) LargeReads() (share float64, rested time.Duration) {
	h.elastic.mu.Lock()
	defer h.elastic.mu.Unlock()
	share = h.elastic.share
	if h.elastic.begun.IsZero() {
		share = 1
	}
	return share, time.Duration(h.elastic.slept.Load())
}

// throttled adds throttling to a footprint with ranges. Point reads are too short to need it.
func (h *Host) throttled(f fsm.Footprint) fsm.Footprint {
	if len(f.Ranges) > 0 && !h.cfg.Unthrottled {
		f.Throttler = &throttledRead{of: &h.elastic}
	}
	return f
}

// throttledRead divides one read into slices.
type throttledRead struct {
	of    *elastic
	rows  uint
	begun time.Time
	had   time.Duration // threadTime at the start of the slice
}

// Throttle is called before every row. It sleeps at the end of a slice.
func (s *throttledRead) Throttle() {
	if s.rows++; s.rows%16 != 1 {
		return
	}
	passed := time.Since(s.begun)
	if passed < elasticSlice {
		return
	}
	if !s.begun.IsZero() {
		s.of.throttle(cpuTimeOf(passed, threadTime()-s.had))
	}
	s.begun, s.had = time.Now(), threadTime()
}

// cpuTimeOf estimates the CPU time of a slice from its elapsed time and the difference of two thread times. Waits for
// the disk or a CPU delay no other work and do not count. After a wait the goroutine may run on another thread, and
// the difference is then meaningless.
func cpuTimeOf(passed, thread time.Duration) time.Duration {
	// The clocks are read at different instants, so the thread time may be slightly larger.
	if thread > 0 && thread <= passed+elasticSlice {
		return min(thread, passed)
	}
	return min(passed, elasticSlice)
}
