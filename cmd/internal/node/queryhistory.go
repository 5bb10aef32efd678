package node

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm/vfs"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/engine/shapes"
)

// querySaveInterval bounds the query history that a crash loses.
const querySaveInterval = time.Minute

// queryHistory keeps a node's query shapes in a file. No failure of that file affects anything else.
type queryHistory struct {
	n     *Node
	fs    vfs.FS
	path  string
	turn  chan struct{} // of capacity 1; full while the file is written
	saved uint64        // guarded by turn; the timestamp of the newest query in the file
}

// openQueryHistory restores the history of the node's last run.
func openQueryHistory(n *Node) *queryHistory {
	h := &queryHistory{n: n, fs: n.dir.keyFile.Keyring().FS(n.cfg.FS), path: filepath.Join(n.cfg.DataDir, fileQueries), turn: make(chan struct{}, 1)}
	data, err := vfs.ReadFile(h.fs, h.path, shapes.MaxEncodedBytes)
	var stored *shapes.History
	if err == nil {
		stored, err = shapes.Decode(data)
	}
	if err == nil {
		n.engine.Reads.RestoreHistory(stored)
	} else if !errors.Is(err, os.ErrNotExist) {
		n.log.Warn("discarding the query history", "error", err)
		_ = h.fs.Remove(h.path) // or the next save replaces it
	}
	return h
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
	select {
	case h.turn <- struct{}{}:
		defer func() { <-h.turn }()
	case <-ctx.Done():
		return ctx.Err()
	}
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
