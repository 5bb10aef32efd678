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
		{`{"$toLong":{"$pow":[{"$numberDecimal":"0"},0]}}`, `1`},
		{`{"$toLong":{"$pow":[{"$numberDecimal":"NaN"},0]}}`, `1`},
		{`{"$toLong":{"$pow":[1,{"$numberDecimal":"NaN"}]}}`, `1`},
		{`{"$toLong":{"$add":["$t",0.4,0.4]}}`, `1000`},
		{`{"$toLong":{"$add":[0.4,0.4,"$t"]}}`, `1001`},
		{`{"$toLong":{"$add":["$t",-9223372036854775808.0]}}`, `-9223372036854774808`},
		{`{"$toLong":{"$subtract":[{"$add":["$t",-1005]},-9223372036854775808]}}`, `9223372036854775803`},
		{`{"$subtract":["$t",-9223372036854775808]}`, ``},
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
		{`{"$add":[0.1,0.2,0.3]}`, `0.6000000000000001`},
		{`{"$add":[9007199254740994.0,9007199254740993]}`, `18014398509481984`},
		{`{"$toString":{"$add":[0,{"$numberDecimal":"1E+3"}]}}`, `"1000"`},
		{`{"$toString":{"$divide":[{"$numberDecimal":"1E+40"},{"$numberDecimal":"1.000000000000000000000000900719925E+40"}]}}`, `"0.9999999999999999999999990992800750"`},
		{`{"$toString":{"$trunc":[{"$numberDecimal":"1E+40"},3]}}`, `"1.000000000000000000000000000000000E+40"`},
		{`{"$toString":{"$round":[{"$numberDecimal":"0E+40"},3]}}`, `"0.000"`},
		{`{"$toLong":{"$numberDecimal":"0E+40"}}`, `0`},
		{`{"$toString":{"$toDate":"2020-W53-4"}}`, `"2020-12-31T00:00:00.000Z"`},
		{`{"$toString":{"$toDate":"2020W10T10:00:00Z"}}`, `"2020-03-02T10:00:00.000Z"`},
		{`{"$toDate":"2020-W54-1"}`, ``},
		{`{"$toString":{"$toDate":"2024-06-15 \t 12:30:45Z"}}`, `"2024-06-15T12:30:45.000Z"`},
		{`{"$toString":{"$toHashedIndexKey":"string to hash"}}`, `"763543691661428748"`},
		{`{"$toString":{"$toHashedIndexKey":1.9}}`, `"5902408780260971510"`},
		{`{"$toString":{"$toHashedIndexKey":{"$numberDecimal":"1.5"}}}`, `"848411777775835583"`},
		{`{"$toString":{"$toHashedIndexKey":1e300}}`, `"921523596458303250"`},
		{`{"$toString":{"$toHashedIndexKey":9223372036854775808.0}}`, `"4532067210535695462"`},
		{`{"$toString":{"$toHashedIndexKey":{"$numberDouble":"NaN"}}}`, `"4854801880128277513"`},
		{`{"$toString":{"$toHashedIndexKey":"$missing"}}`, `"2338878944348059895"`},
		{`{"$toString":{"$toHashedIndexKey":[1]}}`, `"2057342063119257436"`},
		{`{"$toString":{"$toHashedIndexKey":{"a":1.5,"b":["x",2]}}}`, `"398569908616161508"`},
		{`{"$toString":{"$toHashedIndexKey":{"$oid":"507f1f77bcf86cd799439011"}}}`, `"-3048436677993134862"`},
		{`{"$toString":{"$toHashedIndexKey":{"$minKey":1}}}`, `"7961148599568647290"`},
		{`{"$toString":{"$toHashedIndexKey":{"$date":"2026-01-01T00:00:00Z"}}}`, `"989355370899029002"`},
		{`{"$add":[1,"$none",{"$size":"$none"}]}`, `null`},
		{`{"$add":["$empty","$none",{"$size":"$none"}]}`, ``},
		{`{"$slice":["$empty","$none",{"$size":"$none"}]}`, `null`},
		{`{"$slice":["$none",{"$size":"$none"}]}`, ``},
		{`{"$round":["$none",{"$size":"$none"}]}`, `null`},
		{`{"$trim":{"input":"$none","chars":{"$size":"$none"}}}`, `null`},
		{`{"$year":{"date":"$none","timezone":{"$size":"$none"}}}`, `null`},
		{`{"$setField":{"field":"p","input":"$none","value":{"$size":"$none"}}}`, `null`},
		{`{"$setField":{"field":"p","input":"$none","value":{"$setEquals":["$empty",1]}}}`, `null`},
		{`{"$setField":{"field":"p","input":"$$ROOT","value":{"$setEquals":["$empty",1]}}}`, ``},
		{`{"$dateFromParts":{"year":{"$size":"$none"},"hour":"$none"}}`, `null`},
		{`{"$dateFromParts":{"year":{"$size":"$none"}}}`, ``},
		{`{"$cond":["$none",{"$sortArray":{"input":3,"sortBy":1}},1]}`, `1`},
		{`{"$ifNull":[1,{"$size":{"$sortArray":{"input":null,"sortBy":1}}}]}`, `1`},
		{`{"$cond":["$none",{"$divide":[1,0]},1]}`, ``},
		{`{"$toString":{"$divide":[5,{"$numberDecimal":"Infinity"}]}}`, `"0E-6176"`},
		{`{"$pow":[366,20]}`, `1.860465872280481e+51`},
		{`{"$type":{"$min":[1000.0,{"$toLong":"$t"}]}}`, `"long"`},
		{`{"$setField":{"field":"p","input":"$none","value":{"$divide":[1,0]}}}`, `null`},
		{`{"$toString":{"$sum":[[3.75,{"$numberDecimal":"-3.5"},1e-7,4]]}}`, `"4.250000099999999999999995474811183"`},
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

func TestNestedSetFieldKeepsPositions(t *testing.T) {
	set := func(input, name, value string) string {
		return `{"$setField":{"field":"` + name + `","input":` + input + `,"value":` + value + `}}`
	}
	unset := func(input, name string) string {
		return `{"$unsetField":{"field":"` + name + `","input":` + input + `}}`
	}
	const object, missing, failing = `"$o"`, `"$none"`, `{"$size":"$none"}`
	body := parse(t, `{"o":{"p":1,"q":2}}`)
	for _, tc := range [][2]string{
		{set(set(object, "p", missing), "p", "5"), `object {"p":5,"q":2}`},
		{set(unset(unset(object, "p"), "q"), "p", "5"), `object {"p":5}`},
		{set(set(unset(object, "z"), "y", "4"), "z", "5"), `object {"p":1,"q":2,"z":5,"y":4}`},
		{unset(set(object, "p", "5"), "p"), `object {"q":2}`},
		{unset(set(missing, "p", failing), "q"), `null null`},
		{set(set(object, "p", "null"), "q", failing), `error 17124`},
	} {
		if got := evaluate(t, parse(t, tc[0]), body, Options{Foreign: true}); got != tc[1] {
			t.Errorf("%s is %s, want %s", tc[0], got, tc[1])
		}
	}
}

// The results are those of MongoDB 8.0.
func TestSumOfDoublesAndDecimal(t *testing.T) {
	for numbers, want := range map[string]string{
		`9223372036854775807,1e-7`:      "9223372036854775807.000000100000000",
		`1e-7,1e20`:                     "100000000000000000000.0000001000000",
		`4611686018427387904,0.5`:       "4611686018427387904.5",
		`4611686018427387904,0.25,0.75`: "4611686018427387905",
		`100.0`:                         "100",
		`1e22`:                          "10000000000000000000000",
		`1e300`:                         "1.000000000000000052504760255204420E+300",
		`0.1,0.2`:                       "0.3000000000000000166533453693773481",
	} {
		sum := parse(t, `{"$toString":{"$sum":[`+numbers+`,{"$numberDecimal":"0"}]}}`)
		if got := evaluate(t, sum, parse(t, `{}`), Options{Foreign: true}); got != `string "`+want+`"` {
			t.Errorf("the sum of %s is %s, want %s", numbers, got, want)
		}
	}
}
