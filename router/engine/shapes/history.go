package shapes

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/impossibledb/idb/client/api"
)

const (
	// MaxShapes bounds the shapes of a node. Each takes about 2 KB.
	MaxShapes = 1000
	// MaxEncodedBytes bounds an encoded history.
	MaxEncodedBytes = 32 << 20

	version = 1

	// A rate is that of the last rateCalls calls or more, over at least ratePeriod. So it follows a frequent
	// shape within a minute, and still knows a rare one.
	rateCalls  = 100
	ratePeriod = 30 * time.Second
	// idleCalls is the most calls that a rate may predict for the time since the last one.
	idleCalls = 5
	// costCalls is how many calls the mean cost follows.
	costCalls = 32
	// maxPlans bounds the combinations of indexes that a shape remembers.
	maxPlans = 16
)

// History is what one node remembers.
type History struct {
	Version int
	Since   uint64    // the timestamp of its first query
	Forgot  time.Time // it lacks shapes that were last used until then
	Shapes  []Entry   // most recently used first
	Uses    Uses      `json:",omitzero"` // if it is the history of one collection
}

// Uses counts a collection's queries by their plans, since the node's start.
type Uses struct {
	ByID, Scans uint64
	Indexes     map[uint32]uint64 // by number
}

// Add adds other counters.
func (u *Uses) Add(other *Uses) {
	if u.ByID, u.Scans = u.ByID+other.ByID, u.Scans+other.Scans; u.Indexes == nil {
		u.Indexes = map[uint32]uint64{}
	}
	for index, n := range other.Indexes {
		u.Indexes[index] += n
	}
}

// Entry is the statistics of queries that differ only in their values.
type Entry struct {
	api.QueryShape
	Usage      Usage
	Replayable bool `json:",omitempty"` // the node has samples in memory
}

// Usage is what the index advisor needs to know of a shape.
type Usage struct {
	Collection uint32
	Patterns   []Pattern // replaced, never modified

	Recent   float64 // calls from From to To
	From, To time.Time

	// Micros and Rows are the means of the last Observed calls, which could all use the indexes IndexSet.
	IndexSet     uint64
	Observed     int
	Micros, Rows float64

	Plans map[string]time.Time // when a plan was last used, by the names of its indexes
}

// Call is one execution of a query.
type Call struct {
	Time       time.Time
	Collection uint32
	Indexes    []uint32 // that it could use
	Plans      []string // the index names of each plan that it used, joined by ", "
	Micros     uint64   // by the planner's model
	Rows       uint64   // that a perfect index would have yielded
}

// IndexSet is a hash of index numbers.
func IndexSet(indexes []uint32) (hash uint64) {
	for _, n := range indexes {
		hash = hash*1099511628211 + uint64(n) + 1
	}
	return hash
}

// Record adds a call.
func (u *Usage) Record(c *Call) {
	if u.Collection != c.Collection { // the shape is new, or the name belongs to another collection now
		*u = Usage{Collection: c.Collection, From: c.Time}
	}
	u.Recent, u.To = u.Recent+1, c.Time
	if period := u.To.Sub(u.From); u.Recent > 2*rateCalls && period > 2*ratePeriod {
		u.Recent, u.From = u.Recent/2, u.From.Add(period/2)
	}
	if set := IndexSet(c.Indexes); set != u.IndexSet {
		u.IndexSet, u.Observed = set, 0
	}
	u.Observed = min(u.Observed+1, costCalls)
	u.Micros += (float64(c.Micros) - u.Micros) / float64(u.Observed)
	u.Rows += (float64(c.Rows) - u.Rows) / float64(u.Observed)
	for _, names := range c.Plans {
		if u.Plans == nil {
			u.Plans = map[string]time.Time{}
		}
		u.Plans[names] = c.Time
	}
	if len(u.Plans) > maxPlans {
		oldest := slices.MinFunc(slices.Collect(maps.Keys(u.Plans)), func(a, b string) int { return u.Plans[a].Compare(u.Plans[b]) })
		delete(u.Plans, oldest)
	}
}

// Rate returns the calls per second.
func (u *Usage) Rate(now time.Time) float64 {
	rate := u.Recent / max(now.Sub(u.From), ratePeriod).Seconds()
	if idle := now.Sub(u.To); idle > 0 {
		return min(rate, idleCalls/idle.Seconds())
	}
	return rate
}

// LastUse returns when the shape last used an index, or the zero time.
func (u *Usage) LastUse(index string) (last time.Time) {
	for names, at := range u.Plans {
		if Names(names, index) && at.After(last) {
			last = at
		}
	}
	return last
}

// Names reports whether the joined index names of a plan include one.
func Names(joined, index string) bool { return strings.Contains(", "+joined+", ", ", "+index+", ") }

// Encode returns the history as JSON, for a file or another node.
func (h *History) Encode() ([]byte, error) {
	h.Version = version
	return json.Marshal(h)
}

// Decode is the inverse of Encode.
func Decode(data []byte) (*History, error) {
	h := new(History)
	switch err := json.Unmarshal(data, h); {
	case h.Version > version:
		return nil, fmt.Errorf("the query history has the newer version %d", h.Version)
	case err != nil:
		return nil, fmt.Errorf("the query history is damaged: %w", err)
	case h.Version < 1 || len(h.Shapes) > MaxShapes:
		return nil, fmt.Errorf("the query history is damaged: version %d, %d shapes", h.Version, len(h.Shapes))
	}
	return h, nil
}
