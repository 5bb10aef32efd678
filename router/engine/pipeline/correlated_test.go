package pipeline

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/impossibledb/idb/client/doc"
)

// countingStore counts finds.
type countingStore struct {
	collections
	finds int
}

func (s *countingStore) Find(name string, ask Ask) Source {
	s.finds++
	return s.collections.Find(name, ask)
}

// The stages that search another collection send one find for many documents.
func TestFindsOfJoins(t *testing.T) {
	store := &countingStore{collections: collections{t: t, all: map[string][]doc.Raw{}}}
	for i := range int64(200) {
		store.all["c"] = append(store.all["c"], object(doc.FieldID, i, "up", i/2, "odd", i%2))
	}
	store.cost.some, store.cost.all = time.Millisecond, 10*time.Millisecond
	const lookup = `{"$lookup":{"from":"c","as":"j",`
	for _, tc := range []struct {
		stage         string
		finds, joined int
	}{
		{lookup + `"let":{"up":"$up"},"pipeline":[{"$match":{"$expr":{"$eq":["$_id","$$up"]}}}]}}`, 1, 200},
		{lookup + `"let":{"d":"$$ROOT"},"pipeline":[{"$match":{"odd":1,"$expr":{"$and":[{"$eq":["$$d._id","$up"]},{"$gt":["$_id",1]}]}}}]}}`, 1, 99},
		{lookup + `"let":{"ids":["$up",0]},"pipeline":[{"$match":{"$expr":{"$in":["$_id","$$ids"]}}}]}}`, 1, 398},
		{lookup + `"localField":"up","foreignField":"_id","pipeline":[{"$project":{"odd":1}}]}}`, 1, 200},
		{lookup + `"let":{"id":"$_id"},"pipeline":[{"$match":{"$expr":{"$eq":["$up","$$id"]}}},{"$sort":{"_id":-1}},{"$limit":1}]}}`, firstAlone + 1, 100},
		// Too many candidates: each document has its own query.
		{lookup + `"let":{"odd":"$odd"},"pipeline":[{"$match":{"$expr":{"$eq":["$odd","$$odd"]}}},{"$limit":1}]}}`, 1 + 200, 200},
		{`{"$graphLookup":{"from":"c","as":"j","startWith":"$up","connectFromField":"up","connectToField":"_id"}}`, firstQueries, 1346},
	} {
		store.finds = -1 // that of the pipeline's own collection
		got, err := run(t, &Env{Store: store}, "c", `[`+tc.stage+`,{"$group":{"_id":0,"n":{"$sum":{"$size":"$j"}}}}]`)
		if want := []string{fmt.Sprintf(`{"_id":0,"n":%d}`, tc.joined)}; err != nil || !slices.Equal(texts(t, got), want) || store.finds != tc.finds {
			t.Errorf("%s: %v, %v after %d finds, want %v after %d", tc.stage, texts(t, got), err, store.finds, want, tc.finds)
		}
	}
}

// Batches and tables find what a query for each document finds, also with arrays, null and missing fields.
func TestJoinsAgainstNaive(t *testing.T) {
	dir := t.TempDir()
	for seed := range *pipelinesFlag / 4 {
		rng := rand.New(rand.NewPCG(uint64(seed), 9))
		in := randomDocs(t, rng, []int{10, 10, 10, 50, 50, batch + 20}[rng.IntN(6)], 2)
		store := collections{t: t, all: map[string][]doc.Raw{"in": in, "of": randomDocs(t, rng, 10, 2)}}
		store.cost.some, store.cost.all = time.Millisecond, time.Millisecond
		path := func() string { return pick(rng, "a", "b", "a.b", "_id") }
		rest := pick(rng, ``, `,{"$sort":{"b":-1}},{"$limit":2}`, `,{"$count":"n"}`) + `,{"$unset":"pad"}]`
		stage := pick(rng,
			`{"$lookup":{"localField":"LOCAL","foreignField":"FOREIGN","pipeline":[{"$skip":0}`+rest,
			`{"$lookup":{"let":{"v":"$LOCAL"},"pipeline":[{"$match":{"$expr":{"$eq":["$FOREIGN","$$v"]}}}`+rest,
			`{"$lookup":{"let":{"v":"$LOCAL"},"pipeline":[{"$match":{"b":{"$ne":1},"$expr":{"$and":[{"$eq":["$$v.a","$FOREIGN"]},"$a"]}}}`+rest,
			`{"$lookup":{"let":{"v":["$LOCAL",2]},"pipeline":[{"$match":{"$expr":{"$in":["$FOREIGN","$$v"]}}}`+rest,
			`{"$graphLookup":{"startWith":"$LOCAL","connectFromField":"b","connectToField":"FOREIGN","depthField":"d"`+pick(rng, ``, `,"restrictSearchWithMatch":{"a":{"$ne":1}}`),
		)
		stage = strings.NewReplacer("LOCAL", path(), "FOREIGN", path()).Replace(stage) + `,"from":"of","as":"j"}}`
		got, err := run(t, &Env{Store: store, Memory: 3000 * rng.IntN(2), Dir: dir}, "in", "["+stage+"]")
		if err != nil || len(got) != len(in) {
			t.Fatalf("seed %d: %s: %d results, %v", seed, stage, len(got), err)
		}
		for i := max(0, len(in)-15); i < len(in); i++ {
			store.all["one"] = in[i : i+1]
			store.cost.all = time.Hour
			if want, err := run(t, &Env{Store: store}, "one", "["+stage+"]"); err != nil || !got[i].Equal(want[0]) {
				t.Fatalf("seed %d: %s: %v\ngot  %v\nwant %v", seed, stage, err, texts(t, got[i:i+1]), texts(t, want))
			}
		}
	}
}
