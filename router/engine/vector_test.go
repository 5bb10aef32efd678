package engine

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/engine/pipeline"
	. "github.com/impossibledb/idb/router/routertest"
	"github.com/impossibledb/idb/txn/session"
)

// vectorModel is a collection of vectors, and what it must contain.
type vectorModel struct {
	*FakeCluster
	t          *testing.T
	random     *rand.Rand
	dimensions int
	similarity string
	vectors    map[string][]float64
}

func vectorIndex(t *testing.T, dimensions int, similarity string) api.IndexSpec {
	return api.IndexSpec{Name: "v", Kind: api.VectorIndex, Options: rawJSON(t, fmt.Sprintf(
		`{"fields": [{"type": "vector", "path": "v", "numDimensions": %d, "similarity": %q}, {"type": "filter", "path": "k"}]}`, dimensions, similarity))}
}

func newVectorModel(t *testing.T, documents, dimensions int, similarity string) *vectorModel {
	m := &vectorModel{NewFakeCluster(t, 2, 3), t, rand.New(rand.NewPCG(1, uint64(dimensions))), dimensions, similarity, map[string][]float64{}}
	req := &api.WriteRequest{Collection: "c"}
	for i := range documents {
		req.Items = append(req.Items, m.put(i, m.vector()))
	}
	if _, err := m.Write("n1", req); err != nil {
		t.Fatal(err)
	}
	m.CreateIndex(t, "c", vectorIndex(t, dimensions, similarity))
	return m
}

func (m *vectorModel) vector() []float64 {
	v, scale := make([]float64, m.dimensions), 0.5+m.random.Float64()
	for i := range v {
		v[i] = float64(float32((m.random.NormFloat64() + 0.3) * scale))
	}
	return v
}

// put returns the write of a document. Its field k, which the index has, and its field other are the last digit of its ID.
func (m *vectorModel) put(i int, v []float64) api.WriteItem {
	id := fmt.Sprintf("%04d", i)
	m.vectors[id] = v
	return api.WriteItem{Op: api.OpPut, ID: id, RequestID: m.RequestID(), Body: Body(m.t, M{"v": v, "k": i % 10, "other": i % 10})}
}

func (m *vectorModel) score(q, v []float64) float64 {
	var dot, qq, vv float64
	for i := range q {
		dot, qq, vv = dot+q[i]*v[i], qq+q[i]*q[i], vv+v[i]*v[i]
	}
	return map[string]float64{"cosine": (1 + dot/math.Sqrt(qq*vv)) / 2, "dotProduct": (1 + dot) / 2, "euclidean": 1 / (1 + qq + vv - 2*dot)}[m.similarity]
}

// best returns the IDs with a suffix that are most similar to q.
func (m *vectorModel) best(q []float64, suffix string, n int) []string {
	scores := map[string]float64{}
	for id, v := range m.vectors {
		if strings.HasSuffix(id, suffix) {
			scores[id] = m.score(q, v)
		}
	}
	ids := slices.SortedFunc(maps.Keys(scores), func(a, b string) int { return cmp.Or(cmp.Compare(scores[b], scores[a]), strings.Compare(a, b)) })
	return ids[:min(n, len(ids))]
}

// search returns the request for the best n documents. Without candidates it is exact.
func (m *vectorModel) search(q []float64, n, candidates int) *api.FindRequest {
	spec := M{"queryVector": q, "limit": n, "exact": true}
	if candidates > 0 {
		spec["exact"], spec["numCandidates"] = false, candidates
	}
	return &api.FindRequest{Collection: "c", Rank: Body(m.t, M{"$vectorSearch": spec}), Limit: uint64(n)}
}

// An exact search equals brute force: with writes after the codes were loaded, with filters, in pages, on
// every node and in the past.
func TestVectorSearchIsExact(t *testing.T) {
	for similarity, dimensions := range map[string]int{"cosine": 40, "dotProduct": 3, "euclidean": 70} {
		m := newVectorModel(t, 300, dimensions, similarity)
		var past *api.FindRequest
		var then []string
		for round := range 8 {
			q := m.vector()
			for i := range round % 4 {
				if i > 0 {
					m.One("n1", "c", m.put(m.random.IntN(350), m.vector()))
					continue
				}
				gone := m.best(q, "", 1)[0]
				delete(m.vectors, gone)
				m.One("n2", "c", api.WriteItem{Op: api.OpDelete, ID: gone})
				m.One("n2", "c", m.put(round*10+3, q))
			}
			for filter, suffix := range map[string]string{`{}`: "", `{"k": 3}`: "3", `{"other": 3}`: "3", `{"_id": {"$regex": "13$"}}`: "13"} {
				req := m.search(q, 12, 0)
				req.Filter, req.NoCursor, req.MaxDocs = rawJSON(t, filter), round%2 == 0, uint32(round%3*5)
				if got, _, _ := m.All(t, req); !slices.Equal(got[:min(12, len(got))], m.best(q, suffix, 12)) {
					t.Fatalf("%s, round %d, %s: the search finds %v, want %v", similarity, round, filter, got, m.best(q, suffix, 12))
				}
			}
			// A user who may read only some IDs gets the best of those.
			limited := m.search(q, 5, 0)
			limited.Prefix = "01"
			want := slices.DeleteFunc(m.best(q, "", 1000), func(id string) bool { return !strings.HasPrefix(id, limited.Prefix) })[:5]
			if got, _, _ := m.All(t, limited); !slices.Equal(got, want) {
				t.Fatalf("%s, round %d: with a prefix the search finds %v, want %v", similarity, round, got, want)
			}
			if past == nil {
				past, then = m.search(q, 40, 0), m.best(q, "", 40)
				_, page, err := m.Find(t.Context(), "n1", past)
				if err != nil {
					t.Fatal(err)
				}
				past.AtTime = page.Time
			}
			if got, _, _ := m.All(t, past); !slices.Equal(got, then) {
				t.Fatalf("%s, round %d: a search in the past finds %v, want %v", similarity, round, got, then)
			}
		}
	}
}

// revise does the background work of the replicas.
func (m *vectorModel) revise() {
	for _, g := range m.Groups {
		for more := true; more; {
			var err error
			more, err = g.Machine.ReviseResidents()
			if err != nil {
				m.t.Error(err)
			}
		}
	}
}

// While writes are merged into the codes in memory, a search at any timestamp equals brute force, and uses them.
func TestVectorSearchFollowsRevisions(t *testing.T) {
	m := newVectorModel(t, 200, 20, "euclidean")
	first := m.vector()
	early := m.search(first, 1, 0) // from before the codes are loaded
	early.AtTime = m.One("n1", "c", m.put(0, first)).Time
	m.One("n1", "c", api.WriteItem{Op: api.OpDelete, ID: "0000"})
	delete(m.vectors, "0000")
	if got, _, _ := m.All(t, early); !slices.Equal(got, []string{"0000"}) {
		t.Fatalf("a search in the past finds %v", got)
	}

	var past []*api.FindRequest
	var then [][]string
	var background sync.WaitGroup
	defer background.Wait()
	for round := range 30 {
		q := m.vector()
		background.Go(m.revise)
		if round > 0 {
			gone := then[round-1][1]
			delete(m.vectors, gone)
			m.One("n1", "c", api.WriteItem{Op: api.OpDelete, ID: gone})
		}
		m.One("n1", "c", m.put(m.random.IntN(250), m.vector()))
		m.One("n2", "c", m.put(round%3, q))
		req, want := m.search(q, 8, 0), m.best(q, "", 8)
		docs, page, err := m.Find(t.Context(), "n1", req)
		if err != nil || !slices.Equal(IdsOf(docs), want) {
			t.Fatalf("round %d: the search finds %v, want %v: %v", round, IdsOf(docs), want, err)
		}
		req.AtTime, req.Explain = page.Time, true
		past, then = append(past, req), append(then, want)
		background.Wait()

		i := m.random.IntN(len(past))
		docs, page, err = m.Find(t.Context(), "n1", past[i])
		if err != nil || !slices.Equal(IdsOf(docs), then[i]) {
			t.Fatalf("round %d: a search in the past finds %v, want %v: %v", round, IdsOf(docs), then[i], err)
		}
		if plans := fmt.Sprint(page.Uses); strings.Count(plans, "codes in memory") != len(m.Groups) {
			t.Fatalf("round %d: a search at the time of round %d has the plans %s", round, i, plans)
		}
	}
}

// Once the codes are clustered, an approximate search reads a part of them, unless documents are hidden from it.
func TestVectorSearchSkipsCells(t *testing.T) {
	const documents, topics = 6000, 60
	m := &vectorModel{NewFakeCluster(t, 1, 1), t, rand.New(rand.NewPCG(1, 1)), 20, "cosine", map[string][]float64{}}
	var centers [][]float64
	for range topics {
		centers = append(centers, m.vector())
	}
	for from := 0; from < documents; from += 2000 {
		req := &api.WriteRequest{Collection: "c"}
		for i := from; i < from+2000; i++ {
			v := m.vector()
			for j, x := range centers[i%topics] {
				v[j] = float64(float32(x + v[j]/4))
			}
			req.Items = append(req.Items, m.put(i, v))
		}
		if _, err := m.Write("n1", req); err != nil {
			t.Fatal(err)
		}
	}
	m.CreateIndex(t, "c", vectorIndex(t, m.dimensions, m.similarity))
	check := func(name, prefix string, candidates int, readsAll bool) {
		req := m.search(centers[0], 5, candidates)
		req.Prefix = prefix
		docs, page, err := m.Find(t.Context(), "n1", req)
		if err != nil {
			t.Fatal(err)
		}
		if prefix == "" && !slices.Equal(IdsOf(docs), m.best(centers[0], "", 5)) {
			t.Errorf("%s finds %v", name, IdsOf(docs))
		}
		if readsAll && page.Cost.Keys < documents || !readsAll && page.Cost.Keys > documents/2 {
			t.Errorf("%s reads %d entries", name, page.Cost.Keys)
		}
	}
	check("the first search", "", 20, true)
	m.revise()
	check("a later search", "", 20, false)
	check("an exact search", "", 0, true)
	check("a search with a prefix", "1", 20, true)
}

func TestVectorSearchRecall(t *testing.T) {
	for _, similarity := range []string{"cosine", "dotProduct", "euclidean"} {
		m := newVectorModel(t, 1000, 128, similarity)
		for filter, suffix := range map[string]string{`{}`: "", `{"k": 3}`: "3"} {
			found, fetched := 0, uint64(0)
			for range 10 {
				q := m.vector()
				req := m.search(q, 10, 20)
				req.Filter, req.NoCursor = rawJSON(t, filter), true
				docs, page, err := m.Find(t.Context(), "n1", req)
				if err != nil {
					t.Fatal(err)
				}
				want := m.best(q, suffix, 10)
				for _, d := range docs {
					score, _ := doc.Field(d.Meta, "vectorSearchScore")
					if got, _ := score.Float(); math.Abs(got-m.score(q, m.vectors[d.ID])) > 1e-9 {
						t.Fatalf("%s: %s has the score %v, want %v", similarity, d.ID, got, m.score(q, m.vectors[d.ID]))
					}
					if slices.Contains(want, d.ID) {
						found++
					}
				}
				fetched += page.Cost.Docs
			}
			if found < 98 || fetched > 10*70 {
				t.Errorf("%s, %s: 10 searches find %d of the best 100 and read %d documents", similarity, filter, found, fetched)
			}
		}
	}
}

// A transaction's search has its own writes, and its commit fails if a better document has appeared.
func TestVectorSearchInTransaction(t *testing.T) {
	m := newVectorModel(t, 100, 8, "euclidean")
	q, ctx := m.vector(), t.Context()
	for _, rival := range []bool{true, false} {
		tx, before := sessionAt(m.FakeCluster, "n2").Begin(session.Options{}), maps.Clone(m.vectors)
		gone, near := m.best(q, "", 1)[0], append([]float64{q[0] + 0.25}, q[1:]...)
		delete(m.vectors, gone)
		if _, err := tx.Write(ctx, "c", m.put(200, near), api.WriteItem{Op: api.OpDelete, ID: gone}); err != nil {
			t.Fatal(err)
		}
		page, err := tx.Query(ctx, *m.search(q, 5, 5))
		if got := IdsOf(page.Docs); err != nil || !slices.Equal(got, m.best(q, "", 5)) {
			t.Fatalf("the transaction finds %v, want %v: %v", got, m.best(q, "", 5), err)
		}
		if m.vectors = before; rival {
			m.One("n1", "c", m.put(300, q))
		}
		if _, err := tx.Commit(ctx); rival != (router.CodeOf(err) == api.CodeTxnConflict) || !rival && err != nil {
			t.Errorf("with another write %v, the commit says %v", rival, err)
		}
	}
}

func TestVectorIndexRejects(t *testing.T) {
	m := newVectorModel(t, 10, 2, "cosine")
	for _, v := range []any{[]float64{1}, []float64{1, math.NaN()}, "text"} {
		if r := m.Put("n1", "c", "bad", M{"v": v}); r.Error == nil || r.Error.Code != api.CodeWriteRejected {
			t.Errorf("the write of %v: %v", v, r.Error)
		}
	}
	q := m.vector()
	for want, change := range map[string]func(*api.FindRequest){
		"has 3 dimensions": func(r *api.FindRequest) { r.Rank = m.search([]float64{1, 2, 3}, 3, 3).Rank },
		"finds its best 3": func(r *api.FindRequest) { r.Limit = 4 },
		"no vector search index": func(r *api.FindRequest) {
			r.Rank = rawJSON(t, `{"$vectorSearch": {"index": "x", "queryVector": [1], "limit": 3, "exact": true}}`)
		},
		"one field": func(r *api.FindRequest) { r.Rank = rawJSON(t, `{"$other": {}}`) },
		"textScore": func(r *api.FindRequest) { r.Fields = rawJSON(t, `{"s": {"$meta": "textScore"}}`) },
	} {
		req := m.search(q, 3, 3)
		change(req)
		if _, _, err := m.Find(t.Context(), "n1", req); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("the error is %v, want %q", err, want)
		}
	}
	alter := func(action api.AlterAction) *api.Error {
		req := &api.AlterRequest{Name: "c", Action: action, Index: api.IndexInfo{Spec: vectorIndex(t, 3, "cosine")}}
		_, e := sessionAt(m.FakeCluster, "n1").Alter(t.Context(), req)
		return e
	}
	if e := alter(api.AlterReplaceIndex); e == nil || !strings.Contains(e.Message, "has 2 dimensions, not 3") {
		t.Fatalf("a replacement that the documents do not fit: %v", e)
	}
	if _, _, err := m.Find(t.Context(), "n1", m.search(q, 3, 3)); err != nil {
		t.Errorf("after the rejected replacement: %v", err)
	}
	for _, action := range []api.AlterAction{api.AlterDropIndex, api.AlterCreateIndex} {
		if e := alter(action); e != nil {
			t.Fatal(e)
		}
	}
	for _, want := range []string{"still being built", "has 2 dimensions, not 3"} {
		if _, _, err := m.Find(t.Context(), "n1", m.search(q, 3, 3)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("after a new definition, the error is %v, want %q", err, want)
		}
		m.ReconcileIndexes(t)
	}
	old := NewClusterAtLevel(t, 1, 1, placement.Level3)
	old.Put("n1", "c", "a", M{})
	if _, e := sessionAt(old, "n1").Alter(t.Context(), &api.AlterRequest{Name: "c", Action: api.AlterCreateIndex, Index: api.IndexInfo{Spec: vectorIndex(t, 3, "cosine")}}); e == nil || !strings.Contains(e.Message, "finalize") {
		t.Errorf("below level 4: %v", e)
	}
}

// $meta values pass through stages and spills, and never show in a document.
func TestMetaInPipelines(t *testing.T) {
	c := NewFakeCluster(t, 1, 2)
	for i, id := range []string{"a", "b", "c", "d"} {
		c.Put("n1", "c", id, M{"v": []int{i}, "k": i % 2, "tags": []string{"x", "y"}})
	}
	c.CreateIndex(t, "c", vectorIndex(t, 1, "euclidean"))
	const search = `{"$vectorSearch": {"index": "v", "path": "v", "queryVector": [0], "limit": 3, "exact": true}}`
	const show = `{"$project": {"s": {"$meta": "score"}}}`
	for stages, want := range map[string]string{
		`{"$limit": 1}, {"$unionWith": {"coll": "c", "pipeline": [` + search + `, {"$skip": 2}]}}, {"$project": {"s": {"$meta": "vectorSearchScore"}}}`: `{"_id":"a"} {"_id":"c","s":0.2}`,
		search + `, {"$limit": 1}`:                 `{"_id":"a","k":0,"tags":["x","y"],"v":[0]}`,
		search + `, {"$match": {"k": 1}}, ` + show: `{"_id":"b","s":0.5}`,
		search + `, {"$count": "n"}`:               `{"n":3}`,
		search + `, {"$sort": {"_id": -1}}, {"$unwind": "$tags"}, {"$skip": 1}, {"$limit": 2}, {"$unset": "v"}, {"$redact": "$$DESCEND"}, ` + show:                                               `{"_id":"c","s":0.2} {"_id":"b","s":0.5}`,
		search + `, {"$replaceWith": {"_id": "$k"}}, {"$sort": {"_id": -1, "s": {"$meta": "vectorSearchScore"}}}, ` + show:                                                                       `{"_id":1,"s":0.5} {"_id":0,"s":1.0} {"_id":0,"s":0.2}`,
		search + `, {"$project": {"_id": 1}}, {"$group": {"_id": 0, "d": {"$last": "$$ROOT"}, "s": {"$sum": {"$meta": "score"}}}}`:                                                               `{"_id":0,"d":{"_id":"c"},"s":1.7}`,
		search + `, {"$project": {"_id": 1}}, {"$facet": {"d": [{"$limit": 1}], "s": [{"$skip": 2}, ` + show + `]}}`:                                                                             `{"d":[{"_id":"a"}],"s":[{"_id":"c","s":0.2}]}`,
		`{"$rankFusion": {"input": {"pipelines": {"near": [` + search + `], "odd": [{"$match": {"k": 1}}, {"$sort": {"k": 1}}]}}, "combination": {"weights": {"near": 0, "odd": 61}}}}, ` + show: `{"_id":"b","s":1.0} {"_id":"d","s":1.0} {"_id":"a","s":0.0} {"_id":"c","s":0.0}`,
		`{"$rankFusion": {"input": {"pipelines": {"near": [` + search + `], "last": [{"$sort": {"_id": -1}}, {"$limit": 2}]}}}}, {"$project": {"_id": 1}}`:                                       `{"_id":"c"} {"_id":"a"} {"_id":"d"} {"_id":"b"}`,
	} {
		for _, memory := range []int{0, 1} {
			cur, err := sessionAt(c, "n1").Query(t.Context(), pipelineOver(t, "c", `[]`))
			if err != nil {
				t.Fatal(err)
			}
			env := cur.env(t.Context(), true, nil)
			env.Memory, env.Dir = memory, t.TempDir()
			p, err := pipeline.Parse(rawJSON(t, "["+stages+"]"), env, "c")
			if err != nil {
				t.Fatal(err)
			}
			var got []string
			for cur.Source = p.Open(); ; {
				d, err := cur.Next(t.Context())
				if err != nil {
					t.Fatal(err)
				}
				if d == nil {
					break
				}
				got = append(got, string(doc.Form2.AppendJSON(nil, d)))
			}
			if cur.Close(); strings.Join(got, " ") != want {
				t.Errorf("%s:\n got %s\nwant %s", stages, got, want)
			}
		}
	}
}
