package pipeline

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/query"
)

// What $unwind does for an element does not grow with the array.
func TestUnwindLarge(t *testing.T) {
	const elements = 20_000
	p, err := Parse(fromJSON(t, `[{"$documents":[{"a":{"b":{"$range":[0,20000]},"c":1}}]},{"$unwind":"$a.b"}]`), &Env{}, "")
	if err != nil {
		t.Fatal(err)
	}
	from := p.Open()
	defer from.Close()
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	for i := range elements {
		if d, err := from.Next(t.Context()); err != nil || !d.Equal(object("a", object("b", int64(i), "c", int64(1)))) {
			t.Fatalf("element %d: %s, %v", i, show(d), err)
		}
	}
	runtime.ReadMemStats(&after)
	if each := (after.TotalAlloc - before.TotalAlloc) / elements; each > 2000 {
		t.Errorf("took %d bytes for each element", each)
	}
}

// randomValue is JSON with arrays, objects, null and missing fields wherever a path may lead.
func randomValue(rng *rand.Rand, depth int) string {
	var parts []string
	switch n := rng.IntN(9); {
	case n < 3 && depth > 0:
		for range rng.IntN(4) {
			parts = append(parts, randomValue(rng, depth-1))
		}
		return "[" + strings.Join(parts, ",") + "]"
	case n < 6 && depth > 0:
		return "{" + strings.TrimPrefix(randomFields(rng, depth-1), ",") + "}"
	}
	return pick(rng, "1", "2", "3", `"x"`, "null")
}

func randomFields(rng *rand.Rand, depth int) (text string) {
	for _, name := range []string{"a", "b"} {
		if rng.IntN(5) > 0 {
			text += fmt.Sprintf(",%q:%s", name, randomValue(rng, depth))
		}
	}
	return text
}

func randomDocs(t *testing.T, rng *rand.Rand, n, depth int) (docs []doc.Raw) {
	for i := range n {
		pad := strings.Repeat("x", 1100*rng.IntN(2)) // the evaluator caches the fields of large documents
		docs = append(docs, fromJSON(t, fmt.Sprintf(`{"_id":%d%s,"pad":%q}`, i, randomFields(rng, depth), pad)))
	}
	return docs
}

func pick(rng *rand.Rand, all ...string) string { return all[rng.IntN(len(all))] }

// A $group that includes the $unwind and $match stages before it has the results of separate stages.
func TestUnwindInGroupAgainstNaive(t *testing.T) {
	dir, included := t.TempDir(), 0
	for seed := range *pipelinesFlag {
		rng := rand.New(rand.NewPCG(uint64(seed), 8))
		store := collections{t: t, all: map[string][]doc.Raw{"in": randomDocs(t, rng, 12, 3)}}
		path := func() string { return pick(rng, "a", "a", "b", "b", "a.a", "a.b", "b.a", "a.b.a", "i", "_id") }
		value := func() string {
			return strings.ReplaceAll(pick(rng, `"$P"`, `"$P"`, `"$$ROOT.P"`, `{"$type":"$P"}`, `{"$map":{"input":[1,2],"in":["$$this","$P"]}}`), "P", path())
		}
		before := ""
		for i := range 1 + rng.IntN(3) {
			if i > 0 && rng.IntN(2) == 0 {
				before += pick(rng, `{"$match":{"`+path()+`":`+pick(rng, `{"$gte":1}`, `null`, `{"$size":2}`)+`}},`, `{"$match":{"$expr":{"$gt":[`+value()+`,1]}}},`)
				continue
			}
			before += `{"$unwind":{"path":"$` + path() + `"` + pick(rng, ``, `,"preserveNullAndEmptyArrays":true`) +
				pick(rng, ``, ``, `,"includeArrayIndex":"i"`, `,"includeArrayIndex":"`+path()+`"`) + `}},`
		}
		group := fmt.Sprintf(`{"$group":{"_id":%s,"n":{"$sum":1},"v":{%q:%s}}},{"$sort":{"_id":1}}]`, value(), pick(rng, "$sum", "$max", "$push", "$last"), value())
		want, err := run(t, &Env{Store: store}, "in", "["+before+`{"$skip":0},`+group)
		if err != nil {
			t.Fatalf("seed %d: %v", seed, err)
		}
		env := &Env{Store: store, Memory: 2000 * rng.IntN(2), Dir: dir, PushUnwind: seed%2 == 0, Trace: &Trace{}}
		got, err := run(t, env, "in", "["+before+group)
		if g, w := slices.Sorted(slices.Values(texts(t, got))), slices.Sorted(slices.Values(texts(t, want))); err != nil || !slices.Equal(g, w) {
			t.Fatalf("seed %d: [%s%s: %v\ngot  %v\nwant %v", seed, before, group, err, g, w)
		}
		if len(env.Trace.Stages()) <= 3 {
			included++
		}
	}
	if included < *pipelinesFlag/4 {
		t.Errorf("only %d groups included their stages", included)
	}
}

// Beside a second array, a $group allocates nothing for an element, where a stage would copy the document.
func TestUnwindBesideArray(t *testing.T) {
	const elements = 5000
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	got, err := run(t, &Env{}, "", `[{"$documents":[{"w":{"$range":[0,5000]},"v":{"$range":[0,5000]}}]},{"$unwind":{"path":"$v","includeArrayIndex":"i"}},
		{"$group":{"_id":0,"n":{"$sum":{"$subtract":[{"$arrayElemAt":["$w","$i"]},"$v"]}},"w":{"$max":{"$size":"$w"}}}}]`)
	runtime.ReadMemStats(&after)
	if want := []string{`{"_id":0,"n":0,"w":5000}`}; err != nil || !slices.Equal(texts(t, got), want) {
		t.Fatalf("got %v, %v, want %v", texts(t, got), err, want)
	}
	if each := (after.TotalAlloc - before.TotalAlloc) / elements; each > 1000 {
		t.Errorf("took %d bytes for each element", each)
	}
}

// The groups of one document spill at the gateway. A shard rejects a document with too many rows.
func TestUnwindManyRows(t *testing.T) {
	env := &Env{Memory: 100_000, Dir: t.TempDir(), Trace: &Trace{}}
	got, err := run(t, env, "", `[{"$documents":[{"v":{"$range":[0,5000]}}]},{"$unwind":"$v"},{"$group":{"_id":"$v"}}]`)
	if stage := env.Trace.Stages()[1]; err != nil || len(got) != 5000 || stage.Spilled == 0 {
		t.Errorf("%d groups, %v, %+v", len(got), err, stage)
	}
	by, err := query.ParsePushedGrouping(array([]doc.Raw{query.UnwindStage("a", false, ""), query.UnwindStage("b", false, ""), fromJSON(t, `{"_id":0}`)}), query.Options{})
	if err != nil {
		t.Fatal(err)
	}
	many := slices.Repeat([]doc.Raw{doc.AppendInt(nil, 1)}, 1100)
	var failed *query.Error
	if err := by.Begin().Add(object("a", many, "b", many), doc.Meta{}); !errors.As(err, &failed) || failed.Code != api.CodeQueryTooLarge {
		t.Errorf("a document of 1,210,000 rows: %v", err)
	}
}
