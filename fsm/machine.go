package fsm

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"sync"
	"sync/atomic"

	"github.com/hashicorp/go-hclog"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/fsm/mvcc"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/txn/hlc"
)

// digestsKept is the number of recent entries for which a replica keeps its digest. It must cover the entries between
// the leader reading its digest and the Digest command being applied, plus what a follower applies in one call.
const digestsKept = 2048

// Options configure a Machine.
type Options struct {
	Group  placement.GroupID
	Engine *mvcc.Engine
	Logger hclog.Logger // nil disables logging

	// OnMark is called by Apply for each Mark, after the entry's effects are readable and before the next entry is
	// applied. It must not block. pin captures the current state as a ConsistencyCheck, which must be closed. pin is
	// valid only until OnMark returns. If OnMark is nil, marks are ignored.
	OnMark func(index uint64, k Mark, pin func() (*ConsistencyCheck, error))
	// CheckpointInterval is the maximum number of log indexes between two checkpoints, from 1 to 1024. Zero means
	// 1024. It determines which rows are stored, so all replicas must use the same value. Only tests lower it.
	CheckpointInterval int
	// Locate returns the partition in which a document belongs, for consistency checks. known is false if this node
	// does not know the collection yet. If Locate is nil, the placement of documents is not checked.
	Locate func(c placement.CollectionID, id string) (p placement.PartitionID, known bool)
}

// Machine is one replica's state machine for one shard group.
//
// All replicas must derive identical state from the log, while readers on other goroutines use that state without
// waiting for Apply. The state consists of rows in the storage engine and of in-memory structures that mirror them.
// The two cannot change atomically, so Apply changes them in a fixed order:
//  1. It runs the commands against a private overlay (applier), and collects the changed rows in one batch.
//  2. It commits the batch, which includes each entry's metadata. The rows are now readable.
//  3. It adds the keys to the list of written rows, and then updates or invalidates the caches.
//  4. It publishes the scalar state, the counts and the view.
//  5. It publishes the changes of the lock table, and then the stored results.
//  6. It publishes the applied index.
//
// Readers check the applied index and the locks before they read rows. So a reader that has seen an applied index
// sees all effects up to it. A reader that finds no lock on a document finds the versions that the last lock holder
// has written.
//
// Invariants:
//   - The replicated state depends only on the log. Caches may differ between replicas, but never change a result.
//   - The applied index never decreases.
//   - clock <= ceiling.
//   - Between batches, the in-memory state equals what load would read from the engine.
//   - After an error, Apply fails permanently. Skipping an entry would make this replica diverge.
//
// The caller must serialize Apply and Install. Flush may overlap with both. Reads are safe from any goroutine. A
// Machine starts no goroutines.
type Machine struct {
	group  placement.GroupID
	engine *mvcc.Engine
	log    hclog.Logger
	onMark func(uint64, Mark, func() (*ConsistencyCheck, error))
	locate func(placement.CollectionID, string) (placement.PartitionID, bool)

	checkpointInterval uint64 // see Options.CheckpointInterval

	applied atomic.Uint64
	clock   atomic.Uint64
	ceiling atomic.Uint64
	latest  atomic.Uint64
	view    atomic.Pointer[view]
	// checkpointedUpTo is at or above the timestamp of every change that this group has checkpointed. It is raised
	// before the rows become readable.
	checkpointedUpTo atomic.Uint64

	// swap is held for writing while Install replaces the rows. The engine does that in one durable step, but a
	// reader that is opened during the step finds neither the old rows nor the new ones. Apply also holds it while it
	// changes the rows and the view together.
	swap sync.RWMutex

	mu     sync.RWMutex
	meta   meta                // guarded by mu
	audit  auditState          // guarded by mu
	counts map[countKey]counts // guarded by mu
	sums   countSums           // guarded by mu; of counts
	halted error               // why Apply failed; guarded by mu

	// locks is the readers' copy of the lock table. It is updated after the rows.
	locks publishedLocks

	// published is the part of the entry metadata that readers may use.
	published publishedMetadata

	// newest caches the newest versions of recently used documents. It is updated after the rows and before locks.
	newest *mvcc.Newest

	columnGeneration atomic.Uint64 // identifies the cached columns of this state (columns.go)
	residents        residents

	// written lists the recently written rows. It is updated after the rows are readable and before locks.
	written writtenRows
	gaps    gapSet
	ids     idCache
	images  scanCache
	skips   skipCache

	// changed wakes the readers that wait for changes. It is updated after the rows are readable.
	changed changeNotifier

	// garbageAt is the lowest horizon at which a collection can have garbage in a partition. A sweep skips the
	// collection until then. It is local to this replica, and a missing key means 0.
	garbageAt map[countKey]hlc.Timestamp // guarded by mu
	// entryGarbageAt is the same for the entries of each index.
	entryGarbageAt map[placement.IndexID]hlc.Timestamp // guarded by mu
	// entriesLate has, for each index, the earliest timestamp of a version that was written below the clock since the
	// last sweep of that index began. The sweep may have missed such a version.
	entriesLate map[placement.IndexID]hlc.Timestamp // guarded by mu

	// stats are this replica's planner statistics.
	stats   statistics
	highest highestKeys // guarded by applyMu

	// totals are this replica's term statistics for scoring searches.
	totals totals

	// exports maps each partition that is being moved away to its *PartitionExport. Apply reports every batch to
	// them.
	exports sync.Map

	// applyMu is held by Apply and Install. It guards the fields below, which only they use.
	applyMu           sync.Mutex
	digests           digestRing
	requests          recentRequests
	heads             recentHeads
	metadata          entryMetadata
	txns              lockTable           // Apply's lock table; locks is a copy of it
	collectedVersions map[countKey]uint64 // see applier.collectedVersion
	decoder           entryDecoder
	scratch           scratch

	measuring sync.Mutex // held by IndexWork, which needs as much memory as Apply does for a document
	checks    buildChecks
}

// Open loads a group's state from the engine. The state of a new group is empty.
func Open(o Options) (*Machine, error) {
	switch {
	case o.Engine == nil:
		return nil, errors.New("fsm: Options.Engine is missing")
	case o.Group == 0 || o.Group > mvcc.MaxGroup:
		return nil, fmt.Errorf("fsm: %d cannot be a shard group's ID (1 to %d)", o.Group, mvcc.MaxGroup)
	}
	o.CheckpointInterval = cmp.Or(o.CheckpointInterval, maxCheckpointInterval)
	if o.CheckpointInterval < 1 || o.CheckpointInterval > maxCheckpointInterval {
		return nil, fmt.Errorf("fsm: Options.TailEntries is %d (1 to %d)", o.CheckpointInterval, maxCheckpointInterval)
	}
	o.Logger = cmp.Or(o.Logger, hclog.NewNullLogger())
	m := &Machine{group: o.Group, engine: o.Engine, log: o.Logger.Named("fsm").With("group", o.Group.String()), onMark: o.OnMark, locate: o.Locate, checkpointInterval: uint64(o.CheckpointInterval), newest: o.Engine.Newest()}
	m.images.memory = o.Engine.ImageMemory()
	m.residents.due = make(chan struct{}, 1)
	m.ids.memory = o.Engine.IDMemory()
	m.ids.of = map[placement.CollectionID]*cachedIDs{}
	if err := m.load(); err != nil {
		return nil, fmt.Errorf("opening the state of %s: %w", o.Group, err)
	}
	return m, nil
}

// load rebuilds the in-memory state from the rows, and publishes it.
func (m *Machine) load() error {
	for d := range m.eachExport {
		d.Close()
		d.broken.Store(true) // the export has missed these changes
	}
	mem, err := loadMemory(m.engine, m.group)
	if err != nil {
		return err
	}
	m.digests.reset()
	m.digests.put(mem.meta.applied, mem.meta.digest)
	m.requests.reset(mem.meta.newestRequest)
	m.heads.reset()
	m.highest = highestKeys{}
	m.setMetadata(&mem.metadata, &mem.meta)
	m.written.reset(mem.meta.applied, mem.view.latestVersion(mem.meta.clock)) // before newest: see mvcc.Newest.Fill
	m.gaps.reset()
	m.skips.reset()
	m.ids.reset(mem.meta.clock)
	m.images.reset()
	m.resetResident(mem.meta.clock)
	if !mutant.On(mutant.NewestOutlives) {
		m.newest.Reset()
	}
	m.columnGeneration.Store(m.engine.Columns().NewGeneration())
	m.changed.reset(mem.meta.clock)
	if old := m.view.Load(); old != nil { // a snapshot was installed
		mem.view.arrivedAt, mem.view.lastArrival = maps.Clone(old.arrivedAt), old.lastArrival
		for p, since := range mem.view.since {
			if old.since[p] != since {
				mem.view.noteArrival(p, mem.meta.applied)
			}
		}
	}
	m.txns, m.collectedVersions = mem.txns, mem.collectedVersions
	m.locks.replace(mem.txns.clone())
	m.mu.Lock()
	m.meta, m.audit, m.counts = mem.meta, mem.audit, mem.counts
	m.sums = sumCounts(mem.counts)
	m.garbageAt = map[countKey]hlc.Timestamp{}
	m.entryGarbageAt = map[placement.IndexID]hlc.Timestamp{}
	m.entriesLate = map[placement.IndexID]hlc.Timestamp{}
	m.view.Store(mem.view)
	m.mu.Unlock()
	m.checkpointedUpTo.Store(uint64(mem.meta.clock))
	m.publish(&mem.meta)
	return nil
}

// publish makes the scalar state visible to readers. It is the last step of every change.
func (m *Machine) publish(meta *meta) {
	m.clock.Store(uint64(meta.clock))
	m.ceiling.Store(uint64(meta.ceiling))
	m.latest.Store(uint64(max(meta.clock, meta.requests)))
	m.applied.Store(meta.applied)
}

// Group returns the ID of the shard group.
func (m *Machine) Group() placement.GroupID { return m.group }

// Engine returns the storage engine that holds the group's rows.
func (m *Machine) Engine() *mvcc.Engine { return m.engine }

// Applied returns the index of the last applied entry. Its effects are readable.
func (m *Machine) Applied() uint64 { return m.applied.Load() }

// Clock returns the group clock, which is at or above the timestamp of every effect.
func (m *Machine) Clock() hlc.Timestamp { return hlc.Timestamp(m.clock.Load()) }

// Latest returns the larger of Clock and the request horizon. Nodes advance their clocks to it, because request IDs
// from a clock below the horizon are rejected as expired.
func (m *Machine) Latest() hlc.Timestamp { return hlc.Timestamp(m.latest.Load()) }

// Ceiling returns the upper bound of all timestamps that were assigned or closed.
func (m *Machine) Ceiling() hlc.Timestamp { return hlc.Timestamp(m.ceiling.Load()) }

// Err returns the error that halted the state machine, or nil.
func (m *Machine) Err() error {
	m.mu.RLock()
	defer m.mu.RUnlock()
	return m.halted
}

// Flush makes the applied state durable, and returns an applied index that is on disk. All groups share the engine,
// so concurrent flushes are combined.
func (m *Machine) Flush() (appliedOnDisk uint64, err error) {
	applied := m.Applied()
	if err := m.engine.Flush(); err != nil {
		return 0, fmt.Errorf("flushing the state of %s: %w", m.group, err)
	}
	return applied, nil
}

// reader opens a reader of the current rows.
func (m *Machine) reader() (*mvcc.Reader, error) {
	m.swap.RLock()
	defer m.swap.RUnlock()
	return m.engine.NewReader(m.group, false)
}

// Owned returns the epoch of the last Own or MoveActivate, and the owned partitions in order. The caller must not
// modify the slice.
func (m *Machine) Owned() (placement.Epoch, []placement.PartitionID) {
	m.mu.RLock()
	defer m.mu.RUnlock()
	return m.meta.epoch, m.view.Load().partitions
}

// Level returns the group's cluster level.
func (m *Machine) Level() placement.Level { return m.view.Load().level }

func (m *Machine) check(p placement.PartitionID, epoch placement.Epoch) *Error {
	v := m.view.Load()
	if v.check(p, epoch) {
		return nil
	}
	m.mu.RLock()
	defer m.mu.RUnlock()
	return &Error{Code: api.CodeStaleEpoch, Epoch: m.meta.epoch, Detail: v.notOwnedDetail(m.group, p, epoch)}
}

// Horizons returns the request horizon, and the history horizons ordered by collection.
func (m *Machine) Horizons() (requests hlc.Timestamp, history []HistoryHorizon) {
	m.mu.RLock()
	requests = m.meta.requests
	m.mu.RUnlock()
	for c, at := range m.view.Load().horizons.All() {
		history = append(history, HistoryHorizon{Collection: c, At: at})
	}
	return requests, history
}

// NewestRequestTime returns the largest time of any request ID that the group has recorded.
func (m *Machine) NewestRequestTime() uint64 {
	m.mu.RLock()
	defer m.mu.RUnlock()
	return m.meta.newestRequest
}

// DigestCommand returns a command with this replica's digest at its applied index. The other replicas compare their
// own digests with it.
func (m *Machine) DigestCommand() Command {
	m.mu.RLock()
	defer m.mu.RUnlock()
	return Command{Digest: &Digest{At: m.meta.applied, Value: m.meta.digest}}
}

// Stats are a replica's statistics at one applied index.
type Stats struct {
	Applied     uint64
	Clock       hlc.Timestamp
	Ceiling     hlc.Timestamp
	Digest      uint64
	Epoch       placement.Epoch
	Partitions  int
	Documents   uint64
	Bytes       uint64            // of live documents: IDs and bodies
	Rows        uint64            // versions of all documents and unique entries, tombstones included
	Collections []CollectionStats // ordered by ID; includes those of unique index entries
}

// CollectionStats are the counts of one collection.
type CollectionStats struct {
	Collection placement.CollectionID
	Documents  uint64
	Bytes      uint64
	Rows       uint64
}

// Totals is Stats without Collections. Its cost does not grow with their number.
func (m *Machine) Totals() Stats {
	m.mu.RLock()
	defer m.mu.RUnlock()
	return m.totalsLocked()
}

func (m *Machine) totalsLocked() Stats {
	s := Stats{
		Applied: m.meta.applied, Clock: m.meta.clock, Ceiling: m.meta.ceiling,
		Digest: m.meta.digest, Epoch: m.meta.epoch, Partitions: len(m.view.Load().partitions), Rows: m.sums.rows,
	}
	for p := range m.sums.sizes {
		size := m.partitionSizeLocked(p)
		s.Documents += size.Documents
		s.Bytes += size.Bytes
	}
	return s
}

// Stats returns the replica's statistics from memory.
func (m *Machine) Stats() Stats {
	m.mu.RLock()
	defer m.mu.RUnlock()
	s := m.totalsLocked()
	by := map[placement.CollectionID]*CollectionStats{}
	for k, c := range m.counts {
		b := by[k.collection]
		if b == nil {
			b = &CollectionStats{Collection: k.collection}
			by[k.collection] = b
		}
		b.Documents += c.docs
		b.Bytes += c.bytes
		b.Rows += c.rows
	}
	for _, b := range by {
		s.Collections = append(s.Collections, *b)
	}
	sortCollections(s.Collections)
	return s
}

// Leave gives up all partitions in memory, before the group's rows are removed from this node. A read that is still
// in progress then fails, instead of reporting the removed documents as missing.
func (m *Machine) Leave() {
	m.ids.reset(hlc.Max)
	m.images.reset()
	m.mu.Lock()
	defer m.mu.Unlock()
	v := m.view.Load().clone()
	clear(v.since)
	v.partitions = nil
	m.view.Store(v)
}

// halt records the first error of Apply or Install, after which both fail permanently.
func (m *Machine) halt(err error) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.halted == nil {
		m.halted = err
		m.log.Error("halted", "applied", m.meta.applied, "error", err)
	}
	return err
}

// digestRing holds the digests of the latest entries.
type digestRing struct {
	at    [digestsKept]uint64
	value [digestsKept]uint64
}

func (r *digestRing) reset() { *r = digestRing{} }

func (r *digestRing) put(index, digest uint64) {
	r.at[index%digestsKept], r.value[index%digestsKept] = index, digest
}

func (r *digestRing) get(index uint64) (digest uint64, found bool) {
	i := index % digestsKept
	return r.value[i], r.at[i] == index && index != 0
}
