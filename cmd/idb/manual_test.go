//go:build linux

package main

import (
	"bufio"
	"cmp"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/impossibledb/idb/cmd/internal/proof/chaos"
)

// TestManual executes the commands and the Python and JavaScript examples of the README and the
// manual, and compares their output with what the page shows. Each page has its own shell, working
// directory and network namespace, so it can use the documented ports. CONTRIBUTING.md describes
// the comments with which a page controls this test. IDB_TEST_BINARY names another idb to run, such
// as an installed package's.
func TestManual(t *testing.T) {
	if testing.Short() {
		t.Skip("starts clusters")
	}
	root, err := filepath.Abs("../..")
	if err != nil {
		t.Fatal(err)
	}
	pages, _ := filepath.Glob(filepath.Join(root, "docs", "*.md"))
	isolate := !chaos.Isolated() && canIsolate(t)
	selected := false
	for _, path := range append(pages, filepath.Join(root, "README.md")) {
		name := strings.ReplaceAll(strings.TrimPrefix(path, root+"/"), "/", "_")
		for name, steps := range readings(name, parsePage(t, path)) {
			t.Run(name, func(t *testing.T) {
				selected = true
				if isolate {
					t.Parallel()
					runIsolated(t, name)
					return
				}
				prepareNetwork(t)
				term := openTerminal(t, root)
				for _, s := range steps {
					term.run(t, s)
				}
			})
		}
	}
	if !selected {
		t.Error("no page with samples matches -run")
	}
}

func canIsolate(t *testing.T) bool {
	var out strings.Builder
	_, err := chaos.Isolate(t.Context(), []string{"-test.run=^$"}, strings.NewReader(""), &out, &out)
	return err == nil
}

// runIsolated runs the subtest of one page again, in a new network namespace.
func runIsolated(t *testing.T, name string) {
	var out strings.Builder
	args := []string{"-test.run=^TestManual$/^" + regexp.QuoteMeta(name) + "$", "-test.v", "-test.timeout=15m"}
	code, err := chaos.Isolate(t.Context(), args, strings.NewReader(""), &out, &out)
	if err != nil || code != 0 || !strings.Contains(out.String(), "--- PASS: "+t.Name()) {
		t.Fatalf("exit code %d, %v\n%s", code, err, &out)
	}
	t.Log(out.String())
}

func prepareNetwork(t *testing.T) {
	if chaos.Isolated() {
		if out, err := exec.Command("ip", "link", "set", "lo", "up").CombinedOutput(); err != nil {
			t.Fatalf("%v: %s", err, out)
		}
		return
	}
	for _, port := range []string{"7400", "7410", "7420", "7430", "7500", "17400", "27017"} {
		l, err := net.Listen("tcp", "127.0.0.1:"+port)
		if err != nil {
			t.Fatalf("a documented port is in use, and network namespaces are not available: %v", err)
		}
		l.Close()
	}
}

// terminal is the bash process that runs one page, with the functions of testdata/manual.sh.
type terminal struct {
	dir, drivers string
	in, out      *os.File
	lines        *bufio.Reader
	replace      []string // pairs of documented and actual text, for later commands
	last         string   // the output of the previous command
	lastShown    string   // the output that the page shows for it
}

func openTerminal(t *testing.T, root string) *terminal {
	term := &terminal{dir: t.TempDir(), drivers: os.Getenv("IDB_TEST_DRIVERS")}
	if term.drivers == "" {
		term.drivers = filepath.Join(root, "bin", "drivers") // where scripts/drivers.sh installs them
	}
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	idb := cmp.Or(os.Getenv("IDB_TEST_BINARY"), self)
	cmd := exec.Command("bash", "--noprofile", "--norc")
	cmd.Dir = term.dir
	for _, e := range os.Environ() {
		if !strings.HasPrefix(e, "IDB_") {
			cmd.Env = append(cmd.Env, e)
		}
	}
	cmd.Env = append(cmd.Env, runsMain+"=1", "PROGRAM="+idb, "ROOT="+root, "DRIVERS="+term.drivers, "MONGOD="+os.Getenv("IDB_TEST_MONGOD"))
	stdin, in, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	out, stdout, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	cmd.Stdin, cmd.Stdout, cmd.Stderr = stdin, stdout, stdout
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	stdin.Close()
	stdout.Close()
	term.in, term.out, term.lines = in, out, bufio.NewReader(out)
	t.Cleanup(func() {
		fmt.Fprintln(in, "finish") // waits for the servers, so that their ports and files are free
		in.Close()
		late := time.AfterFunc(10*time.Second, func() { _ = syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) })
		_ = cmd.Wait()
		late.Stop()
		_ = syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL)
		out.Close()
	})
	if printed, code := term.send(t, `source "$ROOT/cmd/idb/testdata/manual.sh"`); code != 0 {
		t.Fatal(printed)
	}
	return term
}

var exitLine = regexp.MustCompile(`(?s)^(.*)<exit code ([0-9]+)>\n$`)

// send executes a command and returns its output and exit code. $? is preserved for the next one.
func (term *terminal) send(t *testing.T, command string) (printed string, code int) {
	t.Helper()
	if _, err := fmt.Fprintf(term.in, "{ %s\n} </dev/null; report_exit_code\n", command); err != nil {
		t.Fatalf("%s: %v", command, err)
	}
	if err := term.out.SetReadDeadline(time.Now().Add(5 * time.Minute)); err != nil {
		t.Fatal(err)
	}
	for {
		line, err := term.lines.ReadString('\n')
		if m := exitLine.FindStringSubmatch(line); m != nil {
			_, _ = fmt.Sscan(m[2], &code)
			return printed + m[1], code
		}
		if printed += line; err != nil {
			t.Fatalf("$ %s\n%s%v", command, printed, err)
		}
	}
}

// local maps the documented addresses and paths to loopback and to the page's directory.
func (term *terminal) local(text, machine string) string {
	return strings.NewReplacer("10.0.0.", "127.0.0.", "10.1.0.", "127.1.0.", "/var/lib/idb", term.dir+"/data/"+machine,
		"/backup/", term.dir+"/backup/", "/etc/idb.yaml", term.dir+"/idb.yaml").Replace(text)
}

var serverCommand = regexp.MustCompile(`^(?:bin/)?idb (?:node|dev)\b`)

func (term *terminal) run(t *testing.T, s step) {
	t.Helper()
	for _, tool := range s.requires {
		if _, code := term.send(t, "installed "+tool); code != 0 {
			t.Logf("%s: skipped, because %s is not installed", s.position, tool)
			return
		}
	}
	command := term.local(strings.NewReplacer(term.replace...).Replace(s.text), s.machine)
	switch s.kind {
	case "replace":
		from, to, _ := strings.Cut(s.text, " => ")
		term.replace = append(term.replace, from, to)
		return
	case "capture":
		pattern := regexp.MustCompile(s.text)
		shown, actual := pattern.FindStringSubmatch(term.lastShown), pattern.FindStringSubmatch(term.last)
		if shown == nil || actual == nil {
			t.Fatalf("%s: %s is not in the output", s.position, s.text)
		}
		term.replace = append(term.replace, shown[1], actual[1])
		return
	case "idb.yaml", "example.py", "example.mjs", "tab.mts", "tab.py", "tab.go":
		if err := os.WriteFile(filepath.Join(term.dir, s.kind), []byte(command), 0o600); err != nil {
			t.Fatal(err)
		}
		command = "run_file " + s.kind
	case "test":
		command = "hidden '" + strings.ReplaceAll(command, "'", `'\''`) + "'"
	case "background":
		command = "background " + command
	default:
		if serverCommand.MatchString(command) && !strings.HasSuffix(command, "&") {
			command = "serve " + s.machine + " " + command // the reader leaves it running in its own terminal
		} else if strings.HasPrefix(command, "systemctl ") {
			command = "MACHINE=" + s.machine + " " + command
		}
	}
	begun := time.Now()
	printed, code := term.send(t, command)
	t.Logf("%s (%v)\n$ %s\n%s", s.position, time.Since(begun).Round(time.Millisecond), command, printed)
	term.last, term.lastShown = printed, strings.Join(s.shown, "\n")

	if s.sample && (code == 4 || code == 5) { // not found, conflict
		return
	}
	showsError := len(s.shown) > 0 && strings.HasPrefix(s.shown[0], "idb: ")
	if showsError && code == 0 || !showsError && code != s.exitCode {
		t.Fatalf("%s: exit code %d", s.position, code)
	}
	if !shows(printed, term.local(term.lastShown, s.machine)) {
		t.Fatalf("%s: the page shows\n%s", s.position, term.lastShown)
	}
}

// shows reports whether the shown lines occur in the output, in order. An ellipsis matches any
// text in a line, the width of spaces is ignored, and so is a confirmation code.
func shows(printed, shown string) bool {
	for line := range strings.Lines(shown) {
		if line = strings.TrimSpace(line); line == "…" || line == "" {
			continue
		}
		want := strings.ReplaceAll(regexp.QuoteMeta(line), "…", ".*")
		want = regexp.MustCompile(` +`).ReplaceAllString(want, " +")
		want = regexp.MustCompile(`\b[0-9a-f]{8}$`).ReplaceAllString(want, "[0-9a-f]{8}")
		at := regexp.MustCompile(`(?m)^ *` + want + ` *$`).FindStringIndex(printed)
		if at == nil {
			return false
		}
		printed = printed[at[1]:]
	}
	return true
}

func TestShows(t *testing.T) {
	const printed = "a   1\nb 22\nc\n"
	for shown, want := range map[string]bool{"": true, "a 1\n…\nc": true, "b …": true, "b 2": false, "c\na 1": false, "d…": false} {
		if got := shows(printed, shown); got != want {
			t.Errorf("shows(%q) = %v", shown, got)
		}
	}
}
