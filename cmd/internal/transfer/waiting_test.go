package transfer

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/cmd/internal/exit"
)

// fullStore is a collection on disks that are full until some time: each
// document has its own.
type fullStore struct {
	*memoryStore
	until func(id string) time.Time
}

func (s fullStore) insert(ctx context.Context, items []importItem) ([]error, error) {
	out := make([]error, len(items))
	for i, it := range items {
		if time.Now().Before(s.until(it.id)) {
			out[i] = &api.Error{Code: api.CodeDiskFull, Message: "the disk of node n2 is full"}
			continue
		}
		answer, err := s.memoryStore.insert(ctx, []importItem{it})
		if err != nil {
			return nil, err
		}
		out[i] = answer[0]
	}
	return out, nil
}

// TestImportWaitsForSpace: the clock is the bubble's, so that minutes pass at once.
func TestImportWaitsForSpace(t *testing.T) {
	t.Parallel()
	const n = 10_000
	for _, tc := range []struct {
		name    string
		after   func(i int) time.Duration // when document i's disk has space
		text    string
		reports []string
		fails   bool
	}{
		{name: "a leader that moves away", after: func(i int) time.Duration { return time.Duration(i%3) * 400 * time.Millisecond }},
		{name: "space after half a minute", after: func(i int) time.Duration { return time.Duration(i%3) * 15 * time.Second },
			reports: []string{"writes have resumed", "writes are paused for up to 1m: the disk of node n2 is full"}},
		{name: "slow, but always something", after: func(i int) time.Duration { return time.Duration(i/1000) * 40 * time.Second },
			reports: []string{"writes have resumed", "writes are paused for up to 1m: the disk of node n2 is full"}},
		{name: "one disk for good", after: func(i int) time.Duration { return time.Duration(i%3/2) * 1000 * time.Hour },
			reports: []string{"writes are paused for up to 1m: the disk of node n2 is full"},
			fails:   true},
	} {
		t.Run(tc.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				began := time.Now()
				s := fullStore{newMemoryStore(), func(id string) time.Time {
					var i int
					if _, err := fmt.Sscanf(id, "c/%d", &i); err != nil {
						t.Error(err)
					}
					return began.Add(tc.after(i))
				}}
				m, lines, err := importText(t, s, cityLines(n), nil)
				if tc.fails {
					if err == nil || !strings.HasPrefix(err.Error(), "no write succeeded for 1m") || !strings.HasSuffix(err.Error(), ": the disk of node n2 is full") || exit.Code(err) != exit.Limit {
						t.Errorf("error %v, want that no write succeeded for a minute", err)
					}
					if took := time.Since(began); took > 3*time.Minute {
						t.Errorf("gave up after %v", took)
					}
				} else if want := fmt.Sprintf("inserted %d replaced 0 unchanged 0 conflicts 0 bad 0", n); err != nil || counts(m) != want {
					t.Errorf("%v, %s, want %s", err, counts(m), want)
				}
				seen := map[string]bool{}
				for _, l := range lines {
					seen[l] = true
				}
				for _, r := range tc.reports {
					if !seen[r] {
						t.Errorf("no report says %q: %q", r, lines)
					}
				}
				if len(seen) != len(tc.reports) {
					t.Errorf("reports %q, want %q", lines, tc.reports)
				}
			})
		})
	}
}
