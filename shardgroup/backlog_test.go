package shardgroup

import (
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/placement"
)

// A follower whose state machine is slower than its log accepts no more entries than may wait in memory.
func TestFollowerTakesWhatItsMachineCanApply(t *testing.T) {
	// No election may begin while the leader writes large entries, also under the race detector.
	c := seeded(t, 3, 1, func(_ placement.NodeID, cfg *Config) { cfg.Timing.Heartbeat = time.Second })
	l := c.leader(1)
	slow := c.group(c.order[0], 1)
	if slow == l {
		slow = c.group(c.order[1], 1)
	}
	large := raw(t, map[string]any{"pad": strings.Repeat("p", 512<<10)})
	c.must(1, write(api.OpPut, "d", large))
	c.equal(1)
	// Its state machine blocks on the entry of a consistency check.
	slow.host.checker.mu.Lock()
	release := sync.OnceFunc(slow.host.checker.mu.Unlock)
	defer release() // or a failure could not close the cluster
	if _, err := l.BeginCheck(ctxFor(t, 30*time.Second), fsm.Mark{ID: [16]byte{1}}); err != nil {
		t.Error(err)
	}
	for i := range 90 {
		c.must(1, write(api.OpPut, fmt.Sprintf("d-%d", i%10), large))
	}
	if within(2*time.Second, func() bool { return slow.raft.LastIndex() == l.raft.LastIndex() }) {
		t.Errorf("the follower has taken entries up to %d, and its machine is at %d", slow.raft.LastIndex(), slow.applied.load())
	}
	release()
	c.equal(1)
}
