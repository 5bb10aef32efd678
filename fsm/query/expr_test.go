package query

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/impossibledb/idb/client/doc"
)

// fixture is the document of TestOperators.
const fixture = `{"_id":7,"n":5,"s":"Hello, wörld","list":[3,1,2],"maps":[{"k":"a","v":1},{"k":"b","v":2}],"m":{"x":1,"y":null},"d":{"$date":"2026-03-29T12:34:56.789Z"}}`

// calls has a usual call of every operator. TestOperators also puts null, a missing
// field and a value of a wrong type in place of each argument.
var calls = strings.Fields(`
{"$add":[1,"$n",2.5]} {"$add":["$d",1000]} {"$add":[2147483647,1]} {"$add":[0.1,0.2,{"$numberDecimal":"0.3"}]}
{"$subtract":["$n",7]} {"$subtract":["$d",{"$date":0}]}
{"$multiply":["$n",3]} {"$divide":["$n",2]} {"$divide":[1,0]} {"$mod":["$n",3]} {"$mod":[-5.5,2]} {"$pow":[2,10]} {"$pow":[2,-1]} {"$pow":[0,-1]}
{"$log":[100,10]} {"$abs":[-5]} {"$round":[2.5]} {"$round":[1234.567,2]} {"$round":[1250,-2]} {"$trunc":[-2.7]} {"$trunc":[1234.567,1]} {"$ceil":[1.2]} {"$floor":[-1.2]}
{"$exp":[0]} {"$sqrt":[9]} {"$sqrt":[{"$numberDecimal":"2"}]} {"$ln":[1]} {"$log10":[1000]} {"$sigmoid":0}
{"$bitAnd":[12,10]} {"$bitOr":[12,10]} {"$bitXor":[12,10]} {"$bitNot":[12]}
{"$sin":[0]} {"$cos":[0]} {"$tan":[0]} {"$asin":[1]} {"$acos":[1]} {"$acos":[2]} {"$atan":[0]} {"$atan2":[0,1]}
{"$sinh":[0]} {"$cosh":[0]} {"$tanh":[0]} {"$asinh":[0]} {"$acosh":[1]} {"$atanh":[0]} {"$degreesToRadians":[180]} {"$radiansToDegrees":[0]}

{"$eq":[1,1.0]} {"$ne":["a","b"]} {"$gt":["$n","x"]} {"$gte":[5,"$n"]} {"$lt":["$none",null]} {"$lte":["$n",4]} {"$cmp":[[1],{"a":1}]}
{"$and":["$n",true]} {"$or":[0,null,"$n"]} {"$not":["$n"]} {"$expr":{"$gt":["$n",1]}}
{"$cond":["$n","yes","no"]} {"$cond":{"if":{"$gt":["$n",9]},"then":"much","else":"little"}} {"$ifNull":["$none",null,"$n"]}
{"$switch":{"branches":[{"case":{"$gt":["$n",9]},"then":"much"},{"case":{"$gt":["$n",1]},"then":"some"}],"default":"none"}}
{"$literal":"$n"} {"$const":{"$add":[1,2]}}

{"$arrayElemAt":["$list",-1]} {"$arrayElemAt":["$list",9]} {"$first":["$list"]} {"$last":["$list"]} {"$concatArrays":["$list",[4]]} {"$isArray":["$list"]}
{"$size":["$list"]} {"$in":[2,"$list"]} {"$indexOfArray":["$list",2]} {"$indexOfArray":["$list",3,1,3]} {"$reverseArray":["$list"]}
{"$slice":["$list",2]} {"$slice":["$list",-2]} {"$slice":["$list",1,5]} {"$range":[0,10,3]} {"$range":[3,0,-1]} {"$arrayToObject":["$maps"]} {"$arrayToObject":[[["a",1],["a",2]]]}
{"$sortArray":{"input":"$list","sortBy":1}} {"$sortArray":{"input":"$maps","sortBy":{"v":-1}}} {"$zip":{"inputs":["$list",["a","b"]]}}
{"$zip":{"inputs":["$list",["a","b"]],"useLongestLength":true,"defaults":[0,"z"]}}
{"$firstN":{"n":2,"input":"$list"}} {"$lastN":{"n":2,"input":"$list"}} {"$maxN":{"n":2,"input":"$list"}} {"$minN":{"n":2,"input":"$list"}}
{"$map":{"input":"$list","as":"x","in":{"$multiply":["$$x",2]}}} {"$map":{"input":"$maps","in":"$$this.v"}}
{"$filter":{"input":"$list","as":"x","cond":{"$gt":["$$x",1]}}} {"$filter":{"input":"$list","cond":true,"limit":1}}
{"$reduce":{"input":"$list","initialValue":0,"in":{"$add":["$$value","$$this"]}}}
{"$let":{"vars":{"x":1,"y":"$n"},"in":{"$add":["$$x","$$y"]}}}

{"$mergeObjects":["$m",{"y":2,"z":3}]} {"$objectToArray":["$m"]} {"$getField":"n"} {"$getField":{"field":"x","input":"$m"}}
{"$setField":{"field":"z","input":"$m","value":5}} {"$setField":{"field":"x","input":"$m","value":"$$REMOVE"}} {"$unsetField":{"field":"x","input":"$m"}}
{"$setUnion":["$list",[1,9]]} {"$setIntersection":["$list",[1,9,3]]} {"$setDifference":["$list",[1]]} {"$setEquals":["$list",[1,2,3,3]]} {"$setIsSubset":[[1],"$list"]}
{"$anyElementTrue":[[0,"$n"]]} {"$allElementsTrue":[[0,"$n"]]} {"$bsonSize":["$m"]} {"$binarySize":["$s"]}

{"$concat":["$s","!"]} {"$toLower":["$s"]} {"$toUpper":["$s"]} {"$strcasecmp":["ABC","abd"]} {"$strLenBytes":["$s"]} {"$strLenCP":["$s"]}
{"$substr":["$s",0,5]} {"$substrBytes":["$s",9,1]} {"$substrCP":["$s",7,3]} {"$indexOfBytes":["$s","rld"]} {"$indexOfCP":["$s","rld"]} {"$split":["$s","l"]}
{"$trim":{"input":"\t*a*\n"}} {"$trim":{"input":"*a*","chars":"*"}} {"$ltrim":{"input":"*a*","chars":"*"}} {"$rtrim":{"input":"*a*","chars":"*"}}
{"$replaceOne":{"input":"$s","find":"l","replacement":"L"}} {"$replaceAll":{"input":"$s","find":"l","replacement":"L"}}
{"$regexMatch":{"input":"$s","regex":"^hello","options":"i"}} {"$regexFind":{"input":"$s","regex":"(w)(x)?(.)"}} {"$regexFindAll":{"input":"$s","regex":"l+"}}

{"$type":["$d"]} {"$isNumber":["$n"]} {"$toBool":["$s"]} {"$toDate":["2026-01-02T03:04:05Z"]} {"$toDecimal":["1.50"]} {"$toDouble":["1.5"]} {"$toInt":["12"]} {"$toInt":[1.9]}
{"$toLong":["$d"]} {"$toObjectId":["507f1f77bcf86cd799439011"]} {"$toString":["$d"]} {"$toString":[1e21]} {"$toUUID":["c8edabc3-f738-4ca3-b68d-ab92a91478a3"]} {"$toHashedIndexKey":["$d"]}
{"$convert":{"input":"x","to":"int","onError":"bad"}} {"$convert":{"input":"aGk=","to":{"type":"binData"},"format":"base64"}} {"$convert":{"input":null,"to":"int","onNull":0}}

{"$sum":["$list"]} {"$sum":["$n",1,"x"]} {"$avg":["$list"]} {"$min":["$list"]} {"$max":["$list"]} {"$stdDevPop":["$list"]} {"$stdDevSamp":["$list"]}
{"$median":{"input":"$list","method":"approximate"}} {"$percentile":{"input":"$list","p":[0.5,1],"method":"approximate"}}

{"$year":["$d"]} {"$month":["$d"]} {"$dayOfMonth":["$d"]} {"$hour":["$d"]} {"$hour":{"date":"$d","timezone":"Europe/Oslo"}} {"$minute":["$d"]} {"$second":["$d"]} {"$millisecond":["$d"]}
{"$dayOfYear":["$d"]} {"$dayOfWeek":["$d"]} {"$isoDayOfWeek":["$d"]} {"$week":["$d"]} {"$isoWeek":["$d"]} {"$isoWeekYear":["$d"]}
{"$dateToString":{"date":"$d"}} {"$dateToString":{"date":"$d","format":"%d.%m.%Y&%H:%M&%z&%j&%V","timezone":"America/New_York"}}
{"$dateFromString":{"dateString":"2026-01-02T03:04:05","timezone":"+01:00"}} {"$dateFromString":{"dateString":"31.12.2025","format":"%d.%m.%Y"}} {"$dateFromString":{"dateString":"never","onError":"bad"}}
{"$dateToParts":{"date":"$d"}} {"$dateToParts":{"date":"$d","iso8601":true}} {"$dateFromParts":{"year":2026,"month":14,"day":1}} {"$dateFromParts":{"isoWeekYear":2026,"isoWeek":1}}
{"$dateAdd":{"startDate":{"$date":"2026-01-31T00:00:00Z"},"unit":"month","amount":1}} {"$dateAdd":{"startDate":{"$date":"2026-03-28T12:00:00Z"},"unit":"day","amount":1,"timezone":"Europe/Oslo"}}
{"$dateSubtract":{"startDate":"$d","unit":"hour","amount":13}} {"$dateDiff":{"startDate":{"$date":"2025-12-31T23:59:59Z"},"endDate":{"$date":"2026-01-01T00:00:00Z"},"unit":"year"}}
{"$dateDiff":{"startDate":{"$date":"2026-03-01T00:00:00Z"},"endDate":"$d","unit":"week","startOfWeek":"monday"}}
{"$dateTrunc":{"date":"$d","unit":"week"}} {"$dateTrunc":{"date":"$d","unit":"minute","binSize":15}} {"$dateTrunc":{"date":"$d","unit":"day","timezone":"Asia/Tokyo"}}
{"$toUpper":[{"$timestamp":{"t":5,"i":6}}]} {"$substrBytes":["hello",0,1e20]} {"$substrBytes":["hello",0,{"$numberDecimal":"1E+6000"}]}
{"$convert":{"input":"x","to":"int","byteOrder":5}}
{"$toDate":"7/4/17"} {"$toDate":"2017-Jul-04&10:11"} {"$toDate":"July&4th,&2017"} {"$toDate":"Tue&Jul&04&2017&10:11:12&GMT+0200"}
{"$tsSecond":[{"$timestamp":{"t":5,"i":6}}]} {"$tsIncrement":[{"$timestamp":{"t":5,"i":6}}]}
`)

// variants are a call, and the same with other values for each argument.
func variants(t *testing.T, call doc.Raw) []doc.Ordered {
	var plain doc.Ordered
	if err := call.Decode(&plain); err != nil {
		t.Fatal(err)
	}
	all := []doc.Ordered{plain}
	others := []any{nil, "$none", doc.MaxKey{}}
	switch args := plain[0].Value.(type) {
	case []any:
		for i := range args {
			for _, other := range others {
				changed := slices.Clone(args)
				changed[i] = other
				all = append(all, doc.Ordered{{Name: plain[0].Name, Value: changed}})
			}
		}
	case doc.Ordered:
		for i := range args {
			for _, other := range others {
				changed := slices.Clone(args)
				changed[i].Value = other
				all = append(all, doc.Ordered{{Name: plain[0].Name, Value: changed}})
			}
		}
	}
	return all
}

// TestOperators holds every answer against testdata/expressions.txt. The answers
// were compared with MongoDB's; IDB_TEST_GOLDEN=write writes them anew.
func TestOperators(t *testing.T) {
	var out strings.Builder
	body := parse(t, fixture)
	opts := Options{Foreign: true, Now: time.UnixMilli(1767323045678)}
	seen := map[string]bool{"$rand": true, "$meta": true, "$plugin": true} // which have no answer without chance, a search or a plugin
	for _, text := range calls {
		call := parse(t, strings.ReplaceAll(text, "&", " "))
		seen[firstName(call)] = true
		for _, variant := range variants(t, call) {
			raw, err := doc.Form2.Marshal(variant)
			if err != nil {
				t.Fatal(err)
			}
			answer := evaluate(t, raw, body, opts)
			fmt.Fprintf(&out, "%s\t%s\n", doc.Form2.AppendJSON(nil, raw), answer)
		}
	}
	for name := range operators {
		if !seen[name] {
			t.Errorf("%s has no call in this test", name)
		}
	}
	path := filepath.Join("testdata", "expressions.txt")
	if os.Getenv("IDB_TEST_GOLDEN") == "write" {
		if err := os.WriteFile(path, []byte(out.String()), 0o644); err != nil {
			t.Fatal(err)
		}
		return
	}
	want, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	got, lines := strings.Split(out.String(), "\n"), strings.Split(string(want), "\n")
	for i := range min(len(got), len(lines)) {
		if got[i] != lines[i] {
			t.Errorf("line %d\ngot  %s\nwant %s", i+1, got[i], lines[i])
		}
	}
	if len(got) != len(lines) {
		t.Errorf("%d lines, want %d: run make golden and review the difference", len(got), len(lines))
	}
}

// evaluate answers the value, "missing", or MongoDB's number of the error.
func evaluate(t *testing.T, raw, body doc.Raw, opts Options) string {
	x, err := ParseExpression(raw, opts)
	var v doc.Raw
	if err == nil {
		v, err = x.Eval(body, doc.Meta{})
	}
	var e *Error
	switch {
	case errors.As(err, &e):
		if e.Mongo == 0 || e.Text == "" || e.Code == 0 {
			t.Errorf("%s: the error has no number or no text: %+v", raw, e)
		}
		return "error " + strconv.Itoa(int(e.Mongo))
	case err != nil:
		t.Errorf("%s: %v", raw, err)
	case v == nil:
		return "missing"
	}
	if err := doc.Check(v, doc.Limits{Form: doc.Form2}); err != nil {
		t.Errorf("%s makes a value that cannot be stored: %v", raw, err)
	}
	return typeName(v) + " " + string(doc.Form2.AppendJSON(nil, v))
}

// How fields and variables are found.
func TestReferences(t *testing.T) {
	body := parse(t, `{"_id":1,"a":{"b":5},"list":[{"b":1},7,{"b":2},{"c":3},[{"b":9}]],"x.y":3,"$p":4}`)
	opts := Options{Foreign: true, Now: time.UnixMilli(5), Let: parse(t, `{"v":{"w":6}}`)}
	for text, want := range map[string]string{
		`"$a.b"`:                          `int 5`,
		`"$a.b.c"`:                        `missing`,
		`"$list.b"`:                       `array [1,2]`,
		`"$list.0"`:                       `array []`,
		`"$$ROOT.a.b"`:                    `int 5`,
		`"$$CURRENT._id"`:                 `int 1`,
		`"$$REMOVE"`:                      `missing`,
		`"$$NOW"`:                         `date {"$date":"1970-01-01T00:00:00.005Z"}`,
		`"$$v.w"`:                         `int 6`,
		`"$$nobody"`:                      `error 17276`,
		`"$"`:                             `error 16872`,
		`"$a."`:                           `error 40353`,
		`{"x":"$none"}`:                   `object {}`,
		`["$none","$a.b"]`:                `array [null,5]`,
		`{"x":1,"$add":[1]}`:              `error 16410`,
		`{"$add":[1],"x":1}`:              `error 15983`,
		`{"$frobnicate":1}`:               `error 168`,
		`{"a.b":1}`:                       `error 16412`,
		`{"$getField":"x.y"}`:             `int 3`,
		`{"$getField":{"$literal":"$p"}}`: `int 4`,
		`{"$let":{"vars":{"x":1,"y":{"$map":{"input":[2],"in":"$$this"}}},"in":"$$x"}}`:        `int 1`,
		`{"$let":{"vars":{"CURRENT":"$a"},"in":"$b"}}`:                                         `int 5`,
		`{"$map":{"input":[1,2],"in":{"$let":{"vars":{"y":"$$this"},"in":["$$y","$$this"]}}}}`: `array [[1,1],[2,2]]`,
		`{"$or":[{"$divide":[1,0]},true]}`:                                                     `bool true`,
		`{"$cond":[true,1,{"$divide":[1,0]}]}`:                                                 `error 2`,
	} {
		if got := evaluate(t, parse(t, text), body, opts); got != want {
			t.Errorf("%s is %s, want %s", text, got, want)
		}
	}
}

// What an expression may take is bounded, and the error says so.
func TestExpressionLimits(t *testing.T) {
	for text, want := range map[string]string{
		`{"$range":[0,2000000000]}`: "at most 5000000 are allowed",
		`{"$reduce":{"input":{"$range":[0,60]},"initialValue":"aaaaaaaa","in":{"$concat":["$$value","$$value"]}}}`:                                                     "MiB",
		`{"$map":{"input":{"$range":[0,100000]},"in":{"$size":{"$filter":{"input":{"$range":[0,100000]},"as":"x","cond":{"$eq":["$$x",{"$add":["$$this","$n"]}]}}}}}}`: "steps for one document",
	} {
		if testing.Short() && strings.HasPrefix(want, "steps") { // reaching that limit takes seconds
			continue
		}
		x, err := ParseExpression(parse(t, text), Options{})
		if err == nil {
			_, err = x.Eval(parse(t, `{"n":1}`), doc.Meta{})
		}
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want %q", text, err, want)
		}
	}
}
