package pipeline

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/impossibledb/idb/client/doc"
)

// TestJoinWays: a join looks partners up until reading all of them costs less, finds the same
// either way, and puts into a file what memory does not hold.
func TestJoinWays(t *testing.T) {
	store := collections{t: t, all: map[string][]doc.Raw{}}
	for i := range 2000 {
		store.all["orders"] = append(store.all["orders"], fromJSON(t, fmt.Sprintf(`{"_id":%d,"who":%d}`, i, i%310)))
	}
	for i := range 300 {
		store.all["people"] = append(store.all["people"], fromJSON(t, fmt.Sprintf(`{"_id":%d,"pad":%q}`, i, strings.Repeat("x", 50))))
	}
	var first []string
	for _, tc := range []struct {
		some, all time.Duration
		memory    int
		how       string
		spilled   bool
	}{
		{time.Millisecond, time.Millisecond, 0, "read people once", false},
		{time.Millisecond, time.Millisecond, 20_000, "read people once", true},
		{time.Millisecond, time.Millisecond, 100, "looked up in people", true}, // not even the places fit
		{time.Hour, time.Hour, 0, "read people once", false},                   // a batch costs as much as all
		{time.Millisecond, time.Hour, 0, "looked up in people", false},
		{time.Second, 5 * time.Second, 0, "read people once", false}, // after five batches
	} {
		store.cost.some, store.cost.all = tc.some, tc.all
		env := &Env{Store: store, Memory: tc.memory, Dir: t.TempDir(), Trace: &Trace{}}
		got, err := run(t, env, "orders", `[{"$lookup":{"from":"people","localField":"who","foreignField":"_id","as":"p"}}]`)
		if err != nil {
			t.Fatal(err)
		}
		if first == nil {
			first = texts(t, got)
		}
		s := env.Trace.Stages()[1]
		if s.How != tc.how || (s.Spilled > 0) != tc.spilled {
			t.Errorf("%+v: %q, %d bytes in files", tc, s.How, s.Spilled)
		}
		if !slices.Equal(texts(t, got), first) || len(got) != 2000 || !strings.Contains(first[299], "xxx") || strings.Contains(first[305], "xxx") {
			t.Errorf("%+v: %d documents, or others than before", tc, len(got))
		}
	}
}

// TestGroupedEarly: a $group behind a $lookup finds the same, whether the shard groups begin it or
// not.
func TestGroupedEarly(t *testing.T) {
	store := collections{t: t, all: map[string][]doc.Raw{}}
	for i := range 500 {
		city := []string{`"a"`, `"b"`, `["a","c"]`, `null`, `5`, `5.0`, `"none"`}[i%7]
		store.all["orders"] = append(store.all["orders"], fromJSON(t, fmt.Sprintf(`{"_id":%d,"city":%s,"n":%d}`, i, city, i)))
	}
	for _, text := range []string{`{"_id":1,"k":"a","region":"x"}`, `{"_id":2,"k":"a","region":"y"}`, `{"_id":3,"k":"b","region":"x"}`, `{"_id":4,"k":"c","region":"y"}`, `{"_id":5,"k":5,"region":"z"}`} {
		store.all["cities"] = append(store.all["cities"], fromJSON(t, text))
	}
	const join = `{"$lookup":{"from":"cities","localField":"city","foreignField":"k","as":"c"}}`
	for _, tc := range []struct {
		before, after string
		early         bool
	}{
		{"", `{"$unwind":"$c"},{"$group":{"_id":"$c.region","n":{"$sum":1},"sum":{"$sum":"$n"},"low":{"$min":"$n"},"high":{"$max":"$n"},"all":{"$count":{}}}}`, true},
		{`{"$match":{"n":{"$gte":10}}},`, `{"$group":{"_id":{"$first":"$c.region"},"n":{"$sum":"$n"}}}`, true},
		{"", `{"$unwind":{"path":"$c","preserveNullAndEmptyArrays":true}},{"$group":{"_id":"$c.region","n":{"$sum":1}}}`, true},
		{"", `{"$unwind":"$c"},{"$group":{"_id":"$c.region","mean":{"$avg":"$n"},"some":{"$avg":"$city"},"none":{"$avg":"$x"},"n":{"$sum":1}}}`, true},
		{"", `{"$group":{"_id":null,"mean":{"$avg":"$n"},"c1n":{"$max":"$n"}}}`, false}, // a name that it would need
		{"", `{"$group":{"_id":null,"n":{"$push":"$n"}}}`, false},
		{"", `{"$group":{"_id":"$n","n":{"$sum":1}}}`, false},
		{"", `{"$group":{"_id":"$c.region","n":{"$sum":{"$size":"$c"}}}}`, false},
		{`{"$limit":20},`, `{"$group":{"_id":"$c.region","n":{"$sum":1}}}`, false},
	} {
		env := &Env{Store: store, Trace: &Trace{}}
		got, err := run(t, env, "orders", "["+tc.before+join+","+tc.after+`,{"$sort":{"_id":1}}]`)
		if err != nil {
			t.Fatal(err)
		}
		if first := env.Trace.Stages()[0].Stage; strings.Contains(first, "$group") != tc.early {
			t.Errorf("%s: it begins with %s", tc.after, first)
		}
		want, err := run(t, &Env{Store: store}, "orders", "["+tc.before+join+`,{"$set":{}},`+tc.after+`,{"$sort":{"_id":1}}]`)
		if err != nil {
			t.Fatal(err)
		}
		if g, w := texts(t, got), texts(t, want); !slices.Equal(g, w) || len(w) == 0 {
			t.Errorf("%s%s\ngot  %v\nwant %v", tc.before, tc.after, g, w)
		}
	}
}

// TestJoinLarge: 100 MiB are what one document may find, not what all those find that look at a time.
func TestJoinLarge(t *testing.T) {
	if testing.Short() {
		t.Skip("joins 120 MiB")
	}
	store := collections{t: t, all: map[string][]doc.Raw{}}
	store.cost.some, store.cost.all = time.Millisecond, time.Hour
	pad := strings.Repeat("x", 30<<20)
	for i := range int64(4) {
		store.all["in"] = append(store.all["in"], object(doc.FieldID, i))
		store.all["large"] = append(store.all["large"], object(doc.FieldID, i, "pad", pad))
	}
	got, err := run(t, &Env{Store: store, Dir: t.TempDir()}, "in", `[{"$lookup":{"from":"large","localField":"_id","foreignField":"_id","as":"p"}},{"$project":{"p._id":1}}]`)
	if err != nil {
		t.Fatal(err)
	}
	if want := []string{`{"_id":0,"p":[{"_id":0}]}`, `{"_id":1,"p":[{"_id":1}]}`, `{"_id":2,"p":[{"_id":2}]}`, `{"_id":3,"p":[{"_id":3}]}`}; !slices.Equal(texts(t, got), want) {
		t.Errorf("got %v, want %v", texts(t, got), want)
	}
	const all = `[{"$set":{"all":[0,1,2,3]}},{"$lookup":{"from":"large","localField":"all","foreignField":"_id","as":"p"}}]`
	if _, err := run(t, &Env{Store: store, Dir: t.TempDir()}, "in", all); err == nil || !strings.Contains(err.Error(), "one document finds more than 100 MiB in large") {
		t.Errorf("one that finds 120 MiB: %v", err)
	}
}

// TestJoinManyValues: documents with long arrays of references look in smaller batches.
func TestJoinManyValues(t *testing.T) {
	if testing.Short() {
		t.Skip("joins 100,000 values")
	}
	store := collections{t: t, all: map[string][]doc.Raw{}}
	store.cost.some, store.cost.all = time.Millisecond, time.Hour
	const documents, each = 256, 400
	for i := range documents {
		refs := make([]doc.Raw, each)
		for j := range refs {
			refs[j] = doc.AppendInt(nil, int64(i*each+j))
		}
		store.all["in"] = append(store.all["in"], object(doc.FieldID, int64(i), "refs", refs))
	}
	store.all["users"] = []doc.Raw{object(doc.FieldID, int64(7)), object(doc.FieldID, int64(documents*each-1))}
	trace := &Trace{}
	got, err := run(t, &Env{Store: store, Dir: t.TempDir(), Trace: trace}, "in", `[{"$lookup":{"from":"users","localField":"refs","foreignField":"_id","as":"u"}},{"$match":{"u":{"$ne":[]}}},{"$project":{"u":1}}]`)
	if err != nil {
		t.Fatal(err)
	}
	if how := trace.Stages()[1].How; how != "looked up in users" {
		t.Errorf("%s, though that takes an hour", how)
	}
	if want := []string{`{"_id":0,"u":[{"_id":7}]}`, `{"_id":255,"u":[{"_id":102399}]}`}; !slices.Equal(texts(t, got), want) {
		t.Errorf("got %v, want %v", texts(t, got), want)
	}
}

// TestManyValues: one document may look for more values than one query takes, and finds each document
// once.
func TestManyValues(t *testing.T) {
	const many = 100_001
	refs := make([]doc.Raw, many)
	for i := range refs {
		refs[i] = doc.AppendInt(nil, int64(i))
	}
	refs[5] = doc.AppendNull(nil)
	store := collections{t: t, all: map[string][]doc.Raw{
		"in": {object(doc.FieldID, int64(0), "refs", refs), object(doc.FieldID, int64(1), "refs", refs[:1]), object(doc.FieldID, int64(2), "refs", refs)},
		"of": {
			fromJSON(t, `{"_id":1,"k":0}`), fromJSON(t, `{"_id":2,"k":[7,50000,100000]}`), fromJSON(t, `{"_id":3,"k":100000}`), fromJSON(t, `{"_id":4,"k":100001}`),
			fromJSON(t, `{"_id":5}`), fromJSON(t, `{"_id":6,"k":[null,20000]}`),
		},
	}}
	store.cost.some, store.cost.all = time.Millisecond, time.Hour
	const join = `{"$lookup":{"from":"of","localField":"refs","foreignField":"k","as":"found"`
	for _, tc := range []struct{ stage, want string }{
		{join + `}}`, `[1,2,3,5,6] [1] [1,2,3,5,6]`},
		{join + `,"pipeline":[{"$match":{"_id":{"$gt":1}}}]}}`, `[2,3,5,6] [] [2,3,5,6]`},
		{`{"$graphLookup":{"from":"of","startWith":"$refs","connectFromField":"none","connectToField":"k","as":"found"}}`, `[1,2,3,6] [1] [1,2,3,6]`},
	} {
		got, err := run(t, &Env{Store: store, Dir: t.TempDir()}, "in", `[`+tc.stage+`,{"$project":{"ids":{"$sortArray":{"input":"$found._id","sortBy":1}}}}]`)
		if err != nil {
			t.Errorf("%s: %v", tc.stage, err)
			continue
		}
		var ids []string
		for _, d := range got {
			v, _ := doc.Field(d, "ids")
			ids = append(ids, string(v.JSON()))
		}
		if all := strings.Join(ids, " "); all != tc.want {
			t.Errorf("%s: got %s, want %s", tc.stage, all, tc.want)
		}
	}
}
