package feed

import (
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/engine/commit"
	"github.com/impossibledb/idb/router/engine/exec"
)

// Reader reads the changes of all shard groups in commit order.
type Reader struct {
	*router.Router
	commits *commit.Committer
	reads   *exec.Executor
	changes *router.LeaderCall[*changesRequest, changesResponse]
	hub     hub
}

// NewReader returns the change reader of a node, and registers its peer requests.
func NewReader(r *router.Router, commits *commit.Committer, reads *exec.Executor) *Reader {
	f := &Reader{Router: r, commits: commits, reads: reads}
	f.changes = router.NewLeaderCall(r, api.KindGroupChanges, localChanges)
	r.Handle(api.KindGroupChanged, f.serveChanged)
	return f
}
