package exec

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
	. "github.com/impossibledb/idb/router/routertest"
)

// Every kind of small plan runs without a snapshot, and returns what it returns at a snapshot.
func TestSmallPlans(t *testing.T) {
	const seed = 11
	c := NewFakeCluster(t, 4, 4)
	r := anything{rand.New(rand.NewPCG(seed, seed))}
	id := func() string { return fmt.Sprintf("%c%03d", 'a'+r.IntN(3), r.IntN(60)) }
	for range 200 {
		c.One("n1", "items", api.WriteItem{Op: api.OpPut, ID: id(), Body: Value(t, r.document())})
	}
	for _, spec := range []api.IndexSpec{By("n"), By("city", "-n"), By("tags")} {
		c.CreateIndex(t, "items", spec)
	}
	narrow := 0
	for n := range 300 {
		q := api.FindRequest{Collection: "items", Filter: Value(t, r.filter(0)), Hint: r.of("", "", "", noIndex), Explain: r.IntN(5) == 0}
		if r.IntN(8) == 0 {
			q.Filter = Value(t, fmt.Sprintf(`{"_id":{"$in":[%q,%q,%q,%q]}}`, id(), id(), id(), id()))
		}
		switch r.IntN(8) {
		case 0:
			q.Want = api.WantCount
		case 1:
			q.Want, q.Field = api.WantDistinct, r.of("city", "tags")
		case 2:
			q.Want, q.Group = api.WantGroups, Value(t, r.group())
		case 3:
			q.Want, q.Update, q.Limit, q.Upsert = api.WantChanged, Value(t, `{"$inc":{"n":1}}`), uint64(r.IntN(3)), r.IntN(2) == 0
		case 4:
			q.After, q.Limit = id(), uint64(r.IntN(5))
		default:
			q.Skip, q.Limit = uint64(r.IntN(12)), uint64(r.IntN(12))
			q.Sort, q.Fields = Value(t, r.of("", `{"n":1}`, `{"city":1,"n":-1}`)), Value(t, r.of("", `{"n":1}`))
		}
		if r.IntN(2) == 0 {
			q.Own = []api.Document{{ID: "a" + id()[1:], Body: Value(t, r.document())}, {ID: "b" + id()[1:]}, {ID: "c" + id()[1:], Body: Value(t, r.document())}}
		}
		read := func(q api.FindRequest) (string, *api.FindPage) {
			docs, page, err := c.Find(t.Context(), c.Ids[n%len(c.Ids)], &q)
			if err != nil {
				return err.Error(), nil
			}
			values := fmt.Sprintf("%x", page.Values)
			if q.Want == api.WantGroups {
				values = InOrder(page.Values)
			}
			return fmt.Sprint(docs, page.Count, values, page.Inserts), page
		}
		want, _ := read(q)
		q.NoCursor = true
		if got, page := read(q); got != want || page != nil && page.Time != 0 {
			t.Fatalf("seed %d, query %d, %+v:\n%s at %+v, want\n%s without a timestamp", seed, n, q, got, page, want)
		}
		q.NoCursor, q.Narrow = false, true
		got, page := read(q)
		if got != want {
			t.Fatalf("seed %d, query %d in a transaction, %+v:\n%s, want\n%s", seed, n, q, got, want)
		}
		if page != nil && page.Narrow {
			narrow++
		}
	}
	if narrow < 100 {
		t.Errorf("only %d queries of a transaction named what they depend on", narrow)
	}
}

// A large plan moves to a snapshot, and loses nothing.
func TestLargePlans(t *testing.T) {
	c := NewFakeCluster(t, 3, 2)
	FillItems(t, c, 2400)
	c.CreateIndex(t, "items", By("n"))
	sum := Value(t, `{"_id":null,"n":{"$count":{}}}`)
	for name, q := range map[string]api.FindRequest{
		"scan":          {Want: api.WantCount, Filter: Value(t, `{"city":"Rome"}`)},
		"groups":        {Want: api.WantGroups, Group: sum, Hint: "n_1"},
		"skip":          {Skip: 1500, Limit: 2, Sort: Value(t, `{"city":1}`)},
		"limit":         {Limit: 1200, Sort: Value(t, `{"n":1}`)},
		"several pages": {Filter: Value(t, `{"n":3}`), MaxDocs: 2},
	} {
		q.Collection = "items"
		_, wantCount, _, want := c.Read(t, &q)
		q.NoCursor = true
		if _, page, err := c.Find(t.Context(), "n1", &q); err != nil || page.Time == 0 {
			t.Errorf("%s: %+v, %v; want a snapshot", name, page, err)
		}
		if _, count, _, got := c.Read(t, &q); got != want || count != wantCount {
			t.Errorf("%s: the results differ", name)
		}
	}
}

// An optimistic scan notices an insert into any partition.
func TestSmallFindValidatesScans(t *testing.T) { InVirtualTime(t, testSmallFindValidatesScans) }

func testSmallFindValidatesScans(t *testing.T) {
	c := NewFakeCluster(t, 3, 2)
	FillItems(t, c, 10)
	for n := range 12 {
		var once sync.Once
		for _, core := range c.Groups {
			core.Looks = func(validating bool) {
				if validating {
					once.Do(func() { c.Put("n1", "items", fmt.Sprint("new", n), M{"city": "Bern"}) })
				}
			}
		}
		q := api.FindRequest{Collection: "items", Filter: Value(t, `{"city":"Bern"}`), NoCursor: true, Want: api.Want(n % 2)}
		docs, page, err := c.Find(t.Context(), "n2", &q)
		if err != nil || page.Time != 0 || len(docs)+int(page.Count) != n+1 {
			t.Fatalf("the scan missed an insert: %d documents, %+v, %v; want %d", len(docs), page, err, n+1)
		}
	}
}

// After a write, a transaction's query depends on the documents and index ranges that it has read.
func TestDependenciesAfterAWrite(t *testing.T) {
	c := NewFakeCluster(t, 3, 3)
	FillItems(t, c, 100)
	c.CreateIndex(t, "items", By("city"))
	coll, _ := c.Places.View().Collection("items")
	mine := api.WriteItem{Op: api.OpPut, ID: "mine", Body: Value(t, `{"city":"Bern"}`)}
	for name, q := range map[string]api.FindRequest{
		"find":   {},
		"skip":   {Skip: 1},
		"count":  {Want: api.WantCount},
		"groups": {Want: api.WantGroups, Group: Value(t, `{"_id":null,"n":{"$sum":"$n"}}`)},
		"upsert": {Want: api.WantChanged, Update: Value(t, `{"$inc":{"n":1}}`), Upsert: true},
	} {
		q.Collection, q.Filter, q.Narrow = "items", Value(t, `{"city":"Bern"}`), true
		q.Own = []api.Document{{ID: mine.ID, Body: mine.Body}}
		for _, other := range []struct {
			city string
			want api.Code
		}{{"Ulm", api.CodeOK}, {"Bern", api.CodeTxnConflict}, {"Ems", api.CodeTxnConflict}, {"Ulm", api.CodeOK}} {
			_, page, err := c.Find(t.Context(), "n1", &q)
			if err != nil || !page.Narrow {
				t.Fatalf("%s depends on the whole collection: %+v, %v", name, page, err)
			}
			c.Put("n2", "items", "other", M{"city": other.city})
			part := api.TxnCollection{Name: "items", Number: uint32(coll.ID), Searches: page.Searches, Writes: []api.WriteItem{mine}}
			for _, id := range page.IDs {
				part.Ranges = append(part.Ranges, api.TxnRange{From: id, To: id, At: page.Time})
			}
			err = c.Serve("n1", api.KindCommit, &api.CommitRequest{ID: c.RequestID(), Collections: []api.TxnCollection{part}}, new(api.CommitReply))
			if CodeOf(err) != other.want {
				t.Errorf("%s, then another document moves to %s: %v, want code %d", name, other.city, err, other.want)
			}
		}
	}
}

// Conditions that exclude each other leave no range of an index to read, until a document has an array.
func TestDependenciesOfEmptyRanges(t *testing.T) {
	c := NewFakeCluster(t, 3, 3)
	for i, q := range []api.FindRequest{
		{Filter: Value(t, `{"n":{"$all":[1,2]}}`)},
		{Filter: Value(t, `{"n":{"$gte":2,"$lte":1}}`), Want: api.WantCount},
		{Filter: Value(t, `{"n":{"$gte":2,"$lte":1}}`), Sort: Value(t, `{"n":1}`), Limit: 1},
		{Filter: Value(t, `{"$or":[{"city":"Ems"},{"n":{"$all":[1,2]}}]}`)},
	} {
		q.Collection, q.Narrow = fmt.Sprint("items", i), true
		c.Put("n2", q.Collection, "plain", M{"n": 1})
		c.CreateIndex(t, q.Collection, By("n"))
		c.CreateIndex(t, q.Collection, By("city"))
		_, page, err := c.Find(t.Context(), "n1", &q)
		if err != nil || !page.Narrow {
			t.Fatalf("query %d depends on the whole collection: %+v, %v", i, page, err)
		}
		c.Put("n2", q.Collection, "array", M{"n": []any{1, 2}})
		coll, _ := c.Places.View().Collection(q.Collection)
		mine := api.WriteItem{Op: api.OpPut, ID: "mine", Body: Value(t, `{}`)}
		part := api.TxnCollection{Name: coll.Name, Number: uint32(coll.ID), Searches: page.Searches, Writes: []api.WriteItem{mine}}
		err = c.Serve("n1", api.KindCommit, &api.CommitRequest{ID: c.RequestID(), Collections: []api.TxnCollection{part}}, new(api.CommitReply))
		if CodeOf(err) != api.CodeTxnConflict {
			t.Errorf("query %d has missed the first array: %v", i, err)
		}
	}
}

// slowPeers fails the requests that would not wait a second for their response.
type slowPeers struct{ router.Peers }

func (p slowPeers) Call(ctx context.Context, node placement.NodeID, kind api.Kind, body []byte) ([]byte, error) {
	if end, _ := ctx.Deadline(); time.Until(end) < time.Second {
		return nil, &api.ConnError{Sent: true, Err: context.DeadlineExceeded}
	}
	return p.Peers.Call(ctx, node, kind, body)
}

// A slow leader does not make a transaction depend on the whole collection.
func TestDependenciesWithSlowLeaders(t *testing.T) {
	c := NewFakeCluster(t, 3, 3)
	FillItems(t, c, 30)
	c.CreateIndex(t, "items", By("city"))
	n := c.Nodes["n1"]
	o := n.Router.Opts
	o.Peers, o.AttemptTimeout = slowPeers{o.Peers}, time.Minute
	n.Router = NewFakeNode(o)
	_, page, err := c.Find(t.Context(), "n1", &api.FindRequest{Collection: "items", Filter: Value(t, `{"city":"Rome"}`), Narrow: true})
	if err != nil || !page.Narrow {
		t.Errorf("%+v, %v", page, err)
	}
}

// An unfiltered count reads counters without a log entry, and notices an insert before its validation.
func TestSmallFindCountsAll(t *testing.T) { InVirtualTime(t, testSmallFindCountsAll) }

func testSmallFindCountsAll(t *testing.T) {
	c := NewFakeCluster(t, 3, 2)
	FillItems(t, c, 2000)
	size := func() uint64 {
		reply, e := Component[*Executor](c.Nodes["n2"].Router).Size(t.Context(), nil, &api.CountRequest{Collection: "items"})
		if e != nil {
			t.Fatal(e)
		}
		return reply.Count
	}
	find := func() uint64 {
		_, page, err := c.Find(t.Context(), "n2", &api.FindRequest{Collection: "items", NoCursor: true, Want: api.WantCount})
		if err != nil || page.Time != 0 || page.Cost.Docs != 0 {
			t.Fatalf("%+v, %v; want counters without a snapshot", page, err)
		}
		return page.Count
	}
	entries := func() (n uint64) {
		for _, g := range c.Groups {
			n += g.Machine.Applied()
		}
		return n
	}
	for i, count := range []func() uint64{size, find} {
		want, before := uint64(2000+i), entries()
		if got := count(); got != want || entries() != before {
			t.Fatalf("counted %d of %d, with %d log entries", got, want, entries()-before)
		}
		var once sync.Once
		for _, core := range c.Groups {
			core.Looks = func(validating bool) {
				if validating {
					once.Do(func() { c.Put("n1", "items", fmt.Sprint("new", i), M{}) })
				}
			}
		}
		if got := count(); got != want+1 {
			t.Fatalf("the count missed an insert: %d, want %d", got, want+1)
		}
	}
}

// A distinct reads a few index entries for each value, and returns what a collection scan returns.
func TestSmallFindSkipsForDistinct(t *testing.T) {
	c := NewFakeCluster(t, 3, 2)
	FillItems(t, c, 2000)
	for i := range 12 {
		c.Put("n1", "items", fmt.Sprint("without", i), M{"n": 1})
	}
	c.CreateIndex(t, "items", By("-city", "n"))
	check := func(field, filter string, mostKeys uint64) {
		t.Helper()
		q := api.FindRequest{Collection: "items", Want: api.WantDistinct, Field: field, Filter: Value(t, filter), Hint: api.Natural}
		_, _, _, want := c.Read(t, &q)
		for _, q.NoCursor = range []bool{false, true} {
			q.Hint = ""
			_, page, err := c.Find(t.Context(), "n1", &q)
			if err != nil || fmt.Sprintf("%x", page.Values) != want {
				t.Fatalf("distinct %s of %s differs: %+v, %v", field, filter, page, err)
			}
			if page.Cost.Keys > mostKeys {
				t.Errorf("distinct %s of %s reads %d rows, want %d at most", field, filter, page.Cost.Keys, mostKeys)
			}
		}
	}
	check("city", `{}`, 200)
	check("city", `{"city":{"$gt":"Kiel"}}`, 200)
	check("n", `{"city":"Rome"}`, 400)
	check("city", `{"n":{"$gt":21}}`, 1600)
	check("city", `{"city":{"$gt":""},"_id":{"$regex":"77$"}}`, 4100)
	for i := range 12 { // some of them follow a document without the field
		id := fmt.Sprint("null", i)
		c.Put("n1", "items", id, M{"city": nil, "n": 2})
		check("city", `{}`, 200)
		c.One("n1", "items", api.WriteItem{Op: api.OpPut, ID: id, Body: Value(t, `{"city":"Rome"}`)})
	}
}

// A find in one group confirms the leadership before it reads, and one in several groups afterwards. Both see a
// write that follows their read.
func TestSmallFindConfirmsOneGroupEarly(t *testing.T) {
	InVirtualTime(t, testSmallFindConfirmsOneGroupEarly)
}

func testSmallFindConfirmsOneGroupEarly(t *testing.T) {
	for groups := 1; groups <= 2; groups++ {
		c := NewFakeCluster(t, 3, groups)
		FillItems(t, c, 20)
		c.CreateIndex(t, "items", By("city"))
		// find runs a function before the first validation.
		find := func(between func()) (found int, validations int64) {
			var count atomic.Int64
			for _, core := range c.Groups {
				core.SetLeader("n1")
				core.Looks = func(validates bool) {
					if validates && count.Add(1) == 1 {
						between()
					}
				}
			}
			docs, last, err := c.Find(t.Context(), "n1", &api.FindRequest{Collection: "items", Filter: Value(t, `{"city":"Bern"}`), NoCursor: true})
			if err != nil || last.Time != 0 {
				t.Fatalf("%d groups: the find was not optimistic: %v", groups, err)
			}
			return len(docs), count.Load()
		}
		found, _ := find(func() {
			item := api.WriteItem{Op: api.OpPut, ID: "new", Body: Value(t, `{"city":"Bern"}`)}
			if _, err := c.Write("n1", &api.WriteRequest{Collection: "items", Items: []api.WriteItem{item}}); err != nil {
				t.Error(err)
			}
		})
		if found != 1 {
			t.Errorf("%d groups: the validation has missed a write", groups)
		}
		_, validations := find(func() {
			for _, core := range c.Groups {
				core.SetLeader("n2")
			}
		})
		if retried := validations > int64(groups); retried != (groups > 1) {
			t.Errorf("%d groups: %d validations if the leader changes after the read", groups, validations)
		}
	}
}

// An index that decides the filter does not tell which element has matched.
func TestSmallFindProjectsMatchedElement(t *testing.T) {
	c := NewFakeCluster(t, 1, 1)
	item := api.WriteItem{Op: api.OpPut, ID: "a", Body: Value(t, `{"tags":["x","y"]}`)}
	if _, err := c.Write("n1", &api.WriteRequest{Collection: "items", Items: []api.WriteItem{item}}); err != nil {
		t.Fatal(err)
	}
	c.CreateIndex(t, "items", By("tags"))
	q := api.FindRequest{Collection: "items", Filter: Value(t, `{"tags":"y"}`), Fields: Value(t, `{"tags.$":1,"_id":0}`), NoCursor: true, RequireIndex: true}
	docs, _, err := c.Find(t.Context(), "n1", &q)
	if err != nil || len(docs) != 1 || !slices.Equal(docs[0].Body, Value(t, `{"tags":["y"]}`)) {
		t.Errorf("got %v: %v", docs, err)
	}
}
