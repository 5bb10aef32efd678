package engine

import (
	"context"
	"fmt"
	"math"
	"slices"
	"testing"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/router/engine/pipeline"
	. "github.com/impossibledb/idb/router/routertest"
	"github.com/impossibledb/idb/txn/session"
)

type countingReader struct {
	pipeline.Reader
	cost api.Cost
}

func (r *countingReader) Find(ctx context.Context, req *api.FindRequest) (*api.FindPage, error) {
	page, err := r.Reader.Find(ctx, req)
	if page != nil {
		r.cost.Docs += page.Cost.Docs
		r.cost.Keys += page.Cost.Keys
	}
	return page, err
}

// sampleOf returns the sorted field n of a pipeline's results, and what the shards examined.
func sampleOf(t *testing.T, s *Session, q *Query) (numbers []int64, cost api.Cost) {
	t.Helper()
	cur, err := s.Query(t.Context(), q)
	if err != nil {
		t.Fatal(err)
	}
	defer cur.Close()
	counting := &countingReader{Reader: cur.snapshot.Reader}
	cur.snapshot.Reader = counting
	for {
		d, err := cur.Next(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		if d == nil {
			slices.Sort(numbers)
			return numbers, counting.cost
		}
		numbers = append(numbers, intField(d, "n"))
	}
}

func TestSampleReadsSomePartitions(t *testing.T) {
	const documents = 12_000
	c := NewFakeCluster(t, 2, 3)
	loadJSON(t, c, "c", documents, func(i int) string { return fmt.Sprintf(`{"n":%d}`, i) })
	s := nodeSession(c)
	tenths := make([]int, 10)
	seen := map[int64]bool{}
	for range 30 {
		got, cost := sampleOf(t, s, pipelineOver(t, "c", `[{"$match":{}},{"$sample":{"size":200}}]`))
		if len(slices.Compact(got)) != 200 || cost.Docs > documents/3 {
			t.Fatalf("%d different documents, of %d that were examined", len(slices.Compact(got)), cost.Docs)
		}
		for _, n := range got {
			tenths[n*10/documents]++
			seen[n] = true
		}
	}
	// Each tenth expects 600, with a standard deviation of about 25. The same partitions would yield about 1,500.
	if slices.Min(tenths) < 420 || slices.Max(tenths) > 780 || len(seen) < 3000 {
		t.Errorf("%d different documents, by tenths of the IDs: %v", len(seen), tenths)
	}
}

// A sample that is larger than the collection has each document once, however the groups read them.
func TestSampleOfAll(t *testing.T) {
	for _, documents := range []int{1, 40, 700, 3000} {
		c := newReadCluster(t)
		body := func(i int) string { return fmt.Sprintf(`{"n":%d,"owner":%q}`, i, []string{"ada", "bob"}[i%2]) }
		global := By("owner")
		global.Global = documents == 40
		loadJSON(t, c.FakeCluster, "items", documents, body, global)
		for s, step := range map[*Session]int{c.admin: 1, c.ada: 2} {
			var want []int64
			for n := 0; n < documents; n += step {
				want = append(want, int64(n))
			}
			for round := range 6 { // later rounds read the caches
				q := pipelineOver(t, "items", `[{"$sample":{"size":5000}}]`)
				q.Level = []api.Level{api.LevelStrict, api.LevelSnapshot}[round%2]
				q.Seen = uint64(c.engine.Opts.Clock.Now())
				if got, _ := sampleOf(t, s, q); !slices.Equal(got, want) {
					t.Fatalf("%d documents, every %d, round %d: got %d", documents, step, round, len(got))
				}
			}
		}
	}
}

// All partitions of a sample are read at one instant.
func TestSampleBesideWrites(t *testing.T) {
	c := NewFakeCluster(t, 1, 3)
	const documents = 60
	loadJSON(t, c, "c", documents, func(int) string { return `{"n":0}` })
	round := 0
	for range 12 { // the partitions are random, and one read can have all documents
		got := observeQuery(t, nodeSession(c), pipelineOver(t, "c", `[{"$sample":{"size":100}},{"$unset":"_id"}]`), func(*api.FindRequest) {
			round++
			for i := range documents {
				c.Put("n1", "c", fmt.Sprintf("%04d", i), M{"n": round})
			}
		})
		if len(got) != documents || len(slices.Compact(got)) != 1 {
			t.Errorf("read at different instants: %v", got)
		}
	}
}

// The documents of a partition are alike if a separator assigns them, so a sample reads all. So does a transaction.
func TestSampleOfWholeCollection(t *testing.T) {
	c := NewFakeCluster(t, 1, 2)
	s := nodeSession(c)
	create := &api.CreateCollectionRequest{RequestID: c.RequestID(), Name: "c", Options: api.CollectionOptions{Separator: "/"}}
	if _, e := s.CreateCollection(t.Context(), create); e != nil {
		t.Fatal(e)
	}
	var all []Insertion
	for i := range 6000 {
		all = append(all, Insertion{Index: i, ID: fmt.Sprintf("%d/%d", i%4, i), Body: Body(t, M{"n": i % 4})})
	}
	if _, err := s.Insert(t.Context(), BatchOptions{}, "c", all, nil); err != nil {
		t.Fatal(err)
	}
	if got, _ := sampleOf(t, s, pipelineOver(t, "c", `[{"$sample":{"size":200}}]`)); len(slices.Compact(got)) != 4 {
		t.Errorf("the sample has only the tenants %v", slices.Compact(got))
	}

	loadJSON(t, c, "d", 10, func(i int) string { return fmt.Sprintf(`{"n":%d}`, i) })
	q := pipelineOver(t, "d", `[{"$sample":{"size":200}}]`)
	q.Tx = s.Begin(session.Options{})
	if _, err := q.Tx.Write(t.Context(), "d", api.WriteItem{Op: api.OpPut, ID: "own", Body: Body(t, M{"n": 10})}); err != nil {
		t.Fatal(err)
	}
	if got, _ := sampleOf(t, s, q); len(got) != 11 {
		t.Errorf("in a transaction: %v", got)
	}
}

// An index has the entries of all partitions, so it is no shortcut for a sample of the fields that it covers.
func TestSampleOfCoveredFields(t *testing.T) {
	c := NewFakeCluster(t, 1, 2)
	loadJSON(t, c, "c", 6000, func(i int) string { return fmt.Sprintf(`{"n":%d,"text":"%0200d"}`, i, i) }, By("n"))
	q := pipelineOver(t, "c", `[{"$sample":{"size":5}},{"$project":{"n":1}}]`)
	if got, cost := sampleOf(t, nodeSession(c), q); len(got) != 5 || cost.Keys > 3000 {
		t.Errorf("got %v from %d keys", got, cost.Keys)
	}
}

// As in MongoDB, a random subpipeline runs again for each document.
func TestRandomSubpipeline(t *testing.T) {
	c := NewFakeCluster(t, 1, 2)
	loadJSON(t, c, "users", 12, func(int) string { return `{}` })
	loadJSON(t, c, "ads", 4000, func(i int) string { return fmt.Sprintf(`{"n":%d}`, i) })
	s := nodeSession(c)
	view := api.View{On: "ads", Pipeline: rawJSON(t, `[{"$sample":{"size":1}}]`)}
	if _, e := s.Alter(t.Context(), &api.AlterRequest{Name: "one", Action: api.AlterCreateView, View: view}); e != nil {
		t.Fatal(e)
	}
	for lookup, mostRead := range map[string]uint64{
		`"from":"ads","pipeline":[{"$sample":{"size":1}}]`:                                     30_000,
		`"from":"one","pipeline":[]`:                                                           30_000,
		`"from":"ads","pipeline":[{"$match":{"$sampleRate":0.01}},{"$limit":1}]`:               math.MaxUint64,
		`"from":"ads","pipeline":[{"$set":{"r":{"$rand":{}}}},{"$sort":{"r":1}},{"$limit":1}]`: math.MaxUint64,
	} {
		q := pipelineOver(t, "users", `[{"$lookup":{`+lookup+`,"as":"ad"}},{"$project":{"n":{"$first":"$ad.n"}}}]`)
		if got, cost := sampleOf(t, s, q); len(got) != 12 || got[0] == got[11] || cost.Docs > mostRead {
			t.Errorf("%s: got %v from %d documents", lookup, got, cost.Docs)
		}
	}
}
