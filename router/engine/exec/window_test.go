package exec

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/scan"
	. "github.com/impossibledb/idb/router/routertest"
)

// fillMixed stores documents with IDs of several types. It returns them by ID.
func fillMixed(t *testing.T, c *FakeCluster, count int) map[string]doc.Raw {
	stored := map[string]doc.Raw{}
	req := &api.WriteRequest{Collection: "items"}
	for i := range count {
		value := []string{fmt.Sprint(i), fmt.Sprintf(`"s\u0000%d"`, i), fmt.Sprintf(`{"k":%d}`, i), fmt.Sprint(i)}[i%4]
		id, _ := doc.IDOf(Value(t, value))
		stored[id] = Value(t, fmt.Sprintf(`{"n":%d,"rare":%d,"pad":%q}`, i, i*7919%count, strings.Repeat("p", i%300)))
		req.Items = append(req.Items, api.WriteItem{Op: api.OpPut, ID: id, Body: stored[id]})
		if len(req.Items) == 500 || i == count-1 {
			if _, err := c.Write("n1", req); err != nil {
				t.Fatal(err)
			}
			req.Items = nil
		}
	}
	return stored
}

// A scan that reads windows of IDs returns what a loop over the documents does, in pages of any size.
func TestScanInWindows(t *testing.T) {
	scan.UsesScanCache = false
	defer func() { scan.UsesScanCache = true }()
	compareScans(t)
}

// So does a scan of the cache, which the first queries fill.
func TestScanOfCache(t *testing.T) { compareScans(t) }

func compareScans(t *testing.T) {
	c := NewSizedCluster(t, 1, 1, 0, 61)
	withoutTimeLimits(t, c)
	stored := fillMixed(t, c, 3000)
	r := anything{rand.New(rand.NewPCG(1, 2))}
	for n := range 150 {
		q := api.FindRequest{Collection: "items", MaxDocs: uint32(r.IntN(2) * (50 + r.IntN(900))), MaxBytes: uint32(r.IntN(2) * (5000 + r.IntN(100_000)))}
		q.Filter = Value(t, r.of(`{}`, `{"rare":7}`, `{"rare":{"$lt":200}}`, `{"n":{"$gt":2500}}`, `{"_id":{"$gte":700,"$lt":2000}}`,
			`{"_id":{"$gt":{"k":1000}}}`, `{"_id":{"$lte":"s\u00002"},"rare":{"$gt":50}}`))
		q.Sort = Value(t, r.of("", "", `{"_id":1}`, `{"_id":-1}`))
		q.Limit, q.Skip = uint64(r.IntN(2)*r.IntN(1500)), uint64(r.IntN(2)*r.IntN(2)*r.IntN(1200))
		c.Nodes["n1"].Router.Opts.FindDocs = r.IntN(2) * (100 + r.IntN(2000))
		if scan.TimeSlice = time.Hour; n%10 == 0 {
			scan.TimeSlice = 0 // every window is given up
		}
		want, _ := naive(t, &q, stored)
		if got, _, _ := c.All(t, &q); !slices.Equal(got, want) {
			t.Fatalf("query %d, %s sorted by %s: %d documents, want %d", n, doc.Raw(q.Filter).JSON(), doc.Raw(q.Sort).JSON(), len(got), len(want))
		}
	}
}

// A document after the limit cannot fail a scan, although its window is examined.
func TestWindowAfterLimit(t *testing.T) {
	c := NewSizedCluster(t, 1, 1, 0, 61)
	withoutTimeLimits(t, c)
	fillOrders(t, c, 1000)
	q := api.FindRequest{Collection: "orders", Filter: Value(t, `{"$expr":{"$divide":[1,{"$subtract":["$_id",20]}]}}`), Limit: 20}
	if docs, _, err := c.Find(t.Context(), "n1", &q); len(docs) != 20 || err != nil {
		t.Errorf("got %d documents and %v, want 20", len(docs), err)
	}
	q.Limit = 21
	if _, _, err := c.Find(t.Context(), "n1", &q); CodeOf(err) != api.CodeQueryFailed {
		t.Errorf("got %v, want the failure of the division", err)
	}
}

// A query without a condition on the first field of an index seeks in it once for each value of that field.
func TestSkipScan(t *testing.T) {
	c := NewFakeCluster(t, 1, 2)
	withoutTimeLimits(t, c)
	stored := fillOrders(t, c, 3000)
	c.CreateIndex(t, "orders", By("state", "-date"))
	for _, filter := range []string{`{"date":17}`, `{"date":{"$in":[1,500,5000]}}`, `{"date":{"$gt":995},"shop":1}`} {
		for _, optimistic := range []bool{false, true} {
			q := api.FindRequest{Collection: "orders", Filter: Value(t, filter), Explain: true, NoCursor: optimistic}
			want, _ := naive(t, &q, stored)
			got, _, uses := c.All(t, &q)
			if !slices.Equal(got, want) || examined(uses) > 12 || !strings.Contains(uses[0].How, "skip scan") {
				t.Errorf("%s: found %d of %d documents by %+v", filter, len(got), len(want), uses)
			}
		}
	}
}
