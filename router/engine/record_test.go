package engine

import (
	"bytes"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/memory"
	"github.com/impossibledb/idb/txn/session"
)

// A session record returns the result that was stored, however deep a document is.
func TestRecordedResult(t *testing.T) {
	deep := doc.Raw(doc.EmptyMap())
	for range doc.Form2.MaxDepth() - 1 {
		deep = append(doc.AppendString(doc.AppendMapHead(nil, 1), "a"), deep...)
	}
	if err := doc.Check(deep, doc.Limits{Form: doc.Form2, MaxBytes: doc.Form2.MaxBytes(), MaxDepth: doc.Form2.MaxDepth()}); err != nil {
		t.Fatal(err)
	}
	id, _ := doc.Field(deep, "a")
	r := StatementResult{Matched: 1, Modified: 2, Upserted: id, Document: deep}
	if _, err := doc.Form2.Marshal(doc.Ordered{{Name: "done", Value: []any{r.encode(3, false)}}}); err != nil {
		t.Fatal(err)
	}
	record := sessionRecord{results: []doc.Raw{r.encode(3, false)}, updated: 7}
	if got := record.result(3); got.Matched != 1 || got.Modified != 2 || !bytes.Equal(got.Upserted, id) || !bytes.Equal(got.Document, deep) || got.Timestamp != 7 {
		t.Errorf("%+v", got)
	}
	if got := record.result(2); got != nil {
		t.Errorf("a statement that has not run: %+v", got)
	}
	record.results[0] = r.encode(3, true)
	if got := record.result(3); got.Err == nil || bytes.Contains(record.results[0], deep) {
		t.Errorf("a secret document is recorded: %+v", got)
	}
	old, err := doc.Form2.FromJSON([]byte(`{"i":3,"n":1,"m":1,"upserted":7,"value":{"_id":7}}`))
	if err != nil {
		t.Fatal(err)
	}
	record.results[0] = old
	if got := record.result(3); got.Matched != 1 || string(got.Upserted.JSON()) != "7" || !strings.Contains(string(got.Document.JSON()), `"_id":7`) {
		t.Errorf("a record of an older release: %+v", got)
	}
}

func testInteractive(pool *memory.Pool, key string, state interactiveState) *Interactive {
	t := &Interactive{ID: OperationID{Key: key, Number: 2}, Began: time.Now(), memory: pool, busy: make(chan struct{}, 1), state: state}
	t.uncount = func() {}
	if state == stateOpen {
		t.tx = new(session.Tx)
	}
	return t
}

// Transactions that have ended make room for new ones, and open ones do not.
func TestInteractiveLimit(t *testing.T) {
	var ts interactives
	add := func(key string, state interactiveState) error {
		_, err := ts.add(testInteractive(nil, key, state))
		return err
	}
	for _, state := range []interactiveState{stateCommitted, stateOpen} {
		for i := range maxInteractives {
			if err := add(strconv.Itoa(int(state)*maxInteractives+i), state); err != nil {
				t.Fatal(err)
			}
		}
	}
	if err := add("one more", stateOpen); router.CodeOf(err) != api.CodeOverloaded || ts.latest("0") == nil {
		t.Errorf("beside %d open transactions: %v", len(ts.all()), err)
	}
}

func TestExpireInteractives(t *testing.T) {
	e, pool := new(Engine), memory.NewPool(100)
	ts := &e.interactives
	old, recent := testInteractive(pool, "old", stateCommitting), testInteractive(pool, "recent", stateOpen)
	old.Began = old.Began.Add(-time.Hour)
	ts.of = map[string]*Interactive{"old": old, "recent": recent}
	if !old.resize(60) || recent.resize(60) || !recent.resize(30) {
		t.Error("60, 60 and 30 bytes do not fit as expected into 100")
	}
	old.lock() // a request uses it, and has it grow
	e.ExpireInteractives(t.Context(), time.Now())
	old.resize(70)
	old.unlock()
	e.ExpireInteractives(t.Context(), time.Now())
	if bytes, _ := pool.Usage(); len(ts.all()) != 1 || bytes != 30 {
		t.Errorf("%d transactions with %d bytes", len(ts.all()), bytes)
	}
	if _, err := ts.acquire(OperationID{Key: "recent", Number: 1}); err == nil {
		t.Error("an older transaction than the latest was found")
	}
	if got, err := ts.acquire(recent.ID); got != recent || err != nil {
		t.Errorf("%v, %v", got, err)
	}
}
