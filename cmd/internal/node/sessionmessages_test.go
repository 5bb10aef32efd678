package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/client/login"
	"github.com/impossibledb/idb/client/wire"
	"github.com/impossibledb/idb/router/routertest"
)

// thinTx is a client's side of a transaction in session messages.
type thinTx struct {
	t     *testing.T
	conn  *wire.Conn
	began api.SessionBeginReply
	token []byte
}

func beginThin(t *testing.T, conn *wire.Conn, req api.SessionBeginRequest) *thinTx {
	t.Helper()
	tx := &thinTx{t: t, conn: conn}
	if err := conn.Do(t.Context(), api.KindSessionBegin, &req, &tx.began); err != nil {
		t.Fatal(err)
	}
	return tx
}

func rawJSON(t *testing.T, text string) []byte {
	t.Helper()
	raw, err := doc.Form2.FromJSON([]byte(text))
	if err != nil {
		t.Fatal(err)
	}
	return raw
}

func wantCode(t *testing.T, what string, err error, want api.Code) {
	t.Helper()
	if got := api.CodeOf(err); got != want {
		t.Fatalf("%s: got %s (%v), want %s", what, got, err, want)
	}
}

func (tx *thinTx) send(req api.SessionWriteRequest) (reply api.SessionWriteReply, err error) {
	req.Transaction = tx.began.Transaction
	if err = tx.conn.Do(tx.t.Context(), api.KindSessionWrite, &req, &reply); err == nil {
		tx.token = reply.Token
	}
	return reply, err
}

func (tx *thinTx) write(op api.WriteOp, collection, id, body string) error {
	item := api.WriteItem{Op: op, ID: id}
	if body != "" {
		item.Body = rawJSON(tx.t, body)
	}
	_, err := tx.send(api.SessionWriteRequest{Collection: collection, Items: []api.WriteItem{item}})
	return err
}

func (tx *thinTx) update(collection, filter, update string, w api.WriteWhere) (api.SessionWriteReply, error) {
	w.Query.Filter, w.Query.Update = rawJSON(tx.t, filter), rawJSON(tx.t, update)
	return tx.send(api.SessionWriteRequest{Collection: collection, Where: &w})
}

func (tx *thinTx) get(collection, id string, lock bool) (body string, err error) {
	var r api.GetResult
	err = tx.conn.Do(tx.t.Context(), api.KindSessionGet, &api.SessionGetRequest{Transaction: tx.began.Transaction, Collection: collection, ID: id, ForUpdate: lock}, &r)
	if err == nil && r.Error != nil {
		return "", r.Error
	}
	return doc.Raw(r.Doc.Body).String(), err
}

// find returns the IDs of all pages.
func (tx *thinTx) find(q api.FindRequest) (ids []string, err error) {
	for more := true; more && err == nil; more = len(q.Cursor) > 0 {
		body := api.Append(nil, &api.SessionQueryRequest{Transaction: tx.began.Transaction, Query: q})
		err = tx.conn.Stream(tx.t.Context(), api.KindSessionQuery, body, func(part []byte) error {
			var page api.FindPage
			err := api.Decode(part, &page)
			for _, d := range page.Docs {
				ids = append(ids, d.ID)
			}
			q.Cursor = page.Cursor
			return err
		})
	}
	return ids, err
}

func (tx *thinTx) commitAt(conn *wire.Conn) (reply api.CommitReply, err error) {
	err = conn.Do(tx.t.Context(), api.KindSessionCommit, &api.SessionEndRequest{Transaction: tx.began.Transaction, Token: tx.token}, &reply)
	return reply, err
}

func (tx *thinTx) commit() error {
	_, err := tx.commitAt(tx.conn)
	return err
}

func TestSessionMessages(t *testing.T) {
	t.Parallel()
	s := &securedDev{Dev: startStable(t), t: t}
	t.Cleanup(func() { stopDev(t, s.Dev) })
	ctx := t.Context()
	s.must(dial(t, s.Dev).CreateUser(ctx, "admin", "p", "admin"))
	s.admin = s.dial("admin")
	s.user("de", client.Grant{Rights: api.RightRead | api.RightWrite, On: "u", Prefix: "DE/"})
	s.put("u", "FR/secret", client.D{"k": 1})
	s.must(s.index("u", client.Index{Fields: []string{"k"}, Unique: true}))
	here, there := connect(t, s.Addrs()[0], "admin"), connect(t, s.Addrs()[1], "admin")
	var plain api.SessionBeginRequest
	begin := func(t *testing.T, conn *wire.Conn, req api.SessionBeginRequest) *thinTx {
		t.Helper()
		awaitResolved(t, s.Dev)
		return beginThin(t, conn, req)
	}
	stored := func(t *testing.T, collection, id, want string) {
		t.Helper()
		d, err := s.admin.Collection(collection).Get(ctx, id)
		if want == "" && errors.Is(err, client.ErrNotFound) {
			return
		}
		if err != nil || d.Body().String() != want {
			t.Fatalf("%s/%s is %v (%v), want %q", collection, id, d, err, want)
		}
	}
	ok := func(t *testing.T, err error) {
		t.Helper()
		wantCode(t, "request", err, api.CodeOK)
	}

	t.Run("reads see writes", func(t *testing.T) {
		tx := begin(t, here, plain)
		for _, id := range []string{"a", "b", "c"} {
			ok(t, tx.write(api.OpInsert, "own", id, `{"n":1,"pad":"`+strings.Repeat("x", 600<<10)+`"}`))
		}
		for _, q := range []api.FindRequest{{Collection: "own", MaxBytes: 4 << 20}, {Collection: "own", MaxDocs: 1}} {
			if ids, err := tx.find(q); fmt.Sprint(ids) != "[a b c]" {
				t.Errorf("find: %v, %v", ids, err)
			}
		}
		if r, err := tx.update("own", `{"n":1}`, `{"$unset":{"pad":1},"$inc":{"n":1}}`, api.WriteWhere{}); err != nil || r.Modified != 3 {
			t.Fatalf("update: %+v, %v", r, err)
		}
		ok(t, tx.write(api.OpUpdate, "own", "b", `{"$bit":{"n":{"or":4}}}`))
		ok(t, tx.write(api.OpUpdate, "own", "b", `{"$set":{"z":1,"y":1}}`))
		if body, err := tx.get("own", "b", false); body != `{"n":6,"y":1,"z":1}` {
			t.Errorf("updates by ID: %s, %v", body, err)
		}
		ok(t, tx.write(api.OpDelete, "own", "c", ""))
		_, err := tx.get("own", "c", false)
		wantCode(t, "a deleted document", err, api.CodeNotFound)
		stored(t, "own", "a", "")
		ok(t, tx.commit())
		stored(t, "own", "a", `{"n":2}`)
		stored(t, "own", "b", `{"n":6,"y":1,"z":1}`)
		stored(t, "own", "c", "")
	})

	t.Run("conflict and rollback", func(t *testing.T) {
		s.put("c", "a", client.D{"n": 1})
		tx := begin(t, here, plain)
		_, err := tx.find(api.FindRequest{Collection: "c", Filter: rawJSON(t, `{"n":2}`)})
		ok(t, err)
		s.put("c", "phantom", client.D{"n": 2})
		ok(t, tx.write(api.OpPut, "c", "b", `{}`))
		wantCode(t, "commit after a phantom", tx.commit(), api.CodeTxnConflict)
		again := begin(t, here, api.SessionBeginRequest{Retry: &tx.began})
		if again.began.Born != tx.began.Born || again.began.Attempt != 2 {
			t.Errorf("%+v retries %+v", again.began, tx.began)
		}
		ok(t, again.write(api.OpPut, "c", "b", `{}`))
		ok(t, here.Do(ctx, api.KindSessionRollback, &api.SessionEndRequest{Transaction: again.began.Transaction}, nil))
		wantCode(t, "commit after a rollback", again.commit(), api.CodeTxnAborted)
		stored(t, "c", "b", "")
		wantCode(t, "read-only", begin(t, here, api.SessionBeginRequest{ReadOnly: true}).write(api.OpPut, "c", "b", `{}`), api.CodeBadRequest)
	})

	t.Run("lost commit", func(t *testing.T) {
		for _, docs := range []int{1, 12} { // in one shard group, and in several
			name := fmt.Sprint("lost", docs)
			increment := func() *thinTx {
				tx := begin(t, here, plain)
				for i := range docs {
					ok(t, tx.write(api.OpUpsert, name, fmt.Sprint("d", i), `{"$inc":{"n":1}}`))
				}
				return tx
			}
			tx := increment()
			wantCode(t, "commit without the token", (&thinTx{t: t, conn: here, began: tx.began}).commit(), api.CodeBadRequest)
			first, err := tx.commitAt(here)
			ok(t, err)
			for _, conn := range []*wire.Conn{there, here} {
				if r, err := tx.commitAt(conn); err != nil || r.Time != first.Time || !r.Duplicate {
					t.Fatalf("a committed transaction is reported as %+v, %v", r, err)
				}
			}
			// A commit that is delayed until its outcome has been reported has no effect.
			tx = increment()
			_, err = tx.commitAt(there)
			wantCode(t, "outcome at another node", err, api.CodeTxnAborted)
			wantCode(t, "the delayed commit", tx.commit(), api.CodeTxnAborted)
			stored(t, name, fmt.Sprint("d", docs-1), `{"n":1}`)
		}
	})

	t.Run("unique values", func(t *testing.T) {
		s.put("u", "a", client.D{"k": 10})
		tx := begin(t, here, plain)
		ok(t, tx.write(api.OpUpdate, "u", "a", `{"$inc":{"k":1}}`))
		ok(t, tx.write(api.OpInsert, "u", "b", `{"k":10}`))
		ok(t, tx.write(api.OpDelete, "u", "b", ""))
		ok(t, tx.write(api.OpInsert, "u", "c", `{"k":10}`))
		_, err := tx.update("u", `{"k":{"$gte":10}}`, `{"$inc":{"k":1}}`, api.WriteWhere{})
		ok(t, err)
		ok(t, tx.commit())
		stored(t, "u", "c", `{"k":11}`)

		for name, duplicate := range map[string]func(*thinTx) error{
			"stored": func(tx *thinTx) error { return tx.write(api.OpPut, "u", "e", `{"k":11}`) },
			"own":    func(tx *thinTx) error { return tx.write(api.OpPut, "u", "e", `{"k":20}`) },
			"by filter": func(tx *thinTx) error {
				_, err := tx.update("u", `{"k":11}`, `{"$set":{"k":12}}`, api.WriteWhere{})
				return err
			},
		} {
			tx = begin(t, here, plain)
			ok(t, tx.write(api.OpInsert, "u", "d", `{"k":20}`))
			wantCode(t, "a duplicate at the write, "+name, duplicate(tx), api.CodeDuplicateValue)
			_, err = tx.get("u", "d", false)
			wantCode(t, "a read after a failed write", err, api.CodeTxnAborted)
		}

		tx = begin(t, here, plain)
		ok(t, tx.write(api.OpInsert, "u", "d", `{"k":20}`))
		s.put("u", "faster", client.D{"k": 20})
		awaitResolved(t, s.Dev)
		wantCode(t, "a duplicate after the write", tx.commit(), api.CodeDuplicateValue)

		tx = begin(t, here, plain)
		_, err = tx.find(api.FindRequest{Collection: "u", Filter: rawJSON(t, `{"k":30}`)})
		ok(t, err)
		s.put("u", "later", client.D{"k": 30})
		wantCode(t, "a value that was free in the snapshot", tx.write(api.OpInsert, "u", "d", `{"k":30}`), api.CodeTxnConflict)
	})

	t.Run("unique values in Go", func(t *testing.T) {
		swap := func(tx *client.Tx) error {
			return errors.Join(tx.Collection("u").Put("a", client.D{"k": 11}), tx.Collection("u").Put("c", client.D{"k": 12}))
		}
		awaitResolved(t, s.Dev)
		tx := s.admin.Begin(client.TxCheckUnique())
		err := swap(tx)
		if _, commit := tx.Commit(ctx); !errors.Is(err, client.ErrDuplicate) || !errors.Is(commit, client.ErrDuplicate) {
			t.Errorf("with the option: %v; commit: %v", err, commit)
		}
		ok(t, s.admin.Transact(ctx, swap))
	})

	t.Run("write by filter alone", func(t *testing.T) {
		for i := range 6 {
			s.put("alone", fmt.Sprint("d", i), client.D{"n": []any{i, "text"}[i/5]})
		}
		alone := &thinTx{t: t, conn: there}
		r, err := alone.update("alone", `{"n":3}`, `{"$inc":{"n":10}}`, api.WriteWhere{Return: 2})
		if err != nil || r.Time == 0 || doc.Raw(r.Doc.Body).String() != `{"n":13}` {
			t.Fatalf("%+v, %v", r, err)
		}
		_, err = alone.update("alone", `{}`, `{"$inc":{"n":1}}`, api.WriteWhere{})
		wantCode(t, "an increment of a string", err, api.CodeQueryFailed)
		stored(t, "alone", "d0", `{"n":0}`)
		r, err = alone.update("alone", `{}`, `{"$inc":{"n":1}}`, api.WriteWhere{Batched: true, Query: api.FindRequest{MaxDocs: 2}})
		if err != nil || r.Modified == 0 || r.Next != fmt.Sprint("d", r.Modified-1) || !strings.HasPrefix(fmt.Sprint(r.Error), "partly done") {
			t.Errorf("a batched write that fails late: %+v, %v", r, err)
		}
		stored(t, "alone", "d0", `{"n":1}`)
		wantCode(t, "a write by ID", alone.write(api.OpPut, "alone", "x", `{}`), api.CodeBadRequest)
	})

	t.Run("retried write by filter", func(t *testing.T) {
		s.put("u", "DE/once", client.D{"k": 500})
		req := api.SessionWriteRequest{Collection: "u", RequestID: s.admin.NewRequestID(), Where: &api.WriteWhere{
			Return: 2, Query: api.FindRequest{Filter: rawJSON(t, `{"k":{"$gte":500}}`), Update: rawJSON(t, `{"$inc":{"k":1}}`)},
		}}
		var first uint64
		for _, addr := range s.Addrs() {
			r, err := (&thinTx{t: t, conn: connect(t, addr, "de")}).send(req)
			ok(t, err)
			if first = cmp.Or(first, r.Time); r.Modified != 1 || r.Time != first || doc.Raw(r.Doc.Body).String() != `{"k":501}` {
				t.Fatalf("the retry returns %+v", r)
			}
		}
		stored(t, "u", "DE/once", `{"k":501}`)
		_, err := s.admin.Collection("u").Delete(ctx, "DE/once")
		ok(t, err)

		narrow := &thinTx{t: t, conn: connect(t, s.Addrs()[0], "de")}
		for _, name := range []string{"alone", api.SessionRecords} {
			req.Collection, req.RequestID = name, s.admin.NewRequestID()
			_, err = narrow.send(req)
			wantCode(t, name, err, api.CodeNotAllowed)
		}
		req.Collection, req.RequestID.Time = "u", 1
		_, err = narrow.send(req)
		wantCode(t, "an old ID", err, api.CodeOutcomeExpired)
	})

	t.Run("narrow role", func(t *testing.T) {
		conn := connect(t, s.Addrs()[2], "de")
		tx := begin(t, conn, plain)
		ok(t, tx.write(api.OpPut, "u", "DE/1", `{"k":100}`))
		if r, err := tx.update("u", `{}`, `{"$set":{"seen":true}}`, api.WriteWhere{}); err != nil || r.Matched != 1 {
			t.Errorf("update of all: %+v, %v", r, err)
		}
		_, err := tx.get("u", "FR/secret", false)
		wantCode(t, "get", err, api.CodeNotAllowed)
		ok(t, tx.commit())
		stored(t, "u", "FR/secret", `{"k":1}`)
		wantCode(t, "put", begin(t, conn, plain).write(api.OpPut, "u", "FR/2", `{}`), api.CodeNotAllowed)
		err = begin(t, conn, plain).write(api.OpPut, "u", "DE/2", `{"k":1}`)
		var values api.UniqueValuesReply
		ok(t, conn.Do(ctx, api.KindUniqueValues, &api.UniqueValuesRequest{Collection: "u", Docs: []api.Document{{ID: "DE/2", Body: rawJSON(t, `{"k":1}`)}}}, &values))
		if v := values.Values[0]; api.CodeOf(err) != api.CodeDuplicateValue || strings.Contains(fmt.Sprint(err, v.Error, v.Holder), "secret") {
			t.Errorf("a duplicate of an unreadable document: %v; %+v", err, v)
		}

		// What one user has read stays that user's, also on the same connection.
		conn = connect(t, s.Addrs()[2], "admin")
		tx = begin(t, conn, plain)
		ok(t, tx.write(api.OpPut, "u", "DE/3", `{"k":103}`))
		ok(t, login.Do(ctx, conn, "de", "p"))
		_, err = tx.get("u", "DE/3", false)
		wantCode(t, "the transaction of another user", err, api.CodeTxnAborted)
		wantCode(t, "its commit", tx.commit(), api.CodeBadRequest)
		wantCode(t, "no login", connect(t, s.Addrs()[0], "").Do(ctx, api.KindSessionBegin, &plain, &tx.began), api.CodeNotLoggedIn)
	})

	t.Run("limits", func(t *testing.T) {
		locks := func() (n int) {
			for _, x := range s.nodes {
				for _, g := range x.host.Groups() {
					n += g.PessimisticLockCount()
				}
			}
			return n
		}
		s.put("limits", "a", client.D{})
		ok(t, here.Close())
		conn := connect(t, s.Addrs()[0], "admin")
		tx := begin(t, conn, api.SessionBeginRequest{TimeoutMillis: 60_000, IdleMillis: 1000})
		_, err := tx.get("limits", "a", true)
		ok(t, err)
		routertest.Until(t, "an idle transaction to end", func() bool { return locks() == 0 })
		wantCode(t, "commit", tx.commit(), api.CodeTxnAborted)

		tx = begin(t, conn, api.SessionBeginRequest{TimeoutMillis: 60_000})
		big := api.SessionWriteRequest{Collection: "limits", Items: []api.WriteItem{{Op: api.OpPut, ID: "big", Body: rawJSON(t, `{"pad":"`+strings.Repeat("x", 8<<20)+`"}`)}}}
		for n := 0; n < 8 && err == nil; n++ {
			_, err = tx.send(big)
		}
		wantCode(t, "64 MiB", err, api.CodeFrameTooLarge)

		_, err = begin(t, conn, api.SessionBeginRequest{TimeoutMillis: 60_000}).get("limits", "a", true)
		ok(t, err)
		for range 999 {
			begin(t, conn, plain)
		}
		wantCode(t, "too many", conn.Do(context.Background(), api.KindSessionBegin, &plain, &tx.began), api.CodeTooManyRequests)
		ok(t, conn.Close())
		routertest.Until(t, "the locks and the memory of a closed connection to be released", func() bool {
			bytes, _ := s.nodes[0].engine.Memory.Transactions.Usage()
			return locks() == 0 && bytes == 0
		})
	})
}
