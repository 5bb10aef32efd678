package shardgroup

import (
	"context"
	"errors"
	"fmt"
	"math"
	"os"
	"slices"
	"time"

	"github.com/impossibledb/idb/fsm/crypt"
	"github.com/impossibledb/idb/fsm/mvcc"
	files "github.com/impossibledb/idb/fsm/vfs"
	"github.com/impossibledb/idb/placement"
)

// Barrier holds a log position for each of several groups.
type Barrier []GroupIndex

// GroupIndex is an entry of a group's log.
type GroupIndex struct {
	Group placement.GroupID
	Index uint64
}

// Index returns the position of a group, or 0 if it has none.
func (b Barrier) Index(g placement.GroupID) (index uint64) {
	for _, at := range b {
		if at.Group == g {
			index = max(index, at.Index)
		}
	}
	return index
}

func (h *Host) replicas() (all []*replica) {
	for _, r := range h.byID.Range {
		all = append(all, r.(*replica))
	}
	return all
}

// Barrier commits an empty entry in each group that this node leads, and returns its position or a later one.
// A log keeps its last entry, which otherwise might be the deletion that names a document.
func (h *Host) Barrier(ctx context.Context) (b Barrier, _ error) {
	for _, r := range h.replicas() {
		if !r.IsLeader() {
			continue
		}
		applied := make(chan error, 1)
		if !r.propose(nil, 0, func(_ any, err error) { applied <- err }) {
			return nil, r.stopError()
		}
		select {
		case err := <-applied:
			if err != nil {
				return nil, fmt.Errorf("%s: %w", r.id, err)
			}
		case <-r.stop:
			return nil, r.stopError()
		case <-ctx.Done():
			return nil, ctx.Err()
		}
		b = append(b, GroupIndex{r.id, r.applied.load()})
	}
	return b, nil
}

// AwaitBarrier returns when this node's replicas have applied their logs up to a barrier.
func (h *Host) AwaitBarrier(ctx context.Context, b Barrier) error {
	for _, r := range h.replicas() {
		reached := make(chan bool, 1)
		r.applied.when(b.Index(r.id), func(ok bool) { reached <- ok })
		select {
		case ok := <-reached:
			if !ok {
				return r.stopError()
			}
		case <-ctx.Done():
			return fmt.Errorf("its replica of %s is behind", r.id)
		}
	}
	return nil
}

// Rewrite replaces every file that can hold user data, while the node serves. The new files are encrypted with the
// active data key. They contain no log entry from before the barrier, which may be nil, and no row that such an entry
// deleted. Calls must not be concurrent.
func (h *Host) Rewrite(ctx context.Context, b Barrier) error {
	if err := h.checkRewriteSpace(); err != nil {
		return err
	}
	if err := h.AwaitBarrier(ctx, b); err != nil {
		return err
	}
	// The steps that can fail for a transient reason come first, because they are cheap to repeat.
	if err := h.truncateLogs(b); err != nil {
		return err
	}
	if err := h.rewritePlacement(b.Index(0)); err != nil {
		return fmt.Errorf("placement group: %w", err)
	}
	if err := h.logs.Rewrite(ctx); err != nil {
		return err
	}
	rest := h.cfg.BuildPause
	if rest == nil {
		rest = func(time.Duration) time.Duration { return 0 }
	}
	return h.state.Rewrite(ctx, rest)
}

// checkRewriteSpace requires free space for a second copy of the state. A value file has documents from all over the
// key space, so it is deleted only at the end.
func (h *Host) checkRewriteSpace() error {
	m, err := h.state.Metrics()
	if err != nil {
		return err
	}
	if free, err := h.cfg.FreeSpace(); err == nil && free < m.DiskBytes+h.cfg.DiskReserve {
		return fmt.Errorf("it needs %d MiB of free disk space, and has %d MiB", (m.DiskBytes+h.cfg.DiskReserve)>>20, free>>20)
	}
	return nil
}

// truncateLogs removes the shard groups' entries before a barrier.
func (h *Host) truncateLogs(b Barrier) error {
	h.trimming <- struct{}{}
	defer func() { <-h.trimming }()
	groups := slices.DeleteFunc(h.Groups(), func(g *Group) bool { return b.Index(g.id) == 0 })
	h.takeSnapshots(groups)
	for _, g := range groups {
		if g.snaps.marker().index < b.Index(g.id) {
			return fmt.Errorf("%s has not taken a snapshot", g.id)
		}
		g.logs.trim(b.Index(g.id) - 1)
	}
	return nil
}

// rewritePlacement leaves the placement group one new snapshot, and its log from an index on. On a node
// that is no longer a member it leaves only the votes.
func (h *Host) rewritePlacement(keep uint64) error {
	p, store, err := h.reservePlacement()
	if store == nil {
		return err
	}
	defer h.unreserveGroup(0)
	fs, dir := h.cfg.FS, h.cfg.path("placement", "snapshots")
	old, err := fs.List(dir)
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return err
	}
	if p == nil {
		keep = math.MaxUint64
	} else if err := p.snapshotAfter(old, keep); err != nil {
		return err
	}
	if err := store.deleteBefore(keep); err != nil {
		return err
	}
	for _, name := range old {
		if err := errors.Join(fs.RemoveAll(fs.PathJoin(dir, name)), files.SyncDir(fs, dir)); err != nil {
			return err
		}
	}
	return store.compact(fs, h.cfg.path("placement", "raft.db"))
}

// reservePlacement keeps the placement group from starting until unreserveGroup, unless it returns no store. p is nil
// if the node has left the group.
func (h *Host) reservePlacement() (p *Placement, store *sealedStore, err error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	placed, err := h.Placed()
	switch {
	case err != nil:
		return nil, nil, err
	case h.starting[0] || h.placement == nil && h.placementStore != nil && placed != PlacedLeft:
		return nil, nil, errors.New("its replica is not running")
	case h.placement != nil:
		p, store = h.placement, h.placement.store
	case h.placementStore == nil:
		return nil, nil, nil
	default:
		store = h.placementStore
	}
	h.starting[0] = true
	return p, store, nil
}

// snapshotAfter takes a snapshot that replaces the old ones, and covers the log up to an index.
func (p *Placement) snapshotAfter(old []string, index uint64) error {
	if err := p.raft.Snapshot().Error(); err != nil {
		return err
	}
	list, err := p.store.List()
	if err == nil && (len(list) == 0 || slices.Contains(old, list[0].ID) || list[0].Index < index) {
		err = errors.New("it has not taken a snapshot")
	}
	return err
}

// Usage counts the bytes of the files that can hold user data, by data key.
func (h *Host) Usage() (crypt.Usage, error) {
	u := crypt.Usage{}
	// In this order, a table that moves from install to state is seen in one of them.
	for _, dir := range []string{"install", "state"} {
		if err := u.Add(h.cfg.FS, h.cfg.path(dir), func(name string) (int64, bool) { return 0, mvcc.IsDataFile(name) }); err != nil {
			return nil, err
		}
	}
	h.mu.Lock()
	store := h.placementStore
	if h.placement != nil {
		store = h.placement.store
	}
	h.mu.Unlock()
	if store != nil {
		if err := store.addUsage(u, h.cfg.FS, h.cfg.path("placement")); err != nil {
			return nil, err
		}
	}
	return u, h.logs.AddUsage(u)
}
