package node

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/impossibledb/idb/client"
)

// counters is a JSON array of the documents {_id: i, n: 0}.
func counters(count int) string {
	docs := make([]string, count)
	for i := range docs {
		docs[i] = fmt.Sprintf(`{"_id":%d,"n":0}`, i)
	}
	return "[" + strings.Join(docs, ",") + "]"
}

// expect checks that a response of MongoDB's port contains every text.
func expect(t *testing.T, response string, texts ...string) {
	t.Helper()
	for _, text := range texts {
		if !strings.Contains(response, text) {
			t.Errorf("the response lacks %s:\n%.600s", text, response)
		}
	}
}

// beforeRequest calls a function whenever the client reads the deadline, which it does before it sends a request.
type beforeRequest struct {
	context.Context
	call func()
}

func (c beforeRequest) Deadline() (time.Time, bool) {
	c.call()
	return c.Context.Deadline()
}

// A write that fails after some of its transactions have committed says how much it wrote.
func TestPartlyDone(t *testing.T) {
	t.Parallel()
	d := startDev(t, t.TempDir(), 1)
	defer stopDev(t, d)
	ask := mongoClient(t, d.MongoAddrs()[0])
	expect(t, ask(`{"insert":"c","documents":`+counters(15000)+`,"$db":"shop"}`), `"n":15000`)

	c := dial(t, d).Collection("shop.c")
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	cancelAfterCommit := beforeRequest{ctx, func() {
		if n, _ := c.CountWhere(t.Context(), client.D{"_id": 0, "n": 1}); n > 0 {
			cancel()
		}
	}}
	done, err := c.UpdateWhere(cancelAfterCommit, client.D{}, client.Inc("n", 1), client.InParts())
	if text := fmt.Sprint(err); !errors.Is(err, client.ErrPartlyDone) || errors.Is(err, client.ErrUnavailable) || strings.Contains(text, "safe to retry") || !strings.Contains(text, fmt.Sprint(done.Modified, " documents")) {
		t.Errorf("%d documents were written, and the error is: %v", done.Modified, err)
	}

	expect(t, ask(`{"update":"c","updates":[{"q":{"_id":14999},"u":{"$set":{"n":"text"}}}],"$db":"shop"}`), `"nModified":1`)
	expect(t, ask(`{"update":"c","updates":[{"q":{},"u":{"$inc":{"n":1}},"multi":true}],"$db":"shop"}`),
		`{"n":10000,"nModified":10000,"writeErrors":[{"index":0,"code":14,"errmsg":"partly done: 10000 documents`)
	if _, err := c.UpdateWhere(t.Context(), client.D{}, client.Inc("n", 1), client.InParts()); !errors.Is(err, client.ErrPartlyDone) {
		t.Errorf("an update that fails in its last transaction: %v", err)
	}

	expect(t, ask(`{"insert":"merged","documents":[{"_id":700}],"$db":"shop"}`), `"n":1`)
	expect(t, ask(`{"aggregate":"c","pipeline":[{"$merge":{"into":"merged","whenMatched":"fail"}}],"cursor":{},"$db":"shop"}`),
		`"code":11000`, `partly done: 999 documents`)
}

// A retried insert stores each document once, also if the server generates its _id.
func TestRetriedInsertWithoutID(t *testing.T) {
	t.Parallel()
	d := startDev(t, t.TempDir(), 1)
	defer stopDev(t, d)
	ask := mongoClient(t, d.MongoAddrs()[0])
	retryable := func(number int, db, command string) string {
		return ask(session(command, db, fmt.Sprintf(`,"txnNumber":{"$numberLong":"%d"}`, number)))
	}
	for range 3 {
		expect(t, retryable(1, "shop", `{"insert":"c","documents":[{"k":1}]}`), `{"n":1,`)
	}
	for range 3 {
		expect(t, retryable(2, "shop", `{"insert":"c","documents":[{"k":2},{"k":3}]}`), `{"n":2,`)
	}
	for range 3 {
		expect(t, retryable(3, "admin", `{"bulkWrite":1,"ops":[{"insert":0,"document":{"k":4}}],"nsInfo":[{"ns":"shop.c"}]}`), `"nInserted":1`)
	}
	expect(t, ask(`{"count":"c","$db":"shop"}`), `{"n":4,`)

	// The first document fails, and the cause is gone before the retry.
	expect(t, ask(`{"createIndexes":"u","indexes":[{"key":{"k":1},"name":"k","unique":true,"sparse":true}],"$db":"shop"}`), `"ok":1`)
	expect(t, ask(`{"insert":"u","documents":[{"k":1}],"$db":"shop"}`), `{"n":1,`)
	const unordered = `{"insert":"u","ordered":false,"documents":[{"k":1},{"a":1},{"a":2}]}`
	expect(t, retryable(4, "shop", unordered), `{"n":2,"writeErrors":[{"index":0,"code":11000`)
	expect(t, ask(`{"delete":"u","deletes":[{"q":{"k":1},"limit":1}],"$db":"shop"}`), `{"n":1,`)
	expect(t, retryable(4, "shop", unordered), `{"n":2,"writeErrors":[{"index":0,"code":11000`)
	expect(t, ask(`{"count":"u","$db":"shop"}`), `{"n":2,`)
}

// A write of one document returns that document, and does not depend on other matches.
func TestWriteOfOneDocument(t *testing.T) {
	t.Parallel()
	d := startDev(t, t.TempDir(), 1)
	defer stopDev(t, d)
	conn := mongoClient(t, d.MongoAddrs()[0])
	ask := func(command string) string { return conn(strings.TrimSuffix(command, "}") + `,"$db":"shop"}`) }

	ask(`{"insert":"names","documents":[{"_id":"A","n":1,"t":["x","Y"]},{"_id":"a","n":2,"t":["Y","z"]}]}`)
	const caseless = `"collation":{"locale":"en","strength":2},"sort":{"n":-1}`
	expect(t, ask(`{"findAndModify":"names",`+caseless+`,"update":{"$inc":{"n":10}}}`), `"value":{"_id":"a","n":2,`)
	expect(t, ask(`{"findAndModify":"names",`+caseless+`,"update":{"$inc":{"n":10}},"new":true,"fields":{"_id":0,"n":1}}`), `"value":{"n":22}`)
	expect(t, ask(`{"findAndModify":"names",`+caseless+`,"query":{"t":"y"},"update":{"$inc":{"n":1}},"fields":{"t.$":1}}`), `"value":{"_id":"a","t":["Y"]}`)
	expect(t, ask(`{"findAndModify":"names",`+caseless+`,"remove":true}`), `"value":{"_id":"a","n":23,`)

	ask(`{"insert":"jobs","documents":` + counters(60) + `}`)
	for range 12 {
		expect(t, ask(`{"findAndModify":"jobs","query":{"$expr":{"$lt":[{"$rand":{}},0.5]},"n":0},"update":{"$set":{"n":1}}}`), `"value":{"_id":`)
		expect(t, ask(`{"findAndModify":"jobs","query":{"$expr":{"$lt":[{"$rand":{}},0.5]}},"remove":true}`), `"value":{"_id":`)
	}

	ask(`{"insert":"mixed","documents":[{"_id":0,"at":0,"n":1},{"_id":1,"at":1,"n":"a"},{"_id":2,"at":2,"n":"b"},{"_id":3,"at":3,"n":"c"},{"_id":4,"at":-1,"n":"d"}]}`)
	expect(t, ask(`{"update":"mixed","updates":[{"q":{},"u":{"$inc":{"n":1}}}]}`), `{"n":1,"nModified":1,"ok"`)
	expect(t, ask(`{"findAndModify":"mixed","query":{"at":{"$gte":0}},"sort":{"at":1},"update":{"$inc":{"n":1}},"new":true}`), `"value":{"_id":0,"at":0,"n":3}`)
	expect(t, ask(`{"find":"mixed","limit":1,"projection":{"m":{"$add":["$n",1]}}}`), `[{"_id":0,"m":4}]`)
	expect(t, ask(`{"findAndModify":"mixed","sort":{"at":1},"update":{"$inc":{"n":1}}}`), `shop.mixed/:4`, `"code":14`)
}
