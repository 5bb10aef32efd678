package exec

import (
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/placement"
	. "github.com/impossibledb/idb/router/routertest"
)

// A scan reads its snapshot to the end, although everything is written anew and
// all that is past the retention is collected after each of its pages: whether
// its client has said that it reads everything, or has not but is at it for long.
func TestScanOutlivesRetention(t *testing.T) {
	for _, tc := range []struct {
		name, reader string
	}{{"said", "a copy"}, {"not said", ""}} {
		t.Run(tc.name, func(t *testing.T) {
			c := NewFakeCluster(t, 3, 4)
			id, ids := c.Short("short", 1)
			req := &api.ScanRequest{Collection: "short", Limit: 40, Reader: tc.reader}
			var got []string
			for page := 0; ; page++ {
				docs, last, err := c.Scan(c.Ids[page%3], req)
				if err != nil {
					t.Fatalf("page %d: %v", page, err)
				}
				for _, d := range docs {
					if d.Version != 1 {
						t.Fatalf("page %d has %s as of version %d", page, d.ID, d.Version)
					}
				}
				got = append(got, IdsOf(docs)...)
				if len(last.Cursor) == 0 {
					break
				}
				if page == 0 && tc.reader == "" {
					// It has taken most of the retention when it comes back.
					if live, _ := c.Leases(); live != 0 {
						t.Fatalf("a short page has placed %d leases", live)
					}
					c.Clock.Observe(c.Clock.Now().Add(500 * time.Millisecond))
				} else {
					if live, _ := c.Leases(); live != len(c.Groups) {
						t.Fatalf("page %d: %d leases in %d groups", page, live, len(c.Groups))
					}
					Fill(t, c, "short", ids, 1)
					c.Forget(id)
				}
				req.Cursor = last.Cursor
			}
			if strings.Join(got, " ") != strings.Join(ids, " ") {
				t.Errorf("%d documents of %d", len(got), len(ids))
			}
			if live, ended := c.Leases(); live+ended != 0 {
				t.Errorf("%d leases are left", live+ended)
			}
		})
	}
}

// With the usual retention a scan costs no log entry for a lease before its
// history would soon expire, and then one for all pages of some time.
func TestLeaseIsPlacedLate(t *testing.T) {
	c := NewFakeCluster(t, 3, 2)
	c.Short("long", 3600)
	c.Short("forever", api.RetainForever)
	for _, name := range []string{"long", "forever"} {
		req := &api.ScanRequest{Collection: name, Limit: 10, Reader: "a copy"}
		renewals := uint64(0)
		for page := range 30 {
			_, last, err := c.Scan("n2", req)
			if err != nil {
				t.Fatal(err)
			}
			want := 0
			if name == "long" && page > 4 && page < 29 {
				want = len(c.Groups)
			}
			if live, _ := c.Leases(); live != want {
				t.Fatalf("%s, page %d: %d leases, want %d", name, page, live, want)
			}
			if page == 4 {
				c.Clock.Observe(c.Clock.Now().Add(59 * time.Minute))
			}
			for _, core := range c.Groups {
				for _, l := range core.Machine.Leases() {
					renewals = l.Renewals
				}
			}
			req.Cursor = last.Cursor
		}
		if len(req.Cursor) > 0 || renewals > 1 {
			t.Errorf("%s: not at the end, or %d renewals", name, renewals)
		}
	}
}

// A scan whose history is gone says why, and what to do.
func TestLostLeaseIsExplained(t *testing.T) {
	for why, want := range map[fsm.LeaseEnd]string{
		fsm.LeaseExpired: "its history lease ended: its reader paused for longer than it lasted (start the scan again)",
		fsm.LeaseFull:    "its history lease ended: it kept more old versions than its quota allows (start the scan again)",
		fsm.LeaseDone:    "past the retention window (start the scan again)",
	} {
		c := NewFakeCluster(t, 3, 2)
		id, ids := c.Short("short", 1)
		_, last, err := c.Scan("n1", &api.ScanRequest{Collection: "short", Limit: 10, Reader: "a copy"})
		if err != nil {
			t.Fatal(err)
		}
		for _, core := range c.Groups {
			for _, l := range core.Machine.Leases() {
				if _, err := core.Propose(core.Leading(), fsm.Command{EndLease: &fsm.EndLease{ID: l.ID, Renewals: l.Renewals, Why: why}}); err != nil {
					t.Fatal(err)
				}
			}
		}
		Fill(t, c, "short", ids, 1)
		c.Forget(id)
		_, _, err = c.Scan("n2", &api.ScanRequest{Collection: "short", Limit: 10, Reader: "a copy", Cursor: last.Cursor})
		if CodeOf(err) != api.CodeHistoryExpired || !strings.Contains(err.Error(), "short: the scan's snapshot of ") || !strings.Contains(err.Error(), want) {
			t.Errorf("%v: %v", why, err)
		}
	}
}

// A scan whose moment is past the retention before anything was answered takes
// another one; its client hears nothing of it.
func TestLateScanBeginsAgain(t *testing.T) {
	c := NewFakeCluster(t, 3, 3)
	id, ids := c.Short("short", 1)
	var once sync.Once
	c.Intercept = func(_, _ placement.NodeID, kind api.Kind) error {
		if kind == api.KindGroupScan {
			once.Do(func() {
				Fill(t, c, "short", ids, 1)
				c.Forget(id)
			})
		}
		return nil
	}
	docs, _, err := c.Scan("n1", &api.ScanRequest{Collection: "short"})
	if err != nil || len(docs) != len(ids) {
		t.Fatalf("%d documents, %v", len(docs), err)
	}
	for _, d := range docs {
		if d.Version != 2 {
			t.Fatalf("%s as of version %d, which was collected", d.ID, d.Version)
		}
	}
}
