package mongo

import (
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/router/engine"
	"github.com/impossibledb/idb/router/routertest"
	"github.com/impossibledb/idb/router/running"
)

// TestCommitInDoubt: who cannot find out what became of a commit says so, and the driver asks again.
func TestCommitInDoubt(t *testing.T) {
	c := routertest.NewFakeCluster(t, 1, 1)
	c.Put("n1", api.SessionRecords, "any", routertest.M{})
	for _, g := range c.Groups {
		g.SetLeader("")
	}
	_, addr := serve(t, Options{Engine: routertest.Component[*engine.Engine](c.Nodes["n1"].Router)})
	record := "1/" + engine.SessionKey("", doc.AppendInt(nil, 1)) + "/txn"
	got := dial(t, addr).ask(`{"commitTransaction":1,"maxTimeMS":50,"recoveryToken":{"record":"` + record + `"},"lsid":{"id":1},"txnNumber":{"$numberLong":"1"},"autocommit":false,"$db":"admin"}`)
	if want := `"errorLabels":["RetryableWriteError","UnknownTransactionCommitResult"]}`; !strings.HasSuffix(got, want) {
		t.Errorf("got %s, want %s", got, want)
	}
}

// TestManyWriteErrors: drivers can read the answer to a batch of which all documents are refused.
func TestManyWriteErrors(t *testing.T) {
	c, r := &call{}, &reply{}
	r.begin()
	var all []writeError
	for i := range maxWriteBatch {
		all = append(all, writeError{i, refuse(codeDuplicateKey, "%s", strings.Repeat("x", 600))})
	}
	if err := c.appendWriteErrors(r, all); err != nil {
		t.Fatal(err)
	}
	if r.end(); len(r.b) > maxFrameBytes/2 {
		t.Errorf("%d bytes", len(r.b))
	}
}

// TestThinLine: a large message may take longer than a small one.
func TestThinLine(t *testing.T) {
	_, addr := serve(t, Options{FrameTimeout: time.Second})
	thin, still := dial(t, addr), dial(t, addr)
	b := thin.message(0, `{"ping":1,"comment":"`+strings.Repeat("x", 1<<20)+`","$db":"admin"}`)
	thin.send(b[:len(b)-1])
	still.send(still.message(0, `{"ping":1,"$db":"admin"}`)[:20])
	if _, err := still.conn.Read(make([]byte, 1)); !errors.Is(err, io.EOF) {
		t.Fatal(err)
	}
	thin.send(b[len(b)-1:])
	if _, _, got, err := thin.read(); err != nil || got != `{"ok":1.0}` {
		t.Errorf("%s, %v", got, err)
	}
}

// TestAnswerTooLarge: what no driver would read is an error, and not a broken connection.
func TestAnswerTooLarge(t *testing.T) {
	_, addr := serve(t, Options{})
	const many = `{"$map":{"input":{"$range":[0,2400]},"in":%s}}`
	got := dial(t, addr).ask(`{"aggregate":1,"pipeline":[{"$documents":[{}]},{"$set":{"a":` + fmt.Sprintf(many, fmt.Sprintf(many, "1")) + `}}],"cursor":{},"$db":"d"}`)
	if !strings.Contains(got, `"codeName":"BSONObjectTooLarge"`) {
		t.Errorf("%.300s", got)
	}
}

// TestNamespaces: an operation has the namespace by which MongoDB's clients find its collection.
func TestNamespaces(t *testing.T) {
	for collection, want := range map[string]string{"users": "idb.users", "shop.orders": "shop.orders", "": "idb.$cmd.aggregate", "shop.$cmd.aggregate": "shop.$cmd.aggregate"} {
		if got := namespaceOf(collection, "aggregate"); got != want {
			t.Errorf("%q is %s, want %s", collection, got, want)
		}
	}
	running := running.New("n1")
	c := &call{s: &Server{o: Options{Running: running}}, conn: &conn{}, db: "idb", fields: fields{list: []field{{"find", doc.AppendString(nil, "users")}}}}
	c.begin("find", func() {})
	c.db, c.list = "admin", []field{{"aggregate", doc.AppendInt(nil, 1)}}
	c.begin("aggregate", func() {})
	var got []string
	for _, q := range running.List() {
		got = append(got, q.Collection)
	}
	if slices.Sort(got); !slices.Equal(got, []string{"admin.$cmd.aggregate", "users"}) {
		t.Errorf("%q", got)
	}
}

// TestTooLargeTransaction: drivers' programs learn by a code that a transaction has too many documents.
func TestTooLargeTransaction(t *testing.T) {
	if e := wordOf(&api.Error{Code: api.CodeTooManyItems}); CodeName(e.Code) != "TransactionTooLarge" {
		t.Errorf("%+v", e)
	}
}
