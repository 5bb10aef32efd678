package leader

import (
	"testing"
	"time"

	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/txn/hlc"
)

func TestForget(t *testing.T) {
	at := func(d time.Duration) hlc.Timestamp { return hlc.FromMillis(1_700_000_000_000).Add(d) }
	for _, tc := range []struct {
		name            string
		have            hlc.Timestamp
		clock, youngest hlc.Timestamp // in the past
		now             hlc.Timestamp
		want            hlc.Timestamp // 0: nothing
	}{
		{"what is too old", at(-time.Hour), at(0), at(0), at(time.Hour), at(0)},
		{"an empty group", 0, 0, 0, at(0), 0},
		{"an idle group", at(0), at(0), at(0), at(time.Hour), 0},
		{"refusals alone", at(0), at(0), at(3 * time.Minute), at(time.Hour), at(3 * time.Minute)},
		{"a request of the future", at(-time.Hour), at(0), at(2 * time.Hour), at(time.Hour), at(0)},
		{"within the millisecond of the last write", 0, at(0) + 9, at(0), at(time.Hour), at(0)},
		{"and not above it", at(0), at(0) + 9, at(0), at(time.Hour), 0},
	} {
		got, ok := RequestIDHorizon(tc.have, fsm.TimeMarker{
			Clock: tc.clock, NewestRequest: uint64(tc.youngest),
		}, tc.now)
		if ok != (tc.want != 0) || ok && got != tc.want {
			t.Errorf("%s: %v, %v, want %v", tc.name, got, ok, tc.want)
		}
		if ok && got > max(tc.clock, tc.youngest) {
			t.Errorf("%s: the horizon %v is above everything that is to be forgotten", tc.name, got)
		}
	}
}

func TestPast(t *testing.T) {
	const s = time.Second
	moments := []fsm.TimeMarker{{Elapsed: 10 * s, Clock: 1}, {Elapsed: 20 * s, Clock: 2}, {Elapsed: 30 * s, Clock: 3}}
	for _, tc := range []struct {
		now, age time.Duration
		want     hlc.Timestamp // 0: none
	}{
		{30 * s, 21 * s, 0}, {30 * s, 20 * s, 1}, {30 * s, 10*s + 1, 1}, {30 * s, 10 * s, 2}, {39 * s, 10 * s, 2}, {40 * s, 10 * s, 3},
		{100 * s, 10 * s, 3}, {10 * s, time.Hour, 0},
	} {
		if got, ok := Past(moments, tc.now, tc.age); ok != (tc.want != 0) || got.Clock != tc.want {
			t.Errorf("%v ago at %v: moment %d, %v, want %d", tc.age, tc.now, got.Clock, ok, tc.want)
		}
	}
	for _, tc := range []struct {
		now, shortest time.Duration
		want          bool
	}{{30*s + 59*s, 16 * time.Minute, false}, {31*s + 59*s, 16 * time.Minute, true}, {31*s + time.Hour, 1000 * time.Hour, true}} {
		if got := NextMoment(moments, tc.now, tc.shortest); got != tc.want {
			t.Errorf("another moment at %v for %v: %v", tc.now, tc.shortest, got)
		}
	}
}
