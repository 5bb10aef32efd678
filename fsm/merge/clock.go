package merge

import (
	"cmp"
	"maps"
	"strings"
)

// Dot identifies a write: its cluster, and its commit timestamp there. The
// timestamps of one cluster's writes to a document must increase.
type Dot struct {
	Cluster string
	Time    uint64
}

func (d Dot) compare(o Dot) int {
	return cmp.Or(cmp.Compare(d.Time, o.Time), strings.Compare(d.Cluster, o.Cluster))
}

// Clock is a version vector: the latest known write of each cluster. This package
// never modifies a Clock that it was given or has returned.
type Clock map[string]uint64

// Covers reports whether the write is known.
func (c Clock) Covers(d Dot) bool { return c[d.Cluster] >= d.Time }

// Includes reports whether every write that o covers is known.
func (c Clock) Includes(o Clock) bool {
	for cluster, time := range o {
		if c[cluster] < time {
			return false
		}
	}
	return true
}

// shares reports whether both have the same write of some cluster.
func (c Clock) shares(o Clock) bool {
	for cluster, time := range o {
		if c[cluster] == time {
			return true
		}
	}
	return false
}

// Join returns a new clock that covers what c or o covers.
func (c Clock) Join(o Clock) Clock {
	joined := make(Clock, len(c))
	maps.Copy(joined, c)
	for cluster, time := range o {
		joined[cluster] = max(joined[cluster], time)
	}
	return joined
}

// latest is the dot with the greatest timestamp.
func (c Clock) latest() Dot {
	var latest Dot
	for cluster, time := range c {
		if d := (Dot{cluster, time}); d.compare(latest) > 0 {
			latest = d
		}
	}
	return latest
}
