package cli

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/cmd/internal/exit"
)

// describe is an operation in one line, for the tables below.
func describe(op *scriptOp) string {
	s := fmt.Sprintf("%s| %s %s %q", op.where, op.verb, op.collection, op.ids)
	if op.raw != nil {
		s += " " + op.raw.String()
	}
	if op.version != 0 {
		s += fmt.Sprintf(" v%d", op.version)
	}
	if op.cond != "" {
		s += " " + op.cond
	}
	if op.prefix != "" || op.limit != 0 || op.reverse {
		s += fmt.Sprintf(" %q %d %v", op.prefix, op.limit, op.reverse)
	}
	if op.test != "" {
		s += fmt.Sprintf(" (%s %s", op.path, op.test)
		if op.value != nil {
			s += " " + op.value.String()
		}
		s += ")"
	}
	return s
}

func TestScript(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		script string
		counts bool
		want   string
	}{
		{"get accounts ada", false, `line 1| get accounts ["ada"]`},
		{"\n # a comment; get x y\nget accounts ada bob # both\n\n\tscan orders acme/ limit 3 reverse\r\nscan orders limit 3", false,
			`line 3| get accounts ["ada" "bob"]` + "\n" + `line 5| scan orders [] "acme/" 3 true` + "\n" + `line 6| scan orders [] "" 3 false`},
		{`update a x {"$inc": {"n": -5}}; require a x n >= 0 ;; delete a y`, true,
			`operation 1| update a ["x"] {"$inc":{"n":-5}}` + "\n" + `operation 2| require a ["x"] (n >= 0)` + "\n" + `operation 3| delete a ["y"]`},
		{"put a x {\n  \"text\": \"a;b # } \\\" c\",\n  \"n\": [1]\n} if-version 3\nget a x", false,
			`line 1| put a ["x"] {"text":"a;b # } \" c","n":[1]} v3 if-version` + "\n" + `line 5| get a ["x"]`},
		{`put a {"_id":"x;y","n":1} if-absent` + "\n" + `get a "x;y" "\u00fc" "if-version"` + "\n" + `scan a "limit"`, false,
			`line 1| put a ["x;y"] {"_id":"x;y","n":1} if-absent` + "\n" + `line 2| get a ["x;y" "ü" "if-version"]` + "\n" + `line 3| scan a [] "limit" 0 false`},
		{"insert a x {}\nupsert a x {}\nrestore a x 4\nget-for-update a x\ndelete a x if-version 2", false,
			`line 1| insert a ["x"] {}` + "\n" + `line 2| upsert a ["x"] {}` + "\n" + `line 3| restore a ["x"] v4` + "\n" + `line 4| get-for-update a ["x"]` + "\n" + `line 5| delete a ["x"] v2 if-version`},
		{"require a x exists\nrequire a x absent\nrequire a x version 3\nrequire a x p.q exists\nrequire a x exists absent\nrequire a x version absent", false,
			`line 1| require a ["x"] ( exists)` + "\n" + `line 2| require a ["x"] ( absent)` + "\n" + `line 3| require a ["x"] v3 ( version)` + "\n" +
				`line 4| require a ["x"] (p.q exists)` + "\n" + `line 5| require a ["x"] (exists absent)` + "\n" + `line 6| require a ["x"] (version absent)`},
		{`require a x n = 5; require a x n = "5"; require a x name != Ada; require a x on == true; require a x l = [1,2]; require a x version < 3; require a x n > -1.5e3`, true,
			`operation 1| require a ["x"] (n = 5)` + "\n" + `operation 2| require a ["x"] (n = "5")` + "\n" + `operation 3| require a ["x"] (name != "Ada")` + "\n" +
				`operation 4| require a ["x"] (on == true)` + "\n" + `operation 5| require a ["x"] (l = [1,2])` + "\n" + `operation 6| require a ["x"] (version < 3)` + "\n" + `operation 7| require a ["x"] (n > -1500.0)`},
	} {
		ops, err := parseScript(tc.script, tc.counts)
		if err != nil {
			t.Errorf("%q: %v", tc.script, err)
			continue
		}
		var got []string
		for i := range ops {
			got = append(got, describe(&ops[i]))
		}
		if g := strings.Join(got, "\n"); g != tc.want {
			t.Errorf("%q is read as\n%s\nwant\n%s", tc.script, g, tc.want)
		}
	}
}

func TestScriptIsRefused(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct{ script, want string }{
		{"", "the script is empty (example: get accounts ada)"},
		{"# nothing\n;;\n", "the script is empty (example: get accounts ada)"},
		{"get a x\ngte a x", `line 2: unknown operation "gte", did you mean get?`},
		{"frobnicate a x", `line 1: unknown operation "frobnicate" (valid operations: get, get-for-update, scan, require, put, insert, update, upsert, delete, restore)`},
		{"get", "line 1: get requires a collection (usage: get COLLECTION ID...)"},
		{"get a", "line 1: get requires a document ID (usage: get COLLECTION ID...)"},
		{"get a x {}", `line 1: unexpected argument "{}" (usage: get COLLECTION ID...)`},
		{"put a x", "line 1: missing document for put: expected a JSON object (usage: put COLLECTION [ID] DOCUMENT [if-version N|if-absent|if-present])"},
		{"put a x [1]", "line 1: missing document for put: expected a JSON object (usage: put COLLECTION [ID] DOCUMENT [if-version N|if-absent|if-present])"},
		{"put a {}", "line 1: the document has no ID (pass it before the document, or as _id)"},
		{`put a x {"_id":"y"}`, `line 1: the document's _id y does not match the ID argument x (omit one, or make them equal)`},
		{"update a {}", "line 1: update requires a document ID (usage: update COLLECTION ID OPERATORS [if-version N])"},
		{"update a x {} if-absent", "line 1: update does not support the condition if-absent (usage: update COLLECTION ID OPERATORS [if-version N])"},
		{"put a x {} if-version none", `line 1: if-version "none": expected an integer of at least 1 (usage: put COLLECTION [ID] DOCUMENT [if-version N|if-absent|if-present])`},
		{"delete a x y if-version 3", "line 1: if-version requires exactly one ID (usage: delete COLLECTION ID... [if-version N])"},
		{"\n\nput a x {\n\"n\": 1", `line 3: unclosed brace: {`},
		{`get a "x`, `line 1: unterminated quote: "x`},
		{"get a \"x\ny\"", `line 1: unterminated quote: "x`},
		{"require a x balance", "line 1: missing condition for balance"},
		{"require a x balance ~ 5", `line 1: "~" is not a comparison (use = == != < <= > >=, exists or absent)`},
		{"require a x balance >=", "line 1: missing value to compare balance with"},
		{"require a x", "line 1: missing condition ("},
		{"require a x n = 1 2", `line 1: unexpected argument "2"`},
		{"scan a p 7", `line 1: unexpected argument "7" after the scan prefix`},
		{"scan a limit 0", `line 1: limit "0": expected an integer of at least 1`},
		{"restore a x zero", `line 1: version "zero": expected an integer of at least 1`},
		{"get a \xff", "the script is not valid UTF-8"},
	} {
		_, err := parseScript(tc.script, false)
		if err == nil || !strings.HasPrefix(err.Error(), tc.want) || exit.Code(err) != exit.Refused {
			t.Errorf("%q: %v (exit code %d), want %q", tc.script, err, exit.Code(err), tc.want)
		}
	}
	_, err := parseScript(`put a x {"n":}`, false)
	if err == nil || !strings.HasPrefix(err.Error(), "line 1: the document: ") || exit.Code(err) != exit.Refused {
		t.Errorf("broken JSON: %v", err)
	}
	_, err = parseScript("get a x;"+strings.Repeat("get a x;", maxScriptOps), true)
	if err == nil || exit.Code(err) != exit.Limit {
		t.Errorf("too many operations: %v", err)
	}
	if _, err := parseScript("put a x "+strings.Repeat(`{"a":`, 101)+"1"+strings.Repeat("}", 101), false); !errors.Is(err, doc.ErrTooDeep) || exit.Code(err) != exit.Limit {
		t.Errorf("too deep: %v", err)
	}
}

// FuzzScript: no script makes the reader panic, and an error says where.
func FuzzScript(f *testing.F) {
	f.Add("get a x; require a x n >= 0", true)
	f.Add("put a {\"_id\":\"x\"} if-absent\nscan a \"p\" limit 3 reverse # end", false)
	f.Add("update a x {\"$inc\":{\"n\":[1,{\"b\":\"}\"}]}}\ndelete a \"\\u00fc\"", false)
	f.Fuzz(func(t *testing.T, script string, counts bool) {
		ops, err := parseScript(script, counts)
		if err != nil {
			if err.Error() == "" || exit.Code(err) != exit.Refused && exit.Code(err) != exit.Limit {
				t.Fatalf("%v, exit code %d", err, exit.Code(err))
			}
			return
		}
		for i := range ops {
			if op := &ops[i]; op.collection == "" && !strings.Contains(script, `""`) || op.where == "" || op.verb != "scan" && len(op.ids) == 0 {
				t.Fatalf("operation %+v", op)
			}
		}
	})
}
