package balance

import (
	"slices"
	"time"

	"github.com/impossibledb/idb/placement"
)

// Meter computes rates from the nodes' cumulative counters. It keeps the sums of the last window:
//
//	sum of all nodes' counters   Add … Add … Add … Add
//	                             └───── window ──────┘  the difference is the load
type Meter struct {
	window    time.Duration
	nodes     map[placement.NodeID]*Report // the last report of each node
	sum       sample
	past      []sample // oldest first; the first is the start of the window
	sizes     []size   // by partition
	locations []string
	from      [][]uint64 // cumulative requests, by location and partition
}

type sample struct {
	at            time.Time
	reads, writes []uint64 // by partition
}

type size struct {
	documents, bytes uint64
	led              bool // a leader has reported it in the last round
}

// NewMeter returns a Meter for a cluster with that many partitions.
func NewMeter(partitions int, window time.Duration) *Meter {
	return &Meter{
		window: window, nodes: map[placement.NodeID]*Report{},
		sum: sample{reads: make([]uint64, partitions), writes: make([]uint64, partitions)}, sizes: make([]size, partitions),
	}
}

// Add adds one round of reports. A node's first report is only a baseline, because its counts may be from before the
// window.
func (m *Meter) Add(now time.Time, reports []*Report) {
	for i := range m.sizes {
		m.sizes[i].led = false
	}
	for _, r := range reports {
		locations := make([]int, len(r.Locations))
		for i, p := range r.Locations {
			locations[i] = m.locationIndex(p)
		}
		last, known := m.nodes[r.Node]
		restarted := known && last.Start != r.Start
		at := 0 // in last.Partitions
		for i := range r.Partitions {
			s := &r.Partitions[i]
			p := int(s.Partition)
			if p >= len(m.sizes) {
				continue
			}
			if s.Led {
				m.sizes[p] = size{s.Documents, s.Bytes, true}
			}
			if !known {
				continue
			}
			before := PartitionStats{}
			for !restarted && at < len(last.Partitions) && last.Partitions[at].Partition <= s.Partition {
				if last.Partitions[at].Partition == s.Partition {
					before = last.Partitions[at]
				}
				at++
			}
			m.sum.reads[p] += saturatingSub(s.Reads, before.Reads)
			m.sum.writes[p] += saturatingSub(s.Writes, before.Writes)
			for i, to := range locations {
				if i >= len(s.From) || to < 0 {
					continue
				}
				was := uint64(0)
				if j := slices.Index(last.Locations, r.Locations[i]); !restarted && j >= 0 && j < len(before.From) {
					was = before.From[j]
				}
				m.from[to][p] += saturatingSub(s.From[i], was)
			}
		}
		m.nodes[r.Node] = r
	}
	m.past = append(m.past, sample{now, slices.Clone(m.sum.reads), slices.Clone(m.sum.writes)})
	for len(m.past) > 2 && now.Sub(m.past[1].at) >= m.window {
		m.past = slices.Delete(m.past, 0, 1)
	}
}

func saturatingSub(a, b uint64) uint64 { return a - min(a, b) }

func (m *Meter) locationIndex(name string) int {
	if i := slices.Index(m.locations, name); i >= 0 {
		return i
	}
	if len(m.locations) == MaxLocations || name == "" {
		return -1
	}
	m.locations, m.from = append(m.locations, name), append(m.from, make([]uint64, len(m.sizes)))
	return len(m.locations) - 1
}

// Full reports whether the samples cover a whole window, within a tenth.
func (m *Meter) Full() bool {
	n := len(m.past)
	return n > 1 && m.past[n-1].at.Sub(m.past[0].at) >= m.window*9/10
}

// HasAllSizes reports whether the leader of every partition has reported its size in the last round.
func (m *Meter) HasAllSizes() bool {
	return !slices.ContainsFunc(m.sizes, func(s size) bool { return !s.led })
}

// Load is the size and the request rate of a partition or a shard group.
type Load struct {
	Documents, Bytes float64
	Reads, Writes    float64 // per second
}

func (l *Load) add(m *Load) {
	l.Documents += m.Documents
	l.Bytes += m.Bytes
	l.Reads += m.Reads
	l.Writes += m.Writes
}

// Loads returns the load of every partition.
func (m *Meter) Loads() []Load {
	loads := make([]Load, len(m.sizes))
	for p, s := range m.sizes {
		loads[p] = Load{Documents: float64(s.documents), Bytes: float64(s.bytes)}
	}
	n := len(m.past)
	if n < 2 {
		return loads
	}
	first, last := &m.past[0], &m.past[n-1]
	if seconds := last.at.Sub(first.at).Seconds(); seconds > 0 {
		for p := range loads {
			loads[p].Reads = float64(last.reads[p]-first.reads[p]) / seconds
			loads[p].Writes = float64(last.writes[p]-first.writes[p]) / seconds
		}
	}
	return loads
}

// hot returns the hot documents of the last reports, and the request rate of each.
func (m *Meter) hot() (out []Hot, rates []float64) {
	n := len(m.past)
	if n < 2 {
		return nil, nil
	}
	loads := m.Loads()
	for _, r := range m.nodes {
		all := 0.0 // the node's request rate
		for i := range r.Partitions {
			if s := &r.Partitions[i]; s.Led && int(s.Partition) < len(loads) {
				all += loads[s.Partition].Reads + loads[s.Partition].Writes
			}
		}
		for _, h := range r.Hot {
			if int(h.Partition) < len(loads) {
				out, rates = append(out, h), append(rates, min(all*float64(h.Share)/1000, loads[h.Partition].Reads+loads[h.Partition].Writes))
			}
		}
	}
	return out, rates
}
