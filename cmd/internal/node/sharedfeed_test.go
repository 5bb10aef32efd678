package node

import (
	"fmt"
	"sync"
	"testing"

	dto "github.com/prometheus/client_model/go"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
)

// peerRequests counts the requests of some kinds that the nodes have served to each other.
func peerRequests(t *testing.T, d *Dev, kinds ...api.Kind) (total int) {
	t.Helper()
	for _, n := range d.Nodes() {
		for _, kind := range kinds {
			var m dto.Metric
			if err := n.metrics.requests.WithLabelValues("peer", kind.String(), api.CodeOK.String()).Write(&m); err != nil {
				t.Fatal(err)
			}
			total += int(m.GetCounter().GetValue())
		}
	}
	return total
}

// A hundred identical feeds cause at most twice the peer reads of one.
func TestFeedsShareReads(t *testing.T) {
	t.Parallel()
	d := startStable(t)
	defer stopDev(t, d)
	db := dial(t, d)
	reads := func(count int) int {
		c := db.Collection(fmt.Sprint("c", count))
		put := func(n int) {
			if _, err := c.Put(t.Context(), fmt.Sprint(n), client.D{"n": n}); err != nil {
				t.Fatal(err)
			}
		}
		put(-1)
		before := peerRequests(t, d, api.KindGroupChanges, api.KindGroupChanged)
		const writes = 20
		var delivered [writes]sync.WaitGroup
		var readers sync.WaitGroup
		for range count {
			f, err := c.Watch(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			for n := range writes {
				delivered[n].Add(1)
			}
			readers.Go(func() {
				for n := range writes {
					if !f.Next(t.Context()) || f.Event().Document.ID != fmt.Sprint(n) {
						t.Errorf("event %d: %+v, %v", n, f.Event(), f.Err())
					}
					delivered[n].Done()
				}
			})
		}
		for n := range writes {
			put(n)
			delivered[n].Wait()
		}
		readers.Wait()
		return peerRequests(t, d, api.KindGroupChanges, api.KindGroupChanged) - before
	}
	one, hundred := reads(1), reads(100)
	if t.Logf("peer reads: %d for one feed, %d for a hundred", one, hundred); one == 0 || hundred > 2*one {
		t.Error("the feeds do not share their reads")
	}
}
