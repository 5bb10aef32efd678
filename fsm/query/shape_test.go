package query

import (
	"strings"
	"testing"

	"github.com/impossibledb/idb/client/doc"
)

// TestShape: a shape has names and operators, and no value.
func TestShape(t *testing.T) {
	for filter, want := range map[string]string{
		``:                           `{}`,
		`{"a":5,"b.c":"secret"}`:     `{"a":?,"b.c":?}`,
		`{"a":{"secret":1}}`:         `{"a":?}`,
		`{"a":{"$gte":1,"$lt":9}}`:   `{"a":{"$gte":?,"$lt":?}}`,
		`{"a":{"$in":["secret",2]}}`: `{"a":{"$in":?}}`,
		`{"a":{"$regex":"^secret","$options":"i"},"$comment":"secret"}`:     `{"a":{"$regex":?}}`,
		`{"$or":[{"a":1},{"a":2},{"b":{"$exists":true}}]}`:                  `{"$or":[{"a":?},{"b":{"$exists":true}}]}`,
		`{"a":{"$not":{"$eq":1}},"b":{"$elemMatch":{"c":1,"d":{"$gt":2}}}}`: `{"a":{"$not":{"$eq":?}},"b":{"$elemMatch":{"c":?,"d":{"$gt":?}}}}`,
		`{"$expr":{"$gt":["$a",{"$literal":"secret"},5]}}`:                  `{"$expr":{"$gt":["$a",{"$literal":?},?]}}`,
	} {
		if got := Shape(rawOf(t, filter)); got != want {
			t.Errorf("%s: %s, want %s", filter, got, want)
		}
	}
	if got := ShapeOfFields(rawOf(t, `{"a":1,"b":-1,"c":{"$add":["$a",7]}}`)); got != `{"a":1,"b":-1,"c":{"$add":["$a",?]}}` {
		t.Error(got)
	}
	if got := ShapeOfPipeline(rawOf(t, `[{"$match":{"a":5}},{"$group":{"_id":"$b","n":{"$sum":1}}},{"$sort":{"n":-1}},{"$limit":3},7]`)); got != `[{"$match":{"a":?}},{"$group":{"_id":"$b","n":{"$sum":?}}},{"$sort":{"n":-1}},{"$limit":?},?]` {
		t.Error(got)
	}
	if n := len(Shape(rawOf(t, `{"`+strings.Repeat("x", 5000)+`":1}`))); n > maxShape+3 {
		t.Errorf("a shape has %d bytes", n)
	}
}

// TestShapeHidesLiterals: text that begins with a dollar sign, and numbers, are values too.
func TestShapeHidesLiterals(t *testing.T) {
	for _, tc := range []struct {
		shape      func(doc.Raw) string
		text, want string
	}{
		{ShapeOfUpdate, `{"$set":{"pw":"$secret","a":{"secret":1}},"$inc":{"n":1}}`, `{"$set":{"pw":?,"a":?},"$inc":{"n":?}}`},
		{ShapeOfUpdate, `{"pw":"$secret","salary":987654,"ill":true,"a":{"secret":1}}`, `{"pw":?,"salary":?,"ill":?,"a":?}`},
		{ShapeOfUpdate, `[{"$set":{"pw":"$2b$12$secret","n":{"$add":["$n",5]}}}]`, `[{"$set":{"pw":?,"n":{"$add":["$n",?]}}}]`},
		{Shape, `{"$expr":{"$in":["$$ROOT.a_b.0",["$argon2id$v=19$secret","$100","$ 5",{"$const":"$secret"}]]}}`, `{"$expr":{"$in":["$$ROOT.a_b.0",[?,{"$const":?}]]}}`},
		{ShapeOfFields, `{"a":987654,"b":0,"c":true,"d":{"$elemMatch":{"pw":"$secret"}}}`, `{"a":?,"b":0,"c":true,"d":{"$elemMatch":{"pw":?}}}`},
		{ShapeOfExpression, `{"_id":1,"n":{"$sum":"$größe"}}`, `{"_id":?,"n":{"$sum":"$größe"}}`},
		{ShapeOfPipeline, `[{"$lookup":{"from":"b","pipeline":[{"$match":{"pw":"$secret"}}]}}]`, `[{"$lookup":{"from":?,"pipeline":[{"$match":{"pw":?}}]}}]`},
		{ShapeOfPipeline, `[{"$facet":{"x":[{"$match":{"pw":{"$in":["$secret"]}}}]}}]`, `[{"$facet":{"x":[{"$match":{"pw":{"$in":?}}}]}}]`},
		{ShapeOfPipeline, `[{"$graphLookup":{"restrictSearchWithMatch":{"pw":"$secret"}}},{"$documents":[{"pw":"$secret"}]}]`, `[{"$graphLookup":{"restrictSearchWithMatch":{"pw":?}}},{"$documents":?}]`},
	} {
		if got := tc.shape(rawOf(t, tc.text)); got != tc.want {
			t.Errorf("%s: %s, want %s", tc.text, got, tc.want)
		}
	}
}

// TestIDPrefix: what a filter says of the beginning of IDs.
func TestIDPrefix(t *testing.T) {
	for filter, want := range map[string]string{
		`{}`: ``, `{"_id":"ab"}`: ``, `{"a":{"$regex":"^x"}}`: ``,
		`{"_id":{"$regex":"^NZ/"}}`:                        `NZ/`,
		`{"_id":{"$regex":"^NZ/"},"a":1}`:                  `NZ/`,
		`{"$or":[{"_id":{"$regex":"^NZ/"}},{"a":1}]}`:      ``,
		`{"_id":{"$gte":"NZ/1","$lt":"NZ/3"}}`:             `NZ/`,
		`{"_id":{"$gte":"NZ/1"}}`:                          ``,
		`{"_id":{"$gte":"aé","$lte":"aè"}}`:                `a`,
		`{"_id":{"$gte":"ab","$lt":5}}`:                    ``,
		`{"_id":{"$regex":"^NZ/0","$gte":"NZ","$lt":"O"}}`: `NZ/0`,
	} {
		f, err := ParseFilter(rawOf(t, filter), Options{})
		if err != nil {
			t.Fatal(err)
		}
		if got := f.IDPrefix(); got != want {
			t.Errorf("%s: %q, want %q", filter, got, want)
		}
	}
}

func rawOf(t *testing.T, json string) doc.Raw {
	t.Helper()
	if json == "" {
		return nil
	}
	v, err := doc.FromExtendedJSON([]byte(json), false)
	if err != nil {
		t.Fatal(err)
	}
	return v
}
