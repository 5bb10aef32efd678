package node

import (
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/impossibledb/idb/client/api"
)

// A wall clock that is wrong by itself changes nothing, and its node says so.
// When all were wrong, timestamps stay ahead, and every node says by how much.
func TestWrongClocks(t *testing.T) {
	t.Parallel()
	var off [3]atomic.Int64
	d, err := StartDev(t.Context(), DevConfig{Dir: t.TempDir(), Nodes: 3, now: func(i int) func() time.Time {
		return func() time.Time { return time.Now().Add(time.Duration(off[i].Load())) }
	}}, nil)
	if err != nil {
		t.Fatal(err)
	}
	defer stopDev(t, d)
	db := dial(t, d)
	write := func() time.Duration {
		t.Helper()
		r, err := db.Collection("things").Put(t.Context(), "a", map[string]any{"n": 1})
		if err != nil {
			t.Fatal(err)
		}
		return time.Until(r.Timestamp.Time())
	}
	// says waits until the nodes have these problems, in order; "" is none.
	says := func(kind string, want ...string) {
		t.Helper()
		var got [3]string
		for until := time.Now().Add(30 * time.Second); ; {
			same := true
			for i, n := range d.Nodes() {
				got[i] = ""
				for _, p := range n.clocks.problems() {
					if p.Kind == kind {
						got[i] += p.Text
					}
				}
				same = same && strings.Contains(got[i], want[i]) && (want[i] != "" || got[i] == "")
			}
			if same {
				return
			}
			if time.Now().After(until) {
				t.Fatalf("%s: %q, want %q", kind, got, want)
			}
			time.Sleep(10 * time.Millisecond) // polls: rounds have nothing to wait on
		}
	}
	off[0].Store(int64(8 * time.Hour))
	says(api.ProblemClock, "8h0m0s ahead of the other nodes'", "", "")
	if got := write(); got.Abs() > 20*time.Second {
		t.Errorf("a write is stamped %v ahead", got)
	}
	for i := range off {
		off[i].Store(int64(8 * time.Hour))
	}
	says(api.ProblemClock, "", "", "")
	for until := time.Now().Add(30 * time.Second); write() < 7*time.Hour; {
		if time.Now().After(until) {
			t.Fatal("all clocks have jumped, and timestamps have not")
		}
	}
	for i := range off {
		off[i].Store(0)
	}
	says(api.ProblemTimestamps, "ahead of the time of day", "ahead of the time of day", "ahead of the time of day")
	if got := write(); got < 7*time.Hour {
		t.Errorf("timestamps have gone back: %v ahead", got)
	}
}

func TestClockFile(t *testing.T) {
	t.Parallel()
	path := filepath.Join(t.TempDir(), "clock")
	for _, tc := range []struct {
		text string
		off  time.Duration
	}{{"", 0}, {"1h\n", time.Hour}, {"-30s", -30 * time.Second}, {"nonsense", 0}} {
		now := ClockFile(path) // reads at its first call
		if tc.text != "" {
			if err := os.WriteFile(path, []byte(tc.text), 0o644); err != nil {
				t.Fatal(err)
			}
		}
		if got := time.Until(now()); (got - tc.off).Abs() > time.Minute {
			t.Errorf("%q: off by %v", tc.text, got)
		}
	}
	// A change is seen a moment later.
	now := ClockFile(path)
	_ = now()
	if err := os.WriteFile(path, []byte("2h"), 0o644); err != nil {
		t.Fatal(err)
	}
	for until := time.Now().Add(10 * time.Second); time.Until(now()) < time.Hour; {
		if time.Now().After(until) {
			t.Fatal("the change was never seen")
		}
		time.Sleep(time.Millisecond) // polls: the clock has nothing to wait on
	}
}
