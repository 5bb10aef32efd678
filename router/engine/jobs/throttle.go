package jobs

import (
	"sync"
	"time"
)

const (
	// throttleWindow is the shortest period over which foreground latency is averaged.
	throttleWindow = 100 * time.Millisecond
	// slowdown is the factor by which latency may exceed its baseline before jobs back off.
	slowdown = 2
	// minPressure and maxPressure bound the extra rest, as a multiple of a step's duration.
	minPressure, maxPressure = 0.5, 4
	// busyRate is how many requests a second make a node busy. The polls of a job's progress do not.
	busyRate = 20
	// maxRest bounds one rest: a long step has mostly waited.
	maxRest = time.Second
)

// Throttle makes the jobs of a node back off while its clients' requests are slower than usual. It samples
// only when a job calls it, so it needs no timer.
//
// The extra rest doubles in each window whose mean latency is too high, and halves in every other window.
// It is bounded, so a job always finishes.
type Throttle struct {
	// Foreground returns the number of requests served so far, and the sum of their durations.
	Foreground func() (requests, micros uint64)

	mu               sync.Mutex // guards what follows
	sampled          time.Time
	requests, micros uint64
	baseline         float64 // mean latency in µs
	pressure         float64
	busy             bool
}

// Rest returns the pause after a step, which is a multiple of its duration: at least idle, and at least busy while
// the node serves clients.
func (t *Throttle) Rest(step time.Duration, idle, busy float64) time.Duration {
	multiple := idle
	if t != nil {
		multiple += t.sample()
	}
	if t.Busy() {
		multiple = max(multiple, busy)
	}
	return min(time.Duration(multiple*float64(step)), maxRest)
}

// Busy reports whether the node served clients in the last window that Rest has sampled. A request may wait
// for a whole step, which no rest changes, so a job then takes short ones.
func (t *Throttle) Busy() bool {
	if t == nil {
		return false
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.busy
}

func (t *Throttle) sample() (pressure float64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	window := time.Since(t.sampled)
	if window < throttleWindow {
		return t.pressure
	}
	requests, micros := t.Foreground()
	slow := false
	if requests > t.requests {
		mean := float64(micros-t.micros) / float64(requests-t.requests)
		switch {
		case t.baseline == 0 || window > 5*maxRest: // no job has competed for most of the window
			t.baseline = mean
		case mean < t.baseline:
			t.baseline += (mean - t.baseline) / 4
		default: // slowly, for a workload that has become heavier by itself
			t.baseline += (mean - t.baseline) / 1024
		}
		slow = mean > slowdown*t.baseline
	}
	t.busy = requests-t.requests > 2 && float64(requests-t.requests) > busyRate*window.Seconds()
	t.sampled, t.requests, t.micros = time.Now(), requests, micros
	if slow {
		t.pressure = min(max(2*t.pressure, minPressure), maxPressure)
	} else if t.pressure /= 2; t.pressure < minPressure {
		t.pressure = 0
	}
	return t.pressure
}
