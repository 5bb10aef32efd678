package node

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/doc"
)

// streamEvent is an event of a MongoDB change stream.
type streamEvent struct {
	Token         json.RawMessage `json:"_id"`
	OperationType string
	DocumentKey   struct {
		ID json.RawMessage `json:"_id"`
	}
	UpdateDescription struct{ UpdatedFields json.RawMessage }
	TxnNumber, Lsid   json.RawMessage
}

func (e streamEvent) String() string {
	return strings.TrimSpace(fmt.Sprintf("%s %s %s", e.OperationType, e.DocumentKey.ID, e.UpdateDescription.UpdatedFields))
}

// streamOf opens a change stream of the database shop. It returns a function that reads some events.
func streamOf(t *testing.T, ask func(string) string, options string) func(n int) []streamEvent {
	var pending []streamEvent
	var id int64
	read := func(command string) {
		var response struct {
			Cursor struct {
				ID                    int64
				FirstBatch, NextBatch []streamEvent
			}
		}
		got := ask(command)
		if err := json.Unmarshal([]byte(got), &response); err != nil || response.Cursor.ID == 0 {
			t.Fatal(got, err)
		}
		id, pending = response.Cursor.ID, slices.Concat(pending, response.Cursor.FirstBatch, response.Cursor.NextBatch)
	}
	read(`{"aggregate":1,"pipeline":[{"$changeStream":{` + options + `}}],"cursor":{},"$db":"shop"}`)
	return func(n int) (events []streamEvent) {
		for try := 0; len(pending) < n; try++ {
			if try == 120 {
				t.Fatalf("events %v, want %d", pending, n)
			}
			read(fmt.Sprintf(`{"getMore":{"$numberLong":"%d"},"collection":"$cmd.aggregate","maxTimeMS":500,"$db":"shop"}`, id))
		}
		events, pending = pending[:n], pending[n:]
		return events
	}
}

// Every kind of write arrives in a change stream as the statement that it was.
func TestChangeEventsDescribeStatements(t *testing.T) {
	t.Parallel()
	d := startStable(t)
	defer stopDev(t, d)
	ask, other := mongoClient(t, d.MongoAddrs()[0]), mongoClient(t, d.MongoAddrs()[1])
	db, number := dial(t, d), 0
	must := func(command, more string) {
		t.Helper()
		if got := ask(session(command, "shop", more)); !strings.Contains(got, `"ok":1.0`) || strings.Contains(got, "writeErrors") {
			t.Fatal(command, got)
		}
	}
	next := streamOf(t, other, "")
	want := func(events []streamEvent, text string) {
		t.Helper()
		if got := fmt.Sprint(events); got != "["+text+"]" {
			t.Errorf("events are %s, want [%s]", got, text)
		}
	}

	must(`{"createIndexes":"unique","indexes":[{"key":{"k":1},"name":"k","unique":true}]}`, "")
	for _, name := range []string{"plain", "unique"} {
		must(`{"insert":"`+name+`","documents":[{"_id":"x","k":1,"a":{"n":0,"same":1}}]}`, "")
		want(next(1), `insert "x"`)
		n := 0
		set := func() string {
			n++
			return fmt.Sprintf(`{"a":{"n":%d,"same":1}}`, n)
		}
		for _, filter := range []string{`{"_id":"x"}`, `{"k":1}`} {
			for _, retryable := range []bool{false, true} {
				more := func() string {
					if number++; retryable {
						return fmt.Sprintf(`,"txnNumber":{"$numberLong":"%d"}`, number)
					}
					return ""
				}
				a, b := set(), set()
				must(`{"update":"`+name+`","updates":[{"q":`+filter+`,"u":{"$set":`+a+`}}]}`, more())
				must(`{"findAndModify":"`+name+`","query":`+filter+`,"update":{"$set":`+b+`}}`, more())
				must(`{"update":"`+name+`","updates":[{"q":`+filter+`,"u":{"k":1,"a":{"n":0,"same":1}}}]}`, more())
				events := next(3)
				want(events, `update "x" `+a+` update "x" `+b+` replace "x"`)
				if events[0].Lsid != nil {
					t.Errorf("a write outside a transaction has the lsid %s", events[0].Lsid)
				}
			}
		}
		c, ctx := db.Collection("shop."+name), t.Context()
		_, byID := c.Update(ctx, "x", rawUpdate(t, `{"$set":{"k":2,"a":{"n":1,"same":1}}}`))
		_, byFilter := c.UpdateWhere(ctx, client.D{"k": 2}, rawUpdate(t, `{"$set":{"a":{"n":2,"same":1}}}`))
		_, put := c.Put(ctx, "x", client.D{"k": 1})
		if byID != nil || byFilter != nil || put != nil {
			t.Fatal(byID, byFilter, put)
		}
		want(next(3), `update "x" {"k":2,"a":{"n":1,"same":1}} update "x" {"a":{"n":2,"same":1}} replace "x"`)
	}

	awaitResolved(t, d)
	inTransaction := `,"txnNumber":{"$numberLong":"100"},"autocommit":false`
	must(`{"insert":"plain","documents":[{"_id":9},{"_id":3},{"_id":7}]}`, inTransaction+`,"startTransaction":true`)
	must(`{"update":"unique","updates":[{"q":{"k":1},"u":{"$set":{"k":5}}}]}`, inTransaction)
	must(`{"delete":"plain","deletes":[{"q":{"_id":"x"},"limit":1}]}`, inTransaction)
	must(`{"insert":"unique","documents":[{"_id":1,"k":1}]}`, inTransaction)
	expect(t, ask(session(`{"commitTransaction":1}`, "admin", inTransaction)), `"ok":1.0`)
	events := next(6)
	must(`{"insert":"plain","documents":[{"_id":"end"}]}`, "")
	events = slices.Concat(events, next(1))
	want(events, `insert 9 insert 3 insert 7 update "x" {"k":5} delete "x" insert 1 insert "end"`)
	for i, e := range events[:6] {
		const lsid = `{"id":{"$binary":{"base64":"AAAAAAAAAAAAAAAAAAAAAQ==","subType":"04"}},"uid":{"$binary":{"base64":"47DEQpj8HBSa+/TImW+5JCeuQeRkm5NMpJWZG3hSuFU=","subType":"00"}}}`
		if string(e.Lsid) != lsid || string(e.TxnNumber) != "100" {
			t.Errorf("%v: lsid %s, txnNumber %s", e, e.Lsid, e.TxnNumber)
		}
		if got := streamOf(t, ask, `"resumeAfter":`+string(e.Token))(6 - i); fmt.Sprint(got) != fmt.Sprint(events[i+1:]) {
			t.Errorf("after %v come %v", e, got)
		}
	}
}

func rawUpdate(t *testing.T, text string) client.Raw {
	t.Helper()
	raw, err := doc.FromExtendedJSON([]byte(text), false)
	if err != nil {
		t.Fatal(err)
	}
	return raw
}
