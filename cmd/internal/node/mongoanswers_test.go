package node

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
)

// TestMongoViews: stages read views as they read collections, and nothing takes a view's name.
func TestMongoViews(t *testing.T) {
	t.Parallel()
	d := startDev(t, t.TempDir(), 1)
	defer stopDev(t, d)
	const onView = `"code":166`
	mongoAnswers(t, mongoClient(t, d.MongoAddrs()[0]), []answer{
		{`{"insert":"c","documents":[{"_id":1,"a":1},{"_id":2,"a":2},{"_id":3,"a":3}]}`, `{"n":3,`},
		{`{"create":"v","viewOn":"c","pipeline":[{"$match":{"a":{"$gt":1}}},{"$set":{"m":{"$add":["$a",1]}}}]}`, `"ok":1.0`},
		{`{"create":"w","viewOn":"v","pipeline":[{"$project":{"m":1}}]}`, `"ok":1.0`},
		{`{"aggregate":"c","pipeline":[{"$lookup":{"from":"w","localField":"a","foreignField":"m","as":"x"}}],"cursor":{}}`,
			`"firstBatch":[{"_id":1,"a":1,"x":[]},{"_id":2,"a":2,"x":[]},{"_id":3,"a":3,"x":[{"_id":2,"m":3}]}]`},
		{`{"aggregate":"c","pipeline":[{"$match":{"_id":1}},{"$lookup":{"from":"w","let":{"n":"$a"},"pipeline":[{"$match":{"$expr":{"$gt":["$m","$$n"]}}},{"$sort":{"m":-1}},{"$limit":1}],"as":"x"}}],"cursor":{}}`,
			`"firstBatch":[{"_id":1,"a":1,"x":[{"_id":3,"m":4}]}]`},
		{`{"aggregate":"v","pipeline":[{"$project":{"m":1}},{"$unionWith":{"coll":"w","pipeline":[{"$count":"n"}]}}],"cursor":{"batchSize":2}}`, `"firstBatch":[{"_id":2,"m":3},{"_id":3,"m":4}]`},
		{`{"aggregate":"c","pipeline":[{"$limit":1},{"$unionWith":{"coll":"w","pipeline":[{"$group":{"_id":null,"s":{"$sum":"$m"}}}]}}],"cursor":{}}`, `"firstBatch":[{"_id":1,"a":1},{"_id":null,"s":7}]`},
		{`{"aggregate":"c","pipeline":[{"$match":{"_id":1}},{"$graphLookup":{"from":"v","startWith":2,"connectFromField":"m","connectToField":"a","as":"x"}},{"$project":{"n":{"$size":"$x"}}}],"cursor":{}}`, `"firstBatch":[{"_id":1,"n":2}]`},
		{`{"create":"u","viewOn":"c","pipeline":[{"$unionWith":"w"},{"$count":"n"}]}`, `"ok":1.0`},
		{`{"find":"u"}`, `"firstBatch":[{"n":5}]`},
		{`{"explain":{"find":"w","filter":{"m":3}},"verbosity":"executionStats"}`, `"totalDocsExamined":3`},
		{`{"explain":{"count":"v"},"verbosity":"executionStats"}`, `"totalDocsExamined":3`},
		{`{"explain":{"delete":"v","deletes":[{"q":{},"limit":0}]}}`, onView},
		{`{"create":"x","viewOn":"c","pipeline":[],"collation":{"locale":"en","strength":2}}`, `"ok":1.0`},
		{`{"aggregate":"c","pipeline":[{"$unionWith":"x"}],"cursor":{}}`, `"code":167`},
		{`{"aggregate":"c","pipeline":[{"$unionWith":"x"},{"$count":"n"}],"collation":{"locale":"en","strength":2},"cursor":{}}`, `"firstBatch":[{"n":6}]`},
		{`{"count":"x","query":{"$expr":{"$eq":["a","A"]}},"collation":{}}`, `"n":3`},
		// MongoDB rejects another collation than the view's, but programs for release 0.2.0 can depend on it.
		{`{"count":"x","query":{"$expr":{"$eq":["a","A"]}},"collation":{"locale":"simple"}}`, `"n":0`},
		{`{"count":"v","query":{"$expr":{"$eq":["a","A"]}},"collation":{"locale":"en","strength":2}}`, `"n":2`},

		{`{"create":"one","viewOn":"c","pipeline":[{"$unionWith":"other"}]}`, `"ok":1.0`},
		{`{"create":"other","viewOn":"c","pipeline":[{"$unionWith":"one"}]}`, `"ok":1.0`},
		{`{"find":"one"}`, `"code":165`},

		{`{"aggregate":"c","pipeline":[{"$out":"v"}],"cursor":{}}`, onView},
		{`{"aggregate":"c","pipeline":[{"$merge":"v"}],"cursor":{}}`, onView},
		{`{"createIndexes":"v","indexes":[{"key":{"a":1},"name":"a_1"}]}`, onView},
		{`{"listIndexes":"v"}`, onView},
		{`{"dropIndexes":"v","index":"*"}`, onView},
		{`{"count":"v"}`, `{"n":2,`},
	})
}

// answer is a command, and a part of what it is answered.
type answer struct{ ask, want string }

// mongoAnswers asks for a database of its own.
func mongoAnswers(t *testing.T, ask func(string) string, all []answer) {
	t.Helper()
	for _, a := range all {
		command := a.ask
		if !strings.Contains(command, "$db") {
			command = strings.TrimSuffix(command, "}") + `,"$db":"shop"}`
		}
		if got := ask(command); !strings.Contains(got, a.want) {
			t.Errorf("%s\n got  %s\n want %s", a.ask, got, a.want)
		}
	}
}

// TestMongoSortByID: a write by _id does not compute its sort key, which two arrays would make invalid.
func TestMongoSortByID(t *testing.T) {
	t.Parallel()
	d := startDev(t, t.TempDir(), 1)
	defer stopDev(t, d)
	mongoAnswers(t, mongoClient(t, d.MongoAddrs()[0]), []answer{
		{`{"insert":"c","documents":[{"_id":1,"a":[1],"b":[2]}]}`, `{"n":1,`},
		{`{"findAndModify":"c","query":{"_id":1},"sort":{"a":1,"b":1},"update":{"$set":{"z":1}},"fields":{"a":1}}`, `"value":{"_id":1,"a":[1]}`},
	})
}

// TestMongoTaken: whatever finds that an _id is taken tells which one, in the fields that programs read.
func TestMongoTaken(t *testing.T) {
	t.Parallel()
	d := startDev(t, t.TempDir(), 1)
	defer stopDev(t, d)
	const taken = `"keyPattern":{"_id":1},"keyValue":{"_id":1}`
	mongoAnswers(t, mongoClient(t, d.MongoAddrs()[0]), []answer{
		{`{"insert":"c","documents":[{"_id":1,"v":1}]}`, `{"n":1,`},
		{`{"insert":"c","documents":[{"_id":1}]}`, taken},
		{`{"update":"c","updates":[{"q":{"_id":1,"v":2},"u":{"$set":{"z":1}},"upsert":true}]}`, taken},
		{`{"findAndModify":"c","query":{"_id":1,"v":2},"update":{"$set":{"z":1}},"upsert":true}`, taken},
		{`{"bulkWrite":1,"ops":[{"insert":0,"document":{"_id":1}}],"nsInfo":[{"ns":"shop.c"}],"$db":"admin"}`, taken},
		{`{"createIndexes":"c","indexes":[{"key":{"v":1},"name":"v","unique":true}]}`, `"ok":1.0`},
		{`{"insert":"c","documents":[{"_id":2,"v":2}],"lsid":{"id":1},"txnNumber":{"$numberLong":"1"},"autocommit":false,"startTransaction":true}`, `{"n":1,`},
		{`{"insert":"c","documents":[{"_id":3,"v":2}]}`, `{"n":1,`}, // only the commit can find this duplicate
		{`{"commitTransaction":1,"lsid":{"id":1},"txnNumber":{"$numberLong":"1"},"autocommit":false,"$db":"admin"}`,
			`"errmsg":"E11000 duplicate key error collection: shop.c index: v dup key: { v: 2 }","code":11000,"codeName":"DuplicateKey","keyPattern":{"v":1},"keyValue":{"v":2}`},
	})
}

// TestMongoRefusals: what is no statement is found before the first one runs, and names mean one thing.
func TestMongoRefusals(t *testing.T) {
	t.Parallel()
	d := startDev(t, t.TempDir(), 1)
	defer stopDev(t, d)
	mongoAnswers(t, mongoClient(t, d.MongoAddrs()[0]), []answer{
		{`{"insert":"c","documents":[{"_id":1}]}`, `{"n":1,`},
		{`{"delete":"c","deletes":[{"q":{},"limit":1},{"q":{},"limit":2}]}`, `{"ok":0.0,"errmsg":"The limit field`},
		{`{"update":"c","updates":[{"q":{},"u":{"$set":{"a":1}}},{"q":{},"u":5}]}`, `{"ok":0.0,"errmsg":"Update argument`},
		{`{"find":"c"}`, `[{"_id":1}]`},
		{`{"find":"c","sort":{"$natural":-1,"a":1}}`, `$natural must be the only field of a sort`},
		{`{"createIndexes":"c","indexes":[{"key":{"a":1},"name":"*"}]}`, `"code":2,`},
		{`{"create":"v","viewOn":"c","pipeline":[{"$match":{"a":1,"b":2}}]}`, `{"ok":1.0`},
		{`{"create":"v","viewOn":"c","pipeline":[{"$match":{"a":1,"b":2}}]}`, `{"ok":1.0`},
		{`{"create":"v","viewOn":"c","pipeline":[{"$match":{"a":1,"b":3}}]}`, `"code":48,`},
		{`{"create":"v","viewOn":"c"}`, `"code":48,`},
	})
}

// TestMongoHints: a hint of a sparse or partial index leaves out what the index lacks, also of what is
// changed or deleted.
func TestMongoHints(t *testing.T) {
	t.Parallel()
	d := startDev(t, t.TempDir(), 1)
	defer stopDev(t, d)
	mongoAnswers(t, mongoClient(t, d.MongoAddrs()[0]), []answer{
		{`{"insert":"c","documents":[{"_id":1,"a":1},{"_id":2},{"_id":3,"a":9}]}`, `{"n":3,`},
		{`{"createIndexes":"c","indexes":[{"key":{"a":1},"name":"a","sparse":true},{"key":{"p":1},"name":"p","partialFilterExpression":{"a":9}}]}`, `"ok":1.0`},
		{`{"aggregate":"c","pipeline":[{"$project":{"a":1}}],"hint":"a","cursor":{}}`, `[{"_id":1,"a":1},{"_id":3,"a":9}]`},
		{`{"aggregate":"c","pipeline":[{"$match":{"_id":{"$lt":3}}},{"$count":"n"}],"hint":"a","cursor":{}}`, `[{"n":1}]`},
		{`{"aggregate":"c","pipeline":[{"$match":{"_id":{"$lt":3}}},{"$count":"n"}],"hint":"_id_","cursor":{}}`, `[{"n":2}]`},
		{`{"update":"c","updates":[{"q":{"$and":[{"_id":{"$gt":0}}]},"u":{"$set":{"z":1}},"multi":true,"hint":"a"}]}`, `{"n":2,`},
		{`{"findAndModify":"c","query":{"_id":2},"update":{"$set":{"z":1}},"hint":{"a":1}}`, `"updatedExisting":false`},
		{`{"update":"c","updates":[{"q":{"_id":4},"u":{"$set":{"z":1}},"upsert":true,"hint":"p"}]}`, `"upserted":[{"index":0,"_id":4}]`},
		{`{"find":"c","filter":{"_id":4}}`, `[{"_id":4,"z":1}]`},
		{`{"delete":"c","deletes":[{"q":{},"limit":0,"hint":"p"}]}`, `{"n":1,`},
		{`{"delete":"c","deletes":[{"q":{},"limit":0,"hint":"a"}]}`, `{"n":1,`},
		{`{"delete":"c","deletes":[{"q":{},"limit":0,"hint":"none"}]}`, `"code":2,`},
		{`{"count":"c"}`, `{"n":2,`},
	})
}

// TestMongoCursors: a cursor ends with its limit, and belongs to its session and transaction.
func TestMongoCursors(t *testing.T) {
	t.Parallel()
	d := startDev(t, t.TempDir(), 1)
	defer stopDev(t, d)
	ask := mongoClient(t, d.MongoAddrs()[0])
	const own, other, txn = `,"lsid":{"id":1}`, `,"lsid":{"id":2}`, `,"lsid":{"id":1},"txnNumber":{"$numberLong":"1"},"autocommit":false`
	open := func(more string) func(more string) string {
		t.Helper()
		var a struct{ Cursor struct{ ID json.Number } }
		if err := json.Unmarshal([]byte(ask(`{"find":"c","batchSize":1`+more+`,"$db":"shop"}`)), &a); err != nil || a.Cursor.ID == "0" {
			t.Fatalf("no cursor: %v", err)
		}
		return func(more string) string {
			return ask(fmt.Sprintf(`{"getMore":{"$numberLong":%q},"collection":"c","batchSize":1%s,"$db":"shop"}`, a.Cursor.ID, more))
		}
	}
	mongoAnswers(t, ask, []answer{
		{`{"insert":"c","documents":[{"_id":1},{"_id":2},{"_id":3},{"_id":4}]}`, `{"n":4,`},
		{`{"find":"c","limit":2,"batchSize":2}`, `[{"_id":1},{"_id":2}],"id":0,`},
	})
	if got := open(`,"limit":2`)(""); !strings.Contains(got, `[{"_id":2}],"id":0,`) {
		t.Errorf("the rest of a limit: %s", got)
	}
	const snapshot = `,"readConcern":{"level":"snapshot"}`
	if got := open(snapshot)(snapshot); !strings.Contains(got, `[{"_id":2}]`) {
		t.Errorf("the next batch of a snapshot: %s", got)
	}
	for _, tc := range []struct{ opened, asks, want string }{
		{"", own, `"code":50736`},
		{own, "", `"code":50737`},
		{own, other, `"code":50738`},
		{own, own, `[{"_id":2}]`},
		{txn + `,"startTransaction":true`, own, `"code":50740`},
		{own, txn, `"code":50739`},
	} {
		more := open(tc.opened)
		if got := more(tc.asks); !strings.Contains(got, tc.want) {
			t.Errorf("opened with %q, asked with %q: %s, want %s", tc.opened, tc.asks, got, tc.want)
		} else if got := more(tc.opened); tc.opened == own && !strings.Contains(got, `{"_id":`) {
			t.Errorf("the cursor has ended: %s", got)
		}
	}
}
