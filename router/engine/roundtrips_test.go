package engine

import (
	"errors"
	"fmt"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/routertest"
)

// peerCalls counts the requests of some kinds that nodes send each other during fn.
func peerCalls(c *routertest.FakeCluster, fn func(), kinds ...api.Kind) int {
	total := func() (n int) {
		c.Mu.Lock()
		defer c.Mu.Unlock()
		for _, kind := range kinds {
			n += c.Calls[kind]
		}
		return n
	}
	before := total()
	fn()
	return total() - before
}

// An insert with a unique value reads nothing first. If its ID and its value are both taken, it reports the ID.
func TestUniqueInsertReadsNothing(t *testing.T) {
	c := routertest.NewFakeCluster(t, 2, 1)
	c.Put("n1", "c", "first", routertest.M{"k": -1})
	c.CreateUnique(t, "c", routertest.By("k"))
	for _, g := range c.Groups {
		g.SetLeader(placement.NodeID("n2"))
	}
	insert := func(id, value int) error {
		one := Insertion{ID: strconv.Itoa(id), Body: routertest.Body(t, routertest.M{"k": value})}
		did, err := nodeSession(c).Insert(t.Context(), BatchOptions{}, "c", []Insertion{one}, nil)
		if len(did.Failures) > 0 {
			return did.Failures[0].Err
		}
		return err
	}
	const documents = 20
	reads := peerCalls(c, func() {
		for i := range documents {
			if err := insert(i, i); err != nil {
				t.Fatal(err)
			}
		}
	}, api.KindGet, api.KindVotedGet)
	if reads > 1 { // the first attempt may be older than the index
		t.Errorf("%d inserts sent %d reads", documents, reads)
	}
	for i := range documents {
		for _, value := range []int{i, (i + 1) % documents, documents} {
			if err := insert(i, value); !errors.Is(err, errIDExists) {
				t.Errorf("ID %d with value %d: %v", i, value, err)
			}
		}
		if err := insert(documents, i); router.CodeOf(err) != api.CodeDuplicateValue {
			t.Errorf("a new ID with value %d: %v", i, err)
		}
	}
	if err := insert(documents, documents); err != nil {
		t.Errorf("a rejected insert has kept its value: %v", err)
	}
}

// A count of more than 1,000 documents in a multikey index needs no snapshot, and counts each document once.
func TestMultikeyCountIsOptimistic(t *testing.T) {
	c := routertest.NewFakeCluster(t, 1, 1)
	var all []Insertion
	for i := range 3000 {
		all = append(all, Insertion{Index: i, ID: fmt.Sprint(i), Body: routertest.Body(t, routertest.M{"a": []int{i, i + 1}})})
	}
	if _, err := nodeSession(c).Insert(t.Context(), BatchOptions{}, "c", all, nil); err != nil {
		t.Fatal(err)
	}
	spec := routertest.By("a")
	spec.Name = "a"
	c.CreateIndex(t, "c", spec)
	req := api.FindRequest{Collection: "c", Want: api.WantCount, NoCursor: true, Hint: "a", Filter: routertest.Value(t, `{"a":{"$gt":1800}}`)}
	_, page, err := c.Find(t.Context(), "n1", &req)
	if err != nil || page.Count != 1200 || page.Time != 0 || page.Cost.Docs != 0 {
		t.Errorf("%+v, %v", page, err)
	}
}

// A small query of a missing collection confirms that with one read of the catalog.
func TestMissingCollectionReadsCatalogOnce(t *testing.T) {
	routertest.InVirtualTime(t, func(t *testing.T) {
		c := routertest.NewFakeCluster(t, 2, 1)
		c.Put("n1", "users", "a", routertest.M{})
		s := routertest.Component[*Engine](c.Nodes["n2"].Router).NewSession(nil)
		synctest.Wait()
		var e *api.Error
		reads := peerCalls(c, func() {
			_, e = s.findInCollection(t.Context(), &api.FindRequest{Collection: "user", NoCursor: true}, nil)
		}, api.KindPlacementWait)
		if reads != 1 || e == nil || e.Code != api.CodeCollectionNotFound || !strings.Contains(e.Message, "did you mean users?") {
			t.Errorf("%d reads of the catalog: %v", reads, e)
		}
	})
}
