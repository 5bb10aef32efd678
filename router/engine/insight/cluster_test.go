package insight_test

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router/engine"
	"github.com/impossibledb/idb/router/routertest"
	_ "github.com/impossibledb/idb/router/routertest/link"
)

type M = routertest.M

// shop sends clients' requests to random nodes of a cluster in virtual time.
type shop struct {
	*routertest.FakeCluster
	t      *testing.T
	random *rand.Rand
}

func inShop(t *testing.T, test func(*shop)) {
	routertest.InVirtualTime(t, func(t *testing.T) {
		s := &shop{routertest.NewSizedCluster(t, 3, 2, 1, 7), t, rand.New(rand.NewPCG(1, 2))}
		for i := range 60 {
			s.Put("n1", "customers", fmt.Sprint("c", i), M{"name": fmt.Sprint("name", i)})
			s.Put("n1", "orders", fmt.Sprint("o", i), s.order(i))
			time.Sleep(time.Millisecond)
		}
		test(s)
	})
}

// order has a field of mixed types, one that may be null, and both integers and floats.
func (s *shop) order(i int) M {
	pick := func(values ...any) any { return values[s.random.IntN(len(values))] }
	return M{"customer": fmt.Sprint("c", i*7%60), "total": pick(i, 0.5), "code": pick(1, "a", true), "note": pick(nil, "x")}
}

func (s *shop) engine(n placement.NodeID) *engine.Engine {
	return routertest.Component[*engine.Engine](s.Nodes[n].Router)
}

func (s *shop) at(n placement.NodeID) *engine.Session { return s.engine(n).SessionOf(s.t.Context()) }
func (s *shop) anywhere() *engine.Session             { return s.at(s.Ids[s.random.IntN(3)]) }

func (s *shop) must(_ any, e *api.Error) {
	s.t.Helper()
	if e != nil {
		s.t.Fatal(e)
	}
}

func (s *shop) get(collection string, ids ...string) {
	s.must(s.anywhere().Get(s.t.Context(), &api.GetRequest{Collection: collection, IDs: ids}))
}

func (s *shop) write(collection string, items ...api.WriteItem) {
	for i := range items {
		items[i].RequestID = s.RequestID()
	}
	c, _ := s.Places.View().Collection(collection)
	s.must(s.anywhere().Write(s.t.Context(), &api.WriteRequest{Collection: collection, Number: uint32(c.ID), Items: items}))
}

func (s *shop) item(op api.WriteOp, id string, body M) api.WriteItem {
	return api.WriteItem{Op: op, ID: id, Body: routertest.Body(s.t, body)}
}

func (s *shop) find(req api.FindRequest) {
	if _, err := s.anywhere().FindPage(s.t.Context(), &req); err != nil {
		s.t.Fatal(err)
	}
}

// page returns the customers of the first orders, by a pipeline.
func (s *shop) page(n int) (customers []string) {
	q := &engine.Query{Pipeline: routertest.Value(s.t, fmt.Sprintf(`[{"$limit":%d}]`, n))}
	q.Collection = "orders"
	cur, err := s.anywhere().Query(s.t.Context(), q)
	if err != nil {
		s.t.Fatal(err)
	}
	defer cur.Close()
	for range n {
		var order struct {
			Customer string `json:"customer"`
		}
		if d, err := cur.Next(s.t.Context()); err != nil || d.Decode(&order) != nil {
			s.t.Fatal(d, err)
		}
		customers = append(customers, order.Customer)
	}
	return customers
}

// pass lets time go by, and has the nodes record it.
func (s *shop) pass(d time.Duration) {
	time.Sleep(min(d, 2*time.Minute))
	for _, n := range s.Ids {
		s.engine(n).Observer.Record(api.MetricSample{Time: uint64(time.Now().UnixMilli()), Millis: uint64(d.Milliseconds())}, s.Places.View().Collections.All())
	}
}

func (s *shop) expect(want ...string) *api.InsightsReply {
	s.t.Helper()
	reply, e := s.at("n1").Insights(s.t.Context(), &api.InsightsRequest{})
	s.must(reply, e)
	var got []string
	for _, x := range reply.Insights {
		got = append(got, strings.Join(strings.Fields(fmt.Sprintln(x.Kind, x.Collection, x.Document, x.Field)), " "))
	}
	if !slices.Equal(got, want) || len(reply.Notes) > len(reply.Missing) {
		s.t.Fatalf("insights %q, want %q; notes %q", got, want, reply.Notes)
	}
	return reply
}

func TestHealthyHourIsSilent(t *testing.T) {
	inShop(t, func(s *shop) {
		numbers := make([]int, 1200)
		s.Put("n1", "lists", "capped", M{"log": numbers})
		popular := rand.NewZipf(s.random, 1.2, 2, 59)
		for step := range 360 {
			if customers := s.page(30); step%2 == 0 {
				s.get("customers", customers...) // in one request
			}
			for range 10 {
				s.get("customers", fmt.Sprint("c", popular.Uint64()))
			}
			if step%3 == 0 { // other clients, which meet the page's values by chance
				for _, i := range s.random.Perm(60) {
					s.get("customers", fmt.Sprint("c", i))
				}
			}
			i := s.random.IntN(60)
			s.write("orders", s.item(api.OpPut, fmt.Sprint("o", i), s.order(i)))
			s.write("customers", s.item(api.OpUpdate, "c0", M{"$inc": M{"visits": 1}}))
			s.find(api.FindRequest{Collection: "orders", Skip: uint64(i), Limit: 10})
			if step%12 == 0 {
				s.write("lists", s.item(api.OpUpdate, "capped", M{"$push": M{"log": M{"$each": []int{step}, "$slice": -1200}}}))
				s.write("customers", api.WriteItem{Op: api.OpDelete, ID: "c0", IfVersion: 1}) // an occasional conflict
			}
			if s.pass(10 * time.Second); step%60 == 59 {
				s.expect()
			}
		}
	})
}

func TestPlantedCases(t *testing.T) {
	for want, plant := range map[string]func(*shop){
		"hot-document customers c1": func(s *shop) {
			for range 40 {
				s.write("customers", slices.Repeat([]api.WriteItem{s.item(api.OpUpdate, "c1", M{"$inc": M{"n": 1}})}, 100)...)
			}
		},
		"hot-document customers c2": func(s *shop) {
			for range 70 {
				s.get("customers", slices.Repeat([]string{"c2"}, 500)...)
			}
		},
		"conflicts customers c3": func(s *shop) {
			c, _ := s.Places.View().Collection("customers")
			for range 35 { // neither kind of conflict is enough alone
				s.write("customers", api.WriteItem{Op: api.OpDelete, ID: "c3", IfVersion: 9999})
				id := s.RequestID()
				s.write("customers", s.item(api.OpUpdate, "c3", M{"$inc": M{"n": 1}}))
				_, e := s.anywhere().Commit(s.t.Context(), &api.CommitRequest{ID: id, Attempt: 1, Collections: []api.TxnCollection{{
					Name: "customers", Number: uint32(c.ID), Reads: []api.TxnRead{{ID: "c3", At: id.Time}}, Writes: []api.WriteItem{s.item(api.OpPut, "c3", M{})},
				}}})
				if e == nil || e.Code != api.CodeTxnConflict {
					s.t.Fatal(e)
				}
			}
		},
		"n-plus-one orders customer": func(s *shop) {
			for range 10 {
				for _, id := range s.page(40) {
					s.get("customers", id)
				}
				time.Sleep(2 * time.Second)
			}
		},
		"n-plus-one customers _id": func(s *shop) {
			var ids []string
			for i := range 60 {
				ids = append(ids, fmt.Sprint("c", i))
			}
			slices.Sort(ids)
			for range 7 {
				s.find(api.FindRequest{Collection: "customers", Limit: 40})
				for _, id := range ids[:40] {
					s.find(api.FindRequest{Collection: "orders", Filter: routertest.Body(s.t, M{"customer": id})})
				}
				time.Sleep(2 * time.Second)
			}
		},
		"deep-paging orders": func(s *shop) {
			for page := range uint64(10) {
				s.find(api.FindRequest{Collection: "orders", Skip: 1000 + 20*page, Limit: 20})
			}
		},
		"unbounded-array customers c4 log.entries": func(s *shop) {
			for range 4 {
				s.write("customers", s.item(api.OpUpdate, "c4", M{"$push": M{"log.entries": M{"$each": make([]int, 300)}}}))
			}
		},
		"type-drift orders total": func(s *shop) {
			for i := range 10 {
				s.write("orders", s.item(api.OpPut, fmt.Sprint("new", i), M{"total": "5"}))
			}
		},
		"unused-collection customers": func(s *shop) {
			s.pass(time.Minute)
			for range 31 {
				s.expect() // its own reads are no use
				s.get("orders", "o1")
				s.pass(23*time.Hour + 30*time.Minute)
			}
		},
	} {
		t.Run(want, func(t *testing.T) {
			inShop(t, func(s *shop) {
				s.expect()
				plant(s)
				s.expect(want)
			})
		})
	}
}

func TestJoinedCollectionIsNotUnused(t *testing.T) {
	inShop(t, func(s *shop) {
		stages := routertest.Value(s.t, `[{"$lookup":{"from":"customers","localField":"customer","foreignField":"_id","as":"buyer"}}]`)
		s.must(s.at("n1").Alter(s.t.Context(), &api.AlterRequest{Name: "sales", Action: api.AlterCreateView, View: api.View{On: "orders", Pipeline: stages}}))
		s.pass(time.Minute)
		s.pass(31 * 24 * time.Hour)
		s.expect()
	})
}

func TestMissingNodeAndAging(t *testing.T) {
	inShop(t, func(s *shop) {
		s.pass(time.Minute)
		s.pass(31 * 24 * time.Hour)
		s.expect("unused-collection customers", "unused-collection orders")
		s.Intercept = func(_, to placement.NodeID, kind api.Kind) error {
			if to == "n3" && kind == api.KindObservations {
				return fmt.Errorf("down")
			}
			return nil
		}
		if got := s.expect().Missing; !slices.Equal(got, []api.MissingNode{{Node: "n3", Error: "down"}}) {
			t.Errorf("missing: %v", got)
		}
		o := &s.engine("n1").Observer
		o.Conflict(1, "secret")
		if time.Sleep(62 * time.Minute); len(o.Snapshot().Counts) > 0 {
			t.Errorf("after an hour: %v", o.Snapshot().Counts)
		}
	})
}
