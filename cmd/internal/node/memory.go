package node

import (
	"errors"
	"math"
	"os"
	"runtime"
	"runtime/debug"
	"strconv"

	"github.com/KimMachineGun/automemlimit/memlimit"
	"github.com/hashicorp/go-hclog"
	"github.com/prometheus/procfs"
)

const (
	defaultStateCache = 64 << 20
	// memTableBytes is what the state engine's memory tables take beside its
	// cache: three of 16 MiB.
	memTableBytes = 48 << 20
	// leastGoMemory is a limit under which Go would do little but collect garbage.
	leastGoMemory = 64 << 20
)

// memory is how the memory of a container is divided.
type memory struct {
	goLimit    int64 // for everything that Go allocates
	stateCache int64 // of each node
	tight      bool  // together they are more than there is
}

// divideMemory divides a limit between nodes of one process. The state engine
// allocates its cache and memory tables outside of Go, so Go gets what they
// leave, but for a tenth: the kernel counts its own buffers too. A cache of 0 is
// to be chosen.
func divideMemory(limit int64, nodes int, cache int64) memory {
	m := memory{stateCache: cache}
	if cache == 0 {
		m.stateCache = min(defaultStateCache, limit/8/int64(nodes))
	}
	m.goLimit = limit - limit/10 - int64(nodes)*(m.stateCache+memTableBytes)
	if m.goLimit < leastGoMemory {
		m.goLimit, m.tight = leastGoMemory, true
	}
	return m
}

// FitMemory fits the memory of this process, which will run so many nodes of
// this configuration, into the limit of its container, if there is one. What
// the user has chosen stays: GOGC, GOMEMLIMIT, and the size of the cache.
func (c *Config) FitMemory(nodes int, log hclog.Logger) {
	if os.Getenv("GOGC") == "" {
		startPacing()
	}
	if c.NewestBytes == 0 {
		c.NewestBytes = readCache(machineMemory(), nodes)
	}
	c.fitMemory(nodes, log, memlimit.FromCgroup)
}

// readCache is the memory of newest versions that each of so many nodes gets.
func readCache(total int64, nodes int) int64 {
	return min(max(total/64/int64(nodes), 16<<20), 512<<20)
}

// physicalMemory is what the machine has; 0: it is unknown.
func physicalMemory() int64 {
	if fs, err := procfs.NewDefaultFS(); err == nil {
		if m, err := fs.Meminfo(); err == nil && m.MemTotalBytes != nil {
			return int64(*m.MemTotalBytes)
		}
	}
	return 0
}

// machineMemory is what this process may have at most; 0: nobody knows.
func machineMemory() int64 {
	total := physicalMemory()
	if limit, err := memlimit.FromCgroup(); err == nil && limit < uint64(total) {
		total = int64(limit)
	}
	return total
}

func (c *Config) fitMemory(nodes int, log hclog.Logger, ask func() (uint64, error)) {
	limit, err := ask()
	switch {
	case errors.Is(err, memlimit.ErrNoLimit), errors.Is(err, memlimit.ErrNoCgroup), errors.Is(err, memlimit.ErrCgroupsNotSupported):
		return
	case err != nil:
		log.Warn("the container's memory limit cannot be read (set GOMEMLIMIT if it has one)", "error", err)
		return
	case limit > math.MaxInt64:
		return
	}
	m := divideMemory(int64(limit), nodes, c.StateCacheBytes)
	c.StateCacheBytes = m.stateCache
	goLimit := m.goLimit
	if os.Getenv("GOMEMLIMIT") != "" {
		goLimit = debug.SetMemoryLimit(-1)
	} else {
		debug.SetMemoryLimit(goLimit)
	}
	log.Info("memory is limited", "limit", mebibytes(int64(limit)), "go", mebibytes(goLimit), "state_cache", mebibytes(m.stateCache))
	if m.tight {
		log.Warn("the memory limit is low, and the node may be killed (allow 512MiB or more)", "limit", mebibytes(int64(limit)))
	}
}

// memoryBytes is the resident memory of the process, the state engine's
// included. Where the system does not tell it, it is what Go and the engine
// know of theirs.
func (n *Node) memoryBytes() uint64 {
	if p, err := procfs.Self(); err == nil {
		if s, err := p.Stat(); err == nil {
			return uint64(s.ResidentMemory())
		}
	}
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	sum := m.Sys - m.HeapReleased
	if e, err := n.host.StateEngine().Metrics(); err == nil {
		sum += uint64(e.CacheBytes) + uint64(e.MemTableBytes)
	}
	return sum
}

// mebibytes is a size for the log, in the form that settings take.
func mebibytes(n int64) string {
	if n == math.MaxInt64 {
		return "none"
	}
	return strconv.FormatInt(n>>20, 10) + "MiB"
}
