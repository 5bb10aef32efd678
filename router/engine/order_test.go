package engine

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/router/routertest"
	"github.com/impossibledb/idb/txn/hlc"
	"github.com/impossibledb/idb/txn/session"
)

// orderedCluster has the collection "log" with some options.
type orderedCluster struct {
	*routertest.FakeCluster
	t *testing.T
}

func newOrderedCluster(t *testing.T, groups int, o api.CollectionOptions) orderedCluster {
	c := orderedCluster{routertest.NewFakeCluster(t, 3, groups), t}
	c.alter(api.AlterRequest{Name: "log", Action: api.AlterCreate, Options: o})
	return c
}

func (c orderedCluster) session(n int) *Session {
	return routertest.Component[*Engine](c.Nodes[c.Ids[n%len(c.Ids)]].Router).NewSession(nil)
}

func (c orderedCluster) alter(req api.AlterRequest) {
	c.t.Helper()
	if _, e := c.session(0).Alter(c.t.Context(), &req); e != nil {
		c.t.Fatal(e)
	}
	c.ReconcileIndexes(c.t)
}

// insert inserts documents {n: the ID's number modulo 5} with one insertMany.
func (c orderedCluster) insert(node int, ids ...string) {
	var all []Insertion
	for i, id := range ids {
		n, _ := strconv.Atoi(id)
		all = append(all, Insertion{Index: i, ID: id, Body: routertest.Body(c.t, routertest.M{"n": n % 5})})
	}
	if r, err := c.session(node).Insert(c.t.Context(), BatchOptions{Ordered: true}, "log", all, nil); err != nil || int(r.Inserted) != len(ids) {
		c.t.Errorf("inserted %d of %d: %v %v", r.Inserted, len(ids), err, r.Failures)
	}
}

func (c orderedCluster) expect(q api.FindRequest, want []string) {
	c.t.Helper()
	q.Collection = "log"
	if got, _, _ := c.All(c.t, &q); !slices.Equal(got, want) {
		c.t.Fatalf("filter %x, sort %x, skip %d, limit %d, pages of %d, hint %q:\n got %v\nwant %v", q.Filter, q.Sort, q.Skip, q.Limit, q.MaxDocs, q.Hint, got, want)
	}
}

func shuffledIDs(random *rand.Rand, n int) (ids []string) {
	for _, i := range random.Perm(n) {
		ids = append(ids, strconv.Itoa(i))
	}
	return ids
}

func classOf(id string) int { n, _ := strconv.Atoi(id); return n % 5 }

// Random queries return what a stable sort of the inserted sequence gives, with and without indexes.
func TestInsertionOrder(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	c := newOrderedCluster(t, 3, api.CollectionOptions{Order: api.OrderByInsertion})
	inserted := shuffledIDs(random, 120)
	for rest := inserted; len(rest) > 0; {
		n := min(1+random.IntN(30), len(rest))
		c.insert(n, rest[:n]...)
		rest = rest[n:]
	}
	c.Put("n2", "log", "500", routertest.M{"n": 0})
	c.Put("n1", "log", inserted[3], routertest.M{"n": classOf(inserted[3]), "changed": true})
	c.One("n3", "log", api.WriteItem{Op: api.OpDelete, ID: inserted[0]})
	c.insert(0, inserted[0])
	inserted = append(inserted[1:], "500", inserted[0])

	for round := range 240 {
		if round == 80 {
			c.CreateIndex(t, "log", routertest.By("n"))
		}
		q := api.FindRequest{MaxDocs: uint32(random.IntN(3) * 17), NoCursor: random.IntN(2) == 0}
		want := slices.Clone(inserted)
		if least := random.IntN(8); least < 5 {
			q.Filter = routertest.Value(t, fmt.Sprintf(`{"n":{"$gte":%d}}`, least))
			want = slices.DeleteFunc(want, func(id string) bool { return classOf(id) < least })
		}
		switch direction := 1 - 2*random.IntN(2); random.IntN(3) {
		case 0:
			q.Sort = routertest.Value(t, fmt.Sprintf(`{"n":%d}`, direction))
			slices.SortStableFunc(want, func(a, b string) int { return direction * cmp.Compare(classOf(a), classOf(b)) })
			if round >= 160 {
				q.Hint = "n_1"
			}
		case 1:
			if q.Sort = routertest.Value(t, fmt.Sprintf(`{"$natural":%d}`, direction)); direction < 0 {
				slices.Reverse(want)
			}
		}
		if random.IntN(3) == 0 {
			q.Fields, q.Bare = routertest.Value(t, `{"n":1}`), true
		}
		q.Skip, q.Limit = uint64(random.IntN(2)*random.IntN(40)), uint64(random.IntN(2)*random.IntN(40))
		if want = want[min(int(q.Skip), len(want)):]; q.Limit > 0 {
			want = want[:min(int(q.Limit), len(want))]
		}
		c.expect(q, want)
	}
	c.expect(api.FindRequest{ByID: true}, slices.Sorted(slices.Values(inserted)))
}

// A short result reads few documents: without a sort, in reverse, and with ties in an index.
func TestInsertionOrderCost(t *testing.T) {
	c := newOrderedCluster(t, 3, api.CollectionOptions{Order: api.OrderByInsertion})
	c.insert(0, shuffledIDs(rand.New(rand.NewPCG(3, 4)), 1500)...)
	c.CreateIndex(t, "log", routertest.By("n"))
	for sort, most := range map[string]uint64{`{}`: 15, `{"$natural":-1}`: 15, `{"n":1}`: 300} {
		for _, optimistic := range []bool{false, true} {
			q := api.FindRequest{Collection: "log", Sort: routertest.Value(t, sort), Limit: 5, NoCursor: optimistic}
			docs, page, err := c.Find(t.Context(), "n1", &q)
			if err != nil || len(docs) != 5 || page.Cost.Docs > most {
				t.Errorf("sort %s: %d documents after reading %d (at most %d): %v", sort, len(docs), page.Cost.Docs, most, err)
			}
		}
	}
}

// A transaction sees its inserts last and its updates in place, and a write of one document takes the first match.
func TestInsertionOrderInTransaction(t *testing.T) {
	c := newOrderedCluster(t, 3, api.CollectionOptions{Order: api.OrderByInsertion})
	c.insert(0, "9", "4", "7")
	ctx, body := t.Context(), routertest.Body(t, routertest.M{"n": 4})
	tx := c.session(1).Begin(session.Options{})
	for _, id := range []string{"8", "9", "1"} {
		if _, err := tx.Write(ctx, "log", api.WriteItem{Op: api.OpPut, ID: id, Body: body}); err != nil {
			t.Fatal(err)
		}
	}
	want := []string{"9", "4", "7", "8", "1"}
	if page, err := tx.Query(ctx, api.FindRequest{Collection: "log"}); err != nil || !slices.Equal(routertest.IdsOf(page.Docs), want) {
		t.Fatalf("in the transaction: %v, %v", routertest.IdsOf(page.Docs), err)
	}
	if _, err := tx.Commit(ctx); err != nil {
		t.Fatal(err)
	}
	c.expect(api.FindRequest{}, want)
	remove := Statement{Collection: "log", Filter: routertest.Value(t, `{"n":4}`)}
	if _, err := c.session(2).Execute(ctx, BatchOptions{}, []Statement{remove}); err != nil {
		t.Fatal(err)
	}
	c.expect(api.FindRequest{}, want[1:])

	// The first document is a dependency, although its ID is not the lowest.
	tx = c.session(1).Begin(session.Options{})
	if _, err := tx.Query(ctx, api.FindRequest{Collection: "log", Limit: 1}); err != nil {
		t.Fatal(err)
	}
	c.One("n1", "log", api.WriteItem{Op: api.OpDelete, ID: "4"})
	if _, err := tx.Write(ctx, "log", api.WriteItem{Op: api.OpPut, ID: "2", Body: body}); err != nil {
		t.Fatal(err)
	}
	if _, err := tx.Commit(ctx); api.CodeOf(err) != api.CodeTxnConflict {
		t.Errorf("the commit after its first document was deleted: %v", err)
	}
}

func TestDefaultOrder(t *testing.T) {
	c := newOrderedCluster(t, 1, api.CollectionOptions{})
	if err := c.Serve("n1", api.KindSettings, &api.SettingsRequest{Settings: api.Settings{Order: api.OrderByInsertion}, RequestID: c.RequestID()}, new(api.Settings)); err != nil {
		t.Fatal(err)
	}
	c.Put("n1", "implicit", "a", routertest.M{})
	c.alter(api.AlterRequest{Name: "log", Action: api.AlterCreate})
	c.alter(api.AlterRequest{Name: "byID", Action: api.AlterCreate, Options: api.CollectionOptions{Order: api.OrderByID}})
	for name, want := range map[string]bool{"log": false, "implicit": true, "byID": false} {
		reply, e := c.session(0).Describe(t.Context(), &api.DescribeRequest{Name: name, Indexes: true})
		if e != nil || reply.Descriptors[0].Collection.Options.InsertionOrder() != want || len(reply.Descriptors[0].Indexes) > 0 {
			t.Errorf("%s: %+v, %v", name, reply, e)
		}
	}
	for _, id := range []string{"3", "1", "2"} {
		c.insert(0, id)
	}
	c.expect(api.FindRequest{Sort: routertest.Value(t, `{"$natural":-1}`)}, []string{"3", "2", "1"})
	c.alter(api.AlterRequest{Name: "log", Action: api.AlterOptions, Options: api.CollectionOptions{Order: api.OrderByInsertion}})
	c.expect(api.FindRequest{}, []string{"3", "1", "2"})
	if _, e := c.session(0).Alter(t.Context(), &api.AlterRequest{Name: "log", Action: api.AlterDropIndex, Index: api.IndexInfo{Spec: api.IndexSpec{Name: api.Natural}}}); e == nil || e.Code != api.CodeIndexNotFound {
		t.Errorf("dropping the index of the order: %v", e)
	}
}

// Concurrent writers on all nodes evict exactly the oldest documents, and a tail returns each one once, in order.
func TestCappedAndTail(t *testing.T) {
	for _, groups := range []int{1, 3} {
		const writers, each, kept = 3, 40, 25
		c := newOrderedCluster(t, groups, api.CollectionOptions{CappedBytes: 1 << 20, CappedDocuments: kept})
		c.alter(api.AlterRequest{Name: "all", Action: api.AlterCreate, Options: api.CollectionOptions{Order: api.OrderByInsertion}})
		var wg sync.WaitGroup
		for w := range writers {
			wg.Go(func() {
				for i := 0; i < each; i += 4 {
					err := session.Transact(t.Context(), &backend{s: c.session(w)}, session.Options{}, func(tx *session.Tx) (err error) {
						for j := 0; j < 8 && err == nil; j++ {
							_, err = tx.Write(t.Context(), []string{"log", "all"}[j/4], api.WriteItem{Op: api.OpInsert, ID: fmt.Sprint(w, "-", i+j%4), Body: routertest.Body(t, routertest.M{})})
						}
						return err
					})
					if err != nil {
						t.Error(err)
					}
				}
			})
		}
		var tailed []string
		for q := (api.FindRequest{Collection: "all", Tail: true, MaxDocs: 7}); len(tailed) < writers*each && !t.Failed(); {
			page, err := c.session(len(tailed)).FindPage(t.Context(), &q)
			if err != nil {
				t.Fatal(err)
			}
			tailed, q.Cursor = append(tailed, routertest.IdsOf(page.Docs)...), page.Cursor
		}
		wg.Wait()
		if all, _, _ := c.All(t, &api.FindRequest{Collection: "all"}); !slices.Equal(tailed, all) {
			t.Fatalf("%d groups: the tail has\n%v\nand the collection\n%v", groups, tailed, all)
		}
		if left, _, _ := c.All(t, &api.FindRequest{Collection: "log"}); len(left) != kept {
			t.Fatalf("%d groups: %d documents are left", groups, len(left))
		}

		page, err := c.session(0).FindPage(t.Context(), &api.FindRequest{Collection: "log", Tail: true})
		if err != nil {
			t.Fatal(err)
		}
		more := shuffledIDs(rand.New(rand.NewPCG(5, 6)), kept+1)
		c.insert(1, more...)
		c.expect(api.FindRequest{}, more[1:])
		if _, err := c.session(0).FindPage(t.Context(), &api.FindRequest{Collection: "log", Tail: true, Cursor: page.Cursor}); api.CodeOf(err) != api.CodeHistoryExpired {
			t.Errorf("a tail that would skip an evicted document: %v", err)
		}
	}
}

// A page of a tail may end at any position of a transaction, although all but the last precede its commit.
func TestTailWithinTransaction(t *testing.T) {
	c := newOrderedCluster(t, 3, api.CollectionOptions{Order: api.OrderByInsertion})
	want := []string{"5", "3", "4", "1", "2"}
	c.insert(0, want...)
	all, err := c.session(0).FindPage(t.Context(), &api.FindRequest{Collection: "log"})
	if err != nil || len(all.Docs) != len(want) {
		t.Fatal(all, err)
	}
	for name, q := range map[string]api.FindRequest{
		"whole documents":   {Collection: "log", Tail: true},
		"a bare projection": {Collection: "log", Tail: true, Fields: routertest.Value(t, `{"n":1}`), Bare: true},
	} {
		for i, d := range all.Docs {
			page, e := c.session(i).readTail(t.Context(), q, hlc.Timestamp(d.CreatedAt))
			if e != nil {
				t.Fatal(e)
			}
			if got := routertest.IdsOf(page.Docs); !slices.Equal(got, want[i:i+1]) {
				t.Errorf("at the position of %s, the tail of %s has %v", d.ID, name, got)
			}
			q.Cursor = page.Cursor
		}
	}
}

// The next page of a tail is a new query, so canceling an idle one could not stop it.
func TestIdleTailIsNotListed(t *testing.T) {
	c := newOrderedCluster(t, 1, api.CollectionOptions{Order: api.OrderByInsertion})
	c.insert(0, "1")
	s := c.session(0)
	if _, e := s.Find(t.Context(), &api.FindRequest{Collection: "log", Tail: true}, nil); e != nil {
		t.Fatal(e)
	}
	if listed := s.e.Opts.Running.List(); len(listed) > 0 {
		t.Errorf("the running queries are %+v", listed)
	}
}

// A small collection uses the index of a filter too. Otherwise a transaction would depend on unrelated documents.
func TestInsertionOrderPrefersFilterIndex(t *testing.T) {
	for _, field := range []string{"n", "$**"} {
		c := newOrderedCluster(t, 1, api.CollectionOptions{Order: api.OrderByInsertion})
		c.CreateIndex(t, "log", routertest.By(field))
		q := api.FindRequest{Collection: "log", Filter: routertest.Value(t, `{"n":3}`), Limit: 1}
		c.expect(q, nil) // the statistics are those of the empty collection
		c.insert(0, "1", "2", "3")
		if _, _, uses := c.All(t, &api.FindRequest{Collection: "log", Filter: q.Filter, Limit: 1, Explain: true}); len(uses) != 1 || uses[0].Index != field+"_1" {
			t.Errorf("with an index on %s, the plan is %+v", field, uses)
		}
		tx := c.session(0).Begin(session.Options{})
		if page, err := tx.Query(t.Context(), q); err != nil || len(page.Docs) != 1 {
			t.Fatal(page, err)
		}
		c.Put("n1", "log", "1", routertest.M{"n": 1, "changed": true})
		if _, err := tx.Commit(t.Context()); err != nil {
			t.Errorf("with an index on %s: %v", field, err)
		}
	}
}

// In a transaction and after its commit, the documents are in the order of the writes that created them.
func TestInsertionOrderFollowsStatements(t *testing.T) {
	routertest.InVirtualTime(t, testInsertionOrderFollowsStatements)
}

func testInsertionOrderFollowsStatements(t *testing.T) {
	ctx, random := t.Context(), rand.New(rand.NewPCG(3, 4))
	for _, evaluated := range []bool{false, true} {
		c := newOrderedCluster(t, 2, api.CollectionOptions{CappedBytes: 1 << 20, CappedDocuments: 5})
		if evaluated { // the coordinator replaces the operations with their result
			c.alter(api.AlterRequest{Name: "log", Action: api.AlterSetPolicy, Policy: api.PolicyChange{
				Kind: api.PolicySchema, Body: rawJSON(t, `{"validator":{"n":{"$gte":0}}}`),
			}})
		}
		var want []string
		for range 30 {
			var steps []string
			tx := c.session(0).Begin(session.Options{})
			for range 8 {
				item := api.WriteItem{Op: api.OpPut, ID: strconv.Itoa(random.IntN(7)), Body: routertest.Body(t, routertest.M{"n": 1})}
				switch at := slices.Index(want, item.ID); {
				case at < 0:
					item.Op = []api.WriteOp{api.OpPut, api.OpInsert}[random.IntN(2)]
					want = append(want, item.ID)
				case random.IntN(2) == 0:
					item.Op, item.Body = api.OpDelete, nil
					want = slices.Delete(want, at, at+1)
				case random.IntN(2) == 0:
					item.Op, item.Body, item.FullLanguage = api.OpUpdate, rawJSON(t, `{"$inc":{"n":1}}`), evaluated
				}
				steps = append(steps, fmt.Sprint(item.Op, ":", item.ID))
				if _, err := tx.Write(ctx, "log", item); err != nil {
					t.Fatal(err)
				}
			}
			page, err := tx.Query(ctx, api.FindRequest{Collection: "log"})
			if got := routertest.IdsOf(page.Docs); err != nil || !slices.Equal(got, want) {
				t.Errorf("after %v the transaction sees %v, %v; want %v", steps, got, err, want)
			}
			if _, err := tx.Commit(ctx); err != nil {
				t.Fatal(err)
			}
			synctest.Wait() // a commit is acknowledged before its locks are released
			want = want[max(len(want)-5, 0):]
			c.expect(api.FindRequest{}, want)
		}
	}
}
