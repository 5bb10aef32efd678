package node

import (
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/router/engine"
	"github.com/impossibledb/idb/router/engine/auth"
	"github.com/impossibledb/idb/router/routertest"
)

const tasksPolicy = `{"roles":{"member":{"read":{"owner":"$$user.id"},"write":{"owner":"$$user.id","done":false},"hidden":["notes"]}}}`

func TestPolicySurface(t *testing.T) {
	t.Parallel()
	s := startSecured(t)
	s.put("tasks", "mine", client.D{"owner": "member", "done": false, "notes": "x"})
	s.put("tasks", "theirs", client.D{"owner": "bob", "done": false})
	member := s.user("member", client.Grant{Rights: api.RightRead | api.RightWrite, On: "tasks"})
	t.Run("set and remove", func(t *testing.T) { testSetPolicy(t, s, member) })
	t.Run("check", func(t *testing.T) { testAccessCheck(t, s, member) })
	t.Run("limits", func(t *testing.T) { testUserLimits(t, s) })
}

// Every protocol sets, shows and removes a policy. A malformed one is rejected, and the old one stays in force.
func testSetPolicy(t *testing.T, s *securedDev, member *client.DB) {
	ctx, tasks := t.Context(), s.admin.Collection("tasks")
	web, mongo := newAPIClient(t, s.Nodes()[0], basicAuth("admin")), s.mongo("admin")
	collMod := func(policy string) bool {
		return strings.Contains(mongo(`{"collMod":"tasks","accessPolicy":`+policy+`,"$db":"idb"}`), `"ok":1`)
	}
	succeeds := func(request string) bool {
		r, err := web.send(request)
		return err == nil && r.StatusCode < 300
	}
	for name, protocol := range map[string]struct {
		set    func(policy string) bool
		show   func() string
		remove func() bool
	}{
		"Go": {
			func(policy string) bool {
				_, err := tasks.SetAccessPolicy(ctx, json.RawMessage(policy))
				return err == nil
			},
			func() string {
				policy, _, _ := tasks.AccessPolicy(ctx)
				if policy == nil {
					return ""
				}
				return string(doc.Form2.AppendJSON(nil, policy))
			},
			func() bool { return tasks.RemoveAccessPolicy(ctx) == nil },
		},
		"HTTP": {
			func(policy string) bool { return succeeds("PUT tasks/policy " + policy) },
			func() string { return web.want("GET tasks/policy", "…").text },
			func() bool { return succeeds("DELETE tasks/policy") },
		},
		"MongoDB": {collMod, func() string { return mongo(`{"listCollections":1,"$db":"idb"}`) }, func() bool { return collMod("{}") }},
	} {
		check := func(step string, done, inForce bool) {
			t.Helper()
			n, err := member.Collection("tasks").Count(ctx)
			if shown := protocol.show(); !done || err != nil || (n == 1) != inForce || strings.Contains(shown, tasksPolicy) != inForce {
				t.Errorf("%s: %s: done: %t; the member counts %d, %v; the policy is %s", name, step, done, n, err, shown)
			}
		}
		check("set", protocol.set(tasksPolicy), true)
		for _, malformed := range []string{
			`[]`, `null`, `{"member":{}}`, `{"roles":{"member":{"raed":{}}}}`, `{"roles":{"member":{"read":"owner"}}}`, `{"roles":{"member":{"read":{"n":{"$nope":1}}}}}`,
			`{"roles":{"member":{"read":{"owner":"$$user.di"}}}}`, `{"roles":{"member":{"hidden":"notes"}}}`, `{"roles":{"member":{"hidden":["_id"]}}}`, `{"roles":{"admin":{}}}`,
		} {
			check("reject "+malformed, !protocol.set(malformed), true)
		}
		check("remove", protocol.remove(), false)
	}
	web.want("GET tasks/policy", "404 …no access policy…")
	web.want("PUT tasks/policy?ifVersion=1 "+tasksPolicy, "409 …")
	web.want("PUT tasks/policy?ifVersion=0 "+tasksPolicy, `200 {"version":7,"policy":`+tasksPolicy+"}")
}

func testAccessCheck(t *testing.T, s *securedDev, member *client.DB) {
	ctx := t.Context()
	_, err := s.admin.Collection("tasks").SetAccessPolicy(ctx, json.RawMessage(tasksPolicy))
	s.must(err)
	web := newAPIClient(t, s.Nodes()[0], basicAuth("admin"))
	for query, want := range map[string]string{
		`"read"`:               `200 {"allowed":true,"rules":["policy rules: member","read: {\"owner\":…\"member\"…","write: …","hidden: notes"]}`,
		`"read","id":"mine"`:   `200 {"allowed":true,…"document":{"done":false,"owner":"member"}}`,
		`"read","id":"theirs"`: `200 {"allowed":false,"reason":"the access policy hides the document",…`,
		`"read","id":"absent"`: `404 …`,
		`"update","id":"mine","change":{"$set":{"n":1}}`:           `200 {"allowed":true,…`,
		`"update","id":"mine","change":{"$set":{"done":true}}`:     `200 {"allowed":false,…`,
		`"update","id":"mine","change":{"$set":{"notes":"y"}}`:     `200 {"allowed":false,…the field notes",…`,
		`"update","id":"mine","change":{"$nope":1}`:                `400 …`,
		`"replace","id":"mine","change":{"owner":"bob"}`:           `200 {"allowed":false,…`,
		`"delete","id":"mine"`:                                     `200 {"allowed":true,…`,
		`"delete","document":{"owner":"member","done":true}`:       `200 {"allowed":false,…`,
		`"insert","document":{"owner":"member","done":false}`:      `200 {"allowed":true,…`,
		`"insert","id":"a","document":{"_id":"b"}`:                 `400 …`,
		`"read","change":{}`:                                       `400 …`,
		`"read","roles":["reader"]`:                                `200 {"allowed":false,…has no rule…`,
		`"read","roles":["nope"]`:                                  `404 …role…`,
		`"insert","roles":["owner"],"document":{"owner":"anyone"}`: `200 {"allowed":true}`,
	} {
		web.want(`POST tasks/access {"user":"member","operation":`+query+"}", want)
	}
	if d, err := s.admin.Collection("tasks").Get(ctx, "mine"); err != nil || d.Version != 1 {
		t.Errorf("the checks have changed the document: %v, %v", d, err)
	}

	// A user may ask about itself, and learns nothing about hidden documents.
	ask := func(q client.AccessQuery) string {
		q.Operation, q.Collection = api.AccessRead, "tasks"
		d, err := member.CheckAccess(ctx, q)
		if err != nil {
			return strings.ReplaceAll(err.Error(), q.ID+":", ":")
		}
		return string(doc.Form2.AppendJSON(nil, d.Document))
	}
	if got := ask(client.AccessQuery{ID: "mine"}); got != `{"done":false,"owner":"member"}` {
		t.Errorf("the member sees %s", got)
	}
	if hidden, absent := ask(client.AccessQuery{ID: "theirs"}), ask(client.AccessQuery{ID: "absent"}); hidden != absent {
		t.Errorf("a hidden document gives %q, and an absent one %q", hidden, absent)
	}
	for _, q := range []client.AccessQuery{{User: "admin"}, {Roles: []string{"admin"}}, {Claims: doc.EmptyMap()}, {Groups: []string{"g"}}} {
		if got := ask(q); !strings.Contains(got, "lacks the users permission") {
			t.Errorf("the member asks %+v: %s", q, got)
		}
	}
}

// The limits of a user hold on all protocols together, and affect no other user.
func testUserLimits(t *testing.T, s *securedDev) {
	ctx, n := t.Context(), s.Nodes()[0]
	s.put("open", "a", client.D{})
	for _, name := range []string{"limited", "free"} {
		s.user(name, client.Grant{Rights: api.RightRead, On: "open"})
	}
	limit := func(limits client.UserLimits) error {
		_, err := s.admin.SetSettings(ctx, client.Settings{Limits: limits})
		return err
	}
	// rejections returns a function that sends a get over each protocol, and lists those that reject it.
	rejections := func(user string) func() string {
		conn, web, mongo := connect(t, s.Addrs()[0], user), newAPIClient(t, n, basicAuth(user)), s.mongo(user)
		return func() string {
			native := codeOf(conn, api.KindGet, &api.GetRequest{Collection: "open", IDs: []string{"a"}})
			r := web.want("GET open/documents/a", "…")
			found := mongo(`{"find":"open","$db":"idb"}`)
			return fmt.Sprint(native == api.CodeTooManyRequests, r.StatusCode == 429 && r.Header.Get("Retry-After") != "",
				strings.Contains(found, `"code":462`) && strings.Contains(found, "RetryableError"))
		}
	}
	const all, none = "true true true", "false false false"
	limited, free, admin := rejections("limited"), rejections("free"), rejections("admin")
	expect := func(when string, got, want string) {
		t.Helper()
		if got != want {
			t.Errorf("%s: rejected by the native protocol, HTTP and MongoDB's: %s, want %s", when, got, want)
		}
	}
	if err := limit(client.UserLimits{Rate: 1, Roles: "limitted"}); !errors.Is(err, client.ErrBadRequest) {
		t.Errorf("limits for an unknown role: %v", err)
	}

	s.must(limit(client.UserLimits{Concurrent: 2, LiveQueries: 2}))
	principal := auth.LoggedIn(auth.Identity{User: "limited"}, "test", "")
	var inProgress []func()
	for range 2 {
		done, e := n.engine.Auth.Admit(principal)
		if e != nil {
			t.Fatal(e)
		}
		inProgress = append(inProgress, done)
	}
	expect("two requests in progress", limited(), all)
	expect("another user's requests in progress", free(), none)
	for _, done := range inProgress {
		done()
	}
	expect("no request in progress", limited(), none)

	subscribe := func(queries int) (session *engine.Session, failed int) {
		req := &api.LiveRequest{}
		for i := range queries {
			req.Add = append(req.Add, api.LiveQuery{ID: uint64(i), Find: api.FindRequest{Collection: "open"}})
		}
		session = n.engine.NewSession(principal)
		t.Cleanup(session.Close)
		page, e := session.Live(ctx, req, nil)
		if e != nil {
			t.Fatal(e)
		}
		for _, u := range page.Updates {
			if u.Error != nil && u.Error.Code == api.CodeTooManyItems {
				failed++
			}
		}
		return session, failed
	}
	first, excess := subscribe(3)
	_, elsewhere := subscribe(1)
	first.Close()
	if _, afterwards := subscribe(2); excess != 1 || elsewhere != 1 || afterwards != 0 {
		t.Errorf("rejected live queries: %d of three, %d on another connection, %d after closing the first", excess, elsewhere, afterwards)
	}

	s.must(limit(client.UserLimits{Rate: 1, Roles: "limited,admin"}))
	routertest.Until(t, "the rate limit", func() bool { return limited() == all })
	for range 3 {
		expect("a user without a limited role", free(), none)
		expect("an operator", admin(), none)
	}
	if _, err := s.dial("limited").Collection("open").Get(ctx, "a"); err != nil {
		t.Errorf("the Go client does not retry: %v", err)
	}
	s.setGrants("dropped", client.Grant{Rights: api.RightRead, On: "open"})
	s.must(limit(client.UserLimits{Rate: 1, Roles: "limited,dropped"}))
	s.must(s.admin.DropRole(ctx, "dropped"))
	s.must(limit(client.UserLimits{Rate: 2, Roles: "limited,dropped"}))
	s.must(limit(client.UserLimits{Roles: "*"}))
	expect("no limits", limited(), none)
}

// A check for another user reveals no field that is concealed from the caller.
func TestAccessCheckKeepsFieldsConcealed(t *testing.T) {
	t.Parallel()
	s := startSecured(t)
	s.put("tasks", "mine", client.D{"owner": "member", "notes": "secret"})
	s.user("member", client.Grant{Rights: api.RightRead, On: "tasks"}, client.Grant{Rights: api.RightUsers, On: "*"})
	s.setPolicy("tasks", tasksPolicy)
	web := newAPIClient(t, s.Nodes()[0], basicAuth("member"))
	for query, want := range map[string]string{
		`"read","id":"mine"`: "403 …",
		`"update","id":"mine","change":{"$inc":{"notes":1}}`: "403 …",
		`"read","document":{"notes":"example"}`:              `200 {"allowed":true,…`,
	} {
		web.want(`POST tasks/access {"user":"admin","operation":`+query+"}", want)
	}
}
