package cli

import (
	"encoding/json"
	"errors"
	"os"
	"reflect"
	"regexp"
	"strings"
	"testing"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/cmd/internal/exit"
)

// TestFirstUse runs what a new user tries first against an empty database.
func TestFirstUse(t *testing.T) {
	t.Parallel()
	_, addr := devCluster(t)
	env := []string{"IDB_ADDR=" + addr, "IDB_TIMEOUT=60s"}
	run := func(t *testing.T, want int, stdin string, args ...string) string {
		t.Helper()
		code, out, errOut := runCLI(t, stdin, env, args...)
		if code != want {
			t.Fatalf("%q %s: exit code %d, want %d: %s", args, stdin, code, want, errOut)
		}
		return out
	}
	equal := func(t *testing.T, got, want string) {
		t.Helper()
		if got != want {
			t.Errorf("got\n%s\nwant\n%s", got, want)
		}
	}

	t.Run("get on a missing collection", func(t *testing.T) {
		db, err := client.Dial(t.Context(), addr)
		if err != nil {
			t.Fatal(err)
		}
		defer db.Close()
		missing := db.Collection("missing")
		if _, err := missing.Get(t.Context(), "a"); !errors.Is(err, client.ErrNotFound) || !errors.Is(err, client.ErrCollectionNotFound) {
			t.Errorf("Get: %v matches only one of ErrNotFound and ErrCollectionNotFound", err)
		}
		if exists, err := missing.Exists(t.Context(), "a"); exists || err != nil {
			t.Errorf("Exists: %v, %v", exists, err)
		}
		run(t, exit.NotFound, "", "get", "missing", "a")

		// Two transactions find a counter missing and create it. Only one may commit.
		first, second := db.Begin(), db.Begin()
		for _, tx := range []*client.Tx{first, second} {
			counters := tx.Collection("counters")
			if _, err := counters.Get(t.Context(), "a"); !errors.Is(err, client.ErrNotFound) || !errors.Is(err, client.ErrCollectionNotFound) {
				t.Errorf("Get in a transaction: %v matches only one of ErrNotFound and ErrCollectionNotFound", err)
			}
			if err := counters.Put("a", client.D{"n": 1}); err != nil {
				t.Fatal(err)
			}
		}
		if _, err := first.Commit(t.Context()); err != nil {
			t.Fatal(err)
		}
		if _, err := second.Commit(t.Context()); !errors.Is(err, client.ErrTxConflict) {
			t.Errorf("the second commit: %v", err)
		}
	})

	t.Run("index flags", func(t *testing.T) {
		for name, flags := range map[string][2]string{"new": {"--unique", "--ttl"}, "old": {"--no-duplicates", "--expire-after"}} {
			run(t, exit.OK, "", "index", "create", flags[0], name, "email", "--wait", "60s") // creates the collection
			run(t, exit.OK, "", "index", "create", name, "seen", flags[1], "30m")
			run(t, exit.OK, "", "put", name, "a", `{"email":"x"}`)
			run(t, exit.Conflict, "", "put", name, "b", `{"email":"x"}`)
			if list := run(t, exit.OK, "", "index", "list", name); !strings.Contains(list, "--unique") || !strings.Contains(list, "--expire-after 30m") {
				t.Errorf("%v created\n%s", flags, list)
			}
		}
		if out := run(t, exit.OK, "", "--unique", "email", "collection", "create", "accounts"); !strings.Contains(out, `"unique":["email"]`) {
			t.Errorf("--unique before collection create: %s", out)
		}
		run(t, exit.Refused, "", "index", "create", "invalid", "a,a")
		run(t, exit.NotFound, "", "collection", "show", "invalid")
	})

	t.Run("table", func(t *testing.T) {
		run(t, exit.OK, "", "put", "towns", "a", `{"name":"Vík","people":750}`)
		run(t, exit.OK, "", "put", "towns", "b", `{"name":"two\nlines","port":true}`)
		equal(t, run(t, exit.OK, "", "find", "towns", "-o", "table"), "_id  name          people  port\na    Vík              750\nb    \"two\\nlines\"          true\n")
		equal(t, run(t, exit.OK, "", "find", "towns", "--fields", "people", "--limit", "1", "-o", "table"), "_id  people\na       750\n")
		equal(t, run(t, exit.OK, "", "find", "towns", `{"people":1}`, "-o", "table"), "")
		equal(t, run(t, exit.OK, "", "aggregate", "towns", `[{"$project":{"_id":0,"none":1}}]`, "-o", "table"), "")
		run(t, exit.Usage, "", "find", "towns", "-o", "xml")
	})

	t.Run("shell", func(t *testing.T) {
		run(t, exit.OK, "put cities a {country: 'IS', note: '}',}\nput cities b {country: \"NZ\"}", "shell")
		for _, word := range []string{"exit", "quit", " exit; "} {
			equal(t, run(t, exit.OK, "count cities {country: \"IS\"}\nbegin\ndelete cities a\n"+word+"\ncommit\n", "shell"), "1\n")
		}
		equal(t, run(t, exit.OK, `begin
put cities c {country: "IS"}
delete cities b
find cities {country: "IS"} --fields country --sort -_id
count cities
distinct cities country
aggregate cities [{$sortByCount: "$country"}]
aggregate cities [{$match: {_id: "c"}}, {$lookup: {from: "cities", localField: "country", foreignField: "country", as: "all"}}, {$project: {n: {$size: "$all"}}}]
aggregate nothing [{$limit: 1}]
rollback
distinct cities country
`, "shell"), `{"_id":"c","country":"IS"}
{"_id":"a","country":"IS"}
2
"IS"
{"_id":"IS","count":2}
{"_id":"c","n":2}
"IS"
"NZ"
`)
		run(t, exit.Usage, "begin\nfind cities --stale 5s", "shell")
		run(t, exit.Refused, "begin\naggregate cities [{$out: 'other'}]", "shell")
	})

	t.Run("a stale count is repeated", func(t *testing.T) {
		run(t, exit.OK, "", "put", "counted", "a", "{}")
		before := run(t, exit.OK, "", "count", "counted", "--stale", "1h")
		run(t, exit.OK, "", "put", "counted", "b", "{}")
		if after := run(t, exit.OK, "", "count", "counted", "--stale", "1h"); before != "1\n" || after != before {
			t.Errorf("the counts are %q and %q", before, after)
		}
	})

	t.Run("a commit validates the shell's queries", func(t *testing.T) {
		for _, query := range []string{"find stock", "count stock", "distinct stock n", "aggregate stock [{$limit: 100}]"} {
			run(t, exit.OK, "", "put", "stock", `{"n":1}`)
			var out strings.Builder
			s := &shell{app: &app{Process: Process{Environ: env, Err: &out}}, addr: addr, screen: &out}
			for _, line := range []string{"begin", query, "put orders a {}"} {
				if err := s.run(t.Context(), line); err != nil {
					t.Fatalf("%s: %v: %s", line, err, &out)
				}
			}
			run(t, exit.OK, "", "put", "stock", `{"n":2}`)
			if err := s.run(t.Context(), "commit"); !errors.Is(err, client.ErrTxConflict) {
				t.Errorf("%s, then a concurrent insert: commit returned %v", query, err)
			}
		}
	})

	t.Run("explicit collections", func(t *testing.T) {
		run(t, exit.OK, "", "cluster", "settings", "--explicit-collections")
		run(t, exit.NotFound, "", "index", "create", "unplanned", "a")
	})
}

func TestVersionNamesCommit(t *testing.T) {
	t.Parallel()
	if _, out, _ := runCLI(t, "", nil, "version"); !regexp.MustCompile(`^idb \d+\.\d+\.\d+\S* \w+/\w+ go.* commit \S+\n$`).MatchString(out) {
		t.Errorf("idb version: %q", out)
	}
}

// relaxedCases are shared with the dashboard's tests.
func relaxedCases(t testing.TB) (cases []struct {
	Typed string
	Value any
}) {
	b, err := os.ReadFile("testdata/relaxed.json")
	if err == nil {
		err = json.Unmarshal(b, &cases)
	}
	if err != nil {
		t.Fatal(err)
	}
	return cases
}

func TestStrictJSON(t *testing.T) {
	t.Parallel()
	for _, c := range relaxedCases(t) {
		words, _, err := shellWords(c.Typed)
		var got any
		if err != nil || len(words) != 1 || json.Unmarshal([]byte(words[0]), &got) != nil || !reflect.DeepEqual(got, c.Value) {
			t.Errorf("%s became %q, %v", c.Typed, words, err)
		}
	}
}

// FuzzStrictJSON checks that valid JSON keeps its meaning next to an unquoted name.
func FuzzStrictJSON(f *testing.F) {
	for _, c := range relaxedCases(f) {
		f.Add(c.Typed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		_, _, _ = shellWords(text) // must not panic
		strict := strictJSON(text)
		if got := strictJSON("{a:" + strict + "}"); json.Valid([]byte(strict)) && got != `{"a":`+strict+"}" {
			t.Errorf("%q became %q", strict, got)
		}
	})
}
