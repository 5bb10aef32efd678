package placement

import "time"

// RoundTrip returns the longest measured round-trip time from this node to another node of the
// cluster. It must not block. A nil RoundTrip stands for zero.
type RoundTrip func() time.Duration

// Extend returns a timeout that is chosen for a local network, plus the given number of round trips.
func (f RoundTrip) Extend(timeout time.Duration, trips int) time.Duration {
	if f == nil {
		return timeout
	}
	return timeout + time.Duration(trips)*f()
}
