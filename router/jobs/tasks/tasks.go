// Package tasks has the background work of a shard group's leader: partition moves, TTL deletes, and the
// builds of unique and global indexes.
package tasks

import (
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/commit"
	"github.com/impossibledb/idb/router/exec"
	"github.com/impossibledb/idb/router/mutate"
)

// Tasks runs the work of the groups that this node leads.
type Tasks struct {
	*router.Router
	commits *commit.Committer
	reads   *exec.Executor
	writes  *mutate.Writer
}

// New returns the tasks of a node, and registers their peer requests.
func New(r *router.Router, commits *commit.Committer, reads *exec.Executor, writes *mutate.Writer) *Tasks {
	t := &Tasks{Router: r, commits: commits, reads: reads, writes: writes}
	r.Handle(api.KindGroupMove, t.serveMove)
	return t
}
