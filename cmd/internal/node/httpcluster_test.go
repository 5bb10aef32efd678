package node

import (
	"context"
	"errors"
	"fmt"
	"net/http/cookiejar"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/audit"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/router/engine"
	"github.com/impossibledb/idb/router/routertest"
)

// Every request goes to all nodes at once under one key, and is retried until it succeeds. One node is killed
// while its attempts run.
func TestAPIExactlyOnce(t *testing.T) {
	t.Parallel()
	d := startDev(t, t.TempDir(), 3)
	defer stopDev(t, d)
	var nodes []*apiClient
	for _, n := range d.Nodes() {
		nodes = append(nodes, newAPIClient(t, n))
	}
	const increment, rounds = `"update":{"$inc":{"n":1}}`, 6
	requests := map[string]string{
		"id":     `PATCH once/documents/id?return=new {"$inc":{"n":1}}`,
		"bulk":   `POST once/bulk {"operations":[{"update":{"id":"bulk",` + increment + `}}]}`,
		"filter": `POST once/update {"filter":{"_id":"filter"},"return":"new",` + increment + `}`,
		"txn":    `POST /v1/transactions {"operations":[{"collection":"once","update":{"id":"txn",` + increment + `}},{"collection":"once","get":{"id":"txn"}}]}`,
	}
	for id := range requests {
		nodes[0].want("PUT once/documents/"+id+` {"n":0}`, "201 …")
	}
	for round := range rounds {
		var all sync.WaitGroup
		for id, request := range requests {
			all.Go(func() {
				responses := make([]string, len(nodes))
				var attempts sync.WaitGroup
				for first := range nodes {
					attempts.Go(func() {
						for try := first; try < 50 && responses[first] == ""; try++ {
							r, err := nodes[try%len(nodes)].send(request, fmt.Sprint("Idempotency-Key: ", id, round))
							if err == nil && r.StatusCode < 500 && !strings.Contains(r.text, `"error"`) {
								responses[first] = fmt.Sprint(r.StatusCode, " ", r.text)
							}
						}
					})
				}
				attempts.Wait()
				if len(slices.Compact(slices.Clone(responses))) != 1 || !strings.HasPrefix(responses[0], "200") {
					t.Errorf("%s, round %d: the responses are %q", id, round, responses)
				}
			})
		}
		if round == rounds/2 {
			nodes[0].want("GET once/documents/id", "200 …") // the attempts begin meanwhile
			_ = d.Nodes()[2].Close()
		}
		all.Wait()
	}
	db := dial(t, d)
	for id := range requests {
		got, err := db.Collection("once").Get(t.Context(), id)
		if err != nil {
			t.Fatal(err)
		}
		if got.Version != rounds+1 {
			t.Errorf("%s: %d requests were applied %d times", id, rounds, got.Version-1)
		}
	}
}

// An attempt that wrote and then lost its node has left no response, only its request ID.
func TestAPIUnfinishedAttempt(t *testing.T) {
	t.Parallel()
	d := startDev(t, t.TempDir(), 1)
	defer stopDev(t, d)
	a, s := newAPIClient(t, d.Nodes()[0]), d.Nodes()[0].engine.NewSession(nil)
	update, _ := doc.FromJSON([]byte(`{"$inc":{"n":1}}`))
	attempt := func() (api.WriteResult, error) {
		attempt, err := s.NewAttempt(t.Context(), engine.Idempotency{Key: "k", Collection: "c"})
		if err != nil {
			t.Fatal(err)
		}
		results, err := attempt.Write(t.Context(), "c", []api.WriteItem{{Op: api.OpUpsert, ID: "a", Body: update}}, false)
		if err != nil {
			return api.WriteResult{}, err
		}
		return results[0], nil
	}
	for range 2 { // the first one creates the collection
		if r, err := attempt(); err != nil || r.Version != 1 {
			t.Errorf("got %+v, %v", r, err)
		}
	}
	a.want(`POST c/rename {"to":"old"}`, "200 …")
	a.want("PUT c", "200 …")
	if r, err := attempt(); r.Version != 1 && api.CodeOf(err) != api.CodeOutcomeExpired {
		t.Errorf("after a rename: %+v, %v", r, err)
	}
	a.want("POST c/count", `200 {"count":0}`)
	a.want("GET old/documents/a", `200 …"n":1}`)
}

func TestAPIReadsOwnWrites(t *testing.T) {
	t.Parallel()
	d := startStable(t)
	defer stopDev(t, d)
	writer, reader := newAPIClient(t, d.Nodes()[0]), newAPIClient(t, d.Nodes()[1])
	const count = `POST own/count {"level":"stale","maxStalenessMillis":3600000}`
	writer.want("PUT own", "200 …")
	for i := range 20 {
		token := writer.want("POST own/documents {}", "201 …").Header.Get("Idb-Commit-Token")
		reader.want(count, fmt.Sprintf(`200 {"count":%d}`, i+1), "Idb-Commit-Token: "+token)
	}

	// A view has cursors too, and every node continues them.
	writer.fill("numbers", 5)
	pipeline, _ := doc.Form2.FromJSON([]byte(`[{"$sort":{"n":-1}}]`))
	view := &api.AlterRequest{Name: "falling", Action: api.AlterCreateView, View: api.View{On: "numbers", Pipeline: pipeline}}
	if _, e := d.Nodes()[0].engine.NewSession(nil).Alter(t.Context(), view); e != nil {
		t.Fatal(e)
	}
	got := reader.pages("falling", `"limit":2`, func() {
		writer.want(`POST numbers/delete {"filter":{}}`, "200 …")
		reader.addr = writer.addr
	})
	if fmt.Sprint(got) != "[4 3 2 1 0]" {
		t.Errorf("the pages of a view are %v", got)
	}
}

func TestAPIAccess(t *testing.T) {
	t.Parallel()
	const page = "https://app.example"
	d, err := StartDev(t.Context(), DevConfig{Dir: t.TempDir(), Nodes: 1, Node: Config{HTTPOrigins: []string{page}}}, nil)
	if err != nil {
		t.Fatal(err)
	}
	defer stopDev(t, d)
	ctx, n := t.Context(), d.Nodes()[0]
	anonymous := newAPIClient(t, n)
	anonymous.want("PUT c/documents/bob/1 {}", "201 …")
	anonymous.want("GET c/documents/bob/1", "403 …unknown host name…", "Host: rebound.example")
	anonymous.want("GET c/documents/bob/1", "403 …cross-origin…", "Origin: https://other.example")
	if _, err := dial(t, d).CreateKey(ctx, "early", "admin", time.Time{}); !errors.Is(err, client.ErrBadRequest) {
		t.Errorf("a key before the first user: %v", err)
	}
	if err := dial(t, d).CreateUser(ctx, "admin", "p", "admin"); err != nil {
		t.Fatal(err)
	}
	anonymous.wantHeader(anonymous.want("GET c/documents/bob/1", `401 …"code":141}`), "WWW-Authenticate", `Bearer realm="idb"`)
	anonymous.want("GET /v1/openapi.json", `200 …"openapi": "3.1.0"…`)
	login := func(d *Dev, option client.Option) (*client.DB, error) {
		db, err := client.Dial(ctx, d.Addrs()[0], option)
		if err == nil {
			t.Cleanup(func() { db.Close() })
		}
		return db, err
	}
	withKey := func(key string) client.Option {
		return client.WithToken(func(context.Context) (string, error) { return key, nil })
	}
	admin, err := login(d, client.WithUser("admin", "p"))
	if err == nil {
		err = admin.Grant(ctx, "ada", client.Grant{Rights: api.RightRead | api.RightWrite, On: "c", Prefix: "ada/"})
	}
	if err != nil {
		t.Fatal(err)
	}
	createKey := func(name, role string, expires time.Time) string {
		key, err := admin.CreateKey(ctx, name, role, expires)
		if err != nil {
			t.Fatal(err)
		}
		return key
	}
	adaKey, ownerKey := createKey("ada_app", "ada", time.Time{}), createKey("owner", "owner", time.Time{})
	ada, owner := newAPIClient(t, n, "Authorization: Bearer "+adaKey), newAPIClient(t, n, "Authorization: Bearer "+ownerKey)

	t.Run("a narrow role", func(t *testing.T) {
		ada.want("PUT c/documents/ada/1 {}", "201 …", "Idempotency-Key: shared")
		owner.want("PUT c/documents/ada/1 {}", `200 …"version":2…`, "Idempotency-Key: shared")
		ada.want("GET c/documents", `200 {"documents":[{"_id":"ada/1","_version":2,"_createdAt":"…","_updatedAt":"…Z"}]}`)
		ada.want("POST c/count", `200 {"count":1}`)
		ada.want(`POST c/update {"filter":{},"update":{"$set":{"n":1}}}`, `200 {"matched":1,"modified":1}`, "Idempotency-Key: update")
		for _, request := range []string{
			"GET c/documents/bob/1", "GET c/history/bob/1", "DELETE c/documents/bob/1", "DELETE c", "GET /v1/changes",
			`POST /v1/transactions {"operations":[{"collection":"c","get":{"id":"bob/1"}},{"collection":"c","put":{"id":"ada/2","document":{}}}]}`,
		} {
			ada.want(request, `403 …"code":142}`)
			ada.want(request, `403 …"code":142}`, "Idempotency-Key: "+request)
		}
		ada.want("GET c/documents/ada/1", "401 …", "Authorization: Bearer "+adaKey+"x")
		ada.want("GET c/documents/ada/1", "401 …", "Authorization: ")
	})

	t.Run("a replay needs the read permission", func(t *testing.T) {
		const request = `PATCH c/documents/bob/1?return=new {"$set":{"n":1}}`
		read := client.Grant{Rights: api.RightRead, On: "c"}
		if err := admin.Grant(ctx, "brief", read, client.Grant{Rights: api.RightWrite, On: "c"}); err != nil {
			t.Fatal(err)
		}
		user := newAPIClient(t, n, "Authorization: Bearer "+createKey("replays", "brief", time.Time{}), "Idempotency-Key: k")
		user.want(request, `200 …"n":1…`)
		if err := admin.Revoke(ctx, "brief", read); err != nil {
			t.Fatal(err)
		}
		user.want(request, `403 …`)
		if err := admin.RevokeKey(ctx, "replays"); err != nil {
			t.Fatal(err)
		}
	})

	t.Run("a connection does not keep the login of a cookie", func(t *testing.T) {
		browser := newAPIClient(t, n, "Authorization: Negotiate x") // which the server ignores
		browser.client.Jar, _ = cookiejar.New(nil)
		browser.want(`POST /login {"user":"admin","password":"p"}`, "200 …")
		browser.want("GET c/documents/bob/1", "200 …")
		browser.client.Jar = nil
		browser.want("GET c/documents/bob/1", "401 …")
	})

	t.Run("other origins", func(t *testing.T) {
		browser := newAPIClient(t, n)
		browser.client.Jar, _ = cookiejar.New(nil)
		browser.want(`POST /login {"user":"admin","password":"p"}`, "200 …")
		browser.want("GET c/documents/bob/1", "200 …", "Sec-Fetch-Site: same-origin")
		browser.want("DELETE c/documents/bob/1", "403 …", "Origin: https://other.example")
		browser.want("GET c/documents/bob/1", "403 …", "Sec-Fetch-Site: same-site")
		browser.want("DELETE c/documents/bob/1", "401 …", "Origin: "+page)
		preflight := browser.want("OPTIONS c/documents/a", "204", "Origin: "+page, "Access-Control-Request-Method: PUT")
		browser.wantHeader(preflight, "Access-Control-Allow-Methods", "DELETE, GET, PATCH, PUT")
		browser.wantHeader(preflight, "Access-Control-Allow-Credentials", "")
		owner.wantHeader(owner.want("GET c/documents/bob/1", "200 …", "Origin: "+page), "Access-Control-Allow-Origin", page)
		owner.want("GET c/documents/bob/1", "200 …", "Origin: "+page, "Authorization: bearer "+ownerKey)
	})

	t.Run("keys", func(t *testing.T) {
		native, err := login(d, withKey(adaKey))
		if err != nil {
			t.Fatal(err)
		}
		if _, err := native.Collection("c").Get(ctx, "ada/1"); err != nil {
			t.Error(err)
		}
		if _, err := login(d, client.WithUser("key/ada_app", adaKey)); err == nil {
			t.Error("a key is accepted as a password")
		}
		for what, err := range map[string]error{
			"its password": native.SetPassword(ctx, "key/ada_app", "p"), "its role": admin.SetRoles(ctx, "key/ada_app", "admin"),
			"a role in use": admin.DropRole(ctx, "ada"), "an unknown key": admin.RevokeKey(ctx, "admin"),
		} {
			if err == nil {
				t.Errorf("%s was changed", what)
			}
		}
		for _, bad := range [][2]string{{"owner", "owner"}, {"a b", "owner"}, {"", "owner"}, {"x", "none"}} {
			if _, err := admin.CreateKey(ctx, bad[0], bad[1], time.Time{}); err == nil {
				t.Errorf("the key %q was created", bad)
			}
		}
		createKey("root", "admin", time.Time{})
		if err := admin.DropUser(ctx, "admin"); err == nil {
			t.Fatal("only a key is left to administer users")
		}
		if users, _, err := admin.Users(ctx); err != nil || len(users) != 1 {
			t.Errorf("the users are %v, %v", users, err)
		}

		// A restored cluster accepts the same keys.
		fresh := startDev(t, t.TempDir(), 1)
		defer stopDev(t, fresh)
		all, err := admin.ExportAccess(ctx)
		if err != nil || strings.Contains(string(all.AppendTo(nil)), adaKey[len(adaKey)-20:]) {
			t.Fatalf("the export has the key itself, or failed: %v", err)
		}
		if err := dial(t, fresh).RestoreAccess(ctx, all); err != nil {
			t.Fatal(err)
		}
		newAPIClient(t, fresh.Nodes()[0]).want("PUT c", "200 …", "Authorization: Bearer "+ownerKey)

		// Revocation and expiry end open logins.
		if err := admin.RevokeKey(ctx, "ada_app"); err != nil {
			t.Fatal(err)
		}
		ada.want("GET c/documents/ada/1", "401 …invalid API key…")
		if _, err := native.Collection("c").Get(ctx, "ada/1"); err == nil {
			t.Error("a revoked key reads")
		}
		expires := time.Now().Add(2 * time.Second).Truncate(time.Second)
		brief, err := login(d, withKey(createKey("brief", "reader", expires)))
		routertest.Until(t, "the expiry of a key", func() bool {
			if err == nil {
				_, err = brief.Collection("c").Get(ctx, "ada/1")
			}
			return err != nil
		})
		if time.Now().Before(expires) {
			t.Errorf("a key ended early: %v", err)
		}
		keys, err := admin.Keys(ctx)
		if want := []client.Key{{Name: "brief", Role: "reader", Expires: expires}, {Name: "owner", Role: "owner"}, {Name: "root", Role: "admin"}}; fmt.Sprint(keys) != fmt.Sprint(want) {
			t.Errorf("the keys are %v, %v", keys, err)
		}
		log := auditLog(t, admin)
		for _, action := range []string{"create key", "revoke key"} {
			if !slices.ContainsFunc(log, func(s audit.Stored) bool { return s.Action == action && s.By.User() == "admin" }) {
				t.Errorf("the audit log lacks %q", action)
			}
		}
	})
}
