package limits

import (
	"encoding/base64"
	"encoding/binary"
	"fmt"
	"math"
	"net/url"
	"slices"
	"strconv"
	"strings"
)

// dimension is one way in which a request can be large. limit is the documented limit, or what fits in a request.
type dimension struct {
	name  string
	limit int
	build func(n int) request
}

func join(n int, element func(i int) string) string {
	var b strings.Builder
	for i := range n {
		if i > 0 {
			b.WriteByte(',')
		}
		b.WriteString(element(i))
	}
	return b.String()
}

// list repeats a text n times, with its number in place of each #.
func list(n int, element string) string {
	return join(n, func(i int) string { return strings.ReplaceAll(element, "#", strconv.Itoa(i)) })
}

func words(n int) string { return strings.ReplaceAll(list(n, "w#"), ",", " ") }

func nest(n int, open, inner, end string) string {
	return strings.Repeat(open, n) + inner + strings.Repeat(end, n)
}

func polygon(n int) string {
	n = max(n, 3)
	ring := join(n+1, func(i int) string {
		sin, cos := math.Sincos(2 * math.Pi * float64(i%n) / float64(n))
		return fmt.Sprintf("[%.7f,%.7f]", 40*cos, 40*sin)
	})
	return `{"type":"Polygon","coordinates":[[` + ring + `]]}`
}

// The collections, which limits_test.go creates.
const (
	small    = "test.small"  // 200 documents, with every kind of index
	many     = "test.many"   // manyDocuments tiny ones
	medium   = "test.medium" // mediumDocuments of 64 KiB
	large    = "test.large"  // largeDocuments of about 8 MiB
	plain    = "test.plain"
	multikey = "test.multikey"
	wildcard = "test.wildcard"
	unique   = "test.unique"
	places   = "test.places"
	texts    = "test.texts"
	checked  = "test.checked" // it has a schema

	manyDocuments, mediumDocuments, largeDocuments = 100_000, 200, 7
)

// sized fills the template of a dimension with the part that grows.
type sized func(n int) string

func repeated(element string) sized { return func(n int) string { return list(n, element) } }
func times(text string) sized       { return func(n int) string { return strings.Repeat(text, n) } }

func fill(template string, part sized, n int) string {
	return strings.ReplaceAll(template, "@", part(n))
}

func filter(template string, part sized) func(int) request {
	return func(n int) request { return request{op: opFind, collection: small, filter: fill(template, part, n)} }
}

func pipeline(collection, template string, part sized) func(int) request {
	return func(n int) request {
		return request{op: opAggregate, collection: collection, body: fill(template, part, n)}
	}
}

// ofOne is a pipeline over one document.
func ofOne(stages string, part sized) func(int) request {
	return pipeline(small, `[{"$limit":1},`+stages+`]`, part)
}

func put(collection, template string, part sized) func(int) request {
	return func(n int) request { return request{op: opPut, collection: collection, body: fill(template, part, n)} }
}

func update(template string, part sized) func(int) request {
	return func(n int) request {
		return request{op: opUpdate, collection: plain, filter: `{"_id":"d0"}`, body: fill(template, part, n)}
	}
}

func raw(op operation, route, template string, part sized) func(int) request {
	return func(n int) request { return request{op: op, route: route, body: fill(template, part, n)} }
}

func concurrent(r request) func(int) request {
	return func(n int) request {
		r.copies = n
		return r
	}
}

func first(collection string, n int) request {
	return request{op: opFind, collection: collection, filter: fmt.Sprintf(`{"n":{"$lt":%d}}`, n)}
}

// module is WebAssembly with functions that convert a number back and forth. It has no exports.
func module(functions, conversions int) string {
	prefixed := func(b []byte) []byte { return append(binary.AppendUvarint(nil, uint64(len(b))), b...) }
	section := func(id byte, count int, element []byte) []byte {
		return append([]byte{id}, prefixed(append(binary.AppendUvarint(nil, uint64(count)), slices.Repeat(element, count)...))...)
	}
	body := []byte("\x00\x20\x00" + strings.Repeat("\xb2\xa9", conversions) + "\x0b")
	return base64.StdEncoding.EncodeToString(slices.Concat(
		[]byte("\x00asm\x01\x00\x00\x00"),
		section(1, 1, []byte("\x60\x01\x7f\x01\x7f")),
		section(3, functions, []byte{0}),
		section(5, 1, []byte{0, 1}),
		section(7, 1, []byte("\x06memory\x02\x00")),
		section(10, functions, prefixed(body)),
	))
}

const (
	mebibyte      = 1 << 20
	doubledString = `{"$project":{"s":{"$reduce":{"input":{"$range":[0,@]},"initialValue":"x","in":{"$concat":["$$value","$$value"]}}}}}`
	scimUser      = `{"schemas":["urn:ietf:params:scim:schemas:core:2.0:User"],`
)

var itoa sized = strconv.Itoa

var dimensions = []dimension{
	// Filters
	{"in-numbers", 1_000_000, filter(`{"n":{"$in":[@]}}`, repeated("#"))},
	{"in-ids", 700_000, filter(`{"_id":{"$in":[@]}}`, repeated(`"d#"`))},
	{"in-objects", 400_000, filter(`{"o":{"$in":[@]}}`, repeated(`{"a":#}`))},
	{"all-values", 90_000, filter(`{"tags":{"$all":[@]}}`, repeated(`"t#"`))},
	{"or-branches", 30_000, filter(`{"$or":[@]}`, repeated(`{"n":{"$gt":#}}`))},
	{"filter-fields", 45_000, filter(`{@}`, repeated(`"f#":null`))},
	{"filter-depth", 45, filter(`@`, func(n int) string { return nest(n, `{"$nor":[`, `{"n":1}`, `]}`) })},
	{"filter-path", 199, filter(`{"@a":null}`, times("a."))},
	{"filter-string", 15 * mebibyte, filter(`{"s":{"$lt":"@"}}`, times("x"))},
	{"patterns", 20_000, filter(`{"$or":[@]}`, repeated(`{"s":{"$regex":"(ab|c){1,30}#"}}`))},
	{"pattern-length", 4000, filter(`{"s":{"$regex":"(?=w)@"}}`, times("(a*)"))},
	{"pattern-repeats", 1000, filter(`{"s":{"$regex":"(a{1000}){@}"}}`, itoa)},
	{"region-positions", 450_000, filter(`{"loc":{"$geoWithin":{"$geometry":@}}}`, polygon)},
	{"expression-operands", 90_000, filter(`{"$expr":{"$gt":[{"$add":[@]},0]}}`, repeated(`"$n"`))},
	{"schema-properties", 20_000, filter(`{"$jsonSchema":{"properties":{@}}}`, repeated(`"f#":{"pattern":"^a#"}`))},

	// Results
	{"projected-fields", 90_000, func(n int) request {
		return request{op: opFind, collection: small, projection: "{" + list(n, `"f#":1`) + "}"}
	}},
	{"small-results", manyDocuments, func(n int) request { return first(many, n) }},
	{"large-results", largeDocuments, func(n int) request { return first(large, n) }},
	{"sorted-results", manyDocuments, func(n int) request {
		r := first(many, n)
		r.sort = `{"s":-1}`
		return r
	}},
	{"readers-of-a-large-result", 300, concurrent(first(large, 1))},
	{"pipelines-with-a-large-result", 300, concurrent(pipeline(large, `[{"$match":{"n":@}}]`, itoa)(0))},
	{"readers-of-many-results", 200, concurrent(first(medium, mediumDocuments))},
	{"readers-of-sorted-results", 200, concurrent(request{op: opFind, collection: medium, sort: `{"n":-1}`})},
	{"pipelines-that-build-a-string", 200, concurrent(ofOne(doubledString, itoa)(23))},
	{"readers-of-history", 300, concurrent(request{op: opHTTP, route: "GET " + large + "/history/d0"})},
	{"large-filters-at-once", 12, concurrent(filter(`{"loc":{"$geoWithin":{"$geometry":@}}}`, polygon)(100_000))},
	{"writers-of-large-documents", 150, concurrent(put(plain, `{"s":"@"}`, times("x"))(8 * mebibyte))},

	// Pipelines
	{"stages", 999, ofOne(`@`, repeated(`{"$set":{"f#":"$n"}}`))},
	{"range", 5_000_000, ofOne(`{"$project":{"r":{"$range":[0,@]}}},{"$unwind":"$r"},{"$count":"n"}`, itoa)},
	{"accumulators", 20_000, pipeline(small, `[{"$group":{"_id":"$n",@}}]`, repeated(`"a#":{"$push":"$s"}`))},
	{"facets", 490, pipeline(small, `[{"$facet":{@}}]`, repeated(`"f#":[{"$sort":{"s":1}}]`))},
	{"unions", 490, pipeline(small, `[@,{"$count":"n"}]`, repeated(`{"$unionWith":"small"}`))},
	{"lookup-depth", 19, ofOne(`@`, func(n int) string {
		return nest(n, `{"$lookup":{"from":"small","as":"j","pipeline":[{"$limit":2},`, `{"$limit":2}`, `]}}`)
	})},
	{"lookup-matches", manyDocuments, ofOne(`{"$lookup":{"from":"many","as":"j","pipeline":[{"$limit":@}]}}`, itoa)},
	{"graph-depth", 20_000, ofOne(
		`{"$graphLookup":{"from":"many","startWith":0,"connectFromField":"next","connectToField":"n","as":"g","maxDepth":@}}`, itoa)},
	{"doubled-string", 23, ofOne(doubledString, itoa)},
	{"doubled-document", 24, ofOne(`@`, repeated(`{"$replaceWith":{"a":"$$ROOT","b":"$$ROOT"}}`))},
	{"densified", 499_000, ofOne(`{"$densify":{"field":"n","range":{"step":1,"bounds":[0,@]}}}`, itoa)},
	{"boundaries", 90_000, pipeline(small, `[{"$bucket":{"groupBy":"$n","default":"x","boundaries":[-1,@]}}]`, repeated("#"))},
	{"groups", manyDocuments, pipeline(many, `[{"$limit":@},{"$group":{"_id":"$s","all":{"$push":"$$ROOT"}}}]`, itoa)},
	{"window", manyDocuments, pipeline(many,
		`[{"$limit":@},{"$setWindowFields":{"sortBy":{"n":1},"output":{"m":{"$max":"$n","window":{"documents":[-100,100]}}}}}]`, itoa)},
	{"sorted-large-documents", largeDocuments, pipeline(large, `[{"$limit":@},{"$set":{"c":"$$ROOT"}},{"$sort":{"c.n":-1}},{"$count":"n"}]`, itoa)},
	{"pattern-matches", 2_000_000, ofOne(`{"$project":{"n":{"$size":{"$regexFindAll":{"input":"@","regex":"x"}}}}}`, times("x"))},
	{"text-words", 1024, pipeline(small, `[{"$match":{"$text":{"$search":"@"}}}]`, words)},
	{"search-words", 1024, pipeline(small, `[{"$search":{"text":{"path":"s","query":"@","fuzzy":{}}}}]`, words)},
	{"search-phrase", 1024, pipeline(small, `[{"$search":{"phrase":{"path":"s","query":"@","slop":100}}}]`, words)},
	{"vector-candidates", 10_000, pipeline(small,
		`[{"$vectorSearch":{"index":"vectors","path":"v","queryVector":[1,2,3],"numCandidates":@,"limit":@}}]`, itoa)},

	// Documents
	{"string", 15 * mebibyte, put(plain, `{"s":"@"}`, times("x"))},
	{"escaped-string", 7 * mebibyte, put(plain, `{"s":"@"}`, times(`\u0001`))},
	{"fields", 1_000_000, put(plain, `{@}`, repeated(`"f#":1`))},
	{"empty-arrays", 1_100_000, put(plain, `{"a":[@]}`, repeated(`[]`))},
	{"document-depth", 90, put(plain, `@`, func(n int) string { return nest(n, `{"a":`, `1`, `}`) })},
	{"indexed-elements", 1_000_000, put(multikey, `{"a":[@]}`, repeated("#"))},
	{"indexed-string", 15 * mebibyte, put(multikey, `{"a":"@"}`, times("x"))},
	{"wildcard-fields", 1_000_000, put(wildcard, `{@}`, repeated(`"f#":1`))},
	{"unique-elements", 1_000_000, put(unique, `{"a":[@]}`, repeated("#"))},
	{"polygon-positions", 450_000, put(places, `{"loc":@}`, polygon)},
	{"short-positions", 2_600_000, put(places, `{"loc":{"type":"LineString","coordinates":[@]}}`, repeated("[1,2],[2,1]"))},
	{"indexed-words", 1_500_000, put(texts, `{"s":"@"}`, words)},
	{"checked-elements", 500_000, put(checked, `{"a":[@]}`, repeated(`{"b":#}`))},
	{"documents", 10_000, func(n int) request {
		return request{op: opPut, collection: texts, count: n, body: `{"s":"` + words(20) + `"}`}
	}},

	// Updates
	{"set-fields", 90_000, update(`{"$set":{@}}`, repeated(`"u.f#":1`))},
	{"pushed-elements", 1_000_000, update(`{"$push":{"p":{"$each":[@],"$sort":-1,"$slice":10}}}`, repeated("#"))},
	{"added-elements", 500_000, update(`{"$addToSet":{"p":{"$each":[@]}}}`, repeated("#"))},
	{"pulled-elements", 500_000, update(`{"$pullAll":{"p":[@]}}`, repeated("#"))},
	{"array-position", 1_400_000, update(`{"$set":{"p.@":1}}`, itoa)},
	{"update-stages", 999, update(`[@]`, repeated(`{"$set":{"f#":#}}`))},
	{"updated-documents", manyDocuments - 1, func(n int) request {
		return request{op: opUpdate, collection: many, filter: first(many, n).filter, body: `{"$inc":{"u":1}}`}
	}},

	// Definitions, and other routes and commands
	{"validator", 5000, raw(opMongo, "", `{"collMod":"defined","validator":{"$jsonSchema":{"properties":{@}}}}`, repeated(`"f#":{"pattern":"(a|b){90}#"}`))},
	{"view-stages", 999, raw(opMongo, "", `{"collMod":"view","viewOn":"small","pipeline":[@]}`, repeated(`{"$set":{"f#":1}}`))},
	{"policy", 5000, raw(opHTTP, "PUT test.defined/policy", `{"roles":{"reader":{"read":{"$or":[@]}}}}`, repeated(`{"s":{"$regex":"(a|b){90}#"}}`))},
	{"distinct-values", manyDocuments, raw(opMongo, "", `{"distinct":"many","key":"s","query":{"n":{"$lt":@}}}`, itoa)},
	{"explained-branches", 30_000, raw(opMongo, "",
		`{"explain":{"aggregate":"small","pipeline":[{"$match":{"$or":[@]}}],"cursor":{}}}`, repeated(`{"n":#,"tags":"t#"}`))},
	{"events", 5000, raw(opHTTP, "POST test.events/streams/s", `{"events":[@]}`, repeated(`{"type":"t","data":{"n":#}}`))},
	{"transaction-reads", 10_000, raw(opHTTP, "POST /v1/transactions", `{"operations":[@]}`, repeated(`{"collection":"test.many","get":{"id":"d#"}}`))},
	{"plugin-functions", 99_000, raw(opHTTP, "PUT /v1/plugins/p", pluginTemplate, func(n int) string { return module(n, 1) })},
	{"plugin-instructions", 520_000, raw(opHTTP, "PUT /v1/plugins/p", pluginTemplate, func(n int) string { return module(1, n) })},
	{"scim-attributes", 40_000, raw(opSCIM, "POST /scim/v2/corp/Users", scimUser+`"userName":"u","emails":[@]}`, repeated(`{"value":"#@b"}`))},
	{"scim-filter", 500, func(n int) request {
		terms := strings.ReplaceAll(list(n, `userName eq "#"`), ",", " and ")
		return request{op: opSCIM, route: "GET /scim/v2/corp/Users?filter=" + url.QueryEscape(terms)}
	}},
}

const pluginTemplate = `{"manifest":{"name":"p","version":"1.0.0","abi":1,"procedures":[{"name":"run"}]},"module":"@"}`
