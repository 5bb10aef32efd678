package access

import (
	"strings"
	"testing"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/placement"
)

func valueOf(t testing.TB, text string) doc.Raw {
	t.Helper()
	raw, err := doc.Form2.FromJSON([]byte(text))
	if err != nil {
		t.Fatalf("%s: %v", text, err)
	}
	return raw
}

var viewOfRoles = placement.NewView(&placement.State{Roles: []api.Role{
	{Name: "boss", Grants: []api.Grant{{Rights: api.RightManage | api.RightRead | api.RightWrite, On: "c"}}},
	{Name: "hr", Grants: []api.Grant{{Rights: api.RightRead | api.RightWrite, On: "c"}}},
	{Name: "inserter", Grants: []api.Grant{{Rights: api.RightInsert, On: "c"}}},
	{Name: "intake", Grants: []api.Grant{{Rights: api.RightWrite, On: "c"}}},
	{Name: "member", Grants: []api.Grant{{Rights: api.RightRead | api.RightWrite, On: "c"}}},
	{Name: "r", Grants: []api.Grant{{Rights: api.RightRead | api.RightWrite, On: "c"}}},
	{Name: "tenant", Grants: []api.Grant{{Rights: api.RightRead, On: "c", Prefix: "a/"}, {Rights: api.RightRead, On: "c", Prefix: "b."}}},
}})

// bindPolicy binds a policy of the collection c for ada.
func bindPolicy(body doc.Raw, claims string, roles ...string) *Rules {
	c := &placement.Collection{Name: "c"}
	if body != nil {
		c.Policies = []api.Policy{{Kind: api.PolicyAccess, Body: body}}
	}
	return Bind(viewOfRoles, "c", c, &Subject{User: "ada", Roles: roles, Claims: ClaimsFromJSON([]byte(claims))})
}

var malformedRules = map[string]string{
	`[]`:                                                 "a rule is an object",
	`{"reads": {}}`:                                      `unknown field "reads"`,
	`{"read": "all"}`:                                    "read: expected a filter or false",
	`{"write": {"a": {"$is": 1}}}`:                       "write: ",
	`{"read": {"a": "$$usr.id"}}`:                        "unknown variable",
	`{"read": {"a": "$$user.name"}}`:                     "unknown variable",
	`{"read": {"a": "$$user.claims."}}`:                  "unknown variable",
	`{"read": {"$expr": "$$user"}}`:                      "unknown variable",
	`{"read": {"a": {"$regex": "$$user.id"}}}`:           "misplaced",
	`{"read": {"a": {"$not": "$$user.id"}}}`:             "misplaced",
	`{"read": {"a": {"$all": ["$$user.id"]}}}`:           "misplaced",
	`{"read": {"a": {"$elemMatch": "$$user.claims.x"}}}`: "misplaced",
	`{"read": {"a": {"b": "$$user.id"}}}`:                "misplaced",
	`{"read": {"$or": ["$$user.claims.x"]}}`:             "misplaced",
	`{"read": {"$expr": {"$regexMatch": {"input": "$a", "regex": "$$user.id"}}}}`: "regular expression",
	`{"read": {"$expr": {"$gt": ["$a", "$$NOW"]}}}`:                               "NOW",
	`{"read": {"$text": {"$search": "a"}}}`:                                       "$text",
	`{"read": {"a": {"$near": [0, 0]}}}`:                                          "near",
	`{"hidden": "a"}`:                                                             "expected an array",
	`{"hidden": [1]}`:                                                             "named by a string",
	`{"hidden": ["_id"]}`:                                                         "system field",
	`{"readOnly": ["a..b"]}`:                                                      "not a path",
	`{"hidden": ["a.0"]}`:                                                         "not a path",
	`{"hidden": ["a.*"]}`:                                                         "not a path",
	`{"masked": [{"path": "a", "keepLast": -1}]}`:                                 "keepLast",
	`{"masked": [{"path": "a", "keepLast": 1, "with": "x"}]}`:                     "keepLast",
}

func TestMalformedPolicies(t *testing.T) {
	bodies := map[string]string{
		`{}`: `"roles"`, `{"roles": {}, "more": 1}`: `"roles"`, `{"roles": {"admin": {}}}`: "admin cannot", `{"roles": {"": {}}}`: "empty",
		`{"roles": {"r": {"read": {"a": {"$in": [` + strings.Repeat(`"$$user.id",`, maxVariables) + `"$$user.id"]}}}}}`: "at most 1000",
	}
	for rule, want := range malformedRules {
		bodies[`{"roles": {"r": `+rule+`}}`] = want
	}
	for body, want := range bodies {
		if _, err := Parse(valueOf(t, body)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%.200s: %v, want %q", body, err, want)
		}
	}
}

func TestVariablesAreValues(t *testing.T) {
	const claims = `{"team": "red", "teams": ["red", null], "null": null, "operator": {"$ne": null}, "field": "$owner", "pattern": {"$regex": ".*"},
		"org": {"id": 9007199254740993}, "https://example.com/tenant": "t1"}`
	for _, tc := range []struct{ filter, visible, hidden string }{
		{`{"owner": "$$user.id"}`, `{"owner": "ada"}`, `{"owner": "Ada"}`},
		{`{"for": {"$in": "$$user.roles"}}`, `{"for": "r"}`, `{"for": "s"}`},
		{`{"team": {"$in": "$$user.claims.teams"}}`, `{"team": "red"}`, `{}`},
		{`{"team": {"$in": "$$user.claims.team"}}`, `{"team": "red"}`, `{"team": "r"}`},
		{`{"team": {"$in": ["all", "$$user.claims.team"]}}`, `{"team": "red"}`, `{}`},
		{`{"acl": {"$elemMatch": {"user": "$$user.id"}}}`, `{"acl": [{"user": "ada"}]}`, `{"acl": [{"user": "bob"}]}`},
		{`{"org": "$$user.claims.org.id"}`, `{"org": 9007199254740993}`, `{"org": 9007199254740992}`},
		{`{"tenant": "$$user.claims.https://example.com/tenant"}`, `{"tenant": "t1"}`, `{}`},
		{`{"a": "$$user.claims.operator"}`, `{"a": {"$ne": null}}`, `{"a": 1}`},
		{`{"a": {"$in": ["$$user.claims.pattern"]}}`, ``, `{"a": "x"}`},
		{`{"$expr": {"$eq": ["$owner", "$$user.claims.field"]}}`, `{"owner": "$owner"}`, `{"owner": "bob"}`},
		{`{"$expr": {"$in": ["$for", "$$user.roles"]}}`, `{"for": "r"}`, `{"for": "s"}`},
		{`{"$expr": {"$divide": [1, "$n"]}}`, `{"n": 1}`, `{"n": 0}`},
		{`{"a": "$$user.claims.missing"}`, ``, `{}`},
		{`{"a": "$$user.claims.null"}`, ``, `{}`},
		{`{"a": {"$ne": "$$user.claims.missing"}}`, ``, `{"a": 1}`},
		{`{"a": {"$nin": "$$user.claims.missing"}}`, ``, `{"a": 1}`},
		{`{"a": {"$not": {"$eq": "$$user.claims.missing"}}}`, ``, `{"a": 1}`},
		{`{"$nor": [{"$or": [{"a": "$$user.claims.missing"}, {"a": 2}]}]}`, ``, `{"a": 1}`},
		{`{"$expr": {"$ne": ["$a", "$$user.claims.missing"]}}`, ``, `{"a": 1}`},
		{`{"$or": [{"a": "$$user.claims.missing"}, {"owner": "$$user.id"}]}`, `{"owner": "ada"}`, `{"a": "$$user.claims.missing"}`},
	} {
		body := valueOf(t, `{"roles": {"r": {"read": `+tc.filter+`}}}`)
		if _, err := Parse(body); err != nil {
			t.Errorf("%s: %v", tc.filter, err)
		}
		r := bindPolicy(body, claims, "r")
		if tc.visible != "" && !r.CanRead(&api.Document{ID: "d", Body: valueOf(t, tc.visible)}) {
			t.Errorf("%s hides %s", tc.filter, tc.visible)
		}
		if d := (&api.Document{ID: "d", Body: valueOf(t, tc.hidden)}); r.CanRead(d) || r.CanWrite(d) {
			t.Errorf("%s admits %s", tc.filter, tc.hidden)
		}
	}
}

func TestRolesCombine(t *testing.T) {
	policy := valueOf(t, `{"roles": {
		"member": {"read": {"owner": "$$user.id"}, "masked": [{"path": "card", "keepLast": 2}]},
		"support": {"read": {"open": true}, "write": false, "hidden": ["ssn"], "masked": ["card"]},
		"hr": {}, "*": {"read": {"public": true}}}}`)
	// A rule's omitted filter must not widen the permission of another role.
	implied := valueOf(t, `{"roles": {"member": {"read": {"owner": "$$user.id"}}, "reader": {}, "label": {}, "intake": {}, "tenant": {}}}`)
	docs := []api.Document{
		{ID: "a/1", Body: valueOf(t, `{"owner":"ada","ssn":1,"card":"1234"}`)}, {ID: "bx", Body: valueOf(t, `{"open":true}`)}, {ID: "b.3", Body: valueOf(t, `{"public":true}`)},
	}
	const all = `w{"owner":"ada","ssn":1,"card":"1234"} w{"open":true} w{"public":true}`
	for _, tc := range []struct {
		policy      doc.Raw
		roles, want string
	}{
		{policy, "member", `w{"owner":"ada","ssn":1,"card":"****34"}`},
		{policy, "support", `{"open":true}`},
		{policy, "member support", `w{"owner":"ada","card":"****"} {"open":true}`},
		{policy, "support tenant", ``},
		{policy, "writer", `w{"public":true}`},
		{implied, "reader", all},
		{implied, "reader member", `w{"owner":"ada","ssn":1,"card":"1234"} {"open":true} {"public":true}`},
		{implied, "label member", `w{"owner":"ada","ssn":1,"card":"1234"}`},
		{implied, "label writer", all},
		{implied, "intake member", `w{"owner":"ada","ssn":1,"card":"1234"}`},
		{implied, "tenant member", `w{"owner":"ada","ssn":1,"card":"1234"} {"public":true}`},
		{policy, "member hr", all},
		{policy, "member boss", all},
		{valueOf(t, `{"roles": {"boss": {"read": false}}}`), "boss", ``},
		{valueOf(t, `{"roles": {"member": {}}}`), "reader", ``},
		{valueOf(t, `{"roles": {"member": {"future": 1}}}`), "member", ``},
		{nil, "tenant", `w{"owner":"ada","ssn":1,"card":"1234"} w{"public":true}`},
	} {
		r := bindPolicy(tc.policy, "", strings.Fields(tc.roles)...)
		var got []string
		for _, d := range docs {
			if writable := r.CanWrite(&d); r.Show(&d) {
				got = append(got, map[bool]string{true: "w"}[writable]+string(doc.Form2.AppendJSON(nil, d.Body)))
			}
		}
		if text := strings.Join(got, " "); text != tc.want || (r == nil) != (tc.want == all) {
			t.Errorf("%s: %s, want %s; rules %v", tc.roles, text, tc.want, r)
		}
	}
	if first := bindPolicy(policy, "", "member"); first != bindPolicy(policy, "", "member") {
		t.Error("the rules are not cached")
	}
	if member := bindPolicy(policy, "", "member"); !member.ReadsAlike(bindPolicy(policy, `{"jti": 2}`, "member")) || member.ReadsAlike(bindPolicy(policy, "", "support")) {
		t.Error("rules must be compared by their effect")
	}
}

func TestRedaction(t *testing.T) {
	r := bindPolicy(valueOf(t, `{"roles": {"r": {"hidden": ["ssn", "items.cost"], "masked": [{"path": "card", "keepLast": 2}, "items.tax.id"]}}}`), "", "r")
	remote, err := DecodeReads(r.EncodeReads())
	if err != nil {
		t.Fatal(err)
	}
	for body, want := range map[string]string{
		`{"a":1,"ssn":{"x":1},"b":{"ssn":2}}`:                       `{"a":1,"b":{"ssn":2}}`,
		`{"items":{"cost":1}}`:                                      `{"items":{}}`,
		`{"items":[1,{"n":1,"cost":2},[{"cost":3,"n":4}],{"n":5}]}`: `{"items":[1,{"n":1},[{"n":4}],{"n":5}]}`,
		`{"items":[{"tax":[{"id":null},{}]}],"card":"12äö"}`:        `{"items":[{"tax":[{"id":"****"},{}]}],"card":"****äö"}`,
		`{"card":"12"}`:               `{"card":"****"}`,
		`{"card":["1234"],"items":7}`: `{"card":"****","items":7}`,
		`{"idbExpansion":"hash"}`:     `{}`,
	} {
		for _, r := range []*Rules{r, remote} {
			if got := r.Redact(valueOf(t, body)); !got.Equal(valueOf(t, want)) {
				t.Errorf("%s: %s, want %s", body, got, want)
			}
		}
	}
	for path, want := range map[string]bool{"ssn": true, "ssn.x": true, "items": true, "items.0": true, "items.0.cost": true, "card.x": true, "items.n": false, "ssn2": false, "_id": false} {
		if r.Conceals(path) != want {
			t.Errorf("Conceals(%s) is not %v", path, want)
		}
	}
}

func TestSubjectRoundTrip(t *testing.T) {
	s := &Subject{User: "p:ada", Roles: []string{"a", "b"}, Claims: valueOf(t, `{"a":1}`)}
	if got, err := DecodeSubject(s.Encode()); err != nil || !doc.Raw(got.Encode()).Equal(s.Encode()) {
		t.Errorf("%+v, %v", got, err)
	}
	if _, err := DecodeSubject(s.Encode()[:5]); err == nil {
		t.Error("a truncated subject is accepted")
	}
}

// FuzzPolicy checks that a valid policy binds with any claims, and that another node reads as this one does.
func FuzzPolicy(f *testing.F) {
	for rule := range malformedRules {
		f.Add(rule, `{"x": 1}`, `{"a": 1}`)
	}
	f.Add(`{"read": {"$or": [{"a": "$$user.claims.x"}, {"b": {"$in": "$$user.claims.y"}}]}, "hidden": ["b.c"], "masked": ["a"]}`, `{"x": {"$gt": 0}, "y": [1]}`, `{"a": 1, "b": [1, {"c": 2}]}`)
	f.Add(`{"read": {"a": {"$in": "$$lookup.l"}}, "update": {"old.a": "$$user.claims.x"}, "delete": false}`, `{"x": 1}`, `{"a": 1}`)
	f.Fuzz(func(t *testing.T, rule, claims, document string) {
		_, _ = DecodeSubject([]byte(claims))
		_, _ = DecodeReads([]byte(rule))
		checkForwarding(t, `{"roles": {"r": `+rule+`}}`, claims, document)
		checkForwarding(t, version2(rule), claims, document)
	})
}

func checkForwarding(t *testing.T, text, claims, document string) {
	policy, err := doc.Form2.FromJSON([]byte(text))
	if err != nil {
		return
	}
	_, _ = Parse(policy)
	r := bindPolicy(policy, claims, "r").With([]doc.Raw{valueOf(t, `[1, "a"]`)})
	body, err := doc.Form2.FromJSON([]byte(document))
	if err != nil || body.Kind() != doc.KindMap || !r.LimitsReads() || checkBytes(r.EncodeReads()) != nil {
		return
	}
	remote, err := DecodeReads(r.EncodeReads())
	here, there := api.Document{ID: "d", Body: body}, api.Document{ID: "d", Body: body}
	if err != nil || r.Show(&here) != remote.Show(&there) || !doc.Raw(here.Body).Equal(there.Body) || checkBytes(here.Body) != nil {
		t.Fatalf("%s here, %s there: %v", doc.Raw(here.Body), doc.Raw(there.Body), err)
	}
}

// A time series sorts the fields of its metaField, which must not change what a policy hides.
func TestPolicyOfTimeSeries(t *testing.T) {
	c := &placement.Collection{Name: "c", Policies: []api.Policy{
		{Kind: api.PolicyAccess, Body: valueOf(t, `{"roles":{"r":{"read":{"m":{"$ne":{"b":1,"a":1}}}}}}`)},
		{Kind: api.PolicyTimeSeries, Body: valueOf(t, `{"metaField":"m","metaOrder":"`+string(placement.MetaSorted)+`"}`)},
	}}
	rules := Bind(viewOfRoles, "c", c, &Subject{User: "ada", Roles: []string{"r"}})
	for body, want := range map[string]bool{`{"m":{"a":1,"b":1}}`: false, `{"m":{"b":1,"a":1}}`: false, `{"m":{"a":2}}`: true} {
		if got := rules.CanRead(&api.Document{ID: "x", Body: valueOf(t, body)}); got != want {
			t.Errorf("%s is readable: %t", body, got)
		}
	}
}
