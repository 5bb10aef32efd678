package seglog

import (
	"errors"
	"fmt"
	"math/bits"
	"time"

	"github.com/impossibledb/idb/fsm/vfs"
)

const (
	// keepFree is how many free segments are kept for reuse, in addition to the prepared one.
	keepFree = 4
	// relocateBytes bounds one relocation step, so that concurrent appends are delayed only briefly.
	relocateBytes = 256 << 10
	// cheapFraction: the oldest segment is relocated at once if at most 1/cheapFraction of it is live.
	cheapFraction = 16
	// slack is how many segments of garbage are tolerated, beyond twice the live data, before relocation starts.
	slack = 4
	// stallSlack is how many segments, beyond three times the live data, make appends wait for the cleaner. See
	// measureLocked.
	stallSlack = 2 * slack
	// prepareAgain is the retry interval for preparing a segment when there is no space.
	prepareAgain = 100 * time.Millisecond
)

// segmentBytesLocked returns the size for the next segment. It is large enough to keep the number of files low, and
// small enough that space is freed gradually.
func (l *Log) segmentBytesLocked() int64 {
	var total int64
	for _, s := range l.table.segs {
		total += s.bytes
	}
	n := int64(1) << bits.Len64(uint64(total/16))
	return blocks(min(max(n, l.o.MinSegment), l.o.MaxSegment))
}

// measureLocked decides whether appends must stall for the cleaner. The cleaner's own threshold is lower, so during a
// stall it always has something to free.
func (l *Log) measureLocked() {
	total, live := l.table.usage()
	l.stalled = total > 3*live+stallSlack*l.segmentBytesLocked()
	l.changed.Broadcast()
}

// prepare creates segments ahead of time and deletes surplus free ones.
func (l *Log) prepare() {
	defer l.bg.Done()
	l.mu.Lock()
	for {
		if l.stop || l.err != nil {
			l.mu.Unlock()
			return
		}
		var err error
		unusable := len(l.released) > 0 && !l.reusableLocked(l.released[0]) // the oldest comes first
		switch {
		case !unusable && l.ready == nil && (!l.noSpace || l.due || len(l.released) > 0 && !l.tried):
			l.due, l.tried = false, l.noSpace
			err = l.prepareNextLocked()
		case unusable || len(l.released) > keepFree:
			s := l.released[0]
			l.released = l.released[1:]
			l.mu.Unlock()
			// The directory is not synced. If the file reappears after a crash, recovery sees that it is obsolete.
			err = errors.Join(s.close(), l.store.fs.Remove(s.path))
			l.mu.Lock()
			l.changed.Broadcast()
		default:
			l.changed.Wait()
		}
		if err != nil {
			l.failLocked(fmt.Errorf("seglog: %w", err))
			return
		}
	}
}

// prepareNextLocked creates the next segment, or reuses a free one.
func (l *Log) prepareNextLocked() error {
	want := l.segmentBytesLocked()
	number := l.table.segs[len(l.table.segs)-1].number + 1
	if number > 1<<32-1 {
		return errors.New("the log has no numbers left")
	}
	var old *segment
	for i, s := range l.released {
		if s.bytes >= want && s.bytes <= 2*want || l.noSpace {
			old = s
			l.released = append(l.released[:i:i], l.released[i+1:]...)
			break
		}
	}
	l.mu.Unlock()
	var s *segment
	var err error
	if old != nil {
		s, err = l.store.reuse(old, number)
	} else {
		s, err = l.store.create(number, want, func() bool {
			l.mu.Lock()
			defer l.mu.Unlock()
			return l.writerWaiting || l.stop
		})
	}
	l.mu.Lock()
	if err != nil {
		// Appends continue in the current segment until it is full. Then they block, and the caller's watchdog limits
		// that wait.
		if vfs.NoSpace(err) || vfs.NoDescriptors(err) {
			if !l.noSpace {
				l.o.Logger.Warn("a log segment cannot be prepared now, the log goes on in the one it has", "error", err)
			}
			l.noSpace = true
			l.again.Reset(prepareAgain)
			return nil
		}
		return fmt.Errorf("prepare log segment %d: %w", number, err)
	}
	if old != nil {
		l.stats.Reused++
	}
	l.noSpace, l.tried = false, false
	l.ready = s
	l.changed.Broadcast()
	return nil
}

// clean frees segments, oldest first.
func (l *Log) clean() {
	defer l.bg.Done()
	for {
		l.mu.Lock()
		l.cleaning = false
		l.measureLocked()
		for !l.cleanDue && !l.stalled && !l.closing && l.err == nil {
			l.changed.Wait()
		}
		if l.closing || l.err != nil {
			l.mu.Unlock()
			return
		}
		l.cleanDue, l.cleaning = false, true
		// A truncation may be queued or being written. Wait for it, so that the entries it removes are freed and not
		// relocated.
		pending := len(l.queue) > 0 || l.writing || l.stalled
		l.mu.Unlock()
		var err error
		if pending {
			err = l.barrier()
		}
		for more := true; more && err == nil; {
			if err = l.release(); err == nil {
				more, err = l.relocate()
			}
		}
		if err != nil && !errors.Is(err, ErrClosed) {
			l.mu.Lock()
			l.failLocked(err) // no effect if the log has already failed
			return
		}
	}
}

// release removes the oldest segments from the log if they have no live records. That fact is durable before the
// files are reused or deleted.
func (l *Log) release() error {
	l.mu.Lock()
	var gone []*segment
	for len(l.table.segs) > 1 && l.table.segs[0].live == 0 {
		gone = append(gone, l.table.segs[0])
		l.table.segs = l.table.segs[1:]
	}
	if l.stalled {
		l.measureLocked()
	}
	l.mu.Unlock()
	if len(gone) == 0 {
		return nil
	}
	if err := l.barrier(); err != nil {
		return err
	}
	l.mu.Lock()
	l.released = append(l.released, gone...)
	l.changed.Broadcast()
	l.mu.Unlock()
	return nil
}

// relocate copies some live records from the oldest segment to the newest. It does so if the log uses much more disk
// than its live data, if little of that segment is live, or for Rewrite. Outside Rewrite each copied byte frees at
// least one, so the work is bounded by the bytes appended.
func (l *Log) relocate() (more bool, err error) {
	type item struct {
		group uint32
		index uint64
		place position
	}
	var items []item
	l.mu.Lock()
	oldest := l.table.segs[0]
	total, live := l.table.usage()
	wasteful := total > 2*live+slack*l.segmentBytesLocked() || oldest.live <= oldest.records/cheapFraction || oldest.number <= l.stale
	if len(l.table.segs) < 2 || oldest.live == 0 || !wasteful {
		defer l.mu.Unlock()
		return len(l.table.segs) > 1 && oldest.live == 0, nil
	}
	number, size := uint32(oldest.number), 0
	for id, g := range l.table.groups {
		if g.truncating > 0 {
			continue
		}
		for i, p := range g.positions {
			if p.seg == number && size < relocateBytes {
				items = append(items, item{id, g.base + uint64(i), p})
				size += entryHeader + int(p.size)
			}
		}
	}
	l.mu.Unlock()

	payloads := make([][]byte, len(items))
	for i, it := range items {
		b, ok, err := oldest.read(it.group, it.index, it.place)
		if err != nil {
			return false, err
		}
		if ok {
			payloads[i] = b
		}
	}

	l.mu.Lock()
	b, err := l.collectLocked(size)
	if err != nil {
		l.mu.Unlock()
		return false, err
	}
	moved := len(b.buf)
	for i, it := range items {
		// The entry may have been deleted and rewritten while it was being read. Also skip groups with a truncation
		// in flight: a copy after the truncation record would resurrect the entry.
		g := l.table.group(it.group)
		_, p, ok := l.table.find(it.group, it.index)
		if !ok || p != it.place || g.truncating > 0 || payloads[i] == nil {
			continue
		}
		at := len(b.buf)
		b.buf = append(beginEntry(b.buf, recRelocated, it.group, it.index), payloads[i]...)
		finishEntry(b.buf, at)
	}
	for k, r := range l.table.keys {
		// Write the newest value, which may itself still be in flight.
		if r.size != 0 && r.seg == number && r.value != nil {
			b.buf = appendSet(b.buf, k, r.value)
		}
	}
	moved = len(b.buf) - moved
	l.stats.RelocatedBytes += int64(moved)
	if err := l.waitLocked(b); err != nil {
		return false, err
	}
	return moved > 0, nil
}
