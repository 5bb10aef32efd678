package insight

import (
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"reflect"
	"slices"
	"testing"
	"time"

	"github.com/impossibledb/idb/client/api"
)

// weeks simulates a node with office hours, quiet weekends, a nightly batch, noise, and a disk that is cleaned
// every night.
type weeks struct {
	random *rand.Rand
	now    time.Time
	node   Snapshot
	free   float64
}

func newWeeks(seed uint64) *weeks {
	return &weeks{random: rand.New(rand.NewPCG(seed, 0)), now: time.Date(2030, 1, 1+int(seed), 0, 0, 0, 0, time.UTC), node: Snapshot{Node: "n1"}, free: 100 << 30}
}

// run multiplies the rate and the latency, and loses disk space by the hour.
func (w *weeks) run(d time.Duration, rate, latency, lost float64) {
	const step = 5 * time.Minute
	for range d / step {
		w.now = w.now.Add(step)
		hour := float64(w.now.Hour()) + float64(w.now.Minute())/60
		perSecond, micros := 20+400*math.Exp(-(hour-14)*(hour-14)/10), 2000.0
		if w.now.Weekday() == time.Saturday || w.now.Weekday() == time.Sunday {
			perSecond /= 6
		}
		if w.now.Hour() == 3 {
			perSecond, micros = perSecond+900, 20000
		}
		noise := func() float64 { return math.Exp(0.25 * w.random.NormFloat64()) }
		requests := perSecond * rate * noise() * step.Seconds()
		w.free -= lost * step.Hours()
		w.node.History.Add(api.MetricSample{
			Time: uint64(w.now.UnixMilli()), Millis: uint64(step.Milliseconds()), Requests: uint64(requests),
			RequestMicros: uint64(requests * micros * latency * noise()), DiskFreeBytes: uint64(w.free - hour*(1<<29) - noise()*(1<<28)),
		})
	}
}

func (w *weeks) summaries() (all []string) {
	for _, x := range (&Cluster{Now: w.now, Nodes: []*Snapshot{&w.node}}).Detect() {
		all = append(all, x.Summary)
	}
	return all
}

func TestHealthyWeeksAreSilent(t *testing.T) {
	for seed := range uint64(3) {
		w := newWeeks(seed)
		for range 35 * day / (125 * time.Minute) {
			w.run(125*time.Minute, 1, 1, 0)
			if got := w.summaries(); got != nil {
				t.Fatalf("seed %d, %s: %q", seed, w.now, got)
			}
		}
		if h := w.node.History; len(h.Fine) != fineSamples || len(h.Coarse) != coarseSamples {
			t.Errorf("the history has %d and %d samples", len(h.Fine), len(h.Coarse))
		}
	}
}

func TestPlantedTrends(t *testing.T) {
	for _, c := range []struct {
		want                string
		d                   time.Duration
		rate, latency, lost float64
	}{
		{"There are more requests than usual", 15 * time.Minute, 8, 1, 0},
		{"There are fewer requests than usual", 15 * time.Minute, 0.02, 1, 0},
		{"Requests are slower than usual", 15 * time.Minute, 1, 10, 0},
		{"The disk of n1 will be full in about 14 days", 8 * day, 1, 1, 4.25 * (1 << 30) / 24},
		{"The disk of n1 will be full in about 2 hours", time.Hour, 1, 1, 28 << 30},
	} {
		for _, days := range []time.Duration{8, 28} {
			w := newWeeks(1)
			w.run(days*day+13*time.Hour, 1, 1, 0)
			w.run(c.d, c.rate, c.latency, c.lost)
			if got := w.summaries(); !slices.Equal(got, []string{c.want}) {
				t.Errorf("after %d days: %q, want %q", days, got, c.want)
			}
		}
	}
}

func TestOneImportIsNoTrend(t *testing.T) {
	w := newWeeks(1)
	w.run(4*day, 1, 1, 0)
	w.free -= 60 << 30
	for range 100 {
		if w.run(35*time.Minute, 1, 1, 0); w.summaries() != nil {
			t.Fatalf("%s: %q", w.now, w.summaries())
		}
	}
}

func TestEncoding(t *testing.T) {
	w := newWeeks(1)
	w.run(time.Hour, 1, 1, 0)
	b := Encode(&w.node.History)
	if h, err := Decode[History](b); err != nil || !reflect.DeepEqual(*h, w.node.History) {
		t.Fatalf("%v, %v", h, err)
	}
	for i := 1; i < len(b); i++ {
		flipped := slices.Clone(b)
		flipped[i] ^= 4
		for _, damaged := range [][]byte{b[:i], flipped} {
			if _, err := Decode[History](damaged); !errors.Is(err, ErrDamaged) {
				t.Fatalf("damage at byte %d: %v", i, err)
			}
		}
	}
	b[0]++
	if _, err := Decode[History](b); !errors.Is(err, ErrNewer) {
		t.Error(err)
	}
}

func FuzzDecode(f *testing.F) {
	f.Add(Encode(&History{Fine: []api.MetricSample{{Time: 1}}}))
	f.Fuzz(func(t *testing.T, b []byte) {
		if h, err := Decode[History](b); (h == nil) == (err == nil) {
			t.Error(h, err)
		}
	})
}

func TestLatencyHistograms(t *testing.T) {
	first := api.NodeLoad{Kinds: []api.RequestLoad{{Spread: []uint64{1, 2}}}}
	second := api.NodeLoad{Kinds: []api.RequestLoad{{Spread: []uint64{4, 2}}, {Spread: []uint64{1, 0, 7}}}}
	var h History
	h.Add(api.MetricSample{Time: 1, Latency: first.Latency().Since(nil)})
	h.Add(api.MetricSample{Time: 2})
	h.Add(api.MetricSample{Time: 3, Latency: second.Latency().Since(first.Latency())})
	stored, err := Decode[History](Encode(&h))
	if err != nil {
		t.Fatal(err)
	}
	got := fmt.Sprint(stored.Fine[0].Latency, stored.Fine[2].Latency, stored.Coarse[0].Latency)
	if want := "&{[1 2]} &{[4 0 7]} &{[5 2 7]}"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}
