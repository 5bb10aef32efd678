package shardgroup

import (
	"bytes"
	"os"
	"runtime"
	"strconv"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// cpuUsage holds the cumulative CPU times of the host and of this process.
type cpuUsage struct {
	idle, all float64       // of the host, in ticks; 0: not available
	own       time.Duration // used by this process
}

func readCPUUsage() (p cpuUsage) {
	var u syscall.Rusage
	if syscall.Getrusage(syscall.RUSAGE_SELF, &u) == nil {
		p.own = time.Duration(u.Utime.Nano() + u.Stime.Nano())
	}
	// cpu  user nice system idle iowait irq softirq steal …
	stat, _ := os.ReadFile("/proc/stat")
	line, _, _ := bytes.Cut(stat, []byte("\n"))
	for i, text := range bytes.Fields(line) {
		n, err := strconv.ParseFloat(string(text), 64)
		if err != nil || i > 8 {
			continue
		}
		if p.all += n; i == 4 || i == 5 {
			p.idle += n
		}
	}
	return p
}

// idleFraction returns the idle fraction of CPU time since before. It is that of the host or that of the CPUs which
// this process may use, whichever is smaller.
func (p *cpuUsage) idleFraction(before *cpuUsage, since time.Duration) float64 {
	left := 1 - float64(p.own-before.own)/(float64(since)*float64(runtime.GOMAXPROCS(0)))
	if all := p.all - before.all; all > 0 {
		left = min(left, (p.idle-before.idle)/all)
	}
	return left
}

// threadTime returns the CPU time of the calling thread.
func threadTime() time.Duration {
	var t unix.Timespec
	if unix.ClockGettime(unix.CLOCK_THREAD_CPUTIME_ID, &t) != nil {
		return 0
	}
	return time.Duration(t.Nano())
}
