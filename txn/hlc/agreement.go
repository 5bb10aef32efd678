package hlc

import (
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// Tolerance is how far two wall clocks may differ and still show the same time.
// Timestamps of a cluster with a majority of right clocks are off by no more,
// and by what the exchange of readings adds.
const Tolerance = 5 * time.Second

// Agreement is a node's time of day. It does not read the wall clock when it is
// asked: it counts elapsed time from the last moment at which a majority of the
// cluster's nodes showed the same time. So a wall clock that jumps changes
// nothing until a majority has jumped with it.
//
// Whoever owns it reads the other nodes' wall clocks now and then, and calls
// Count with them. It is safe for concurrent use.
type Agreement struct {
	wall    func() time.Time
	elapsed func() time.Duration

	base    atomic.Int64  // Unix milliseconds of the agreed time when nothing had elapsed; 0: there is none yet
	settled chan struct{} // closed when there is

	mu    sync.Mutex
	state Agreed // guarded by mu
}

// Agreed is what the last Count has found.
type Agreed struct {
	// Majority says that a majority of the nodes showed the same time. If not,
	// the node counts elapsed time from the last that did.
	Majority bool
	// Off is how far the node's own wall clock is ahead of its time of day.
	// Behind is less than zero.
	Off time.Duration
	// Heard is how many nodes have shown their clocks, this one included.
	Heard int
	// Moved is how far the time of day has just jumped, because that of a
	// majority has. Corrections within Tolerance are none.
	Moved time.Duration
}

// Wrong says that the node's own wall clock does not count: it is further from
// the time of day than clocks may differ.
func (a Agreed) Wrong() bool { return a.Heard > 0 && a.Off.Abs() > Tolerance }

// NewAgreement makes an agreement that knows no time yet. Now is the time of day
// by the node's wall clock (nil: time.Now), elapsed its monotonic clock.
func NewAgreement(wall func() time.Time, elapsed func() time.Duration) *Agreement {
	if wall == nil {
		wall = time.Now
	}
	return &Agreement{wall: wall, elapsed: elapsed, settled: make(chan struct{})}
}

// Now is the time of day. Before there is any it is 1970: a Clock goes on from
// the timestamps that it has observed then.
func (a *Agreement) Now() time.Time {
	base := a.base.Load()
	if base == 0 {
		return time.UnixMilli(1) // a timestamp of 0 is none
	}
	return time.UnixMilli(base + a.elapsed().Milliseconds())
}

// Settled is closed when the node has a time of day.
func (a *Agreement) Settled() <-chan struct{} { return a.settled }

// Read is what another node is shown, in Unix milliseconds: the wall clock, not
// the time of day, or one wrong clock would count as often as nodes believe it.
func (a *Agreement) Read() int64 { return a.wall().UnixMilli() }

// Reading is another node's wall clock, as the Unix milliseconds that it showed
// when nothing had elapsed here: what is read at different moments can be compared.
type Reading int64

// Take makes a reading of what a node has answered. Asked and answered are this
// node's elapsed time when the question left and when the answer came; half of
// what lies between is the error.
func Take(millis int64, asked, answered time.Duration) Reading {
	return Reading(millis - (asked+answered).Milliseconds()/2)
}

// Count looks for a time that a majority of so many nodes shows, this one
// included. Its own is taken if it is one; else the first of the others' that is.
//
// A node that has just started has no moment to count from. If a majority has
// shown its clocks and they do not agree, it takes the earliest that is not
// before data, its largest timestamp: time can be moved forward later, never
// back.
func (a *Agreement) Count(others []Reading, nodes int, data Timestamp) Agreed {
	a.mu.Lock()
	defer a.mu.Unlock()
	own := Take(a.Read(), a.elapsed(), a.elapsed())
	all := append([]Reading{own}, others...)
	to := Reading(a.base.Load())
	majority := false
	for _, r := range all {
		same := 0
		for _, o := range all {
			if max(r, o)-min(r, o) <= Reading(Tolerance.Milliseconds()) {
				same++
			}
		}
		if majority = same > nodes/2 || clockBelieved; majority {
			to = r
			break
		}
	}
	if to == 0 && len(all) > nodes/2 {
		slices.Sort(all)
		least := Take(data.Millis()-Tolerance.Milliseconds(), a.elapsed(), a.elapsed())
		i, _ := slices.BinarySearch(all, least)
		to = all[min(i, len(all)-1)]
	}
	if to == 0 {
		a.state = Agreed{}
		return a.state
	}
	a.state = Agreed{Majority: majority, Off: between(to, own), Heard: len(all)}
	if was := Reading(a.base.Swap(int64(to))); was == 0 {
		close(a.settled)
	} else if moved := between(was, to); moved.Abs() > Tolerance {
		a.state.Moved = moved
	}
	return a.state
}

// between is the time from a to b: 278 years at most, for a Duration holds no more.
func between(a, b Reading) time.Duration {
	const most = 1 << 43
	return time.Duration(min(max(b-a, -most), most)) * time.Millisecond
}

// State is what the last Count has found.
func (a *Agreement) State() Agreed {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.state
}

// NowAndState returns the time of day together with the state that it comes from.
func (a *Agreement) NowAndState() (time.Time, Agreed) {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.Now(), a.state
}
