package node

import (
	"errors"
	"fmt"
	"regexp"
	"testing"
	"time"

	"github.com/impossibledb/idb/client"
)

// That a collection does not exist is a read like any other: the commit depends on it.
func TestTransactionReadsMissingCollection(t *testing.T) {
	t.Parallel()
	d := startDev(t, t.TempDir(), 1)
	defer stopDev(t, d)
	db, ctx := dial(t, d), t.Context()
	reads := map[string]func(*client.TxCollection) error{
		"get":   func(c *client.TxCollection) error { _, err := c.Get(ctx, "room"); return err },
		"scan":  func(c *client.TxCollection) error { _, err := c.Count(ctx); return err },
		"query": func(c *client.TxCollection) error { _, err := c.CountWhere(ctx, client.D{"n": 7}); return err },
		"lock":  func(c *client.TxCollection) error { _, err := c.GetForUpdate(ctx, "room"); return err },
	}
	for kind, read := range reads {
		for _, names := range [][2]string{{kind, kind}, {kind + "-a", kind + "-b"}} {
			txs := []*client.Tx{db.Begin(), db.Begin()}
			for i, tx := range txs {
				if err := read(tx.Collection(names[i])); !errors.Is(err, client.ErrCollectionNotFound) {
					t.Fatalf("%s of a missing collection: %v", kind, err)
				}
			}
			for i, tx := range txs {
				_ = tx.Collection(names[1-i]).Put("room", client.D{"n": 7})
				if _, err := tx.Commit(ctx); i == 0 && err != nil || i == 1 && !errors.Is(err, client.ErrTxConflict) {
					t.Errorf("%v: commit %d: %v", names, i+1, err)
				}
			}
		}

		// A transaction that writes nothing creates nothing, and is validated all the same.
		name := kind + "-later"
		first, second := db.Begin(), db.Begin()
		_, _ = read(first.Collection(name)), read(second.Collection(name))
		if _, err := first.Commit(ctx); err != nil {
			t.Errorf("%s: a read-only commit: %v", kind, err)
		}
		if _, err := db.DescribeCollection(ctx, name); !errors.Is(err, client.ErrCollectionNotFound) {
			t.Errorf("%s: a read-only commit created the collection: %v", kind, err)
		}
		if _, err := db.Collection(name).Put(ctx, "room", client.D{"n": 7}); err != nil {
			t.Fatal(err)
		}
		if _, err := second.Commit(ctx); !errors.Is(err, client.ErrTxConflict) {
			t.Errorf("%s: a read-only commit after the first write: %v", kind, err)
		}
	}
}

// A read that began before its collection was dropped fails. One that begins afterwards finds nothing.
func TestReadOfDroppedCollection(t *testing.T) {
	t.Parallel()
	d := startDev(t, t.TempDir(), 1)
	defer stopDev(t, d)
	conn := mongoClient(t, d.MongoAddrs()[0])
	ask := func(command string) string { return conn(session(command, "shop", "")) }
	const killed = `"code":175`
	fill := `{"insert":"c","documents":` + counters(3) + `}`
	ask(`{"insert":"outer","documents":` + counters(3) + `}`)
	ask(`{"create":"v","viewOn":"c","pipeline":[]}`)
	const lookup = `{"aggregate":"outer","pipeline":[{"$lookup":{"from":"c","localField":"_id","foreignField":"_id","as":"c"}},{"$match":{"c":[]}}],"cursor":{}`

	for _, recreate := range []bool{false, true} {
		ask(fill)
		at := regexp.MustCompile(`"atClusterTime":\{.*?\}\}`).FindString(ask(`{"find":"c","readConcern":{"level":"snapshot"}}`))
		expect(t, ask(`{"drop":"c"}`), `"ok":1`)
		if recreate {
			expect(t, ask(`{"create":"c"}`), `"ok":1`)
		}
		for _, read := range []string{
			`{"find":"c"`, `{"find":"c","filter":{"_id":1}`, `{"find":"v"`, `{"distinct":"c","key":"n"`, lookup,
			`{"aggregate":"c","pipeline":[{"$count":"n"}],"cursor":{}`, `{"aggregate":"c","pipeline":[{"$group":{"_id":"$n"}}],"cursor":{}`,
			`{"aggregate":"outer","pipeline":[{"$unionWith":"c"}],"cursor":{}`,
		} {
			expect(t, ask(read+`,"readConcern":{"level":"snapshot",`+at+`}}`), killed)
			expect(t, ask(read+`,"readConcern":{"level":"snapshot"}}`), `"ok":1`)
			expect(t, ask(read+`}`), `"ok":1`)
		}
	}
	ask(fill)
	ask(`{"drop":"c"}`)
	expect(t, ask(`{"aggregate":"outer","pipeline":[{"$match":{"_id":1}},{"$unionWith":"c"}],"cursor":{}}`), `[{"_id":1,"n":0}]`)

	// A cursor needs more documents than its first request has fetched.
	const many = 26000
	ask(`{"insert":"c","documents":` + counters(many) + `}`)
	cursors := map[string]string{}
	for ns, open := range map[string]string{
		"c":     `{"find":"c","batchSize":1}`,
		"v":     `{"find":"v","batchSize":1}`,
		"outer": `{"aggregate":"outer","pipeline":[{"$unionWith":"c"}],"cursor":{"batchSize":1}}`,
	} {
		cursors[ns] = regexp.MustCompile(`"id":([1-9]\d*)`).FindStringSubmatch(ask(open))[1]
	}
	ask(`{"drop":"c"}`)
	for ns, id := range cursors {
		expect(t, ask(fmt.Sprintf(`{"getMore":{"$numberLong":%q},"collection":%q,"batchSize":%d}`, id, ns, 2*many)), killed)
	}
}

// A resume token and a scan's cursor are valid only in the cluster that issued them.
func TestPositionOfAnotherCluster(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	fill := func(d *Dev) *client.Collection {
		c := dial(t, d).Collection("orders")
		for _, id := range []string{"a", "b"} {
			if _, err := c.Put(ctx, id, client.D{}); err != nil {
				t.Fatal(err)
			}
		}
		return c
	}
	lost := startDev(t, t.TempDir(), 1)
	defer stopDev(t, lost)
	c := fill(lost)
	scan := c.Iterator(client.PageSize(1))
	if !scan.Next(ctx) {
		t.Fatal(scan.Err())
	}
	feed, err := c.Watch(ctx)
	if err != nil {
		t.Fatal(err)
	}
	token := feed.Token()
	// The released format: version 1, and no cluster.
	released := append([]byte{1}, token[len(token)-16:]...)
	for _, token := range [][]byte{token, released} {
		if _, err := c.Watch(ctx, client.ResumeFrom(token)); err != nil {
			t.Errorf("token %x in its own cluster: %v", token, err)
		}
	}

	restored := startDev(t, t.TempDir(), 1)
	defer stopDev(t, restored)
	c = fill(restored)
	for _, token := range [][]byte{token, released} {
		if _, err := c.Watch(ctx, client.ResumeFrom(token)); !errors.Is(err, client.ErrHistoryExpired) {
			t.Errorf("token %x in another cluster: %v", token, err)
		}
	}
	if rest := c.Iterator(client.FromCursor(scan.Cursor())); rest.Next(ctx) || !errors.Is(rest.Err(), client.ErrBadRequest) {
		t.Errorf("a cursor in another cluster: %v", rest.Err())
	}
	expect(t, mongoClient(t, restored.MongoAddrs()[0])(fmt.Sprintf(
		`{"aggregate":"orders","pipeline":[{"$changeStream":{"resumeAfter":{"_data":"01%x"}}}],"cursor":{},"$db":"idb"}`, token)),
		`"code":286`, "NonResumableChangeStreamError")
}

// An error of a transaction's function is not returned if it comes from an outdated read.
func TestTransactionErrorFromOutdatedRead(t *testing.T) {
	t.Parallel()
	d := startDev(t, t.TempDir(), 1)
	defer stopDev(t, d)
	db, other, ctx := dial(t, d), dial(t, d).Collection("accounts"), t.Context()
	if _, err := other.Put(ctx, "first", client.D{}); err != nil {
		t.Fatal(err)
	}
	// A read in the future advances the server's clock, as a node with a fast clock would.
	if _, err := other.Get(ctx, "first", client.AtTime(time.Now().Add(4*time.Second))); err != nil {
		t.Fatal(err)
	}
	if _, err := other.Put(ctx, "first", client.D{"open": true}); err != nil {
		t.Fatal(err)
	}
	errClosed, runs := errors.New("closed"), 0
	check := func(tx *client.Tx) error {
		runs++
		var account struct {
			Open bool `idb:"open"`
		}
		if err := tx.Collection("accounts").GetInto(ctx, "first", &account); err != nil || account.Open {
			return err
		}
		_ = tx.Collection("accounts").Put("discarded", client.D{})
		return errClosed
	}
	if err := db.Transact(ctx, check); err != nil {
		t.Errorf("after an acknowledged write: %v", err)
	}
	if _, err := db.Collection("accounts").Put(ctx, "first", client.D{}); err != nil {
		t.Fatal(err)
	}
	runs = 0
	if err := db.Transact(ctx, check); err != errClosed || runs != 1 {
		t.Errorf("a current read: %v after %d runs", err, runs)
	}
	if _, err := other.Get(ctx, "discarded"); !errors.Is(err, client.ErrNotFound) {
		t.Errorf("the write of a failed function: %v", err)
	}
}
