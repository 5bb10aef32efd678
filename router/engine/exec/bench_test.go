package exec

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/router"
	. "github.com/impossibledb/idb/router/routertest"
	"github.com/impossibledb/idb/shardgroup"
	"github.com/impossibledb/idb/txn/hlc"
)

// instant is a group that does everything at once: what is left is the router.
type instant struct{ FakeReplica }

func (instant) Propose(context.Context, fsm.Command) (fsm.Result, error) {
	return fsm.Result{Wire: api.WriteResult{Version: 1, Time: 1}}, nil
}

func (instant) ProposeMany(_ context.Context, cs []fsm.Command) []shardgroup.Outcome {
	return make([]shardgroup.Outcome, len(cs))
}

func (g instant) BeginSnapshot(at hlc.Timestamp, f fsm.Footprint) func(context.Context) (fsm.Snapshot, error) {
	return func(context.Context) (fsm.Snapshot, error) { return g.Core.Machine.Read(at, f), nil }
}

func BenchmarkServe(b *testing.B) {
	t := b
	c := NewFakeCluster(t, 1, 1)
	c.Put("n1", "users", "u1", M{"name": "x"})
	for i := range 100 {
		c.Put("n1", "users", fmt.Sprintf("u%d", i), M{"name": "x"})
	}
	n := c.Nodes["n1"]
	o := n.Router.Opts
	o.Groups = GroupsFunc(func() router.Group { g, _ := n.Group(1); return instant{g.(FakeReplica)} })
	r := NewFakeNode(o)
	payload := Body(t, M{"name": "somebody", "pad": string(make([]byte, 900))})
	number, err := c.Number("n1", "users", false)
	if err != nil {
		b.Fatal(err)
	}
	write := api.Append(nil, &api.WriteRequest{Collection: "users", Number: number, Direct: true, Items: []api.WriteItem{{
		Op: api.OpPut, ID: "u1", Body: payload, RequestID: c.RequestID(),
	}}})
	many := &api.WriteRequest{Collection: "users", Number: number, Direct: true}
	for i := range 100 {
		many.Items = append(many.Items, api.WriteItem{Op: api.OpPut, ID: fmt.Sprintf("u%d", i), Body: payload, RequestID: c.RequestID()})
	}
	bulk := api.Append(nil, many)
	get := api.Append(nil, &api.GetRequest{Collection: "users", Direct: true, IDs: []string{"u1"}})
	for _, x := range []struct {
		name string
		kind api.Kind
		body []byte
	}{{"put", api.KindWrite, write}, {"bulk100", api.KindWrite, bulk}, {"get", api.KindGet, get}} {
		b.Run(x.name, func(b *testing.B) {
			b.ReportAllocs()
			var out []byte
			for b.Loop() {
				reply, err := r.Serve(context.Background(), x.kind, x.body, nil)
				if err != nil {
					b.Fatal(err)
				}
				out = api.Append(out[:0], reply)
			}
		})
	}
}

const benchDocuments = 50_000

// fillBench makes a cluster with 50,000 documents of 1 KiB.
func fillBench(b *testing.B) *FakeCluster {
	b.Helper()
	c := NewFakeCluster(b, 1, 8)
	const count = benchDocuments
	pad := strings.Repeat("x", 800)
	for at := 0; at < count; at += 1000 {
		req := &api.WriteRequest{Collection: "users"}
		for i := at; i < at+1000; i++ {
			req.Items = append(req.Items, api.WriteItem{Op: api.OpPut, ID: fmt.Sprintf("user%08d", i), Body: Body(b, M{
				"owner": fmt.Sprintf("o%d", i/10), "score": i * 7919 % 1_000_000, "age": 18 + i%70, "city": fmt.Sprintf("city-%d", i%997), "active": true, "tags": "red", "pad": pad,
			})})
		}
		if _, err := c.Write("n1", req); err != nil {
			b.Fatal(err)
		}
	}
	return c
}

// BenchmarkGroup makes 70 groups of 50,000 documents of 1 KiB, with a count and an average: from the
// documents, and from an index that stores the fields.
func BenchmarkGroup(b *testing.B) {
	c := fillBench(b)
	spec := By("city")
	spec.Include = []string{"age", "score"}
	c.CreateIndex(b, "users", spec)
	for name, hint := range map[string]string{"documents": noIndex, "entries": ""} {
		b.Run(name, func(b *testing.B) {
			for b.Loop() {
				_, page, err := c.Find(b.Context(), "n1", &api.FindRequest{Collection: "users", Hint: hint, Want: api.WantGroups, Group: Value(b, `{"_id":"$age","n":{"$count":{}},"mean":{"$avg":"$score"}}`)})
				if err != nil || doc.Raw(page.Values).Len() != 70 {
					b.Fatal(page, err)
				}
			}
			b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(b.N)/benchDocuments, "ns/document")
		})
	}
}

// BenchmarkFind looks for ten of 50,000 documents of 1 KiB without an index.
func BenchmarkFind(b *testing.B) {
	c := fillBench(b)
	for b.Loop() {
		docs, _, err := c.Find(b.Context(), "n1", &api.FindRequest{Collection: "users", Filter: Value(b, `{"owner":"o77"}`)})
		if err != nil || len(docs) != 10 {
			b.Fatalf("%d documents, %v", len(docs), err)
		}
	}
	b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(b.N)/benchDocuments, "ns/document")
}
