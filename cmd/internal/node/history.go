package node

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm/vfs"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/engine/insight"
)

// historySaveInterval bounds the metric history that a crash loses.
const historySaveInterval = 5 * time.Minute

// historyFile keeps one of a node's histories across restarts. No failure of it affects anything else.
type historyFile struct {
	n    *Node
	fs   vfs.FS
	path string
	turn router.Turn // is held while the file is written
}

// openHistoryFile restores the history of the node's last run, or discards it.
func openHistoryFile[T any](n *Node, what, name string, maxBytes int64, decode func([]byte) (*T, error), restore func(*T)) historyFile {
	h := historyFile{n, n.dir.keyFile.Keyring().FS(n.cfg.FS), filepath.Join(n.cfg.DataDir, name), router.NewTurn()}
	data, err := vfs.ReadFile(h.fs, h.path, maxBytes)
	var stored *T
	if err == nil {
		stored, err = decode(data)
	}
	if err == nil {
		restore(stored)
	} else if !errors.Is(err, os.ErrNotExist) {
		n.log.Warn("discarding the "+what+" history", "error", err)
		_ = h.fs.Remove(h.path) // or the next save replaces it
	}
	return h
}

// metricHistory samples a node's metrics for its insight.Observer, and keeps their history.
type metricHistory struct{ historyFile }

func openMetricHistory(n *Node) *metricHistory {
	decode, restore := insight.Decode[insight.History], n.engine.Observer.Restore
	return &metricHistory{openHistoryFile(n, "metric", fileMetrics, insight.MaxEncodedBytes, decode, restore)}
}

// run records samples until ctx ends.
func (h *metricHistory) run(ctx context.Context) {
	before, since, saved := h.n.load(), time.Now(), time.Now()
	for failing := false; router.Pause(ctx, insight.SampleInterval); {
		load := h.n.load()
		woken := h.record(before, load, time.Since(since))
		before, since = load, time.Now()
		if !woken && time.Since(saved) < historySaveInterval {
			continue
		}
		err := h.save(ctx)
		if err != nil && !failing && ctx.Err() == nil {
			h.n.log.Warn("the metric history cannot be saved", "error", err)
		}
		saved, failing = time.Now(), err != nil
	}
}

// record adds the difference of two loads to the history. Its result is that of Observer.Record.
func (h *metricHistory) record(before, now api.NodeLoad, took time.Duration) (woken bool) {
	v := h.n.places.View()
	if v.ClusterID == "" || !h.n.clocks.agreed.State().Majority {
		return false // the node does not know the time
	}
	s := api.MetricSample{
		Time: uint64(h.n.clocks.agreed.Now().UnixMilli()), Millis: uint64(took.Milliseconds()),
		Requests: now.Requests - before.Requests, RequestMicros: now.RequestMicros - before.RequestMicros,
		CPUMicros: now.CPUMicros - min(before.CPUMicros, now.CPUMicros),
		Syncs:     now.Syncs - before.Syncs, SyncMicros: now.SyncMicros - before.SyncMicros,
		Latency: now.Latency().Since(before.Latency()),
	}
	if free, err := h.n.cfg.FreeSpace(h.n.cfg.DataDir); err == nil {
		s.DiskFreeBytes = free
	}
	return h.n.engine.Observer.Record(s, v.Collections.All())
}

// save replaces the file, under the active data key.
func (h *metricHistory) save(ctx context.Context) error {
	return h.turn.Do(ctx, func() error {
		history := &h.n.engine.Observer.Snapshot().History
		switch {
		case len(history.Fine) == 0:
			return nil
		case h.n.host.DiskFull():
			return errors.New("the disk is full")
		}
		return vfs.WriteFile(h.fs, h.path, insight.Encode(history))
	})
}

// rewrite makes sure that the file uses no older data key.
func (h *metricHistory) rewrite(ctx context.Context) {
	if err := h.save(ctx); err != nil && ctx.Err() == nil {
		_ = h.fs.Remove(h.path) // the rewrite checks which keys are still in use
	}
}
