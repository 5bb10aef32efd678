package pipeline

import (
	"fmt"
	"strings"
	"testing"

	"github.com/impossibledb/idb/client/doc"
)

// TestTrace: every stage tells where it ran and what went through it, also within others and
// when it runs once for each document.
func TestTrace(t *testing.T) {
	store := collections{t: t, all: map[string][]doc.Raw{}}
	for i := range 10 {
		store.all["orders"] = append(store.all["orders"], fromJSON(t, fmt.Sprintf(`{"_id":%d,"who":%d}`, i, i%3)))
	}
	for i := range 3 {
		store.all["people"] = append(store.all["people"], fromJSON(t, fmt.Sprintf(`{"_id":%d,"name":"p%d"}`, i, i)))
	}
	for _, tc := range []struct{ pipeline, want string }{
		{`[{"$match":{"who":1}},{"$sort":{"_id":-1}},{"$set":{"a":1}},{"$limit":2}]`, `
orders: $match, $sort at shards 0 2
$set 2 2
$limit 2 2`},
		{`[{"$sortByCount":"$who"}]`, `
orders: $sortByCount at shards 0 3
$sortByCount 3 3`},
		{`[{"$lookup":{"from":"people","let":{"w":"$who"},"pipeline":[{"$match":{"$expr":{"$eq":["$_id","$$w"]}}},{"$set":{"x":1}}],"as":"p"}}]`, `
orders at shards 0 10
$lookup 10 10
· people 0 10
· $match 10 10
· $set 10 10`},
		{`[{"$facet":{"n":[{"$count":"n"}],"two":[{"$limit":2}]}}]`, `
orders at shards 0 10
$facet 10 1
· n 0 1
· · $count 10 1
· two 0 2
· · $limit 2 2`},
		{`[{"$unionWith":{"coll":"people","pipeline":[{"$match":{"_id":1}}]}}]`, `
orders at shards 0 10
$unionWith 10 11
· people: $match at shards 0 1`},
	} {
		for _, memory := range []int{0, 100} {
			env := &Env{Store: store, Memory: memory, Dir: t.TempDir(), Trace: &Trace{}}
			if _, err := run(t, env, "orders", tc.pipeline); err != nil {
				t.Fatal(err)
			}
			got, spilled := "", uint64(0)
			for _, s := range env.Trace.Stages() {
				where := ""
				if s.Shards {
					where = " at shards"
				}
				got += fmt.Sprintf("\n%s%s%s %d %d", strings.Repeat("· ", int(s.Depth)), s.Stage, where, s.In, s.Out)
				spilled += s.Spilled
				if s.Out > 0 && s.Bytes == 0 {
					t.Errorf("%s: %s has no bytes", tc.pipeline, s.Stage)
				}
			}
			if got != tc.want {
				t.Errorf("%s\ngot%s\nwant%s", tc.pipeline, got, tc.want)
			}
			gathers := strings.Contains(tc.pipeline, "$facet") || strings.Contains(tc.pipeline, "$sortByCount")
			if wants := gathers && memory > 0; (spilled > 0) != wants {
				t.Errorf("%s with %d bytes of memory: %d bytes in files", tc.pipeline, memory, spilled)
			}
		}
	}
}

// TestNeeds: the store is asked for the fields that the stages look at, if they say which.
func TestNeeds(t *testing.T) {
	for pipeline, want := range map[string]string{
		`[{"$set":{"x":"$a.b"}},{"$group":{"_id":"$x","n":{"$sum":{"$multiply":["$c",2]}}}}]`:                "[a x c]",
		`[{"$lookup":{"from":"people","localField":"who.id","foreignField":"_id","as":"p"}},{"$count":"n"}]`: "[who]",
		`[{"$unwind":"$l"},{"$match":{"l.x":1,"$or":[{"q":2},{"r":3}]}},{"$sortByCount":"$l.y"}]`:            "[l q r]",
		`[{"$limit":9},{"$sort":{"s":1}},{"$project":{"a":1,"b":{"$size":"$c"}}}]`:                           "[s a b c _id]",
		`[{"$skip":1},{"$match":{}},{"$group":{"_id":null,"x":{"$top":{"sortBy":{"d":1},"output":"$e"}}}}]`:  "[d e]",
		`[{"$set":{"x":1}}]`: "all",
		`[{"$set":{"x":1}},{"$group":{"_id":null,"x":{"$push":"$$ROOT"}}}]`:               "all",
		`[{"$set":{"x":1}},{"$project":{"a":0}}]`:                                         "all",
		`[{"$set":{"x":1}},{"$project":{"_id":0}}]`:                                       "all",
		`[{"$set":{"x":1}},{"$project":{"m":{"x":0}}}]`:                                   "all",
		`[{"$set":{"x":1}},{"$project":{"_id":0,"m":{"x":1}}}]`:                           "[_id m]",
		`[{"$set":{"x":1}},{"$group":{"_id":"$_version"}}]`:                               "all",
		`[{"$set":{"x":{"$getField":"a"}}},{"$count":"n"}]`:                               "all",
		`[{"$set":{"x":1}},{"$facet":{"a":[{"$count":"n"}]}}]`:                            "all",
		`[{"$set":{"x":1}},{"$match":{"$jsonSchema":{"required":["a"]}}},{"$count":"n"}]`: "all",
	} {
		p, err := Parse(fromJSON(t, pipeline), &Env{}, "orders")
		if err != nil {
			t.Fatalf("%s: %v", pipeline, err)
		}
		got := "all"
		if p.ask.Fields != nil {
			got = fmt.Sprint(p.ask.Fields)
		}
		if got != want {
			t.Errorf("%s needs %s, want %s", pipeline, got, want)
		}
	}
}
