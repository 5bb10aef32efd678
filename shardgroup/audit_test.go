package shardgroup

import (
	"testing"
	"time"

	"github.com/impossibledb/idb/client/audit"
	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/placement"
)

// readsAudited is the leader of a group that has nothing but records of reads.
func readsAudited(t *testing.T, age time.Duration, most uint64) (*cluster, *Group) {
	t.Helper()
	c := seeded(t, 1, 1, func(_ placement.NodeID, cfg *Config) {
		cfg.SweepInterval, cfg.RequestIDTTL = 20*time.Millisecond, 20*time.Millisecond
		cfg.AuditLimits = func() (uint64, time.Duration) { return most, age }
	})
	c.must(1, fsm.Command{Raise: &fsm.Raise{To: placement.Level2}})
	c.must(1, fsm.Command{Raise: &fsm.Raise{To: placement.Level3}})
	records := make([]audit.Record, 3)
	for i := range records {
		records[i] = audit.Record{Kind: audit.Read, Action: "get", Collection: "users", ID: "ada"}
	}
	c.must(1, fsm.Command{Audit: &fsm.Audit{Records: records}})
	return c, c.leader(1)
}

// Audit records of reads expire even if the group gets no writes.
func TestAuditReadsExpire(t *testing.T) {
	c, g := readsAudited(t, 100*time.Millisecond, 1<<30)
	c.wait("the records to be removed", func() bool {
		kept, head, _ := g.machine.AuditBounds()
		return head.Number == 3 && kept == head
	})
}

// While there are records, the group goes on to note how long it has run. Otherwise one whose node
// starts more often than the records are kept would never come to their end.
func TestAuditAgeSurvivesStarts(t *testing.T) {
	c, g := readsAudited(t, 4*time.Second, 1<<30)
	c.wait("a moment that only the records need", func() bool {
		all := g.machine.TimeMarkers()
		return len(all) > 0 && all[len(all)-1].Elapsed > 2*time.Second
	})
}

// A log that is longer than its limit by a part of a row is left alone: the row goes when all of it
// may.
func TestAuditTrimRests(t *testing.T) {
	c, g := readsAudited(t, time.Hour, 150) // two of the three
	var last uint64
	c.wait("rest", func() bool {
		now := g.raft.LastIndex()
		same := now == last
		last = now
		<-time.After(300 * time.Millisecond) // a bound: several sweeps long
		return same && g.raft.LastIndex() == now
	})
	if kept, head, bytes := g.machine.AuditBounds(); kept.Number != 0 || head.Number != 3 || bytes <= 150 {
		t.Errorf("%d to %d, %d bytes", kept.Number, head.Number, bytes)
	}
}
