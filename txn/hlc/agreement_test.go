package hlc

import (
	"testing"
	"time"
)

// world is some nodes whose wall clocks are off, in a time of the test's own.
type world struct {
	passed time.Duration
	off    []time.Duration
	nodes  []*Agreement
}

var epoch = time.UnixMilli(1_700_000_000_000)

func newWorld(off ...time.Duration) *world {
	w := &world{off: off}
	for i := range off {
		w.nodes = append(w.nodes, w.start(i))
	}
	return w
}

// start is a new process on a node: its elapsed time begins.
func (w *world) start(i int) *Agreement {
	begun := w.passed
	return NewAgreement(func() time.Time { return epoch.Add(w.passed + w.off[i]) }, func() time.Duration { return w.passed - begun })
}

// round has a node count the clocks of others.
func (w *world) round(i int, data Timestamp, of ...int) Agreed {
	var others []Reading
	for _, o := range of {
		asked := w.nodes[i].elapsed()
		others = append(others, NewReading(w.nodes[o].Read(), asked, asked))
	}
	return w.nodes[i].Update(others, len(w.nodes), data)
}

// wrong is how far a node's time of day is from the truth.
func (w *world) wrong(i int) time.Duration { return w.nodes[i].Now().Sub(epoch.Add(w.passed)) }

const year = 365 * 24 * time.Hour

func TestOneClockJumpsAlone(t *testing.T) {
	for _, by := range []time.Duration{8 * time.Hour, -8 * time.Hour, 10 * year, -10 * year} {
		w := newWorld(0, 0, 0)
		for i := range 3 {
			w.round(i, 0, (i+1)%3, (i+2)%3)
		}
		w.off[0] = by
		w.passed += time.Minute
		if got := w.wrong(0); got != 0 {
			t.Errorf("before anybody is asked the time of day has jumped by %v", got)
		}
		a := w.round(0, 0, 1, 2)
		if w.wrong(0) != 0 || !a.Majority || !a.Wrong() || a.Offset != by || a.Jump != 0 {
			t.Errorf("by %v: the time of day is off by %v, %+v", by, w.wrong(0), a)
		}
		// Without the third there is no majority: elapsed time goes on.
		w.passed += time.Hour
		if a = w.round(0, 0, 1); w.wrong(0) != 0 || a.Majority || !a.Wrong() {
			t.Errorf("by %v, alone with one: the time of day is off by %v, %+v", by, w.wrong(0), a)
		}
		if a = w.round(1, 0, 0); w.wrong(1) != 0 || a.Majority || a.Wrong() {
			t.Errorf("by %v, beside it: the time of day is off by %v, %+v", by, w.wrong(1), a)
		}
		w.off[0] = time.Second
		if a = w.round(0, 0, 1, 2); w.wrong(0) != time.Second || a.Wrong() {
			t.Errorf("set again: off by %v, %+v", w.wrong(0), a)
		}
	}
}

func TestAMajorityJumps(t *testing.T) {
	w := newWorld(0, 0, 0)
	for i := range 3 {
		w.round(i, 0, (i+1)%3, (i+2)%3)
	}
	w.off[0], w.off[1] = time.Hour, time.Hour+time.Second
	a := w.round(2, 0, 0, 1)
	if w.wrong(2) != time.Hour || !a.Wrong() || a.Offset != -time.Hour || a.Jump != time.Hour {
		t.Errorf("two of three are an hour ahead: the third is off by %v, %+v", w.wrong(2), a)
	}
	w.off[1] = 5 * time.Hour // now all differ
	w.passed += time.Minute
	if a = w.round(0, 0, 1, 2); a.Majority || a.Jump != 0 {
		t.Errorf("three clocks that differ agree: %+v", a)
	}
}

func TestFirstTime(t *testing.T) {
	data := FromTime(epoch)
	for _, tc := range []struct {
		name string
		off  []time.Duration // this node's, and those that answer
		want time.Duration
		none bool
	}{
		{name: "alone of three", off: []time.Duration{0}, none: true},
		{name: "its own is right", off: []time.Duration{0, 0, year}, want: 0},
		{name: "its own is wrong", off: []time.Duration{year, 0, time.Second}, want: 0},
		{name: "one is ahead, and nobody decides", off: []time.Duration{year, time.Second}, want: time.Second},
		{name: "one is behind the data", off: []time.Duration{-year, time.Second}, want: time.Second},
		{name: "all differ", off: []time.Duration{year, -year, time.Hour}, want: time.Hour},
		{name: "all are behind the data", off: []time.Duration{-2 * year, -year}, want: -year},
	} {
		w := newWorld(append(tc.off, make([]time.Duration, 3-len(tc.off))...)...)
		if got := w.nodes[0].Now(); !got.Equal(time.UnixMilli(1)) {
			t.Errorf("%s: a node that has heard nobody says it is %v", tc.name, got)
		}
		var of []int
		for i := range tc.off[1:] {
			of = append(of, i+1)
		}
		w.round(0, data, of...)
		settled := false
		select {
		case <-w.nodes[0].Settled():
			settled = true
		default:
		}
		if settled == tc.none || settled && w.wrong(0) != tc.want {
			t.Errorf("%s: settled %v, off by %v, want %v", tc.name, settled, w.wrong(0), tc.want)
		}
	}
}

// What a broken clock shows is larger than a Duration.
func TestClockOfAnotherAge(t *testing.T) {
	w := newWorld(0, 0, 0)
	w.nodes[0] = NewAgreement(func() time.Time { return time.Date(9000, 1, 1, 0, 0, 0, 0, time.UTC) }, func() time.Duration { return 0 })
	if a := w.round(0, 0, 1, 2); w.wrong(0) != 0 || !a.Wrong() || a.Offset < 200*year {
		t.Errorf("the time of day is off by %v, %+v", w.wrong(0), a)
	}
}

// A cluster that is by itself agrees with itself: its clock counts, and can jump.
func TestAlone(t *testing.T) {
	w := newWorld(0)
	w.round(0, 0)
	w.off[0] = time.Hour
	if a := w.round(0, 0); a.Jump != time.Hour || a.Wrong() || w.wrong(0) != time.Hour {
		t.Errorf("%+v", a)
	}
}

// Whoever promises a time ahead of the clock must know how far that is ahead already.
func TestAhead(t *testing.T) {
	for _, ahead := range []time.Duration{0, time.Second, Tolerance + time.Second, 2 * Tolerance} {
		c := NewClock(func() time.Time { return epoch })
		c.Observe(FromTime(epoch.Add(ahead)))
		c.Now()
		if got := c.Ahead().Round(time.Millisecond); got != ahead {
			t.Errorf("ahead by %v, and it says %v", ahead, got)
		}
	}
}

// A clock that is far ahead goes on by elapsed time, and the time of day catches up.
func TestClockFarAhead(t *testing.T) {
	var passed, off time.Duration
	c := NewClockOver(func() time.Time { return epoch.Add(passed + off) }, func() time.Duration { return passed })
	c.Now()
	off = 8 * time.Hour
	c.Now()
	off = 0
	last := c.Now()
	ahead := func() time.Duration { return last.Time().Sub(c.now()) }
	if got := ahead(); got != 8*time.Hour {
		t.Fatalf("ahead by %v, want 8h", got)
	}
	c.Observe(last.Add(2 * time.Second)) // not so far that it would go on from there
	if got := c.Ahead(); got != 2*time.Second {
		t.Errorf("it stands still for %v, want 2s", got)
	}
	passed += 3 * time.Second
	last = c.Now()
	for range 100 {
		passed += 16 * time.Second
		next := c.Now()
		if got := next.Time().Sub(last.Time()); got < 13*time.Second || got > 16*time.Second {
			t.Fatalf("16 s pass, and the clock goes on by %v", got)
		}
		last = next
	}
	passed += 64 * time.Hour
	if last = c.Now(); ahead() > 0 {
		t.Errorf("after 64 hours it is still ahead by %v", ahead())
	}
}
