package node

import (
	"net"
	"strconv"
	"strings"
	"testing"
)

// A directory is opened with as many nodes as it was made with. Another number
// is refused at once, and so is the directory of a single node.
func TestDevDirectory(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	if n, err := DevNodes(dir, 0); n != 1 || err != nil {
		t.Errorf("a new directory: %d nodes, %v", n, err)
	}
	for _, nodes := range []int{3, 0} {
		d, err := StartDev(t.Context(), DevConfig{Dir: dir, Nodes: nodes}, nil)
		if err != nil {
			t.Fatal(err)
		}
		if n := len(d.Nodes()); n != 3 {
			t.Errorf("%d nodes, want 3", n)
		}
		if err := d.Shutdown(t.Context()); err != nil {
			t.Error(err)
		}
	}
	if _, err := StartDev(t.Context(), DevConfig{Dir: dir, Nodes: 1}, nil); err == nil || !strings.Contains(err.Error(), "was made with --nodes 3, not 1") {
		t.Errorf("with one node: %v", err)
	}
	if _, err := StartDev(t.Context(), DevConfig{Dir: dir + "/n1"}, nil); err == nil || !strings.Contains(err.Error(), "is that of one node") {
		t.Errorf("the directory of a node: %v", err)
	}
}

// The advice for a port that is taken is a flag that the command has.
func TestDevPortInUse(t *testing.T) {
	t.Parallel()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	_, port, _ := net.SplitHostPort(l.Addr().String())
	n, _ := strconv.Atoi(port)
	_, err = StartDev(t.Context(), DevConfig{Dir: t.TempDir(), Port: n}, nil)
	if err == nil || !strings.Contains(err.Error(), port+" is in use") || !strings.Contains(err.Error(), "--port)") {
		t.Errorf("%v", err)
	}
}
