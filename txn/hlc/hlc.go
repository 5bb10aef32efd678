// Package hlc holds the hybrid logical clock: timestamps that read as wall
// time and order as counters. Nothing in ImpossibleDB depends on two clocks
// agreeing; a timestamp is an order first and a time of day second. Agreement
// says which time of day that is when the nodes' wall clocks differ.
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

// Max is above every timestamp that a clock gives out.
const Max = Timestamp(1<<64 - 1)

// FromMillis is the first timestamp of a Unix millisecond; zero before 1970.
func FromMillis(ms int64) Timestamp { return Timestamp(max(ms, 0)) << counterBits }

// FromTime is the first timestamp of t's millisecond.
func FromTime(t time.Time) Timestamp { return FromMillis(t.UnixMilli()) }

// EndOf is the last timestamp of t's millisecond: a read "as of t" sees
// everything that was written in it.
func EndOf(t time.Time) Timestamp { return FromMillis(t.UnixMilli()+1) - 1 }

// Soon is a read timestamp for a clock that shows t. It is above most timestamps that other clocks have given out
// in this millisecond. The end of the millisecond would be above all, but the next write would then be in the next
// one, and fast transactions would drive the clocks ahead.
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

// Clock gives out timestamps that never repeat and never go back, whatever the
// time of day does. It is safe for concurrent use.
//
// A clock that is ahead of the time of day stands still until that has caught up.
// It can be ahead by hours: a majority of the nodes had a wrong time, and no
// timestamp is taken back. Past Tolerance it goes on from there by elapsed time, an
// eighth slower: spans between timestamps stay about true, and the time of day
// catches up.
type Clock struct {
	now     func() time.Time
	elapsed func() time.Duration
	last    atomic.Uint64        // largest timestamp given out or observed
	lead    atomic.Pointer[lead] // nil: it was never far ahead
}

// lead is where a clock that is far ahead goes on from.
type lead struct {
	millis int64
	since  time.Duration // of the clock's elapsed time
}

// at is the lead's time when so much has elapsed.
func (l *lead) at(elapsed time.Duration) int64 {
	return l.millis + (elapsed-l.since).Milliseconds()*7/8
}

// NewClock makes a clock over now, the time of day; nil means time.Now.
func NewClock(now func() time.Time) *Clock {
	begun := time.Now()
	return NewClockOver(now, func() time.Duration { return time.Since(begun) })
}

// NewClockOver is NewClock with the process's elapsed time, which goes evenly
// and never back.
func NewClockOver(now func() time.Time, elapsed func() time.Duration) *Clock {
	if now == nil {
		now = time.Now
	}
	return &Clock{now: now, elapsed: elapsed}
}

// Now is a timestamp above every one this clock gave out or observed.
func (c *Clock) Now() Timestamp {
	for {
		last := c.last.Load()
		next := max(uint64(c.present(Timestamp(last))), last+1)
		if c.last.CompareAndSwap(last, next) {
			return Timestamp(next)
		}
	}
}

// present is the time of day, or what a clock that was far ahead has come to. If
// last is far ahead of both, it goes on from there.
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

// Last is the largest timestamp that was given out or observed.
func (c *Clock) Last() Timestamp { return Timestamp(c.last.Load()) }

// Ahead is how far the clock is ahead of the time of day, because it has observed such
// timestamps. If that is more than twice Tolerance, the clock goes on by elapsed time, and Ahead
// is for how long it stands still.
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
