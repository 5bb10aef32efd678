package route

import (
	"context"
	"math"
	"sync/atomic"
	"time"

	"github.com/impossibledb/idb/txn/hlc"
)

// Clock estimates the servers' clock. The estimate is the largest reading, advanced by this process's monotonic time.
// The network delays every reading, and the largest was delayed least.
type Clock struct {
	start time.Time
	// ahead is the servers' Unix time minus the time since start. It is in microseconds: a rounded estimate could
	// be ahead of the servers, whose clocks would follow its reads.
	ahead atomic.Int64
	last  atomic.Uint64 // the largest reading
}

func newClock() *Clock {
	k := &Clock{start: time.Now()}
	k.ahead.Store(math.MinInt64)
	return k
}

// Now returns the servers' time, or zero before the first reading.
func (k *Clock) Now() hlc.Timestamp {
	ahead := k.ahead.Load()
	if ahead == math.MinInt64 {
		return 0
	}
	estimate := hlc.FromMillis(time.UnixMicro(ahead).Add(time.Since(k.start)).UnixMilli())
	return max(estimate, hlc.Timestamp(k.last.Load()))
}

// Await returns when a timestamp in the near future has passed, or when ctx ends. A read at that time would
// advance the servers' clocks, and date the following writes in the future.
func (k *Clock) Await(ctx context.Context, ts uint64) {
	if ts == 0 {
		return
	}
	wait := hlc.Timestamp(ts + 1).Time().Sub(k.Now().Time())
	if wait <= 0 || wait > hlc.Tolerance { // the servers reject a later one
		return
	}
	timer := time.NewTimer(wait)
	defer timer.Stop()
	select {
	case <-timer.C:
	case <-ctx.Done():
	}
}

// offset is the value of ahead for a reading that has just arrived.
func (k *Clock) offset(ts hlc.Timestamp) int64 {
	return ts.Time().Add(-time.Since(k.start)).UnixMicro()
}

// Correct resets the estimate after a server has rejected it as being in the future. It came from a node whose wall
// clock is wrong.
func (k *Clock) Correct(ts hlc.Timestamp) {
	k.ahead.Store(k.offset(ts))
	k.last.Store(uint64(ts))
}

// Observe records a reading that has just arrived. It ignores zero.
func (k *Clock) Observe(ts uint64) {
	if ts == 0 {
		return
	}
	for old := k.last.Load(); ts > old && !k.last.CompareAndSwap(old, ts); {
		old = k.last.Load()
	}
	ahead := k.offset(hlc.Timestamp(ts))
	for old := k.ahead.Load(); ahead > old && !k.ahead.CompareAndSwap(old, ahead); {
		old = k.ahead.Load()
	}
}
