package hlc

import (
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// Tolerance is the largest difference between two wall clocks that still agree. If a majority of the clocks is
// correct, timestamps are off by at most this, plus the error of exchanging readings.
const Tolerance = 5 * time.Second

// Agreement provides a node's time of day, as agreed by a majority of the cluster.
//
// Now does not read the wall clock. It adds the elapsed monotonic time to the last time on which a majority of the
// nodes agreed. So a wall clock that jumps has no effect until a majority has jumped with it.
//
// The owner periodically reads the other nodes' wall clocks and passes them to Update. An Agreement is safe for
// concurrent use.
type Agreement struct {
	wall    func() time.Time
	elapsed func() time.Duration

	base    atomic.Int64  // the agreed Unix milliseconds at elapsed time 0; 0 until there is an agreed time
	settled chan struct{} // closed when base is first set

	mu    sync.Mutex
	state Agreed // guarded by mu
}

// Agreed is the result of the last Update.
type Agreed struct {
	// Majority reports whether a majority of the nodes agreed. If not, the node continues from the last agreed time.
	Majority bool
	// Offset is how far the node's wall clock is ahead of the agreed time. It is negative if the clock is behind.
	Offset time.Duration
	// Heard is the number of clocks that were read, including this node's.
	Heard int
	// Jump is how far this Update moved the agreed time. It is 0 for a correction within Tolerance.
	Jump time.Duration
}

// Wrong reports whether the node's wall clock differs from the agreed time by more than Tolerance.
func (a Agreed) Wrong() bool { return a.Heard > 0 && a.Offset.Abs() > Tolerance }

// NewAgreement returns an Agreement without an agreed time. wall is the node's wall clock (nil means time.Now), and
// elapsed is its monotonic clock.
func NewAgreement(wall func() time.Time, elapsed func() time.Duration) *Agreement {
	if wall == nil {
		wall = time.Now
	}
	return &Agreement{wall: wall, elapsed: elapsed, settled: make(chan struct{})}
}

// Now returns the agreed time. Until there is one, it returns the start of 1970, so that a Clock continues from the
// timestamps that it has observed.
func (a *Agreement) Now() time.Time {
	base := a.base.Load()
	if base == 0 {
		return time.UnixMilli(1) // 0 is not a valid timestamp
	}
	return time.UnixMilli(base + a.elapsed().Milliseconds())
}

// Settled returns a channel that is closed once there is an agreed time.
func (a *Agreement) Settled() <-chan struct{} { return a.settled }

// Read returns the Unix milliseconds to report to another node. It reads the wall clock. If nodes reported the agreed
// time, one wrong clock would count once for every node that had adopted it.
func (a *Agreement) Read() int64 { return a.wall().UnixMilli() }

// Reading is another node's wall clock in Unix milliseconds, normalized to this node's elapsed time 0. Readings that
// were taken at different moments are therefore comparable.
type Reading int64

// NewReading converts a node's reported time to a Reading. sent and received are this node's elapsed times at the
// request and at the response. The error is at most half their difference.
func NewReading(millis int64, sent, received time.Duration) Reading {
	return Reading(millis - (sent+received).Milliseconds()/2)
}

// Update searches for a time on which a majority of the cluster agrees. nodes is the size of the cluster, including
// this node. It prefers this node's clock, and otherwise takes the first such reading.
//
// A node that has just started has no earlier agreed time. If it has readings of a majority and they disagree, it
// takes the earliest that is not before data, its largest stored timestamp. Time can be moved forward later, but
// never back.
func (a *Agreement) Update(others []Reading, nodes int, data Timestamp) Agreed {
	a.mu.Lock()
	defer a.mu.Unlock()
	own := NewReading(a.Read(), a.elapsed(), a.elapsed())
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
		least := NewReading(data.Millis()-Tolerance.Milliseconds(), a.elapsed(), a.elapsed())
		i, _ := slices.BinarySearch(all, least)
		to = all[min(i, len(all)-1)]
	}
	if to == 0 {
		a.state = Agreed{}
		return a.state
	}
	a.state = Agreed{Majority: majority, Offset: between(to, own), Heard: len(all)}
	if was := Reading(a.base.Swap(int64(to))); was == 0 {
		close(a.settled)
	} else if moved := between(was, to); moved.Abs() > Tolerance {
		a.state.Jump = moved
	}
	return a.state
}

// between returns the time from a to b, limited to 278 years so that it fits a Duration.
func between(a, b Reading) time.Duration {
	const most = 1 << 43
	return time.Duration(min(max(b-a, -most), most)) * time.Millisecond
}

// State returns the result of the last Update.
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
