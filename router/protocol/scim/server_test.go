package scim

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"sync"
	"testing"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/login"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router/routertest"
)

const (
	userSchema  = `"schemas":["urn:ietf:params:scim:schemas:core:2.0:User"]`
	groupSchema = `"schemas":["urn:ietf:params:scim:schemas:core:2.0:Group"]`
)

type provider struct {
	t      *testing.T
	server *Server
}

func newProvider(t *testing.T) *provider {
	c := routertest.NewFakeCluster(t, 1, 1)
	credentials, _ := login.Credentials("admin", "p")
	for _, change := range []api.AccessRequest{
		{Change: api.AccessCreateUser, User: api.User{Name: "admin", Roles: []string{"admin"}}, Credentials: credentials},
		{Change: api.AccessSetProvider, Provider: api.Provider{Name: "corp", Issuer: "https://corp", Audience: "idb", SCIM: api.SCIMExternalID}},
	} {
		change.RequestID = c.RequestID()
		if err := c.Place(placement.Command{SetAccess: &placement.SetAccess{AccessRequest: change}}).Err(); err != nil {
			t.Fatal(err)
		}
	}
	return &provider{t, &Server{Router: c.Nodes[c.Ids[0]].Router.Router, Origin: func(*http.Request) string { return "https://db" }}}
}

// want sends "METHOD PATH [BODY]", and checks that "STATUS BODY" has some texts, and lacks those after a "!".
// It returns the resource's ID.
func (p *provider) want(request string, texts ...string) string {
	p.t.Helper()
	parts := append(strings.SplitN(request, " ", 3), "")
	w := httptest.NewRecorder()
	p.server.ServeHTTP(w, httptest.NewRequest(parts[0], Prefix+"corp"+parts[1], strings.NewReader(parts[2])))
	got := fmt.Sprint("=", w.Code, " ", w.Body)
	for _, text := range texts {
		if text, absent := strings.CutPrefix(text, "!"); strings.Contains(got, text) == absent {
			p.t.Errorf("%s\ngot %s\nwant %q", request, got, texts)
		}
	}
	var resource struct{ ID string }
	_ = json.Unmarshal(w.Body.Bytes(), &resource)
	return resource.ID
}

func (p *provider) user(name string) string {
	return p.want(fmt.Sprintf(`POST /Users {%s,"userName":%q,"externalId":%q,"active":true,"password":"secret","title":"Dr"}`, userSchema, name, "x-"+name), "=201", "!secret")
}

func patch(path, operations string) string {
	return `PATCH ` + path + ` {"Operations":[` + operations + `]}`
}

func TestUsers(t *testing.T) {
	p := newProvider(t)
	ada, filter := "/Users/"+p.user("ada"), func(f string) string { return "GET /Users?filter=" + url.QueryEscape(f) }
	p.user(`CORP\bob`)
	for _, step := range [][]string{
		{`POST /Users {` + userSchema + `,"userName":"ADA"}`, "=409", "uniqueness"},
		{`POST /Users {` + userSchema + `,"userName":"eve","externalId":"x-ada"}`, "=409"},
		{`POST /Users {` + userSchema + `,"userName":"a\u0000"}`, "=400"},
		{`POST /Users {` + userSchema + `,"userName":"eve","displayName":"` + strings.Repeat("x", 5000) + `"}`, "=400", "at most 4096"},
		{`POST /Users {` + userSchema + `}`, "=400"},
		{`POST /Users [`, "=400", "invalidSyntax"},
		{filter(`username EQ "Ada"`), `"totalResults":1`, "https://db/scim/v2/corp" + ada},
		{filter(`userName eq "CORP\\bob"`), `"totalResults":1`},
		{filter(`externalId eq "X-ADA"`), `"totalResults":0`, `"Resources":[]`},
		{filter(`userName eq "ada" or userName eq "bob"`), "=400", "invalidFilter"},
		{`GET /Users?startIndex=2&count=5`, `"totalResults":2`, `"itemsPerPage":1`},
		{`GET ` + ada + `?attributes=externalId`, "x-ada", "!userName"},
		// Microsoft Entra ID's forms, with attributes that are not stored.
		{patch(ada, `{"op":"Add","path":"emails[type eq \"work\"].value","value":"a@corp"},{"op":"Replace","path":"name.GivenName","value":"Ada"},
			{"op":"Add","path":"phoneNumbers[type eq \"work\"].value","value":"1"},
			{"op":"Add","path":"urn:ietf:params:scim:schemas:extension:enterprise:2.0:User:manager","value":"m"},
			{"op":"Replace","path":"active","value":"False"}`), `"active":false`, `"emails":[{"type":"work","value":"a@corp"}]`, `"name":{"givenName":"Ada"}`},
		{patch(ada, `{"op":"replace","value":{"id":"other","name":{"familyName":"L"},"emails[type eq \"work\"].value":"b@corp"}}`), `"familyName":"L","givenName":"Ada"`, "b@corp", "!a@corp", "!other"},
		{patch(ada, `{"op":"remove","path":"emails[type eq \"work\"]"}`), "=200", "!b@corp"},
		{patch(ada, `{"op":"replace","path":"active","value":true},{"op":"remove","path":"emails[type]"}`), "=400", "invalidPath"},
		{patch(ada, `{"op":"replace","path":"active","value":"perhaps"}`), "=400"},
		{patch(ada, `{"op":"replace","value":{"active":null}},{"op":"add","path":"active"}`), "=200", `"active":false`},
		{patch(ada, `{"op":"remove","path":"active"}`), "=200", `"active":false`},
		{patch(ada, `{"op":"replace","path":"active","value":"False"},{"op":"add","path":"active"}`), `"active":false`},
		{patch(ada, `{"op":"remove","path":"userName"}`), "=400", "mutability"},
		{`PUT ` + ada + ` {` + userSchema + `,"userName":"lovelace"}`, "=200", `"active":false`, "!givenName"},
		{filter(`userName eq "ada"`), `"totalResults":0`},
		{`DELETE ` + ada, "=204"},
		{`DELETE ` + ada, "=404"},
		{`GET /Schemas`, "=200", "userName", "!phoneNumbers"},
		{`GET x/Users`, "=404"},
	} {
		p.want(step[0], step[1:]...)
	}
}

func TestGroups(t *testing.T) {
	p := newProvider(t)
	a, b := p.user("a"), p.user("b")
	members := func(op, id string) string {
		return `{"op":"` + op + `","path":"members","value":[{"value":"` + id + `"}]}`
	}
	id := p.want(`POST /Groups {`+groupSchema+`,"displayName":"staff","members":[{"value":"`+a+`"}]}`, "=201", a)
	staff := "/Groups/" + id
	for _, step := range [][]string{
		{patch(staff, members("Add", b)), a, b},
		{patch(staff, members("Remove", a)), "!" + a, b},
		{patch(staff, `{"op":"remove","path":"members","value":[]}`), b},
		{patch(staff, members("replace", a)), a, "!" + b},
		{patch(staff, members("add", b)+`,{"op":"remove","path":"members[value eq \"`+a+`\"]"}`), "!" + a, b},
		{patch(staff, `{"op":"replace","value":{"id":"`+id+`","displayName":"all"}}`), `"all"`, b},
		{"DELETE /Users/" + b, "!" + b},
		{patch(staff, members("add", a)+`,{"op":"remove","path":"members"}`), `"members":[]`},
	} {
		p.want(step[0], "=204")
		p.want("GET "+staff, step[1:]...)
	}
	p.want(patch(staff, members("add", id)), "=400", "cannot be nested")

	// Concurrent requests lose nothing.
	var all sync.WaitGroup
	ids := []string{"x@corp", "y@corp", "z@corp"}
	for _, email := range ids {
		all.Go(func() {
			p.want(patch("/Users/"+a, `{"op":"add","path":"emails","value":[{"value":"`+email+`"}]}`), "=200")
		})
	}
	all.Wait()
	p.want("GET /Users/"+a, ids...)
	p.want(patch(staff, members("add", a)), "=204")
	p.want("GET /Groups?excludedAttributes=members&filter="+url.QueryEscape(`members.value eq "`+a+`"`), id, "!members")
}

func TestFilters(t *testing.T) {
	p := newProvider(t)
	ada, bob := p.user("ada"), p.user("bob")
	p.want(patch("/Users/"+ada, `{"op":"add","path":"emails","value":[{"type":"work","value":"A&a@corp","primary":true},
		{"type":"home","value":"a@home"}]},{"op":"add","value":{"displayName":"Ada \"and\" [L]","name.givenName":"Ada"}}`), "=200")
	p.want(patch("/Users/"+bob, `{"op":"add","path":"active","value":false}`), "=200")
	staff := p.want(`POST /Groups {`+groupSchema+`,"displayName":"staff","members":[{"value":"`+ada+`"}]}`, "=201")
	ids := strings.NewReplacer("ADA", ada, "BOB", bob, "STAFF", staff)
	const none, rejected = `"totalResults":0`, "invalidFilter"
	for request, want := range map[string]string{
		`Groups id eq "STAFF" and members[value eq "ADA"]`:                         staff,
		`Groups id eq "STAFF" AND members eq "ADA"`:                                staff,
		`Groups members.value eq "ADA" and displayName eq "Staff"`:                 staff,
		`Groups id eq "STAFF" and members[value eq "BOB"]`:                         none,
		`Groups id eq "ADA"`:                                                       none,
		`Users emails[type eq "work"].value eq "a&a@CORP"`:                         ada,
		`Users emails[type eq "work" and value eq "a&a@corp"]`:                     ada,
		`Users emails[primary eq true]`:                                            ada,
		`Users emails[type eq "work"].value eq "a@home"`:                           none,
		`Users emails.value eq "a@home" and emails.type eq "work"`:                 ada,
		`Users emails eq "a@home"`:                                                 ada,
		`Users displayName eq "Ada \"and\" [L]"`:                                   ada,
		`Users urn:ietf:params:scim:schemas:core:2.0:User:name.givenName eq "ada"`: ada,
		`Users active eq false`:                                                    bob,
		`Users userName eq "bob" and active eq true`:                               none,
		`Users userName eq "bob" and externalId eq "x-ada"`:                        none,
		`Users externalId eq x-bob`:                                                bob,
		`Users id eq "ADA" and manager eq "BOB"`:                                   none,
		`Users title eq "Dr"`:                                                      rejected,
		`Users emails[kind eq "work"]`:                                             rejected,
		`Users emails[type eq "work"`:                                              rejected,
		`Users emails[type eq "work"].value`:                                       rejected,
		`Users userName[value eq "ada"]`:                                           rejected,
		`Users userName sw "a"`:                                                    rejected,
		`Users userName eq "ada" and`:                                              rejected,
		`Users name eq "Ada"`:                                                      rejected,
		`Groups members[type eq "User"]`:                                           rejected,
		`Users ` + strings.Repeat(`active eq true and `, 16) + `active eq true`:    rejected,
	} {
		kind, filter, _ := strings.Cut(ids.Replace(request), " ")
		texts := []string{want}
		if want != none && want != rejected {
			texts = []string{`"id":"` + want, `"totalResults":1`}
		}
		p.want("GET /"+kind+"?filter="+url.QueryEscape(filter), texts...)
	}
}

// A provider sends its whole attribute mapping along with a deactivation.
func TestPatchIgnoresUnknownAttributes(t *testing.T) {
	p := newProvider(t)
	for i, operation := range []string{
		`{"op":"Add","path":"department","value":"x"}`,
		`{"op":"Remove","path":"cost-center"}`,
		`{"op":"Add","path":"badges[level gt 3].name","value":"x"}`,
		`{"op":"Add","path":"name.nickname","value":"x"}`,
		`{"op":"Add","path":"emails[type eq \"work\"].verified","value":true}`,
		`{"op":"Replace","value":{"schemas":["x"],"custom field":1,"name":{"nickname":"x"}}}`,
	} {
		user := "/Users/" + p.user(fmt.Sprint("user", i))
		p.want(patch(user, operation+`,{"op":"Replace","path":"active","value":"False"}`), "=200", `"active":false`, `!"x"`, "!emails")
	}
	p.want(patch("/Users/"+p.user("ada"), `{"op":"add","path":"emails[type eq \"work\" and primary eq true].value","value":"a@corp"}`),
		`"emails":[{"primary":true,"type":"work","value":"a@corp"}]`)
}

func FuzzFilter(f *testing.F) {
	f.Add(`id eq "a" and members[value eq "b"]`)
	f.Add(`emails[type eq "w\\" and primary eq true].value eq x and name.givenName eq "\u0041"`)
	f.Fuzz(func(t *testing.T, filter string) {
		for _, kind := range resourceTypes {
			c := &call{kind: kind}
			if _, err := c.find(&placement.Directory{}, filter); err != nil && problemOf(err).Status != http.StatusBadRequest {
				t.Error(err)
			}
		}
	})
}

func FuzzPatch(f *testing.F) {
	for _, seed := range []string{
		`{"op":"add","path":"emails","value":[1,null,{"type":"work"}]},{"op":"replace","path":"emails.value","value":"x"}`,
		`{"op":"replace","value":{"name":{"givenName":"a"},"active":"False","":{"emails":null}}}`,
		`{"op":"remove","path":"members[value eq \"a\"]"}`,
	} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, operations string) {
		for _, kind := range resourceTypes {
			old := &placement.Provisioned{DirectoryEntry: api.DirectoryEntry{ID: "id", Name: "name", Group: kind.groups}}
			d := &draft{kind: kind, attributes: kind.attributesOf(&old.DirectoryEntry), members: map[string]bool{}}
			if d.patch([]byte(`{"Operations":[`+operations+`]}`)) != nil {
				continue
			}
			if c, err := d.command(&placement.Directory{}, old); err == nil && (c.Entry.ID != "id" || c.Entry.Profile != "" && !json.Valid([]byte(c.Entry.Profile))) {
				t.Errorf("%+v", c.Entry)
			}
		}
	})
}

func TestChangeOutlivesClient(t *testing.T) {
	p := newProvider(t)
	ada := "/Users/" + p.user("ada")
	gone, leave := context.WithCancel(t.Context())
	leave()
	r := httptest.NewRequestWithContext(gone, http.MethodDelete, Prefix+"corp"+ada, nil)
	p.server.ServeHTTP(httptest.NewRecorder(), r)
	p.want("GET "+ada, "=404")
}
