package main

import (
	"fmt"
	"go/ast"
	"go/build"
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"os/exec"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// These tests fail if a test or a verifying target belongs to no tier: neither make test, nor .ci/run, nor a part
// of make test-all or make bench-all runs it.

var repository = os.DirFS("../..")

// unverifying are the Make targets that check nothing, and the tiers themselves.
var unverifying = []string{"clean", "help", "generate", "golden", "dashboard", "test-all", "bench-all"}

func readSource(t *testing.T, name string) string {
	t.Helper()
	text, err := fs.ReadFile(repository, name)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// commands returns a script or Makefile without its comments.
func commands(t *testing.T, name string) string {
	t.Helper()
	return regexp.MustCompile(`(?m)(^|\s)#.*$`).ReplaceAllString(readSource(t, name), "")
}

func tierCommands(t *testing.T) string {
	t.Helper()
	return commands(t, ".ci/run") + commands(t, "scripts/test-parts.sh") + commands(t, "scripts/bench-parts.sh")
}

// sourceFiles lists the files whose paths match, without built and installed ones.
func sourceFiles(t *testing.T, pattern string) (names []string) {
	t.Helper()
	matches := regexp.MustCompile(pattern).MatchString
	built := []string{".git", ".venv", ".next", "bin", "dist", "node_modules", "target"}
	err := fs.WalkDir(repository, ".", func(name string, entry fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case entry.IsDir() && slices.Contains(built, entry.Name()):
			return fs.SkipDir
		case !entry.IsDir() && matches(name):
			names = append(names, name)
		}
		return nil
	})
	if err != nil || len(names) == 0 {
		t.Fatalf("no file matches %s: %v", pattern, err)
	}
	return names
}

func TestEveryTargetHasTier(t *testing.T) {
	called := slices.Clone(unverifying)
	for _, call := range regexp.MustCompile(`\bmake((?: [a-z][\w-]*)+)`).FindAllStringSubmatch(tierCommands(t), -1) {
		called = append(called, strings.Fields(call[1])...)
	}
	for _, rule := range regexp.MustCompile(`(?m)^(\w[\w./ -]*):([^=]|$)`).FindAllStringSubmatch(readSource(t, "Makefile"), -1) {
		for _, target := range strings.Fields(rule[1]) {
			if !slices.Contains(called, target) {
				t.Errorf("neither .ci/run nor scripts/test-parts.sh calls make %s", target)
			}
		}
	}
}

// A target of an SDK that checks or tests something runs only if a tier, a test or another target names it.
func TestEverySDKTargetHasTier(t *testing.T) {
	makefiles := sourceFiles(t, `^client/.*/Makefile$`)
	heads := regexp.MustCompile(`(?m)^\.PHONY:.*$|^[\w -]+:`)
	callers := tierCommands(t) + commands(t, "Makefile") + readSource(t, "cmd/internal/proof/conformance/frameworks_test.go")
	for _, name := range makefiles {
		callers += heads.ReplaceAllString(commands(t, name), "")
	}
	called := regexp.MustCompile(`[\w-]+`).FindAllString(callers, -1)
	for _, name := range makefiles {
		for _, rule := range regexp.MustCompile(`(?m)^([\w-]*(?:check|test|lint)[\w-]*):`).FindAllStringSubmatch(commands(t, name), -1) {
			if !slices.Contains(called, rule[1]) {
				t.Errorf("no tier calls the target %s of %s", rule[1], name)
			}
		}
	}
}

// Scripts and other modules run only if something names them.
func TestEveryScriptAndModuleHasTier(t *testing.T) {
	callers := tierCommands(t) + commands(t, "Makefile")
	scripts := sourceFiles(t, `^scripts/.*\.sh$`)
	for _, script := range scripts {
		text := strings.ReplaceAll(commands(t, script), script, "")
		callers += text
		for _, neighbor := range regexp.MustCompile(`[\s"]([\w-]+\.sh)\b`).FindAllStringSubmatch(text, -1) {
			if neighbor[1] != path.Base(script) {
				callers += path.Join(path.Dir(script), neighbor[1]) + "\n"
			}
		}
	}
	for _, script := range scripts {
		if !strings.Contains(callers, script) && !strings.HasSuffix(script, "-parts.sh") {
			t.Errorf("no tier calls %s", script)
		}
	}
	tests := sourceFiles(t, `_test\.go$`)
	for _, file := range sourceFiles(t, `./go\.mod$`) {
		dir := path.Dir(file)
		hasTests := slices.ContainsFunc(tests, func(test string) bool { return strings.HasPrefix(test, dir+"/") })
		tested := regexp.MustCompile(`cd ` + dir + ` &&.*test |test -C ` + dir + ` `)
		if hasTests && !tested.MatchString(callers) {
			t.Errorf("no tier tests the module %s", dir)
		}
	}
}

// Python's and Rust's test runners find their tests. Node's gets a list.
func TestEveryJavaScriptTestHasTier(t *testing.T) {
	runners := map[string]string{
		"cmd/internal/dashboard/web": "Makefile",
		"client/typescript":          "client/typescript/Makefile",
		".":                          "Makefile",
		"scripts":                    "scripts/sso.sh",
	}
	var patterns []string
	for dir, runner := range runners {
		for _, pattern := range regexp.MustCompile(`\S+\.test\.m?js`).FindAllString(commands(t, runner), -1) {
			patterns = append(patterns, path.Join(dir, pattern))
		}
	}
	for _, file := range sourceFiles(t, `\.test\.m?[jt]s$`) {
		runs := func(pattern string) bool {
			matched, _ := path.Match(pattern, file)
			return matched
		}
		if !slices.ContainsFunc(patterns, runs) {
			t.Errorf("no tier runs %s", file)
		}
	}
}

// The parts together cover every package, every fuzz target and every share of the mutants.
func TestPartsLeaveNothingOut(t *testing.T) {
	shell := func(script string) []string {
		cmd := exec.Command("bash", "-ec", script)
		cmd.Dir = "../.."
		cmd.Env = append(os.Environ(), "GOFLAGS=-find") // go list need not load dependencies
		out, err := cmd.Output()
		if err != nil {
			t.Fatalf("%s: %v", script, err)
		}
		return strings.Fields(string(out))
	}
	tested := shell(`GO=go; source scripts/test-parts.sh
		long() { echo "$@"; }
		gotest() { go list "$1"; }
		for part in $(compgen -A function part_long-) part_chaos part_scenarios; do $part; done`)
	raced := shell(`GO=go; source scripts/test-parts.sh
		race() { go list "$@"; }
		for part in $(compgen -A function part_race-); do $part; done`)
	for _, pkg := range shell("go list ./...") {
		if !slices.Contains(raced, pkg) {
			t.Errorf("no part tests %s with the race detector", pkg)
		}
		if !slices.Contains(tested, pkg) {
			t.Errorf("no part tests %s without -short", pkg)
		}
	}

	parts := commands(t, "scripts/test-parts.sh")
	var fuzzed []string
	for _, call := range regexp.MustCompile(`make fuzz DIRS=([\w,]+)`).FindAllStringSubmatch(parts, -1) {
		fuzzed = append(fuzzed, strings.Split(call[1], ",")...)
	}
	for _, name := range sourceFiles(t, `_test\.go$`) {
		top, _, _ := strings.Cut(name, "/")
		if !slices.Contains(fuzzed, top) && strings.Contains(readSource(t, name), "\nfunc Fuzz") {
			t.Errorf("no part fuzzes %s", name)
		}
	}

	shares := max(1, strings.Count(parts, "make mutants SHARE="))
	for i := range shares {
		if call := fmt.Sprintf("make mutants SHARE=%d/%d;", i+1, shares); !strings.Contains(parts, call) {
			t.Errorf("no part calls %s", call)
		}
	}
}

// A Go test can skip under testing.Short(), because make test-all runs every package without -short. Any other skip
// names the part that runs the test, and that part fails unless the test passes in it.
func TestEveryGoTestHasTier(t *testing.T) {
	parts := readSource(t, "scripts/test-parts.sh")
	namesPart := regexp.MustCompile(`\(make test-all PARTS=([a-z0-9-]+)\)`)
	linux := build.Context{GOOS: "linux", GOARCH: "amd64", Compiler: "gc", ReleaseTags: build.Default.ReleaseTags}
	ignoredByGo := regexp.MustCompile(`(^|/)(testdata/|[_.])`)
	for _, name := range sourceFiles(t, `_test\.go$`) {
		text := readSource(t, name)
		built, err := linux.MatchFile(path.Join("../..", path.Dir(name)), path.Base(name))
		if err != nil || !built || ignoredByGo.MatchString(name) {
			t.Errorf("no tier builds %s (%v)", name, err)
		}
		for _, skip := range skips(t, name, text) {
			part := namesPart.FindStringSubmatch(skip)
			if part == nil || !strings.Contains(parts, "\npart_"+part[1]+"() {") {
				t.Errorf("%s: %s names no part, as in (make test-all PARTS=long-node)", name, skip)
			}
		}
	}
}

// skips returns the calls of t.Skip in a file that do not depend on testing.Short() alone.
func skips(t *testing.T, name, text string) (calls []string) {
	t.Helper()
	if !strings.Contains(text, ".Skip") {
		return nil
	}
	file, err := parser.ParseFile(token.NewFileSet(), name, text, parser.SkipObjectResolution)
	if err != nil {
		t.Fatal(err)
	}
	source := func(n ast.Node) string { return text[n.Pos()-file.FileStart : n.End()-file.FileStart] }
	receivers := "t"
	for _, parameter := range regexp.MustCompile(`(\w+) +\*?testing\.(T|TB|F)\b`).FindAllStringSubmatch(text, -1) {
		receivers += "|" + parameter[1]
	}
	isSkip := regexp.MustCompile(`(^|\.)(` + receivers + `)\.Skip(f|Now)?$`).MatchString
	ast.Inspect(file, func(n ast.Node) bool {
		switch n := n.(type) {
		case *ast.IfStmt:
			return source(n.Cond) != "testing.Short()" || n.Else != nil
		case *ast.CallExpr:
			if isSkip(source(n.Fun)) {
				calls = append(calls, source(n))
			}
		}
		return true
	})
	return calls
}
