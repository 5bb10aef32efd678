package live_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm/testutil"
	"github.com/impossibledb/idb/fsm/testutil/race"
	. "github.com/impossibledb/idb/router/routertest"
)

func filled(t *testing.T, documents int) *FakeCluster {
	c := NewFakeCluster(t, 2, 1)
	ids := make([]string, documents)
	for i := range ids {
		ids[i] = fmt.Sprintf("%05d", i)
	}
	Fill(t, c, "c", ids, 0)
	return c
}

func TestEqualQueriesSharePatches(t *testing.T) {
	c := filled(t, 100)
	for name, level := range map[string]api.Level{"strict": api.LevelStrict, "stale": api.LevelStale} {
		cl, req := newClient(t, c), find(t, "c")
		if req.Level = level; level == api.LevelStale {
			req.MaxStale = uint64(time.Minute.Microseconds())
		}
		first, second := cl.add(req), cl.add(req)
		before := statsOf(c).Reads
		if e := cl.try(api.LiveRequest{}); e != nil {
			t.Fatal(e)
		}
		a, b := first.last.Patches, second.last.Patches
		if reads := statsOf(c).Reads - before; len(a) == 0 || &a[0] != &b[0] || reads > 1 {
			t.Errorf("%s: %d and %d patches of their own, after %d reads", name, len(a), len(b), reads)
		}
		cl.session.Close()
	}
}

func TestUpdateCostsLessThanItsResult(t *testing.T) {
	const updates = 20
	cost := func(documents int) int {
		c := filled(t, documents)
		cl := newClient(t, c)
		cl.add(find(t, "c"))
		cl.sync()
		defer cl.check()
		return testutil.Allocated(func() {
			for n := range updates {
				put(t, c, "c", "00005", fmt.Sprintf(`{"n":%d}`, n))
				cl.sync()
			}
		})
	}
	// Under the race detector, Pebble allocates a stack trace for each file that it reads, and only the large collection has files.
	if small, large := cost(100), cost(5000); large-small > updates*20_000 && !race.Enabled {
		t.Errorf("%d updates allocate %d bytes with 100 documents, and %d with 5,000", updates, small, large)
	}
}
