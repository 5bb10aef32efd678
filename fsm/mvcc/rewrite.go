package mvcc

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/objstorage/objstorageprovider"
	"github.com/cockroachdb/pebble/v2/sstable"

	"github.com/impossibledb/idb/fsm/vfs"
)

const (
	// rewriteBytes is about how much one compaction of Rewrite reads.
	rewriteBytes = 128 << 20
	// boundBytes of a key are the group, the kind, and a partition or an index: nothing of a document.
	boundBytes = headerBytes + 4
	// manifestBytes is the size from which the engine may begin a new manifest.
	manifestBytes = 256 << 10
	// fillerFile is a table that the engine is about to ingest.
	fillerFile = "FILLER"
)

// The keys of no group: above MaxGroup.
var (
	fillerStart = []byte{0xff, 0xff, 0xff, 0xff}
	fillerEnd   = []byte{0xff, 0xff, 0xff, 0xff, 0xff}
)

// IsDataFile reports whether a file in the directory of an engine or of an import is one that they read.
func IsDataFile(name string) bool {
	return strings.HasSuffix(name, ".sst") || strings.HasSuffix(name, ".blob") || name == importFile ||
		strings.HasPrefix(name, "MANIFEST-") || strings.HasPrefix(name, "OPTIONS-")
}

// Rewrite replaces all files of the engine while it is in use. When it returns, no file has a row that was
// deleted before the call, and none is under an older data key. It waits for the readers of old files.
// After each compaction it pauses for what rest returns. One call may run at a time.
func (e *Engine) Rewrite(ctx context.Context, rest func(step time.Duration) time.Duration) error {
	return e.rewrite(ctx, rewriteBytes, rest)
}

func (e *Engine) rewrite(ctx context.Context, spanBytes float64, rest func(time.Duration) time.Duration) error {
	if err := e.acquire(); err != nil {
		return err
	}
	defer e.release()
	defer e.pacer.suspend()()
	e.rewriting.Store(true)
	defer e.rewriting.Store(false)
	if err := dbOf(e).Flush(); err != nil {
		return err
	}
	newest, err := e.newestFile("")
	if err != nil {
		return err
	}
	bounds, err := e.rewriteBounds(spanBytes)
	if err != nil {
		return err
	}
	for i := 1; i < len(bounds); i++ {
		begun := time.Now()
		if err := e.rewriteSpan(ctx, bounds[i-1], bounds[i], newest); err != nil {
			return err
		}
		if err := pause(ctx, rest(time.Since(begun))); err != nil {
			return err
		}
	}
	e.rewriting.Store(false)
	if err := e.replaceManifests(ctx); err != nil {
		return err
	}
	if err := e.rewriteOptions(); err != nil {
		return err
	}
	return e.awaitDeletions(ctx)
}

// rewriteBounds divides the key space, so that a compaction reads about spanBytes.
func (e *Engine) rewriteBounds(spanBytes float64) ([][]byte, error) {
	levels, err := dbOf(e).SSTables()
	if err != nil {
		return nil, err
	}
	tables := slices.Concat(levels...)
	slices.SortFunc(tables, func(a, b pebble.SSTableInfo) int { return bytes.Compare(a.Smallest.UserKey, b.Smallest.UserKey) })
	// Most bytes are in value files, which a table's size does not include.
	m := dbOf(e).Metrics()
	perTableByte := 1 + float64(m.BlobFiles.LiveSize)/float64(max(m.Total().TablesSize, 1))
	bounds, size := [][]byte{{0}}, 0.0
	for _, t := range tables {
		bound := t.Smallest.UserKey[:min(len(t.Smallest.UserKey), boundBytes)]
		if size >= spanBytes && bytes.Compare(bound, bounds[len(bounds)-1]) > 0 {
			bounds, size = append(bounds, bytes.Clone(bound)), 0
		}
		size += float64(t.Size) * perTableByte
	}
	return append(bounds, fillerEnd), nil
}

// rewriteSpan compacts a span into the lowest level, until it uses no file up to the number newest.
//
// A compaction leaves a table alone that nothing above it overlaps. The deletion of range keys overlaps them
// all, and removes nothing, because rows are not range keys.
func (e *Engine) rewriteSpan(ctx context.Context, start, end []byte, newest uint64) error {
	for ctx.Err() == nil {
		if err := dbOf(e).RangeKeyDelete(start, end, pebble.NoSync); err != nil {
			return err
		}
		if err := dbOf(e).Compact(ctx, start, end, false); err != nil {
			return err
		}
		levels, err := dbOf(e).SSTables(pebble.WithKeyRangeFilter(start, end))
		if err != nil {
			return err
		}
		if !slices.ContainsFunc(slices.Concat(levels...), func(t pebble.SSTableInfo) bool { return usesFileUpTo(t, newest) }) {
			return nil
		}
	}
	return ctx.Err()
}

func usesFileUpTo(t pebble.SSTableInfo, number uint64) bool {
	for _, id := range t.GetBlobReferenceFiles() {
		if uint64(id) <= number {
			return true
		}
	}
	return uint64(t.BackingSSTNum) <= number
}

// replaceManifests returns when the present manifests are deleted: they have the first and last keys of
// deleted tables.
//
// Pebble has no call for that. It begins a manifest when the last one has manifestBytes and lists as many
// changes as there are tables. So this adds and removes a table of one key.
func (e *Engine) replaceManifests(ctx context.Context) error {
	present, err := e.newestFile("MANIFEST-")
	if err != nil {
		return err
	}
	for padded := 0; ctx.Err() == nil; padded++ {
		described, err := pebble.Peek(e.dir, e.opts.FS)
		if err != nil {
			return err
		}
		if current, _ := fileNumber(e.opts.FS.PathBase(described.ManifestFilename), "MANIFEST-"); current > present {
			if err := e.removeManifests(present); err != nil {
				return err
			}
			return dbOf(e).Excise(ctx, pebble.KeyRange{Start: fillerStart, End: fillerEnd})
		}
		key := fillerStart
		if padded < 4 { // the manifest stores the key twice
			key = slices.Concat(key, make([]byte, manifestBytes/8))
		}
		if err := e.ingestFiller(ctx, key); err != nil {
			return err
		}
	}
	return ctx.Err()
}

// removeManifests deletes the manifests up to a number, which is below the current one's. Pebble would keep
// the previous manifest, and never deletes one that a crash has left unfinished.
func (e *Engine) removeManifests(last uint64) error {
	fs := e.opts.FS
	if err := vfs.SyncDir(fs, e.dir); err != nil { // the marker of the current manifest
		return err
	}
	names, err := fs.List(e.dir)
	if err != nil {
		return err
	}
	for _, name := range names {
		if n, ok := fileNumber(name, "MANIFEST-"); !ok || n > last {
			continue
		}
		if err := fs.Remove(fs.PathJoin(e.dir, name)); err != nil && !isNotExist(err) {
			return err
		}
	}
	return nil
}

func (e *Engine) ingestFiller(ctx context.Context, key []byte) error {
	path := e.opts.FS.PathJoin(e.dir, fillerFile)
	f, err := e.opts.FS.Create(path, vfs.Unspecified)
	if err != nil {
		return err
	}
	w := sstable.NewWriter(objstorageprovider.NewFileWritable(f), optionsOf(e).MakeWriterOptions(0, engineFormat.MaxTableFormat()))
	if err := errors.Join(w.Set(key, nil), w.Close()); err != nil {
		return err
	}
	_, err = dbOf(e).IngestAndExcise(ctx, []string{path}, nil, nil, pebble.KeyRange{Start: fillerStart, End: fillerEnd})
	return err
}

// rewriteOptions rewrites the options file, which Pebble writes only when it opens.
func (e *Engine) rewriteOptions() error {
	fs := e.opts.FS
	names, err := fs.List(e.dir)
	if err != nil {
		return err
	}
	for _, name := range names {
		path := fs.PathJoin(e.dir, name)
		switch {
		case !strings.HasPrefix(name, "OPTIONS-"):
		case strings.HasSuffix(name, ".tmp"): // left by a crash
			err = fs.Remove(path)
		default:
			var b []byte
			if b, err = vfs.ReadFile(fs, path, 1<<20); err == nil {
				err = vfs.WriteFile(fs, path, b)
			}
		}
		if err != nil && !isNotExist(err) {
			return err
		}
	}
	return nil
}

// awaitDeletions returns when the files that compactions have replaced are durably deleted.
func (e *Engine) awaitDeletions(ctx context.Context) error {
	for {
		m := dbOf(e).Metrics()
		if m.Table.ZombieCount == 0 && m.Table.ObsoleteCount == 0 && m.BlobFiles.ObsoleteCount == 0 {
			return vfs.SyncDir(e.opts.FS, e.dir)
		}
		if err := pause(ctx, 10*time.Millisecond); err != nil {
			return err
		}
	}
}

// newestFile is the highest number among the tables and value files, or with a prefix among the files of
// that name.
func (e *Engine) newestFile(prefix string) (newest uint64, _ error) {
	names, err := e.opts.FS.List(e.dir)
	for _, name := range names {
		if n, ok := fileNumber(name, prefix); ok {
			newest = max(newest, n)
		}
	}
	return newest, err
}

func fileNumber(name, prefix string) (uint64, bool) {
	name, found := strings.CutPrefix(name, prefix)
	digits, _, _ := strings.Cut(name, ".")
	n, err := strconv.ParseUint(digits, 10, 64)
	return n, found && err == nil
}

func pause(ctx context.Context, d time.Duration) error {
	select {
	case <-time.After(d):
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}
