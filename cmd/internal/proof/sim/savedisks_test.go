package sim

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/impossibledb/idb/fsm/vfs"
	"github.com/impossibledb/idb/shardgroup"
)

func TestDisksAreSavedAsOfTheFirstHalt(t *testing.T) {
	c := NewCluster(ClusterOptions{})
	write := func(n *Node, content string) {
		m := n.Drive.Mount()
		if err := errors.Join(m.MkdirAll("/idb/log", 0o700), vfs.WriteFile(m, "/idb/log/1", []byte(content))); err != nil {
			t.Fatal(err)
		}
	}
	for _, n := range c.Nodes {
		write(n, strings.Repeat(n.ID, pageSize))
	}
	for _, n := range c.Nodes {
		c.halted(n, &shardgroup.HaltError{Group: 1, Err: errors.New("diverged")})
		write(n, "later")
	}
	dir := t.TempDir()
	if halted, err := (&Result{disksAtHalt: c.disksAtHalt}).SaveDisks(dir); !halted || err != nil {
		t.Fatal(halted, err)
	}
	for _, n := range c.Nodes {
		got, err := os.ReadFile(filepath.Join(dir, n.ID, "idb", "log", "1"))
		if err != nil || string(got) != strings.Repeat(n.ID, pageSize) {
			t.Errorf("%s has %.20q, %v", n.ID, got, err)
		}
	}
}
