package pipeline

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/impossibledb/idb/client/doc"
)

func TestMatchedEarly(t *testing.T) {
	const match = `{"$match":{"a.b":1}}`
	for stage, moves := range map[string]bool{
		`{"$sort":{"a":1}}`:                                 true,
		`{"$set":{"c":"$a"}}`:                               true,
		`{"$set":{"a.c":1}}`:                                false,
		`{"$unset":["c","d.a"]}`:                            true,
		`{"$unset":"a.b"}`:                                  false,
		`{"$unwind":"$c"}`:                                  true,
		`{"$unwind":{"path":"$a.b"}}`:                       false,
		`{"$project":{"a":1,"c":"$d"}}`:                     true,
		`{"$project":{"c":0}}`:                              true,
		`{"$project":{"a.b":1}}`:                            false,
		`{"$project":{"a":"$c"}}`:                           false,
		`{"$project":{"c":1}}`:                              false,
		`{"$limit":5}`:                                      false,
		`{"$group":{"_id":"$a"}}`:                           false,
		`{"$match":{}}`:                                     false,
		`{"$match":{"$expr":"$c"}}`:                         false,
		`{"$lookup":{"from":"x","as":"c"}}`:                 true,
		`{"$lookup":{"from":"x","as":"a"}}`:                 false,
		`{"$unwind":{"path":"$c","includeArrayIndex":"a"}}`: false,
	} {
		got := matchedEarly(elements(fromJSON(t, "["+stage+","+match+"]")))
		if moved := got != nil && stageName(got[0]) == "$match"; moved != moves {
			t.Errorf("before %s: moved %v, want %v", stage, moved, moves)
		}
	}
	got := matchedEarly(elements(fromJSON(t, `[{"$match":{"c":1}},{"$unwind":"$d"},{"$match":{"e":1}},`+match+`]`)))
	if want := fromJSON(t, `[{"$match":{"$and":[{"c":1},{"e":1},{"a.b":1}]}},{"$unwind":"$d"}]`); !array(got).Equal(want) {
		t.Errorf("three filters became %s", texts(t, got))
	}
}

// A pipeline has the results that it has with a stage between all others that no filter passes.
func TestMatchedEarlyKeepsResults(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 1))
	path := func() string { return pick(rng, "a", "b", "c", "a.b", "b.a") }
	var docs []doc.Raw
	for i := range 40 {
		value := func() string {
			return pick(rng, "1", "2", "null", "[1,2]", "[]", `{"a":1,"b":[1,2]}`, `[{"a":2},{"b":1}]`)
		}
		docs = append(docs, fromJSON(t, fmt.Sprintf(`{"_id":%d,"a":%s,"b":%s,"c":%s}`, i, value(), value(), value())))
	}
	for range 2000 {
		var steps []string
		for range 2 + rng.IntN(3) {
			steps = append(steps, strings.NewReplacer("P", path(), "Q", path()).Replace(pick(rng,
				`{"$match":{"P":1}}`, `{"$match":{"P":null}}`, `{"$match":{"$or":[{"P":2},{"Q":{"$exists":false}}]}}`,
				`{"$set":{"P":"$Q"}}`, `{"$unset":"P"}`, `{"$project":{"P":1}}`, `{"$project":{"P":0}}`, `{"$sort":{"_id":-1}}`,
				`{"$unwind":"$P"}`, `{"$unwind":{"path":"$P","includeArrayIndex":"c","preserveNullAndEmptyArrays":true}}`)))
		}
		var results [2][]string
		for i, separator := range []string{",", `,{"$skip":0},`} {
			out, err := run(t, &Env{Store: collections{t: t, all: map[string][]doc.Raw{"docs": docs}}}, "docs", "["+strings.Join(steps, separator)+"]")
			if err != nil {
				t.Fatal(err)
			}
			results[i] = texts(t, out)
		}
		if !slices.Equal(results[0], results[1]) {
			t.Fatalf("%s:\n got %s\nwant %s", steps, results[0], results[1])
		}
	}
}
