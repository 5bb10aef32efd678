package node

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/audit"
)

// auditLog reads every group's chain, verifies it, and gives its records.
func auditLog(t *testing.T, db *client.DB) (all []audit.Stored) {
	t.Helper()
	topology, err := db.Topology(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	for group := range uint32(len(topology.Groups) + 1) {
		var v *audit.Verifier
		for from := uint64(1); ; {
			page, err := db.AuditPage(t.Context(), group, from, 4<<10)
			if err != nil {
				t.Fatal(err)
			}
			if v == nil {
				v = audit.NewVerifier(fmt.Sprint(group), audit.Head{})
			}
			for rest := page.Records; len(rest) > 0; {
				var s audit.Stored
				if s, rest, err = audit.ReadStored(rest); err != nil {
					t.Fatal(err)
				}
				v.Add(&s)
				all = append(all, s)
				from = s.Number + 1
			}
			if from > page.Last {
				for _, f := range v.End(audit.Head{Number: page.Last, Hash: audit.Hash(page.LastHash)}) {
					t.Error(f)
				}
				break
			}
		}
	}
	return all
}

// TestAuditedWrites has clients write in every way while leaders change: the log then has each version
// of each document once, and nothing else.
func TestAuditedWrites(t *testing.T) {
	t.Parallel()
	d := startDev(t, t.TempDir(), 3)
	defer stopDev(t, d)
	db := dial(t, d)
	ctx := t.Context()
	orders := db.Collection("orders")
	if _, err := db.CreateCollection(ctx, "orders", client.CollectionOptions{Unique: []client.Unique{{Fields: []string{"number"}}}}); err != nil {
		t.Fatal(err)
	}
	if _, err := orders.Put(ctx, "before", map[string]any{"n": 1}); err != nil {
		t.Fatal(err)
	}
	// Writers go on while the audit begins: from the answer on, everything is recorded.
	if err := db.SetAudit(ctx, "orders", client.AuditWrites); err != nil {
		t.Fatal(err)
	}
	var writers sync.WaitGroup
	for w := range 4 {
		writers.Go(func() {
			for i := range 8 {
				id := fmt.Sprintf("%d-%d", w, i%5)
				var err error
				switch i % 4 {
				case 0:
					_, err = orders.Put(ctx, id, map[string]any{"n": i})
				case 1: // through a unique index: a transaction
					_, err = orders.Put(ctx, id, map[string]any{"n": i, "number": fmt.Sprint(w, "/", i)})
				case 2:
					err = db.Transact(ctx, func(tx *client.Tx) error {
						for _, id := range []string{id, fmt.Sprintf("both-%d", i%3)} {
							if err := tx.Collection("orders").Put(id, map[string]any{"w": w}); err != nil {
								return err
							}
						}
						return nil
					})
				case 3:
					_, err = orders.UpdateWhere(ctx, map[string]any{"w": w}, map[string]any{"$inc": map[string]any{"n": 1}})
				}
				if err != nil {
					t.Errorf("writer %d, %d: %v", w, i, err)
				}
			}
		})
	}
	for _, place := range []client.Leaders{client.LeadersTogether, client.LeadersSpread} {
		if _, err := db.SetLeaders(ctx, place); err != nil {
			t.Error(err)
		}
	}
	writers.Wait()
	awaitResolved(t, d) // a commit is recorded when it is resolved
	want := map[string]int{}
	for doc, err := range orders.Scan(ctx) {
		if err != nil {
			t.Fatal(err)
		}
		for v := range doc.Version {
			if doc.ID != "before" {
				want[fmt.Sprint(doc.ID, " ", v+1)] = 1
			}
		}
	}
	got := map[string]int{}
	for _, s := range auditLog(t, db) {
		if s.Kind == audit.Write && s.Code == api.CodeOK {
			got[fmt.Sprint(s.ID, " ", s.Version)]++
			if s.By.Address() != "127.0.0.1" || s.Collection != "orders" {
				t.Errorf("%+v", s.Record)
			}
		}
	}
	if !maps.Equal(got, want) {
		t.Errorf("recorded %v\nwant     %v", slices.Sorted(maps.Keys(got)), slices.Sorted(maps.Keys(want)))
	}
}

// TestAuditedPeople: the log names who did, tried and read what, by either protocol.
func TestAuditedPeople(t *testing.T) {
	t.Parallel()
	d := startDev(t, t.TempDir(), 1)
	defer stopDev(t, d)
	db := dial(t, d)
	ctx := t.Context()
	if _, err := db.CreateCollection(ctx, "shop.secret", client.CollectionOptions{Unique: []client.Unique{{Fields: []string{"n"}}}}); err != nil {
		t.Fatal(err)
	}
	if _, err := db.Collection("shop.secret").Put(ctx, "a", map[string]any{"n": 1}); err != nil {
		t.Fatal(err)
	}
	if err := db.SetAudit(ctx, "shop.secret", client.AuditReads|client.AuditWrites); err != nil {
		t.Fatal(err)
	}
	ask := mongoClient(t, d.MongoAddrs()[0])
	ask(`{"update":"secret","updates":[{"q":{"_id":"a"},"u":{"$inc":{"n":1}}}],"$db":"shop"}`)
	ask(`{"find":"secret","filter":{"_id":"b"},"$db":"shop"}`)
	if err := db.CreateUser(ctx, "admin", "p", "admin"); err != nil {
		t.Fatal(err)
	}
	as := func(user, password string) *client.DB {
		db, err := client.Dial(ctx, d.Addrs()[0], client.WithUser(user, password))
		if err != nil {
			return nil
		}
		t.Cleanup(func() { _ = db.Close() })
		return db
	}
	admin := as("admin", "p")
	if err := admin.CreateUser(ctx, "eve", "p", "reader"); err != nil {
		t.Fatal(err)
	}
	eve := as("eve", "p")
	if _, err := eve.Collection("shop.secret").Get(ctx, "a"); err != nil {
		t.Fatal(err)
	}
	if _, err := eve.Changes(ctx, client.ChangesQuery{}); err != nil {
		t.Fatal(err)
	}
	if _, err := idsOf(ctx, eve.Collection("shop.secret#").Iterator()); err != nil {
		t.Fatal(err)
	}
	if _, err := eve.Collection("shop.secret").Put(ctx, "a", map[string]any{}); err == nil {
		t.Fatal("a reader writes")
	}
	if _, err := admin.Collection("shop.secret").Put(ctx, "a", map[string]any{}, client.IfVersion(77)); err == nil {
		t.Fatal("a write of another version")
	}
	if as("eve", "wrong") != nil {
		t.Fatal("a wrong password is right")
	}
	want := []string{
		" 127.0.0.1 mongodb: get shop.secret/b ok",
		" 127.0.0.1 mongodb: update shop.secret/a ok",
		"admin 127.0.0.1 idb: create user / ok",
		"eve 127.0.0.1 idb: login / ok",
		"eve 127.0.0.1 idb: login / not_logged_in",
		"eve 127.0.0.1 idb: get shop.secret/a ok",
		"eve 127.0.0.1 idb: changes shop.secret/ ok",
		"eve 127.0.0.1 idb: scan shop.secret/ ok",
		"eve 127.0.0.1 idb: write shop.secret/ not_allowed",
		"admin 127.0.0.1 idb: update shop.secret/a version_conflict",
	}
	wait, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()
	for { // logins and refusals come a moment later
		text := ""
		for _, s := range auditLog(t, admin) {
			text += fmt.Sprintf("%s %s %s: %s %s/%s %s\n", s.By.User(), s.By.Address(), s.By.Protocol(), s.Action, s.Collection, s.ID, s.Code)
		}
		missing := slices.DeleteFunc(slices.Clone(want), func(w string) bool { return strings.Contains("\n"+text, "\n"+w+"\n") })
		if len(missing) == 0 {
			break
		}
		select {
		case <-time.After(20 * time.Millisecond):
		case <-wait.Done():
			t.Fatalf("recorded\n%s\nmissing\n%s", text, strings.Join(missing, "\n"))
		}
	}
}

// TestAuditedDashboard: the log says from where somebody has changed the cluster at the dashboard, also
// while no collection is audited.
func TestAuditedDashboard(t *testing.T) {
	t.Parallel()
	d := startDev(t, t.TempDir(), 3)
	defer stopDev(t, d)
	a := newAsking(t, d.Nodes()[0])
	do := func(operation, body string) {
		t.Helper()
		if code, text := a.do("POST", "/ui/api/"+operation, body, "Content-Type", "application/json", "user", "admin"); code != 200 {
			t.Fatalf("%s: %d %s", operation, code, text)
		}
	}
	do("user", `{"Change":"create","Name":"admin","Password":"p","Roles":["admin"]}`)
	awaitUser(t, d, "admin")
	do("create", `{"Name":"orders"}`)
	db, err := client.Dial(t.Context(), d.Addrs()[0], client.WithUser("admin", "p"))
	if err != nil {
		t.Fatal(err)
	}
	defer db.Close()
	for _, s := range auditLog(t, db) {
		if s.Collection == "orders" {
			if got := fmt.Sprint(s.By.User(), " ", s.By.Address(), " ", s.By.Protocol()); got != "admin 127.0.0.1 http" {
				t.Errorf("%s was done by %q", s.Action, got)
			}
			return
		}
	}
	t.Error("the new collection is not in the log")
}

// TestAuditedMongoAdministration: the log says from where a client of MongoDB's has changed the catalog,
// also by a first write and while no collection is audited.
func TestAuditedMongoAdministration(t *testing.T) {
	t.Parallel()
	d := startDev(t, t.TempDir(), 1)
	defer stopDev(t, d)
	ask := mongoClient(t, d.MongoAddrs()[0])
	mongoAnswers(t, ask, []answer{
		{`{"create":"made"}`, `"ok":1.0`},
		{`{"insert":"inserted","documents":[{"_id":1}]}`, `{"n":1,`},
		{`{"update":"upserted","updates":[{"q":{"a":1},"u":{"b":1},"upsert":true}]}`, `{"n":1,`},
		{`{"findAndModify":"modified","query":{"_id":1},"update":{"b":1},"upsert":true}`, `{"n":1,`},
		{`{"aggregate":"inserted","pipeline":[{"$out":"out"}],"cursor":{}}`, `"ok":1.0`},
		{`{"createIndexes":"made","indexes":[{"key":{"a":1},"name":"a"}]}`, `"ok":1.0`},
		{`{"dropIndexes":"made","index":"a"}`, `"ok":1.0`},
		{`{"drop":"made"}`, `"ok":1.0`},
		{`{"create":"made","viewOn":"inserted","pipeline":[]}`, `"ok":1.0`},
		{`{"find":"made"}`, `[{"_id":1}]`},
	})
	ask(session(`{"insert":"inserted","documents":[{"_id":2}]}`, "shop", `,"txnNumber":{"$numberLong":"1"}`))
	missing := []string{"shop.made", "shop.inserted", "shop.upserted", "shop.modified", "shop.out", "system.sessions"}
	for _, s := range auditLog(t, dial(t, d)) {
		if s.Collection == "" || s.By == "" { // the node builds indexes by itself
			continue
		}
		if got := s.By.Address() + " " + s.By.Protocol(); got != "127.0.0.1 mongodb" {
			t.Errorf("%s of %s was done by %q", s.Action, s.Collection, got)
		}
		missing = slices.DeleteFunc(missing, func(name string) bool { return name == s.Collection })
	}
	if len(missing) > 0 {
		t.Errorf("the log has nothing of %s", missing)
	}
}
