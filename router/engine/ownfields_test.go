package engine

import (
	"slices"
	"strings"
	"testing"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/router/routertest"
	"github.com/impossibledb/idb/txn"
	"github.com/impossibledb/idb/txn/session"
)

// A loop that moves each document to the end of its query's order visits each once.
func TestPagesIgnoreLaterWrites(t *testing.T) {
	c := newOrderedCluster(t, 3, api.CollectionOptions{})
	c.insert(0, "1", "2", "3", "4")
	tx := c.session(0).Begin(session.Options{})
	write := func(id, body string) {
		if _, err := tx.Write(t.Context(), "log", api.WriteItem{Op: api.OpPut, ID: id, Body: routertest.Value(t, body)}); err != nil {
			t.Fatal(err)
		}
	}
	write("0", `{"rank":1}`)
	var visited []string
	req := api.FindRequest{Collection: "log", Sort: routertest.Value(t, `{"rank":1}`), MaxDocs: 2}
	for more := true; more && len(visited) < 20; {
		page, err := tx.Query(t.Context(), req)
		if err != nil {
			t.Fatal(err)
		}
		for _, d := range page.Docs {
			visited = append(visited, d.ID)
			write(d.ID, `{"rank":2}`)
		}
		req.Cursor, more = page.Cursor, len(page.Cursor) > 0
	}
	if !slices.Equal(visited, []string{"1", "2", "3", "4", "0"}) {
		t.Errorf("visited %v", visited)
	}
}

// Equal queries keep their own writes. Abandoned ones evict the oldest only if they keep many replaced versions.
func TestUnfinishedQueries(t *testing.T) {
	const textBytes = 8 << 20
	c := newOrderedCluster(t, 3, api.CollectionOptions{})
	c.Nodes["n1"].Router.Opts.MaxDocument = 2 * textBytes
	c.insert(0, "1", "2")
	tx := c.session(0).Begin(session.Options{})
	write := func(op api.WriteOp, body string) {
		if _, err := tx.Write(t.Context(), "log", api.WriteItem{Op: op, ID: "3", Body: routertest.Value(t, body)}); err != nil {
			t.Fatal(err)
		}
	}
	query := func(cursor []byte) (api.FindPage, error) {
		return tx.Query(t.Context(), api.FindRequest{Collection: "log", Sort: routertest.Value(t, `{"n":1}`), MaxDocs: 2, Cursor: cursor})
	}
	begin := func() []byte {
		page, err := query(nil)
		if err != nil || len(page.Cursor) == 0 {
			t.Fatal("no further page", err)
		}
		return page.Cursor
	}
	write(api.OpPut, `{"n":1}`)
	small, evicted := begin(), begin()
	write(api.OpPut, `{"n":2,"text":"`+strings.Repeat("x", textBytes)+`"}`)
	for range txn.MaxBytes/textBytes + 1 {
		begin()
	}
	if page, err := query(small); err != nil || len(page.Docs) != 1 || len(page.Docs[0].Body) > 100 {
		t.Fatalf("the first query does not end with its own version: %d documents, %v", len(page.Docs), err)
	}
	for range txn.MaxBytes/textBytes + 1 {
		write(api.OpUpdate, `{"$inc":{"n":1}}`)
		begin()
	}
	if _, err := query(evicted); api.CodeOf(err) != api.CodeTooManyItems {
		t.Errorf("the oldest query continues with %v", err)
	}
}

func TestOwnWritesKeepCreationTime(t *testing.T) {
	c := newOrderedCluster(t, 3, api.CollectionOptions{})
	c.insert(0, "1", "2")
	byCreation := api.FindRequest{Collection: "log", Sort: routertest.Value(t, `{"_createdAt":1,"_id":1}`)}
	stored, _, err := c.Find(t.Context(), "n1", &byCreation)
	if err != nil {
		t.Fatal(err)
	}
	tx := c.session(0).Begin(session.Options{})
	if _, err := tx.Write(t.Context(), "log", api.WriteItem{Op: api.OpPut, ID: "1", Body: routertest.Value(t, `{}`)}); err != nil {
		t.Fatal(err)
	}
	update := api.FindRequest{Collection: "log", Filter: routertest.Value(t, `{}`), Update: routertest.Value(t, `{"$inc":{"visits":1}}`)}
	for range 2 {
		if _, err := tx.WriteWhere(t.Context(), &session.FilterWrite{Query: update}); err != nil {
			t.Fatal(err)
		}
	}
	page, err := tx.Query(t.Context(), byCreation)
	follows := func(own, was api.Document) bool {
		return own.CreatedAt == was.CreatedAt && own.Version == was.Version+1
	}
	if err != nil || !slices.EqualFunc(page.Docs, stored, follows) {
		t.Errorf("the transaction sees %v for %v: %v", page.Docs, stored, err)
	}
}

// The document that a write by filter returns has the stored version and times, also in the reply to a retry.
func TestReturnedDocumentIsStored(t *testing.T) {
	for _, recorded := range []bool{false, true} {
		c := newOrderedCluster(t, 3, api.CollectionOptions{})
		for _, update := range []string{`{"$set":{"n":1}}`, `{"$set":{"n":2}}`, `{"$set":{"n":2}}`} {
			query := api.FindRequest{Filter: routertest.Value(t, `{"_id":"a"}`), Update: routertest.Value(t, update), Upsert: true}
			req := api.SessionWriteRequest{Collection: "log", Where: &api.WriteWhere{Query: query, Return: uint8(session.ReturnNew)}}
			if recorded {
				req.RequestID = c.session(0).Begin(session.Options{}).ID()
			}
			for range 2 {
				reply, e := c.session(0).SessionWrite(t.Context(), &req)
				stored, _, err := c.Find(t.Context(), "n1", &api.FindRequest{Collection: "log"})
				if e != nil || err != nil {
					t.Fatal(e, err)
				}
				if got, want := reply.Doc, stored[0]; got.Version != want.Version || got.CreatedAt != want.CreatedAt || got.UpdatedAt != want.UpdatedAt {
					t.Errorf("%s returns %v, and stores %v", update, got, want)
				}
			}
		}
	}
}
