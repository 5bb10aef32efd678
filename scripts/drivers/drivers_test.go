// Package drivers has applications use a cluster by MongoDB's own drivers for Go, Python and
// Node.js, while a node is killed. It is a module of its own: the product does not depend on the
// drivers. `make drivers` runs it; IDB_TEST_DRIVERS names a directory in which PyMongo and the
// driver for Node.js are installed.
package drivers

import (
	"bufio"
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
	path, _ := filepath.Abs("../../bin/idb")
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

// program runs a client that says "kill" in the middle of a transaction, and "done" at its end.
func program(t *testing.T, uri string, kill func(), name string, args ...string) {
	cmd := exec.Command(name, args...)
	cmd.Env, cmd.Stderr = append(os.Environ(), "URI="+uri), os.Stderr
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
	defer time.AfterFunc(3*time.Minute, func() { _ = cmd.Process.Kill() }).Stop()
	done := false
	for lines := bufio.NewScanner(out); lines.Scan(); {
		switch lines.Text() {
		case "kill":
			kill()
			_, _ = fmt.Fprintln(in, "killed")
		case "done":
			done = true
		}
	}
	if err := cmd.Wait(); err != nil || !done {
		t.Fatalf("%s ended before its end: %v", name, err)
	}
}

// startCluster starts three nodes. doors are their ports for MongoDB's clients.
func startCluster(t *testing.T, flags ...string) (nodes []*node, doors []string) {
	t.Helper()
	addrs := freePorts(t, 12)
	var clients []string
	for i := range 3 {
		a := addrs[4*i:]
		clients, doors = append(clients, a[0]), append(doors, a[3])
		nodes = append(nodes, &node{args: append([]string{
			"node", "--id", fmt.Sprintf("n%d", i+1), "--data", filepath.Join(t.TempDir(), "data"), "--log-level", "error",
			"--client-addr", a[0], "--peer-addr", a[1], "--http-addr", a[2], "--mongo-addr", a[3],
		}, flags...)})
		nodes[i].start(t)
		t.Cleanup(nodes[i].kill)
	}
	all := strings.Join(clients, ",")
	t.Setenv("IDB_ADDR", all)
	run(t, "cluster", "init", "--nodes", all)
	return nodes, doors
}

// TestDrivers: applications go on when a node is killed in the middle of a transaction.
func TestDrivers(t *testing.T) {
	installed := os.Getenv("IDB_TEST_DRIVERS")
	if installed == "" {
		t.Skip("IDB_TEST_DRIVERS names no directory with drivers (make drivers)")
	}
	nodes, doors := startCluster(t)
	// The clients know two of the nodes, and the third one is killed.
	uri := "mongodb://" + strings.Join(doors[:2], ",") + "/"
	for _, one := range []struct {
		name string
		run  func(t *testing.T, kill func())
	}{
		{"Go", func(t *testing.T, kill func()) { useGo(t, uri, kill) }},
		{"Python", func(t *testing.T, kill func()) {
			program(t, uri, kill, filepath.Join(installed, "python/bin/python"), "clients/check.py")
		}},
		{"Node", func(t *testing.T, kill func()) {
			program(t, uri, kill, "node", filepath.Join(installed, "check.mjs"))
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
		program(t, uri, nil, filepath.Join(installed, "python/bin/python"), "clients/field_encryption.py", "plain", "marked")
	})
}
