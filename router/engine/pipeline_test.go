package engine

import (
	"fmt"
	"slices"
	"testing"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/placement"
	. "github.com/impossibledb/idb/router/routertest"
)

// fillOrders writes 10 customers, and 40 orders of two items.
func fillOrders(c *FakeCluster) {
	for i := range 40 {
		c.Put("n1", "customers", fmt.Sprint(i%10), M{"name": i % 10})
		c.Put("n1", "orders", fmt.Sprint(i), M{"n": i, "customer": fmt.Sprint(i % 10), "items": []M{{"sku": i % 2, "qty": 1}, {"sku": 2, "qty": 3}}})
	}
}

func logEntries(c *FakeCluster) (n uint64) {
	for _, g := range c.Groups {
		g.Mu.Lock()
		n += g.Index
		g.Mu.Unlock()
	}
	return n
}

const joinCustomer = `{"$lookup":{"from":"customers","localField":"customer","foreignField":"_id","as":"c"}}`

// A small join sends one find for each collection, validates both in one round, and writes no log entry.
func TestSmallJoinIsOptimistic(t *testing.T) { InVirtualTime(t, testSmallJoinIsOptimistic) }

func testSmallJoinIsOptimistic(t *testing.T) {
	c := NewFakeCluster(t, 3, 6)
	fillOrders(c)
	for _, join := range []string{
		joinCustomer,
		`{"$lookup":{"from":"customers","let":{"id":"$customer"},"pipeline":[{"$match":{"$expr":{"$eq":["$_id","$$id"]}}}],"as":"c"}}`,
	} {
		c.Mu.Lock()
		clear(c.Calls)
		c.Mu.Unlock()
		entries, finds := logEntries(c), 0
		q := pipelineOver(t, "orders", `[{"$sort":{"n":-1}},{"$limit":20},`+join+`,{"$project":{"_id":0,"c":"$c.name"}}]`)
		got := observeQuery(t, sessionAt(c, "n1"), q, func(*api.FindRequest) { finds++ })
		if len(got) != 20 || got[0] != `{"c":[9]}` || got[19] != `{"c":[0]}` {
			t.Errorf("%s: got %s", join, got)
		}
		c.Mu.Lock()
		calls := fmt.Sprint(c.Calls)
		c.Mu.Unlock()
		if want := fmt.Sprint(map[api.Kind]int{api.KindUnchanged: 2}); finds != 2 || logEntries(c) != entries || calls != want {
			t.Errorf("%s: %d finds, %d log entries and the messages %s, want 2, 0 and %s", join, finds, logEntries(c)-entries, calls, want)
		}
	}
}

// A join at a snapshot sees a write that was acknowledged by another group than the one that it reads first.
func TestJoinSeesAcknowledgedWrite(t *testing.T) {
	c := NewFakeCluster(t, 1, 4)
	fillOrders(c)
	for i := range 10 {
		c.Put("n1", "customers", fmt.Sprint(i), M{"name": "new"})
		q := pipelineOver(t, "orders", fmt.Sprintf(`[{"$match":{"_id":"%d"}},%s,{"$project":{"_id":0,"c":"$c.name"}}]`, i, joinCustomer))
		q.Explain = true // it is never optimistic
		if got := observeQuery(t, sessionAt(c, "n1"), q, func(*api.FindRequest) {}); !slices.Equal(got, []string{`{"c":["new"]}`}) {
			t.Errorf("order %d: got %s, want the new name", i, got)
		}
	}
}

// The shards unwind and group from level 4 on. Released nodes are sent no such request.
func TestUnwindAtShards(t *testing.T) {
	for level, want := range map[placement.Level]api.Want{placement.Level3: api.WantDocuments, placement.Level4: api.WantGroups} {
		c := NewClusterAtLevel(t, 2, 2, level)
		fillOrders(c)
		q := pipelineOver(t, "orders", `[{"$match":{"n":{"$lt":30}}},{"$unwind":"$items"},{"$match":{"items.sku":{"$gt":0}}},
			{"$group":{"_id":"$items.sku","n":{"$sum":"$items.qty"}}},{"$sort":{"n":-1}}]`)
		for _, at := range []uint64{0, 1, 1, 1} { // an optimistic read; at a snapshot from documents, and from columns
			q.AtTime = at * uint64(c.Clock.Now())
			var sent []api.Want
			got := observeQuery(t, sessionAt(c, "n1"), q, func(req *api.FindRequest) {
				if sent = append(sent, req.Want); level < placement.Level4 && doc.Raw(req.Group).Kind() == doc.KindArray {
					t.Error("a released node cannot read the request")
				}
			})
			if !slices.Equal(got, []string{`{"_id":2,"n":90}`, `{"_id":1,"n":15}`}) || !slices.Equal(sent, []api.Want{want}) {
				t.Errorf("level %d: got %s from requests for %v", level, got, sent)
			}
		}
	}
}

// A $group that takes the first document of each value of the sort reads little more than those from an index.
func TestFirstOfEach(t *testing.T) {
	c := NewFakeCluster(t, 1, 2)
	for from := 0; from < 3000; from += 500 {
		req := &api.WriteRequest{Collection: "readings"}
		for i := from; i < from+500; i++ {
			device := []string{`"device":null,`, "", `"device":1,`, `"device":2,`, `"device":"a",`, `"device":"b",`}[i%6]
			body := fmt.Sprintf(`{%s"site":%d,"at":%d,"value":%d}`, device, i/6%2, i*7919%1000, i)
			req.Items = append(req.Items, api.WriteItem{Op: api.OpPut, ID: fmt.Sprint(i), Body: rawJSON(t, body)})
		}
		if _, err := c.Write("n1", req); err != nil {
			t.Fatal(err)
		}
	}
	c.CreateIndex(t, "readings", By("device", "-at"))
	c.CreateIndex(t, "readings", By("site", "device", "at"))
	const group = `{"$group":{"_id":"$device","value":{"$first":"$value"}}},{"$sort":{"_id":1}}`
	for _, first := range []string{
		`{"$sort":{"device":1,"at":-1}}`,
		`{"$sort":{"device":-1,"at":1}}`,
		`{"$sort":{"device":1}}`,
		`{"$match":{"device":{"$in":[1,"b"]}}},{"$sort":{"device":-1,"at":1}}`,
		`{"$match":{"site":1}},{"$sort":{"device":1,"at":1}}`,
		`{"$match":{"value":{"$mod":[5,0]}}},{"$sort":{"device":1,"at":-1}}`,
	} {
		want := observeQuery(t, sessionAt(c, "n1"), pipelineOver(t, "readings", `[`+first+`,{"$limit":3000},`+group+`]`), func(*api.FindRequest) {})
		var sent api.FindRequest
		got := observeQuery(t, sessionAt(c, "n1"), pipelineOver(t, "readings", `[`+first+`,`+group+`]`), func(req *api.FindRequest) { sent = *req })
		if !slices.Equal(got, want) {
			t.Errorf("%s: %s differs without the limit: %s", first, want, got)
		}
		if _, page, err := c.Find(t.Context(), "n1", &sent); err != nil || page.Cost.Docs > 150 {
			t.Errorf("%s: the cost is %+v, %v", first, page.Cost, err)
		}
	}
}
