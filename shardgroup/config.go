package shardgroup

import (
	"cmp"
	"errors"
	"fmt"
	"path/filepath"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"github.com/impossibledb/idb/fsm/crypt"
	files "github.com/impossibledb/idb/fsm/vfs"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/shardgroup/transport"
	"github.com/impossibledb/idb/txn/hlc"
)

// Config configures a Host. NodeID, Dir, Peers and Clock are required. The zero value of every other field works.
type Config struct {
	// NodeID and Incarnation identify this node. The incarnation changes when the node's data is wiped, so that the
	// node cannot vote under its former identity.
	NodeID      placement.NodeID
	Incarnation string

	// Dir is the node's data directory in FS. A nil FS means the operating system's.
	Dir string
	FS  vfs.FS

	// Keys encrypt the log, the state, snapshots and the placement group's store. Nil disables encryption.
	Keys *crypt.Keyring

	// StartCount counts the starts of the node with this directory, beginning at 1. Every store records it. OpenHost
	// rejects a store that is missing, belongs to another node or dates from an earlier start (stores.go). The caller
	// persists the count after OpenHost and before the node sends any message. At 1, stores may be missing or lack a
	// count. Zero disables the checks.
	StartCount uint64
	// Placed reports that the node is a member of the placement group.
	Placed bool
	// Spare is preallocated disk space that is released in pieces when the disk is full. May be nil.
	Spare *files.Spare

	// Peers carries all traffic between nodes. The Host registers its handlers there, and isolates it after a fatal
	// error. The caller closes it after the Host.
	Peers *transport.Peers

	// Clock provides the timestamps of proposals.
	Clock *hlc.Clock
	// ClockSettled is closed when Clock knows the agreed time. Until then, timestamps continue from the last known
	// one. A new leader waits up to a second for it. Nil means that the clock is settled.
	ClockSettled <-chan struct{}

	Logger hclog.Logger // nil: none

	// OnFatal is called once, on its own goroutine, when the node must exit because its disk failed or stalled. By
	// then the node is isolated from its peers and rejects all requests. If it is nil, the error is only logged.
	OnFatal func(error)

	// OnHalt is called when one replica stops permanently while the node continues: the replica has diverged from its
	// leader or cannot decode an entry. May be nil.
	OnHalt func(*HaltError)

	// OnLeader is called when this node learns of a leader change. Calls for one group are serialized. It must not
	// block. May be nil.
	OnLeader func(group placement.GroupID, leader placement.NodeID, term uint64)

	// OnIndexBuilt is called when a group that this node leads has finished building an index. It must not
	// block. May be nil.
	OnIndexBuilt func()

	// BuildPause returns an additional pause after a step of an index build. May be nil.
	BuildPause func(step time.Duration) time.Duration

	// Timing of elections.
	Timing Timing

	// CacheBytes is the size of the state engine's block cache. Zero means the engine's default.
	CacheBytes int64
	// MemTableBytes is the size of one of the state engine's memtables. Zero means the engine's default.
	MemTableBytes int
	// MaxOpenTables is how many tables the state engine keeps open. Zero means the engine's default.
	MaxOpenTables int
	// NewestBytes is the size of the state engine's cache of recently written documents. Zero means the engine's
	// default. A negative value disables the cache.
	NewestBytes int64

	// Trace adds the queueing and replication times of entries to the spans of proposals.
	Trace bool

	// DiskReserve is the free space, in bytes, below which writes are rejected. Too small lets the disk fill up
	// before that takes effect, which ends the process; too large wastes disk. Zero means 256 MiB.
	DiskReserve uint64
	// FreeSpace returns the free bytes on the data directory's disk. If it is nil, FS is queried.
	FreeSpace func() (uint64, error)

	// LogBytes is the disk budget of the log that all groups share. Above it, groups are flushed and their logs
	// truncated. The retained log serves lagging followers; a follower that lags further needs a snapshot. Too small
	// turns short outages into snapshots; too large wastes disk. While the state is small, the budget is twice its
	// size, but at least 64 MiB. Zero means 512 MiB. DESIGN.md explains by how much the log can exceed it.
	LogBytes int64

	// SnapshotRate limits the snapshots that this node sends, in bytes per second for all groups together. Too high
	// slows clients down while replicas are built; too low leaves groups under-replicated for longer. Zero means 64
	// MiB.
	SnapshotRate int64

	// RoundTrip extends the timeouts of work that involves other nodes.
	RoundTrip placement.RoundTrip

	// Locate returns the partition of a document, for consistency checks. known is false if this node does not know
	// the collection. It is called often and must not block. If it is nil, placement is not checked.
	Locate func(c placement.CollectionID, id string) (p placement.PartitionID, known bool)

	// Retention returns how long superseded versions are kept. If it is nil, they are kept forever.
	Retention RetentionFunc
	// AuditLimits returns how many bytes of audit records a group keeps, and for how long. If it is nil, all are
	// kept.
	AuditLimits func() (bytes uint64, age time.Duration)

	// Only tests set the following fields.

	// JoinAfterFatal makes Close join all goroutines and close the engines even after a fatal error. It is for a
	// process that outlives this node and has already cut the node off from its files: closing an engine writes, and
	// no write may reach the disk after a fatal error.
	JoinAfterFatal bool
	// Stable opens the store of terms and votes at a path. Nil: OpenBoltStable.
	Stable func(path string) (StableStore, error)
	// PlacementStore opens the placement group's log, votes and snapshots in a
	// directory. Nil: OpenPlacementStore.
	PlacementStore func(dir string, log hclog.Logger) (PlacementStore, error)

	// Unthrottled disables the throttling of large reads and index builds. It is for virtual time, which does not
	// advance during computation.
	Unthrottled bool

	// SpaceInterval is how often FreeSpace is polled. Zero means 500 ms.
	SpaceInterval time.Duration
	// StallLimit is how long a synced write may take before the node exits. Too short kills nodes under a burst of
	// other I/O; too long keeps leaders that make no progress. It must be above Timing.Heartbeat. Zero means 5 s or
	// twice that timeout, whichever is longer.
	StallLimit time.Duration
	// ProbeInterval is how often the disk is probed. Zero means 1 s.
	ProbeInterval time.Duration

	// ProposalTimeout is how long a proposal may be in flight before its callers get ErrOutcomeUnknown. Zero means 10
	// s.
	ProposalTimeout time.Duration
	// QueueCommands bounds the commands queued in one group's scheduler. Zero means 32768.
	QueueCommands int

	// SnapshotBytes and SnapshotEntries are how much log a group collects
	// before it is flushed and truncated. Smaller means faster restarts and
	// more flushes. Zero means 32 MiB and 4096.
	SnapshotBytes   int64
	SnapshotEntries uint64
	// TrailingEntries is how many entries a group keeps for followers at most.
	// Zero means 8192.
	TrailingEntries uint64

	// DigestEvery is how many entries lie between two comparisons of the
	// replicas' digests. Zero means 1024.
	DigestEvery uint64

	// RequestIDTTL is how long the result of a request is kept for deduplication. A later retry is rejected as
	// expired. Zero means 15 min.
	RequestIDTTL time.Duration
	// SweepInterval is how often a leader scans for garbage. Zero means 10 s.
	SweepInterval time.Duration
}

// RetentionFunc returns the history retention of a collection. If the collection is not known, none of its history is
// garbage-collected. It is called often and must not block.
type RetentionFunc func(placement.CollectionID) (r Retention, known bool)

// Retention is how much history is kept.
type Retention struct {
	Age      time.Duration // superseded versions younger than this are kept
	Versions uint32        // and at least this many of them
	Forever  bool
}

// Timing holds the election timeouts. Heartbeats queue behind a follower's fsync (DESIGN.md), so Heartbeat must be
// far above the slowest fsync. It is also the minimum duration of a failover.
type Timing struct {
	Heartbeat time.Duration // zero: 500 ms
	// Commit is how long an idle leader waits before it sends its commit index to followers. A short value costs CPU
	// on idle groups. Only tests set it. Zero means 200 ms.
	Commit time.Duration
}

// heartbeatEvery returns the interval of heartbeats between two nodes. Two may be late before a follower campaigns.
func (t Timing) heartbeatEvery() time.Duration { return t.Heartbeat / 3 }

func (t Timing) withDefaults() Timing {
	setDefault(&t.Heartbeat, 500*time.Millisecond)
	setDefault(&t.Commit, 200*time.Millisecond)
	return t
}

func (c Config) withDefaults() Config {
	c.FS = cmp.Or(c.FS, vfs.Default)
	c.Logger = cmp.Or(c.Logger, hclog.NewNullLogger())
	if c.Stable == nil {
		c.Stable = OpenBoltStable
	}
	if c.PlacementStore == nil {
		c.PlacementStore = OpenPlacementStore
	}
	if c.FreeSpace == nil {
		fs, dir := c.FS, c.Dir
		c.FreeSpace = func() (uint64, error) {
			u, err := fs.GetDiskUsage(dir)
			return u.AvailBytes, err
		}
	}
	c.Timing = c.Timing.withDefaults()
	setDefault(&c.DiskReserve, 256<<20)
	setDefault(&c.SpaceInterval, 500*time.Millisecond)
	setDefault(&c.StallLimit, max(5*time.Second, 2*c.Timing.Heartbeat))
	setDefault(&c.ProbeInterval, time.Second)
	setDefault(&c.ProposalTimeout, 10*time.Second)
	setDefault(&c.QueueCommands, 32768)
	setDefault(&c.SnapshotBytes, 32<<20)
	setDefault(&c.SnapshotEntries, 4096)
	setDefault(&c.LogBytes, 512<<20)
	setDefault(&c.SnapshotRate, 64<<20)
	setDefault(&c.TrailingEntries, 8192)
	setDefault(&c.DigestEvery, 1024)
	setDefault(&c.RequestIDTTL, 15*time.Minute)
	setDefault(&c.SweepInterval, 10*time.Second)
	return c
}

func setDefault[T comparable](p *T, v T) {
	var zero T
	if *p == zero {
		*p = v
	}
}

func (c Config) validate() error {
	switch {
	case c.NodeID == "":
		return errors.New("shardgroup: Config.NodeID is empty")
	case c.Dir == "":
		return errors.New("shardgroup: Config.Dir is empty")
	case c.Peers == nil:
		return errors.New("shardgroup: Config.Peers is nil")
	case c.Clock == nil:
		return errors.New("shardgroup: Config.Clock is nil")
	case c.StallLimit <= c.Timing.Heartbeat:
		return fmt.Errorf("shardgroup: stall limit %v is not above the heartbeat timeout %v", c.StallLimit, c.Timing.Heartbeat)
	}
	return nil
}

func (c *Config) path(elem ...string) string {
	return filepath.Join(append([]string{c.Dir}, elem...)...)
}

// maxAppendEntries bounds one AppendEntries by count; the transport bounds it by bytes. It also bounds the batches
// that the state machine applies.
const maxAppendEntries = 64

// raftConfig is hashicorp/raft's configuration for one replica.
func (c *Config) raftConfig(id raft.ServerID, notify chan<- bool, log hclog.Logger) *raft.Config {
	rc := raft.DefaultConfig()
	rc.LocalID = id
	// firstElection triggers a campaign by shortening the heartbeat timeout, so the timeout starts slightly longer.
	rc.HeartbeatTimeout = c.Timing.Heartbeat + time.Millisecond
	rc.ElectionTimeout = rc.HeartbeatTimeout
	// This is how long a leader continues without contact with a quorum. Safety does not depend on it, because reads
	// confirm leadership.
	rc.LeaderLeaseTimeout = c.Timing.Heartbeat
	rc.CommitTimeout = c.Timing.Commit
	rc.MaxAppendEntries = maxAppendEntries
	rc.NotifyCh = notify
	rc.Logger = newRaftLogger(log)
	rc.NoSnapshotRestoreOnStart = true
	rc.NoLegacyTelemetry = true
	// The Host triggers snapshots, by the bytes and entries in the log.
	rc.SnapshotInterval = 1000 * time.Hour
	rc.SnapshotThreshold = 1 << 62
	rc.TrailingLogs = keepAll
	rc.ShutdownOnRemove = false // the node stops a replica when the placement group reports its removal
	return rc
}
