package shardgroup

import (
	"testing"
	"time"

	"github.com/impossibledb/idb/fsm"
)

// A history lease ends when its reader does not renew it, or when the disk stays full. A disk
// that is full for a moment ends none.
func TestLeasesDue(t *testing.T) {
	var w leaseWatch
	begun := time.Unix(1_700_000_000, 0)
	lease := func(reader byte, seconds uint32, renewals uint64, ended fsm.LeaseEnd) fsm.LeaseUsage {
		l := fsm.LeaseUsage{LeaseState: fsm.LeaseState{Renewals: renewals, Ended: ended}}
		l.ID.Reader[0], l.Seconds = reader, seconds
		return l
	}
	for _, step := range []struct {
		at     int // seconds
		full   bool
		leases []fsm.LeaseUsage
		want   string // the readers whose leases end, and why
	}{
		{0, false, []fsm.LeaseUsage{lease('a', 5, 0, 0), lease('b', 60, 0, 0)}, ""},
		{4, false, []fsm.LeaseUsage{lease('a', 5, 1, 0), lease('b', 60, 0, 0)}, ""},
		{8, true, []fsm.LeaseUsage{lease('a', 5, 1, 0), lease('b', 60, 0, 0)}, ""},
		{9, true, []fsm.LeaseUsage{lease('a', 5, 1, 0), lease('b', 60, 0, 0)}, "a: its reader paused for longer than it lasted\n"},
		{17, true, []fsm.LeaseUsage{lease('a', 5, 1, fsm.LeaseExpired), lease('b', 60, 0, 0)}, ""},
		{18, false, []fsm.LeaseUsage{lease('b', 60, 0, 0)}, ""},
		{19, true, []fsm.LeaseUsage{lease('b', 60, 0, 0)}, ""},
		{28, true, []fsm.LeaseUsage{lease('b', 60, 0, 0)}, ""},
		{29, true, []fsm.LeaseUsage{lease('b', 60, 0, 0)}, "b: the disk of the group's leader was full\n"},
		{30, true, []fsm.LeaseUsage{lease('b', 60, 0, fsm.LeaseNoDisk)}, ""},
		{630, true, []fsm.LeaseUsage{lease('b', 60, 0, fsm.LeaseNoDisk)}, "b: done\n"},
	} {
		got := ""
		for _, e := range w.due(step.leases, step.full, begun.Add(time.Duration(step.at)*time.Second)) {
			got += string(e.ID.Reader[:1]) + ": " + e.Why.String() + "\n"
		}
		if got != step.want {
			t.Errorf("after %ds: %q ended, want %q", step.at, got, step.want)
		}
	}
}
