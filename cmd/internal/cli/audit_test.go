package cli

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/impossibledb/idb/cmd/internal/exit"
)

// TestAudit is an auditor's day: records are listed, exported, and a changed one is named.
func TestAudit(t *testing.T) {
	t.Parallel()
	_, addr := devCluster(t)
	run := func(want int, words ...string) (out string) {
		t.Helper()
		code, out, errOut := runCLI(t, "", []string{"IDB_ADDR=" + addr}, words...)
		if code != want {
			t.Fatalf("%s: exit code %d, want %d: %s%s", words, code, want, out, errOut)
		}
		return out + errOut
	}
	run(exit.OK, "put", "audited", "ada", `{"secret":1}`)
	run(exit.OK, "audit", "on", "audited", "--reads")
	run(exit.OK, "put", "audited", "ada", `{"secret":2}`)
	run(exit.OK, "find", "audited", `{"secret":2}`)
	run(exit.OK, "delete", "audited", "ada")
	for _, tc := range []struct {
		words string
		want  string // lines, without the time
	}{
		{"list --collection audited --kind write", "127.0.0.1 idb  done     update audited/ada version 2|127.0.0.1 idb  done     delete audited/ada version 3"},
		{"list --collection audited --kind read", `127.0.0.1 idb  done     find audited ({"secret":?})`},
		{"list --collection audited --kind write --limit 1", "127.0.0.1 idb  done     delete audited/ada version 3"},
		{"list --collection audited --until 24h", ""},
		{"list --collection audited --user nobody", ""},
	} {
		out := run(exit.OK, strings.Fields("audit "+tc.words)...)
		out, _, _ = strings.Cut(out, "showing the newest")
		lines := strings.Split(strings.TrimSpace(out), "\n")[1:]
		for i := range lines {
			_, lines[i], _ = strings.Cut(lines[i], "  -     ")
		}
		if got := strings.Join(lines, "|"); got != tc.want {
			t.Errorf("%s:\n%s\nwant\n%s", tc.words, got, tc.want)
		}
	}
	if out := run(exit.OK, "audit", "list", "-o", "json"); strings.Contains(out, `secret":2`) {
		t.Errorf("the log has values: %s", out)
	}
	file := filepath.Join(t.TempDir(), "log.jsonl")
	run(exit.OK, "audit", "export", "--file", file)
	run(exit.OK, "audit", "export", "--file", file+".gz")
	run(exit.OK, "audit", "verify")
	run(exit.OK, "audit", "verify", file+".gz")
	run(exit.OK, "audit", "verify", file, "--cluster")
	text, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	lines := strings.SplitAfter(string(text), "\n")
	for i, line := range lines {
		if !strings.Contains(line, `"action":"delete"`) {
			continue
		}
		number := regexp.MustCompile(`"n":(\d+)`).FindStringSubmatch(line)[1]
		for want, change := range map[string]string{"changed since": strings.Replace(line, `"id":"ada"`, `"id":"eve"`, 1), "missing": ""} {
			lines[i] = change
			if err := os.WriteFile(file, []byte(strings.Join(lines, "")), 0o600); err != nil {
				t.Fatal(err)
			}
			if out := run(exit.Fault, "audit", "verify", file); !strings.Contains(out, "record "+number+": "+want) {
				t.Errorf("a record %s: %s", want, out)
			}
		}
		lines[i] = line
	}
	// Without its first record, or as a whole, a chain fits together; only the cluster knows better.
	end := slices.IndexFunc(lines, func(l string) bool { return strings.Contains(l, `"action":"delete"`) })
	begin := end
	for !strings.Contains(lines[begin], `"after":0`) {
		begin--
	}
	for !strings.Contains(lines[end], `"end":`) {
		end++
	}
	hash := regexp.MustCompile(`"hash":"[0-9a-f]+"`)
	later := strings.Replace(hash.ReplaceAllString(lines[begin], hash.FindString(lines[begin+1])), `"after":0`, `"after":1`, 1)
	for want, part := range map[string][]string{
		"record 1: missing in the file": slices.Concat(lines[:begin], []string{later}, lines[begin+2:]),
		"not in the file":               slices.Concat(lines[:begin], lines[end+1:]),
	} {
		if err := os.WriteFile(file, []byte(strings.Join(part, "")), 0o600); err != nil {
			t.Fatal(err)
		}
		run(exit.OK, "audit", "verify", file)
		code, out, errOut := runCLI(t, "", []string{"IDB_ADDR=" + addr}, "audit", "verify", file, "--cluster")
		if !strings.Contains(out+errOut, want) || (code == exit.Fault) != strings.Contains(want, "missing") {
			t.Errorf("exit code %d, want %s:\n%s%s", code, want, out, errOut)
		}
	}
	if err := os.WriteFile(file, text[:len(text)/2], 0o600); err != nil {
		t.Fatal(err)
	}
	if out := run(exit.Fault, "audit", "verify", file); strings.Contains(out, "every record is") {
		t.Errorf("half a file: %s", out)
	}
	run(exit.OK, "audit", "off", "audited")
	run(exit.Usage, "audit", "list", "--kind", "thing")
	run(exit.NotFound, "audit", "on", "nothing")
}
