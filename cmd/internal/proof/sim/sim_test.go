package sim

import (
	"bytes"
	"context"
	"errors"
	"flag"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"runtime"
	"runtime/pprof"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/impossibledb/idb/cmd/internal/proof/workload"
)

var (
	seedFlag  = flag.Uint64("seed", 0, "run this seed only, until it fails")
	triesFlag = flag.Int("tries", 100, "how often -seed is run at most")
	seedsFlag = flag.Int("seeds", 24, "how many seeds to run")
	firstFlag = flag.Uint64("first", 1, "the first of them")
	movesFlag = flag.Bool("moves", false, "partitions move in half of the runs")
	maintFlag = flag.Bool("maintenance", false, "run plans with index builds, restores, resizing and idb check")
	loadFlag  = flag.String("load", "", "workloads to choose from, separated by commas; empty: all")
	outFlag   = flag.String("out", filepath.Join(os.TempDir(), "idb-sim"), "where the pictures and the logs of a failure go")
)

// standstill is for how long in real time virtual time may stand still. A
// goroutine that waits for a mutex whose holder waits for time stops it for
// ever; a busy machine stops it for a while.
const standstill = 2 * time.Minute

// play runs a plan in a bubble of its own and judges it.
func play(t *testing.T, p *Plan, seed uint64) *Result {
	t.Helper()
	return simulate(t, p.String(), func(ctx context.Context) (*Result, error) { return Run(ctx, p, seed, testLog(t)) })
}

// simulate calls run in a bubble of its own and judges the result.
func simulate(t *testing.T, plan string, run func(context.Context) (*Result, error)) (res *Result) {
	t.Helper()
	var passed atomic.Int64 // virtual time, in steps
	over := make(chan struct{})
	defer close(over)
	go func() {
		tick := time.NewTicker(standstill / 10)
		defer tick.Stop()
		for seen, since := int64(-1), 0; ; {
			select {
			case <-over:
				return
			case <-tick.C:
			}
			if now := passed.Load(); now != seen || now < 0 {
				seen, since = now, 0
			} else if since++; since >= 10 {
				buf := make([]byte, 16<<20)
				buf = buf[:runtime.Stack(buf, true)]
				fmt.Fprintf(os.Stderr, "%s stands still in virtual time\n%s\n%s\n", t.Name(), plan, buf)
				os.Exit(3)
			}
		}
	}()
	// A panic of the nodes ends every run of the process; with
	// GODEBUG=tracebacklabels=1 the trace names this one.
	pprof.Do(context.Background(), pprof.Labels("run", t.Name()), func(ctx context.Context) {
		var err error
		synctest.Test(t, func(t *testing.T) {
			done := make(chan struct{})
			var clock sync.WaitGroup
			clock.Go(func() {
				tick := time.NewTicker(100 * time.Millisecond)
				defer tick.Stop()
				for {
					select {
					case <-tick.C:
						passed.Add(1)
					case <-done:
						return
					}
				}
			})
			res, err = run(ctx)
			close(done)
			clock.Wait()
		})
		passed.Store(math.MinInt64) // what follows is in real time
		if err != nil {
			t.Fatalf("the run could not be made: %v\n%s", err, plan)
		}
	})
	res.Judge()
	totals.add(res)
	return res
}

// totals are what all runs together have done.
var totals sum

type sum struct {
	mu               sync.Mutex
	runs, replayed   int
	steps, died      int
	answered, events int64
	virtual, slowest time.Duration
}

func (s *sum) add(r *Result) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.runs++
	s.replayed += r.Replayed
	s.died += r.Died
	for _, n := range r.Steps {
		s.steps += n
	}
	s.answered += r.Answered
	s.events += int64(r.Events)
	s.virtual += r.Virtual
	s.slowest = max(s.slowest, r.Resumed)
}

func (s *sum) String() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return fmt.Sprintf("%d runs, %.1f virtual hours, %d operations answered, %d faults and repairs, nodes and replicas came and went in %d steps, at %d of them a machine died, %d logs replayed, writes went on after %v at most",
		s.runs, s.virtual.Hours(), s.answered, s.events, s.steps, s.died, s.replayed, s.slowest.Round(time.Millisecond))
}

// fail prints a failure at once and leaves what helps to understand it.
func fail(t *testing.T, p *Plan, res *Result, again string) {
	t.Fail()
	text := fmt.Sprintf("\n%s fails\n%s", t.Name(), res.Report(p, again))
	path := evidence(t, ".html")
	var page bytes.Buffer
	err := errors.Join(res.Page(p, t.Name(), again).WriteHTML(&page), os.MkdirAll(*outFlag, 0o755))
	if err = errors.Join(err, os.WriteFile(path, page.Bytes(), 0o644)); err != nil {
		text += err.Error() + "\n"
	} else {
		text += "picture: " + path + "\n"
	}
	disks := evidence(t, "-disks")
	if halted, err := res.SaveDisks(disks); err != nil {
		text += err.Error() + "\n"
	} else if halted {
		text += "the nodes' disks at the halt: " + disks + "\n"
	}
	fmt.Println(text)
}

// checkFlags rejects flags that would be ignored, or would run nothing.
func checkFlags(t *testing.T) {
	t.Helper()
	flag.Visit(func(f *flag.Flag) {
		if (f.Name == "seed" || f.Name == "first") && f.Value.String() == "0" {
			t.Fatal("seeds begin at 1")
		}
	})
	if *seedsFlag < 1 || *linkSeedsFlag < 1 {
		t.Fatal("the number of seeds must be at least 1")
	}
	if *maintFlag && (*loadFlag != "" || *movesFlag) {
		t.Fatal("-maintenance has its own workloads and moves, so it cannot be combined with -load or -moves")
	}
}

// TestSeeds runs random plans.
func TestSeeds(t *testing.T) {
	checkFlags(t)
	first, n := *firstFlag, *seedsFlag
	if *seedFlag != 0 {
		first, n = *seedFlag, 1
	} else if testing.Short() {
		n = min(n, 2)
	}
	names := workload.DefaultNames()
	if *loadFlag != "" {
		names = strings.Split(*loadFlag, ",")
	}
	t.Run("run", func(t *testing.T) {
		for seed := first; seed < first+uint64(n); seed++ {
			t.Run(fmt.Sprint(seed), func(t *testing.T) {
				t.Parallel()
				p := RandomPlan(seed, names, *movesFlag)
				if *maintFlag {
					p = MaintenancePlan(seed)
				}
				if *seedFlag != 0 {
					repeat(t, p, seed)
				} else if res := play(t, p, seed); res.Err() != nil {
					fail(t, p, res, again(seed))
				}
			})
		}
	})
	fmt.Println("simulated so far:", &totals)
}

// repeat runs a plan until it fails. A seed fixes the faults and the clients' choices, but not the order in which
// Go runs goroutines.
func repeat(t *testing.T, p *Plan, seed uint64) {
	for try := 1; try <= *triesFlag && !t.Failed(); try++ {
		t.Run(fmt.Sprint("try", try), func(t *testing.T) {
			res := play(t, p, seed)
			if res.Err() != nil {
				fail(t, p, res, again(seed))
			} else if try == 1 {
				t.Logf("\n%s\n%s", p, res)
			}
		})
	}
}

// again says how a seed is run again.
func again(seed uint64) string {
	s := fmt.Sprintf("make sim SEED=%d", seed)
	if *loadFlag != "" {
		s += " LOAD=" + *loadFlag
	}
	if *movesFlag {
		s += " MOVES=1"
	}
	if *maintFlag {
		s += " MAINTENANCE=1"
	}
	return s
}

// shortScenarios are the scenarios of make test.
var shortScenarios = []string{
	"all-clocks-jump-by-years", "disk-full-and-power-lost", "disks-lost-one-after-the-other",
	"driver-loses-its-answers", "erasures-and-moves", "one-node-loses-power", "only-machine-replaced",
}

// TestScenarios runs the plans that were written down.
func TestScenarios(t *testing.T) {
	const dir = "../../../../testdata/scenarios"
	files, err := filepath.Glob(dir + "/*.txt")
	if err != nil || len(files) == 0 {
		t.Fatal("no scenarios in", dir, err)
	}
	for _, file := range files {
		name := filepath.Base(file[:len(file)-len(".txt")])
		if testing.Short() && !slices.Contains(shortScenarios, name) {
			continue
		}
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			text, err := os.ReadFile(file)
			if err != nil {
				t.Fatal(err)
			}
			p, err := ParsePlan(string(text))
			if err != nil {
				t.Fatalf("%s: %v", file, err)
			}
			res := play(t, p, 1)
			if res.Err() != nil {
				fail(t, p, res, fmt.Sprintf("go test ./cmd/internal/proof/sim -run 'TestScenarios/^%s$'", name))
			} else if testing.Verbose() {
				t.Logf("\n%s\n%s", p, res)
			}
		})
	}
}

// TestSimulatorSees: what no database survives is noticed. Without this, a
// simulator that hurts nobody would pass everything.
func TestSimulatorSees(t *testing.T) {
	for _, tc := range []struct{ name, plan, want string }{
		{"lost syncs", `
load set register
lasts 8s
2s  lie disk all
4s  power off all
5s  start all`, ""},
		{"a majority that forgets", `
load set
lasts 9s
2s  lie disk n1 n2
4s  power off n1 n2
5s  kill n3
5s  start n1 n2
6.5s  start n3`, ""},
		{"writes that do not come back", `
load set
lasts 4s
1s  kill n1 n2`, "within"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			p, err := ParsePlan(tc.plan)
			if err != nil {
				t.Fatal(err)
			}
			if tc.want == "within" {
				p.unhealed = true
			}
			res := play(t, p, 1)
			if res.Err() == nil || !strings.Contains(res.Err().Error(), tc.want) {
				t.Errorf("nothing was noticed: %v\n%s", res.Err(), res)
			}
		})
	}
}
