package node

import (
	"bytes"
	"errors"
	"math"
	"runtime/debug"
	"strings"
	"testing"

	"github.com/KimMachineGun/automemlimit/memlimit"
	"github.com/hashicorp/go-hclog"
)

// What Go and the state engines may take is less than the limit, unless the
// user wants more or the limit is too small for a node.
func TestDivideMemory(t *testing.T) {
	t.Parallel()
	const mib = 1 << 20
	for _, c := range []struct {
		name         string
		limit, cache int64
		nodes        int
		want         memory
	}{
		{"large", 8192 * mib, 0, 1, memory{goLimit: 7260*mib + 838861, stateCache: 64 * mib}},
		{"small", 256 * mib, 0, 1, memory{goLimit: 150*mib + 419431, stateCache: 32 * mib}},
		{"chosen cache", 4096 * mib, 1024 * mib, 1, memory{goLimit: 2614*mib + 419431, stateCache: 1024 * mib}},
		{"three nodes", 1024 * mib, 0, 3, memory{goLimit: 649*mib + 629146, stateCache: 128 * mib / 3}},
		{"too small", 128 * mib, 0, 1, memory{goLimit: 64 * mib, stateCache: 16 * mib, tight: true}},
		{"too large a cache", 512 * mib, 512 * mib, 1, memory{goLimit: 64 * mib, stateCache: 512 * mib, tight: true}},
	} {
		got := divideMemory(c.limit, c.nodes, c.cache)
		if got.tight != c.want.tight || got.stateCache != c.want.stateCache || got.goLimit>>20 != c.want.goLimit>>20 {
			t.Errorf("%s: %d MiB for Go, caches of %d MiB, tight %v", c.name, got.goLimit>>20, got.stateCache>>20, got.tight)
		}
		if all := got.goLimit + int64(c.nodes)*(got.stateCache+memTableBytes); !got.tight && all > c.limit {
			t.Errorf("%s: %d MiB of %d", c.name, all>>20, c.limit>>20)
		}
	}
}

func TestReadCache(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		total int64
		nodes int
		want  int64
	}{{0, 1, 16}, {512, 1, 16}, {8192, 1, 128}, {8192, 3, 42}, {1 << 20, 1, 512}} {
		if got := readCache(c.total<<20, c.nodes) >> 20; got != c.want {
			t.Errorf("%d nodes with %d MiB get %d MiB each, want %d", c.nodes, c.total, got, c.want)
		}
	}
	if machineMemory() < 64<<20 {
		t.Errorf("the machine has %d bytes", machineMemory())
	}
}

func TestFitMemory(t *testing.T) {
	before := debug.SetMemoryLimit(-1)
	t.Cleanup(func() { debug.SetMemoryLimit(before) })
	limit := func(n uint64, err error) func() (uint64, error) { return func() (uint64, error) { return n, err } }
	for _, c := range []struct {
		name, variable string
		ask            func() (uint64, error)
		wantGo, cache  int64 // MiB
		log            string
	}{
		{"a limit", "", limit(1<<30, nil), 809, 64, "memory is limited: limit=1024MiB go=809MiB state_cache=64MiB"},
		{"GOMEMLIMIT stays", "off", limit(1<<30, nil), math.MaxInt64 >> 20, 64, "go=none state_cache=64MiB"},
		{"no limit", "", limit(0, memlimit.ErrNoLimit), math.MaxInt64 >> 20, 0, ""},
		{"no cgroup", "", limit(0, memlimit.ErrNoCgroup), math.MaxInt64 >> 20, 0, ""},
		{"unreadable", "", limit(0, errors.New("no permission")), math.MaxInt64 >> 20, 0, "cannot be read"},
		{"tiny", "", limit(100<<20, nil), 64, 12, "the memory limit is low"},
	} {
		t.Run(c.name, func(t *testing.T) {
			debug.SetMemoryLimit(math.MaxInt64)
			t.Setenv("GOMEMLIMIT", c.variable)
			var out bytes.Buffer
			var cfg Config
			cfg.fitMemory(1, hclog.New(&hclog.LoggerOptions{Output: &out}), c.ask)
			if got := debug.SetMemoryLimit(-1) >> 20; got != c.wantGo || cfg.StateCacheBytes>>20 != c.cache {
				t.Errorf("%d MiB for Go, a cache of %d MiB", got, cfg.StateCacheBytes>>20)
			}
			if c.log == "" && out.Len() > 0 || !strings.Contains(out.String(), c.log) {
				t.Errorf("it logs %q", out.String())
			}
		})
	}
}
