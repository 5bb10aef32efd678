package cli

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/urfave/cli/v2"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/cmd/internal/display"
	"github.com/impossibledb/idb/cmd/internal/exit"
)

func testTree() *cli.Command {
	a := &app{}
	root := a.root()
	return &cli.Command{Name: "idb", Subcommands: root.Commands, Flags: root.Flags}
}

func TestArrange(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		name, args, want, err string
	}{
		{"flags last", "get users u1 --addr h:1", "idb get --addr=h:1 -- users u1", ""},
		{"flags first", "--addr h:1 get users u1", "idb get --addr=h:1 -- users u1", ""},
		{"flags between", "get users --addr=h:1 u1", "idb get --addr=h:1 -- users u1", ""},
		{"a switch takes no value", "import --stop-on-error users file", "idb import --stop-on-error -- users file", ""},
		{"a switch with a value", "import --replace=false users file", "idb import --replace=false -- users file", ""},
		{"a word after --", "get users -- --addr", "idb get -- users --addr", ""},
		{"- is a word", "import users -", "idb import -- users -", ""},
		{"a command's name as a word", "get users get", "idb get -- users get", ""},
		{"nested", "cluster status -o json", "idb cluster status --o=json", ""},
		{"empty value", "node --id= --data d", "idb node --id= --data=d", ""},
		{"a value that looks like a flag", "node --id --data", "idb node --id=--data", ""},

		{"unknown command", "gte users u1", "", `idb: unknown command "gte", did you mean idb get? (see idb --help)`},
		{"unknown command, nothing near", "frobnicate", "", `idb: unknown command "frobnicate" (see idb --help)`},
		{"unknown subcommand", "cluster statsu", "", `idb cluster: unknown command "statsu", did you mean idb cluster status? (see idb cluster --help)`},
		{"unknown flag", "get users u1 --adr h:1", "", `idb get: unknown flag --adr, did you mean --addr? (see idb get --help; put arguments that start with - after --)`},
		{"a flag of another command", "--prefix x get users u1", "", `idb get: unknown flag --prefix (see idb get --help; put arguments that start with - after --)`},
		{"no value", "get users u1 --addr", "", `idb get: flag --addr requires a value`},
	} {
		t.Run(tc.name, func(t *testing.T) {
			l, err := arrange(testTree(), strings.Fields(tc.args))
			switch {
			case tc.err != "" && (err == nil || err.Error() != tc.err):
				t.Errorf("error\n got  %v\n want %v", err, tc.err)
			case tc.err != "" && exit.Code(err) != exit.Usage:
				t.Errorf("exit code %d, want %d", exit.Code(err), exit.Usage)
			case tc.err == "" && err != nil:
				t.Errorf("error %v", err)
			case tc.err == "" && strings.Join(l.argv(), " ") != tc.want:
				t.Errorf("argv\n got  %q\n want %q", strings.Join(l.argv(), " "), tc.want)
			}
		})
	}
}

func TestArrangeHelp(t *testing.T) {
	t.Parallel()
	for args, want := range map[string]string{
		"help":                   "idb",
		"--help":                 "idb",
		"help get":               "idb get",
		"get --help":             "idb get",
		"get users -h":           "idb get",
		"help cluster init":      "idb cluster init",
		"cluster help init":      "idb cluster init",
		"cluster init -h --zork": "", // the wrong flag is reported
	} {
		l, err := arrange(testTree(), strings.Fields(args))
		switch {
		case want == "" && err == nil:
			t.Errorf("%q: no error", args)
		case want != "" && (err != nil || !l.help || l.name() != want):
			t.Errorf("%q: help %v of %q, error %v; want help of %q", args, l.help, l.name(), err, want)
		}
	}
}

// TestFlagsAgree keeps what arrange rests on: a flag's name takes a value
// everywhere or nowhere.
func TestFlagsAgree(t *testing.T) {
	t.Parallel()
	first := map[string]bool{}
	seen := map[string]string{}
	var walk func(path string, c *cli.Command)
	walk = func(path string, c *cli.Command) {
		for _, f := range c.Flags {
			for _, n := range f.Names() {
				if n == "unique" && path == "idb index create" {
					continue // a switch here; idb collection create takes fields
				}
				takes := f.(cli.DocGenerationFlag).TakesValue()
				if before, ok := first[n]; ok && before != takes {
					t.Errorf("--%s takes a value: %v in %s, %v in %s", n, before, seen[n], takes, path)
				}
				first[n], seen[n] = takes, path
			}
		}
		for _, sub := range c.Subcommands {
			walk(path+" "+sub.Name, sub)
		}
	}
	walk("idb", testTree())
	if len(first) < 20 {
		t.Errorf("only %d flags seen", len(first))
	}
}

func TestNearest(t *testing.T) {
	t.Parallel()
	words := []string{"put", "get", "update", "delete", "count"}
	for word, want := range map[string]string{
		"gte": "get", "updaet": "update", "delet": "delete", "coutn": "count", "xyzzy": "", "remove": "",
	} {
		if got := display.Nearest(word, words); got != want {
			t.Errorf("display.Nearest(%q) = %q, want %q", word, got, want)
		}
	}
}

// A word that is empty, as of a variable that is not set, does not stand for standard input: that may
// have what the next command reads.
func TestEmptyJSON(t *testing.T) {
	t.Parallel()
	for _, words := range [][]string{{"put", "users", "ada", ""}, {"update", "users", "ada", ""}, {"update", "users", "--where", "{}", ""}} {
		code, _, errOut := runCLI(t, `{"$set":{"a":1}}`, nil, append(words, "--addr", "127.0.0.1:1", "--timeout", "1ms")...)
		if code != exit.Refused || !strings.Contains(errOut, "is a shell variable unset?") {
			t.Errorf("%q: exit code %d, %s", words, code, errOut)
		}
	}
}

// Some editors begin a file with a mark.
func TestMarkedFiles(t *testing.T) {
	t.Parallel()
	if b, err := readAll(strings.NewReader("\ufeff{}")); err != nil || string(b) != "{}" {
		t.Errorf("a document: %q, %v", b, err)
	}
	if s, err := readScript(strings.NewReader("\ufeffget users ada")); err != nil || s != "get users ada" {
		t.Errorf("a script: %q, %v", s, err)
	}
}

// Some editors begin a file of commands with a mark, too.
func TestMarkedShell(t *testing.T) {
	t.Parallel()
	if code, out, errOut := runCLI(t, "\ufeffversion\r\nversion", nil, "shell"); code != exit.OK || strings.Count(out, "idb ") != 2 {
		t.Errorf("exit code %d, %s%s", code, out, errOut)
	}
}

// An error of a commit has the place of its operation, whatever kind of ID the document has.
func TestPlaced(t *testing.T) {
	t.Parallel()
	ops, err := parseScript(`insert users ada {"n":1}; insert users :5 {"n":1}`, true)
	if err != nil {
		t.Fatal(err)
	}
	for want, text := range map[string]string{"operation 1: users/ada: exists already": "users/ada: exists already", "operation 2: users/:5: exists already": "users/:5: exists already"} {
		if got := placed(errors.New(text), ops).Error(); got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}

// The reason why nobody answers takes nothing else away: neither the exit code nor what is to be done.
func TestBecause(t *testing.T) {
	t.Parallel()
	e := &client.Error{Code: api.CodeUnavailable, Message: "put users/ada: not executed; timed out after 3 attempts and 1s; last: g2 has no leader (safe to retry)"}
	const why = "g2 has no majority: n2 and n3 are down"
	for want, err := range map[string]error{
		"put users/ada: not executed; " + why + "; timed out after 3 attempts and 1s (safe to retry)":                  e,
		"put users/ada: not executed; " + why + "; timed out after 3 attempts and 1s (safe to retry) (a part is here)": exit.With(exit.Incomplete, fmt.Errorf("%w (a part is here)", e)),
	} {
		if got := because(err, e, why); got.Error() != want || exit.Code(got) != exit.Code(err) {
			t.Errorf("exit code %d, want %d:\n%s\nwant\n%s", exit.Code(got), exit.Code(err), got, want)
		}
		if got := because(err, e, ""); got != err {
			t.Errorf("without a reason: %v", got)
		}
	}
}

// Unavailable means that nothing was done: a command that has done a part says so.
func TestPartly(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		code client.Code
		done bool
		want int
	}{{api.CodeUnavailable, false, exit.Unavailable}, {api.CodeUnavailable, true, exit.Incomplete}, {api.CodeOutcomeUnknown, true, exit.Unknown}} {
		e := &client.Error{Code: tc.code}
		if got := exit.Code(exit.Partly(e, tc.done)); got != tc.want {
			t.Errorf("code %d, done %v: exit code %d, want %d", tc.code, tc.done, got, tc.want)
		}
	}
}
