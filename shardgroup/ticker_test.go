package shardgroup

import (
	"testing"
	"testing/synctest"
	"time"
)

// The idle loops of a node tick together, regardless of when each became idle.
func TestIdlePulsesComeTogether(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := &Host{cfg: Config{}.withDefaults(), clock: newStopwatch()}
		first, second := (&replica{host: h}).newIdleTicker(100*time.Millisecond), (&replica{host: h}).newIdleTicker(300*time.Millisecond)
		<-first.timer.C
		first.schedule(false)
		<-second.timer.C
		second.schedule(false)
		if a, b := <-first.timer.C, <-second.timer.C; !a.Equal(b) {
			t.Errorf("the loops came round %v apart", b.Sub(a))
		}
	})
}
