package node

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
)

// TestPrefixes: somebody whose role is for IDs with a prefix finds no other document on any way.
func TestPrefixes(t *testing.T) {
	t.Parallel()
	d := startDev(t, t.TempDir(), 1)
	defer stopDev(t, d)
	open, ctx := dial(t, d), t.Context()
	for i := range 6 {
		land := []string{"US/", "DE/"}[i%2]
		if _, err := open.Collection("orders").Put(ctx, fmt.Sprint(land, i), map[string]any{"land": land, "n": i}); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := open.Collection("orders").CreateIndex(ctx, client.Index{Fields: []string{"n"}}); err != nil {
		t.Fatal(err)
	}
	if _, err := open.Collection("orders").Put(ctx, "FR/9", map[string]any{"land": "FR/", "n": 9}); err != nil {
		t.Fatal(err)
	}
	as := func(user string) *client.DB {
		db, err := client.Dial(ctx, d.Addrs()[0], client.WithUser(user, "p"))
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = db.Close() })
		return db
	}
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	must(open.CreateUser(ctx, "ada", "p", "admin"))
	ada := as("ada")
	both := api.RightRead | api.RightWrite
	must(ada.SetRole(ctx, client.Role{Name: "us", Grants: []client.Grant{{Rights: both, On: "orders", Prefix: "US/"}}}))
	must(ada.SetRole(ctx, client.Role{Name: "de", Grants: []client.Grant{{Rights: both, On: "orders", Prefix: "DE/"}}}))
	must(ada.SetRole(ctx, client.Role{Name: "sender", Grants: []client.Grant{{Rights: api.RightWrite, On: "orders"}, {Rights: api.RightRead, On: "orders", Prefix: "FR/"}}}))
	must(ada.CreateUser(ctx, "sam", "p", "sender"))
	must(ada.CreateUser(ctx, "bob", "p", "us"))
	must(ada.CreateUser(ctx, "eve", "p", "us", "de"))
	if err := ada.SetRole(ctx, client.Role{Name: "bad", Grants: []client.Grant{{Rights: api.RightManage, On: "orders", Prefix: "US/"}}}); err == nil {
		t.Error("a right to manage documents with a prefix")
	}

	bob, eve := as("bob"), as("eve")
	orders := bob.Collection("orders")
	// What finds documents, and the numbers n that it finds.
	found := map[string]func(ctx context.Context, c *client.Collection, db *client.DB) (string, error){
		"scan": func(ctx context.Context, c *client.Collection, _ *client.DB) (string, error) {
			return idsOf(ctx, c.Iterator())
		},
		"find": func(ctx context.Context, c *client.Collection, _ *client.DB) (string, error) {
			return idsOf(ctx, c.FindIterator(nil))
		},
		"find sorted": func(ctx context.Context, c *client.Collection, _ *client.DB) (string, error) {
			return idsOf(ctx, c.FindIterator(map[string]any{"n": map[string]any{"$gte": 0}}, client.Sort("n")))
		},
		"find others": func(ctx context.Context, c *client.Collection, _ *client.DB) (string, error) {
			return idsOf(ctx, c.FindIterator(map[string]any{"land": "FR/"}))
		},
		"count": func(ctx context.Context, c *client.Collection, _ *client.DB) (string, error) {
			return upTo(c.Count(ctx))
		},
		"count where": func(ctx context.Context, c *client.Collection, _ *client.DB) (string, error) {
			return upTo(c.CountWhere(ctx, map[string]any{"n": map[string]any{"$gte": 0}}))
		},
		"distinct": func(ctx context.Context, c *client.Collection, _ *client.DB) (string, error) {
			all, err := c.Distinct(ctx, "n", nil)
			return upTo(uint64(len(all)), err)
		},
		"aggregate": func(ctx context.Context, c *client.Collection, _ *client.DB) (string, error) {
			var n uint64
			for _, err := range c.Aggregate(ctx, []any{map[string]any{"$match": map[string]any{}}, map[string]any{"$sort": map[string]any{"n": 1}}}) {
				if err != nil {
					return "", err
				}
				n++
			}
			return upTo(n, nil)
		},
		"changes": func(ctx context.Context, _ *client.Collection, db *client.DB) (string, error) {
			page, err := db.Changes(ctx, client.ChangesQuery{Collection: "orders"})
			if err != nil {
				return "", err
			}
			ids := map[string]bool{}
			for _, c := range page.Changes {
				ids[c.ID] = true
			}
			return strings.Join(slices.Sorted(maps.Keys(ids)), " "), nil
		},
		"transaction": func(ctx context.Context, _ *client.Collection, db *client.DB) (ids string, err error) {
			err = db.Transact(ctx, func(tx *client.Tx) error {
				c := tx.Collection("orders")
				n, err := c.Count(ctx)
				if err != nil {
					return err
				}
				ids, _ = upTo(n, nil)
				return c.Put("US/0", map[string]any{"land": "US/", "n": 0})
			})
			return ids, err
		},
	}
	for _, way := range slices.Sorted(maps.Keys(found)) {
		want, wantBoth := "US/0 US/2 US/4", "DE/1 DE/3 DE/5 US/0 US/2 US/4"
		if way == "find others" {
			want, wantBoth = "", ""
		}
		if got, err := found[way](ctx, orders, bob); err != nil || got != want {
			t.Errorf("%s: %q, %v; want what begins with US/", way, got, err)
		}
		if got, err := found[way](ctx, eve.Collection("orders"), eve); err != nil || got != wantBoth && got != "6" {
			t.Errorf("%s with two prefixes: %q, %v", way, got, err)
		}
	}
	inOrder := func(it *client.Iterator) (ids string) {
		for it.Next(ctx) {
			ids += it.Document().ID + " "
		}
		must(it.Err())
		return ids
	}
	wide := eve.Collection("orders")
	for _, tc := range []struct{ what, got, want string }{
		{"pages", inOrder(wide.Iterator(client.PageSize(2))), "DE/1 DE/3 DE/5 US/0 US/2 US/4 "},
		{"pages backwards", inOrder(wide.Iterator(client.PageSize(2), client.Reverse())), "US/4 US/2 US/0 DE/5 DE/3 DE/1 "},
		{"one prefix", inOrder(wide.Iterator(client.Prefix("DE/"))), "DE/1 DE/3 DE/5 "},
		{"sorted and limited", inOrder(wide.FindIterator(nil, client.Sort("-n"), client.Limit(4))), "DE/5 US/4 DE/3 US/2 "},
	} {
		if tc.got != tc.want {
			t.Errorf("%s with two prefixes: %s, want %s", tc.what, tc.got, tc.want)
		}
	}

	// A feed tells of the documents within, and ends commits where its reader sees them end.
	followed := map[string]*client.Feed{}
	for name, db := range map[string]*client.DB{"US/": bob, "US/ DE/": eve} {
		f, err := db.Collection("orders").Watch(ctx)
		must(err)
		defer f.Close(ctx)
		followed[name] = f
	}
	must(ada.Transact(ctx, func(tx *client.Tx) error {
		for _, id := range []string{"DE/1", "FR/9", "US/0", "ZA/1"} {
			if err := tx.Collection("orders").Put(id, map[string]any{"n": 0}); err != nil {
				return err
			}
		}
		return nil
	}))
	_, err := ada.Collection("orders").Put(ctx, "US/2", map[string]any{"n": 2})
	must(err)
	for name, f := range followed {
		got, want := map[string]bool{}, map[string]bool{"US/0": false, "US/2": false}
		if name != "US/" {
			want = map[string]bool{"US/0": false, "US/2": false, "DE/1": true}
		}
		for range want {
			e := nextEvent(t, f, true)
			got[e.Document.ID] = e.More
		}
		// Which of the two comes first follows from their partitions.
		if name != "US/" && got["US/0"] {
			want["US/0"], want["DE/1"] = true, false
		}
		if !maps.Equal(got, want) {
			t.Errorf("a feed of %s: %v, want %v", name, got, want)
		}
	}
	refused := map[string]func() error{
		"get":     func() error { _, err := orders.Get(ctx, "DE/1"); return err },
		"get two": func() error { _, err := orders.GetMany(ctx, []string{"US/0", "DE/1"}); return err },
		"put":     func() error { _, err := orders.Put(ctx, "DE/1", map[string]any{}); return err },
		"delete":  func() error { _, err := orders.Delete(ctx, "DE/1"); return err },
		"history": func() (err error) {
			for _, err = range orders.History(ctx, "DE/1") {
			}
			return err
		},
		"scan": func() error { _, err := idsOf(ctx, orders.Iterator(client.Prefix("DE/"))); return err },
		"transaction": func() error {
			return bob.Transact(ctx, func(tx *client.Tx) error {
				return tx.Collection("orders").Put("DE/1", map[string]any{})
			})
		},
		"lock": func() error {
			return bob.Transact(ctx, func(tx *client.Tx) error {
				_, err := tx.Collection("orders").GetForUpdate(ctx, "DE/1")
				return err
			})
		},
		"drop":    func() error { return bob.DropCollection(ctx, "orders") },
		"entries": func() error { _, err := idsOf(ctx, bob.Collection("orders#").Iterator()); return err },
		"feed of all": func() error {
			f, err := bob.Watch(ctx)
			if err == nil {
				f.TryNext(ctx, 0)
				err = f.Err()
			}
			return err
		},
	}
	for _, way := range slices.Sorted(maps.Keys(refused)) {
		if err := refused[way](); codeOfClient(err) != api.CodeNotAllowed {
			t.Errorf("%s beyond the prefix: %v", way, err)
		}
	}
	if _, err := orders.Put(ctx, "US/8", map[string]any{"n": 8}); err != nil {
		t.Errorf("a write within the prefix: %v", err)
	}
	if got, err := idsOf(ctx, as("eve").Collection("orders").FindIterator(map[string]any{"_id": "DE/1"})); err != nil || got != "DE/1" {
		t.Errorf("one of two prefixes, by the ID: %q, %v", got, err)
	}
	if all, err := orders.IndexStatus(ctx); err != nil || len(all) != 1 || len(all[0].Groups) > 0 {
		t.Errorf("bob sees of indexes: %+v, %v", all, err)
	}
	// The right to write alone gives no document back.
	sam := as("sam")
	for _, tc := range []struct {
		id   string
		want api.Code
	}{{"US/8", api.CodeNotAllowed}, {"FR/9", api.CodeOK}} {
		c, change := sam.Collection("orders"), client.Set("n", 9)
		_, plain := c.Update(ctx, tc.id, change)
		blind := sam.Transact(ctx, func(tx *client.Tx) error { return tx.Collection("orders").Put(tc.id, map[string]any{"n": 9}) })
		if err := errors.Join(plain, blind); err != nil {
			t.Errorf("writes of %s: %v", tc.id, err)
		}
		if _, err := c.Update(ctx, tc.id, change, client.ReturnDoc()); codeOfClient(err) != tc.want {
			t.Errorf("an update that gives %s back: %v", tc.id, err)
		}
		tx := sam.Begin()
		if _, err := tx.Collection("orders").GetForUpdate(ctx, tc.id); codeOfClient(err) != tc.want {
			t.Errorf("a lock of %s: %v", tc.id, err)
		}
		tx.Rollback(ctx)
	}
	if own, err := bob.Access(ctx); err != nil || len(own.Users) != 1 || own.Users[0].Name != "bob" || len(own.Roles) != 1 {
		t.Errorf("bob sees of users and roles: %+v, %v", own, err)
	}
	do := mongoClient(t, d.MongoAddrs()[0])
	if got := mongoLogIn(t, do, "bob", "p"); !strings.Contains(got, `"done":true`) {
		t.Fatal(got)
	}
	if got := do(`{"find":"orders","$db":"idb"}`); strings.Contains(got, "DE/") || !strings.Contains(got, "US/0") {
		t.Errorf("MongoDB's find: %s", got)
	}
	for id, found := range map[string]bool{"US/0": true, "DE/1": false} {
		if got := do(`{"find":"orders","filter":{"_id":"` + id + `"},"$db":"idb"}`); strings.Contains(got, `"_id":"`+id) != found {
			t.Errorf("MongoDB's find of %s: %s", id, got)
		}
	}
	if got := do(`{"update":"orders","updates":[{"q":{},"u":{"$set":{"seen":true}},"multi":true}],"$db":"idb"}`); !strings.Contains(got, `"n":4,`) {
		t.Errorf("MongoDB's update of all: %s", got)
	}
}

func idsOf(ctx context.Context, it *client.Iterator) (string, error) {
	var ids []string
	for it.Next(ctx) {
		ids = append(ids, it.Document().ID)
	}
	slices.Sort(ids)
	return strings.Join(ids, " "), it.Err()
}

// upTo names as many documents as there are with US/.
func upTo(n uint64, err error) (string, error) {
	if err == nil && n != 3 {
		return fmt.Sprint(n), nil
	}
	return "US/0 US/2 US/4", err
}

// codeOfClient is the servers' answer in a client's error.
func codeOfClient(err error) api.Code {
	var e *client.Error
	if errors.As(err, &e) {
		return e.Code
	}
	return api.CodeOK
}
