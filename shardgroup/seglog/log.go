package seglog

import (
	"cmp"
	"errors"
	"fmt"
	"runtime"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/impossibledb/idb/fsm/crypt"
	"github.com/impossibledb/idb/fsm/mutant"
)

// Key identifies a small keyed record.
type Key struct {
	Kind  byte
	Group uint32
}

// Change sets the record under a key, or deletes it if Value is nil.
type Change struct {
	Key   Key
	Value []byte
}

// Entries is the input of Append. The entries encode themselves directly into the batch.
type Entries interface {
	Len() int
	// Size estimates the size of entry i, to preallocate the batch.
	Size(i int) int
	// AppendTo appends entry i to b.
	AppendTo(b []byte, i int) []byte
}

// DefaultMaxSegment is the default of Options.MaxSegment.
const DefaultMaxSegment = 16 << 20

// Options of a Log. The zero value works.
type Options struct {
	// MinSegment and MaxSegment bound the size of a segment file, in bytes. Between them it is a sixteenth to an
	// eighth of the log. Small segments are freed sooner but cost more switches. Zero means 1 MiB and 16 MiB.
	MinSegment, MaxSegment int64
	// Existing means that the log was opened before, so an empty directory is corruption and not a new log.
	Existing bool
	// Owner is written into every segment. Open rejects a segment of another owner. Zero means no owner.
	Owner uint32
	// Keys encrypt new segments and decrypt existing ones. Nil disables encryption.
	Keys *crypt.Keyring
	// Fatal is called once when a write or a sync has failed. It must not call the Log. May be nil, because every
	// later write returns the error anyway.
	Fatal  func(error)
	Logger hclog.Logger // nil: none
}

func (o Options) withDefaults() Options {
	o.MinSegment = cmp.Or(o.MinSegment, 1<<20)
	o.MaxSegment = cmp.Or(o.MaxSegment, DefaultMaxSegment)
	o.MinSegment = max(blocks(o.MinSegment), 2*block)
	o.MaxSegment = max(blocks(o.MaxSegment), o.MinSegment)
	o.Logger = cmp.Or(o.Logger, hclog.NewNullLogger())
	return o
}

var (
	// ErrNotFound: the log has no such entry.
	ErrNotFound = errors.New("seglog: no such entry")
	// ErrClosed: the log was closed.
	ErrClosed = errors.New("seglog: closed")
	// ErrGap: the entries do not continue the group's log.
	ErrGap = errors.New("seglog: entries do not follow the log")
	// ErrTooLarge: a size limit was exceeded; nothing was written.
	ErrTooLarge = errors.New("seglog: too large")
)

const (
	// maxBatch bounds a batch that combines several appends.
	maxBatch = 4 << 20
	// maxAppend bounds one call.
	maxAppend = 512 << 20
	// maxValue bounds a keyed record, because those are kept in memory.
	maxValue = 1 << 20
	// keepBuffer is the largest batch buffer that is reused.
	keepBuffer = 1 << 20
)

// Log is the write-ahead log that all groups of a node share.
//
// A log per group would need an fsync per group. A general storage engine would write every entry twice, and a
// growing file makes each fsync write metadata too. So Log commits all groups together into preallocated segments:
//
//  1. An appender encodes its records into the newest batch in the queue.
//  2. If no goroutine has the writer role, the appender takes it. Otherwise it waits.
//  3. The writer takes the oldest batch, and writes and syncs it without holding mu.
//  4. The writer applies the batch to the table, with the code that recovery uses, and wakes the batch's waiters.
//  5. When its own batch is durable, the writer passes the role to a waiter.
//
// Two background goroutines prepare the next segment (prepare) and free old ones (clean).
//
// Crash safety rests on these invariants:
//
//   - A batch is written only when all earlier batches are durable. So only the last batch can be torn, and recovery
//     discards it. A bad batch that is followed by a later one is corruption, and Open fails.
//   - Batches occupy whole blocks, so a new batch never touches a block with acknowledged data.
//   - Batch checksums are seeded with the segment's number and a random salt. So neither the old contents of a
//     recycled file nor user data can pass for a batch.
//   - Every batch names the oldest segment that is still needed. A segment is recycled or deleted only after a batch
//     that excludes it is durable.
//   - A truncation record follows every copy of the entries that it removes, and segments are freed oldest first. So
//     a durable truncation is never undone.
//   - Recovery rewrites and syncs the last intact batch, which may exist only in the page cache. It then starts a new
//     segment, whose first batch takes the number of the discarded one. So what recovery accepted survives a later
//     crash, and what it discarded cannot return.
type Log struct {
	o     Options
	store store

	mu        sync.Mutex
	changed   *sync.Cond // uses mu; for the background goroutines and Close
	table     *table     // guarded by mu
	queue     []*batch   // guarded by mu; oldest first
	writing   bool       // guarded by mu; a goroutine has the writer role
	number    uint64     // guarded by mu; of the next batch to be written
	err       error      // guarded by mu; set when the log has failed
	closing   bool       // guarded by mu; no more writes are accepted
	abandoned bool       // guarded by mu; Close does not report err
	stop      bool       // guarded by mu; the background goroutines must exit
	idle      []*waiter  // guarded by mu; free list
	spare     []*batch   // guarded by mu; free list

	// Segments that are not in the table, and the state of the background goroutines.
	ready         *segment    // guarded by mu; the prepared next segment, or nil
	writerWaiting bool        // guarded by mu; the writer waits for ready
	noSpace       bool        // guarded by mu; preparing failed for lack of space or descriptors
	due           bool        // guarded by mu; it is time to retry
	tried         bool        // guarded by mu; reusing a free segment failed too
	again         *time.Timer // sets due
	released      []*segment  // guarded by mu; free, and durably recorded as such
	cleaning      bool        // guarded by mu; clean is running
	cleanDue      bool        // guarded by mu
	stalled       bool        // guarded by mu; appends wait for clean
	stale         uint64      // guarded by mu; segments up to this number are emptied and deleted (Rewrite)

	sealed []byte // the writer's reusable buffer for encryption

	stats Metrics // guarded by mu

	bg    sync.WaitGroup
	async sync.WaitGroup // the goroutines of AppendAsync
}

// batch is the unit of one write and one sync.
type batch struct {
	buf     []byte // space for the header, then the records
	waiters []*waiter
}

// waiter is a goroutine that waits for its batch.
type waiter struct {
	wake chan bool // true: take the writer role; false: done, see err
	err  error
}

// Append adds entries to a group's log, starting at index first, and returns when they are durable. They must follow
// the last entry. An empty log may start at any index.
func (l *Log) Append(group uint32, first uint64, e Entries) error {
	if e.Len() == 0 {
		return nil
	}
	b, err := l.enqueue(group, first, e)
	if err != nil {
		return err
	}
	return l.waitLocked(b)
}

// AppendAsync is Append without waiting. done is called once, on its own goroutine, when the entries are durable or
// the write has failed. Until then Bounds includes them, but Read does not find them. If AppendAsync returns an
// error, nothing was appended and done is not called.
func (l *Log) AppendAsync(group uint32, first uint64, e Entries, done func(error)) error {
	if e.Len() == 0 {
		return errors.New("seglog: nothing to append")
	}
	b, err := l.enqueue(group, first, e)
	if err != nil {
		return err
	}
	w := l.joinLocked(b)
	l.async.Add(1)
	l.mu.Unlock()
	go func() {
		defer l.async.Done()
		done(l.wait(b, w))
	}()
	return nil
}

// enqueue encodes entries into a batch. On success it returns with mu held.
func (l *Log) enqueue(group uint32, first uint64, e Entries) (*batch, error) {
	n, size := e.Len(), 0
	for i := range n {
		if size += entryHeader + e.Size(i); size > maxAppend {
			return nil, fmt.Errorf("%w: %d entries for group %d are more than %d bytes", ErrTooLarge, n, group, maxAppend)
		}
	}
	l.mu.Lock()
	l.awaitCleanerLocked()
	g := l.table.group(group)
	if first == 0 || first > maxIndex-uint64(n) || g.last >= g.first && first != g.last+1 {
		defer l.mu.Unlock()
		return nil, fmt.Errorf("%w: group %d has %d to %d, cannot append %d", ErrGap, group, g.first, g.last, first)
	}
	b, err := l.collectLocked(size)
	if err != nil {
		l.mu.Unlock()
		return nil, err
	}
	if g.last < g.first {
		g.first = first
	}
	g.last = first + uint64(n) - 1
	for i := range n {
		at := len(b.buf)
		b.buf = e.AppendTo(beginEntry(b.buf, recEntry, group, first+uint64(i)), i)
		finishEntry(b.buf, at)
	}
	l.stats.Appends++
	return b, nil
}

// awaitCleanerLocked stalls while the cleaner is too far behind. Only entries stall. Other records are small, and the
// cleaner needs them to make progress.
func (l *Log) awaitCleanerLocked() {
	if !l.stalled {
		return
	}
	begun := time.Now()
	for l.stalled && l.err == nil && !l.closing {
		l.changed.Wait()
	}
	l.stats.StallSeconds += time.Since(begun).Seconds()
}

// TruncateFront removes a group's entries up to last. It does not wait for the disk. The entries may reappear after a
// crash, unless a later operation has become durable.
func (l *Log) TruncateFront(group uint32, last uint64) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	g := l.table.groups[group]
	if g == nil || last < g.first || g.last < g.first {
		return nil
	}
	b, err := l.collectLocked(truncationRecord)
	if err != nil {
		return err
	}
	b.buf = appendTruncation(b.buf, recFront, group, last)
	g.truncating++
	if last >= g.last {
		g.first, g.last = 1, 0
	} else {
		g.first = last + 1
	}
	// Wake the cleaner, so that the space is freed even if nothing more is written.
	l.cleanDue = true
	l.changed.Broadcast()
	return nil
}

// TruncateBack removes a group's entries from index first on, and returns when that is durable.
func (l *Log) TruncateBack(group uint32, first uint64) error {
	l.mu.Lock()
	g := l.table.groups[group]
	if g == nil || first > g.last || g.last < g.first {
		l.mu.Unlock()
		return nil
	}
	b, err := l.collectLocked(truncationRecord)
	if err != nil {
		l.mu.Unlock()
		return err
	}
	b.buf = appendTruncation(b.buf, recBack, group, first)
	g.truncating++
	if first <= g.first {
		g.first, g.last = 1, 0
	} else {
		g.last = first - 1
	}
	return l.waitLocked(b)
}

// Update changes keyed records atomically, and returns when that is durable.
func (l *Log) Update(changes ...Change) error {
	size := 0
	for _, c := range changes {
		if len(c.Value) > maxValue {
			return fmt.Errorf("%w: a record of %d bytes, the limit is %d", ErrTooLarge, len(c.Value), maxValue)
		}
		size += setHeader + len(c.Value)
	}
	l.mu.Lock()
	b, err := l.collectLocked(size)
	if err != nil {
		l.mu.Unlock()
		return err
	}
	for _, c := range changes {
		l.changeLocked(b, c)
	}
	return l.waitLocked(b)
}

func (l *Log) changeLocked(b *batch, c Change) {
	k := l.table.keys[c.Key]
	if c.Value == nil {
		if k != nil && k.value != nil {
			k.value = nil
			b.buf = appendDelete(b.buf, c.Key)
		}
		return
	}
	if k == nil {
		k = &keyed{}
		l.table.keys[c.Key] = k
	}
	k.value = append(make([]byte, 0, len(c.Value)), c.Value...)
	b.buf = appendSet(b.buf, c.Key, c.Value)
}

// Get returns the record under a key, or nil. The caller must not modify it.
func (l *Log) Get(k Key) []byte {
	l.mu.Lock()
	defer l.mu.Unlock()
	if r := l.table.keys[k]; r != nil {
		return r.value
	}
	return nil
}

// Groups returns the groups that have a record of the given kind, in ascending order.
func (l *Log) Groups(kind byte) []uint32 {
	l.mu.Lock()
	defer l.mu.Unlock()
	var ids []uint32
	for k, r := range l.table.keys {
		if k.Kind == kind && r.value != nil {
			ids = append(ids, k.Group)
		}
	}
	slices.Sort(ids)
	return ids
}

// Bounds returns the first and last index of a group's log, or 0 and 0 if it is empty.
func (l *Log) Bounds(group uint32) (first, last uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	g := l.table.groups[group]
	if g == nil || g.last < g.first {
		return 0, 0
	}
	return g.first, g.last
}

// Used returns the total size of the segments in use.
func (l *Log) Used() (bytes int64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, s := range l.table.segs {
		bytes += s.bytes
	}
	return bytes
}

// Recent returns the lowest index from which all of a group's entries are within the newest bytes of the log on disk.
// It returns the last index plus one if none is. Entries below that index retain older segments.
func (l *Log) Recent(group uint32, bytes int64) uint64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.table.recent(group, bytes)
}

// SuffixWithin returns the first index of the longest suffix of a group's log that has at most the given bytes. It
// returns the last index plus one if the last entry is larger.
func (l *Log) SuffixWithin(group uint32, bytes int64) uint64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.table.suffixWithin(group, bytes)
}

// Read reads an entry. The caller owns the returned bytes.
func (l *Log) Read(group uint32, index uint64) ([]byte, error) {
	l.mu.Lock()
	if l.closing {
		l.mu.Unlock()
		return nil, ErrClosed
	}
	s, p, ok := l.table.find(group, index)
	l.mu.Unlock()
	if !ok {
		return nil, ErrNotFound
	}
	b, ok, err := s.read(group, index, p)
	if err != nil {
		return nil, err
	}
	if ok {
		return b, nil
	}
	// The segment was freed meanwhile, so the entry was deleted or relocated.
	l.mu.Lock()
	again, _, ok := l.table.find(group, index)
	l.mu.Unlock()
	if !ok || again == s {
		return nil, ErrNotFound
	}
	return l.Read(group, index)
}

// collectLocked returns the open batch, with capacity for size more bytes.
func (l *Log) collectLocked(size int) (*batch, error) {
	if l.err != nil {
		return nil, l.err
	}
	if l.closing {
		return nil, ErrClosed
	}
	return l.batchLocked(size), nil
}

func (l *Log) batchLocked(size int) *batch {
	if n := len(l.queue); n > 0 {
		b := l.queue[n-1]
		if len(b.buf)+size <= maxBatch || len(b.buf) == batchHeader {
			b.buf = slices.Grow(b.buf, size)
			return b
		}
	}
	b := &batch{}
	if n := len(l.spare); n > 0 {
		b, l.spare = l.spare[n-1], l.spare[:n-1]
	}
	b.buf = slices.Grow(b.buf, batchHeader+size)[:batchHeader]
	l.queue = append(l.queue, b)
	return b
}

// waitLocked waits until b is durable. It releases mu.
func (l *Log) waitLocked(b *batch) error {
	w := l.joinLocked(b)
	if w == nil {
		return l.writeLocked(b)
	}
	l.mu.Unlock()
	return l.wait(b, w)
}

// joinLocked registers a waiter for b. It returns nil if the caller got the writer role instead.
func (l *Log) joinLocked(b *batch) (w *waiter) {
	if !l.writing {
		l.writing = true
		return nil
	}
	if n := len(l.idle); n > 0 {
		w, l.idle = l.idle[n-1], l.idle[:n-1]
	} else {
		w = &waiter{wake: make(chan bool, 1)}
	}
	b.waiters = append(b.waiters, w)
	return w
}

// wait waits until b is durable, given the result of joinLocked. The caller must not hold mu.
func (l *Log) wait(b *batch, w *waiter) error {
	if w == nil {
		l.mu.Lock()
		return l.writeLocked(b)
	}
	lead := <-w.wake
	err := w.err
	w.err = nil
	l.mu.Lock()
	l.idle = append(l.idle, w)
	if lead {
		return l.writeLocked(b)
	}
	l.mu.Unlock()
	return err
}

// writeLocked writes batches until own is durable. The caller holds mu and the writer role, and writeLocked releases
// both.
func (l *Log) writeLocked(own *batch) error {
	for {
		// Yield, so that runnable appenders can join the batch and share its sync.
		l.mu.Unlock()
		runtime.Gosched()
		l.mu.Lock()
		if l.err != nil { // the waiters have been notified
			err := l.err
			l.writing = false
			l.changed.Broadcast()
			l.mu.Unlock()
			return err
		}
		b := l.queue[0]
		l.queue = slices.Delete(l.queue, 0, 1)
		if err := l.writeBatchLocked(b); err != nil {
			l.queue = slices.Insert(l.queue, 0, b)
			l.writing = false
			l.failLocked(err)
			return err
		}
		for _, w := range b.waiters {
			w.wake <- false
		}
		done := b == own
		if cap(b.buf) <= keepBuffer && len(l.spare) < 2 { // one is written while another accumulates
			clear(b.waiters)
			b.waiters, b.buf = b.waiters[:0], b.buf[:0]
			l.spare = append(l.spare, b)
		}
		if done {
			break
		}
	}
	l.handOnLocked()
	l.mu.Unlock()
	return nil
}

// handOnLocked passes the writer role to a waiter. That waiter is woken last, so the runtime runs it first.
func (l *Log) handOnLocked() {
	for _, b := range l.queue {
		if n := len(b.waiters); n > 0 {
			w := b.waiters[0]
			b.waiters = slices.Delete(b.waiters, 0, 1)
			w.wake <- true
			return
		}
	}
	l.writing = false
	if l.closing {
		l.changed.Broadcast()
	}
}

// writeBatchLocked writes, syncs and applies a batch. Only the writer calls it. It releases mu during disk I/O.
func (l *Log) writeBatchLocked(b *batch) error {
	n := len(b.buf)
	if l.store.keys != nil {
		n += sealedBytes(b.buf[batchHeader:])
	}
	size := blocks(int64(n))
	seg := l.table.segs[len(l.table.segs)-1]
	// A batch that is larger than a segment goes into an empty one and extends the file.
	if (seg.end+size > seg.bytes || seg.number <= l.stale && l.ready != nil) && seg.end > block {
		var err error
		if seg, err = l.switchLocked(); err != nil {
			return err
		}
	}
	number, low := l.number, l.table.segs[0].number
	l.number++
	l.mu.Unlock()

	begun := time.Now()
	buf := &b.buf
	if seg.cipher != nil {
		l.sealed = appendSealed(slices.Grow(l.sealed[:0], int(size))[:batchHeader], seg.cipher, b.buf[batchHeader:])
		buf = &l.sealed
	}
	finishBatch(*buf, seg.seed, number, low)
	*buf = append(*buf, noBytes[:size-int64(n)]...)
	stored := *buf
	if cap(l.sealed) > maxBatch {
		l.sealed = nil
	}
	_, err := seg.file.WriteAt(stored, seg.end)
	if err == nil {
		if !mutant.On(mutant.LogUnsynced) {
			err = seg.file.SyncData()
		}
	}
	took := time.Since(begun)

	l.mu.Lock()
	if err != nil {
		return fmt.Errorf("seglog: write %s: %w", seg.path, err)
	}
	if err := l.table.apply(seg, seg.end+batchHeader, stored[batchHeader:n]); err != nil {
		return fmt.Errorf("seglog: %s at %d: %w", seg.path, seg.end, err)
	}
	seg.end += size
	seg.bytes = max(seg.bytes, seg.end)
	l.stats.Batches++
	l.stats.WrittenBytes += size
	l.stats.WriteSeconds += took.Seconds()
	l.stats.SlowestSeconds = max(l.stats.SlowestSeconds, took.Seconds())
	if s := l.table.segs[0]; s != seg && s.live == 0 {
		l.cleanDue = true
		l.changed.Broadcast()
	}
	return nil
}

var noBytes [block]byte

// switchLocked switches to the prepared segment, and waits for it if necessary.
func (l *Log) switchLocked() (*segment, error) {
	for l.ready == nil && l.err == nil {
		l.writerWaiting = true
		l.changed.Broadcast()
		l.changed.Wait()
	}
	l.writerWaiting = false
	if l.err != nil {
		return nil, l.err
	}
	seg := l.ready
	l.ready = nil
	l.table.segs = append(l.table.segs, seg)
	l.stats.Switches++
	l.cleanDue = true
	l.measureLocked() // also wakes prepare
	return seg, nil
}

// failLocked fails the log permanently, wakes all waiters and releases mu.
func (l *Log) failLocked(err error) {
	first := l.err == nil
	if first {
		l.err = err
	}
	l.dropQueueLocked()
	l.mu.Unlock()
	if first && l.o.Fatal != nil {
		l.o.Fatal(err)
	}
}

// dropQueueLocked fails all queued batches with l.err.
func (l *Log) dropQueueLocked() {
	for _, b := range l.queue {
		for _, w := range b.waiters {
			w.err = l.err
			w.wake <- false
		}
	}
	l.queue = nil
	l.changed.Broadcast()
}

// barrier waits until all earlier operations are durable.
func (l *Log) barrier() error {
	l.mu.Lock()
	b, err := l.collectLocked(0)
	if err != nil {
		l.mu.Unlock()
		return err
	}
	return l.waitLocked(b)
}

// Abandon fails the log, so that nothing more is written. Close may still be called.
func (l *Log) Abandon() {
	l.mu.Lock()
	l.abandoned = true
	if l.err == nil {
		l.err = errors.New("seglog: abandoned")
	}
	l.dropQueueLocked()
	l.mu.Unlock()
}

// Close closes the log. All earlier operations are durable when it returns.
func (l *Log) Close() error {
	l.mu.Lock()
	if l.closing {
		l.mu.Unlock()
		return ErrClosed
	}
	l.closing = true
	l.changed.Broadcast()
	for l.writing {
		l.changed.Wait()
	}
	// Write a final empty batch, so that recovery can tell corruption of any earlier batch from a torn write.
	err := l.err
	if err == nil {
		l.writing = true
		err = l.writeLocked(l.batchLocked(0))
		l.mu.Lock()
	}
	if l.abandoned {
		err = nil // the caller already knows
	}
	l.stop = true
	l.changed.Broadcast()
	l.mu.Unlock()
	l.bg.Wait()
	l.async.Wait()
	l.again.Stop()
	return errors.Join(err, l.closeFiles())
}

func (l *Log) closeFiles() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	var errs []error
	all := append(slices.Clone(l.table.segs), l.released...)
	if l.ready != nil {
		all = append(all, l.ready)
	}
	for _, s := range all {
		errs = append(errs, s.close())
	}
	return errors.Join(errs...)
}
