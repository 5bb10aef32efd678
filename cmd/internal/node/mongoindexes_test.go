package node

import (
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"testing"
)

// TestMongoUniqueForms has the results of MongoDB 8.3: it accepts all documents of a case but the last.
func TestMongoUniqueForms(t *testing.T) {
	t.Parallel()
	d := startDev(t, t.TempDir(), 1)
	defer stopDev(t, d)
	ask := mongoClient(t, d.MongoAddrs()[0])
	where := func(filter string) string { return `"key":{"e":1},"partialFilterExpression":` + filter }
	for i, c := range []struct {
		index string
		docs  []string
	}{
		{where(`{"e":{"$type":"string"}}`), []string{`{"e":null}`, `{"e":null}`, `{"e":"a"}`, `{"e":"a"}`}},
		{where(`{"e":{"$type":["int",4]}}`), []string{`{"e":1.0}`, `{"e":1.0}`, `{"e":1}`, `{"e":[1.0]}`}},
		{where(`{"s":{"$in":[1,2]}}`), []string{`{"e":1,"s":1}`, `{"e":1,"s":3}`, `{"e":1,"s":2}`}},
		{where(`{"$or":[{"s":1},{"$and":[{"t":1},{"u":{"$gt":1}}]}]}`), []string{`{"e":1,"s":1}`, `{"e":1,"t":1}`, `{"e":1,"t":1,"u":2}`}},
		{where(`{"e":{"$exists":1}}`), []string{`{}`, `{}`, `{"e":1}`, `{"e":1}`}},
		{where(`{"s":{"$exists":true}}`), []string{`{"e":1}`, `{"e":1,"s":null}`, `{"e":1,"s":[]}`}},
		{where(`{"s":null}`), []string{`{"e":1,"s":[]}`, `{"e":1}`, `{"e":1,"s":null}`}},
		{where(`{"s":[1,2]}`), []string{`{"e":1,"s":1}`, `{"e":1,"s":[1,2]}`, `{"e":1,"s":[[1,2]]}`}},
		{where(`{"_id":{"$gt":5}}`), []string{`{"_id":1,"e":1}`, `{"_id":6,"e":1}`, `{"_id":7,"e":1}`}},
		{where(`{"$or":[{"_version":1}]}`), []string{`{"e":1}`, `{"e":1,"_version":1}`, `{"e":1,"_version":1}`}},
		{where(`{"s":{"$in":[` + list(`"value-%d"`, 1, 300) + `]}}`), []string{`{"e":1}`, `{"e":1,"s":"value-1"}`, `{"e":1,"s":"value-299"}`}},
		{`"key":{"-e":1}`, []string{`{"-e":1}`, `{"-e":2}`, `{"-e":1}`}},
		{`"key":{"e:hashed":-1}`, []string{`{"e:hashed":1}`, `{"e:hashed":2}`, `{"e:hashed":1}`}},
		{`"key":{"_updatedAt":1}`, []string{`{"_updatedAt":1}`, `{"_updatedAt":2}`, `{"_updatedAt":1}`}},
		{`"key":{"e.$id":1}`, []string{`{"e":{"$ref":"c","$id":1}}`, `{"e":{"$ref":"c","$id":2}}`, `{"e":{"$ref":"c","$id":1}}`}},
		{`"key":{"_id.a":1,"e":1}`, []string{`{"_id":{"a":1,"b":1}}`, `{"_id":{"a":2,"b":1}}`, `{"_id":{"a":1,"b":2}}`}},
		{`"key":{"l.a":1,"l.b":1}`, []string{`{"l":[{"a":1,"b":1},{"a":2,"b":2}]}`, `{"l":[{"a":1,"b":2}]}`, `{"l":[{"a":2,"b":2}]}`}},
		{`"key":{"l.a":1,"l.b":1}`, []string{`{"l":[` + list(`{"a":%[1]d,"b":%[1]d}`, 1, 40) + `]}`, `{"l":[{"a":5,"b":5}]}`}},
		{`"key":{"l.a":1},"sparse":true`, []string{`{"l":[{"a":1},{}]}`, `{"l":[{"a":2},{}]}`, `{"l":[{"a":2}]}`}},
		{`"key":{"l.0.a":1}`, []string{`{"l":[{"a":1},{"a":2}]}`, `{"l":[{"a":2}]}`, `{"l":[{"a":1}]}`}},
		{`"key":{` + list(`"f%d":1`, 1, 32) + `}`, []string{`{"f32":1}`, `{"f32":2}`, `{"f32":1}`}},
	} {
		name := []string{"in/out", "$x"}[i%2]
		all := []answer{{fmt.Sprintf(`{"createIndexes":"c%d","indexes":[{%s,"name":%q,"unique":true}]}`, i, c.index, name), `"ok":1.0`}}
		for j, document := range c.docs {
			want := `{"n":1,`
			if j == len(c.docs)-1 {
				want = "index: " + name + " dup key"
			}
			all = append(all, answer{fmt.Sprintf(`{"insert":"c%d","documents":[%s]}`, i, document), want})
		}
		mongoAnswers(t, ask, append(all,
			answer{fmt.Sprintf(`{"dropIndexes":"c%d","index":%q}`, i, name), `"nIndexesWas":2`},
			answer{fmt.Sprintf(`{"insert":"c%d","documents":[%s]}`, i, c.docs[len(c.docs)-1]), `{"n":1,`}))
	}
	mongoAnswers(t, ask, []answer{
		{`{"createIndexes":"pairs","indexes":[{"key":{"l.a":1,"l.b":-1},"name":"x","unique":true}]}`, `"ok":1.0`},
		{`{"insert":"pairs","documents":[{"l":[{"a":1,"b":2},{"a":3,"b":4}]},{"l":[{"a":1,"b":4},{"a":3,"b":4}]}]}`, `"keyValue":{"l.a":3,"l.b":4}`},
	})
}

// TestMongoIndexesRejected: an index whose option cannot be honored is not created.
func TestMongoIndexesRejected(t *testing.T) {
	t.Parallel()
	d := startDev(t, t.TempDir(), 1)
	defer stopDev(t, d)
	var all []answer
	for _, index := range []string{
		`"key":{"e":1,"at":"2d"}`, `"key":{"e":"2d","at":"2dsphere"}`,
		`"key":{"at":"2dsphere"},"expireAfterSeconds":1`, `"key":{"_id":"hashed"},"expireAfterSeconds":1`,
		`"key":{"e":1},"prepareUnique":true,"unique":true`, `"key":{"e":1},"clustered":true`, `"key":{"_id":1},"collation":{"locale":"en","strength":2}`,
		`"key":{"e":1},"partialFilterExpression":{"s":{"$in":[{"$regularExpression":{"pattern":"a","options":""}}]}}`,
		`"key":{"` + strings.Repeat("e", 2000) + `":1}`,
	} {
		all = append(all, answer{`{"createIndexes":"c","indexes":[{` + index + `,"name":"x"}]}`, `{"ok":0.0,`})
	}
	mongoAnswers(t, mongoClient(t, d.MongoAddrs()[0]), append(all,
		answer{`{"createIndexes":"c","indexes":[{"key":{"e":"text"},"name":"t"},{"key":{"at":"2dsphere"},"name":"g"},{"key":{"_id":"hashed"},"name":"h"}]}`, `"numIndexesBefore":1,"numIndexesAfter":4`}))
}

// TestMongoIndexUse: a query reads few documents if an index was accepted for it.
func TestMongoIndexUse(t *testing.T) {
	t.Parallel()
	d := startDev(t, t.TempDir(), 1)
	defer stopDev(t, d)
	ask := mongoClient(t, d.MongoAddrs()[0])
	var docs []string
	for i := range 1000 {
		docs = append(docs, fmt.Sprintf(`{"_id":%d,"org":%d,"k":"k%[1]d","s":"a","_updatedAt":%[1]d,"e":[{"x":%[2]d,"y":%[1]d},{"x":-1,"y":-1}],"m":{"z":%[1]d}}`, i, i%2))
	}
	mongoAnswers(t, ask, []answer{{`{"insert":"c","documents":[` + strings.Join(docs, ",") + `]}`, `"n":1000`}})
	examined := regexp.MustCompile(`"nReturned":([1-9]\d*),.*?"totalDocsExamined":(\d+)`)
	for _, c := range []struct{ index, query string }{
		{`"key":{"org":1,"_id":-1}`, `"filter":{"org":1},"sort":{"_id":-1}`},
		{`"key":{"org":1,"_id":-1}`, `"filter":{"org":1,"_id":{"$lt":500}},"sort":{"_id":-1}`},
		{`"key":{"k":-1,"_id":-1}`, `"sort":{"k":1,"_id":1}`},
		{`"key":{"_id":1,"k":1},"unique":true`, `"sort":{"_id":1}`},
		{`"key":{"k":1},"partialFilterExpression":{"s":{"$in":["a","b"]}}`, `"filter":{"k":"k999","s":"a"}`},
		{`"key":{"k":1},"partialFilterExpression":{"$or":[{"s":"a"},{"s":"b"}]}`, `"filter":{"k":"k999","s":{"$in":["a","b"]}}`},
		{`"key":{"k":1},"partialFilterExpression":{"k":{"$type":"string"}}`, `"filter":{"k":"k999"}`},
		{`"key":{"k":1},"partialFilterExpression":{"s":{"$type":"string"}}`, `"filter":{"k":"k999","s":{"$type":2}}`},
		{`"key":{"k":1},"partialFilterExpression":{"s":{"$exists":true}}`, `"filter":{"k":"k999","s":{"$exists":true}}`},
		{`"key":{"e.y":1}`, `"filter":{"e":{"$elemMatch":{"y":999}}}`},
		{`"key":{"e.x":1,"e.y":1}`, `"filter":{"e":{"$elemMatch":{"x":1,"y":999}}}`},
		{`"key":{"_updatedAt":-1}`, `"sort":{"_updatedAt":-1}`},
		{`"key":{"org":1,"m.$**":1}`, `"filter":{"org":1,"m.z":999}`},
	} {
		mongoAnswers(t, ask, []answer{{`{"createIndexes":"c","indexes":[{` + c.index + `,"name":"x"}]}`, `"ok":1.0`}})
		got := ask(`{"explain":{"find":"c",` + c.query + `,"limit":5},"verbosity":"executionStats","$db":"shop"}`)
		if m := examined.FindStringSubmatch(got); m == nil {
			t.Errorf("%s with %s: %s", c.query, c.index, got)
		} else if n, _ := strconv.Atoi(m[2]); n > 100 {
			t.Errorf("%s with %s read %d documents", c.query, c.index, n)
		}
		mongoAnswers(t, ask, []answer{{`{"dropIndexes":"c","index":"*"}`, `"ok":1.0`}})
	}
}
