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

// Config is what a Host needs. NodeID, Dir, Peers and Clock must be set; the
// zero value of everything else works.
type Config struct {
	// NodeID and Incarnation name this node; the incarnation changes when the
	// node's data is wiped, so that it cannot vote as its former self.
	NodeID      placement.NodeID
	Incarnation string

	// Dir is the node's data directory; FS is where it is. Nil: the real one.
	Dir string
	FS  vfs.FS

	// Keys encrypt the log, the state, snapshots and the placement group's store. Nil: they are plain.
	Keys *crypt.Keyring

	// Life counts the starts of the node with this directory, from 1 on. Every
	// store remembers it, and one that is missing, another node's, or of an
	// earlier start is refused (parts.go). The caller makes the number durable
	// after OpenHost and before the node speaks. At 1 stores need not be there,
	// and those that are need not remember. Zero: nothing is compared.
	Life uint64
	// Placed says that the node is a member of the placement group.
	Placed bool
	// Spare is given back piece by piece when the disk is full. Nil: none.
	Spare *files.Spare

	// Peers carries everything between nodes. The Host registers its handlers
	// and cuts it off when the node must not speak any more; whoever made it
	// closes it, after the Host.
	Peers *transport.Peers

	// Clock gives the timestamps of proposals.
	Clock *hlc.Clock
	// Settled is closed when Clock knows the time of day. A new leader waits for
	// it, for a second at most: until then timestamps go on from the last known
	// one. Nil: it does.
	Settled <-chan struct{}

	Logger hclog.Logger // nil: none

	// OnFatal is called once, on a goroutine of its own, when the node must
	// end: its disk failed or stalled. By then the node is cut off from its
	// peers and refuses everything. Nil: the error is only logged.
	OnFatal func(error)

	// OnHalt is called when one replica stops for good while the node goes on:
	// it differs from its leader, or cannot read an entry. May be nil.
	OnHalt func(*HaltError)

	// OnLeader is called, one call at a time per group, when this node learns
	// of another leader of a group. It must not block. May be nil.
	OnLeader func(group placement.GroupID, leader placement.NodeID, term uint64)

	// OnIndexBuilt is called when a group that this node leads has finished building an index. It must not
	// block. May be nil.
	OnIndexBuilt func()

	// BuildRest returns an additional pause after a step of an index build. May be nil.
	BuildRest func(step time.Duration) time.Duration

	// Timing of elections.
	Timing Timing

	// CacheBytes is the state engine's block cache. Zero: its own default.
	CacheBytes int64
	// MemTableBytes is the size of one of the state engine's memory tables. Zero: its own default.
	MemTableBytes int
	// MaxOpenTables is how many of its tables the state engine keeps open. Zero:
	// its own default.
	MaxOpenTables int
	// NewestBytes is the state engine's memory of documents that were written
	// lately. Zero: its own default; less than zero: none.
	NewestBytes int64

	// Trace has spans of proposals say how long entries took.
	Trace bool

	// DiskReserve is the free space, in bytes, below which writes are refused.
	// Too small lets the disk fill up before the refusals take effect, which
	// ends the process; too large wastes disk. Zero means 256 MiB.
	DiskReserve uint64
	// FreeSpace tells the free bytes of the data directory's disk. Nil: ask FS.
	FreeSpace func() (uint64, error)

	// LogBytes is how much disk the log may take, all groups together: above it
	// groups are flushed and cut. What is left serves followers that are behind;
	// those further behind get a snapshot. Too small makes
	// snapshots of short absences, too large wastes disk. While the state is
	// small the log takes less: twice the state, and at least 64 MiB. Zero means
	// 512 MiB. See DESIGN.md for what comes on top.
	LogBytes int64

	// SnapshotRate is how many bytes of snapshots a second this node sends, all
	// groups together. Too much slows clients down while replicas are built, too
	// little leaves groups with a replica fewer for longer. Zero means 64 MiB.
	SnapshotRate int64

	// RoundTrip extends the timeouts of work that involves other nodes.
	RoundTrip placement.RoundTrip

	// Locate tells where a document belongs, for the comparison of replicas;
	// false if the collection is not known here. It is called often and must
	// not block. Nil: that is not checked.
	Locate func(c placement.CollectionID, id string) (p placement.PartitionID, known bool)

	// Retention tells how long superseded versions are kept. Nil keeps them for
	// ever.
	Retention RetentionFunc
	// AuditLimits are how many bytes of audit records a group keeps, and for how long. Nil: all.
	AuditLimits func() (bytes uint64, age time.Duration)

	// Only tests set what follows; nodes run with the defaults.

	// JoinAfterFatal has Close join everything after a fatal error too, the
	// engines included. It is for a process that goes on without this node, and
	// whose files are out of the node's reach by then: closing an engine writes
	// to them, and after a fatal error no write may land.
	JoinAfterFatal bool
	// Stable opens the store of terms and votes at a path. Nil: OpenBoltStable.
	Stable func(path string) (StableStore, error)
	// PlacementStore opens the placement group's log, votes and snapshots in a
	// directory. Nil: OpenPlacementStore.
	PlacementStore func(dir string, log hclog.Logger) (PlacementStore, error)

	// Unpaced has large reads and index builds rest for nobody. It is for virtual time,
	// which stands still while a processor works.
	Unpaced bool

	// SpaceInterval is how often FreeSpace is asked. Zero means 500 ms.
	SpaceInterval time.Duration
	// StallLimit is how long a synced write may take before the node ends
	// itself. Too short kills nodes under a burst of other I/O; too long keeps
	// leaders that make no progress. It is above Timing.Heartbeat. Zero means 5 s, or
	// twice that timeout if it is more.
	StallLimit time.Duration
	// ProbeInterval is how often the disk is probed. Zero means 1 s.
	ProbeInterval time.Duration

	// ProposalTimeout is how long a proposal may be in flight before its
	// callers are told that its outcome is unknown. Zero means 10 s.
	ProposalTimeout time.Duration
	// QueueCommands bounds what waits in one group's batcher. Zero means 32768.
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

	// RequestIDTTL is how long the answer to a request is remembered; a retry
	// after that is refused as expired. Zero means 15 min.
	RequestIDTTL time.Duration
	// SweepInterval is how often a leader looks for garbage. Zero means 10 s.
	SweepInterval time.Duration
}

// RetentionFunc tells what history of a collection is kept. Of a collection
// that it does not know nothing is collected. It is called often and must not
// block.
type RetentionFunc func(placement.CollectionID) (r Retention, known bool)

// Retention is how much history is kept.
type Retention struct {
	Age      time.Duration // superseded versions younger than this are kept
	Versions uint32        // and at least this many of them
	Forever  bool
}

// Timing of elections. Heartbeats wait behind a follower's fsync (DESIGN.md),
// so Heartbeat must be far above the worst one; it is also what a fail-over
// takes at least.
type Timing struct {
	Heartbeat time.Duration // zero: 500 ms
	// Commit is how long an idle leader waits to tell followers its commit
	// index. Short costs CPU on idle groups. Only tests set it. Zero: 200 ms.
	Commit time.Duration
}

// heartbeatEvery is how often a node's heartbeats go to another one. Two may be
// late before a follower asks for votes.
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

// maxAppendEntries bounds one AppendEntries by count; the transport bounds it
// by bytes. It is also how many entries go to the machine at once.
const maxAppendEntries = 64

// raftConfig is hashicorp/raft's configuration for one replica.
func (c *Config) raftConfig(id raft.ServerID, notify chan<- bool, log hclog.Logger) *raft.Config {
	rc := raft.DefaultConfig()
	rc.LocalID = id
	// Shortening the heartbeat timeout makes raft campaign (firstElection), so it
	// begins longer by as little as counts.
	rc.HeartbeatTimeout = c.Timing.Heartbeat + time.Millisecond
	rc.ElectionTimeout = rc.HeartbeatTimeout
	// How long a leader goes on without hearing from a majority. It protects
	// nothing: reads are confirmed.
	rc.LeaderLeaseTimeout = c.Timing.Heartbeat
	rc.CommitTimeout = c.Timing.Commit
	rc.MaxAppendEntries = maxAppendEntries
	rc.NotifyCh = notify
	rc.Logger = newRaftLogger(log)
	rc.NoSnapshotRestoreOnStart = true
	rc.NoLegacyTelemetry = true
	// Snapshots are taken by the Host, by bytes and entries of the log.
	rc.SnapshotInterval = 1000 * time.Hour
	rc.SnapshotThreshold = 1 << 62
	rc.TrailingLogs = keepAll
	rc.ShutdownOnRemove = false // the node ends a replica when the placement group says that it is out
	return rc
}
