package node

import (
	"context"
	"errors"
	"os"
	"slices"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm/vfs"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/engine/shapes"
)

// querySaveInterval bounds the query history that a crash loses.
const querySaveInterval = time.Minute

// queryHistory keeps a node's query shapes.
type queryHistory struct {
	historyFile
	saved uint64 // guarded by turn; the timestamp of the newest query in the file
}

func openQueryHistory(n *Node) *queryHistory {
	file := openHistoryFile(n, "query", fileQueries, shapes.MaxEncodedBytes, shapes.Decode, n.engine.Reads.RestoreHistory)
	return &queryHistory{historyFile: file}
}

// run saves the history until ctx ends.
func (h *queryHistory) run(ctx context.Context) {
	for failing := false; router.Pause(ctx, querySaveInterval); {
		err := h.save(ctx, false)
		if err != nil && !failing && ctx.Err() == nil {
			h.n.log.Warn("the query history cannot be saved", "error", err)
		}
		failing = err != nil
	}
}

// save replaces the file if there are new queries, or with rewrite in any case. The node's own queries
// are left out, so an idle node writes nothing.
func (h *queryHistory) save(ctx context.Context, rewrite bool) error {
	return h.turn.Do(ctx, func() error { return h.write(rewrite) })
}

func (h *queryHistory) write(rewrite bool) error {
	if rewrite { // if the new file cannot be written, none must be left under an older key
		h.saved = 0
		if err := h.fs.Remove(h.path); err != nil && !errors.Is(err, os.ErrNotExist) {
			return err
		}
	}
	history := h.n.engine.Reads.QueryHistory(0)
	history.Shapes = slices.DeleteFunc(history.Shapes, func(s shapes.Entry) bool { return api.IsBookkeeping(s.Collection) })
	if len(history.Shapes) == 0 || history.Shapes[0].Last == h.saved || h.n.host.DiskFull() {
		return nil
	}
	data, err := history.Encode()
	if err == nil {
		err = vfs.WriteFile(h.fs, h.path, data)
	}
	if err == nil {
		h.saved = history.Shapes[0].Last
	}
	return err
}
