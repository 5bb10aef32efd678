package jobs

import (
	"testing"
	"testing/synctest"
	"time"
)

// TestThrottleFollowsLatency: jobs back off while foreground requests are slow, up to a bound, and
// recover when they are fast again or stop.
func TestThrottleFollowsLatency(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var requests, micros uint64
		throttle := &Throttle{Foreground: func() (uint64, uint64) { return requests, micros }}
		const step = 10 * time.Millisecond
		for i, window := range []struct {
			latency uint64 // in µs; 0: no requests
			extra   time.Duration
		}{
			{0, 0}, {1000, 0}, {1900, 0},
			{5000, step / 2}, {5000, step}, {5000, 2 * step}, {5000, 4 * step}, {5000, 4 * step},
			{1000, 2 * step}, {0, step}, {0, step / 2}, {1000, 0},
		} {
			time.Sleep(throttleWindow)
			if window.latency > 0 {
				requests, micros = requests+100, micros+100*window.latency
			}
			for range 2 { // a second job in the same window gets the same result
				if got := throttle.Rest(step, 1, 0); got != step+window.extra {
					t.Fatalf("window %d: rests %s, want %s", i, got, step+window.extra)
				}
			}
			want := step + window.extra
			if window.latency > 0 {
				want = max(want, 2*step)
			}
			if got := throttle.Rest(step, 1, 2); got != want {
				t.Fatalf("window %d: a job with a longer rest on a busy node rests %s, want %s", i, got, want)
			}
			if throttle.Busy() != (window.latency > 0) {
				t.Fatalf("window %d: busy is %v", i, throttle.Busy())
			}
		}
		// What is slow while no job runs is the new baseline.
		time.Sleep(time.Minute)
		requests, micros = requests+100, micros+100*9000
		if got := throttle.Rest(step, 0, 0); got != 0 {
			t.Errorf("rests %s for latency that no job has caused", got)
		}
		if got := throttle.Rest(time.Hour, 3, 0); got != maxRest {
			t.Errorf("rests %s after a long step", got)
		}
	})
}
