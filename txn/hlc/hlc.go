// Package hlc implements the hybrid logical clock, whose timestamps approximate wall time and are ordered like
// counters. Correctness depends only on that order, never on clocks that agree. Agreement provides the time of day
// when the nodes' wall clocks differ.
//
// The idea is from Kulkarni, Demirbas et al., "Logical Physical Clocks" (2014).
package hlc

import (
	"fmt"
	"sync/atomic"
	"time"
)

// Timestamp is 48 bits of Unix milliseconds and 16 bits of counter:
//
//	63            16 15       0
//	| milliseconds | counter |
//
// Zero is no timestamp.
type Timestamp uint64

const counterBits = 16

// Max is above every timestamp that a clock issues.
const Max = Timestamp(1<<64 - 1)

// FromMillis is the first timestamp of a Unix millisecond; zero before 1970.
func FromMillis(ms int64) Timestamp { return Timestamp(max(ms, 0)) << counterBits }

// FromTime is the first timestamp of t's millisecond.
func FromTime(t time.Time) Timestamp { return FromMillis(t.UnixMilli()) }

// EndOf is the last timestamp of t's millisecond: a read "as of t" sees
// everything that was written in it. A time before 1970 counts as its first millisecond.
func EndOf(t time.Time) Timestamp { return FromTime(t) | (1<<counterBits - 1) }

// Soon returns a read timestamp for a clock that shows t. It is above most timestamps that other clocks have issued
// in this millisecond. The end of the millisecond would be above all, but the next write would then fall into the
// next millisecond, and fast transactions would drive the clocks ahead.
func (t Timestamp) Soon() Timestamp { return t + 256 }

// Millis is the timestamp's Unix time in milliseconds.
func (t Timestamp) Millis() int64 { return int64(t >> counterBits) }

// Time is the timestamp's wall time, to the millisecond, in UTC.
func (t Timestamp) Time() time.Time { return time.UnixMilli(t.Millis()).UTC() }

// Add moves the wall part by d (to the millisecond) and keeps the counter.
// It stops at zero instead of wrapping.
func (t Timestamp) Add(d time.Duration) Timestamp {
	ms := t.Millis() + d.Milliseconds()
	if ms < 0 {
		return 0
	}
	return FromMillis(ms) | t&(1<<counterBits-1)
}

// String prints the timestamp as time and counter.
func (t Timestamp) String() string {
	return fmt.Sprintf("%s+%d", t.Time().Format("2006-01-02T15:04:05.000Z"), uint16(t))
}

// Clock issues strictly increasing timestamps, however the time of day changes. It is safe for concurrent use.
//
// A clock that is slightly ahead of the time of day only increments its counter until that catches up. A clock can
// also be hours ahead, if a majority of the nodes had a wrong time. Beyond Tolerance it advances at seven eighths of
// the elapsed time. Differences between timestamps then stay roughly correct, and the time of day still catches up.
type Clock struct {
	now     func() time.Time
	elapsed func() time.Duration
	last    atomic.Uint64        // the largest timestamp issued or observed
	lead    atomic.Pointer[lead] // nil unless the clock is far ahead
}

// lead is the point from which a clock that is far ahead advances.
type lead struct {
	millis int64
	since  time.Duration // the elapsed time at millis
}

// at returns the clock's Unix milliseconds at an elapsed time.
func (l *lead) at(elapsed time.Duration) int64 {
	return l.millis + (elapsed-l.since).Milliseconds()*7/8
}

// NewClock makes a clock over now, the time of day; nil means time.Now.
func NewClock(now func() time.Time) *Clock {
	begun := time.Now()
	return NewClockOver(now, func() time.Duration { return time.Since(begun) })
}

// NewClockOver is like NewClock, with a monotonic clock that returns the elapsed time.
func NewClockOver(now func() time.Time, elapsed func() time.Duration) *Clock {
	if now == nil {
		now = time.Now
	}
	return &Clock{now: now, elapsed: elapsed}
}

// Now returns a timestamp above every one that this clock has issued or observed.
func (c *Clock) Now() Timestamp {
	for {
		last := c.last.Load()
		next := max(uint64(c.present(Timestamp(last))), last+1)
		if c.last.CompareAndSwap(last, next) {
			return Timestamp(next)
		}
	}
}

// present returns the time of day, or the time of the lead if that is later. If last is far ahead of both, it starts
// a new lead there.
func (c *Clock) present(last Timestamp) Timestamp {
	now := FromTime(c.now())
	l := c.lead.Load()
	if l != nil {
		if at := FromMillis(l.at(c.elapsed())); at > now {
			now = at
		} else {
			c.lead.CompareAndSwap(l, nil) // the time of day has caught up
		}
	}
	if last.Millis()-now.Millis() <= Tolerance.Milliseconds() {
		return now
	}
	c.lead.CompareAndSwap(l, &lead{last.Millis(), c.elapsed()})
	return FromMillis(last.Millis())
}

// Last returns the largest timestamp that was issued or observed.
func (c *Clock) Last() Timestamp { return Timestamp(c.last.Load()) }

// Ahead returns how far observed timestamps have moved the clock ahead of the time of day. Beyond twice Tolerance the
// clock advances by elapsed time, and Ahead returns how long its milliseconds will not advance.
func (c *Clock) Ahead() time.Duration {
	last := c.Last()
	if ahead := last.Time().Sub(c.now()); ahead <= 2*Tolerance {
		return max(0, ahead)
	}
	return max(0, last.Time().Sub(c.present(last).Time()))
}

// Observe moves the clock to at least t.
func (c *Clock) Observe(t Timestamp) {
	for {
		last := c.last.Load()
		if uint64(t) <= last || c.last.CompareAndSwap(last, uint64(t)) {
			return
		}
	}
}
