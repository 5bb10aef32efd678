package shardgroup

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm/mvcc"
	"github.com/impossibledb/idb/fsm/vfs"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/shardgroup/seglog"
	"github.com/impossibledb/idb/txn/hlc"
)

// Host runs the replicas of one node over one log and one state engine.
//
// Shutdown order: the groups, the host's own goroutines, the engines. After a fatal error the node sends no more
// messages, but goroutines that are blocked on a failed disk may never return.
type Host struct {
	cfg            Config
	log            hclog.Logger
	logs           *seglog.Log
	state          *mvcc.Engine
	stable         StableStore
	placementStore *sealedStore // until StartPlacement takes it; nil: none exists yet
	confirm        *confirmer
	checker        *consistencyChecker
	clock          *stopwatch
	writers        writers

	ctx    context.Context // ends with Close
	cancel context.CancelFunc
	stop   chan struct{}
	bg     sync.WaitGroup

	full     atomic.Bool            // free space is below the reserve
	fullAt   atomic.Uint64          // the timestamp at which the disk last became full
	fullWhy  atomic.Pointer[string] // nil: the disk was never full
	refilled atomic.Int64           // stopwatch time of the last failed Spare.Refill; 0: it succeeded
	critical atomic.Bool            // free space is too low even for replicated entries
	dead     atomic.Bool            // fatal was called
	fatalErr atomic.Pointer[error]

	resolver atomic.Pointer[Resolver]

	mu        sync.Mutex
	groups    map[placement.GroupID]*Group // guarded by mu
	placement *Placement                   // guarded by mu; nil: not a member
	starting  map[placement.GroupID]bool   // guarded by mu
	closed    bool                         // guarded by mu

	snapshotLimiter rateLimiter   // limits the rate of outgoing snapshots
	incoming        sync.Mutex    // serializes the space checks of incoming snapshots
	elastic         elastic       // throttles large reads and index builds
	building        chan struct{} // semaphore; held during a step of an index build
	revising        chan struct{} // semaphore; held while a group revises its in-memory index entries

	trimming chan struct{} // semaphore; held while logs are truncated or a replica is deleted

	byID sync.Map // placement.GroupID -> *replica, for requests from other nodes
}

// OpenHost opens the node's engines. No group runs before Recover or StartGroup.
func OpenHost(cfg Config) (*Host, error) {
	cfg = cfg.withDefaults()
	if err := cfg.validate(); err != nil {
		return nil, err
	}
	h := newHost(cfg)
	if err := h.openStores(); err != nil {
		h.cancel()
		return nil, errors.Join(err, h.closeStores())
	}
	cfg.Peers.HandleInline(api.KindConfirm, h.confirm.serve)
	h.measureSpace()
	w := newWatchdog(h)
	h.spawn(w.watch)
	h.spawn(w.probeDisk)
	h.spawn(h.watchSpace)
	h.spawn(h.trim)
	h.spawn(h.checker.run)
	return h, nil
}

// newHost returns a Host whose stores are not open yet. cfg must have its defaults.
func newHost(cfg Config) *Host {
	h := &Host{
		cfg:      cfg,
		log:      cfg.Logger.Named("shardgroup"),
		clock:    newStopwatch(),
		stop:     make(chan struct{}),
		groups:   make(map[placement.GroupID]*Group),
		starting: make(map[placement.GroupID]bool),
		trimming: make(chan struct{}, 1),
		revising: make(chan struct{}, 1),
		building: make(chan struct{}, 1),
	}
	h.snapshotLimiter.rate = cfg.SnapshotRate
	h.ctx, h.cancel = context.WithCancel(context.Background())
	h.confirm = newConfirmer(h)
	h.checker = newConsistencyChecker(h)
	return h
}

func (h *Host) openStores() (err error) {
	cfg := &h.cfg
	for _, dir := range []string{cfg.Dir, cfg.path("install")} {
		if err := vfs.MakeDir(cfg.FS, dir); err != nil {
			return fmt.Errorf("shardgroup: create %s: %w", dir, err)
		}
	}
	o := seglog.Options{Owner: h.owner(), Existing: cfg.StartCount > 1, Keys: cfg.Keys}
	// The log is truncated by whole segments. Larger ones would leave followers much less than the budget allows.
	o.MaxSegment = min(seglog.DefaultMaxSegment, cfg.LogBytes/8)
	if h.logs, err = openNodeLog(cfg.FS, cfg.path("log"), o, h.log, h.fatal); err != nil {
		return err
	}
	// A store that was once initialized must be opened, never re-created.
	begun := cfg.StartCount > 1 || cfg.StartCount == 1 && h.Begun()
	if begun {
		if err := h.checkState(cfg.path("state")); err != nil {
			return err
		}
	}
	err = openOnce(cfg.FS, cfg.path("state"), begun, func() (err error) {
		h.state, err = mvcc.OpenEngine(cfg.path("state"), mvcc.EngineOptions{
			FS:            cfg.Keys.FS(cfg.FS),
			CacheBytes:    cfg.CacheBytes,
			MemTableBytes: cfg.MemTableBytes,
			MaxOpenTables: cfg.MaxOpenTables,
			NewestBytes:   cfg.NewestBytes,
			Logger:        cfg.Logger.Named("state"),
			OnFatal:       h.stateFailed,
		})
		return err
	})
	if err != nil {
		return h.stateError(begun, err)
	}
	votes := cfg.path("raft.db")
	if begun {
		if err := h.requireFile(votes); err != nil {
			return err
		}
	}
	if h.stable, err = cfg.Stable(votes); err != nil {
		return err
	}
	// bbolt syncs its file, but not the parent directory.
	if err := vfs.SyncDir(cfg.FS, cfg.Dir); err != nil {
		return err
	}
	if err := h.checkStamps(); err != nil {
		return err
	}
	if err := h.checkVotes(votes, h.stable); err != nil {
		return err
	}
	if err := h.findPlacement(); err != nil {
		return err
	}
	if cfg.StartCount != 0 {
		if err := h.checkGroups(); err != nil {
			return err
		}
	}
	return h.writeStamps()
}

// findPlacement opens the placement group's store if it exists.
func (h *Host) findPlacement() error {
	if h.cfg.StartCount == 0 {
		return nil
	}
	path := h.cfg.path("placement", "raft.db")
	placed := h.logs.Get(groupKey(keyPlaced, 0)) != nil || h.cfg.Placed && len(h.logs.Groups(keyGroup)) > 0
	if err := h.requireFile(path); err != nil {
		if errors.Is(err, ErrBadStore) && !placed {
			return nil
		}
		return err
	}
	store, err := h.openPlacementStore()
	if err != nil {
		return err
	}
	h.placementStore = store
	if _, err := store.Get(stampKey); err != nil && !placed {
		return nil // the node crashed before it wrote the stamp, so it never voted or acknowledged an entry
	}
	if err := h.checkVotes(path, store); err != nil {
		return err
	}
	stable := newGroupStable(store, h.cfg.Spare, 0, h.clock, h.fatal, func() {})
	return h.checkPlacement(h.cfg.path("placement"), store, stable)
}

func (h *Host) closeStores() error {
	var errs []error
	if h.stable != nil {
		errs = append(errs, h.stable.Close())
	}
	if h.placementStore != nil {
		errs = append(errs, h.placementStore.Close())
	}
	dead := h.dead.Load()
	if dead && !h.cfg.JoinAfterFatal {
		return errors.Join(errs...)
	}
	if h.state != nil {
		if dead {
			h.state.Abandon()
		}
		err := h.state.Close()
		if !dead && err != nil && h.dead.Load() {
			// The disk failed during Close.
			if !h.cfg.JoinAfterFatal {
				return errors.Join(append(errs, err)...)
			}
			dead = true
			h.state.Abandon()
			err = errors.Join(err, h.state.Close())
		}
		errs = append(errs, err)
	}
	if h.logs != nil {
		if dead {
			h.logs.Abandon()
		}
		errs = append(errs, h.logs.Close())
	}
	return errors.Join(errs...)
}

// Recover restarts the shard groups that have a replica on disk. For the placement group, see StartPlacement.
func (h *Host) Recover() error {
	ids := h.logs.Groups(keyGroup)
	errs := make([]error, len(ids))
	var all sync.WaitGroup
	for i, id := range ids {
		all.Go(func() {
			errs[i] = h.recoverGroup(placement.GroupID(id))
		})
	}
	all.Wait()
	return errors.Join(errs...)
}

func (h *Host) recoverGroup(id placement.GroupID) error {
	spec, err := decodeGroup(id, h.logs.Get(groupKey(keyGroup, id)))
	if err != nil {
		return err
	}
	switch spec.phase {
	case phaseRemoving:
		return h.clear(spec, nil)
	case phaseClearing:
		if err := h.clear(spec, nil); err != nil {
			return err
		}
		spec.phase = phaseBuilding
	}
	_, err = h.StartGroup(spec)
	return err
}

// StartGroup starts this node's replica of a group. The spec is persisted first, so Recover restarts the group. If
// the group already runs with the same members, StartGroup returns it.
func (h *Host) StartGroup(spec GroupSpec) (*Group, error) {
	if err := spec.validate(); err != nil {
		return nil, err
	}
	if spec.ID == 0 {
		return nil, errors.New("shardgroup: group 0 is the placement group (StartPlacement)")
	}
	if _, err := spec.self(h.cfg.NodeID, h.cfg.Incarnation); err != nil {
		return nil, err
	}
	h.mu.Lock()
	switch g := h.groups[spec.ID]; {
	case h.closed:
		h.mu.Unlock()
		return nil, ErrStopped
	case g != nil:
		h.mu.Unlock()
		if !g.spec.sameMembers(spec) || g.spec.Generation != spec.Generation {
			return nil, fmt.Errorf("%w: %s", ErrExists, spec.ID)
		}
		return g, nil
	case h.starting[spec.ID]:
		h.mu.Unlock()
		return nil, fmt.Errorf("shardgroup: %s is being started (retry)", spec.ID)
	}
	h.starting[spec.ID] = true
	h.mu.Unlock()
	defer h.unreserveGroup(spec.ID)
	return h.startReserved(spec)
}

// startReserved starts a replica of a group that the caller has marked as starting.
func (h *Host) startReserved(spec GroupSpec) (*Group, error) {
	g, err := h.start(spec)
	h.mu.Lock()
	closed := h.closed
	if err == nil && !closed {
		h.groups[spec.ID] = g
		h.byID.Store(spec.ID, &g.replica)
	}
	h.mu.Unlock()
	if err == nil && closed {
		g.close()
		err = ErrStopped
	}
	if err != nil {
		return nil, err
	}
	return g, nil
}

// start persists the spec and opens the group.
func (h *Host) start(spec GroupSpec) (*Group, error) {
	if err := h.saveSpec(spec); err != nil {
		return nil, err
	}
	return openGroup(h, spec)
}

// saveSpec writes the group record if it has changed.
func (h *Host) saveSpec(spec GroupSpec) error {
	key, record := groupKey(keyGroup, spec.ID), encodeGroup(spec)
	if bytes.Equal(h.logs.Get(key), record) {
		return nil
	}
	if err := h.logs.Update(seglog.Change{Key: key, Value: record}); err != nil {
		err = fmt.Errorf("shardgroup: remember %s: %w", spec.ID, err)
		h.fatal(err)
		return err
	}
	return nil
}

// Group returns this node's running replica of a group, if there is one.
func (h *Host) Group(id placement.GroupID) (*Group, bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	g, ok := h.groups[id]
	return g, ok
}

// Groups returns the running replicas, ordered by ID.
func (h *Host) Groups() []*Group {
	h.mu.Lock()
	defer h.mu.Unlock()
	list := make([]*Group, 0, len(h.groups))
	for _, g := range h.groups {
		list = append(list, g)
	}
	slices.SortFunc(list, func(a, b *Group) int { return int(int64(a.id) - int64(b.id)) })
	return list
}

// Placement returns this node's replica of the placement group, or nil.
func (h *Host) Placement() *Placement {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.placement
}

// StateEngine returns the node's state engine, for its metrics.
func (h *Host) StateEngine() *mvcc.Engine { return h.state }

// DiskFull reports whether free space is below the reserve, so that writes are rejected.
func (h *Host) DiskFull() bool { return h.full.Load() }

// DiskFullSince returns the timestamp at which the disk became full, or hlc.Max if it is not full.
func (h *Host) DiskFullSince() hlc.Timestamp {
	if !h.full.Load() {
		return hlc.Max
	}
	return hlc.Timestamp(h.fullAt.Load())
}

// FullReason returns why writes are rejected for lack of space, or "" if they are not.
func (h *Host) FullReason() string {
	if why := h.fullWhy.Load(); h.full.Load() && why != nil {
		return *why
	}
	return ""
}

// Err returns the fatal error, if there was one.
func (h *Host) Err() error {
	if p := h.fatalErr.Load(); p != nil {
		return *p
	}
	return nil
}

// replica returns the replica of a shard group or the placement group, or nil.
func (h *Host) replica(id placement.GroupID) *replica {
	v, ok := h.byID.Load(id)
	if !ok {
		return nil
	}
	return v.(*replica)
}

// spawn runs f in a goroutine that Close joins.
func (h *Host) spawn(f func()) {
	h.bg.Go(f)
}

// fatal isolates the node, so that nothing it does from now on is observable, and reports err. The caller must not
// continue the failed operation.
func (h *Host) fatal(err error) {
	if !h.dead.CompareAndSwap(false, true) {
		return
	}
	h.fatalErr.Store(&err)
	if h.cfg.Peers != nil { // nil under OpenStopped
		h.cfg.Peers.Isolate()
	}
	h.log.Error("fatal", "error", err)
	if h.cfg.OnFatal != nil {
		go h.cfg.OnFatal(err) // usually ends the process; not joined
	}
}

// HandOver transfers the leadership of every group that this node leads, for a graceful shutdown. It is best effort,
// and stops when ctx ends.
func (h *Host) HandOver(ctx context.Context) {
	var wg sync.WaitGroup
	hand := func(r *replica, transfer func(context.Context, placement.NodeID) error, to placement.NodeID) {
		wg.Go(func() {
			if err := transfer(ctx, to); err != nil {
				r.log.Info("leadership was not handed over", "error", err)
			}
		})
	}
	for _, g := range h.Groups() {
		if to := g.bestFollower(); g.IsLeader() && to != "" {
			hand(&g.replica, g.TransferLeadership, to)
		}
	}
	if p := h.Placement(); p != nil && p.IsLeader() && len(p.servers()) > 1 {
		hand(&p.replica, p.TransferLeadership, "")
	}
	wg.Wait()
}

// Close stops every group, joins every goroutine and closes the engines. After a fatal error it waits at most a few
// seconds, because goroutines may be blocked on the disk.
func (h *Host) Close() error {
	h.mu.Lock()
	if h.closed {
		h.mu.Unlock()
		return nil
	}
	h.closed = true
	groups, place := h.groups, h.placement
	h.groups, h.placement = map[placement.GroupID]*Group{}, nil
	h.mu.Unlock()
	done := make(chan error, 1)
	go func() {
		var wg sync.WaitGroup
		for _, g := range groups {
			wg.Go(g.close)
		}
		var err error
		if place != nil {
			err = place.close()
		}
		wg.Wait()
		close(h.stop)
		h.cancel()
		h.confirm.close()
		h.bg.Wait()
		done <- errors.Join(err, h.closeStores())
	}()
	if !h.dead.Load() || h.cfg.JoinAfterFatal {
		return <-done
	}
	limit := time.NewTimer(3 * time.Second)
	defer limit.Stop()
	select {
	case err := <-done:
		return err
	case <-limit.C:
		return fmt.Errorf("shardgroup: not everything stopped after: %w", h.Err())
	}
}
