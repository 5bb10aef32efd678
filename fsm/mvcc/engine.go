package mvcc

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/bloom"
	"github.com/cockroachdb/pebble/v2/sstable"
	"github.com/hashicorp/go-hclog"

	"github.com/impossibledb/idb/fsm/vfs"
	"github.com/impossibledb/idb/placement"
)

// ErrClosed is returned by an engine that was closed.
var ErrClosed = errors.New("mvcc: the state engine is closed")

// engineFormat is the newest format that tables are written in. Raising it is
// an upgrade that an older program cannot open again.
const engineFormat = pebble.FormatValueSeparation

// maxReferenceDepth is the number of value files that the tables over one key may refer to before a compaction
// rewrites their values. Every flush adds one, and under random updates the compaction that reaches the limit
// rewrites everything. At 10, rewritten values are three quarters of what a node writes. At 256, they cost as much as
// the updates themselves on a node with 4 GiB. Scans of documents are as fast with 30 value files as with 10.
const maxReferenceDepth = 256

// reclaimBytes is the amount of range-deleted data that triggers a flush, to reclaim the space soon. Less waits for
// the next regular flush, because each flush creates a table and a value file, however small.
const reclaimBytes = 4 << 20

// EngineOptions configure the state engine. The zero value works.
type EngineOptions struct {
	// FS holds the files. Nil means the operating system's.
	FS vfs.FS

	// MemTableBytes is the size of one memory table; up to three exist at a
	// time. Small ones cost more compaction, large ones memory and a longer
	// replay of the log after a crash. Zero means 16 MiB.
	MemTableBytes int

	// CacheBytes is the cache of blocks read from tables. Zero means 32 MiB.
	CacheBytes int64

	// MaxOpenTables is the number of tables that are kept open. With too few, lookups must reopen files; each one
	// takes a file descriptor. Zero means 512, and the minimum is 64.
	MaxOpenTables int

	// NewestBytes is the size of the cache of newest versions, for all groups together. A hit saves a lookup in the
	// tables. Only groups that are read on this node use the cache. In addition, columns take up to a quarter of this
	// size, images up to half, and the codes of vector indexes up to twice as much. Zero means 16 MiB, and a negative
	// value disables the caches.
	NewestBytes int64

	// InlineValues stores all bodies with their keys. Without it, bodies of 256 bytes and more go to separate value
	// files, so that compactions move only keys; reading such a body costs a second block. The setting may change
	// whenever the engine is opened.
	InlineValues bool

	// Logger receives the engine's events. Nil disables logging.
	Logger hclog.Logger

	// OnFatal is called when the engine cannot continue, after a failed write or sync of its files, or a damaged
	// table. The process must exit, because unflushed data may never reach the disk. It is called once, from any
	// goroutine. Nil panics.
	OnFatal func(error)
}

func (o EngineOptions) withDefaults() EngineOptions {
	o.FS = cmp.Or(o.FS, vfs.OS())
	o.MemTableBytes = cmp.Or(o.MemTableBytes, 16<<20)
	o.CacheBytes = cmp.Or(o.CacheBytes, 32<<20)
	o.MaxOpenTables = cmp.Or(o.MaxOpenTables, 512)
	o.NewestBytes = cmp.Or(o.NewestBytes, 16<<20)
	o.Logger = cmp.Or(o.Logger, hclog.NewNullLogger())
	if o.OnFatal == nil {
		o.OnFatal = func(err error) { panic(err) }
	}
	return o
}

// Engine is the node's state engine, which all its groups share. It has no write-ahead log: a crash rolls it back to
// the state after some earlier batch, and the Raft logs replay the rest.
//
// Methods are safe for concurrent use. The batches of one group must come from one goroutine at a time.
type Engine struct {
	dir  string
	opts EngineOptions
	db   any // see dbOf
	po   any // see optionsOf; for writing tables to ingest

	fatal sync.Once
	// broken is closed by the first fatal error.
	broken chan struct{}
	// opened is set once OpenEngine has succeeded. OpenEngine returns earlier errors itself.
	opened atomic.Bool
	// abandoned is closed by Abandon. It releases the goroutines that wait for the process to exit after a fatal
	// error.
	abandoned chan struct{}

	// open is held for reading while the engine is in use. Close takes it for writing, so that it waits for readers
	// before it closes the files.
	open        sync.RWMutex
	closed      bool // guarded by open
	filesClosed bool // guarded by open

	// flushMu is held during a flush. flushes counts the started flushes, so that concurrent callers can share one.
	flushMu  sync.Mutex
	flushes  atomic.Uint64
	flushErr error // of the last flush; guarded by flushMu

	newest   *newestMemory
	columns  *ColumnMemory
	resident *ResidentMemory
	ids      *ResidentMemory
	images   *ResidentMemory

	// freed estimates the bytes that range deletions have removed since the last flushSoon.
	freed atomic.Uint64

	rows atomic.Uint64 // set and deleted by batches; a range deletion counts as one

	// rewriting makes compactions copy the values that they would otherwise refer to.
	rewriting atomic.Bool

	pacer pacer
}

// ErrDamagedTable means that a file of the engine is corrupt.
var ErrDamagedTable = errors.New("damaged table")

// OpenEngine opens or creates the engine in dir.
func OpenEngine(dir string, opts EngineOptions) (*Engine, error) {
	e := &Engine{dir: dir, opts: opts.withDefaults(), broken: make(chan struct{}), abandoned: make(chan struct{})}
	if err := vfs.MakeDir(e.opts.FS, dir); err != nil {
		return nil, fmt.Errorf("state engine: %w", err)
	}
	e.newest = newNewestMemory(e.opts.NewestBytes)
	e.columns = &ColumnMemory{maxBytes: e.opts.NewestBytes / 4, all: map[ColumnKey]*keptColumn{}}
	e.ids = &ResidentMemory{maxBytes: e.opts.NewestBytes / 4, all: map[*Reservation]func(){}}
	e.images = &ResidentMemory{maxBytes: e.opts.NewestBytes / 2, all: map[*Reservation]func(){}}
	e.resident = &ResidentMemory{maxBytes: 2 * e.opts.NewestBytes, all: map[*Reservation]func(){}}
	e.po = pebbleOptions(e)
	values, err := e.valueFiles()
	if err == nil {
		err = e.removeLogs()
	}
	if err == nil {
		e.db, err = pebble.Open(dir, optionsOf(e))
	}
	if err != nil {
		return nil, fmt.Errorf("state engine in %s: %w", dir, err)
	}
	if err := e.checkValues(values); err != nil {
		return nil, errors.Join(fmt.Errorf("state engine in %s: %w", dir, err), dbOf(e).Close())
	}
	e.opened.Store(true)
	return e, nil
}

// valueFiles returns the value files with their sizes.
func (e *Engine) valueFiles() (map[string]uint64, error) {
	names, err := e.opts.FS.List(e.dir)
	if err != nil {
		return nil, err
	}
	files := map[string]uint64{}
	for _, name := range names {
		if !strings.HasSuffix(name, ".blob") {
			continue
		}
		info, err := e.opts.FS.Stat(e.opts.FS.PathJoin(e.dir, name))
		if err != nil {
			return nil, err
		}
		files[name] = uint64(info.Size())
	}
	return files, nil
}

// checkValues detects missing value files. Pebble 2.1.7 checks only its tables when it opens, and panics at the first
// read of a missing value.
func (e *Engine) checkValues(files map[string]uint64) error {
	m := dbOf(e).Metrics().BlobFiles
	n, bytes := sum(files)
	if n < m.LiveCount || bytes < m.LiveSize { // a compaction may have created files already
		now, err := e.valueFiles()
		if err != nil {
			return err
		}
		maps.Copy(files, now)
		n, bytes = sum(files)
	}
	if n < m.LiveCount || bytes < m.LiveSize {
		return fmt.Errorf("%d .blob files of %d bytes are there, and it needs %d of %d: some are missing or cut short", n, bytes, m.LiveCount, m.LiveSize)
	}
	return nil
}

func sum(files map[string]uint64) (n, bytes uint64) {
	for _, size := range files {
		n, bytes = n+1, bytes+size
	}
	return n, bytes
}

// removeLogs removes the write-ahead logs, which are always empty. For each one that it finds, Pebble flushes an
// empty memory table in the background and waits for that, which never ends on a full disk.
func (e *Engine) removeLogs() error {
	names, err := e.opts.FS.List(e.dir)
	if err != nil {
		return err
	}
	for _, n := range names {
		if strings.HasSuffix(n, ".log") {
			if err := e.opts.FS.Remove(e.opts.FS.PathJoin(e.dir, n)); err != nil {
				return err
			}
		}
	}
	return nil
}

func pebbleOptions(e *Engine) *pebble.Options {
	po := &pebble.Options{
		FS:                 pacedFS{vfs.Ordered(e.opts.FS), e},
		Comparer:           comparer,
		FormatMajorVersion: engineFormat,
		DisableWAL:         true,
		// Pebble charges its memory tables to the cache.
		CacheSize:                   e.opts.CacheBytes + 2*int64(e.opts.MemTableBytes),
		MemTableSize:                uint64(e.opts.MemTableBytes),
		MemTableStopWritesThreshold: 3,
		L0CompactionThreshold:       16,
		L0StopWritesThreshold:       48,
		LBaseMaxBytes:               128 << 20,
		MaxManifestFileSize:         manifestBytes,
		MaxOpenFiles:                e.opts.MaxOpenTables,
		CompactionConcurrencyRange:  func() (int, int) { return 1, 2 },
		BlockPropertyCollectors:     []func() pebble.BlockPropertyCollector{collectTimes},
		Logger:                      engineLogger{e},
		EventListener: &pebble.EventListener{
			BackgroundError: e.backgroundError,
			DataCorruption:  func(i pebble.DataCorruptionInfo) { e.die(fmt.Errorf("%w %s: %w", ErrDamagedTable, i.Path, i.Details)) },
			FlushBegin:      func(pebble.FlushInfo) { e.pacer.beginFlush() },
			WriteStallBegin: func(i pebble.WriteStallBeginInfo) {
				e.pacer.isCalm.Store(false)
				e.opts.Logger.Warn("writes stalled", "reason", i.Reason)
			},
			WriteStallEnd: func() { e.opts.Logger.Info("writes go on") },
		},
	}
	// Ingested tables would wait behind a memory table in a queue that only the
	// write-ahead log makes durable. Without one the ingest must flush first.
	po.Experimental.DisableIngestAsFlushable = func() bool { return true }
	// While a table is written the old versions in it wait in memory, in buffers
	// of four times their size: 64 MiB tables cost 250 MiB.
	for i := range po.TargetFileSizes {
		po.TargetFileSizes[i] = 8 << 20
	}
	for i := range po.Levels {
		l := &po.Levels[i]
		l.BlockSize = 8 << 10
		l.IndexBlockSize = 32 << 10
		l.FilterPolicy = bloom.FilterPolicy(10)
		l.Compression = func() *sstable.CompressionProfile { return sstable.SnappyCompression }
	}
	if !e.opts.InlineValues {
		po.Experimental.ValueSeparationPolicy = func() pebble.ValueSeparationPolicy {
			depth := maxReferenceDepth
			if e.rewriting.Load() {
				depth = 0
			}
			return pebble.ValueSeparationPolicy{
				Enabled:               true,
				MinimumSize:           256,
				MaxBlobReferenceDepth: depth,
				RewriteMinimumAge:     time.Minute,
				TargetGarbageRatio:    0.3,
			}
		}
	}
	po.EnsureDefaults()
	return po
}

// FS returns the engine's file system.
func (e *Engine) FS() vfs.FS { return e.opts.FS }

// Close flushes, waits for readers and closes the files. After a fatal error the process must exit instead, and Close
// may be called only after Abandon. If a fatal error occurs during the flush, Close returns an error and leaves the
// files open. It may then be called again after Abandon.
func (e *Engine) Close() error {
	defer e.pacer.suspend()()
	e.open.Lock()
	defer e.open.Unlock()
	if e.filesClosed {
		return nil
	}
	abandoned := false
	select {
	case <-e.abandoned:
		abandoned = true
	default:
	}
	var err error
	if !e.closed && !abandoned {
		if err = e.lastFlush(); errors.Is(err, errBroken) {
			e.closed = true
			return err
		}
	}
	e.closed, e.filesClosed = true, true
	return errors.Join(err, dbOf(e).Close())
}

var errBroken = errors.New("a fatal error came first")

// lastFlush flushes, but returns on a fatal error. Pebble itself would retry a failed flush forever.
func (e *Engine) lastFlush() error {
	flushed, err := dbOf(e).AsyncFlush()
	if err != nil {
		return err
	}
	select {
	case <-flushed:
		return nil
	case <-e.broken:
	}
	return fmt.Errorf("state engine in %s: it was not flushed before it was closed: %w (the log has what is missing)", e.dir, errBroken)
}

// Abandon releases the goroutines that have met a fatal error and wait for the process to exit. It is for a process
// that keeps running, and may call Close afterwards. The files must be unreachable by then, because these goroutines
// would write to them.
func (e *Engine) Abandon() { close(e.abandoned) }

// acquire keeps the engine open until release. It fails instead of waiting for a pending Close, because its caller
// may hold what Close waits for.
func (e *Engine) acquire() error {
	if !e.open.TryRLock() {
		return ErrClosed
	}
	if e.closed {
		e.open.RUnlock()
		return ErrClosed
	}
	return nil
}

func (e *Engine) release() { e.open.RUnlock() }

// backgroundError treats every error of a flush or a compaction as fatal, except a cancellation. Replacing a group's
// rows cancels the flushes and compactions whose key range includes the group, and Pebble repeats them.
func (e *Engine) backgroundError(err error) {
	if !errors.Is(err, pebble.ErrCancelledCompaction) {
		e.die(err)
	}
}

// die reports the first fatal error.
func (e *Engine) die(err error) {
	e.fatal.Do(func() {
		e.opts.OnFatal(fmt.Errorf("state engine in %s: %w", e.dir, err))
		close(e.broken) // after OnFatal, so that waiters find the error reported
	})
}

// Flush makes everything that was committed before the call durable. Callers that arrive during a flush share the
// next one.
func (e *Engine) Flush() error {
	if err := e.acquire(); err != nil {
		return err
	}
	defer e.release()
	mine := e.flushes.Load() + 1 // the first that starts after this call
	e.flushMu.Lock()
	defer e.flushMu.Unlock()
	if e.flushes.Load() >= mine {
		return e.flushErr
	}
	e.flushes.Add(1)
	e.flushErr = dbOf(e).Flush()
	return e.flushErr
}

// FlushNow is like Flush, but works at full speed. It is for callers that hold up a replica.
func (e *Engine) FlushNow() error {
	if err := e.acquire(); err != nil {
		return err
	}
	defer e.release()
	defer e.pacer.suspend()()
	return dbOf(e).Flush()
}

// flushSoon starts a flush and does not wait for it.
func (e *Engine) flushSoon() error {
	e.freed.Store(0)
	_, err := dbOf(e).AsyncFlush()
	return err
}

// EngineMetrics are what a node reports about a storage engine.
type EngineMetrics struct {
	DiskBytes      uint64 // tables, obsolete ones that wait for removal included
	MemTableBytes  uint64
	CacheBytes     int64
	CacheHits      int64
	CacheMisses    int64
	NewestBytes    int64 // size of the cache of newest versions
	NewestHits     uint64
	NewestMisses   uint64 // counted only while the group's cache is enabled
	Columns        ColumnStats
	ResidentBytes  int64
	IDBytes        int64
	ImageBytes     int64
	Rows           uint64 // set and deleted by batches since the engine was opened
	Flushes        int64
	FlushedBytes   uint64 // written by flushes
	CompactedBytes uint64 // written by compactions
	CompactionDebt uint64
	Tables         int64
	ValueFiles     uint64 // see EngineOptions.InlineValues
}

// Metrics returns the engine's counters.
func (e *Engine) Metrics() (EngineMetrics, error) {
	if err := e.acquire(); err != nil {
		return EngineMetrics{}, err
	}
	defer e.release()
	m := dbOf(e).Metrics()
	total := m.Total()
	return EngineMetrics{
		// For value files, DiskSpaceUsage in Pebble 2.1.7 counts only the change since the engine was opened, which
		// may be negative. LiveSize counts all of them.
		DiskBytes:      m.DiskSpaceUsage() - m.BlobFiles.Local.LiveSize + m.BlobFiles.LiveSize,
		MemTableBytes:  m.MemTable.Size,
		CacheBytes:     m.BlockCache.Size,
		CacheHits:      m.BlockCache.Hits,
		CacheMisses:    m.BlockCache.Misses,
		NewestBytes:    e.newest.bytes(),
		NewestHits:     e.newest.hits.Load(),
		NewestMisses:   e.newest.misses.Load(),
		Columns:        e.columns.Stats(),
		ResidentBytes:  e.resident.Bytes(),
		IDBytes:        e.ids.Bytes(),
		ImageBytes:     e.images.Bytes(),
		Rows:           e.rows.Load(),
		Flushes:        m.Flush.Count,
		FlushedBytes:   m.Levels[0].TableBytesFlushed + m.Levels[0].BlobBytesFlushed,
		CompactedBytes: total.TableBytesCompacted + total.BlobBytesCompacted,
		CompactionDebt: m.Compact.EstimatedDebt,
		Tables:         total.TablesCount,
		ValueFiles:     m.BlobFiles.LiveCount,
	}, nil
}

// Check reads the whole engine and verifies the order of its tables.
func (e *Engine) Check() error {
	if err := e.acquire(); err != nil {
		return err
	}
	defer e.release()
	return dbOf(e).CheckLevels(nil)
}

// replace swaps a group's span for the tables at paths, in one durable step.
func (e *Engine) replace(g placement.GroupID, paths []string) error {
	if err := e.acquire(); err != nil {
		return err
	}
	defer e.release()
	defer e.pacer.suspend()()
	start, end := GroupSpan(g)
	_, err := dbOf(e).IngestAndExcise(context.Background(), paths, nil, nil, pebble.KeyRange{Start: start, End: end})
	return err
}

// RemoveGroup durably removes all rows of a group, which must no longer be written. It flushes first: otherwise the
// removal would wait for a flush, and block the writes of all other groups meanwhile.
func (e *Engine) RemoveGroup(g placement.GroupID) error {
	if err := e.FlushNow(); err != nil {
		return err
	}
	return e.replace(g, nil)
}

// engineLogger forwards Pebble's log messages. Fatalf must not return, so it blocks until the process exits. It does
// return during OpenEngine, which then reports the error.
type engineLogger struct{ e *Engine }

func (l engineLogger) Infof(format string, args ...any) {
	if l.e.opts.Logger.IsTrace() {
		l.e.opts.Logger.Trace(fmt.Sprintf(format, args...))
	}
}

func (l engineLogger) Errorf(format string, args ...any) {
	l.e.opts.Logger.Error("state engine", "error", fmt.Sprintf(format, args...))
}

func (l engineLogger) Fatalf(format string, args ...any) {
	l.e.die(fmt.Errorf(format, args...))
	if l.e.opened.Load() {
		<-l.e.abandoned
	}
}

// isNotExist reports whether an error means that a file is missing.
func isNotExist(err error) bool { return errors.Is(err, os.ErrNotExist) }
