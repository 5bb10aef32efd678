package query

import (
	"fmt"
	"math/rand/v2"
	"strconv"
	"strings"
	"testing"

	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/testutil/race"
)

// benchBody is a document of 1 KiB.
func benchBody(i int) doc.Raw {
	person := doc.Ordered{
		{Name: "name", Value: "Ada Lovelace " + strconv.Itoa(i)}, {Name: "email", Value: "ada" + strconv.Itoa(i) + "@example.org"}, {Name: "age", Value: int64(20 + i%60)},
		{Name: "active", Value: i%2 == 0}, {Name: "balance", Value: float64(i) * 1.25}, {Name: "tags", Value: []any{"red", "green", "blue", "tag" + strconv.Itoa(i%100)}},
		{Name: "address", Value: doc.Ordered{{Name: "street", Value: "12 St James's Square"}, {Name: "city", Value: "City " + strconv.Itoa(i%500)}, {Name: "zip", Value: int64(10_000 + i)}}},
		{Name: "orders", Value: []any{doc.Ordered{{Name: "sku", Value: "a-1"}, {Name: "n", Value: int64(i % 7)}}, doc.Ordered{{Name: "sku", Value: "b-2"}, {Name: "n", Value: int64(3)}}}},
		{Name: "notes", Value: strings.Repeat("lorem ipsum ", 68)}, {Name: "score", Value: int64(i % 1000)},
	}
	raw, err := doc.Form2.Marshal(person)
	if err != nil {
		panic(err)
	}
	return raw
}

func BenchmarkFilter(b *testing.B) {
	docs := make([]doc.Raw, 1000)
	for i := range docs {
		docs[i] = benchBody(i)
	}
	b.Logf("documents of %d bytes", len(docs[0]))
	for _, bc := range []struct{ name, filter string }{
		{"equal", `{"score":17}`},
		{"first", `{"age":{"$gt":78}}`},
		{"string", `{"email":"ada17@example.org"}`},
		{"nested", `{"address.city":"City 17"}`},
		{"array", `{"tags":"tag17"}`},
		{"in", `{"address.zip":{"$in":[10001,10017,10300,10800,10999]}}`},
		{"elemMatch", `{"orders":{"$elemMatch":{"sku":"a-1","n":{"$gt":5}}}}`},
		{"and", `{"active":true,"age":{"$gte":30,"$lt":32},"score":{"$gt":900}}`},
		{"prefix", `{"name":{"$regex":"^Ada Lovelace 17"}}`},
		{"regex", `{"email":{"$regex":"[a-z]+17@"}}`},
		{"id", `{"_id":"u17"}`},
		{"expr", `{"$expr":{"$gt":[{"$add":["$age","$score"]},1050]}}`},
	} {
		b.Run(bc.name, func(b *testing.B) {
			f, err := ParseFilterJSON([]byte(bc.filter), Options{})
			if err != nil {
				b.Fatal(err)
			}
			meta := doc.Meta{ID: "u1"}
			b.ReportAllocs()
			b.SetBytes(int64(len(docs[0])))
			i, found := 0, 0
			for b.Loop() {
				if ok, err := f.Match(docs[i%len(docs)], meta); err != nil {
					b.Fatal(err)
				} else if ok {
					found++
				}
				i++
			}
			if found == 0 && i > len(docs) && bc.name != "id" {
				b.Error("nothing matches")
			}
		})
	}
}

func BenchmarkSortKey(b *testing.B) {
	s, err := ParseSort(doc.AppendInt(doc.AppendString(doc.AppendMapHead(nil, 1), "score"), -1), Options{})
	if err != nil {
		b.Fatal(err)
	}
	body := benchBody(17)
	var key []byte
	b.ReportAllocs()
	for b.Loop() {
		if key, err = s.AppendKey(key[:0], body, doc.Meta{ID: "u1"}); err != nil {
			b.Fatal(err)
		}
	}
}

func BenchmarkShow(b *testing.B) {
	for _, projection := range []string{`{"name":1,"age":1}`, `{"notes":0}`, `{"name":1,"next":{"$add":["$age",1]}}`,
		`{"orders.n":1}`, `{"n":{"$sum":"$orders.n"}}`, `{"t":{"$map":{"input":"$tags","in":{"$concat":["#","$$this"]}}}}`} {
		b.Run(projection, func(b *testing.B) {
			raw, err := doc.FromExtendedJSON([]byte(projection), false)
			if err != nil {
				b.Fatal(err)
			}
			p, err := ParseProjection(raw, Options{})
			if err != nil {
				b.Fatal(err)
			}
			body := benchBody(17)
			var out []byte
			b.ReportAllocs()
			for b.Loop() {
				if out, err = p.Show(out[:0], body, doc.Meta{ID: "u1"}, -1); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
}

// The usual filters allocate nothing.
func TestMatchAllocates(t *testing.T) {
	body := benchBody(17)
	for _, text := range []string{`{"score":17}`, `{"_id":"u1"}`, `{"address.city":"City 17","tags":"tag17"}`, `{"age":{"$in":[1,2,37]}}`, `{"name":{"$regex":"^Ada"}}`, `{"email":{"$regex":"a[0-9]+@"}}`,
		`{"$or":[{"balance":{"$gt":5.5}},{"orders.n":3}]}`, `{"orders":{"$elemMatch":{"n":3}}}`} {
		f, err := ParseFilterJSON([]byte(text), Options{})
		if err != nil {
			t.Fatal(err)
		}
		if ok, err := f.Match(body, doc.Meta{ID: "u1"}); !ok || err != nil {
			t.Errorf("%s: %v, %v", text, ok, err)
		}
		if n := testing.AllocsPerRun(100, func() { _, _ = f.Match(body, doc.Meta{ID: "u1"}) }); n >= 1 && !race.Enabled {
			t.Errorf("%s: %v allocations", text, n)
		}
	}
}

func BenchmarkUpdate(b *testing.B) {
	for _, update := range []string{
		`{"$set":{"age":5}}`, `{"$inc":{"score":1,"address.zip":1}}`, `{"$push":{"tags":"new"}}`, `{"$set":{"orders.$[].n":0}}`,
		`{"name":"Ada","age":5}`, `[{"$set":{"next":{"$add":["$age",1]}}}]`,
	} {
		b.Run(update, func(b *testing.B) {
			u, err := ParseUpdate(UpdateSpec{Update: parse(b, update)}, nil, Options{})
			if err != nil {
				b.Fatal(err)
			}
			body := benchBody(17)
			b.ReportAllocs()
			for b.Loop() {
				if _, changed, err := u.Apply(body, doc.Meta{ID: "u1"}); err != nil || !changed {
					b.Fatal(err)
				}
			}
		})
	}
}

// BenchmarkGroup puts documents of 1 KiB, and what an index stores of them, into 60 groups.
func BenchmarkGroup(b *testing.B) {
	raw, err := fromJSON([]byte(`{"_id":"$age","n":{"$count":{}},"mean":{"$avg":"$score"}}`))
	if err != nil {
		b.Fatal(err)
	}
	by, err := ParseGrouping(raw, Options{})
	if err != nil {
		b.Fatal(err)
	}
	for name, part := range map[string]bool{"documents": false, "stored": true} {
		b.Run(name, func(b *testing.B) {
			docs := make([]doc.Raw, 1000)
			for i := range docs {
				if docs[i] = benchBody(i); part {
					age, _ := doc.Field(docs[i], "age")
					score, _ := doc.Field(docs[i], "score")
					docs[i] = append(doc.AppendString(append(doc.AppendString(doc.AppendMapHead(nil, 2), "age"), age...), "score"), score...)
				}
			}
			groups, i := by.Begin(), 0
			for b.Loop() {
				if err := groups.Add(docs[i%len(docs)], doc.Meta{ID: "u1"}); err != nil {
					b.Fatal(err)
				}
				i++
			}
		})
	}
}

// BenchmarkMergeGroups is a $group with too many keys for a shard: nearly every row becomes a partial group.
func BenchmarkMergeGroups(b *testing.B) {
	const keys, rows = 50_000, 20_000
	by, err := ParseGrouping(parse(b, `{"_id":"$sku","sold":{"$sum":"$quantity"}}`), Options{})
	if err != nil {
		b.Fatal(err)
	}
	random, bodies := rand.New(rand.NewPCG(1, 2)), make([]doc.Raw, keys)
	for i := range bodies {
		bodies[i] = parse(b, fmt.Sprintf(`{"quantity":2,"sku":"sku-%06d"}`, i))
	}
	all, partial := by.Begin(), []byte(nil)
	for b.Loop() {
		shard := by.Begin()
		for range rows {
			if err := shard.Add(bodies[random.IntN(keys)], doc.Meta{}); err != nil {
				b.Fatal(err)
			}
		}
		for i := range shard.Len() {
			partial = shard.Partial(partial[:0], i)
			if err := all.Merge(partial); err != nil {
				b.Fatal(err)
			}
		}
	}
}
