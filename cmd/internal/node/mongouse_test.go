package node

import (
	"flag"
	"fmt"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm/testutil"
	"github.com/impossibledb/idb/router/routertest"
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
	t.Parallel()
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
	routertest.Until(t, "the delete event", func() bool { return strings.Contains(more(time.Millisecond), `"delete"`) })
}

// TestChangeStreamKeys: events name documents by their _id as it was written.
func TestChangeStreamKeys(t *testing.T) {
	t.Parallel()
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
	t.Parallel()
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
	t.Parallel()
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
	t.Parallel()
	d := startDev(t, t.TempDir(), 1)
	defer stopDev(t, d)
	mongoAnswers(t, mongoClient(t, d.MongoAddrs()[0]), []answer{
		{`{"insert":"c","documents":[{},{},{}]}`, `{"n":3,`}, {`{"count":"c"}`, `{"n":3,`}, {`{"count":"c","query":{},"skip":1}`, `{"n":2,`}, {`{"count":"none"}`, `{"n":0,`},
	})
	_, metrics := get(t, "http://"+d.Nodes()[0].HTTPAddr()+"/metrics")
	if queries := regexp.MustCompile(`idb_queries_total\{.*\} [1-9].*`).FindAllString(metrics, -1); len(queries) > 0 || !strings.Contains(metrics, `idb_query_documents_total{what="looked_at"} 0`) {
		t.Errorf("the counts ran queries: %s", queries)
	}
}

var largeTransaction = flag.Int("large.documents", 100_000, "the size of BenchmarkMongoLargeTransaction")

func TestMongoLargeTransaction(t *testing.T) {
	if testing.Short() {
		t.Skip("writes 10,500 documents")
	}
	t.Parallel()
	largeTransactions(t, 10_500)
}

// BenchmarkMongoLargeTransaction prints the time of each command.
func BenchmarkMongoLargeTransaction(b *testing.B) {
	if testing.Short() {
		b.Skip("not a microbenchmark")
	}
	largeTransactions(b, *largeTransaction)
}

// largeTransactions inserts n documents in one transaction, and changes a unique value of each in another one.
func largeTransactions(t testing.TB, n int) {
	d := startDev(t, t.TempDir(), 1)
	defer stopDev(t, d)
	ask := mongoClient(t, d.MongoAddrs()[0])
	expect := func(number int, command, db, want string) {
		t.Helper()
		began := time.Now()
		if got := ask(session(command, db, fmt.Sprintf(`,"txnNumber":{"$numberLong":"%d"},"autocommit":false`, number))); !strings.Contains(got, want) {
			t.Fatalf("%.50s: got %.500s, want %s", command, got, want)
		}
		t.Logf("%.30s: %v", command, time.Since(began))
	}
	ask(`{"createIndexes":"c","indexes":[{"key":{"k":1},"name":"k","unique":true}],"$db":"shop"}`)
	var many strings.Builder
	for i := range n {
		fmt.Fprintf(&many, `{"_id":%d,"k":%d},`, i, i)
	}
	insert := `{"insert":"c","documents":[` + strings.TrimSuffix(many.String(), ",") + `],"startTransaction":true}`
	update := fmt.Sprintf(`{"update":"c","updates":[{"q":{},"u":{"$inc":{"k":%d}},"multi":true}],"startTransaction":true}`, n)
	for number, command := range []string{insert, update} {
		awaitResolved(t, d)
		expect(number, command, "shop", fmt.Sprintf(`{"n":%d,`, n))
		expect(number, `{"commitTransaction":1}`, "admin", `"ok":1.0`)
	}
	expect(2, insert, "shop", `"code":11000`)
	if got := ask(fmt.Sprintf(`{"count":"c","query":{"k":{"$gte":%d}},"$db":"shop"}`, n)); got != fmt.Sprintf(`{"n":%d,"ok":1.0}`, n) {
		t.Error(got)
	}
}

// TestMongoTransactionByIDs: a command that names a document by its _id does not send along all that the
// transaction has written.
func TestMongoTransactionByIDs(t *testing.T) {
	t.Parallel()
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

// TestChangeStreamAfterDrop: a stream that is resumed from the drop of its collection ends with invalidate.
func TestChangeStreamAfterDrop(t *testing.T) {
	t.Parallel()
	d := startDev(t, t.TempDir(), 1)
	defer stopDev(t, d)
	ask := mongoClient(t, d.MongoAddrs()[0])
	ask(`{"create":"c","$db":"shop"}`)
	more := openStream(t, ask, `{"$match":{}}`)
	ask(`{"drop":"c","$db":"shop"}`)
	ask(`{"insert":"c","documents":[{"_id":1}],"$db":"shop"}`)
	events := regexp.MustCompile(`\{"_id":(\{"_data":"\w+"\}),"operationType":"drop",.*(\{"_id":(\{"_data":"\w+"\}),"operationType":"invalidate",.*?)\],`)
	first := more(time.Minute)
	found := events.FindStringSubmatch(first)
	if found == nil {
		t.Fatal(first)
	}
	drop, invalidate, end := found[1], found[2], found[3]
	from := func(option, token, cursor string) string {
		return `{"aggregate":"c","pipeline":[{"$changeStream":{"` + option + `":` + token + `}}],"cursor":` + cursor + `}`
	}
	ended := `"firstBatch":[` + invalidate + `],"postBatchResumeToken":` + end + `,"id":0,`
	mongoAnswers(t, ask, []answer{
		{from("resumeAfter", drop, `{}`), ended},
		{from("startAfter", drop, `{}`), ended},
		{from("resumeAfter", drop, `{"batchSize":0}`), `"firstBatch":[],"postBatchResumeToken":` + drop},
		{from("resumeAfter", end, `{}`), `"code":260`},
		{from("resumeAfter", `{"_data":"030000"}`, `{}`), `"code":260`},
	})
	if got := ask(strings.TrimSuffix(from("startAfter", end, `{}`), "}") + `,"$db":"shop"}`); strings.Contains(got, "invalidate") || strings.Contains(got, `"id":0,`) {
		t.Errorf("behind the invalidate event: %s", got)
	}
}

// requests is how many of a kind the nodes' own clients have sent.
func requests(t *testing.T, d *Dev, kind api.Kind) (n int) {
	t.Helper()
	for _, node := range d.Nodes() {
		var now dto.Metric
		if err := node.metrics.child(portOwn, kind).seconds.(prometheus.Metric).Write(&now); err != nil {
			t.Fatal(err)
		}
		n += int(now.Histogram.GetSampleCount())
	}
	return n
}

// TestMongoReadsHere: MongoDB's port reads by ID without a request to its own node.
func TestMongoReadsHere(t *testing.T) {
	t.Parallel()
	d := startDev(t, t.TempDir(), 1)
	defer stopDev(t, d)
	ask := mongoClient(t, d.MongoAddrs()[0])
	ask(`{"insert":"c","documents":[{"_id":1,"n":0}],"$db":"shop"}`)
	const rounds = 50
	for n := 1; n <= rounds; n++ {
		mongoAnswers(t, ask, []answer{
			{`{"update":"c","updates":[{"q":{"_id":1},"u":{"$inc":{"n":1}}}]}`, `{"n":1,"nModified":1,`},
			{`{"find":"c","filter":{"_id":1}}`, fmt.Sprintf(`[{"_id":1,"n":%d}]`, n)},
			{`{"find":"c","filter":{"_id":2}}`, `"firstBatch":[]`},
		})
	}
	if n := requests(t, d, api.KindGet); n > 0 {
		t.Errorf("%d gets for %d reads", n, 3*rounds)
	}
}

// list joins what a format makes of the numbers from first to last.
func list(format string, first, last int) string {
	var all []string
	for i := first; i <= last; i++ {
		all = append(all, fmt.Sprintf(format, i))
	}
	return strings.Join(all, ",")
}

// TestMongoRuns: the statements of a command share transactions. Each has its own answer and its own
// error, and its effect once if the driver repeats the command.
func TestMongoRuns(t *testing.T) {
	t.Parallel()
	d := startStable(t)
	defer stopDev(t, d)
	one, other := mongoClient(t, d.MongoAddrs()[0]), mongoClient(t, d.MongoAddrs()[2])
	one(`{"insert":"c","documents":[{"_id":"text","n":"a"},` + list(`{"_id":%[1]d,"k":%[1]d,"n":0}`, 1, 600) + `],"$db":"shop"}`)
	one(`{"createIndexes":"c","indexes":[{"key":{"u":1},"name":"u","unique":true,"sparse":true}],"$db":"shop"}`)
	inc := func(first, last int) string { return list(`{"q":{"_id":%d},"u":{"$inc":{"n":1}}}`, first, last) }
	const bad = `{"q":{"_id":"text"},"u":{"$inc":{"n":1}}}`
	for i, tc := range []struct {
		ask, want string
		commits   int // at most
	}{
		{`{"update":"c","updates":[` + inc(1, 610) + `]}`, `^{"n":600,"nModified":600,"ok"`, 40},
		{`{"update":"c","updates":[` + inc(1, 40) + `,` + bad + `,` + inc(41, 80) + `]}`, `^{"n":40,"nModified":40,"writeErrors":\[{"index":40,"code":14,[^}]*}\]`, 20},
		{`{"update":"c","ordered":false,"updates":[` + inc(1, 40) + `,` + bad + `,` + inc(41, 80) + `]}`, `^{"n":80,"nModified":80,"writeErrors":\[{"index":40,"code":14,[^}]*}\]`, 30},
		{`{"update":"c","ordered":false,"updates":[` + list(`{"q":{"k":%d},"u":{"$inc":{"n":1}}}`, 1, 100) + `]}`, `^{"n":100,"nModified":100,"ok"`, 30},
		{`{"update":"c","updates":[` + list(`{"q":{"_id":%d},"u":{"$set":{"u":1}}}`, 1, 5) + `]}`, `^{"n":1,"nModified":1,"writeErrors":\[{"index":1,"code":11000,`, 20},
		{`{"update":"c","updates":[{"q":{"_id":1},"u":{"$set":{"u":1}}},{"q":{"_id":700},"u":{"$inc":{"n":1}},"upsert":true},{"q":{"_id":701},"u":{"n":0}}]}`, `^{"n":2,"upserted":\[{"index":1,"_id":700}\],"nModified":0,"ok"`, 20},
		{`{"delete":"c","deletes":[` + list(`{"q":{"_id":%d},"limit":1}`, 501, 650) + `]}`, `^{"n":100,"ok"`, 30},
		{`{"bulkWrite":1,"errorsOnly":true,"nsInfo":[{"ns":"shop.c"}],"ops":[` + list(`{"insert":0,"document":{"n":1,"new":%d}},{"update":0,"filter":{"_id":%[1]d},"updateMods":{"$inc":{"n":1}}}`, 1, 100) + `]}`,
			`"nErrors":0,"nInserted":100,"nMatched":100,"nModified":100,`, 30},
	} {
		db := "shop"
		if strings.HasPrefix(tc.ask, `{"bulkWrite"`) {
			db = "admin"
		}
		command := session(tc.ask, db, fmt.Sprintf(`,"txnNumber":{"$numberLong":"%d"}`, i+1))
		for attempt, ask := range []func(string) string{one, other, one}[:testutil.Rounds(3, 2)] {
			before, _ := commits(t, d)
			if got := operationTime.ReplaceAllString(ask(command), ""); !regexp.MustCompile(tc.want).MatchString(got) {
				t.Errorf("attempt %d of command %d\n got  %.300s\n want %s", attempt+1, i, got, tc.want)
			}
			if n, _ := commits(t, d); n-before > tc.commits {
				t.Errorf("attempt %d of command %d took %d commits, want %d at most", attempt+1, i, n-before, tc.commits)
			}
		}
	}
	mongoAnswers(t, other, []answer{
		{`{"aggregate":"c","pipeline":[{"$group":{"_id":0,"n":{"$sum":"$n"}}}],"cursor":{}}`, fmt.Sprintf(`{"_id":0,"n":%d}`, 500+40+80+100+1+200)},
		{`{"update":"c","updates":[` + inc(1, 50) + `]}`, `{"n":50,"nModified":50,`}, // without a session
	})
}

// TestMongoRunsKeepVersions: each statement that writes a document leaves a version of it.
func TestMongoRunsKeepVersions(t *testing.T) {
	t.Parallel()
	d := startDev(t, t.TempDir(), 1)
	defer stopDev(t, d)
	mongoAnswers(t, mongoClient(t, d.MongoAddrs()[0]), []answer{
		{`{"insert":"c","documents":[{"_id":"a","n":0}]}`, `{"n":1,`},
		{`{"update":"c","updates":[` + list(`{"q":{"_id":"a"},"u":{"$inc":{"n":1}}},{"q":{"n":{"$gt":%d}},"u":{"$inc":{"n":1}}}`, -9, 0) + `]}`, `{"n":20,"nModified":20,`},
	})
	if got, err := dial(t, d).Collection("shop.c").Get(t.Context(), "a"); err != nil || got.Version != 21 {
		t.Errorf("%v, %v; want version 21", got, err)
	}
}
