package access

import (
	"strings"
	"testing"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
)

// version2 returns a policy with a rule for the role r, and the lookup l.
func version2(rule string) string {
	return `{"version": 2, "lookups": {"l": {"from": "members", "where": {"user": "$$user.id"}, "select": "list"}}, "roles": {"r": ` + rule + `}}`
}

func bindVersion2(t *testing.T, rule string) *Rules {
	t.Helper()
	body := valueOf(t, version2(rule))
	if _, err := Parse(body); err != nil {
		t.Fatal(err)
	}
	return bindPolicy(body, `{"teams": ["red", "green"]}`, "r")
}

func TestMalformedVersion2(t *testing.T) {
	lookup := func(l string) string { return `{"version": 2, "roles": {}, "lookups": {"l": ` + l + `}}` }
	for body, want := range map[string]string{
		`{"version": 3, "roles": {}}`:                                    "1 or 2",
		`{"roles": {}, "exempt": []}`:                                    `needs a policy with "version": 2`,
		`{"roles": {"r": {"delete": false}}}`:                            `needs a policy with "version": 2`,
		`{"version": 2, "roles": {}, "exempt": "app"}`:                   "names of roles",
		lookup(`{"from": "m", "select": "a"}`):                           "expected an object",
		lookup(`{"from": "m", "where": {}, "select": "a.0"}`):            "select",
		lookup(`{"from": "m", "where": {"a": "$$user"}, "select": "a"}`): "unknown variable",
		version2(`{"read": {"a": {"$in": "$$lookup.other"}}}`):           "unknown variable",
		version2(`{"read": {"a": "$$lookup.l"}}`):                        "$in",
		version2(`{"read": {"a": {"$nin": "$$lookup.l"}}}`):              "$in",
		version2(`{"read": {"$nor": [{"a": {"$in": "$$lookup.l"}}]}}`):   "$in",
		version2(`{"read": {"a": {"$not": {"$in": "$$lookup.l"}}}}`):     "$in",
		version2(`{"update": {"owner": 1}}`):                             "old or new",
	} {
		if _, err := Parse(valueOf(t, body)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want %q", body, err, want)
		}
	}
}

func TestIdentitiesAreScalars(t *testing.T) {
	for _, tc := range []struct{ filter, visible, hidden string }{
		{`{"a": "$$user.id"}`, `{"a": "ada"}`, `{"a": ["ada", "bob"]}`},
		{`{"a": {"$eq": "$$user.id"}}`, `{"a": "ada"}`, `{"a": ["ada"]}`},
		{`{"a.b": "$$user.id"}`, `{"a": {"b": "ada"}}`, `{"a": [{"b": "ada"}, {"b": "bob"}]}`},
		{`{"a": {"$in": "$$user.claims.teams"}}`, `{"a": "red"}`, `{"a": ["red", "blue"]}`},
		{`{"a": {"$in": "$$lookup.l"}}`, `{"a": 1}`, `{"a": [1, 3]}`},
		{`{"a": {"$elemMatch": {"$eq": "$$user.id"}}}`, `{"a": ["bob", "ada"]}`, `{"a": "ada"}`},
		{`{"a": {"$elemMatch": {"$in": "$$lookup.l"}}}`, `{"a": [3, 1]}`, `{"a": [3]}`},
		{`{"a": {"$elemMatch": {"user": "$$user.id"}}}`, `{"a": [{"user": "ada"}]}`, `{"a": [{"user": ["ada"]}]}`},
		{`{"a": "constant"}`, `{"a": ["constant"]}`, `{}`},
	} {
		r := bindVersion2(t, `{"read": `+tc.filter+`}`).With([]doc.Raw{valueOf(t, `[1, 2]`)})
		if !r.CanRead(&api.Document{ID: "d", Body: valueOf(t, tc.visible)}) {
			t.Errorf("%s hides %s", tc.filter, tc.visible)
		}
		if d := (&api.Document{ID: "d", Body: valueOf(t, tc.hidden)}); r.CanRead(d) || r.CanWrite(d) {
			t.Errorf("%s admits %s", tc.filter, tc.hidden)
		}
	}
	if !writeRules(t, `{"read": {"a": "$$user.id"}}`).CanRead(&api.Document{ID: "d", Body: valueOf(t, `{"a": ["ada", "bob"]}`)}) {
		t.Error("a policy without a version has changed its meaning")
	}
}

func TestLookupsFailClosed(t *testing.T) {
	r := bindVersion2(t, `{"read": {"list": {"$in": "$$lookup.l"}}}`)
	lookup := r.Lookups()[0]
	values, e := lookup.Values(valueOf(t, `[2, null, {"$ne": 0}, [3], {"$regularExpression": {"pattern": ".", "options": ""}}, 1]`))
	if e != nil || values.String() != "[1,2]" {
		t.Errorf("the usable values are %s, %v", values, e)
	}
	d := &api.Document{ID: "d", Body: valueOf(t, `{"list": 1}`)}
	if complete := r.With([]doc.Raw{values}); r.CanRead(d) || !complete.CanRead(d) || !complete.ReadsAlike(r) {
		t.Error("only the completed rules may show the document")
	}
	if _, e := lookup.Values(valueOf(t, "[1"+strings.Repeat(",1", MaxLookupValues)+"]")); e == nil || e.Code != api.CodeQueryTooLarge {
		t.Errorf("too many values: %v", e)
	}
}

func TestRulesOfOperations(t *testing.T) {
	r := bindVersion2(t, `{"insert": {"owner": "$$user.id"}, "delete": {"owner": "$$user.id"},
		"update": {"$expr": {"$and": [{"$eq": ["$old.owner", "$new.owner"]}, {"$gte": ["$new.n", "$old.n"]}]}}}`)
	for _, tc := range []struct{ stored, next, denial string }{
		{``, `{"owner":"ada"}`, ``},
		{``, `{"owner":"bob"}`, `inserting`},
		{`{"owner":"bob","n":1}`, `{"owner":"bob","n":2}`, ``},
		{`{"owner":"bob","n":1}`, `{"owner":"bob","n":0}`, `this update`},
		{`{"owner":"bob","n":1}`, `{"owner":"ada","n":1}`, `this update`},
		{`{"owner":"bob"}`, ``, `deleting`},
		{`{"owner":"ada"}`, ``, ``},
	} {
		_, e := guarded(r, bodyOf(t, tc.stored), bodyOf(t, tc.next))
		if (e == nil) != (tc.denial == "") || e != nil && !strings.Contains(e.Message, tc.denial) {
			t.Errorf("%s to %s: %v, want %q", tc.stored, tc.next, e, tc.denial)
		}
	}
}

// TestInsertPermission: a policy limits the inserts of such a role, whose rule widens no other permission.
func TestInsertPermission(t *testing.T) {
	policy := valueOf(t, `{"roles": {"inserter": {"write": {"team": "new"}}, "member": {"read": {}, "write": {"team": "red"}}}}`)
	const fresh, red = `{"team":"new"}`, `{"team":"red"}`
	for _, tc := range []struct {
		roles, stored, next string
		allowed             bool
	}{
		{"inserter", ``, fresh, true},
		{"inserter", ``, red, false},
		{"inserter member", ``, fresh, true},
		{"inserter member", ``, red, true},
		{"inserter member", red, `{"team":"red","n":1}`, true},
		{"inserter member", red, ``, true},
		{"inserter member", red, fresh, false},
		{"inserter member", fresh, `{"team":"new","n":1}`, false},
		{"inserter member", fresh, ``, false},
	} {
		_, e := guarded(bindPolicy(policy, `{}`, strings.Fields(tc.roles)...), bodyOf(t, tc.stored), bodyOf(t, tc.next))
		if (e == nil) != tc.allowed {
			t.Errorf("%+v: %v", tc, e)
		}
	}
	policy = valueOf(t, `{"roles": {"inserter": {}, "member": {"read": {"team": "red"}}}}`)
	if bindPolicy(policy, `{}`, "inserter", "member").CanRead(&api.Document{ID: "d", Body: valueOf(t, fresh)}) {
		t.Error("the rule of a role that only inserts reveals documents")
	}
}

func TestExemptRoles(t *testing.T) {
	for exempt, bound := range map[string]bool{``: false, `"exempt": ["boss"],`: false, `"exempt": [],`: true} {
		policy := valueOf(t, `{"version": 2, `+exempt+` "roles": {"*": {"read": false}}}`)
		if r := bindPolicy(policy, "", "boss"); (r != nil) != bound || bindPolicy(policy, "", "admin") != nil {
			t.Errorf("%s: a manager has the rules %v", exempt, r)
		}
	}
}

func TestWritesThatWouldDamageConcealedValues(t *testing.T) {
	r := writeRules(t, `{"hidden": ["a.h"], "masked": [{"path": "m", "keepLast": 2}]}`)
	const two = `{"a":[{"k":1,"n":1,"h":1},{"k":2,"n":1,"h":2}]}`
	for _, tc := range []struct{ stored, next string }{
		{``, `{"m":"****34"}`},
		{`{}`, `{"m":"****34"}`},
		{`{"m":"1234"}`, `{"other":"****34"}`},
		{`{"m":"1234"}`, `{"m":"****34","other":["****34"]}`},
		{two, `{"a":[{"k":2,"n":5},{"k":1,"n":6}]}`},
		{two, `{"a":[{"k":3,"n":5},{"k":2,"n":1}]}`},
	} {
		if body, e := guarded(r, bodyOf(t, tc.stored), bodyOf(t, tc.next)); e == nil || e.Code != api.CodeNotAllowed {
			t.Errorf("%s to %s stores %s, %v", tc.stored, tc.next, body, e)
		}
	}
}
