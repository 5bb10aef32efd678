package query

import (
	"testing"

	"github.com/impossibledb/idb/client/doc"
)

// The results are those of MongoDB 8.3, from differences that make differential has found.
func TestFoundByDifferential(t *testing.T) {
	parse := func(text string) doc.Raw {
		raw, err := doc.FromExtendedJSON([]byte(text), false)
		if err != nil {
			t.Fatal(err)
		}
		return raw
	}
	body := parse(`{"t":{"$date":"1970-01-01T00:00:01Z"},"empty":[]}`)
	for _, tc := range [][2]string{
		{`{"$toLong":{"$add":["$t",{"$numberDecimal":"2.5"}]}}`, `1002`},
		{`{"$toLong":{"$subtract":["$t",{"$numberDecimal":"2.5"}]}}`, `998`},
		{`{"$toLong":{"$add":["$t",2.5]}}`, `1003`},
		{`{"$toLong":{"$add":["$t",0.4,0.4]}}`, `1000`},
		{`{"$toLong":{"$add":[0.4,0.4,"$t"]}}`, `1001`},
		{`{"$toString":[[1.0,null,"a\"\n",{"p":"$t"},{"$numberDouble":"NaN"},{"$minKey":1}]]}`, `"[1,null,\"a\\\"\\n\",{\"p\":\"1970-01-01T00:00:01.000Z\"},\"NaN\",\"MinKey\"]"`},
		{`{"$toString":{"$round":{"$numberDecimal":"1E+3"}}}`, `"1000"`},
		{`{"$dateFromParts":{"year":2020,"month":"$empty","hour":"$none"}}`, `null`},
		{`{"$setUnion":[-1,"$none"]}`, `null`},
		{`{"$bitOr":["$none",1.5]}`, `null`},
		{`{"$filter":{"input":"$empty","cond":true,"limit":{"$size":"$empty"}}}`, `[]`},
		{`{"$concatArrays":["$none",{"$range":[0,"$none"]}]}`, `null`},
		{`{"$dateAdd":{"startDate":"$none","unit":"day","amount":{"$size":"$none"}}}`, `null`},
		{`{"$concatArrays":[{"$range":["$none",{"$size":"$none"}]}]}`, ``}, // an error
		{`{"$round":["$empty","$none"]}`, ``},
		{`{"$slice":["$t",5,"$none"]}`, ``},
	} {
		var got doc.Raw
		x, err := ParseExpression(parse(tc[0]), Options{})
		if err == nil {
			got, err = x.Eval(body, doc.Meta{})
		}
		if (err != nil) != (tc[1] == "") || err == nil && doc.CompareOrdered(got, parse(tc[1])) != 0 {
			t.Errorf("%s is %s (%v), want %s", tc[0], got, err, tc[1])
		}
	}
}
