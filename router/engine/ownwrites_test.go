package engine

import (
	"context"
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm/testutil"
	"github.com/impossibledb/idb/placement"
	. "github.com/impossibledb/idb/router/routertest"
	"github.com/impossibledb/idb/txn/session"
)

// carrying counts the writes that the queries of a transaction carry.
type carrying struct {
	*backend
	writes int
}

func (b *carrying) Find(ctx context.Context, req *api.FindRequest) (api.FindPage, error) {
	b.writes += len(req.Own)
	return b.backend.Find(ctx, req)
}

func newCarrying(c *FakeCluster) *carrying {
	return &carrying{backend: &backend{s: Component[*Engine](c.Nodes["n1"].Router).NewSession(nil)}}
}

func TestUpsertsCarryFewWrites(t *testing.T) {
	const keys = 200
	for _, key := range []string{`%d`, `"k%d"`} {
		c := NewFakeCluster(t, 1, 2)
		c.Put("n1", "c", "first", M{})
		b := newCarrying(c)
		tx := session.Begin(b, session.Options{})
		for i := range 2 * keys {
			filter := Value(t, fmt.Sprintf(`{"tenant":1,"sku":`+key+`}`, i%keys))
			upsert := api.FindRequest{Collection: "c", Filter: filter, Update: Value(t, `{"$inc":{"n":1}}`), Upsert: true, Limit: 1}
			if _, err := tx.WriteWhere(t.Context(), &session.FilterWrite{Query: upsert}); err != nil {
				t.Fatal(err)
			}
		}
		if _, err := tx.Commit(t.Context()); err != nil {
			t.Fatal(err)
		}
		if ids, _, _ := c.All(t, &api.FindRequest{Collection: "c", Filter: Value(t, `{"n":2}`)}); len(ids) != keys || b.writes > 5*keys {
			t.Errorf("%d documents, and the queries carried %d writes", len(ids), b.writes)
		}
	}
}

// A query with an equality has the result of the same query inside $and, which carries all writes.
func TestIndexedWritesGiveTheSameResults(t *testing.T) {
	rng := rand.New(rand.NewPCG(testutil.Seed(t), 0))
	pick := func(choices ...string) string { return choices[rng.IntN(len(choices))] }
	scalar := func() string {
		return pick(`1`, `1.0`, `{"$numberDecimal":"1.00"}`, `2`, `2.5`, `{"$numberDecimal":"2.5"}`, `"a"`, `"A"`, `{"$symbol":"a"}`, `true`, `null`)
	}
	value := func() string {
		return fmt.Sprintf(pick(`%[1]s`, `%[1]s`, `[%s,%s]`, `[[%s],%s]`, `{"x":%[1]s}`, `[{"x":%s},{"x":[%s]}]`), scalar(), scalar())
	}
	for _, collation := range []string{"", `{"locale":"en","strength":2}`} {
		c := NewFakeCluster(t, 1, 2)
		b := newCarrying(c)
		if collation != "" {
			if _, e := b.s.Alter(t.Context(), &api.AlterRequest{Name: "c", Action: api.AlterCreate, RequestID: c.RequestID()}); e != nil {
				t.Fatal(e)
			}
			policy := api.PolicyChange{Kind: api.PolicyCollation, Body: Value(t, collation)}
			c.Place(placement.Command{SetPolicy: &placement.SetPolicy{Request: c.RequestID(), Collection: "c", Change: policy}})
			if b.s.DefaultCollation("c") == nil {
				t.Fatal("the collection has no default collation")
			}
		}
		for i := range 40 {
			c.One("n1", "c", api.WriteItem{Op: api.OpPut, ID: fmt.Sprint(i), Body: Value(t, `{"v":`+value()+`}`)})
		}
		tx := session.Begin(b, session.Options{})
		for range testutil.Rounds(2000, 300) {
			item := api.WriteItem{Op: api.OpPut, ID: fmt.Sprint(rng.IntN(80)), Body: Value(t, `{"v":`+value()+`}`)}
			switch rng.IntN(5) {
			case 0:
				item.Op, item.Body = api.OpDelete, nil
			case 1:
				item.Op, item.Body = api.OpUpsert, Value(t, `{"$set":{"v":`+value()+`}}`)
			}
			if _, err := tx.Write(t.Context(), "c", item); err != nil {
				t.Fatal(err)
			}
			filter := fmt.Sprintf(pick(`{"v":%[1]s}`, `{"v.x":%[1]s}`, `{"v":{"$eq":%[1]s}}`, `{"v.0":%[1]s}`, `{"_id":"%[2]d","v":%[1]s}`), scalar(), rng.IntN(80))
			req := api.FindRequest{Collection: "c", Sort: Value(t, pick(`{"_id":1}`, `{"_id":-1}`)), Limit: uint64(rng.IntN(3))}
			var results [2]string
			for i, text := range []string{filter, `{"$and":[` + filter + `]}`} {
				req.Filter = Value(t, text)
				page, err := tx.Query(t.Context(), req)
				if err != nil {
					t.Fatal(err)
				}
				results[i] = fmt.Sprint(page.Docs)
			}
			if results[0] != results[1] {
				t.Fatalf("%s with the collation %q:\n%s, want\n%s", filter, collation, results[0], results[1])
			}
		}
	}
}
