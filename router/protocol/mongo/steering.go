package mongo

import (
	"runtime"
	"sync"
	"time"
)

// A driver chooses among the mongos whose hello takes at most 15 ms longer than the fastest one's. While a growing
// cluster has one shard group, the followers delay their responses beyond that, so drivers prefer the leader. It
// forwards no writes, and fills one set of caches. A busy leader delays too, so drivers use all nodes again.
const (
	steeringDelay = 25 * time.Millisecond

	// A node is busy from when it uses more than busyCPU of its cores until it uses less than calmCPU. They are far
	// apart, because a busy leader passes two thirds of its requests to other nodes.
	busyCPU, calmCPU = 0.7, 0.2
	// cpuWindow is the shortest period over which that share is measured.
	cpuWindow = 5 * time.Second
)

// isTimedHello reports whether a driver may measure the round-trip time with this hello. Its monitors never log in.
func (c *call) isTimedHello() bool {
	return !c.has("topologyVersion") && !c.flag("loadBalanced") && !c.has("saslSupportedMechs") && !c.has("speculativeAuthenticate")
}

// delaysHello reports whether drivers should prefer another node.
func (s *Server) delaysHello() bool {
	hasOneGroup, leads := onlyGroup(s.o.Engine.Router)
	if s.set != nil || !hasOneGroup {
		return false
	}
	if v := s.o.Engine.Opts.Placement.View(); len(v.Nodes) == 1 || v.Stretched() {
		return false
	}
	return !leads || s.o.CPUTime != nil && s.cpu.isBusy(time.Now(), s.o.CPUTime)
}

// cpuMeter samples the CPU time of the process when it is called, so it needs no timer.
type cpuMeter struct {
	mu      sync.Mutex // guards what follows
	sampled time.Time
	used    time.Duration
	busy    bool
}

func (m *cpuMeter) isBusy(now time.Time, cpuTime func() time.Duration) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	window := now.Sub(m.sampled)
	if window < cpuWindow {
		return m.busy
	}
	used := cpuTime()
	share := (used - m.used).Seconds() / window.Seconds() / float64(runtime.GOMAXPROCS(0))
	m.sampled, m.used = now, used
	m.busy = share > busyCPU || m.busy && share > calmCPU
	return m.busy
}
