package cli

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/cmd/internal/exit"
)

func TestPolicyCommands(t *testing.T) {
	t.Parallel()
	r, dir := newRestoreRig(t), t.TempDir()
	file := func(text string) string {
		path := filepath.Join(dir, "file.json")
		r.must(os.WriteFile(path, []byte(text), 0o600))
		return path
	}
	const policy = `{"roles":{"member":{"read":{"team":"$$user.claims.team"},"write":false,"masked":["card"]}}}`
	r.run(`put tasks :5 {"team":"red","card":"1234"}`)
	r.exits(exit.NotFound, "policy get tasks")
	r.says(r.run("policy set tasks --file %s", file("\xef\xbb\xbf"+policy+"\r\n")), "version 1", "no effect until")
	r.says(r.exits(exit.Refused, `policy set tasks {"roles":{"member":{"hiden":["card"]}}}`), "hiden")
	r.exits(exit.Conflict, "policy set tasks --if-version 0 %s", policy)
	r.says(r.run("policy get tasks -o json"), `{"policy":`+policy+`,"version":1}`)
	r.says(r.exits(exit.Refused, "access test %s", file(`{"tests":[{"collection":"tasks","operation":"read","allowed":true}]}`)), "no users")

	password := filepath.Join(dir, "password")
	r.must(os.WriteFile(password, []byte("p"), 0o600))
	r.run("user create admin --role admin --password-file %s", password)
	r.env = append(r.env, "IDB_USER=admin", "IDB_PASSWORD_FILE="+password)
	r.run("role grant member read,write --on tasks")
	const red = `--role member --claims {"team":"red"}`
	r.says(r.run("access why ada find tasks/:5 "+red), "yes: role member grants", "masked: card", `the user sees {"team":"red","card":"****"}`)
	r.says(r.exits(exit.Fault, "access why ada get tasks/:5 --role member"), "no: the access policy hides the document", "read: no documents")
	r.says(r.exits(exit.Fault, "access why ada write tasks "+red), "no: the access policy allows it for no document")
	r.says(r.exits(exit.Fault, "access why ada hold --role reader"), "no: the access policy of tasks has no rule")
	r.says(r.run("access why admin write tasks/absent"), "yes: role admin")
	r.exits(exit.NotFound, "access why ada read tasks")

	const who = `{"roles":["member"],"claims":{"team":"red"},`
	for _, tc := range []struct {
		tests string
		code  int
		says  string
	}{
		{who + `"operation":"read","id":5,"allowed":true,"fields":["team","card"],"sees":{"card":"****","team":"red"}},` +
			who + `"operation":"delete","document":{"team":"red"},"allowed":false}`, exit.OK, "2 passed, 0 failed"},
		{who + `"name":"cards","operation":"read","id":5,"allowed":true,"fields":["team"]}`, exit.Fault, `FAIL test 1 (cards): the visible fields are ["card" "team"]`},
		{who + `"operation":"read","id":5,"allowed":true,"sees":{"card":"1234","team":"red"}}`, exit.Fault, "the user sees"},
		{who + `"operation":"read","id":5,"allowed":false}`, exit.Fault, "it is allowed"},
		{who + `"operation":"read","document":{"team":"blue"},"allowed":true}`, exit.Fault, "it is denied: the access policy hides"},
		// A mistake in a test must not let it pass.
		{who + `"operation":"read","id":6,"allowed":false}`, exit.NotFound, "test 1"},
		{who + `"operation":"raed","allowed":false}`, exit.Refused, "unknown operation"},
		{who + `"operation":"read","id":5,"allowed":true,"feilds":[]}`, exit.Refused, `test 1: unknown field "feilds"`},
		{who + `"operation":"read","id":5,"allowed":"no"}`, exit.Refused, "cannot be a JSON string"},
		{who + `"operation":"read","id":5}`, exit.Refused, "allowed: true or false"},
		{who + `"operation":"read","allowed":true,"fields":[]}`, exit.Refused, "fields and sees need"},
		{`{"roles":["membr"],"operation":"read","allowed":false}`, exit.NotFound, "membr"},
		{``, exit.Refused, "no tests"},
	} {
		r.says(r.exits(tc.code, "access test %s", file(`{"collection":"tasks","tests":[`+tc.tests+`]}`)), tc.says)
	}
	r.run("policy remove tasks")
	r.exits(exit.NotFound, "policy get tasks")

	r.exits(exit.Usage, "cluster settings --limited-roles member")
	r.run("cluster settings --user-rate 5 --limited-roles member")
	r.says(r.run("cluster settings --user-requests 3"), `"limitedRoles":"member"`, `"userRate":5`, `"userRequests":3`)
	r.says(r.run("cluster settings --user-rate 0 --user-requests 0"), `"limitedRoles":"*"`, `"userRate":0`)
}

func FuzzAccessCases(f *testing.F) {
	f.Add(`{"collection":"c","tests":[{"roles":["r"],"operation":"read","id":{"$oid":"507f1f77bcf86cd799439011"},"allowed":true,"fields":["a"]}]}`)
	f.Fuzz(func(t *testing.T, text string) {
		raw, err := doc.Form2.FromJSON([]byte(text))
		if err != nil {
			return
		}
		cases, _ := parseAccessCases(raw)
		for _, c := range cases {
			if c.Allowed == nil {
				t.Error("a test without an expectation is accepted")
			}
		}
	})
}

func TestPolicyWarnings(t *testing.T) {
	t.Parallel()
	r := newRestoreRig(t)
	password := filepath.Join(t.TempDir(), "password")
	r.must(os.WriteFile(password, []byte("p"), 0o600))
	r.run("user create admin --role admin --password-file %s", password)
	r.env = append(r.env, "IDB_USER=admin", "IDB_PASSWORD_FILE="+password)
	r.run("role grant member read,write --on tasks")
	r.run("role grant app read,write,manage --on tasks")
	r.run("user create server --role app --password-file %s", password)
	r.run(`put tasks a {"owner":"ada","notes":"x"}`)

	weak := []string{"with an array in owner", "role memebr, which does not exist", "does not bind 1 user (server)", "conceals Notes, which no document"}
	r.says(r.run(`policy set tasks {"roles":{"memebr":{"read":{"owner":"$$user.id"},"hidden":["Notes"]}}}`), weak...)
	r.says(r.exits(exit.Fault, "doctor"), weak...)
	const rule = `"roles":{"member":{"read":{"owner":"$$user.id"},"hidden":["notes"]}}`
	if out := r.run(`policy set tasks {"version":2,"exempt":[],%s}`, rule); strings.Contains(out, "warning") {
		t.Errorf("a sound policy: %s", out)
	}
	r.says(r.exits(exit.Fault, "access why server read tasks/a"), "has no rule")

	const lookups = `"lookups":{"l":{"from":"members","where":{"user":"$$user.id"},"select":"list"}}`
	r.run(`put members a {"user":"ada","list":1}`)
	r.says(r.run(`policy set tasks {"version":2,"exempt":[],%s,%s}`, lookups, rule), "without an index", "which has no policy")
	migrations := t.TempDir()
	for _, update := range []string{`{"$rename":{"user":"login"}}`, `{"$unset":{"list":1}}`} {
		step := `{"steps":[{"update":{"collection":"members","update":` + update + `}}]}`
		r.must(os.WriteFile(filepath.Join(migrations, "0001_members.json"), []byte(step), 0o600))
		r.says(r.exits(exit.Conflict, "migrate plan --dir %s", migrations), "access policy of tasks")
	}
	r.run("collection drop tasks --yes")
	r.says(r.exits(exit.NotFound, "policy get tasks"), "its name keeps an access policy")
	r.says(r.exits(exit.Fault, `access why ada insert tasks --role member --document {"owner":"bob"}`), "the access policy does not allow")
	r.run("collection create log --capped-size 1MiB")
	r.says(r.run(`policy set log {"version":2,%s}`, rule), "does not limit the cap")
}
