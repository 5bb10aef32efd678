package router

import (
	"context"
	"errors"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/hashicorp/go-hclog"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/shardgroup"
)

// codesInSource reads the names and numbers of package wire's codes.
func codesInSource(t *testing.T) map[string]api.Code {
	t.Helper()
	file, err := parser.ParseFile(token.NewFileSet(), "../client/api/code.go", nil, 0)
	if err != nil {
		t.Fatal(err)
	}
	codes := map[string]api.Code{}
	ast.Inspect(file, func(n ast.Node) bool {
		spec, ok := n.(*ast.ValueSpec)
		if !ok || len(spec.Names) != 1 || len(spec.Values) != 1 || !strings.HasPrefix(spec.Names[0].Name, "Code") {
			return true
		}
		number, ok := spec.Values[0].(*ast.BasicLit)
		if !ok {
			return true
		}
		n2, err := strconv.Atoi(number.Value)
		if err != nil {
			t.Fatal(err)
		}
		codes[strings.TrimPrefix(spec.Names[0].Name, "Code")] = api.Code(n2)
		return true
	})
	if len(codes) < 30 {
		t.Fatalf("only %d codes found", len(codes))
	}
	return codes
}

// The table has every code once, in order, with its name and whole sentences.
func TestErrorTable(t *testing.T) {
	codes := codesInSource(t)
	seen := map[string]bool{}
	for i, row := range errorTable {
		if i > 0 && errorTable[i-1].code >= row.code {
			t.Errorf("%s is out of order", row.name)
		}
		if want, ok := codes[row.name]; !ok || want != row.code {
			t.Errorf("%s is %d in the table and %d in package wire", row.name, row.code, want)
		}
		seen[row.name] = true
		for _, s := range []string{row.what, row.do} {
			if !strings.HasSuffix(s, ".") || len(s) < 8 || strings.Contains(s, "|") {
				t.Errorf("%s: %q is no sentence for a table", row.name, s)
			}
		}
	}
	for name := range codes {
		if !seen[name] {
			t.Errorf("the table lacks %s", name)
		}
	}
}

// docs/errors.md is the table. IDB_TEST_GOLDEN=write writes it anew.
func TestErrorDocument(t *testing.T) {
	const path = "../docs/errors.md"
	want := errorDocument()
	if os.Getenv("IDB_TEST_GOLDEN") == "write" {
		if err := os.WriteFile(path, []byte(want), 0o644); err != nil {
			t.Fatal(err)
		}
		return
	}
	got, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	if string(got) != want {
		t.Errorf("%s is not what the error table says; run make golden and review the difference", path)
	}
}

func errorDocument() string {
	var b strings.Builder
	b.WriteString(`# Errors

Every error has a numeric code for programs and a message for people, such as ` + "`users/u17: version is 9, the write expected 8 (re-read and retry)`" + `. Codes are part of the protocol and never change meaning. Messages can change between releases, so do not parse them. The first digit of the code tells you whether to retry:

| codes | class | retry |
|---|---|---|
| 1xx | invalid request | no; it fails again |
| 2xx | not found | only after the object is created |
| 3xx | conflict with the stored data | after you read the current state |
| 4xx | limit exceeded | when the request is within the limit |
| 5xx | transient; nothing was changed | yes, except for 506 |
| 6xx | outcome unknown | only with the same request ID |
| 7xx | internal server error | check the node's log first |

`)
	b.WriteString("| code | name | meaning | action |\n|---|---|---|---|\n")
	for _, row := range errorTable {
		fmt.Fprintf(&b, "| %d | %s | %s | %s |\n", row.code, row.name, row.what, row.do)
	}
	return b.String()
}

// Every error of the packages below has a code and a sentence that names what
// it is about.
func TestWireErrors(t *testing.T) {
	var logged strings.Builder
	r := New(Options{Self: "n1", Logger: hclog.New(&hclog.LoggerOptions{Output: &logged})})
	s := Subject{"users", "u17"}
	for _, c := range []struct {
		err  error
		code api.Code
		text string
	}{
		{&shardgroup.NotLeaderError{Group: 3, Leader: "n2"}, api.CodeNotLeader, "g3 is led by n2"},
		{&shardgroup.NotLeaderError{Group: 3}, api.CodeNotLeader, "g3 has no known leader"},
		{shardgroup.ErrOutcomeUnknown, api.CodeOutcomeUnknown, "may still be applied"},
		{shardgroup.ErrOverloaded, api.CodeOverloaded, "write queue is full"},
		{shardgroup.ErrDiskFull, api.CodeDiskFull, "n1 is full"},
		{&shardgroup.DiskFullError{Group: 1, Nodes: []placement.NodeID{"n2", "n3"}}, api.CodeDiskFull, "nodes n2 and n3 are full"},
		{shardgroup.ErrStopped, api.CodeUnavailable, "n1 is not serving"},
		{shardgroup.ErrNoGroup, api.CodeUnavailable, "n1 is not serving"},
		{&shardgroup.HaltError{Group: 3, Err: errors.New("x")}, api.CodeUnavailable, "n1 is not serving"},
		{shardgroup.ErrTimeout, api.CodeTimeout, "timed out"},
		{context.DeadlineExceeded, api.CodeTimeout, "timed out"},
		{fmt.Errorf("node n2: %w", &api.ConnError{Sent: true, Err: context.DeadlineExceeded}), api.CodeOutcomeUnknown, "no response"},
		{&api.ConnError{Err: errors.New("refused")}, api.CodeUnavailable, "is unreachable: refused"},
		{&api.Error{Code: api.CodeStaleEpoch}, api.CodeStaleEpoch, "outdated placement map"},
		{&api.Error{Code: api.CodeNotFound, Message: "own words"}, api.CodeNotFound, "own words"},
		{&fsm.Error{Code: api.CodeNotFound}, api.CodeNotFound, "users/u17: does not exist"},
		{&fsm.Error{Code: api.CodeStaleEpoch, Epoch: 4}, api.CodeStaleEpoch, "outdated placement map"},
		{errors.New("disk on fire"), api.CodeInternal, "disk on fire"},
	} {
		e := r.ToError(fmt.Errorf("wrapped: %w", c.err), s)
		if e.Code != c.code || !strings.Contains(e.Message, c.text) {
			t.Errorf("%v: %d %q, want %d %q", c.err, e.Code, e.Message, c.code, c.text)
		}
		if c.text != "own words" && !strings.HasPrefix(e.Message, "users/u17: ") {
			t.Errorf("%v: %q does not say what it is about", c.err, e.Message)
		}
		if e := r.ToReadError(c.err, s); e.Code == api.CodeOutcomeUnknown {
			t.Errorf("%v: a read is never unknown", c.err)
		}
	}
	if !strings.Contains(logged.String(), "disk on fire") || strings.Contains(logged.String(), "own words") {
		t.Errorf("exactly the unexpected is logged, not\n%s", &logged)
	}
	for _, row := range errorTable {
		if row.code == api.CodeOK {
			continue
		}
		if e := r.Describe(&api.Error{Code: row.code, Version: 7}, s, ""); !strings.Contains(e.Message, "u") || strings.HasSuffix(e.Message, ".") {
			t.Errorf("%s: %q", row.name, e.Message)
		}
	}
	if e := r.Describe(&api.Error{Code: 777}, Subject{}, ""); e.Message == "" {
		t.Error("an unknown code has no text")
	}
}

func TestShowID(t *testing.T) {
	for id, want := range map[string]string{
		"u17":                     "u17",
		"a/b c":                   "a/b c",
		"line\nbreak":             `"line\nbreak"`,
		"\x1b[2J":                 `"\x1b[2J"`,
		"Köln":                    "Köln",
		"\xf8\x20\xc1\x0a":        ":5",
		":5":                      `:":5"`,
		strings.Repeat("x", 200):  strings.Repeat("x", 80) + "…",
		strings.Repeat("ö", 100):  strings.Repeat("ö", 40) + "…",
		"\xff":                    `"\xff"`,
		strings.Repeat("\n", 100): `"` + strings.Repeat(`\n`, 80) + `…"`,
	} {
		if got := ShowID(id); got != want {
			t.Errorf("%q is shown as %s, want %s", id, got, want)
		}
	}
}

func TestPassing(t *testing.T) {
	var got []api.Code
	for _, row := range errorTable {
		if IsTransient(row.code) {
			got = append(got, row.code)
			if !row.code.Retryable() {
				t.Errorf("%s is routed again, but may not be sent again", row.name)
			}
		}
	}
	if want := []api.Code{api.CodeNotLeader, api.CodeStaleEpoch, api.CodeUnavailable, api.CodeShuttingDown, api.CodeLocked}; !slices.Equal(got, want) {
		t.Errorf("%v, want %v", got, want)
	}
}
