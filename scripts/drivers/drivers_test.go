// Package drivers has applications use a cluster by MongoDB's own drivers for Go, Python and
// Node.js, while a node is killed. It is a module of its own: the product does not depend on the
// drivers. `make drivers` runs it; IDB_TEST_DRIVERS names a directory in which PyMongo and the
// driver for Node.js are installed. `make apps` and `make suites` run whole applications the same way.
package drivers

import (
	"bufio"
	"cmp"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// node is a process of the cluster.
type node struct {
	args []string
	cmd  *exec.Cmd
}

func (n *node) start(t *testing.T) {
	t.Helper()
	n.cmd = exec.Command(idb(), n.args...)
	n.cmd.Stderr = os.Stderr
	if err := n.cmd.Start(); err != nil {
		t.Fatal(err)
	}
}

func (n *node) kill() {
	_ = n.cmd.Process.Kill()
	_ = n.cmd.Wait()
}

func idb() string {
	path, _ := filepath.Abs(cmp.Or(os.Getenv("IDB_TEST_BINARY"), "../../bin/idb"))
	return path
}

func run(t *testing.T, args ...string) {
	t.Helper()
	if out, err := exec.Command(idb(), args...).CombinedOutput(); err != nil {
		t.Fatalf("idb %s: %v\n%s", strings.Join(args, " "), err, out)
	}
}

// freePorts finds ports that nobody uses now.
func freePorts(t *testing.T, n int) []string {
	t.Helper()
	var addrs []string
	for range n {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		defer func() { _ = l.Close() }()
		addrs = append(addrs, l.Addr().String())
	}
	return addrs
}

// program runs a client that prints "kill" to have a node killed, waits for the line "killed", and
// prints "done" if it has succeeded. Its other lines are logged.
func program(t *testing.T, uri string, kill func(), cmd *exec.Cmd) {
	cmd.Env, cmd.Stderr = append(cmd.Environ(), "URI="+uri), os.Stderr
	in, err := cmd.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	out, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	defer func() { _ = cmd.Process.Kill() }() // if kill fails the test
	defer time.AfterFunc(3*time.Minute, func() { _ = cmd.Process.Kill() }).Stop()
	done := false
	for lines := bufio.NewScanner(out); lines.Scan(); {
		switch lines.Text() {
		case "kill":
			kill()
			_, _ = fmt.Fprintln(in, "killed")
		case "done":
			done = true
		default:
			t.Log(lines.Text())
		}
	}
	if err := cmd.Wait(); err != nil || !done {
		t.Fatalf("%s did not succeed: %v", cmd, err)
	}
}

// startCluster starts nodes with more flags, in which {id} stands for a node's ID. doors are their ports
// for MongoDB's clients.
func startCluster(t *testing.T, size int, flags ...string) (nodes []*node, doors []string) {
	t.Helper()
	addrs := freePorts(t, 4*size)
	var clients []string
	for i := range size {
		a, id := addrs[4*i:], fmt.Sprintf("n%d", i+1)
		clients, doors = append(clients, a[0]), append(doors, a[3])
		n := &node{args: []string{
			"node", "--id", id, "--data", filepath.Join(t.TempDir(), "data"), "--log-level", "error",
			"--client-addr", a[0], "--peer-addr", a[1], "--http-addr", a[2], "--mongo-addr", a[3],
		}}
		for _, flag := range flags {
			n.args = append(n.args, strings.ReplaceAll(flag, "{id}", id))
		}
		nodes = append(nodes, n)
		n.start(t)
		t.Cleanup(n.kill)
	}
	all := strings.Join(clients, ",")
	t.Setenv("IDB_ADDR", all)
	args := []string{"cluster", "init", "--nodes", all}
	if os.Getenv("IDB_TEST_DEFAULT_SHARDS") == "" { // a benchmark sets it
		args = append(args, "--shards=8")
	}
	run(t, args...)
	return nodes, doors
}

// TestDrivers: applications go on when a node is killed in the middle of a transaction.
func TestDrivers(t *testing.T) {
	installed := os.Getenv("IDB_TEST_DRIVERS")
	if installed == "" {
		t.Skip("needs IDB_TEST_DRIVERS (make test-all PARTS=drivers)")
	}
	nodes, doors := startCluster(t, 3)
	// The clients know two of the nodes, and the third one is killed.
	uri := "mongodb://" + strings.Join(doors[:2], ",") + "/"
	for _, one := range []struct {
		name string
		run  func(t *testing.T, kill func())
	}{
		{"Go", func(t *testing.T, kill func()) { useGo(t, uri, kill) }},
		{"Python", func(t *testing.T, kill func()) {
			program(t, uri, kill, exec.Command(filepath.Join(installed, "python/bin/python"), "clients/check.py"))
		}},
		{"Node", func(t *testing.T, kill func()) {
			program(t, uri, kill, exec.Command("node", filepath.Join(installed, "check.mjs")))
		}},
	} {
		t.Run(one.name, func(t *testing.T) {
			run(t, "cluster", "status", "--wait", "60s")
			killed := false
			one.run(t, func() {
				killed = true
				nodes[2].kill()
			})
			if !killed {
				t.Fatal("no node was killed")
			}
			nodes[2].start(t)
		})
	}
	t.Run("FieldEncryption", func(t *testing.T) {
		run(t, "cluster", "status", "--wait", "60s")
		run(t, "vault", "create", "--vault", "marked.keys")
		program(t, uri, nil, exec.Command(filepath.Join(installed, "python/bin/python"), "clients/field_encryption.py", "plain", "marked"))
	})
}
