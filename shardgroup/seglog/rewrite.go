package seglog

import (
	"context"
	"slices"
	"time"

	"github.com/impossibledb/idb/fsm/crypt"
	"github.com/impossibledb/idb/fsm/vfs"
)

// rewritePoll is how often Rewrite advances the log and checks its progress.
const rewritePoll = 10 * time.Millisecond

// Rewrite returns when all current segment files are deleted, including the free and the prepared ones. Their live
// records are relocated to new files, under the active data key. Appends continue meanwhile.
func (l *Log) Rewrite(ctx context.Context) error {
	// A relocation that was queued before its entry was truncated must not be written to a new file.
	if err := l.barrier(); err != nil {
		return err
	}
	l.mu.Lock()
	stale := l.table.segs[len(l.table.segs)-1].number + 1
	l.stale = stale
	l.mu.Unlock()
	for {
		// A batch makes the writer leave a stale segment.
		if err := l.barrier(); err != nil {
			return err
		}
		l.mu.Lock()
		l.cleanDue = true
		l.changed.Broadcast()
		passed := l.table.segs[0].number > stale
		l.mu.Unlock()
		names, err := l.store.fs.List(l.store.dir)
		if err != nil {
			return err
		}
		if passed && !slices.ContainsFunc(names, func(name string) bool {
			number, ok := parseName(name)
			return ok && number <= stale
		}) {
			return vfs.SyncDir(l.store.fs, l.store.dir)
		}
		select {
		case <-time.After(rewritePoll):
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// reusableLocked reports whether the old bytes of a free segment may stay behind a new header.
func (l *Log) reusableLocked(s *segment) bool {
	return s.number > l.stale && s.key() == l.store.keys.Active()
}

// AddUsage counts the segment files under their data keys.
func (l *Log) AddUsage(u crypt.Usage) error {
	return u.Add(l.store.fs, l.store.dir, func(name string) (int64, bool) {
		_, ok := parseName(name)
		return segmentHeader, ok
	})
}
