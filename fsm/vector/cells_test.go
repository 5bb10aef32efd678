package vector

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"math"
	"math/rand/v2"
	"slices"
	"strconv"
	"sync"
	"testing"

	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/query"
	"github.com/impossibledb/idb/fsm/scan"
	"github.com/impossibledb/idb/fsm/testutil"
	"github.com/impossibledb/idb/placement"
)

// collection is vectors, whose IDs are their positions, and their codes in some groups.
type collection struct {
	definition *definition
	vectors    [][]float32 // nil: deleted
	tags       []int       // the filter field
	groups     []*codes
}

func newCollection(t testing.TB, dimensions, groups int, similarity string) *collection {
	x := newIndex(t, fmt.Sprintf(`{"fields": [{"type": "filter", "path": "tag"},
		{"type": "vector", "path": "v", "numDimensions": %d, "similarity": %q}]}`, dimensions, similarity))
	c := &collection{definition: x.Derived().(*definition)}
	for range groups {
		c.groups = append(c.groups, newCodes(dimensions))
	}
	return c
}

func tagged(tag int) doc.Raw {
	return doc.AppendInt(doc.AppendString(doc.AppendMapHead(nil, 1), "tag"), int64(tag))
}

func (c *collection) add(v []float32, tag int) {
	n := len(c.vectors)
	c.vectors, c.tags = append(c.vectors, v), append(c.tags, tag)
	c.groups[n%len(c.groups)].add(0, strconv.Itoa(n), appendCode(nil, v), tagged(tag))
}

func (c *collection) remove(from, to int) {
	ids := map[string]bool{}
	for n := from; n < to; n++ {
		ids[strconv.Itoa(n)], c.vectors[n] = true, nil
	}
	for i, g := range c.groups {
		c.groups[i] = g.Without(ids).(*codes)
	}
}

func (c *collection) settle() {
	for i, g := range c.groups {
		for next := g.Improved(); next != nil; next = next.Improved() {
			c.groups[i] = next.(*codes)
		}
	}
}

// top keeps the best exact scores (results).
type top struct {
	*ranker
	of     *collection
	scores []float64 // the highest first
}

func (*top) Omits(string) bool { return false }

func (b *top) Wants(score float64) bool {
	return len(b.scores) < b.limit || score >= b.scores[b.limit-1]
}

func (b *top) Offer(h scan.Hit) bool {
	n, _ := strconv.Atoi(h.ID)
	if score := b.field.score(b.query, b.norm, b.of.vectors[n]); b.Wants(score) {
		b.scores = append(b.scores, score)
		slices.SortFunc(b.scores, func(a, b float64) int { return cmp.Compare(b, a) })
		b.scores = b.scores[:min(len(b.scores), b.limit)]
	}
	return true
}

// search returns the best scores, and how many codes it has compared.
func (c *collection) search(q []float32, req request) (scores []float64, compared int) {
	direction, norm := rotated(q)
	r := &ranker{req, c.definition, &c.definition.vectors[0], q, norm, newProbe(direction)}
	best := &top{ranker: r, of: c}
	s := r.newSearch(best, nil, false)
	for _, g := range c.groups {
		s.addSource(g, func(placement.PartitionID, string) bool { return true })
	}
	s.scanSources(context.Background())
	s.offerPending()
	return best.scores, s.compared
}

// lastScores returns the lowest score of each exact result.
func (c *collection) lastScores(queries [][]float32, req request) (last []float64) {
	req.candidates = 0
	for _, q := range queries {
		scores, _ := c.search(q, req)
		last = append(last, scores[req.limit-1])
	}
	return last
}

// measure returns the recall, and the codes that a query compares on average.
func (c *collection) measure(queries [][]float32, last []float64, req request) (recall float64, compared int) {
	found := 0
	for i, q := range queries {
		scores, n := c.search(q, req)
		compared += n
		found += len(slices.DeleteFunc(scores, func(score float64) bool { return score < last[i] }))
	}
	return float64(found) / float64(len(queries)*req.limit), compared / len(queries)
}

// topics returns a generator of vectors around some random centers, which also says which center it has used.
func topics(random *rand.Rand, dimensions, count int, noise float32) func() ([]float32, int) {
	centers := make([][]float32, count)
	for i := range centers {
		centers[i] = randomVector(random, dimensions)
	}
	return func() ([]float32, int) {
		v, topic := randomVector(random, dimensions), random.IntN(count)
		for i := range v {
			v[i] = centers[topic][i] + noise*v[i]
		}
		return v, topic
	}
}

func draw(next func() ([]float32, int), count int) [][]float32 {
	vectors := make([][]float32, count)
	for i := range vectors {
		vectors[i], _ = next()
	}
	return vectors
}

// Cells keep the recall for any data and similarity, and save work if the data has structure.
func TestRecallWithCells(t *testing.T) {
	const dimensions, size = 64, 12_000
	for _, data := range []struct {
		name          string
		topics        int
		noise, offset float32
		lengths       float64 // the deviation of their logarithms
		mostCompared  int
	}{
		{"topics", 100, 0.7, 0, 0, size / 3},
		{"tiny topics", 3000, 0.5, 0, 0, 2 * size},
		{"no structure", 1, 100, 0, 0, 2 * size},
		{"various lengths", 100, 1, 0, 1, 2 * size},
		{"far from the origin", 100, 1, 5, 0, 2 * size},
	} {
		random := rand.New(rand.NewPCG(1, 1))
		topic := topics(random, dimensions, data.topics, data.noise)
		next := func() ([]float32, int) {
			v, tag := topic()
			scale := float32(math.Exp(data.lengths * random.NormFloat64()))
			for i := range v {
				v[i] = v[i]*scale + data.offset
			}
			return v, tag
		}
		c := newCollection(t, dimensions, 2, cosine)
		for range size {
			c.add(next())
		}
		c.settle()
		queries := draw(next, testutil.Rounds(40, 10))
		for _, similarity := range []string{cosine, dotProduct, euclidean} {
			c.definition.vectors[0].similarity = similarity
			for _, req := range []request{{limit: 1, candidates: 1}, {limit: 10, candidates: 10}} {
				recall, compared := c.measure(queries, c.lastScores(queries, req), req)
				if recall < 0.97 || compared > data.mostCompared {
					t.Errorf("%s, %s, best %d: recall %v from %d codes",
						data.name, similarity, req.limit, recall, compared)
				}
			}
		}
	}
}

// A filter costs no recall, although its documents lie far from the query. More candidates read more cells.
func TestFiltersAndCandidatesWidenTheSearch(t *testing.T) {
	random := rand.New(rand.NewPCG(2, 1))
	c, next := newCollection(t, 64, 1, cosine), topics(random, 64, 100, 1)
	for range 12_000 {
		v, topic := next()
		c.add(v, topic*100+random.IntN(100)) // more values than are shared
	}
	c.settle()
	queries := draw(next, 30)
	for _, condition := range []string{`{"$lt": 20}`, `{"$lt": 500}`, `{"$lt": 5000}`, `{"$mod": [100, 7]}`} {
		filter, err := query.ParseFilter(value(t, `{"tag": `+condition+`}`), query.Options{})
		if err != nil {
			t.Fatal(err)
		}
		matching := newCollection(t, 64, 1, cosine)
		for n, tag := range c.tags {
			if ok, _ := filter.Match(tagged(tag), doc.Meta{}); ok {
				matching.add(c.vectors[n], tag)
			}
		}
		last := matching.lastScores(queries, request{limit: 10})
		req := request{limit: 10, candidates: 10, filter: filter}
		if !slices.Equal(c.lastScores(queries, req), last) {
			t.Errorf("%s: the exact results differ from those of the matching vectors", condition)
		}
		if recall, _ := c.measure(queries, last, req); recall < 0.99 {
			t.Errorf("%s: recall %v", condition, recall)
		}
	}
	_, few := c.search(queries[0], request{limit: 10, candidates: 10})
	_, many := c.search(queries[0], request{limit: 10, candidates: 2000})
	if many < 2*few {
		t.Errorf("10 candidates compare %d codes, and 2,000 compare %d", few, many)
	}
}

// After other topics have replaced all vectors, the search and the memory are as they were.
func TestCellsFollowDrift(t *testing.T) {
	const size, batch = 12_000, 600
	random := rand.New(rand.NewPCG(3, 1))
	c := newCollection(t, 64, 1, cosine)
	for _, v := range draw(topics(random, 64, 100, 0.7), size) {
		c.add(v, 0)
	}
	c.settle()
	before := c.groups[0].Bytes()
	var queries [][]float32
	for from := 0; from < size; from += batch {
		next := topics(random, 64, 5, 0.7)
		c.remove(from, from+batch)
		for range batch {
			c.add(next())
		}
		c.settle()
		queries = append(queries, draw(next, 2)...)
	}
	req := request{limit: 10, candidates: 40}
	recall, compared := c.measure(queries, c.lastScores(queries, req), req)
	if after := c.groups[0].Bytes(); recall < 0.99 || compared > size/3 || after > before+before/10 {
		t.Errorf("recall %v from %d codes, in %d bytes after %d", recall, compared, after, before)
	}
}

// Each revision has exactly its entries, also while later ones are derived. Many vectors are equal, or zero.
func TestRevisionsKeepTheirEntries(t *testing.T) {
	random := rand.New(rand.NewPCG(testutil.Seed(t), 1))
	c, model := newCodes(20), map[string]string{}
	var readers sync.WaitGroup
	var checks []func()
	for round := range 24 {
		ids := map[string]bool{}
		for range []int{1, 50, 3000}[round%3] {
			ids[strconv.Itoa(random.IntN(5000))] = true
		}
		isPurge := round == 15
		for n := 0; n < 5000 && isPurge; n++ {
			ids[strconv.Itoa(n)] = true
		}
		c = c.Without(ids).(*codes)
		for _, id := range slices.Sorted(maps.Keys(ids)) {
			delete(model, id)
			if kind := random.IntN(8); kind > 0 && !isPurge {
				v := randomVector(random, 20)
				if kind <= 2 {
					v = slices.Repeat([]float32{float32(kind - 1)}, 20)
				}
				of, fields := appendCode(nil, v), tagged(random.Int())
				c.add(0, id, of, fields)
				model[id] = string(of) + string(fields)
			}
		}
		for range random.IntN(6) {
			if next := c.Improved(); next != nil {
				c = next.(*codes)
			}
		}
		revision, want := c, maps.Clone(model)
		checks = append(checks, func() { checkEntries(t, revision, want) })
		readers.Go(checks[round])
	}
	readers.Wait()
	for _, check := range checks {
		check()
	}
}

func checkEntries(t *testing.T, c *codes, want map[string]string) {
	got, count := map[string]string{}, 0
	for k := range c.chunks {
		fresh := chunkOf(k.entries())
		if !slices.Equal(slices.Concat(k.signs, k.tail), slices.Concat(fresh.signs, fresh.tail)) {
			t.Error("the signs of a chunk are not those of its codes")
		}
		for _, e := range k.entries() {
			got[string(e.id)] = string(e.code) + c.filters[e.filters] + string(e.fields)
			count++
		}
	}
	if !maps.Equal(got, want) || count != len(want) || c.Len() != count {
		t.Errorf("a revision of length %d has %d entries, which are not the expected %d", c.Len(), count, len(want))
	}
}

// BenchmarkCells reports the recall and the codes that a search compares, for vectors that mix two topics.
func BenchmarkCells(b *testing.B) {
	for _, size := range []int{10_000, 100_000, 1_000_000} {
		b.Run(strconv.Itoa(size), func(b *testing.B) {
			topic := topics(rand.New(rand.NewPCG(1, 1)), 384, 1000, 1)
			next := func() ([]float32, int) {
				both := draw(topic, 2)
				for i, x := range both[1] {
					both[0][i] += 0.6 * x
				}
				return both[0], 0
			}
			c := newCollection(b, 384, 1, cosine)
			for range size {
				c.add(next())
			}
			c.settle()
			queries, req := draw(next, 100), request{limit: 10, candidates: 40}
			recall, compared := c.measure(queries, c.lastScores(queries, req), req)
			for i := 0; b.Loop(); i++ {
				c.search(queries[i%len(queries)], req)
			}
			b.ReportMetric(recall, "recall")
			b.ReportMetric(float64(compared), "codes/op")
			b.ReportMetric(float64(c.groups[0].Bytes())/float64(size), "B/vector")
		})
	}
}
