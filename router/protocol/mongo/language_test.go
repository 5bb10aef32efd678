package mongo

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm/index"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router/routertest"
)

// The results in this file are those of MongoDB 8.0, unless they are about idb's limits and levels.

func TestDollarNames(t *testing.T) {
	c := routertest.NewFakeCluster(t, 1, 1)
	k := talkTo(t, c, "n1")
	update := func(statement string) string { return `{"update":"c","updates":[` + statement + `]}` }
	k.steps(
		step{`{"insert":"c","documents":[{"_id":1,"$schema":"s","$b":{"c":1}}]}`, `"n":1`},
		step{update(`{"q":{"_id":1},"u":{"$set":{"x":1,"$b.c":2}}}`), `"nModified":1`},
		step{update(`{"q":{"_id":1},"u":[{"$replaceWith":{"$setField":{"field":{"$literal":"$z"},"input":"$$ROOT","value":3}}}]}`), `"nModified":1`},
		step{`{"find":"c"}`, `[{"_id":1,"$schema":"s","$b":{"c":2},"x":1,"$z":3}]`},
		step{`{"distinct":"c","key":"$schema"}`, `"values":["s"]`},
		step{update(`{"q":{"_id":1},"u":{"$set":{"$schema":"t"}}}`), failsWith(52)},
		step{update(`{"q":{"_id":1},"u":{"x":1,"$schema":"t"}}`), failsWith(52)},
		step{update(`{"q":{"_id":2},"u":{"x":1,"$schema":"t"},"upsert":true}`), `"upserted"`},
		step{update(`{"q":{"_id":3},"u":{"$set":{"$schema":"u"}},"upsert":true}`), `"upserted"`},
		step{update(`{"q":{"_id":1},"u":{"$unset":{"$z":1},"$rename":{"$schema":"schema"}}}`), `"nModified":1`},
		step{`{"find":"c"}`, `[{"_id":1,"$b":{"c":2},"x":1,"schema":"s"},{"_id":2,"x":1,"$schema":"t"},{"_id":3,"$schema":"u"}]`},

		step{`{"insert":"c","documents":[{"$set":{"a":1}}]}`, failsWith(2)},
		step{`{"insert":"c","documents":[{"$_version":1}]}`, failsWith(2)},
		step{update(`{"q":{"_id":4},"u":{"$set":{"$inc":1}},"upsert":true}`), failsWith(52)},
	)
	for body, want := range map[string]api.Code{`{"$schema":1}`: api.CodeOK, `{"$set":{"a":1}}`: api.CodeBadDocument} {
		result := c.One("n1", "d.c", api.WriteItem{Op: api.OpPut, ID: "native", Body: routertest.Value(t, body)})
		if (result.Error == nil) != (want == api.CodeOK) || result.Error != nil && result.Error.Code != want {
			t.Errorf("a put of %s: %v", body, result.Error)
		}
	}
}

func numbers(from, to int) string {
	var b strings.Builder
	for i := from; i < to; i++ {
		fmt.Fprint(&b, ",", i)
	}
	return "[" + b.String()[1:] + "]"
}

func uniqueMembers(t *testing.T, c *routertest.FakeCluster) *talker {
	k := talkTo(t, c, "n1")
	k.steps(step{`{"insert":"c","documents":[{"_id":1,"members":` + numbers(0, index.MaxKeys) + `}]}`, `"n":1`})
	c.CreateUnique(t, "d.c", routertest.By("members"))
	return k
}

func TestLargeArrayUnderUniqueIndex(t *testing.T) {
	k := uniqueMembers(t, routertest.NewFakeCluster(t, 1, 2))
	longID := `"` + strings.Repeat("x", 1000) + `"`
	k.steps(
		step{`{"update":"c","updates":[{"q":{"_id":1},"u":{"$push":{"members":{"$each":` + numbers(1000, 3000) + `}}}}]}`, `"nModified":1`},
		step{`{"insert":"c","documents":[{"_id":2,"members":[-1,2999]}]}`, failsWith(11000)},
		step{`{"count":"c","query":{"members":2500}}`, `"n":1`},
		step{`{"delete":"c","deletes":[{"q":{"_id":1},"limit":1}]}`, `"n":1`},
		step{`{"insert":"c","documents":[{"_id":2,"members":[-1,2999]}]}`, `"n":1`},
		step{`{"insert":"c","documents":[{"_id":` + longID + `,"members":` + numbers(3000, 20_000) + `}]}`, `values in its unique indexes`},
	)
}

// Each transaction has a bounded number of values, so a command is split.
func TestManyLargeArraysUnderUniqueIndex(t *testing.T) {
	if testing.Short() {
		t.Skip("writes 200,000 index entries")
	}
	k := uniqueMembers(t, routertest.NewFakeCluster(t, 1, 1))
	_ = k.conn.SetDeadline(time.Now().Add(10 * patience))
	var documents []string
	for i := range 11 {
		documents = append(documents, `{"members":`+numbers((i+1)*10_000, (i+2)*10_000)+`}`)
	}
	k.steps(
		step{`{"insert":"c","documents":[` + strings.Join(documents, ",") + `]}`, `"n":11,`},
		step{`{"delete":"c","deletes":[{"q":{},"limit":0}]}`, `"n":12,`},
	)
}

// Nodes of the released version would not understand these.
func TestWhatNeedsLevel5(t *testing.T) {
	const upperFirst = `"collation":{"locale":"en","caseFirst":"upper"}`
	k := uniqueMembers(t, routertest.NewClusterAtLevel(t, 1, 1, placement.Level4))
	k.steps(
		step{`{"update":"c","updates":[{"q":{"_id":1},"u":{"$push":{"members":-1}}}]}`, `more than 1000 values`},
		step{`{"insert":"c","documents":[{"_id":2,"$schema":1}]}`, `"n":0`},
		step{`{"update":"c","updates":[{"q":{"_id":1},"u":[{"$replaceWith":{"$literal":{"$schema":1}}}]}]}`, `"writeErrors"`},
		step{`{"create":"other",` + upperFirst + `}`, `level`},
		step{`{"create":"view","viewOn":"c",` + upperFirst + `}`, `level`},
		step{`{"createIndexes":"c","indexes":[{"key":{"s":1},"name":"s","unique":true,` + upperFirst + `}]}`, `level`},
	)
}

func TestSampleRate(t *testing.T) {
	k := talkTo(t, routertest.NewFakeCluster(t, 1, 2), "n1")
	var documents []string
	for i := range 1000 {
		documents = append(documents, fmt.Sprintf(`{"_id":%d,"n":%d}`, i, -i))
	}
	k.steps(
		step{`{"insert":"c","documents":[` + strings.Join(documents, ",") + `]}`, `"n":1000`},
		step{`{"count":"c","query":{"$sampleRate":1}}`, `"n":1000`},
		step{`{"count":"c","query":{"$sampleRate":0}}`, `"n":0`},
		step{`{"count":"c","query":{"$sampleRate":1.5}}`, failsWith(2)},
		step{`{"count":"c","query":{"$sampleRate":"1"}}`, failsWith(2)},
		step{`{"count":"c","query":{"a":{"$elemMatch":{"$sampleRate":1}}}}`, failsWith(2)},
	)
	for command, want := range map[string][2]int{ // the bounds are more than six standard deviations away
		`"find":"c","filter":{"$sampleRate":0.5},"batchSize":1000`:                                                  {400, 600},
		`"aggregate":"c","pipeline":[{"$match":{"$sampleRate":0.5}},{"$sort":{"n":1}}],"cursor":{"batchSize":1000}`: {400, 600},
		`"find":"c","filter":{"$sampleRate":0.5},"sort":{"n":1},"skip":20,"limit":50`:                               {50, 50},
	} {
		if n := len(strings.Fields(k.ids(command))); n < want[0] || n > want[1] {
			t.Errorf("%s: %d documents", command, n)
		}
	}
}

func TestPipelineResults(t *testing.T) {
	k := talkTo(t, routertest.NewFakeCluster(t, 1, 1), "n1")
	over := func(documents, stages string) string {
		return `{"aggregate":1,"cursor":{},"pipeline":[{"$documents":` + documents + `},` + stages + `]}`
	}
	window := func(documents, function, bounds string) string {
		output := `{"r":{` + function + `,"window":{"documents":` + bounds + `}}}`
		return over(documents, `{"$setWindowFields":{"sortBy":{"i":1},"output":`+output+`}},{"$group":{"_id":0,"r":{"$push":"$r"}}}`)
	}
	caseless := func(stage string) string {
		return strings.TrimSuffix(over(`[{"s":"a"},{"s":"B"},{"s":"A"}]`, stage), "}") + `,"collation":{"locale":"en","strength":1}}`
	}
	const (
		inf        = `{"$numberDouble":"Infinity"}`
		covariance = `"$covariancePop":["$i","$v"]`
		growing    = `["unbounded","current"]`
	)
	megabytes := func(n int) string {
		return fmt.Sprintf(`{"$facet":{"a":[{"$set":{"i":{"$range":[0,%d]}}},{"$unwind":"$i"},{"$set":{"s":"%s"}}]}}`, n, strings.Repeat("x", 1<<20))
	}
	k.steps(
		step{over(`[{}]`, megabytes(20)+`,{"$project":{"n":{"$size":"$a"}}}`), `[{"n":20}]`},
		step{over(`[{}]`, megabytes(20)), failsWith(10334)},

		step{window(`[{"i":1,"v":2},{"i":2,"v":4},{"i":3,"v":{"$numberDecimal":"6"}}]`, covariance, growing), `[0.0,0.5,{"$numberDecimal":"1.333333333333333333333333333333333"}]`},
		step{window(`[{"i":1,"v":`+inf+`},{"i":2,"v":4},{"i":3,"v":6}]`, covariance, growing), `[null,0.0,` + inf + `]`},
		step{window(`[{"i":1,"v":`+inf+`},{"i":2,"v":4},{"i":3,"v":6}]`, covariance, `[-1,0]`), `[null,0.0,0.5]`},
		step{window(`[{"i":1,"v":2},{"i":2,"v":4},{"i":3,"v":`+inf+`}]`, `"$stdDevPop":"$v"`, `[-1,0]`), `[0,1.0,null]`},
		step{window(`[{"i":1,"v":2}]`, `"$push":["$i","$v"]`, growing), `[[[1,2]]]`},

		step{
			over(`[{"k":2}]`, `{"$lookup":{"localField":"k","foreignField":"n","as":"l","pipeline":[{"$documents":[{"n":1},{"n":2}]}]}}`),
			`[{"k":2,"l":[{"n":2}]}]`,
		},
		step{over(`[{"k":1.0},{"k":1}]`, `{"$group":{"_id":"$k","l":{"$push":1}}}`), `"_id":1.0,`},
		step{
			over(`[{"level":2,"a":{"needs":1,"b":{"needs":3}}}]`, `{"$redact":{"$cond":[{"$gt":["$needs","$$ROOT.level"]},"$$PRUNE","$$DESCEND"]}}`),
			`[{"level":2,"a":{"needs":1}}]`,
		},
		step{`{"aggregate":1,"cursor":{},"let":{"a":1,"b":{"$add":["$$a",1]},"c":"$$REMOVE"},"pipeline":[{"$documents":[{"b":"$$b","c":"$$c"}]}]}`, `[{"b":2}]`},

		step{caseless(`{"$bucketAuto":{"groupBy":"$s","buckets":3}}`), `[{"_id":{"min":"a","max":"B"},"count":2},{"_id":{"min":"B","max":"B"},"count":1}]`},
		step{caseless(`{"$bucket":{"groupBy":"$s","boundaries":["a","B","c"]}}`), `[{"_id":"a","count":2},{"_id":"B","count":1}]`},

		step{`{"insert":"c","documents":[{"_id":1,"a":5}]}`, `"n":1`},
		step{`{"aggregate":"c","cursor":{},"pipeline":[{"$merge":{"into":"c","let":{"new":"$$ROOT"},"whenMatched":[{"$set":{"b":"$$new.a"}}]}}]}`, succeeds},
		step{`{"find":"c"}`, `[{"_id":1,"a":5,"b":5}]`},
	)
}
