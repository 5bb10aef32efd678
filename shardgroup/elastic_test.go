package shardgroup

import (
	"runtime"
	"testing"
	"time"

	"github.com/impossibledb/idb/fsm"
)

// The share of large reads follows what short operations leave over.
func TestElasticShare(t *testing.T) {
	e := elastic{share: 1}
	for i, step := range []struct {
		busy       bool
		left, want float64
	}{
		{false, 0, 1}, // no short operations
		{true, 0.5, 1},
		{true, 0, 0.5},
		{true, 0.1, 0.25},
		{true, 0, 0.125},
		{true, 0, minShare},
		{true, 0, minShare}, // always something
		{true, 0.2, 1.5 * minShare},
		{false, 0, 2.25 * minShare},
	} {
		e.busy = step.busy
		if e.adjustLocked(step.left); e.share != step.want {
			t.Errorf("step %d: a share of %v, want %v", i, e.share, step.want)
		}
	}
}

// All large reads together pay for their slices.
func TestElasticRest(t *testing.T) {
	now := time.Now()
	e := elastic{share: 0.25, free: now}
	if rest := e.sleepTimeLocked(now, time.Millisecond, 2); rest != 0 {
		t.Errorf("alone a read rests for %v", rest)
	}
	e.busy = true
	for i, want := range []time.Duration{2, 4, 6} { // a quarter of two processors: a ms takes two
		if rest := e.sleepTimeLocked(now, time.Millisecond, 2); rest != want*time.Millisecond {
			t.Errorf("slice %d at the same time: a rest of %v, want %d ms", i, rest, want)
		}
	}
	if rest := e.sleepTimeLocked(now.Add(time.Second), time.Millisecond, 2); rest != 2*time.Millisecond {
		t.Errorf("a second later: a rest of %v", rest)
	}
	if rest := e.sleepTimeLocked(now.Add(time.Second), time.Minute, 2); rest != maxSleep {
		t.Errorf("after a long slice: a rest of %v, want %v", rest, maxSleep)
	}
	e.share = 1
	if rest := e.sleepTimeLocked(now.Add(time.Hour), time.Millisecond, 2); rest != minSleep {
		t.Errorf("with time left over: a rest of %v, want %v", rest, minSleep)
	}
}

// A read does not pay for the time that it has waited.
func TestElasticWork(t *testing.T) {
	const ms = time.Millisecond
	for _, c := range []struct{ passed, thread, want time.Duration }{
		{ms, ms, ms},
		{30 * ms, 20 * ms, 20 * ms},                  // a large document
		{30 * ms, 30*ms + time.Microsecond, 30 * ms}, // one that was read without a wait
		{30 * ms, ms / 2, ms / 2},
		{30 * ms, time.Hour, elasticSlice}, // another thread
		{30 * ms, -time.Hour, elasticSlice},
		{30 * ms, 0, elasticSlice}, // the system does not tell
	} {
		if got := cpuTimeOf(c.passed, c.thread); got != c.want {
			t.Errorf("%v passed, the thread had %v: %v to pay for, want %v", c.passed, c.thread, got, c.want)
		}
	}
	before := threadTime()
	for end := time.Now().Add(20 * ms); time.Now().Before(end); {
	}
	if runtime.GOOS == "linux" && threadTime() == before {
		t.Error("the thread's time stands still")
	}
}

// A read of a range pays once a millisecond, one of single documents never.
func TestElasticSlices(t *testing.T) {
	h := &Host{}
	if f := h.throttled(fsm.Footprint{Documents: make([]fsm.ReadKey, 1)}); f.Throttler != nil {
		t.Error("a read of a document is paced")
	}
	s := h.throttled(fsm.Footprint{Ranges: make([]fsm.Range, 1)}).Throttler.(*throttledRead)
	s.Throttle()
	if !h.elastic.begun.IsZero() {
		t.Error("the first row was paid for")
	}
	s.begun = s.begun.Add(-elasticSlice)
	for range 16 {
		s.Throttle()
	}
	if h.elastic.begun.IsZero() {
		t.Error("a slice was not paid for")
	}
	if share, rested := h.LargeReads(); share != 1 || rested != 0 {
		t.Errorf("alone on a node: a share of %v, rests of %v", share, rested)
	}
}
