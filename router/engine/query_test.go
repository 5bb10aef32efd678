package engine

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router/engine/pipeline"
	. "github.com/impossibledb/idb/router/routertest"
	"github.com/impossibledb/idb/txn/session"
)

func sessionAt(c *FakeCluster, node placement.NodeID) *Session {
	return Component[*Engine](c.Nodes[node].Router).NewSession(nil)
}

func rawJSON(t *testing.T, text string) doc.Raw {
	t.Helper()
	raw, err := doc.Form2.FromJSON([]byte(text))
	if err != nil {
		t.Fatal(err)
	}
	return raw
}

// observedReader calls a function after each request.
type observedReader struct {
	pipeline.Reader
	after func(req *api.FindRequest)
}

func (r observedReader) Find(ctx context.Context, req *api.FindRequest) (*api.FindPage, error) {
	defer r.after(req)
	return r.Reader.Find(ctx, req)
}

// observeQuery returns a query's results as JSON.
func observeQuery(t *testing.T, s *Session, q *Query, after func(*api.FindRequest)) (results []string) {
	t.Helper()
	cur, err := s.Query(t.Context(), q)
	if err != nil {
		t.Fatal(err)
	}
	defer cur.Close()
	cur.snapshot.Reader = observedReader{cur.snapshot.Reader, after}
	for {
		d, err := cur.Next(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		if d == nil {
			return results
		}
		if results = append(results, string(d.JSON())); len(results)%700 == 0 {
			cur.Held(true) // an idle cursor drops its page
		}
	}
}

func pipelineOver(t *testing.T, collection, stages string) *Query {
	return &Query{FindRequest: api.FindRequest{Collection: collection, Foreign: true}, Pipeline: rawJSON(t, stages)}
}

// A document that moves from one collection to another while a pipeline reads them is found in exactly one,
// also if the first has nothing to find, or does not exist yet.
func TestPipelineOfOneInstant(t *testing.T) {
	c := NewFakeCluster(t, 1, 2)
	c.Put("n1", "closed", "other", M{"n": 1})
	c.Put("n1", "small", "other", M{"n": 1})
	for first, stage := range map[string]string{
		"closed": `{"$match":{"_id":{"$gt":"a","$lt":"n"}}}`,
		"small":  `{"$match":{"_id":"moved"}}`,
		"find":   `{"$match":{}}`,
		"count":  `{"$count":"n"}`,
		"group":  `{"$group":{"_id":"$n"}}`,
	} {
		c.Put("n1", "open", "moved", M{"n": 1})
		reads := 0
		got := observeQuery(t, sessionAt(c, "n1"), pipelineOver(t, first, `[`+stage+`,{"$unionWith":"open"}]`), func(*api.FindRequest) {
			if reads++; reads == 1 {
				c.One("n1", "open", api.WriteItem{Op: api.OpDelete, ID: "moved"})
				c.Put("n1", first, "moved", M{"n": 1})
			}
		})
		if len(got) != 1 || reads < 2 {
			t.Errorf("%s: %s after %d reads, want one result", first, got, reads)
		}
	}
}

func TestQuery(t *testing.T) {
	c := NewFakeCluster(t, 2, 2)
	const size = 2500
	for from := 0; from < size; from += 500 {
		req := &api.WriteRequest{Collection: "c"}
		for i := from; i < from+500; i++ {
			req.Items = append(req.Items, api.WriteItem{Op: api.OpPut, ID: fmt.Sprintf("%04d", i), RequestID: c.RequestID(), Body: Body(t, M{"n": size - 1 - i, "odd": i % 2})})
		}
		if _, err := c.Write("n1", req); err != nil {
			t.Fatal(err)
		}
	}
	s := sessionAt(c, "n2")

	t.Run("only a pipeline that reads twice and much asks for a timestamp", func(t *testing.T) {
		for stages, once := range map[string]bool{
			`[{"$match":{"n":1}},{"$group":{"_id":1,"n":{"$sum":1}}}]`:                                      true,
			`[{"$match":{"n":1}},{"$group":{"_id":"$odd"}}]`:                                                true,
			`[{"$match":{"n":{"$lt":2}}},{"$skip":1}]`:                                                      true,
			`[{"$match":{"n":1}},{"$lookup":{"from":"c","localField":"n","foreignField":"n","as":"same"}}]`: false,
		} {
			var last api.FindRequest
			got := observeQuery(t, s, pipelineOver(t, "c", stages), func(req *api.FindRequest) {
				last = *req
			})
			if last.NoCursor != once || once != (last.AtTime == 0) {
				t.Errorf("%s: NoCursor %v at %d", stages, last.NoCursor, last.AtTime)
			}
			if len(got) != 1 {
				t.Errorf("%s: %s", stages, got)
			}
		}
	})

	t.Run("pages", func(t *testing.T) {
		for _, tc := range []struct {
			sort        string
			skip, limit uint64
			first, n    int
		}{{"", 0, 0, 0, size}, {"", 3, 2100, 3, 2100}, {`{"n":-1}`, 0, 0, 0, size}, {`{"n":-1}`, 7, 2200, 7, 2200}} {
			q := &Query{FindRequest: api.FindRequest{Collection: "c", Skip: tc.skip, Limit: tc.limit, MaxDocs: 300, Fields: rawJSON(t, `{"_id":1}`)}}
			if tc.sort != "" {
				q.Sort = rawJSON(t, tc.sort)
			}
			sorts := 0
			got := observeQuery(t, s, q, func(req *api.FindRequest) {
				if len(req.Sort) > 0 && !req.PlanOnly {
					sorts++
				}
				c.Put("n1", "c", "0900a", M{"n": 1600}) // too late for the query
			})
			c.One("n1", "c", api.WriteItem{Op: api.OpDelete, ID: "0900a"})
			if len(got) != tc.n || sorts > 1 {
				t.Fatalf("%+v: %d documents, the shards sorted %d times", tc, len(got), sorts)
			}
			for i, d := range got {
				if want := fmt.Sprintf(`{"_id":"%04d"}`, tc.first+i); d != want {
					t.Fatalf("%+v: result %d is %s, want %s", tc, i, d, want)
				}
			}
		}
	})

	t.Run("counts and distinct values", func(t *testing.T) {
		for want, req := range map[string]api.FindRequest{
			"2498":  {Collection: "c", Want: api.WantCount, Skip: 2},
			"4":     {Collection: "c", Want: api.WantCount, Filter: rawJSON(t, `{"odd":1}`), Limit: 4},
			"0":     {Collection: "missing", Want: api.WantCount},
			"[0,1]": {Collection: "c", Want: api.WantDistinct, Field: "odd"},
			"[]":    {Collection: "missing", Want: api.WantDistinct, Field: "odd"},
		} {
			if got := observeQuery(t, s, &Query{FindRequest: req}, func(*api.FindRequest) {}); strings.Join(got, " ") != want {
				t.Errorf("got %s, want %s", got, want)
			}
		}
	})

	t.Run("a count ends at a small limit", func(t *testing.T) {
		for _, tc := range []struct {
			filter      string
			skip, limit uint64
			want        string
		}{{`{"odd":1}`, 0, 1, "1"}, {`{"odd":1}`, 3, 100, "100"}, {`{"n":{"$lt":5}}`, 3, 4, "2"}, {`{"n":{"$lt":5}}`, 9, 4, "0"}} {
			q := &Query{FindRequest: api.FindRequest{Collection: "c", Want: api.WantCount, Filter: rawJSON(t, tc.filter), Skip: tc.skip, Limit: tc.limit}}
			got := observeQuery(t, s, q, func(req *api.FindRequest) {
				if req.Limit == 0 || req.Limit > tc.skip+tc.limit {
					t.Errorf("%+v: a request has the limit %d", tc, req.Limit)
				}
			})
			if strings.Join(got, " ") != tc.want {
				t.Errorf("%+v: got %s", tc, got)
			}
		}
	})

	t.Run("in a transaction", func(t *testing.T) {
		tx := s.Begin(session.Options{})
		if _, err := tx.Write(t.Context(), "c", api.WriteItem{Op: api.OpPut, ID: "0000", Body: Body(t, M{"n": 0, "odd": 2})}); err != nil {
			t.Fatal(err)
		}
		q := pipelineOver(t, "c", `[{"$group":{"_id":"$odd","n":{"$sum":1}}},{"$unionWith":"missing"},{"$sort":{"_id":1}}]`)
		all := &Query{FindRequest: api.FindRequest{Collection: "c"}}
		q.Tx, all.Tx = tx, tx
		if got := strings.Join(observeQuery(t, s, q, func(*api.FindRequest) {}), ""); got != `{"_id":0,"n":1249}{"_id":1,"n":1250}{"_id":2,"n":1}` {
			t.Errorf("groups with the transaction's write: %s", got)
		}
		c.Put("n1", "c", "later", M{"odd": 1})
		if got := observeQuery(t, s, all, func(*api.FindRequest) {}); len(got) != size || !strings.Contains(got[0], `"odd":2`) {
			t.Errorf("%d documents, the first is %s", len(got), got[0])
		}
		if _, err := tx.Commit(t.Context()); CodeOf(err) != api.CodeTxnConflict {
			t.Errorf("the commit after a write into what was read: %v", err)
		}
	})
}
