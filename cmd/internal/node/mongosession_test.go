package node

import (
	"fmt"
	"regexp"
	"strings"
	"sync"
	"testing"
)

// session adds what drivers send with a command.
func session(command, db, more string) string {
	return strings.TrimSuffix(command, "}") + fmt.Sprintf(`,"lsid":{"id":{"$binary":{"base64":"AAAAAAAAAAAAAAAAAAAAAQ==","subType":"04"}}},"$db":%q%s}`, db, more)
}

var operationTime = regexp.MustCompile(`"operationTime":\{"\$timestamp":\{[^}]*\}\},|"\$clusterTime":\{.*?"keyId":0\}\},`)

// TestMongoRetries: a write that is repeated at another node has its effect once, and the answer of
// the first time.
func TestMongoRetries(t *testing.T) {
	t.Parallel()
	d := startDev(t, t.TempDir(), 3)
	defer stopDev(t, d)
	one, other := mongoClient(t, d.MongoAddrs()[0]), mongoClient(t, d.MongoAddrs()[2])
	for i, tc := range []struct{ ask, want string }{
		{`{"insert":"c","documents":[{"_id":1,"n":0},{"_id":2,"n":0},{"_id":3,"n":5}]}`, `{"n":3,"ok":1.0}`},
		{`{"insert":"c","documents":[{"_id":4,"n":9},{"_id":1},{"_id":5}]}`,
			`{"n":1,"writeErrors":[{"index":1,"code":11000,"errmsg":"E11000 duplicate key error collection: shop.c index: _id_ dup key: { _id: 1 }","keyPattern":{"_id":1},"keyValue":{"_id":1}}],"ok":1.0}`},
		{`{"insert":"c","ordered":false,"documents":[{"_id":6,"n":9},{"_id":1},{"_id":7,"n":9}]}`,
			`{"n":2,"writeErrors":[{"index":1,"code":11000,"errmsg":"E11000 duplicate key error collection: shop.c index: _id_ dup key: { _id: 1 }","keyPattern":{"_id":1},"keyValue":{"_id":1}}],"ok":1.0}`},
		{`{"update":"c","updates":[{"q":{"_id":1},"u":{"$inc":{"n":1}}},{"q":{"n":0},"u":{"$inc":{"n":1}}},{"q":{"n":0},"u":{"$inc":{"n":1}}},{"q":{"_id":8},"u":{"$inc":{"n":1}},"upsert":true}]}`,
			`{"n":3,"upserted":[{"index":3,"_id":8}],"nModified":2,"ok":1.0}`},
		{`{"findAndModify":"c","query":{"n":5},"update":{"$inc":{"n":1}}}`, `{"lastErrorObject":{"n":1,"updatedExisting":true},"value":{"_id":3,"n":5},"ok":1.0}`},
		{`{"findAndModify":"c","query":{"n":77},"update":{"$inc":{"n":1}}}`, `{"lastErrorObject":{"n":0,"updatedExisting":false},"value":null,"ok":1.0}`},
		{`{"delete":"c","deletes":[{"q":{"n":9},"limit":1}]}`, `{"n":1,"ok":1.0}`},
		{`{"bulkWrite":1,"ops":[{"insert":0,"document":{"_id":20}},{"update":1,"filter":{"_id":1},"updateMods":{"$inc":{"n":1}},"upsert":true},{"delete":0,"filter":{"n":9}}],"nsInfo":[{"ns":"shop.c"},{"ns":"shop.d"}]}`,
			`{"cursor":{"firstBatch":[{"ok":1.0,"idx":0,"n":1},{"ok":1.0,"idx":1,"n":1,"nModified":0,"upserted":{"_id":1}},{"ok":1.0,"idx":2,"n":1}],"id":0,"ns":"admin.$cmd.bulkWrite"},"nErrors":0,"nInserted":1,"nMatched":0,"nModified":0,"nUpserted":1,"nDeleted":1,"ok":1.0}`},
	} {
		db := "shop"
		if strings.HasPrefix(tc.ask, `{"bulkWrite"`) {
			db = "admin"
		}
		command := session(tc.ask, db, fmt.Sprintf(`,"txnNumber":{"$numberLong":"%d"}`, i+1))
		for attempt, ask := range []func(string) string{one, other, one} {
			if got := operationTime.ReplaceAllString(ask(command), ""); got != tc.want {
				t.Errorf("attempt %d of %s\n got  %s\n want %s", attempt+1, tc.ask, got, tc.want)
			}
		}
	}
	want := `{"cursor":{"firstBatch":[{"_id":1,"n":1},{"_id":2,"n":1},{"_id":3,"n":6},{"_id":7,"n":9},{"_id":8,"n":1},{"_id":20}],"id":0,"ns":"shop.c"},"ok":1.0}`
	if got := other(`{"find":"c","$db":"shop"}`); got != want {
		t.Errorf("the collection has\n     %s\nwant %s", got, want)
	}
	one(session(`{"update":"c","updates":[{"q":{"_id":1},"u":{"$set":{"n":1}}}]}`, "shop", `,"txnNumber":{"$numberLong":"10"}`))
	if got := other(session(`{"delete":"c","deletes":[{"q":{"_id":1},"limit":1}]}`, "shop", `,"txnNumber":{"$numberLong":"1"}`)); !strings.Contains(got, "TransactionTooOld") && !strings.Contains(got, `"code":225`) {
		t.Errorf("an old number: %s", got)
	}
	number := `,"ordered":false,"txnNumber":{"$numberLong":"20"}`
	one(session(`{"insert":"c","documents":[{"_id":30},{"_id":2}]}`, "shop", number))
	if got := one(session(`{"insert":"c","documents":[{"_id":30}]}`, "shop", number)); !strings.Contains(got, "has been used by another insert") {
		t.Errorf("another insert with the same number: %s", got)
	}
}

// TestMongoTransactions: commands in a transaction see its writes, others do not; what became of a
// commit is known at every node.
func TestMongoTransactions(t *testing.T) {
	t.Parallel()
	d := startStable(t)
	defer stopDev(t, d)
	one, other := mongoClient(t, d.MongoAddrs()[0]), mongoClient(t, d.MongoAddrs()[2])
	in := func(number int, command string) string {
		t.Helper()
		db := "shop"
		if strings.Contains(command, "Transaction\"") {
			db = "admin"
		}
		return session(command, db, fmt.Sprintf(`,"txnNumber":{"$numberLong":"%d"},"autocommit":false`, number))
	}
	begin := func(number int, command string) string {
		awaitResolved(t, d)
		return strings.TrimSuffix(in(number, command), "}") + `,"startTransaction":true}`
	}
	check := func(got, want string) {
		t.Helper()
		got = operationTime.ReplaceAllString(got, "")
		if !strings.Contains(got, want) {
			t.Errorf("got  %s\nwant %s", got, want)
		}
	}
	token := func(answer string) string {
		_, token, _ := strings.Cut(answer, `"recoveryToken":`)
		token, _, _ = strings.Cut(token, `,"operationTime"`)
		return token
	}
	const commit = `{"commitTransaction":1}`
	recover := func(token string) string { return `{"commitTransaction":1,"recoveryToken":` + token + `}` }

	check(one(begin(1, `{"insert":"c","documents":[{"_id":1},{"_id":2},{"_id":3}]}`)), `{"n":3,`)
	check(one(in(1, `{"find":"c","batchSize":1}`)), `"firstBatch":[{"_id":1}],"id":`)
	check(one(in(1, `{"aggregate":"c","pipeline":[{"$group":{"_id":null,"n":{"$sum":1}}}],"cursor":{}}`)), `{"_id":null,"n":3}`)
	check(one(in(1, `{"aggregate":"c","pipeline":[{"$match":{}},{"$sort":{"_id":-1}},{"$skip":1},{"$limit":9},{"$group":{"_id":1,"n":{"$sum":1}}}],"cursor":{}}`)), `{"_id":1,"n":2}`)
	check(one(in(1, `{"distinct":"c","key":"_id"}`)), `"values":[1,2,3]`)
	check(one(in(1, `{"insert":"c","documents":[{"_id":4,"v":{"z":1,"a":2}}]}`)), `{"n":1,`)
	check(one(in(1, `{"distinct":"c","key":"v"}`)), `"values":[{"z":1,"a":2}]`)
	check(one(in(1, `{"count":"c"}`)), `OperationNotSupportedInTransaction`)
	check(one(in(1, `{"abortTransaction":1}`)), `{"ok":1.0}`)
	check(one(in(1, commit)), `NoSuchTransaction`)

	last := one(begin(2, `{"insert":"c","documents":[{"_id":1},{"_id":2}]}`))
	check(other(`{"find":"c","$db":"shop"}`), `"firstBatch":[]`)
	open := regexp.MustCompile(`"id":([1-9]\d*)`).FindStringSubmatch(one(in(2, `{"find":"c","batchSize":1}`)))
	check(one(in(2, commit)), `{"ok":1.0}`)
	check(one(session(`{"getMore":{"$numberLong":"`+open[1]+`"},"collection":"c"}`, "shop", "")), `"code":50740`)
	check(one(in(2, commit)), `{"ok":1.0}`)
	check(other(in(2, recover(token(last)))), `{"ok":1.0}`)
	check(other(`{"find":"c","$db":"shop"}`), `"firstBatch":[{"_id":1},{"_id":2}]`)
	check(one(in(2, `{"find":"c"}`)), `TransactionCommitted`)

	// The client believes that the node is lost: what another node says is final.
	last = one(begin(3, `{"delete":"c","deletes":[{"q":{"_id":1},"limit":1}]}`))
	check(other(in(3, recover(token(last)))), `"codeName":"NoSuchTransaction","errorLabels":["TransientTransactionError"]`)
	check(one(in(3, commit)), `NoSuchTransaction`)
	check(other(`{"count":"c","$db":"shop"}`), `{"n":2,`)

	// Somebody else changes what the transaction has read.
	check(one(begin(4, `{"find":"c","filter":{"_id":1}}`)), `{"_id":1}`)
	check(one(in(4, `{"update":"c","updates":[{"q":{"_id":2},"u":{"$set":{"n":1}}}]}`)), `"nModified":1`)
	check(other(`{"update":"c","updates":[{"q":{"_id":1},"u":{"$set":{"n":2}}}],"$db":"shop"}`), `"nModified":1`)
	check(one(in(4, commit)), `"codeName":"WriteConflict","errorLabels":["TransientTransactionError"]`)

	check(one(begin(5, `{"insert":"c","documents":[{"_id":8},{"_id":1},{"_id":9}]}`)), `{"n":1,"writeErrors":[{"index":1,"code":11000`)
	check(one(in(5, `{"find":"c"}`)), `NoSuchTransaction`)
	check(one(begin(6, `{"insert":"c","documents":[{"_id":9}]}`)), `{"n":1,`)
	check(one(in(6, `{"abortTransaction":1}`)), `{"ok":1.0}`)
	check(other(`{"count":"c","$db":"shop"}`), `{"n":2,`)
	check(one(in(9, `{"find":"c"}`)), `NoSuchTransaction`)
	check(one(begin(5, `{"find":"c"}`)), `TransactionTooOld`)

	// A transaction that only reads keeps its snapshot, and does not conflict.
	check(one(begin(10, `{"distinct":"c","key":"_id"}`)), `"values":[1,2]`)
	check(other(`{"insert":"c","documents":[{"_id":3}],"$db":"shop"}`), `{"n":1,`)
	check(one(in(10, `{"distinct":"c","key":"_id"}`)), `"values":[1,2]`)
	check(one(in(10, commit)), `{"ok":1.0}`)
}

// TestMongoCounters: of writes by _id at the same time none is lost, and findAndModify answers with
// a different document each time.
func TestMongoCounters(t *testing.T) {
	t.Parallel()
	const clients, each = 8, 10
	d := startDev(t, t.TempDir(), 1)
	defer stopDev(t, d)
	asks := make([]func(string) string, clients)
	for i := range asks {
		asks[i] = mongoClient(t, d.MongoAddrs()[0])
	}
	var mu sync.Mutex
	seen := map[string]bool{}
	var bg sync.WaitGroup
	for _, ask := range asks {
		bg.Go(func() {
			for range each {
				if got := ask(`{"update":"c","updates":[{"q":{"_id":1},"u":{"$inc":{"n":1}},"upsert":true}],"$db":"shop"}`); !strings.Contains(got, `"ok":1.0`) || strings.Contains(got, "writeErrors") {
					t.Errorf("an update: %s", got)
				}
				got := ask(`{"findAndModify":"c","query":{"_id":2},"update":{"$inc":{"n":1}},"upsert":true,"new":true,"$db":"shop"}`)
				_, value, _ := strings.Cut(got, `"value":`)
				mu.Lock()
				if !strings.Contains(got, `"ok":1.0`) || seen[value] {
					t.Errorf("findAndModify answers twice, or wrongly, with %s", got)
				}
				seen[value] = true
				mu.Unlock()
			}
		})
	}
	bg.Wait()
	want := fmt.Sprintf(`[{"_id":1,"n":%d},{"_id":2,"n":%[1]d}]`, clients*each)
	if got := asks[0](`{"find":"c","$db":"shop"}`); !strings.Contains(got, want) {
		t.Errorf("the counters are %s\nwant %s", got, want)
	}
}
