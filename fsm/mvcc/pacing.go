package mvcc

import (
	"sync/atomic"
	"time"

	"github.com/impossibledb/idb/fsm/vfs"
)

// A flush or a compaction at full speed occupies a core for up to seconds, and the replicas of a group reach
// them at the same time. While nothing waits for them, they work in short steps, so that requests hardly wait.
const (
	paceStep  = 250 * time.Microsecond
	pacePause = 2 * time.Millisecond
	// calmInterval is how long the last memory table must have taken to fill.
	calmInterval = 5 * time.Second
	// calmSublevels is how deep level 0 may be. Compactions begin at 8 sublevels, and writes stop at 48.
	calmSublevels = 12
	// calmBurst is the share of a memory table that may fill at any speed.
	calmBurst = 1.0 / 32
	// rowOverhead is about how many more bytes a row takes in a memory table than in a batch.
	rowOverhead = 40
)

// pacer decides whether flushes and compactions pause between steps.
type pacer struct {
	waiters   atomic.Int32 // callers that wait for a flush or a compaction
	lastFlush atomic.Int64 // when it began, in Unix nanoseconds
	isCalm    atomic.Bool  // the last two flushes were calmInterval apart, and writes have stayed as slow
	written   atomic.Int64 // bytes of memory tables since the last flush began
}

// suspend disables the pauses until done is called.
func (p *pacer) suspend() (done func()) {
	p.waiters.Add(1)
	return func() { p.waiters.Add(-1) }
}

func (p *pacer) beginFlush() {
	now := time.Now().UnixNano()
	p.written.Store(0)
	p.isCalm.Store(time.Duration(now-p.lastFlush.Swap(now)) > calmInterval)
}

// noteWrite disables the pauses if a memory table fills in less than calmInterval. Otherwise the memory tables of a
// bulk load would queue up after its first flush, and every lookup searches each of them.
func (p *pacer) noteWrite(bytes, tableBytes int) {
	if !p.isCalm.Load() {
		return
	}
	filled := float64(p.written.Add(int64(bytes))) / float64(tableBytes)
	elapsed := time.Since(time.Unix(0, p.lastFlush.Load()))
	if filled > calmBurst+float64(elapsed)/float64(calmInterval) {
		p.isCalm.Store(false)
	}
}

// mayPause reports whether writes are slow enough, and no caller waits for a flush or a compaction.
func (p *pacer) mayPause() bool { return p.isCalm.Load() && p.waiters.Load() == 0 }

// pacedFS throttles the writers of tables.
type pacedFS struct {
	vfs.FS
	e *Engine
}

// Unwrap is how Pebble finds the underlying file system.
func (fs pacedFS) Unwrap() vfs.FS { return fs.FS }

func (fs pacedFS) Create(name string, category vfs.WriteCategory) (vfs.File, error) {
	f, err := fs.FS.Create(name, category)
	if err != nil || !isBackground(category) || !fs.e.opened.Load() || !fs.e.pacer.mayPause() {
		return f, err
	}
	if dbOf(fs.e).Metrics().Levels[0].Sublevels > calmSublevels {
		return f, nil
	}
	return &pacedFile{File: f, pacer: &fs.e.pacer, lastPause: time.Now()}, nil
}

func isBackground(c vfs.WriteCategory) bool {
	return c == "pebble-memtable-flush" || c == "pebble-compaction" || c == "pebble-blob-file-rewrite"
}

type pacedFile struct {
	vfs.File
	pacer     *pacer
	lastPause time.Time
}

func (f *pacedFile) Write(b []byte) (int, error) {
	if time.Since(f.lastPause) > paceStep && f.pacer.mayPause() {
		time.Sleep(pacePause)
		f.lastPause = time.Now()
	}
	return f.File.Write(b)
}
