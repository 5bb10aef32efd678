package pipeline

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"strings"
	"testing"

	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/query"
	"github.com/impossibledb/idb/fsm/testutil"
	"github.com/impossibledb/idb/router/memory"
)

// amplifiable has small collections of which a pipeline can make gigabytes.
func amplifiable(t *testing.T) collections {
	store := collections{t: t, all: map[string][]doc.Raw{}}
	var numbers []doc.Raw
	for i := range int64(2000) {
		numbers = append(numbers, doc.AppendInt(nil, i))
		store.all["many"] = append(store.all["many"], object("_id", i, "text", strings.Repeat("x", 1000)))
	}
	store.all["one"] = []doc.Raw{object("_id", int64(0), "v", numbers, "text", strings.Repeat("a", 1_000_000))}
	return store
}

// repeated joins n copies of a text, in which # stands for the number of the copy.
func repeated(n int, text string) string {
	all := make([]string, n)
	for i := range all {
		all[i] = strings.ReplaceAll(text, "#", fmt.Sprint(i))
	}
	return strings.Join(all, ",")
}

func computing(expression string) string { return `{"$project":{"_id":0,"n":` + expression + `}}` }

// allocated is how many MiB a function allocates.
func allocated(f func()) uint64 {
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	f()
	runtime.ReadMemStats(&after)
	return (after.TotalAlloc - before.TotalAlloc) >> 20
}

// A small pipeline that would need gigabytes is rejected before it has allocated them, and gives its budget back.
func TestAmplificationIsRejected(t *testing.T) {
	store := amplifiable(t)
	each := func(in string) string { return computing(`{"$size":{"$map":{"input":"$v","in":` + in + `}}}`) }
	doubled := func(first, in string) string {
		return computing(`{"$type":{"$reduce":{"input":{"$range":[0,40]},"initialValue":` + first + `,"in":` + in + `}}}`)
	}
	const unwound, large = `{"$unwind":"$v"},`, `{"$set":{"text":{"$map":{"input":{"$range":[0,40]},"in":"$text"}}}},`
	for _, tc := range testutil.Sample([]struct {
		name, stages string
		code         int32
	}{
		{"map", each(`"$text"`), 146},
		{"map of ranges", each(`{"$range":[0,{"$add":[500000,"$$this"]}]}`), 146},
		{"split", each(`{"$split":["$text","aaaa"]}`), 146},
		{"zip", computing(`{"$zip":{"inputs":["$v",[]],"useLongestLength":true,"defaults":[0,"$text"]}}`), 146},
		{"concatArrays", doubled(`[1]`, `{"$concatArrays":["$$value","$$value"]}`), 146},
		{"objects", doubled(`"$text"`, `{"a":"$$value","b":"$$value"}`), 146},
		{"concat", doubled(`"a"`, `{"$concat":["$$value","$$value"]}`), 16493},
		{"nesting", computing(`{"$type":{"$reduce":{"input":"$v","initialValue":0,"in":["$$value"]}}}`), 15},
		{"replaceAll", computing(`{"$replaceAll":{"input":"$text","find":"a","replacement":"$text"}}`), 16493},
		{"regexFindAll", computing(`{"$regexFindAll":{"input":"$text","regex":"(?=` + strings.Repeat("(", 90) + "a+" + strings.Repeat(")", 90) + `)"}}`), 146},
		{"setUnion", computing(`{"$setUnion":[` + repeated(4, `{"$range":[#,4000000]}`) + `]}`), 146},
		{"constants", computing(`[` + repeated(100, `{"$range":[#,4000000]}`) + `]`), 146},
		{"wide project", `{"$project":{` + repeated(4000, `"f#":"$text"`) + `}}`, 146},
		{"set in elements", `{"$set":{"v.x":"$text"}}`, 146},
		{"set root", repeated(14, `{"$set":{"d#":"$$ROOT"}}`), 10334},
		{"push", unwound + `{"$group":{"_id":0,"a":{"$push":"$text"}}}`, 146},
		{"push in two groups", unwound + `{"$group":{"_id":{"$mod":["$v",2]},"a":{"$push":"$text"}}}`, 146},
		{"addToSet", unwound + `{"$group":{"_id":0,"a":{"$addToSet":{"v":"$v","t":"$text"}}}}`, 146},
		{"firstN", unwound + `{"$group":{"_id":0,"a":{"$firstN":{"n":5000,"input":"$text"}}}}`, 146},
		{"wide group", unwound + `{"$group":{"_id":0,` + repeated(4000, `"f#":{"$last":"$text"}`) + `}}`, 146},
		{"bucketAuto", unwound + `{"$limit":30},{"$bucketAuto":{"groupBy":"$v","buckets":1,"output":{` + repeated(100, `"f#":{"$push":"$text"}`) + `}}}`, 146},
		{"wide window", `{"$setWindowFields":{"output":{` + repeated(2000, `"f#":{"$locf":"$text"}`) + `}}}`, 146},
		{"window in elements", `{"$setWindowFields":{"output":{"v.x":{"$max":"$text"}}}}`, 10334},
		{"unwinds", large + `{"$set":{` + repeated(50, `"u#":[1,2]`) + `}},` + repeated(50, `{"$unwind":"$u#"}`), 146},
		{"lookups", repeated(100, `{"$lookup":{"from":"one","pipeline":[`+large[:len(large)-1]+`],"as":"l#"}}`), 0},
		{"variables", `{"$lookup":{"from":"many","let":{` + repeated(2000, `"v#":"$text"`) + `},"pipeline":[],"as":"l"}}`, 146},
		{"facet", `{"$facet":{"f":[` + unwound[:len(unwound)-1] + `]}}`, 10334},
	}) {
		t.Run(tc.name, func(t *testing.T) {
			const size = 256 << 20
			env := &Env{Store: store, Budget: memory.NewPool(size), Dir: t.TempDir()}
			var err error
			used := allocated(func() { _, err = run(t, env, "one", "["+tc.stages+"]") })
			var got *query.Error
			if !errors.As(err, &got) || got.Mongo != tc.code && tc.code != 0 {
				t.Errorf("the error is %v (%+v), want the code %d", err, got, tc.code)
			}
			if held, _ := env.Budget.Usage(); used > 1200 || held != 0 {
				t.Errorf("%d MiB were allocated, and %d bytes of the budget were not given back", used, held)
			}
		})
	}
}

// What MongoDB computes is computed, and needs no memory for intermediate values that are gone.
func TestLargeButOrdinary(t *testing.T) {
	store := amplifiable(t)
	const tenThousand = `{"$range":[10000,20000]}`
	for _, tc := range testutil.Sample([]struct{ name, from, stages, want string }{
		{"flatten", "one", computing(`{"$size":{"$reduce":{"input":` + tenThousand + `,"initialValue":[],"in":{"$concatArrays":["$$value",["$$this"]]}}}}`), "10000"},
		{"join", "one", computing(`{"$strLenBytes":{"$reduce":{"input":` + tenThousand + `,"initialValue":"","in":{"$concat":["$$value",",",{"$toString":"$$this"}]}}}}`), "60000"},
		{"temporary values", "one", computing(`{"$sum":{"$map":{"input":{"$range":[0,200]},"in":{"$strLenBytes":{"$concat":["$text","b"]}}}}}`), "200000200"},
		{"literal list", "many", `{"$limit":3},{"$match":{"$expr":{"$in":["$_id",[` + repeated(150_000, "#") + `]]}}},{"$count":"n"}`, "3"},
		{"in", "many", `{"$match":{"_id":{"$in":[` + repeated(150_000, "#") + `]}}},{"$count":"n"}`, "2000"},
		{"window push", "many", `{"$setWindowFields":{"output":{"a":{"$push":"$text"}}}},{"$limit":600},{"$group":{"_id":0,"n":{"$sum":{"$size":"$a"}}}},{"$unset":"_id"}`, "1200000"},
		{"growing window", "many", `{"$setWindowFields":{"sortBy":{"_id":1},"output":{"a":{"$push":"$text","window":{"documents":["unbounded",0]}}}}},{"$skip":1999},` + computing(`{"$size":"$a"}`), "2000"},
		{"unwind", "one", `{"$unwind":"$v"},{"$group":{"_id":0,"n":{"$sum":"$v"},"t":{"$first":"$text"}}},` + computing(`"$n"`), "1999000"},
		{"repeated local values", "one", `{"$project":{"k":{"$map":{"input":{"$range":[0,100000]},"in":null}}}},{"$lookup":{"from":"many","localField":"k","foreignField":"none","as":"l"}},` + computing(`{"$size":"$l"}`), "2000"},
	}) {
		t.Run(tc.name, func(t *testing.T) {
			var got []doc.Raw
			var err error
			used := allocated(func() { got, err = run(t, &Env{Store: store, Dir: t.TempDir()}, tc.from, "["+tc.stages+"]") })
			if want := `{"n":` + tc.want + `}`; err != nil || len(got) != 1 || got[0].String() != want || used > 600 {
				t.Errorf("got %s and the error %v with %d MiB, want %s", got, err, used, want)
			}
		})
	}
}

// countdown is a context that ends when it has been checked some times.
type countdown struct {
	context.Context
	left int
}

func (c *countdown) Err() error {
	if c.left--; c.left < 0 {
		return context.Canceled
	}
	return nil
}

// Every stage notices inside an expression, for a single document, that its context has ended.
func TestLongExpressionIsCancelled(t *testing.T) {
	store := amplifiable(t)
	const long = `{"$size":{"$filter":{"input":"$v","cond":{"$in":[-1,"$v"]}}}}`
	for _, stages := range []string{
		computing(long),
		computing(`{"$size":{"$sortArray":{"input":{"$range":[0,{"$multiply":[{"$size":"$v"},200]}]},"sortBy":-1}}}`),
		computing(`{"$trim":{"input":"$text","chars":{"$concat":[{"$toUpper":{"$substrBytes":["$text",0,1000]}},"éa"]}}}`),
		`{"$match":{"$expr":` + long + `}}`,
		`{"$match":{"$nor":[` + repeated(500, `{"v":{"$lt":-#}}`) + `]}}`,
		`{"$replaceWith":{"n":` + long + `}}`,
		`{"$redact":{"$cond":[` + long + `,"$$KEEP","$$PRUNE"]}}`,
		`{"$group":{"_id":` + long + `}}`,
		`{"$bucketAuto":{"groupBy":"$_id","buckets":1,"output":{"n":{"$max":` + long + `}}}}`,
		`{"$setWindowFields":{"partitionBy":` + long + `,"output":{}}}`,
		`{"$setWindowFields":{"output":{"n":{"$max":` + long + `}}}}`,
		`{"$setWindowFields":{"output":{"n":{"$locf":` + long + `}}}}`,
		`{"$lookup":{"from":"none","let":{"n":` + long + `},"pipeline":[],"as":"l"}}`,
		`{"$graphLookup":{"from":"none","startWith":` + long + `,"connectFromField":"a","connectToField":"b","as":"l"}}`,
		`{"$unionWith":{"pipeline":[{"$documents":{"$let":{"vars":{"v":{"$range":[0,2000]}},"in":[{"n":` + strings.ReplaceAll(long, `"$v"`, `"$$v"`) + `}]}}}]}},{"$skip":1}`,
	} {
		p, err := Parse(fromJSON(t, "["+stages+"]"), &Env{Store: store, Dir: t.TempDir()}, "")
		if err != nil {
			t.Fatal(err)
		}
		from := p.Over(List(store.all["one"]))
		if _, err := from.Next(&countdown{t.Context(), 50}); !errors.Is(err, context.Canceled) {
			t.Errorf("%.200s: the error is %v", stages, err)
		}
		from.Close()
	}
}

// An idle cursor can spill the results that wait in a stage, and then goes on where it was.
func TestIdleStagesSpill(t *testing.T) {
	store := amplifiable(t)
	for _, stages := range []string{
		`{"$set":{"a":1}},{"$sort":{"_id":-1}}`,
		`{"$set":{"a":1}},{"$sort":{"_id":-1}},{"$limit":1500}`,
		`{"$group":{"_id":"$_id","t":{"$first":"$text"}}}`,
		`{"$bucketAuto":{"groupBy":"$_id","buckets":100}}`,
	} {
		want, err := run(t, &Env{Store: store, Dir: t.TempDir()}, "many", "["+stages+"]")
		if err != nil {
			t.Fatal(err)
		}
		p, err := Parse(fromJSON(t, "["+stages+"]"), &Env{Store: store, Dir: t.TempDir()}, "")
		if err != nil {
			t.Fatal(err)
		}
		from := p.Over(List(store.all["many"]))
		for i, w := range append(want, nil) {
			if d, err := from.Next(t.Context()); err != nil || !d.Equal(w) {
				t.Fatalf("%s: result %d is %s, the error %v", stages, i, show(d), err)
			}
			if i != 2 {
				continue
			}
			if before, after := from.Held(false), from.Held(true); before < 1<<20 || after > 100<<10 {
				t.Errorf("%s holds %d bytes, and %d after it has spilled", stages, before, after)
			}
		}
		from.Close()
	}
}

// Pipelines share the memory that they cannot spill, and one that needs little always runs.
func TestPipelinesShareMemory(t *testing.T) {
	store, budget := amplifiable(t), memory.NewPool(44<<20)
	const hog = `[{"$set":{"text":{"$map":{"input":{"$range":[0,30]},"in":"$text"}}}},{"$unwind":"$v"}]`
	p, err := Parse(fromJSON(t, hog), &Env{Store: store, Budget: budget}, "one")
	if err != nil {
		t.Fatal(err)
	}
	first := p.Open()
	if _, err := first.Next(t.Context()); err != nil {
		t.Fatal(err)
	}
	second := strings.TrimSuffix(hog, "]") + `,{"$limit":1}]`
	var got *query.Error
	if _, err := run(t, &Env{Store: store, Budget: budget}, "one", second); !errors.As(err, &got) || got.Mongo != 146 {
		t.Errorf("beside another large pipeline: %v", err)
	}
	if _, err := run(t, &Env{Store: store, Budget: budget}, "one", `[{"$unwind":"$v"},{"$limit":1}]`); err != nil {
		t.Errorf("a small pipeline: %v", err)
	}
	first.Close()
	if _, err := run(t, &Env{Store: store, Budget: budget}, "one", second); err != nil {
		t.Errorf("alone: %v", err)
	}
}
