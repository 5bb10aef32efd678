package conformance

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/impossibledb/idb/cmd/internal/proof/chaos"
)

const (
	root         = "../../../.."
	goAdapterDir = "cmd/internal/proof/conformance/adapter"
)

var (
	idb      = flag.String("idb", os.Getenv("IDB_TEST_BINARY"), "the idb command; empty: build it")
	selected = flag.String("clients", "go", "the clients to test, separated by spaces or commas")
	planted  = flag.Bool("planted", false, "run TestPlantedBugs")

	goAdapter string // the path of its program
)

// client is one way to use an SDK.
type client struct {
	name, sdk string
	overHTTP  bool
	environ   []string
}

var clients = []client{
	{name: "go", sdk: "go"},
	{name: "typescript", sdk: "typescript"},
	{name: "typescript-http", sdk: "typescript", overHTTP: true},
	{name: "python", sdk: "python"},
	{name: "python-sync", sdk: "python", environ: []string{"IDB_TEST_ADAPTER=sync"}},
	{name: "rust", sdk: "rust"},
}

func TestMain(m *testing.M) {
	flag.Parse()
	dir, err := os.MkdirTemp("", "idb-conformance-")
	if err == nil {
		defer os.RemoveAll(dir)
		goAdapter = filepath.Join(dir, "adapter")
		err = buildGoAdapter(goAdapter)
	}
	if err == nil && *idb == "" {
		*idb, err = chaos.Build(context.Background(), dir)
	}
	if err != nil {
		panic(err)
	}
	m.Run()
}

func buildGoAdapter(path string, flags ...string) error {
	build := exec.Command("go", slices.Concat([]string{"build", "-o", path}, flags, []string{"./adapter"})...)
	if out, err := build.CombinedOutput(); err != nil {
		return fmt.Errorf("building the Go adapter: %w\n%s", err, out)
	}
	return nil
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// eachClient runs a subtest for every selected client.
func eachClient(t *testing.T, test func(*testing.T, client)) {
	for _, sdk := range strings.Fields(strings.ReplaceAll(*selected, ",", " ")) {
		if !slices.ContainsFunc(clients, func(c client) bool { return c.sdk == sdk }) {
			t.Fatalf("unknown client %q", sdk)
		}
		// The clients of one SDK share its built files. Without input, an adapter is built and exits.
		if out, err := (client{sdk: sdk}).command(filepath.Join(root, "client", sdk)).CombinedOutput(); err != nil {
			t.Fatalf("building the adapter of %s: %v\n%s", sdk, err, out)
		}
		for _, c := range clients {
			if c.sdk == sdk {
				t.Run(c.name, func(t *testing.T) { t.Parallel(); test(t, c) })
			}
		}
	}
}

// command runs the adapter of the SDK in dir.
func (c client) command(dir string) *exec.Cmd {
	if c.sdk == "go" {
		return exec.Command(goAdapter)
	}
	cmd := exec.Command("make", "-s", "--no-print-directory", "-C", dir, "adapter")
	cmd.Env = append(os.Environ(), c.environ...)
	return cmd
}

// shortFiles have the scenarios that make test runs.
var shortFiles = []string{"documents", "queries", "times", "values"}

func TestConformance(t *testing.T) {
	scenarios := loadScenarios(t)
	var played atomic.Bool
	t.Cleanup(func() {
		if !played.Load() {
			t.Error("no scenario matches -run")
		}
	})
	eachClient(t, func(t *testing.T, c client) {
		s := startSite(t, c.overHTTP)
		var a *adapter
		for _, sc := range scenarios {
			if sc.TCPOnly && c.overHTTP || testing.Short() && !slices.Contains(shortFiles, sc.file) {
				continue
			}
			owner := t
			t.Run(sc.file+"/"+sc.Name, func(t *testing.T) {
				played.Store(true)
				if a == nil {
					a = startAdapter(owner, c.command(filepath.Join(root, "client", c.sdk)))
				}
				if err := s.play(t.Context(), a, sc); err != nil {
					t.Error(err)
					a.close() // it may be in the middle of a request
					a = nil
				}
			})
		}
	})
}

// bug is an entry of planted.json.
type bug struct{ Name, File, Old, New string }

// TestPlantedBugs checks that each bug that is planted in a client's source fails the scenario for it.
func TestPlantedBugs(t *testing.T) {
	if !*planted {
		t.Skip("needs -planted (make test-all PARTS=sdk-mutants)")
	}
	scenarios := slices.DeleteFunc(loadScenarios(t), func(s scenario) bool { return s.Catches == "" })
	eachClient(t, func(t *testing.T, c client) {
		if c.name != c.sdk {
			return
		}
		source, list := filepath.Join(root, "client", c.sdk), filepath.Join(root, "client", c.sdk, "conformance")
		if c.sdk == "go" {
			source, list = filepath.Join(root, "client"), filepath.Join(root, goAdapterDir)
		}
		text, err := os.ReadFile(filepath.Join(list, "planted.json"))
		must(t, err)
		var bugs []bug
		must(t, json.Unmarshal(text, &bugs))
		s := startSite(t, false)
		for _, sc := range scenarios {
			t.Run(sc.Catches, func(t *testing.T) {
				i := slices.IndexFunc(bugs, func(b bug) bool { return b.Name == sc.Catches })
				if i < 0 {
					t.Fatal("planted.json lacks this bug")
				}
				err := s.play(t.Context(), startAdapter(t, plant(t, c, source, bugs[i])), sc)
				if !errors.Is(err, errMismatch) {
					t.Fatalf("%q did not catch it: %v", sc.Name, err)
				}
				t.Logf("caught by %q: %v", sc.Name, err)
			})
		}
	})
}

// plant returns the command of an adapter with a bug. It does not change the source.
func plant(t *testing.T, c client, source string, b bug) *exec.Cmd {
	source, err := filepath.Abs(source)
	must(t, err)
	text, err := os.ReadFile(filepath.Join(source, b.File))
	must(t, err)
	if n := bytes.Count(text, []byte(b.Old)); n != 1 {
		t.Fatalf("%s has the old text %d times", b.File, n)
	}
	text = bytes.Replace(text, []byte(b.Old), []byte(b.New), 1)
	dir := t.TempDir()
	if c.sdk != "go" {
		copySDK(t, source, dir)
		must(t, os.WriteFile(filepath.Join(dir, b.File), text, 0o644))
		return c.command(dir)
	}
	changed, overlay, program := filepath.Join(dir, "changed.go"), filepath.Join(dir, "overlay.json"), filepath.Join(dir, "adapter")
	must(t, os.WriteFile(changed, text, 0o644))
	must(t, os.WriteFile(overlay, fmt.Appendf(nil, `{"Replace": {%q: %q}}`, filepath.Join(source, b.File), changed), 0o644))
	must(t, buildGoAdapter(program, "-overlay", overlay))
	return exec.Command(program)
}

// copySDK copies sources with their times, so that make installs nothing again, and links the dependencies.
func copySDK(t *testing.T, from, to string) {
	must(t, filepath.WalkDir(from, func(path string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		target := filepath.Join(to, strings.TrimPrefix(path, from))
		switch name := entry.Name(); {
		case name == "node_modules" || name == ".venv" || name == "target":
			if err := os.Symlink(path, target); err != nil || !entry.IsDir() {
				return err
			}
			return fs.SkipDir
		case entry.IsDir() && (name == ".next" || name == "__pycache__"):
			return fs.SkipDir
		case entry.IsDir():
			return os.MkdirAll(target, 0o755)
		}
		info, err := entry.Info()
		if err != nil {
			return err
		}
		content, err := os.ReadFile(path)
		return errors.Join(err, os.WriteFile(target, content, info.Mode()), os.Chtimes(target, info.ModTime(), info.ModTime()))
	}))
}

// adapter is a running adapter program.
type adapter struct {
	cmd     *exec.Cmd
	input   io.WriteCloser
	output  *os.File
	lines   *bufio.Reader
	stderr  bytes.Buffer
	timeout time.Duration // of the next call
}

func startAdapter(t *testing.T, cmd *exec.Cmd) *adapter {
	output, stdout, err := os.Pipe()
	must(t, err)
	defer stdout.Close()
	a := &adapter{cmd: cmd, output: output, lines: bufio.NewReader(output), timeout: 10 * time.Minute} // it may be built first
	cmd.Stdout, cmd.Stderr, cmd.WaitDelay = stdout, &a.stderr, time.Second
	a.input, err = cmd.StdinPipe()
	must(t, err)
	must(t, cmd.Start())
	t.Cleanup(a.close)
	return a
}

func (a *adapter) call(request []byte) (response map[string]json.RawMessage, err error) {
	var line bytes.Buffer
	if err := json.Compact(&line, request); err != nil {
		return nil, err
	}
	line.WriteByte('\n')
	_ = a.output.SetReadDeadline(time.Now().Add(a.timeout))
	a.timeout = 45 * time.Second
	_, _ = a.input.Write(line.Bytes()) // the read then fails too
	text, err := a.lines.ReadBytes('\n')
	if err == nil {
		err = json.Unmarshal(text, &response)
	}
	if err != nil {
		a.close()
		return nil, fmt.Errorf("no response from the adapter: %w\n%s%s", err, text, &a.stderr)
	}
	return response, nil
}

// close ends the adapter's input, and kills it if it then goes on.
func (a *adapter) close() {
	if a.cmd.ProcessState != nil {
		return
	}
	a.input.Close()
	kill := time.AfterFunc(5*time.Second, func() { _ = a.cmd.Process.Signal(syscall.SIGTERM) }) // make passes it on
	defer kill.Stop()
	_ = a.cmd.Wait() // a failure has shown in the responses
	a.output.Close()
}
