package cli

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"go.mongodb.org/mongo-driver/v2/mongo"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/cmd/internal/exit"
	"github.com/impossibledb/idb/router/routertest"
)

// events lists what a query reads, as "stream version".
func (r *restoreRig) events(db *client.DB, collection string, q client.EventQuery) (all []string) {
	r.t.Helper()
	for e, err := range db.Streams(collection).Read(r.t.Context(), q) {
		r.must(err)
		all = append(all, fmt.Sprint(e.Stream, e.Version))
	}
	return all
}

func (r *restoreRig) fails(code api.Code, what string, err error) {
	r.t.Helper()
	if !exit.HasCode(err, code) {
		r.t.Errorf("%s: %v, want code %d", what, err, code)
	}
}

func (r *restoreRig) login(user string) (db *client.DB) {
	routertest.Until(r.t, "the login of "+user, func() bool {
		db, _ = client.Dial(r.t.Context(), strings.TrimPrefix(r.env[0], "IDB_ADDR="), client.WithUser(user, "p"))
		return db != nil
	})
	r.t.Cleanup(func() { _ = db.Close() })
	return db
}

func TestStreams(t *testing.T) {
	t.Parallel()
	r, ctx := newRestoreRig(t), t.Context()
	r.says(r.exits(exit.NotFound, `stream append shop.log a {"type":"t"}`), "idb stream create")
	r.run(`put shop.plain x {}`)
	r.exits(exit.Refused, `stream append shop.plain a {"type":"t"}`)
	r.exits(exit.Conflict, "stream create shop.plain")
	r.run("stream create shop.log")
	r.run("stream create shop.log")
	r.says(r.run(`stream append shop.log t/b [{"type":"t","data":{"n":1}},{"type":"u","metadata":{"by":"ada"}}] --if-version 0`), `"version":2`)
	r.run(`stream append shop.log a {"type":"t"}`)
	r.says(r.exits(exit.Conflict, `stream append shop.log t/b {"type":"t"} --if-version 1`), "is at version 2")
	r.exits(exit.Conflict, `stream append shop.log t/b {"type":"t"} --if-version 3`)
	r.run(`stream append shop.log t/b {"type":"t"} --if-version 2`)
	for _, bad := range []string{`a []`, `a {}`, `a {"type":"t","n":1}`, `a {"type":"t","data":1}`, `a [1]`, `a#1 {"type":"t"}`} {
		r.exits(exit.Refused, "stream append shop.log %s", bad)
	}
	r.says(r.run("stream read shop.log t/b --from 2 --limit 1"), `"version":2,"type":"u","data":{},"metadata":{"by":"ada"}`)
	r.exits(exit.Refused, "stream read shop.log --after nonsense")
	r.exits(exit.Refused, "stream read shop.log --reverse")

	event := client.NewEvent{Type: "t"}
	rollback := errors.New("rollback")
	for _, outcome := range []error{rollback, nil} {
		err := r.db.Transact(ctx, func(tx *client.Tx) error {
			return errors.Join(errorOf(tx.Append(ctx, "shop.log", "a", 1, event)), errorOf(tx.Append(ctx, "shop.log", "a", 2, event)),
				tx.Collection("shop.plain").Put("y", client.D{}), outcome)
		})
		if !errors.Is(err, outcome) {
			t.Fatal(err)
		}
	}
	tx := r.db.Begin()
	if e, ok := errors.AsType[*client.Error](errorOf(tx.Append(ctx, "shop.log", "a", 1, event))); !ok || e.Code != api.CodeVersionConflict || e.Version != 3 {
		t.Errorf("a conflict in a transaction: %+v", e)
	}
	tx.Rollback(ctx)
	order := []string{"t/b1", "t/b2", "a1", "t/b3", "a2", "a3"}
	for want, q := range map[string]client.EventQuery{
		strings.Join(order, " "): {PageSize: 2},
		"t/b1 t/b2 t/b3":         {Stream: "t/b", PageSize: 1},
		"t/b2 t/b3":              {Stream: "t/b", FromVersion: 2},
		"a3 a2 a1":               {Stream: "a", Reverse: true, PageSize: 2},
		"a2 a1":                  {Stream: "a", Reverse: true, FromVersion: 2},
		"":                       {Stream: "t"},
	} {
		if got := strings.Join(r.events(r.db, "shop.log", q), " "); got != want {
			t.Errorf("%+v: %s, want %s", q, got, want)
		}
	}

	t.Run("other writes", func(t *testing.T) {
		r := &restoreRig{t, r.db, r.dev, r.env}
		log, first := r.db.Collection("shop.log"), api.EventID("a", 1)
		for _, change := range []string{
			`put shop.log x {}`, `put shop.log ` + first + ` {}`, `update shop.log ` + first + ` {"$set":{"type":"x"}}`, `delete shop.log ` + first,
			`aggregate shop.plain [{"$out":"shop.log"}]`, `aggregate shop.plain [{"$match":{"no":1}},{"$out":"shop.log"}]`,
			`aggregate shop.plain [{"$merge":"shop.log"}]`, `collection rename shop.plain shop.log --replace`,
		} {
			r.exits(exit.Conflict, "%s", change)
		}
		before := r.moment()
		r.run(`stream append shop.log c {"type":"u"}`)
		order = append(order, "c1")
		if code, out, _ := runCLI(t, "", r.env, "collection", "revert", "shop.log", "--to", before); code == exit.OK || code == exit.Usage {
			t.Errorf("a revert: exit code %d, %s", code, out)
		}
		r.exits(exit.Refused, "index create shop.log data.at --ttl 1s")
		r.exits(exit.Refused, "index drop shop.log position_1")
		r.fails(api.CodeBadPolicy, "removing the policy", errorOf(log.SetPolicy(ctx, api.PolicyChange{Kind: api.PolicyStreams})))
		r.fails(api.CodeWriteRejected, "a restored write", errorOf(log.Put(ctx, first, client.D{}, client.Restored(1, 1))))
		body := func(version uint64) client.Raw { return (&api.NewEvent{Type: "t"}).Body("a", version) }
		r.fails(api.CodeWriteRejected, "a gap", r.db.Transact(ctx, func(tx *client.Tx) error {
			_, _ = tx.Collection("shop.log").Exists(ctx, api.EventID("a", 4))
			return tx.Collection("shop.log").Insert(api.EventID("a", 5), body(5))
		}))
		r.fails(api.CodeWriteRejected, "a gap behind a deleted event", r.db.Transact(ctx, func(tx *client.Tx) error {
			c := tx.Collection("shop.log")
			return errors.Join(c.Insert(api.EventID("a", 4), body(4)), c.Delete(api.EventID("a", 4)), c.Insert(api.EventID("a", 5), body(5)))
		}))
		m := r.mongo().Collection("log")
		for what, err := range map[string]error{
			"insert": errorOf(m.InsertOne(ctx, bsonOf("type", "t"))), "delete": errorOf(m.DeleteMany(ctx, bsonOf())),
			"update": errorOf(m.UpdateMany(ctx, bsonOf(), bsonOf("$set", bsonOf("type", "x")))),
		} {
			if _, rejected := errors.AsType[mongo.ServerError](err); !rejected {
				t.Errorf("MongoDB's %s: %v", what, err)
			}
		}
		if n, err := m.CountDocuments(ctx, bsonOf("type", "t")); n != 5 {
			t.Errorf("%d events, %v", n, err)
		}
	})

	t.Run("a page costs its size", func(t *testing.T) {
		r := &restoreRig{t, r.db, r.dev, r.env}
		r.run("stream create many")
		r.run("index create many position --wait 30s") // the collection has it, but may still be building it
		for i := range 4 {
			r.must(errorOf(r.db.Streams("many").Append(ctx, fmt.Sprint("s", i), client.NoStream, slices.Repeat([]client.NewEvent{event}, 500)...)))
		}
		examined := func() (docs uint64) {
			var reply api.QueriesReply
			conn, err := r.db.Connect(ctx)
			r.must(err)
			defer conn.Close()
			r.must(conn.Do(ctx, api.KindQueries, &api.QueriesRequest{}, &reply))
			for _, n := range reply.Nodes {
				for _, s := range n.Queries {
					docs += s.Docs
				}
			}
			return docs
		}
		for _, q := range []client.EventQuery{{PageSize: 100}, {PageSize: 25, Stream: "s1"}, {PageSize: 25, Stream: "s1", Reverse: true}} {
			before := examined()
			read := uint64(len(r.events(r.db, "many", q)))
			if cost := examined() - before; cost < read || cost > 5*read {
				t.Errorf("%+v: %d documents were examined for %d events", q, cost, read)
			}
		}
	})

	t.Run("follow", func(t *testing.T) {
		r := &restoreRig{t, r.db, r.dev, r.env}
		for _, stream := range []string{"", "a"} {
			appended := make(chan error, 1)
			have := len(r.events(r.db, "shop.log", client.EventQuery{Stream: stream}))
			for e, err := range r.db.Streams("shop.log").Read(ctx, client.EventQuery{Stream: stream, Follow: true}) {
				r.must(err)
				if have--; have == 0 {
					go func() {
						appended <- errorOf(r.db.Streams("shop.log").Append(context.WithoutCancel(ctx), "a", client.AnyVersion, event))
					}()
				} else if have < 0 {
					order = append(order, fmt.Sprint(e.Stream, e.Version))
					break
				}
			}
			r.must(<-appended)
		}
	})

	t.Run("restore", func(t *testing.T) {
		r, dir := &restoreRig{t, r.db, r.dev, r.env}, t.TempDir()
		want := r.run("stream read shop.log")
		r.run("backup create %s", dir)
		r.run("backup restore %s --collection shop.log --into copy", dir)
		if got := r.run("stream read copy"); got != want {
			t.Errorf("restored:\n%s\nwant:\n%s", got, want)
		}
		r.exits(exit.Conflict, "delete copy %s", api.EventID("a", 1))
		r.run("collection rename copy renamed")
		r.run(`stream append renamed t/b {"type":"t"} --if-version 3`)
		if got := r.events(r.db, "renamed", client.EventQuery{}); !slices.Equal(got, append(order, "t/b4")) {
			t.Errorf("after the restore: %v", got)
		}
		r.run("check")
	})

	r.must(r.db.SetRole(ctx, client.Role{Name: "tenant", Grants: []client.Grant{{Rights: api.RightRead | api.RightWrite, On: "shop.log", Prefix: "t/"}}}))
	r.must(r.db.CreateUser(ctx, "root", "p", "admin"))
	r.must(r.login("root").CreateUser(ctx, "ann", "p", "tenant"))
	ann := r.login("ann")
	r.must(errorOf(ann.Streams("shop.log").Append(ctx, "t/b", 3, event)))
	r.fails(api.CodeNotAllowed, "an append outside the prefix", errorOf(ann.Streams("shop.log").Append(ctx, "a", 0, event)))
	if got := strings.Join(r.events(ann, "shop.log", client.EventQuery{PageSize: 1}), " "); got != "t/b1 t/b2 t/b3 t/b4" {
		t.Errorf("a user with a prefix reads %s", got)
	}
}
