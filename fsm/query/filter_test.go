package query

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/txn/hlc"
)

func parse(t testing.TB, text string) doc.Raw {
	t.Helper()
	raw, err := doc.FromExtendedJSON([]byte(text), false)
	if err != nil {
		t.Fatalf("%s: %v", text, err)
	}
	return raw
}

// matches has MongoDB's answers: a filter, documents that match, documents that do
// not.
var matches = []struct {
	filter string
	yes    []string
	no     []string
}{
	{`{}`, []string{`{}`, `{"a":1}`}, nil},

	// Equality: numbers by value, maps with their order, arrays as elements or whole.
	{`{"a":5}`, []string{`{"a":5}`, `{"a":5.0}`, `{"a":{"$numberLong":"5"}}`, `{"a":{"$numberDecimal":"5.00"}}`, `{"a":[1,5]}`}, []string{`{"a":6}`, `{"a":"5"}`, `{}`, `{"a":null}`, `{"a":[[5]]}`, `{"a":{"b":5}}`}},
	{`{"a":"x"}`, []string{`{"a":"x"}`, `{"a":{"$symbol":"x"}}`, `{"a":["y","x"]}`}, []string{`{"a":"X"}`, `{"a":"xx"}`}},
	{`{"a":{"b":1,"c":2}}`, []string{`{"a":{"b":1,"c":2}}`, `{"a":{"b":1.0,"c":2}}`, `{"a":[{"b":1,"c":2}]}`}, []string{`{"a":{"c":2,"b":1}}`, `{"a":{"b":1}}`, `{"a":{"b":1,"c":2,"d":3}}`}},
	{`{"a":[1,2]}`, []string{`{"a":[1,2]}`, `{"a":[[1,2],3]}`}, []string{`{"a":[2,1]}`, `{"a":[1,2,3]}`, `{"a":1}`}},
	{`{"a":[]}`, []string{`{"a":[]}`, `{"a":[[]]}`}, []string{`{"a":[1]}`, `{}`}},
	{`{"a":{"$eq":true}}`, []string{`{"a":true}`}, []string{`{"a":1}`, `{"a":false}`}},
	{`{"a":{"$numberDouble":"NaN"}}`, []string{`{"a":{"$numberDouble":"NaN"}}`, `{"a":{"$numberDecimal":"NaN"}}`}, []string{`{"a":0}`, `{}`}},
	{`{"a":{"$numberDecimal":"0.1"}}`, []string{`{"a":{"$numberDecimal":"0.10"}}`}, []string{`{"a":0.1}`}},
	{`{"a":9007199254740993}`, []string{`{"a":9007199254740993}`}, []string{`{"a":9007199254740992.0}`}},

	// null is what is null or missing, and not undefined.
	{`{"a":null}`, []string{`{"a":null}`, `{}`, `{"b":1}`, `{"a":[1,null]}`}, []string{`{"a":0}`, `{"a":[]}`, `{"a":{"$undefined":true}}`, `{"a":[1]}`}},
	{`{"a.b":null}`, []string{`{}`, `{"a":1}`, `{"a":{}}`, `{"a":{"b":null}}`, `{"a":[{"b":1},{"c":1}]}`}, []string{`{"a":{"b":1}}`, `{"a":[]}`, `{"a":[1,2]}`, `{"a":[{"b":1}]}`}},
	{`{"a":{"$ne":null}}`, []string{`{"a":1}`, `{"a":[]}`}, []string{`{}`, `{"a":null}`, `{"a":[null]}`}},
	{`{"a":{"$gte":null}}`, []string{`{}`, `{"a":null}`}, []string{`{"a":1}`}},
	{`{"a":{"$gt":null}}`, nil, []string{`{}`, `{"a":null}`, `{"a":1}`}},

	// Comparison within the class of the value.
	{`{"a":{"$gt":5}}`, []string{`{"a":6}`, `{"a":5.5}`, `{"a":{"$numberDecimal":"5.1"}}`, `{"a":[1,9]}`}, []string{`{"a":5}`, `{"a":"9"}`, `{"a":{}}`, `{"a":[[9]]}`, `{"a":{"$numberDouble":"NaN"}}`, `{}`}},
	{`{"a":{"$gte":5,"$lt":7}}`, []string{`{"a":5}`, `{"a":6}`, `{"a":[1,9]}`}, []string{`{"a":7}`, `{"a":4}`}},
	{`{"a":{"$lt":"b"}}`, []string{`{"a":"a"}`, `{"a":""}`}, []string{`{"a":"b"}`, `{"a":1}`}},
	{`{"a":{"$lte":{"$numberDouble":"NaN"}}}`, []string{`{"a":{"$numberDouble":"NaN"}}`}, []string{`{"a":1}`, `{"a":{"$numberDouble":"-Infinity"}}`}},
	{`{"a":{"$lt":5}}`, []string{`{"a":{"$numberDouble":"-Infinity"}}`}, []string{`{"a":{"$numberDouble":"NaN"}}`}},
	{`{"a":{"$gt":{"$minKey":1}}}`, []string{`{"a":1}`, `{"a":null}`, `{}`}, []string{`{"a":{"$minKey":1}}`}},
	{`{"a":{"$lt":{"$maxKey":1}}}`, []string{`{"a":"z"}`}, []string{`{"a":{"$maxKey":1}}`}},
	{`{"a":{"$gt":{"b":1}}}`, []string{`{"a":{"b":2}}`, `{"a":{"c":0}}`, `{"a":{"b":"x"}}`}, []string{`{"a":{"b":1}}`, `{"a":{"b":null}}`}},
	{`{"a":{"$gt":[1,2]}}`, []string{`{"a":[1,3]}`, `{"a":[2]}`}, []string{`{"a":[1,2]}`, `{"a":[1]}`, `{"a":5}`}},
	{`{"a":{"$lt":{"$binary":{"base64":"AQI=","subType":"00"}}}}`, []string{`{"a":{"$binary":{"base64":"/w==","subType":"00"}}}`}, []string{`{"a":{"$binary":{"base64":"AAAA","subType":"00"}}}`}},
	{`{"a":{"$gt":{"$date":"2026-01-01T00:00:00Z"}}}`, []string{`{"a":{"$date":"2026-01-01T00:00:00.001Z"}}`}, []string{`{"a":{"$timestamp":{"t":4000000000,"i":1}}}`, `{"a":1}`}},

	// Paths through arrays, and by index.
	{`{"a.b":5}`, []string{`{"a":{"b":5}}`, `{"a":[{"b":1},{"b":5}]}`, `{"a":{"b":[4,5]}}`, `{"a":[{"b":[5]}]}`}, []string{`{"a":[[{"b":5}]]}`, `{"a":5}`, `{"a.b":5}`}},
	{`{"a.0":5}`, []string{`{"a":[5]}`, `{"a":{"0":5}}`, `{"a":[{"0":5}]}`}, []string{`{"a":[1,5]}`, `{"a":[[5]]}`}},
	{`{"a.0.b":5}`, []string{`{"a":[{"b":5}]}`, `{"a":[[{"b":5}]]}`}, []string{`{"a":[1,{"b":5}]}`}},
	{`{"a.1.0":5}`, []string{`{"a":[1,[5]]}`}, []string{`{"a":[1,5]}`}},
	{`{"a.00":5}`, nil, []string{`{"a":[5]}`}},

	// Lists.
	{`{"a":{"$in":[1,"x",null]}}`, []string{`{"a":1.0}`, `{"a":"x"}`, `{}`, `{"a":[7,"x"]}`}, []string{`{"a":2}`}},
	{`{"a":{"$in":[{"$regularExpression":{"pattern":"^x","options":"i"}},3]}}`, []string{`{"a":"Xy"}`, `{"a":3}`}, []string{`{"a":"yx"}`}},
	{`{"a":{"$in":[]}}`, nil, []string{`{}`, `{"a":1}`}},
	{`{"a":{"$in":[[1,2]]}}`, []string{`{"a":[1,2]}`, `{"a":[[1,2]]}`}, []string{`{"a":1}`}},
	{`{"a":{"$nin":[1,2]}}`, []string{`{"a":3}`, `{}`}, []string{`{"a":1}`, `{"a":[3,2]}`}},
	{`{"a":{"$all":[1,2]}}`, []string{`{"a":[2,3,1]}`}, []string{`{"a":[1]}`, `{"a":1}`}},
	{`{"a":{"$all":[1]}}`, []string{`{"a":1}`, `{"a":[1]}`}, nil},
	{`{"a":{"$all":[[1,2]]}}`, []string{`{"a":[1,2]}`, `{"a":[[1,2]]}`}, []string{`{"a":[2,1]}`}},
	{`{"a":{"$all":[]}}`, nil, []string{`{"a":[]}`, `{}`}},
	{`{"a":{"$all":[{"$elemMatch":{"b":1}},{"$elemMatch":{"b":2}}]}}`, []string{`{"a":[{"b":1},{"b":2}]}`}, []string{`{"a":[{"b":1}]}`}},

	// Logic.
	{`{"$and":[{"a":1},{"b":2}]}`, []string{`{"a":1,"b":2}`}, []string{`{"a":1}`}},
	{`{"$or":[{"a":1},{"b":2}]}`, []string{`{"a":1}`, `{"b":2}`}, []string{`{"a":2}`}},
	{`{"$nor":[{"a":1},{"b":2}]}`, []string{`{"a":2}`, `{}`}, []string{`{"a":1}`, `{"b":2}`}},
	{`{"a":{"$not":{"$gt":5}}}`, []string{`{"a":5}`, `{}`, `{"a":"x"}`}, []string{`{"a":6}`, `{"a":[1,6]}`}},
	{`{"a":{"$not":{"$regularExpression":{"pattern":"x","options":""}}}}`, []string{`{"a":"y"}`, `{"a":1}`}, []string{`{"a":"axb"}`}},
	{`{"a":{"$not":{"$gt":5,"$lt":9}}}`, []string{`{"a":9}`, `{"a":5}`}, []string{`{"a":7}`}},
	{`{"$comment":"why","a":{"$gt":1,"$comment":"x"}}`, []string{`{"a":2}`}, []string{`{"a":1}`}},
	{`{"$alwaysFalse":1}`, nil, []string{`{}`}},
	{`{"a":{"$ref":"x","$id":1}}`, []string{`{"a":{"$ref":"x","$id":1}}`}, []string{`{"a":1}`}},

	// The rest of the tests of a field.
	{`{"a":{"$exists":true}}`, []string{`{"a":null}`, `{"a":[]}`}, []string{`{}`}},
	{`{"a.b":{"$exists":false}}`, []string{`{}`, `{"a":1}`, `{"a":[1,{}]}`}, []string{`{"a":[{"b":null}]}`}},
	{`{"a":{"$type":"number"}}`, []string{`{"a":1}`, `{"a":1.5}`, `{"a":{"$numberDecimal":"1"}}`, `{"a":["x",1]}`}, []string{`{"a":"1"}`, `{}`}},
	{`{"a":{"$type":["long","date"]}}`, []string{`{"a":{"$numberLong":"1"}}`, `{"a":{"$date":1}}`}, []string{`{"a":1}`}},
	{`{"a":{"$type":4}}`, []string{`{"a":[]}`, `{"a":[[1]]}`}, []string{`{"a":1}`}},
	{`{"a":{"$type":15}}`, []string{`{"a":{"$code":"x","$scope":{}}}`}, []string{`{"a":{"$code":"x"}}`}},
	{`{"a":{"$size":2}}`, []string{`{"a":[1,2]}`}, []string{`{"a":[1]}`, `{"a":[[1,2]]}`, `{}`}},
	{`{"a":{"$size":0}}`, []string{`{"a":[]}`}, []string{`{}`}},
	{`{"a":{"$mod":[4,1]}}`, []string{`{"a":5}`, `{"a":5.9}`, `{"a":{"$numberDecimal":"9"}}`}, []string{`{"a":4}`, `{"a":-3}`, `{"a":"5"}`, `{"a":{"$numberDouble":"Infinity"}}`}},
	{`{"a":{"$mod":[4,-3]}}`, []string{`{"a":-3}`, `{"a":-7}`}, []string{`{"a":1}`}},
	{`{"a":{"$mod":[-1,0]}}`, []string{`{"a":-9223372036854775808}`, `{"a":{"$numberDecimal":"0E+40"}}`}, nil},
	{`{"a":{"$elemMatch":{"$gte":5,"$lt":7}}}`, []string{`{"a":[1,5]}`}, []string{`{"a":[1,9]}`, `{"a":5}`, `{"a":[[5]]}`}},
	{`{"a":{"$elemMatch":{"b":1,"c":2}}}`, []string{`{"a":[{"b":1,"c":2}]}`}, []string{`{"a":[{"b":1},{"c":2}]}`, `{"a":{"b":1,"c":2}}`}},
	{`{"a":{"$elemMatch":{"0":1}}}`, []string{`{"a":[[1]]}`}, []string{`{"a":[1]}`}},
	{`{"a":{"$elemMatch":{"$elemMatch":{"$gt":3}}}}`, []string{`{"a":[[1,4]]}`}, []string{`{"a":[4]}`}},
	{`{"a":{"$elemMatch":{"$or":[{"b":1},{"c":1}]}}}`, []string{`{"a":[{"c":1}]}`}, []string{`{"a":[{"d":1}]}`}},
	{`{"a":{"$elemMatch":{"$not":{"$gt":3}}}}`, []string{`{"a":[9,1]}`, `{"a":["x"]}`}, []string{`{"a":[9]}`}},
	{`{"a.b":{"$elemMatch":{"$eq":1}}}`, []string{`{"a":[{"b":[1]}]}`}, []string{`{"a":[{"b":1}]}`}},

	// Bits: of numbers as if the sign went on, of bytes from the first.
	{`{"a":{"$bitsAllSet":[1,5]}}`, []string{`{"a":34}`, `{"a":-1}`, `{"a":34.0}`}, []string{`{"a":2}`, `{"a":34.5}`, `{"a":"34"}`}},
	{`{"a":{"$bitsAllClear":35}}`, []string{`{"a":20}`}, []string{`{"a":21}`}},
	{`{"a":{"$bitsAnySet":[0,200]}}`, []string{`{"a":-2}`, `{"a":1}`}, []string{`{"a":2}`}},
	{`{"a":{"$bitsAnyClear":{"$binary":{"base64":"AwE=","subType":"00"}}}}`, []string{`{"a":1}`, `{"a":{"$binary":{"base64":"Aw==","subType":"00"}}}`}, []string{`{"a":259}`}},

	// Regular expressions are PCRE's.
	{`{"a":{"$regex":"^ab"}}`, []string{`{"a":"abc"}`, `{"a":["x","ab"]}`}, []string{`{"a":"xab"}`, `{"a":1}`}},
	{`{"a":{"$regex":"B","$options":"i"}}`, []string{`{"a":"abc"}`}, []string{`{"a":"acc"}`}},
	{`{"a":{"$options":"si","$regex":"a.b"}}`, []string{`{"a":"A\nb"}`}, nil},
	{`{"a":{"$regex":"^b$","$options":"m"}}`, []string{`{"a":"a\nb\nc"}`}, []string{`{"a":"abc"}`}},
	{`{"a":{"$regex":"b$"}}`, []string{`{"a":"ab"}`, `{"a":"ab\n"}`}, []string{`{"a":"ab\n\n"}`}},
	{`{"a":{"$regex":"a b # c","$options":"x"}}`, []string{`{"a":"ab"}`}, []string{`{"a":"a b"}`}},
	{`{"a":{"$regex":"^(?!no)\\w+(?<=d)$"}}`, []string{`{"a":"word"}`}, []string{`{"a":"nod"}`, `{"a":"works"}`, `{"a":"wörd"}`}},
	{`{"a":{"$regex":"(a+)b\\1"}}`, []string{`{"a":"aabaa"}`}, []string{`{"a":"ab"}`}},
	{`{"a":{"$regex":"^\\s\\d[[:alpha:]]\\b"}}`, []string{`{"a":"\u000b1a"}`}, []string{`{"a":" ١a"}`}},
	{`{"a":{"$regex":"(*UCP)^\\w+$"}}`, []string{`{"a":"wörd"}`}, nil},
	{`{"a":{"$regex":"^[\\s\\S][^\\W_][\\D]$"}}`, []string{`{"a":"\u00a0e\u00a0"}`, `{"a":"\nkx\n"}`}, []string{`{"a":"xéx"}`, `{"a":"xe1"}`, `{"a":"x_x"}`}},
	{`{"a":{"$regex":"^[^\\W_]+$","$options":"i"}}`, []string{`{"a":"skSK"}`, `{"a":"sk\n"}`}, []string{`{"a":"é"}`, `{"a":"é\n"}`}},
	{`{"a":{"$regex":"^[\\w-.]+$"}}`, []string{`{"a":"a-b.c"}`, `{"a":"a-b.c\n"}`}, []string{`{"a":"a/"}`, `{"a":"a/\n"}`}},
	{`{"a":{"$regex":"^[[:alpha:]-~][+-\\d]$"}}`, []string{`{"a":"--"}`, `{"a":"~5\n"}`}, []string{`{"a":"|5"}`, `{"a":"~/\n"}`}},
	{`{"a":{"$regex":"foo[\\s-_]bar"}}`, []string{`{"a":"foo-bar"}`, `{"a":"foo bar"}`}, []string{`{"a":"fooXbar"}`}},
	{`{"a":{"$regex":"foo\\Kbar"}}`, []string{`{"a":"foobar"}`}, []string{`{"a":"bar"}`}},
	{`{"a":{"$regularExpression":{"pattern":"x","options":"i"}}}`, []string{`{"a":"X"}`, `{"a":{"$regularExpression":{"pattern":"x","options":"i"}}}`}, []string{`{"a":{"$regularExpression":{"pattern":"x","options":""}}}`}},

	{`{"$expr":{"$gt":["$a","$b"]}}`, []string{`{"a":2,"b":1}`, `{"a":1}`}, []string{`{"a":1,"b":2}`, `{}`}},
	{`{"$jsonSchema":{"required":["a"],"properties":{"a":{"bsonType":"int","minimum":3}}}}`, []string{`{"a":3}`}, []string{`{"a":2}`, `{"a":3.5}`, `{}`}},
}

func TestMatch(t *testing.T) {
	for _, tc := range matches {
		f, err := ParseFilter(parse(t, tc.filter), Options{Foreign: true})
		if err != nil {
			t.Errorf("%s: %v", tc.filter, err)
			continue
		}
		for i, text := range append(tc.yes, tc.no...) {
			want := i < len(tc.yes)
			if got, err := f.Match(parse(t, text), doc.Meta{}); got != want || err != nil {
				t.Errorf("%s of %s: %v, %v, want %v", tc.filter, text, got, err, want)
			}
		}
	}
}

func TestMatchAt(t *testing.T) {
	for _, tc := range []struct {
		filter, doc string
		want        int
	}{
		{`{"a":5}`, `{"a":[1,5]}`, 1},
		{`{"a":5}`, `{"a":5}`, -1},
		{`{"a.b":5}`, `{"a":[{"b":1},{"b":[5]}]}`, 1},
		{`{"a":{"$elemMatch":{"$gt":1}}}`, `{"a":[1,1,2]}`, 2},
		{`{"a":1,"b":{"$gt":5}}`, `{"a":[1,2],"b":[5,6]}`, 1},
		{`{"a":{"$ne":5}}`, `{"a":[1,2]}`, -1},
		{`{"a":[1,2]}`, `{"a":[1,2]}`, -1},
		{`{"a.1":2}`, `{"a":[1,2]}`, -1},
	} {
		f, err := ParseFilter(parse(t, tc.filter), Options{})
		if err != nil {
			t.Fatal(err)
		}
		if ok, at, err := f.MatchAt(parse(t, tc.doc), doc.Meta{}); !ok || at != tc.want || err != nil {
			t.Errorf("%s of %s: %v at %d, %v, want %d", tc.filter, tc.doc, ok, at, err, tc.want)
		}
	}
}

// What the database keeps beside a document can be asked for.
func TestMatchKept(t *testing.T) {
	created := time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC)
	meta := doc.Meta{ID: "u1", Version: 3, Created: hlc.Timestamp(0).Add(created.Sub(hlc.Timestamp(0).Time())), Updated: hlc.Timestamp(0).Add(created.Sub(hlc.Timestamp(0).Time()) + time.Hour)}
	number, err := doc.IDOf(doc.AppendFloat(nil, 7))
	if err != nil {
		t.Fatal(err)
	}
	for _, tc := range []struct {
		filter  string
		id      string
		foreign bool
		want    bool
	}{
		{`{"_id":"u1"}`, "", false, true},
		{`{"_id":{"$gt":"u1"}}`, "", false, false},
		{`{"_id":{"$in":["u0","u1"]}}`, "", true, true},
		{`{"_id":7}`, number, false, true},
		{`{"_id":"u1"}`, number, false, false},
		{`{"_version":3}`, "", false, true},
		{`{"_version":"own"}`, "", false, false},
		{`{"_version":"own"}`, "", true, true},
		{`{"$_version":"own"}`, "", false, true},
		{`{"_createdAt":{"$date":"2026-01-02T03:04:05Z"}}`, "", false, true},
		{`{"_createdAt":"2026-01-02T04:04:05+01:00"}`, "", false, true},
		{`{"_createdAt":{"$gt":0}}`, "", false, true},
		{`{"_createdAt":{"$gt":1767000000000}}`, "", false, false},
		{`{"_createdAt":{"$lt":1767000000000000000}}`, "", false, false},
		{`{"_updatedAt":{"$gt":{"$date":"2026-01-02T04:00:00Z"}}}`, "", false, true},
		{`{"$expr":{"$eq":["$_id","u1"]}}`, "", false, true},
		{`{"$expr":{"$eq":["$$ROOT._version",3]}}`, "", false, true},
		{`{"a":{"$elemMatch":{"_id":4}}}`, "", false, true},
		{`{"$jsonSchema":{"required":["_id","a"]}}`, "", false, true},
	} {
		f, err := ParseFilter(parse(t, tc.filter), Options{Foreign: tc.foreign})
		if err != nil {
			t.Errorf("%s: %v", tc.filter, err)
			continue
		}
		meta := meta
		if tc.id != "" {
			meta.ID = tc.id
		}
		if got, err := f.Match(parse(t, `{"_version":"own","a":[{"_id":4}]}`), meta); got != tc.want || err != nil {
			t.Errorf("%s: %v, %v, want %v", tc.filter, got, err, tc.want)
		}
	}
}

func TestIDs(t *testing.T) {
	for text, want := range map[string]string{
		`{"_id":"a"}`:                       `a`,
		`{"x":1,"_id":{"$in":["b","a",7]}}`: `7 a b`,
		`{"$and":[{"x":1},{"_id":"a"}]}`:    `a`,
		`{"_id":{"$in":[]}}`:                ``,
		`{"_id":{"$ne":"a"}}`:               `-`,
		`{"_id":null}`:                      `-`,
		`{"_id":{"$gt":"a"}}`:               `-`,
		`{"$or":[{"_id":"a"},{"_id":"b"}]}`: `a b`,
		`{"$or":[{"_id":"a"},{"x":"b"}]}`:   `-`,
		`{"_id.x":"a"}`:                     `-`,
		`{"a":{"$elemMatch":{"_id":"a"}}}`:  `-`,
		`{}`:                                `-`,
	} {
		f, err := ParseFilterJSON([]byte(text), Options{})
		if err != nil {
			t.Fatal(err)
		}
		got := "-"
		if ids, ok := f.IDs(); ok {
			var all []string
			for _, id := range ids {
				all = append(all, strings.Trim(id.String(), `"`))
			}
			got = strings.Join(all, " ")
		}
		if got != want {
			t.Errorf("%s: %s, want %s", text, got, want)
		}
	}
}

// Errors say where in the filter, what was expected, and have MongoDB's code.
func TestFilterErrors(t *testing.T) {
	deep := strings.Repeat(`{"$and":[`, 101) + `{}` + strings.Repeat(`]}`, 101)
	for _, tc := range []struct {
		filter string
		mongo  int32
		want   string
	}{
		{`[]`, 2, `a filter is a document such as {"age": {"$gt": 21}}, not an array`},
		{`{"$foo":1}`, 2, `$foo: $foo is no operator at the top of a filter`},
		{`{"$where":"x"}`, 2, `$where: $where is not supported, because server-side JavaScript is not (use $expr with aggregation operators)`},
		{`{"$and":[]}`, 2, `$and: $and wants an array of at least one filter, not []`},
		{`{"$and":[{"a":1},5]}`, 2, `$and[1]: $and wants filters, which are documents, not an int`},
		{`{"$and":[{"a":1},{"age":{"$gtt":5}}]}`, 2, `$and[1].age.$gtt: "$gtt" is no operator of a field`},
		{`{"a":{"$gt":1,"b":2}}`, 2, `a.b: "b" is no operator of a field`},
		{`{"a":{"$gt":{"$undefined":true}}}`, 2, `a.$gt: nothing can be compared with undefined`},
		{`{"a":{"$gt":{"$regularExpression":{"pattern":"x","options":""}}}}`, 2, `a.$gt: $gt takes no regular expression`},
		{`{"a":{"$in":5}}`, 2, `a.$in: $in wants an array, not an int`},
		{`{"a":{"$in":[1,{"$gt":5}]}}`, 2, `a.$in[1]: $in takes values, not operators such as $gt`},
		{`{"a":{"$not":5}}`, 2, `a.$not: $not wants a document of operators`},
		{`{"a":{"$not":{}}}`, 2, `a.$not: $not wants at least one operator`},
		{`{"a":{"$size":1.5}}`, 2, `a.$size: $size wants a whole number from 0, not 1.5`},
		{`{"a":{"$size":-1}}`, 2, `a.$size: $size wants a whole number from 0, not -1`},
		{`{"a":{"$mod":[0,1]}}`, 2, `a.$mod[0]: the divisor cannot be 0`},
		{`{"a":{"$mod":[1]}}`, 2, `a.$mod: $mod wants an array of a divisor and a remainder, not [1]`},
		{`{"a":{"$type":"text"}}`, 2, `a.$type: "text" is no type`},
		{`{"a":{"$type":[]}}`, 9, `a.$type: $type wants at least one type`},
		{`{"a":{"$all":5}}`, 2, `a.$all: $all wants an array, not an int`},
		{`{"a":{"$all":[1,{"$gt":5}]}}`, 2, `a.$all[1]: $all takes values and no operators but $elemMatch, not $gt`},
		{`{"a":{"$elemMatch":5}}`, 2, `a.$elemMatch: $elemMatch wants a document, not an int`},
		{`{"a":{"$elemMatch":{"b":{"$size":"x"}}}}`, 2, `a.$elemMatch.b.$size: $size wants a whole number from 0, not "x"`},
		{`{"a":{"$elemMatch":{"$expr":true}}}`, 2, `a.$elemMatch.$expr: $expr looks at the whole document`},
		{`{"a":{"$bitsAllSet":-1}}`, 9, `a.$bitsAllSet: a mask is a whole number from 0`},
		{`{"a":{"$regex":"("}}`, 51091, `a.$regex: the regular expression "(" is wrong`},
		{`{"a":{"$regex":"a","$options":"z"}}`, 51108, `a.$regex: 'z' is no option of a regular expression`},
		{`{"a":{"$options":"i"}}`, 2, `a.$options: $options belongs to a $regex beside it`},
		{`{"a":{"$regex":"` + strings.Repeat("a", maxPattern+1) + `"}}`, 51091, `a.$regex: a regular expression has at most 16384 bytes, this one has 16385`},
		{`{"$expr":{"$foo":1}}`, 168, `$expr.$foo: $foo is no operator of expressions that is supported`},
		{`{"$jsonSchema":{"properties":{"a":{"minimum":"x"}}}}`, 14, `$jsonSchema.properties.a.minimum: minimum wants a number, not a string`},
		{deep, 15, `the query is nested deeper than 100`},
		{`{"a":{"$in":[` + strings.Repeat("1,", maxValues) + `1]}}`, 2, `a.$in: the lists of the query have more than 2000000 values`},
	} {
		// The text has no limit of depth that matters here, so it is built as JSON.
		raw, err := doc.FromExtendedJSON([]byte(tc.filter), false)
		if err != nil { // nested deeper than documents are
			raw = nested(101)
		}
		_, err = ParseFilter(raw, Options{})
		var e *Error
		if !errors.As(err, &e) || e.Code != api.CodeBadQuery || e.Mongo != tc.mongo || !strings.Contains(err.Error(), tc.want) {
			t.Errorf("%.100s\ngot  %v (%+v)\nwant %s (%d)", tc.filter, err, e, tc.want, tc.mongo)
		}
	}
}

// nested is an $and in an $and, and so on.
func nested(depth int) doc.Raw {
	v := doc.EmptyMap()
	for range depth {
		v = append(append(doc.AppendString(doc.AppendMapHead(nil, 1), "$and"), doc.AppendArrayHead(nil, 1)...), v...)
	}
	return v
}

// A regular expression that could take for ever ends with an error.
func TestRegexLimit(t *testing.T) {
	f, err := ParseFilterJSON([]byte(`{"a":{"$regex":"^(a+)+(?!x)$"}}`), Options{})
	if err != nil {
		t.Fatal(err)
	}
	body := doc.AppendString(doc.AppendString(doc.AppendMapHead(nil, 1), "a"), strings.Repeat("a", 5000)+"b")
	ok, err := f.Match(body, doc.Meta{})
	var e *Error
	if ok || !errors.As(err, &e) || e.Code != api.CodeQueryFailed || !strings.Contains(err.Error(), "make it simpler") {
		t.Errorf("%v, %v", ok, err)
	}
}
