package router

import (
	"context"
	"testing"
	"testing/synctest"
	"time"
)

// The last attempt begins early enough for its error to reach the client before the deadline.
func TestBackoffLeavesTimeToRespond(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for timeout := 500 * time.Millisecond; timeout < time.Second; timeout += 7 * time.Millisecond {
			deadline := time.Now().Add(timeout)
			ctx, cancel := context.WithDeadline(t.Context(), deadline)
			for p := new(Backoff); p.Wait(ctx, 0); {
			}
			cancel()
			if left := time.Until(deadline); left < 100*time.Millisecond || left >= 200*time.Millisecond {
				t.Errorf("%v of %v are left", left, timeout)
			}
		}
	})
}
