package main

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

const sampleParts = `
part_one() { echo one >>bin/ran; }
part_two() { echo two${SPECS:-} >>bin/ran; }
part_edits() { echo >>Makefile; }
part_fuzzes() { mkdir -p a/testdata/fuzz && touch a/testdata/fuzz/input; }
`

const partsShell = `
parts() { bash scripts/parts.sh test "$@"; }
commit() { git -c user.name=test -c user.email=test@localhost commit -qm sample; }
`

// partsRepository returns a function that runs a command in a repository with scripts/parts.sh and sampleParts.
func partsRepository(t *testing.T) func(command string) (output string, ok bool) {
	dir := t.TempDir()
	files := map[string]string{
		".gitignore":               "bin\n",
		"Makefile":                 "SEEDS ?= 9\nbuild:\n",
		"old_test.go":              "",
		"scripts/parts.sh":         readSource(t, "scripts/parts.sh"),
		"scripts/prerequisites.sh": "",
		"scripts/test-parts.sh":    sampleParts,
	}
	if err := os.Mkdir(filepath.Join(dir, "scripts"), 0o755); err != nil {
		t.Fatal(err)
	}
	for name, text := range files {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	run := func(command string) (string, bool) {
		cmd := exec.Command("bash", "-ec", partsShell+command)
		cmd.Dir = dir
		cmd.Env = []string{"PATH=" + os.Getenv("PATH"), "HOME=" + dir}
		out, err := cmd.CombinedOutput()
		return string(out), err == nil
	}
	if out, ok := run("git init -q && git add . && commit"); !ok {
		t.Fatal(out)
	}
	return run
}

// A part counts as passed only if it ran in full, on the sources that the table names.
func TestPartsRunner(t *testing.T) {
	if testing.Short() {
		t.Skip("needs git")
	}
	skipping := `printf 'func TestNew() {\n t.%s("(make test-all %s=one)")\n}\n' Skip PARTS >new_test.go`
	for _, c := range []struct {
		name, command, want string
		ok                  bool
	}{
		{"commas", "parts one,two >/dev/null; cat bin/ran", `^one\ntwo\n$`, true},
		{"spaces and repeats", "parts 'one two one' >/dev/null; cat bin/ran", `^one\ntwo\n$`, true},
		{"an unknown part", "parts 'one three'", `^there is no part three`, false},
		{"no part", "parts ,", `names no part`, false},
		{"results are kept", "parts one >/dev/null; parts two", `one +passed`, true},
		{"a narrowed run", "SEEDS=1 parts one; parts two", `(?s)with SEEDS=1.*one +passed.*one +not run`, true},
		{"an option of a script", "SPECS=x parts one; parts two", `(?s)with SPECS=x.*one +passed.*one +not run`, true},
		{"an edit during a part", "parts edits,one", `the sources changed while edits ran`, false},
		{"its result", "parts edits || git checkout -q .; parts one", `edits +not run`, true},
		{"an input that the fuzzer leaves", "parts fuzzes,one", `(?s)one +passed.*fuzzes +passed`, true},
		{"a changed input", "parts fuzzes; git add a; commit; rm -r a; parts one; git checkout .; parts two", `one +not run\ntwo +passed`, true},
		{"a deleted file", "rm old_test.go; parts one", `one +passed`, true},
		{"a link and a nested repository", "ln -s scripts link; git init -q nested; parts one", `one +passed`, true},
		{"a renamed file", "touch a; parts one >/dev/null; mv a b; parts two", `one +not run`, true},
		{"a new test that the part leaves out", skipping + "; parts one", `(?s)TestNew did not run.*one +SKIPPED`, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			out, ok := partsRepository(t)(c.command)
			if ok != c.ok || !regexp.MustCompile(c.want).MatchString(out) {
				t.Errorf("%s: success is %v, and the output should match %s:\n%s", c.command, ok, c.want, strings.TrimSpace(out))
			}
		})
	}
}
