package cli

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/cmd/internal/exit"
)

// TestMain lets the test binary be idb, for what needs a process.
func TestMain(m *testing.M) {
	if os.Getenv("IDB_TEST_MAIN") == "1" {
		os.Exit(Main(context.Background(), Process{Args: os.Args[1:], Environ: os.Environ(), In: os.Stdin, Out: os.Stdout, Err: os.Stderr}))
	}
	os.Exit(m.Run())
}

// TestWrongCommandLines shows every refusal that needs no cluster, as a
// transcript.
func TestWrongCommandLines(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	for name, text := range map[string]string{"bad.yaml": "id: n1\nclient-adr: x\n", "bad.json": `{"a":`, "empty.json": " \n"} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	var b strings.Builder
	for _, c := range []struct {
		stdin string
		args  string // split at spaces; DIR is a directory
	}{
		{"", "gett users u1"},
		{"", "cluster"},
		{"", "cluster staus"},
		{"", "collection drop"},
		{"", "get users"},
		{"", "get users u1 --adress x"},
		{"", "get users u1 --version"},
		{"", "get users u1 --version x"},
		{"", "get users u1 --version 0"},
		{"", "get users u1 --version 99999999999999999999"},
		{"", "get users u1 --version 2 --at 1h"},
		{"", "get users u1 --at yesterday"},
		{"", "get users u1 --timeout 5"},
		{"", "get users u1 --timeout 0s"},
		{"", "count users extra"},
		{"", "put users u1 {a:1}"},
		{"", "put users u1 [1]"},
		{"", "put users {\"a\":1} --if-version 3"},
		{"", "put users u1 name=Ada"},
		{"", "update users u1 name=Ada"},
		{"", "put users u1 {\"_id\":\"u2\"}"},
		{"", "put users u1 {\"_version\":\"x\"}"},
		{"", "put users u1 {} --if-version 0"},
		{"", "put users u1 {} --if-absent --if-version 3"},
		{"", "put users u1 {} --file DIR/bad.json"},
		{"", "put users u1 --file DIR/bad.json"},
		{"", "put users u1 --file DIR/empty.json"},
		{"", "put users u1 --file DIR/none.json"},
		{"", "put users u1"},
		{"nonsense", "put users u1"},
		{"", "update users u1 {\"$set\""},
		{"", "delete users u1 u2 --if-version 3"},
		{"", "restore users u1 zero"},
		{"", "scan users --cursor %%%"},
		{"", "scan users --limit 0"},
		{"", "scan users --limit -1"},
		{"", "import users DIR/none.ndjson"},
		{"", "import users DIR"},
		{"", "import users DIR/bad.json --parallel 0"},
		{"", "import users DIR/bad.json -o table"},
		{"", "import users DIR/bad.json --rejects DIR/bad.json"},
		{"", "cluster init"},
		{"", "cluster init --nodes h1"},
		{"", "cluster init --nodes h1:1,h1:1"},
		{"", "cluster init --nodes h1:1 --shards many"},
		{"", "cluster init --nodes h1:1 --leaders apart"},
		{"", "cluster leaders"},
		{"", "cluster leaders apart"},
		{"", "cluster leaders together spread"},
		{"", "cluster leaders together -o table"},
		{"", "cluster status -o xml"},
		{"", "cluster settings --retention 1ms"},
		{"", "collection create users --retention long"},
		{"", "index expire users seen soon"},
		{"", "completion tcsh"},
		{"", "get users u1 --addr h:1:2"},
		{"", "get users u1 --addr http://h:1"},
		{"", "dev --nodes 2"},
		{"", "verify --duration soon"},
		{"", "verify --duration 1ms"},
		{"", "verify --clients 0"},
		{"", "verify --workload registr"},
		{"", "verify --workload banks"},
		{"", "verify --report out.txt"},
		{"", "verify --report DIR/none/out.html"},
		{"", "verify --yes"},
		{"", "verify --nodes 5"},
		{"", "verify --local --nodes 2"},
		{"", "verify --local --faults kil"},
		{"", "verify --local --addr h:1"},
		{"", "verify --durration 1s"},
		{"", "check --group x"},
		{"", "check --group g0"},
		{"", "check --rate fast"},
		{"", "check --rate 1KiB"},
		{"", "check --grop g1"},
		{"", "chek"},
		{"", "dev --port 70000"},
		{"", "node"},
		{"", "node --id n1"},
		{"", "node --id n1 --data DIR --zome a"},
		{"", "node --config DIR/bad.yaml"},
		{"", "node --config DIR/none.yaml"},
		{"", "node --id n1 --data DIR --max-document lots"},
	} {
		args := strings.Fields(strings.ReplaceAll(c.args, "DIR", dir))
		code, out, errOut := runCLI(t, c.stdin, nil, args...)
		fmt.Fprintf(&b, "$ idb %s\n%s%s(exit code %d)\n\n", c.args, out, strings.ReplaceAll(errOut, dir, "DIR"), code)
		if code == exit.OK || out != "" || strings.Count(errOut, "\n") != 1 {
			t.Errorf("idb %s: exit code %d, %q on standard output, %q on standard error; want an error of one line", c.args, code, out, errOut)
		}
	}
	golden(t, "wrong", b.String())
}

// TestUnreachable: nobody listens, or somebody who never answers.
func TestUnreachable(t *testing.T) {
	t.Parallel()
	silent, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer silent.Close()
	// connections counts those that the silent listener has received since the last call. One of its own marks
	// the end of the queue.
	connections := func() int {
		marker, err := net.Dial("tcp", silent.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		defer marker.Close()
		for n := 0; ; n++ {
			conn, err := silent.Accept()
			if err != nil {
				t.Fatal(err)
			}
			conn.Close()
			if conn.RemoteAddr().String() == marker.LocalAddr().String() {
				return n
			}
		}
	}
	gone, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	gone.Close()
	for _, addr := range []string{gone.Addr().String(), silent.Addr().String()} {
		for _, args := range []string{"get users u1", "put users u1 {}", "cluster status", "count users", "scan users", "export users", "collection list", "check", "verify", "import users ../../../testdata/earthquakes.ndjson", "cluster init --nodes " + addr} {
			code, out, errOut := runCLI(t, "", []string{"IDB_ADDR=" + addr, "IDB_TIMEOUT=120ms"}, strings.Fields(args)...)
			if code != exit.Unavailable || out != "" || !strings.Contains(errOut, addr) {
				t.Errorf("idb %s: exit code %d, %q, %q; want %d and the address %s", args, code, out, errOut, exit.Unavailable, addr)
			}
			// A command that ignored its timeout would connect again every two seconds. cluster init probes first.
			if n := connections(); n > 2 {
				t.Errorf("idb %s connected %d times with a timeout of 120ms", args, n)
			}
		}
	}
}

func TestInterrupted(t *testing.T) {
	t.Parallel()
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	var out, errOut strings.Builder
	code := Main(ctx, Process{Args: []string{"get", "users", "u1", "--addr", "127.0.0.1:1"}, In: strings.NewReader(""), Out: &out, Err: &errOut})
	if code != exit.Interrupted || errOut.String() != "idb: interrupted\n" {
		t.Errorf("exit code %d, %q; want %d and one word", code, errOut.String(), exit.Interrupted)
	}
}

func TestExitCodes(t *testing.T) {
	t.Parallel()
	for code, want := range map[api.Code]int{
		api.CodeBadRequest: exit.Refused, api.CodeBadDocument: exit.Refused, api.CodeBadClusterRequest: exit.Refused,
		api.CodeNotFound: exit.NotFound, api.CodeCollectionNotFound: exit.NotFound, api.CodeHistoryExpired: exit.NotFound,
		api.CodeVersionConflict: exit.Conflict, api.CodeAlreadyExists: exit.Conflict, api.CodeClusterExists: exit.Conflict,
		api.CodeDocumentTooLarge: exit.Limit, api.CodeDiskFull: exit.Limit,
		api.CodeUnavailable: exit.Unavailable, api.CodeTimeout: exit.Unavailable, api.CodeNotInitialised: exit.Unavailable, api.CodeWrongCluster: exit.Unavailable,
		api.CodeOutcomeUnknown: exit.Unknown, api.CodeOutcomeExpired: exit.Unknown,
		api.CodeInternal: exit.Fault,
	} {
		for _, err := range []error{&client.Error{Code: code}, &api.Error{Code: code}, fmt.Errorf("around: %w", &client.Error{Code: code})} {
			if got := exit.Code(err); got != want {
				t.Errorf("code %d (%T): exit code %d, want %d", code, err, got, want)
			}
		}
	}
	for err, want := range map[error]int{
		nil: exit.OK, errors.New("x"): exit.Fault, exit.Usagef("x"): exit.Usage, context.DeadlineExceeded: exit.Unavailable,
		exit.With(exit.Incomplete, &client.Error{Code: api.CodeNotFound}): exit.Incomplete,
	} {
		if got := exit.Code(err); got != want {
			t.Errorf("%v: exit code %d, want %d", err, got, want)
		}
	}
	seen := map[int]bool{}
	for _, e := range exitTable {
		if seen[e.code] || e.text == "" {
			t.Errorf("exit code %d is listed twice or has no meaning", e.code)
		}
		seen[e.code] = true
	}
}

func TestComplete(t *testing.T) {
	t.Parallel()
	var b strings.Builder
	for _, words := range [][]string{
		{""}, {"c"}, {"cluster", ""}, {"cluster", "init", "--"}, {"cluster", "init", "--leaders", ""}, {"cluster", "leaders", ""}, {"get", "--a"}, {"cluster", "status", "-o", ""}, {"cluster", "status", "-o", "j"},
		{"node", "--log-level", ""}, {"completion", ""}, {"help", "col"}, {"get", "users", ""}, {"put", "--", "--"}, {"nonsense", ""},
	} {
		code, out, errOut := runCLI(t, "", []string{"IDB_ADDR=127.0.0.1:1"}, append([]string{completeCommand, "--"}, words...)...)
		if code != exit.OK || errOut != "" {
			t.Errorf("%q: exit code %d, %q", words, code, errOut)
		}
		fmt.Fprintf(&b, "%q\n%s\n", words, out)
	}
	golden(t, "complete", b.String())
}

// TestBashCompletion runs the script in a real bash, which splits words at ":".
func TestBashCompletion(t *testing.T) {
	t.Parallel()
	bash, err := exec.LookPath("bash")
	if err != nil {
		t.Skip("needs bash (make test-all PARTS=long-node)")
	}
	dir := t.TempDir()
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	if err := os.Symlink(self, filepath.Join(dir, "idb")); err != nil {
		t.Fatal(err)
	}
	for _, tc := range []struct{ words, want string }{
		{`idb cl`, "cluster"},
		{`idb cluster st`, "status"},
		{`idb --addr 127.0.0.1 : 1 cluster s`, "status settings spread"},
		{`idb cluster status --output = j`, ""}, // one word, --output=j: no candidates
		{`idb cluster status --output j`, "json"},
	} {
		script := `source <(idb completion bash); COMP_WORDS=(` + tc.words + `); COMP_CWORD=$((${#COMP_WORDS[@]} - 1)); _idb; echo "${COMPREPLY[*]}"`
		cmd := exec.CommandContext(t.Context(), bash, "--norc", "-c", script)
		cmd.Env = append(os.Environ(), "PATH="+dir+":"+os.Getenv("PATH"), "IDB_TEST_MAIN=1")
		out, err := cmd.CombinedOutput()
		if got := strings.TrimSpace(string(out)); err != nil || got != tc.want {
			t.Errorf("%s: %q, %v; want %q", tc.words, got, err, tc.want)
		}
	}
}
