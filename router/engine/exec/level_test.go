package exec

import (
	"strings"
	"testing"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/placement"
	. "github.com/impossibledb/idb/router/routertest"
)

// A stale query asks nobody while this node's replicas have what is recent enough, also
// without a leader. One at the level snapshot sees what its client has written.
func TestLevels(t *testing.T) {
	c := NewFakeCluster(t, 3, 4)
	FillItems(t, c, 40)
	count := func(node placement.NodeID, level api.Level, most time.Duration, seen uint64) (uint64, uint64) {
		t.Helper()
		_, page, err := c.Find(t.Context(), node, &api.FindRequest{Collection: "items", Want: api.WantCount, Level: level, MaxStale: uint64(most.Microseconds()), Seen: seen})
		if err != nil {
			t.Fatal(err)
		}
		return page.Count, page.Time
	}
	calls := func() (n int) {
		c.Mu.Lock()
		defer c.Mu.Unlock()
		for _, k := range c.Calls {
			n += k
		}
		return n
	}
	if n, _ := count("n2", api.LevelStale, time.Hour, 0); n != 40 {
		t.Errorf("the first stale query finds %d documents of 40", n)
	}
	if _, err := c.Write("n1", &api.WriteRequest{Collection: "items", Items: []api.WriteItem{{Op: api.OpPut, ID: "new", Body: Body(t, M{"n": 1})}}}); err != nil {
		t.Fatal(err)
	}
	wrote := uint64(c.Clock.Now())
	if n, at := count("n2", api.LevelStale, time.Hour, 0); n != 40 || at >= wrote {
		t.Errorf("a stale query finds %d documents at %d, want the 40 of before %d", n, at, wrote)
	}
	withToken := api.FindRequest{Collection: "items", Want: api.WantCount, Level: api.LevelStale, MaxStale: uint64(time.Hour.Microseconds()), NotBefore: wrote}
	if _, page, err := c.Find(t.Context(), "n2", &withToken); err != nil || page.Count != 41 {
		t.Errorf("a stale query with a commit token: %+v, %v, want all 41 documents", page, err)
	}
	if n, at := count("n2", api.LevelSnapshot, 0, wrote); n != 41 || at < wrote {
		t.Errorf("a query at the level snapshot finds %d documents at %d, want all 41 at %d or later", n, at, wrote)
	}
	c.Nodes["n2"].Router.Opts.Settled = make(chan struct{}) // it has just started
	for _, level := range []api.Level{api.LevelStale, api.LevelSnapshot} {
		if n, at := count("n2", level, time.Hour, 0); n != 41 {
			t.Errorf("a node that does not know the time of day finds %d documents at %d, want all 41", n, at)
		}
	}
	c.Nodes["n2"].Router.Opts.Settled = nil
	for _, core := range c.Groups {
		core.SetLeader("")
	}
	before := calls()
	if n, _ := count("n2", api.LevelStale, time.Hour, 0); n != 40 || calls() != before {
		t.Errorf("without leaders a stale query finds %d documents, with %d calls to other nodes", n, calls()-before)
	}
	for want, req := range map[string]api.FindRequest{
		"at least one microsecond": {Level: api.LevelStale},
		"leave one of them out":    {Level: api.LevelSnapshot, AtTime: 1},
		"upgrade it":               {Level: 9},
	} {
		req.Collection = "items"
		if _, _, err := c.Find(t.Context(), "n1", &req); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("level %d: %v, want %q", req.Level, err, want)
		}
	}
}
