package exec

import (
	"fmt"
	"slices"
	"sync/atomic"
	"testing"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
	. "github.com/impossibledb/idb/router/routertest"
)

func findIDs(t *testing.T, c *FakeCluster, filter string) []string {
	t.Helper()
	docs, _, err := c.Find(t.Context(), "n1", &api.FindRequest{Collection: "items", Filter: Value(t, filter), NoCursor: true})
	if err != nil {
		t.Error(err)
	}
	return IdsOf(docs)
}

// A query by a unique key sends two requests, also beside other writes. After a write of its document, or with
// another leader, it validates once more.
func TestOneRoundRequests(t *testing.T) {
	c := NewFakeCluster(t, 6, 8)
	for n := range 40 {
		c.Put("n2", "items", fmt.Sprint(n), M{"u": n})
	}
	c.Held(t, "items", c.CreateUnique(t, "items", By("u")))
	lead := func(replica int) {
		for _, g := range c.Places.View().Groups {
			others := slices.DeleteFunc(slices.Clone(g.Replicas), func(n placement.NodeID) bool { return n == "n1" })
			c.Groups[g.ID].SetLeader(others[replica])
			c.Nodes["n1"].Router.NoteLeader(g.ID, others[replica])
		}
	}
	writeOthers := func() {
		for n := 1; n < 40; n++ {
			c.Put("n2", "items", fmt.Sprint(n), M{"u": n, "other": true})
		}
	}
	for _, tc := range []struct {
		name      string
		before    func()
		validates bool
	}{
		{"first", func() { lead(0) }, true},
		{"repeated", func() {}, false},
		{"other writes", writeOthers, false},
		{"written", func() { c.Put("n2", "items", "0", M{"u": 0, "other": true}) }, true},
		{"repeated", func() {}, false},
		{"other leaders", func() { lead(1) }, true},
	} {
		tc.before()
		c.Mu.Lock()
		clear(c.Calls)
		c.Mu.Unlock()
		ids := findIDs(t, c, `{"u":0}`)
		c.Mu.Lock()
		if !slices.Equal(ids, []string{"0"}) || c.Calls[api.KindValidatedRead] != 2 || c.Calls[api.KindUnchanged] > 0 != tc.validates {
			t.Errorf("%s: found %v with the requests %v", tc.name, ids, c.Calls)
		}
		c.Mu.Unlock()
	}
}

// entryApartFromDocument returns a cluster in which a has the value 1 and b the value 2, and the group of a. Another
// group has the entry of a: the response for the entry would replace the log position that the gateway knows.
func entryApartFromDocument(t *testing.T) (*FakeCluster, *FakeGroup) {
	for range 20 { // the entry's partition depends on when the index is created
		c := NewFakeCluster(t, 6, 8)
		c.Put("n2", "items", "a", M{"v": 1})
		c.Put("n2", "items", "b", M{"v": 2})
		c.Held(t, "items", c.CreateByValue(t, "items", Global(By("v"))))
		v := c.Places.View()
		items, _ := v.Collection("items")
		ofA := c.Groups[v.Owner(router.PartitionOf(v, items, "a"))]
		var reads atomic.Int32
		ofA.Looks = func(validates bool) {
			if !validates {
				reads.Add(1)
			}
		}
		findIDs(t, c, `{"v":1}`)
		if reads.Load() == 1 {
			return c, ofA
		}
	}
	t.Fatal("the entry is always in the group of its document")
	return nil, nil
}

// A value passes from a to b after the query has read and validated its entries. At every instant one of them has it.
func TestOneRoundOfOneInstant(t *testing.T) {
	for _, learnsMeanwhile := range []bool{false, true} {
		c, ofA := entryApartFromDocument(t)
		x := Component[*Executor](c.Nodes["n1"].Router)
		var reads atomic.Int32
		for _, core := range c.Groups {
			core.Looks = func(validates bool) {
				if validates {
					return
				}
				switch reads.Add(1) {
				case 1: // another query learns of the coming writes before this one asks for a
					if learnsMeanwhile {
						x.positions.learn(ofA.ID, logPosition{leader: ofA.Leading(), term: 3, index: ofA.Machine.Applied() + 100})
					}
				case 2:
					c.Put("n2", "items", "b", M{"v": 1})
					c.Put("n2", "items", "a", M{"v": 2})
				}
			}
		}
		if ids := findIDs(t, c, `{"v":1}`); !slices.Equal(ids, []string{"b"}) {
			t.Errorf("found %v, want b", ids)
		}
	}
}
