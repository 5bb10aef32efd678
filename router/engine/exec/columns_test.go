package exec

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/impossibledb/idb/client/api"
	. "github.com/impossibledb/idb/router/routertest"
)

// ledger is a collection of amounts by shop, and what a test knows of it.
type ledger struct {
	*FakeCluster
	r    *rand.Rand
	docs map[string]amount
}

type amount struct {
	shop int // 0: the document has none
	n    int
}

func newLedger(t *testing.T, o api.CollectionOptions) *ledger {
	l := &ledger{NewFakeCluster(t, 2, 3), rand.New(rand.NewPCG(1, 2)), map[string]amount{}}
	if err := l.Serve("n1", api.KindCreateCollection, &api.CreateCollectionRequest{Name: "items", Options: o}, new(api.CollectionInfo)); err != nil {
		t.Fatal(err)
	}
	return l
}

// change writes or deletes so many of 1,200 documents.
func (l *ledger) change(t *testing.T, n int) {
	t.Helper()
	req := &api.WriteRequest{Collection: "items"}
	for _, i := range l.r.Perm(1200)[:n] {
		id, a := fmt.Sprintf("%d/%d", i%7, i), amount{l.r.IntN(4), l.r.IntN(1000)}
		if _, there := l.docs[id]; there && l.r.IntN(4) == 0 {
			delete(l.docs, id)
			req.Items = append(req.Items, api.WriteItem{Op: api.OpDelete, ID: id})
			continue
		}
		fields := M{"in": M{"n": a.n, "other": i}, "text": "not read"}
		if l.docs[id] = a; a.shop != 0 {
			fields["shop"] = a.shop
		}
		req.Items = append(req.Items, api.WriteItem{Op: api.OpPut, ID: id, Body: Body(t, fields)})
	}
	if _, err := l.Write("n1", req); err != nil {
		t.Fatal(err)
	}
}

// sums compares the sums by shop at a time (0: now) with those of docs, and answers how they were found.
func (l *ledger) sums(t *testing.T, at uint64, hint, filter string, docs map[string]amount) (uses []api.IndexUse) {
	t.Helper()
	sum, count := map[int]int{}, map[int]int{}
	for _, a := range docs {
		if filter == "" || a.shop == 1 {
			sum[a.shop] += a.n
			count[a.shop]++
		}
	}
	var groups []string
	for shop := range count {
		groups = append(groups, fmt.Sprintf(`{"_id":%d,"sum":%d,"count":%d}`, shop, sum[shop], count[shop]))
	}
	_, _, uses, got := l.Read(t, &api.FindRequest{
		Collection: "items", Want: api.WantGroups, Explain: true, AtTime: at, Hint: hint, Filter: Value(t, filter),
		Group: Value(t, `{"_id":{"$ifNull":["$shop",0]},"sum":{"$sum":"$in.n"},"count":{"$count":{}}}`),
	})
	if want := InOrder(Value(t, "["+strings.Join(groups, ",")+"]")); got != want {
		t.Fatalf("the sums are %s, want %s; by %q", got, want, uses[0].How)
	}
	return uses
}

// fromColumns is how many groups have answered from columns.
func fromColumns(uses []api.IndexUse) (n int) {
	for _, u := range uses {
		if strings.Contains(u.How, "from columns in memory") {
			n++
		}
	}
	return n
}

// TestColumnsFollowChanges: the first read of some fields builds no columns, and the third comes from memory, also
// after a few changes and in the past. After many changes one read makes the columns anew.
func TestColumnsFollowChanges(t *testing.T) {
	l := newLedger(t, api.CollectionOptions{})
	l.change(t, 900)
	for read := range 2 {
		if n := fromColumns(l.sums(t, 0, "", "", l.docs)); n != 0 {
			t.Errorf("%d groups had columns after %d reads", n, read)
		}
	}
	for _, step := range []struct{ changes, groups int }{{0, 3}, {1, 3}, {40, 3}, {700, 0}, {0, 3}, {30, 3}} {
		before, then := maps.Clone(l.docs), uint64(l.Clock.Now())
		if step.changes > 0 {
			l.change(t, step.changes)
		}
		if n := fromColumns(l.sums(t, 0, "", "", l.docs)); n != step.groups {
			t.Errorf("after %d changes %d groups answered from columns, want %d", step.changes, n, step.groups)
		}
		if n := fromColumns(l.sums(t, then, "", "", before)); n != step.groups {
			t.Errorf("before %d changes %d groups answered from columns, want %d", step.changes, n, step.groups)
		}
	}
}

// TestColumnsOfLargePartitions: a request that ends inside a partition leaves no column of it, and one
// that begins inside a column goes on at the right document.
func TestColumnsOfLargePartitions(t *testing.T) {
	l := newLedger(t, api.CollectionOptions{Separator: "/"})
	l.change(t, 900)
	for _, most := range []int{2, 10_000, 2} {
		for _, node := range l.Nodes {
			node.Router.Opts.FindDocs = most
		}
		l.sums(t, 0, "", "", l.docs)
		l.sums(t, 0, "", "", l.docs)
	}
}

// TestColumnsFromIndex: an index that stores the fields of all documents fills the columns. A sparse or
// partial one does not, and a hint is obeyed.
func TestColumnsFromIndex(t *testing.T) {
	l := newLedger(t, api.CollectionOptions{})
	l.change(t, 900)
	l.CreateIndex(t, "items", api.IndexSpec{Name: "some", Fields: By("in.n").Fields, Include: []string{"shop"}, Partial: Value(t, `{"shop":1}`)})
	for range 2 {
		l.sums(t, 0, "some", `{"shop":1}`, l.docs)
	}
	l.CreateIndex(t, "items", api.IndexSpec{Name: "all", Fields: By("shop").Fields, Include: []string{"in"}})
	for read := range 2 {
		if uses := l.sums(t, 0, "", "", l.docs); uses[0].Index != "all" {
			t.Errorf("after %d reads of all documents: %+v", read, uses[0])
		}
	}
	l.change(t, 10)
	if n := fromColumns(l.sums(t, 0, "", "", l.docs)); n != 3 {
		t.Errorf("%d groups answered the third read from columns", n)
	}
	if uses := l.sums(t, 0, "all", "", l.docs); fromColumns(uses) != 0 || uses[0].Index != "all" {
		t.Errorf("with a hint: %+v", uses[0])
	}
}
