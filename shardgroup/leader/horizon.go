package leader

import (
	"sort"
	"time"

	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/txn/hlc"
)

// Past returns the newest of a group's moments that is at least age old. now is how long the group has run. Any
// version that was superseded, or request that was completed, by that moment is at least as old, regardless of
// timestamps. ok is false if no moment is old enough.
func Past(moments []fsm.TimeMarker, now, age time.Duration) (m fsm.TimeMarker, ok bool) {
	young := sort.Search(len(moments), func(i int) bool { return moments[i].Elapsed > now-age })
	if young == 0 {
		return m, false
	}
	return moments[young-1], true
}

// RequestIDHorizon returns the horizon below which request IDs may expire: those that were recorded by the moment
// past. have is the current horizon. ok is false if the horizon would not advance.
//
// The times in request IDs are the clients' estimates of the nodes' clocks, so some may be ahead of the group clock.
// The horizon follows them only up to now, the leader's clock. Otherwise new requests would be rejected as expired.
//
// The horizon is a whole millisecond, like the times in request IDs. So a client that has seen the group clock never
// creates an ID below it.
func RequestIDHorizon(have hlc.Timestamp, past fsm.TimeMarker, now hlc.Timestamp) (to hlc.Timestamp, ok bool) {
	to = hlc.FromMillis(past.Clock.Millis())
	if all := hlc.FromMillis(hlc.Timestamp(past.NewestRequest).Millis()); all <= now {
		to = max(to, all)
	}
	if mutant.On(mutant.HorizonAhead) {
		to = hlc.FromMillis(now.Millis())
	}
	return to, to > have
}

// NextMoment reports whether a leader should log another moment. shortest is the shortest retention of anything that
// has yet to expire. A moment is due after a sixteenth of that, which bounds the error of Past. The interval is at
// most an hour, because the time since the last moment is lost when the process exits.
func NextMoment(moments []fsm.TimeMarker, now, shortest time.Duration) bool {
	if len(moments) == 0 {
		return true
	}
	return now-moments[len(moments)-1].Elapsed >= min(shortest/16, time.Hour)
}
