package node

import (
	"fmt"
	"regexp"
	"strings"
	"testing"
	"time"
)

// openStream opens a change stream of shop.c, and gives what asks for its next batch.
func openStream(t *testing.T, ask func(string) string, stages string) func(wait time.Duration) string {
	t.Helper()
	first := ask(`{"aggregate":"c","pipeline":[{"$changeStream":{}},` + stages + `],"cursor":{},"$db":"shop"}`)
	id := regexp.MustCompile(`"id":([1-9]\d*)`).FindStringSubmatch(first)
	if id == nil {
		t.Fatal(first)
	}
	return func(wait time.Duration) string {
		return ask(fmt.Sprintf(`{"getMore":{"$numberLong":"%s"},"collection":"c","maxTimeMS":%d,"$db":"shop"}`, id[1], wait.Milliseconds()))
	}
}

// TestChangeStreamOfFew: a change stream answers in time while it goes through much that its pipeline leaves out.
func TestChangeStreamOfFew(t *testing.T) {
	d := startDev(t, t.TempDir(), 1)
	defer stopDev(t, d)
	ask := mongoClient(t, d.MongoAddrs()[0])
	more := openStream(t, ask, `{"$match":{"operationType":"delete"}}`)
	ask(`{"insert":"c","documents":[` + strings.Repeat(`{},`, 20_000) + `{"_id":1}],"$db":"shop"}`)
	ask(`{"delete":"c","deletes":[{"q":{"_id":1},"limit":1}],"$db":"shop"}`)
	got := more(time.Millisecond)
	if !strings.Contains(got, `"nextBatch":[]`) {
		t.Errorf("within a millisecond it has gone through 20,000 events: %s", got)
	}
	for n := 0; !strings.Contains(got, `"delete"`); n++ {
		if n == 1000 {
			t.Fatalf("it does not get on: %s", got)
		}
		got = more(time.Millisecond)
	}
}

// TestChangeStreamKeys: events name documents by their _id as it was written.
func TestChangeStreamKeys(t *testing.T) {
	d := startDev(t, t.TempDir(), 1)
	defer stopDev(t, d)
	ask := mongoClient(t, d.MongoAddrs()[0])
	more := openStream(t, ask, `{"$match":{"documentKey._id":{"$type":"long"}}}`)
	ask(`{"insert":"c","documents":[{"_id":{"$numberLong":"5"}},{"_id":6}],"$db":"shop"}`)
	ask(`{"delete":"c","deletes":[{"q":{},"limit":0}],"$db":"shop"}`)
	events := ""
	for range 20 {
		if events += more(time.Second); strings.Contains(events, `"delete"`) {
			break
		}
	}
	if strings.Count(events, `"documentKey":{"_id":5}`) != 2 || strings.Contains(events, `"_id":6`) {
		t.Error(events)
	}
}

// TestMongoIndexNames: an index may have a long name, as drivers make one of all its fields.
func TestMongoIndexNames(t *testing.T) {
	d := startDev(t, t.TempDir(), 1)
	defer stopDev(t, d)
	ask, c := mongoClient(t, d.MongoAddrs()[0]), dial(t, d).Collection("shop.c")
	name, same := strings.Repeat("customer.address.", 12)+"city_1", strings.Repeat("customer.address.", 12)+"zip_1"
	create := func(name, field string) string {
		return fmt.Sprintf(`{"createIndexes":"c","indexes":[{"key":{"%s":1},"name":"%s","unique":true}]}`, field, name)
	}
	mongoAnswers(t, ask, []answer{
		{create(name, "city"), `"numIndexesAfter":2`}, {create(same, "zip"), `"numIndexesAfter":3`}, {create(name, "city"), `all indexes already exist`},
		{`{"insert":"c","documents":[{"_id":1,"city":1,"zip":1},{"_id":2,"city":1,"zip":2}]}`, `index: ` + name + ` dup key: { city: 1 }`},
		{fmt.Sprintf(`{"collMod":"c","index":{"name":"%s","hidden":true}}`, name), `"hidden_new":true`},
		{`{"listIndexes":"c"}`, `"name":"` + name + `"`},
	})
	if all, err := c.Indexes(t.Context()); err != nil || len(all) != 2 || !all[0].Hidden || all[1].Hidden {
		t.Errorf("%+v, %v", all, err)
	}
	ask(`{"dropIndexes":"c","index":"` + name + `","$db":"shop"}`)
	if all, err := c.Indexes(t.Context()); err != nil || len(all) != 1 {
		t.Errorf("%+v, %v", all, err)
	}
}

// TestMongoIndexesAgain: createIndexes makes an index that is gone, although its definition has stayed.
func TestMongoIndexesAgain(t *testing.T) {
	d := startDev(t, t.TempDir(), 1)
	defer stopDev(t, d)
	ask, db := mongoClient(t, d.MongoAddrs()[0]), dial(t, d)
	const create = `{"createIndexes":"c","indexes":[{"key":{"n":1},"name":"n_1"}],"$db":"shop"}`
	ask(create)
	if err := db.DropCollection(t.Context(), "shop.c"); err != nil {
		t.Fatal(err)
	}
	ask(`{"insert":"c","documents":[{}],"$db":"shop"}`)
	got := ask(create)
	if all, err := db.Collection("shop.c").Indexes(t.Context()); err != nil || len(all) != 1 {
		t.Errorf("%s: %+v, %v", got, all, err)
	}
}

// TestMongoCountOfAll: a count of a whole collection reads no documents.
func TestMongoCountOfAll(t *testing.T) {
	d := startDev(t, t.TempDir(), 1)
	defer stopDev(t, d)
	mongoAnswers(t, mongoClient(t, d.MongoAddrs()[0]), []answer{
		{`{"insert":"c","documents":[{},{},{}]}`, `{"n":3,`}, {`{"count":"c"}`, `{"n":3,`}, {`{"count":"c","query":{},"skip":1}`, `{"n":2,`}, {`{"count":"none"}`, `{"n":0,`},
	})
	_, metrics := get(t, "http://"+d.Nodes()[0].HTTPAddr()+"/metrics")
	if !strings.Contains(metrics, `idb_requests_total{kind="count",outcome="ok",port="own"} 2`) {
		t.Errorf("%s", regexp.MustCompile(`idb_requests_total.*`).FindAllString(metrics, -1))
	}
}

// TestMongoLargeTransaction: a transaction inserts up to 10,000 documents. If it has many, an _id that is
// taken shows at the commit.
func TestMongoLargeTransaction(t *testing.T) {
	d := startDev(t, t.TempDir(), 1)
	defer stopDev(t, d)
	ask := mongoClient(t, d.MongoAddrs()[0])
	in := func(number int, command, db string) string {
		return operationTime.ReplaceAllString(ask(session(command, db, fmt.Sprintf(`,"txnNumber":{"$numberLong":"%d"},"autocommit":false`, number))), "")
	}
	var many strings.Builder
	for i := range 9000 {
		fmt.Fprintf(&many, `{"_id":%d},`, i)
	}
	insert := `{"insert":"c","documents":[` + strings.TrimSuffix(many.String(), ",") + `],"startTransaction":true}`
	for number, want := range []string{`{"ok":1.0}`, `"code":11000`} {
		if got := in(number, insert, "shop"); !strings.HasPrefix(got, `{"n":9000,`) || strings.Contains(got, "writeErrors") {
			t.Fatalf("%.500s", got)
		}
		if got := in(number, `{"commitTransaction":1}`, "admin"); !strings.Contains(got, want) {
			t.Errorf("got %s, want %s", got, want)
		}
	}
	if got := ask(`{"count":"c","$db":"shop"}`); got != `{"n":9000,"ok":1.0}` {
		t.Error(got)
	}
}

// TestMongoTransactionByIDs: a command that names a document by its _id does not send along all that the
// transaction has written.
func TestMongoTransactionByIDs(t *testing.T) {
	d := startDev(t, t.TempDir(), 1)
	defer stopDev(t, d)
	ask := mongoClient(t, d.MongoAddrs()[0])
	const large = 1 << 20
	text := func(letter string) string { return `"` + strings.Repeat(letter, large) + `"` }
	for i, tc := range []struct{ ask, want string }{
		{`{"insert":"c","documents":[{"_id":1,"s":` + text("x") + `}],"startTransaction":true}`, `{"n":1,`},
		{`{"insert":"c","documents":[{"_id":2,"s":` + text("x") + `}]}`, `{"n":1,`},
		{`{"update":"c","updates":[{"q":{"_id":3},"u":{"$set":{"s":` + text("x") + `}},"upsert":true}]}`, `{"n":1,"upserted":[{"index":0,"_id":3}],`},
		{`{"update":"c","updates":[{"q":{"_id":2},"u":{"$set":{"s":` + text("y") + `}}}]}`, `{"n":1,"nModified":1,`},
		{`{"findAndModify":"c","query":{"_id":3},"update":{"n":3},"new":true}`, `"value":{"_id":3,"n":3}`},
		{`{"update":"c","updates":[{"q":{"_id":3},"u":{"$inc":{"n":1}}}]}`, `{"n":1,"nModified":1,`},
		{`{"delete":"c","deletes":[{"q":{"_id":1},"limit":1}]}`, `{"n":1,`},
		{`{"delete":"c","deletes":[{"q":{"_id":1},"limit":1}]}`, `{"n":0,`},
		{`{"find":"c","filter":{"_id":1}}`, `"firstBatch":[]`},
		{`{"find":"c","filter":{"_id":3}}`, `"firstBatch":[{"_id":3,"n":4}]`},
		{`{"update":"none","updates":[{"q":{"_id":3},"u":{"$inc":{"n":1}}}]}`, `{"n":0,"nModified":0,`},
		{`{"commitTransaction":1}`, `"ok":1.0`},
	} {
		db := "shop"
		if strings.HasPrefix(tc.ask, `{"commit`) {
			db = "admin"
		}
		if got := ask(session(tc.ask, db, `,"txnNumber":{"$numberLong":"1"},"autocommit":false`)); !strings.Contains(got, tc.want) {
			t.Fatalf("command %d: %.500s, want %s", i, got, tc.want)
		}
	}
	_, metrics := get(t, "http://"+d.Nodes()[0].HTTPAddr()+"/metrics")
	if !strings.Contains(metrics, `idb_requests_total{kind="find",outcome="ok",port="own"} 0`) {
		t.Errorf("%s", regexp.MustCompile(`idb_requests_total{kind="find".*`).FindAllString(metrics, -1))
	}
	if got := ask(`{"aggregate":"c","pipeline":[{"$project":{"n":1,"s":{"$substrBytes":["$s",0,1]}}}],"cursor":{},"$db":"shop"}`); !strings.Contains(got, `[{"_id":2,"s":"y"},{"_id":3,"n":4,"s":""}]`) {
		t.Error(got)
	}
}
