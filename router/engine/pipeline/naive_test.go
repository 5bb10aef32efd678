package pipeline

import (
	"cmp"
	"encoding/json"
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/impossibledb/idb/client/doc"
)

var pipelinesFlag = flag.Int("pipelines", 500, "random pipelines to run")

// row is a document of the naive evaluator: ints, strings and lists of them.
type row map[string]any

type rows []row

// step is a stage as text, and as a loop that does the same.
type step struct {
	text string
	do   func(rows) rows
}

func number(v any) (int, bool) { n, ok := v.(int); return n, ok }

// compare is the order of the values that the test has: nothing, numbers, strings.
func compare(a, b any) int {
	class := func(v any) int {
		switch v.(type) {
		case nil:
			return 0
		case int:
			return 1
		}
		return 2
	}
	if c := cmp.Compare(class(a), class(b)); c != 0 {
		return c
	}
	switch x := a.(type) {
	case int:
		return cmp.Compare(x, b.(int))
	case string:
		return cmp.Compare(x, b.(string))
	}
	return 0
}

func (r row) with(name string, v any) row {
	out := row{}
	for k, old := range r {
		out[k] = old
	}
	if out[name] = v; v == nil {
		delete(out, name)
	}
	return out
}

func sortRows(in rows, name string, sign int) rows {
	out := slices.Clone(in)
	slices.SortStableFunc(out, func(a, b row) int {
		return cmp.Or(sign*compare(a[name], b[name]), compare(a["_id"], b["_id"]))
	})
	return out
}

func groupRows(in rows, by string) (keys []any, groups map[any]rows) {
	groups = map[any]rows{}
	for _, r := range in {
		if _, ok := groups[r[by]]; !ok {
			keys = append(keys, r[by])
		}
		groups[r[by]] = append(groups[r[by]], r)
	}
	return keys, groups
}

// randomSteps makes stages over documents with the fields _id, a, b, s and l, and a sort at
// the end that leaves no two documents in doubt.
func randomSteps(rng *rand.Rand, others rows) (steps []step) {
	field := func() string { return []string{"a", "b", "s"}[rng.IntN(3)] }
	add := func(do func(rows) rows, format string, args ...any) {
		steps = append(steps, step{fmt.Sprintf(format, args...), do})
	}
	sorted := func() {
		name, sign := field(), 1-2*rng.IntN(2)
		add(func(in rows) rows { return sortRows(in, name, sign) }, `{"$sort":{%q:%d,"_id":1}}`, name, sign)
	}
	without := func(names ...string) func(rows) rows {
		return func(in rows) (out rows) {
			for _, r := range in {
				r = maps.Clone(r)
				for _, name := range names {
					delete(r, name)
				}
				out = append(out, r)
			}
			return out
		}
	}
	for range rng.IntN(4) {
		switch rng.IntN(9) {
		case 0:
			name, n := []string{"a", "b"}[rng.IntN(2)], rng.IntN(6)
			add(func(in rows) (out rows) {
				for _, r := range in {
					if x, ok := number(r[name]); ok && x >= n {
						out = append(out, r)
					}
				}
				return out
			}, `{"$match":{%q:{"$gte":%d}}}`, name, n)
		case 1:
			add(func(in rows) (out rows) {
				for _, r := range in {
					a, okA := number(r["a"])
					b, okB := number(r["b"])
					if okA && okB {
						r = r.with("b", a+b)
					} else {
						r = r.with("b", "none")
					}
					out = append(out, r)
				}
				return out
			}, `{"$set":{"b":{"$cond":[{"$and":[{"$isNumber":"$a"},{"$isNumber":"$b"}]},{"$add":["$a","$b"]},"none"]}}}`)
		case 2:
			sorted()
			n := 1 + rng.IntN(20)
			add(func(in rows) rows { return in[:min(n, len(in))] }, `{"$limit":%d}`, n)
		case 3:
			sorted()
			n := rng.IntN(10)
			add(func(in rows) rows { return in[min(n, len(in)):] }, `{"$skip":%d}`, n)
		case 4:
			// Every element makes a document, with an _id of its own.
			add(func(in rows) (out rows) {
				for _, r := range in {
					l, _ := r["l"].([]any)
					for i, v := range l {
						out = append(out, r.with("a", v).with("_id", r["_id"].(int)*10+i).with("l", nil))
					}
				}
				return out
			}, `{"$unwind":{"path":"$l","includeArrayIndex":"i"}},{"$set":{"a":"$l","_id":{"$toInt":{"$add":[{"$multiply":["$_id",10]},"$i"]}}}},{"$unset":["l","i"]}`)
		case 5:
			name := field()
			join := []string{
				`"localField":%q,"foreignField":"a"`,
				`"localField":%q,"foreignField":"a","pipeline":[{"$project":{"b":1}}]`,
				`"let":{"v":{"$ifNull":["$%s",null]}},"pipeline":[{"$match":{"$expr":{"$eq":[{"$ifNull":["$a",null]},"$$v"]}}}]`,
				`"let":{"v":"$%s"},"pipeline":[{"$match":{"$expr":{"$eq":["$a","$$v"]}}}]`,
			}[rng.IntN(4)]
			add(func(in rows) (out rows) {
				for _, r := range in {
					n, sum := 0, 0
					for _, o := range others {
						if compare(o["a"], r[name]) == 0 {
							x, _ := number(o["b"])
							n, sum = n+1, sum+x
						}
					}
					out = append(out, r.with("b", n).with("a", sum))
				}
				return out
			}, `{"$lookup":{"from":"others",`+join+`,"as":"o"}},{"$set":{"b":{"$size":"$o"},"a":{"$sum":"$o.b"}}},{"$unset":"o"}`, name)
		case 6:
			name := field()
			add(func(in rows) (out rows) {
				keys, groups := groupRows(in, name)
				for _, k := range keys {
					sum := 0
					for _, r := range sortRows(groups[k], "_id", 1) {
						x, _ := number(r["_id"])
						sum += x
						out = append(out, r.with("b", sum))
					}
				}
				return out
			}, `{"$setWindowFields":{"partitionBy":"$%s","sortBy":{"_id":1},"output":{"b":{"$sum":"$_id","window":{"documents":["unbounded","current"]}}}}}`, name)
		case 7:
			add(without("b"), `{"$project":{"b":%s}}`, []string{"0", "false"}[rng.IntN(2)])
		case 8:
			add(without("l", "a"), `{"$project":{"s":1,"b":true}}`)
		}
	}
	if rng.IntN(2) == 0 {
		name, sum := field(), "a"
		if rng.IntN(2) == 0 {
			sum = "l"
			add(func(in rows) (out rows) {
				for _, r := range in {
					l, _ := r["l"].([]any)
					for _, v := range l {
						out = append(out, r.with("l", v))
					}
				}
				return out
			}, `{"$unwind":"$l"}`)
		}
		add(func(in rows) (out rows) {
			keys, groups := groupRows(in, name)
			for _, k := range keys {
				r := row{"_id": k, "n": len(groups[k]), "sum": 0, "low": nil, "high": nil}
				for _, one := range groups[k] {
					x, _ := number(one[sum])
					r["sum"] = r["sum"].(int) + x
					if v := one["b"]; v != nil && (r["low"] == nil || compare(v, r["low"]) < 0) {
						r["low"] = v
					}
					if v := one["b"]; v != nil && (r["high"] == nil || compare(v, r["high"]) > 0) {
						r["high"] = v
					}
				}
				out = append(out, r)
			}
			return out
		}, `{"$group":{"_id":"$%s","n":{"$count":{}},"sum":{"$sum":"$%s"},"low":{"$min":"$b"},"high":{"$max":"$b"}}}`, name, sum)
	}
	add(func(in rows) rows { return sortRows(in, "_id", 1) }, `{"$sort":{"_id":1}}`)
	if rng.IntN(3) == 0 {
		add(without("_id"), `{"$project":{"_id":0}}`)
	}
	return steps
}

func randomRows(rng *rand.Rand, n int) rows {
	value := func() any {
		switch rng.IntN(8) {
		case 0:
			return nil
		case 1:
			return []string{"x", "y", "yy"}[rng.IntN(3)]
		}
		return rng.IntN(8)
	}
	out := make(rows, n)
	for i := range out {
		out[i] = row{"_id": i}.with("a", value()).with("b", value()).with("s", []string{"p", "q", "r"}[rng.IntN(3)])
		if rng.IntN(3) > 0 {
			l := make([]any, rng.IntN(4))
			for k := range l {
				l[k] = rng.IntN(5)
			}
			out[i]["l"] = l
		}
	}
	return out
}

func rawRows(t testing.TB, all rows) (out []doc.Raw) {
	for _, r := range all {
		text, err := json.Marshal(r)
		if err != nil {
			t.Fatal(err)
		}
		out = append(out, fromJSON(t, string(text)))
	}
	return out
}

// texts are documents with sorted names, to compare.
func texts(t testing.TB, docs []doc.Raw) (out []string) {
	for _, d := range docs {
		var m map[string]any
		if err := json.Unmarshal(doc.Form2.AppendJSON(nil, d), &m); err != nil {
			t.Fatal(err)
		}
		for name, v := range m {
			if v == nil && name != "_id" {
				delete(m, name)
			}
		}
		text, _ := json.Marshal(m)
		out = append(out, string(text))
	}
	return out
}

// Random pipelines answer what loops over slices answer, in memory and when every stage puts
// all it gathers into files.
func TestAgainstNaive(t *testing.T) {
	n := *pipelinesFlag
	if testing.Short() {
		n = min(n, 200)
	}
	dir := t.TempDir()
	for seed := range n {
		rng := rand.New(rand.NewPCG(uint64(seed), 7))
		in, others := randomRows(rng, rng.IntN(40)), randomRows(rng, rng.IntN(15))
		steps := randomSteps(rng, others)
		want, text := in, ""
		for i, s := range steps {
			if want = s.do(want); i > 0 {
				text += ","
			}
			text += s.text
		}
		store := collections{t: t, all: map[string][]doc.Raw{"in": rawRows(t, in), "others": rawRows(t, others)}}
		for _, memory := range []int{0, 300} {
			got, err := run(t, &Env{Store: store, Memory: memory, Dir: dir, PushUnwind: seed%2 == 0}, "in", "["+text+"]")
			if err != nil {
				t.Fatalf("seed %d: [%s]: %v", seed, text, err)
			}
			if g, w := texts(t, got), texts(t, rawRows(t, want)); !slices.Equal(g, w) {
				t.Fatalf("seed %d, memory %d: [%s]\ngot  %v\nwant %v", seed, memory, text, g, w)
			}
		}
	}
}
