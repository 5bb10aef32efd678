package infer

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/validator"
)

func parse(t *testing.T, text string) doc.Raw {
	t.Helper()
	raw, err := doc.Form2.FromJSON([]byte(text))
	if err != nil {
		t.Fatalf("%s: %v", text, err)
	}
	return raw
}

func TestProposal(t *testing.T) {
	var s Schema
	for i := range 300 {
		optional := ""
		if i%2 == 0 {
			optional = `"tags":["a",null],"seen":{"$date":"2020-01-01T00:00:00Z"},`
		}
		s.Add(parse(t, fmt.Sprintf(`{%s"age":%d,"score":%v,"name":"n%[2]d","plan":%[4]q,"byDay":{"day%[2]d":1}}`, optional, i, float64(i)/2, []string{"free", "pro"}[i%2])))
	}
	const want = `{"$schema":"https://json-schema.org/draft/2020-12/schema","type":"object","properties":{` +
		`"age":{"type":"integer","minimum":0,"maximum":299},` +
		`"byDay":{"type":"object","additionalProperties":{"type":"integer","minimum":1,"maximum":1}},` +
		`"name":{"type":"string"},"plan":{"type":"string","enum":["free","pro"]},` +
		`"score":{"type":"number","minimum":0,"maximum":149.5},"seen":{"bsonType":"date"},` +
		`"tags":{"type":"array","items":{"type":["string","null"],"enum":["a",null]}}},"required":["age","byDay","name","plan","score"]}`
	if got := string(doc.Form2.AppendJSON(nil, s.JSONSchema())); got != want {
		t.Errorf("got  %s\nwant %s", got, want)
	}
}

var scalars = strings.Fields(`null true 0 -7 9007199254740993 9007199254740992.0 1.5 1e300 "" "a" "b" {"$numberDouble":"NaN"} {"$numberDouble":"-Infinity"}
	{"$numberDecimal":"1.10"} {"$numberDecimal":"NaN"} {"$numberLong":"5"} {"$date":"2020-01-01T00:00:00Z"} {"$oid":"507f1f77bcf86cd799439011"}
	{"$binary":{"base64":"AA==","subType":"00"}} {"$binary":{"base64":"AA==","subType":"80"}} {"$minKey":1} {"$maxKey":1} {"$symbol":"s"} {"$undefined":true}
	{"$timestamp":{"t":1,"i":2}} {"$regularExpression":{"pattern":"a","options":""}} {"$code":"f"} {"$code":"f","$scope":{}}`)

// randomObject draws its field names from a set of that size, and its scalars from those given.
func randomObject(rng *rand.Rand, names, depth int, scalars []string) string {
	var fields []string
	seen := map[int]bool{}
	for range rng.IntN(6) {
		value := scalars[rng.IntN(len(scalars))]
		if depth > 0 && rng.IntN(2) == 0 {
			value = randomObject(rng, names, depth-1, scalars)
		}
		if rng.IntN(6) == 0 {
			value = "[" + value + "," + scalars[rng.IntN(len(scalars))] + "]"
		}
		if n := rng.IntN(1 + rng.IntN(names)); !seen[n] {
			fields, seen[n] = append(fields, fmt.Sprintf(`"f%d":%s`, n, value)), true
		}
	}
	return "{" + strings.Join(fields, ",") + "}"
}

// TestEveryDocumentPasses also takes the schema through JSON, as idb schema infer and set do.
func TestEveryDocumentPasses(t *testing.T) {
	for seed := range uint64(40) {
		rng := rand.New(rand.NewPCG(seed, 0))
		names, from := []int{2, 30, 100_000}[seed%3], rng.IntN(len(scalars))
		some := scalars[from:min(len(scalars), from+1+rng.IntN(5))]
		var s Schema
		var all []doc.Raw
		for range 1 + rng.IntN(600) {
			all = append(all, parse(t, randomObject(rng, names, 3, some)))
			s.Add(all[len(all)-1])
		}
		text := doc.Form2.AppendJSON(nil, s.JSONSchema())
		v, err := validator.Parse(parse(t, `{"jsonSchema":`+string(text)+`}`))
		if err != nil {
			t.Fatalf("seed %d: %v", seed, err)
		}
		for _, body := range all {
			if ok, _ := v.Valid(t.Context(), "id", body); !ok {
				why, _ := v.Explain(t.Context(), "id", body)
				t.Fatalf("seed %d: %s: %v", seed, body, why)
			}
		}
	}
}

func TestMemoryIsBounded(t *testing.T) {
	var count func(*node) int
	count = func(n *node) (nodes int) {
		if n == nil {
			return 0
		}
		for _, f := range n.fields {
			nodes += count(f)
		}
		return 1 + nodes + count(n.items) + count(n.other)
	}
	var s Schema
	rng := rand.New(rand.NewPCG(1, 0))
	for i := range 3000 {
		s.Add(parse(t, fmt.Sprintf(`{"name":"n","k%d":1,"deep":%s}`, i, randomObject(rng, 1_000_000, 6, []string{"1", `"a"`}))))
		if i%100 == 0 && count(&s.root) > 3*maxNodes {
			t.Fatalf("%d nodes after %d documents", count(&s.root), i)
		}
	}
	if required, _ := doc.Field(s.JSONSchema(), "required"); required.String() != `["deep","name"]` {
		t.Errorf("required are %s", required)
	}
}
