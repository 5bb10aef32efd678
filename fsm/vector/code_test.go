package vector

import (
	"crypto/sha256"
	"fmt"
	"math"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/fsm/index"
	"github.com/impossibledb/idb/fsm/query"
)

func value(t testing.TB, text string) doc.Raw {
	t.Helper()
	raw, err := doc.FromExtendedJSON([]byte(text), false)
	if err != nil {
		t.Fatal(err)
	}
	return raw
}

func newIndex(t testing.TB, definition string) *index.Index {
	t.Helper()
	spec, err := Spec(value(t, definition))
	if err != nil {
		t.Fatal(err)
	}
	spec.Name, spec.Version = "v", index.Version2
	x, err := index.New(&spec)
	if err != nil {
		t.Fatal(err)
	}
	return x
}

func randomVector(random *rand.Rand, dimensions int) []float32 {
	v := make([]float32, dimensions)
	for i := range v {
		v[i] = float32(random.NormFloat64())
	}
	return v
}

// Codes are in the log's effect, so they never change and are the same on every CPU.
func TestCodesAreFrozen(t *testing.T) {
	sum := sha256.New()
	for _, dimensions := range []int{1, 3, 64, 100, 384, 1536, MaxDimensions} {
		for _, scale := range []float32{0, 0x1p-140, 0x1p-20, 0x1p100} {
			v := make([]float32, dimensions)
			for i := range v {
				v[i] = float32(int32(mix(uint64(dimensions*i+1)))>>8) * scale
			}
			sum.Write(appendCode(nil, v))
		}
	}
	if got, want := fmt.Sprintf("%x", sum.Sum(nil)), "4ac9d04173bf8df4a5f609f815b48de6f99aae9bb203de8611482db3ab1892d4"; got != want {
		t.Errorf("the codes have the checksum %s, want %s", got, want)
	}
}

// The estimates are within their bounds, and the kernels with vector instructions equal the portable ones.
func TestEstimates(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	for _, dimensions := range []int{1, 2, 17, 64, 200, 384, MaxDimensions} {
		q := randomVector(random, dimensions)
		direction, norm := rotated(q)
		p, c, deviation := newProbe(direction), newCodes(dimensions), 1/math.Sqrt(float64(dimensions))
		var cosines []float64
		for i := range blockRows {
			v := randomVector(random, dimensions)
			for j := range v { // from unrelated to nearly equal; some have one large element
				v[j] += q[j] * float32(i*i) / 50
			}
			v[0] += float32(i % 2 * 30)
			dot, square, _ := products(q, v)
			entry, exact := code(appendCode(nil, v)), dot/norm/math.Sqrt(square)
			c.Add(&fsm.IndexEntry{Stored: entry})
			cosines = append(cosines, exact)
			for _, spread := range []float64{1, min(1, 5*deviation)} {
				if estimate, bound := p.cosine(entry, spread); math.Abs(estimate-exact) > bound || bound > 0.3*spread {
					t.Errorf("%d dimensions: the cosine %v is estimated as %v ± %v", dimensions, exact, estimate, bound)
				}
			}
			if got, want := dotLevels(entry.levels(), p.weights), dotLevelsPortable(entry.levels(), p.weights); got != want {
				t.Errorf("%d dimensions: the product of the levels is %d, want %d", dimensions, got, want)
			}
		}
		var sums, portable [blockRows]uint16
		for row := range blockRows { // the sum of each row is the bound once
			least := portable[row]
			got := sumBlock(c.loose[0].signs, p.table, least, &sums)
			want := sumBlockPortable(c.loose[0].signs, p.table, least, &portable)
			if got != want || sums != portable {
				t.Errorf("%d dimensions: the sums are %v and %b reach %d, want %v and %b", dimensions, sums, got, least, portable, want)
			}
		}
		for i, r := range c.loose[0].rows {
			estimate := (float64(sums[i])*p.tableUnit + p.tableBase) * float64(r.signFactor)
			if math.Abs(estimate-cosines[i]) > 5*deviation*float64(r.signError) {
				t.Errorf("%d dimensions: the signs estimate the cosine %v as %v", dimensions, cosines[i], estimate)
			}
		}
	}
}

func TestMisfits(t *testing.T) {
	x := newIndex(t, `{"fields": [{"type": "vector", "path": "a.v", "numDimensions": 2, "similarity": "cosine"}]}`)
	binary := func(base64 string) string { return `{"$binary": {"base64": "` + base64 + `", "subType": "09"}}` }
	for v, want := range map[string]string{
		`[1, 2.5]`: "", `null`: "", binary("JwAAAIA/AAAAQA=="): "", binary("AwAB/w=="): "",
		`[1]`:                                   "has 1 dimensions, not 2",
		`[1, {"$numberDouble": "NaN"}]`:         "NaN",
		`[1e39, 1]`:                             "beyond 32 bits at position 0",
		`[1, "2"]`:                              "at position 1",
		`"1, 2"`:                                "not an array",
		`[0, 0]`:                                "zero vector",
		binary("JwAAAMB/AAAAQA=="):              "NaN",
		binary("JwAAAIA/AA=="):                  "cut short",
		binary("EAD/"):                          "8 dimensions",
		`[1` + strings.Repeat(",1", 9000) + `]`: "more than 8192",
	} {
		body := value(t, `{"a": {"v": `+v+`}}`)
		var keys index.Keys
		x.KeysOf(&keys, "id", body)
		got := x.Misfit("id", body)
		if want == "" != (got == "") || !strings.Contains(got, want) || len(keys.List()) > 0 != (want == "" && v != "null") {
			t.Errorf("%.50s: %q and %d keys, want %q", v, got, len(keys.List()), want)
		}
	}
	if got := x.Misfit("id", value(t, `{"a": [{"v": [1, 2]}]}`)); !strings.Contains(got, "nestedRoot") {
		t.Errorf("a vector in an array: %q", got)
	}
}

func FuzzVectorSearch(f *testing.F) {
	const definition = `{"nestedRoot": "n", "fields": [{"type": "vector", "path": "v", "numDimensions": 2, "similarity": "cosine"},
		{"type": "vector", "path": "n.v", "numDimensions": 1, "similarity": "euclidean"}, {"type": "filter", "path": "k"}]}`
	f.Add([]byte(value(f, definition)))
	f.Add([]byte(value(f, `{"v": [1, 2.5], "n": [{"v": [1]}], "k": 1}`)))
	f.Add([]byte(value(f, `{"path": "v", "queryVector": [1, 2], "limit": 1, "exact": true, "filter": {"k": {"$in": [1]}}}`)))
	x := newIndex(f, definition)
	f.Fuzz(func(t *testing.T, b []byte) {
		if doc.Check(b, doc.Limits{Form: doc.Form2, MaxBytes: 1 << 16, MaxDepth: 20}) != nil || doc.Raw(b).Kind() != doc.KindMap {
			return
		}
		if spec, err := Spec(b); err == nil && spec.Kind != api.VectorIndex {
			t.Errorf("the kind is %q", spec.Kind)
		}
		x.KeysOf(new(index.Keys), "id", b)
		x.Misfit("id", b)
		_, _ = newRanker(b, x, nil, query.Options{})
	})
}
