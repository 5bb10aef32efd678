package seglog

import (
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/impossibledb/idb/fsm/vfs"
)

// Open recovers the log in dir, or creates one. It syncs the last batch before it relies on it: a killed process can
// leave a batch in the page cache, which the next process reads but a power failure would lose.
func Open(fs vfs.FS, dir string, o Options) (*Log, error) {
	l := &Log{
		o:     o.withDefaults(),
		store: store{fs: fs, dir: dir, salt: randomSalt, owner: o.Owner, keys: o.Keys},
		table: newTable(),
	}
	if err := l.open(); err != nil {
		return nil, err
	}
	return l, nil
}

func (l *Log) open() error {
	l.changed = sync.NewCond(&l.mu)
	l.again = time.AfterFunc(time.Hour, func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.due = true
		l.changed.Broadcast()
	})
	l.again.Stop()
	if err := vfs.MakeDir(l.store.fs, l.store.dir); err != nil {
		return fmt.Errorf("seglog: create %s: %w", l.store.dir, err)
	}
	r := recovery{l: l}
	if err := r.run(); err != nil {
		r.closeAll()
		return fmt.Errorf("seglog: open %s: %w", l.store.dir, err)
	}
	l.bg.Add(2)
	go l.prepare()
	go l.clean()
	// Write the first batch of the new segment. Once it is durable, a batch that recovery discarded can never become
	// valid again.
	if err := l.barrier(); err != nil {
		return errors.Join(err, l.Close())
	}
	return nil
}

// recovery rebuilds the table from the segment files in a directory.
type recovery struct {
	l     *Log
	found []*segment       // by number
	bad   map[uint64]error // segments with a corrupt header
}

func (r *recovery) closeAll() {
	for _, s := range append(r.found, r.l.table.segs...) {
		_ = s.close() // nothing was written, or it was synced
	}
}

func (r *recovery) run() error {
	if err := r.list(); err != nil {
		return err
	}
	last, err := r.last()
	if err != nil {
		return err
	}
	l := r.l
	next, newest := uint64(1), uint64(0)
	if last >= 0 {
		newest = r.found[last].number
		if next, err = r.replay(last); err != nil {
			return err
		}
	} else if l.o.Existing {
		return fmt.Errorf("no batch is left of a log that was begun (%w)", ErrDamaged)
	}
	// The segments after the last batch were only prepared, or have a torn first batch.
	var empty []*segment
	for _, s := range r.found {
		if s.number <= newest {
			continue
		}
		if err := r.bad[s.number]; err != nil {
			return err
		}
		// These segments are removed newest first. So a gap means that a file was removed externally, and it may have
		// had entries.
		if want := newest + 1 + uint64(len(empty)); s.number != want {
			return fmt.Errorf("log segment %s is missing (%w)", l.store.path(segmentName(want)), ErrDamaged)
		}
		if err := s.checkTorn(s.window(), block, next); err != nil {
			return err
		}
		empty = append(empty, s)
	}
	l.number = next
	return r.begin(newest+1, empty)
}

// list opens every file.
func (r *recovery) list() error {
	fs, d := r.l.store.fs, &r.l.store
	names, err := fs.List(d.dir)
	if err != nil {
		return err
	}
	slices.Sort(names)
	r.bad = make(map[uint64]error)
	var unknownFiles []string
	for _, name := range names {
		if name == tempName {
			if err := fs.Remove(d.path(name)); err != nil {
				return err
			}
			continue
		}
		number, ok := parseName(name)
		if !ok {
			if strings.HasPrefix(name, "MANIFEST-") || name == "CURRENT" || strings.HasPrefix(name, "marker.") {
				return errors.New("the log has the format of an earlier version, which this one does not read (use the version that wrote it)")
			}
			if strings.HasSuffix(strings.ToLower(name), segmentSuffix) && !strings.HasPrefix(name, ".") {
				return fmt.Errorf("%s is named like a log segment and is none (segments are named %s; give it the name it had, or move it away if it is a copy)", name, segmentName(1))
			}
			unknownFiles = append(unknownFiles, name)
			continue
		}
		s, err := d.openSegment(number)
		if s != nil {
			r.found = append(r.found, s)
		}
		switch {
		case errors.Is(err, ErrDamaged) && s != nil:
			r.bad[number] = err
		case err != nil:
			return err
		}
	}
	if len(unknownFiles) > 0 {
		r.l.o.Logger.Warn("files that are no part of the log are left alone", "dir", d.dir, "files", unknownFiles)
	}
	return r.owners()
}

// owners rejects a segment without an owner that follows one with an owner. The log has written its owner ever since,
// so that segment came from elsewhere.
func (r *recovery) owners() error {
	named := false
	for _, s := range r.found {
		if named && s.owner == 0 && r.bad[s.number] == nil {
			return fmt.Errorf("log segment %s is %w", s.path, ErrForeign)
		}
		named = named || s.owner != 0
	}
	return nil
}

// last returns the index in found of the newest segment that has a batch, or -1.
func (r *recovery) last() (int, error) {
	for i := len(r.found) - 1; i >= 0; i-- {
		s := r.found[i]
		if r.bad[s.number] != nil {
			continue
		}
		_, _, ok, err := s.batchAt(s.window(), block)
		if err != nil {
			return 0, fmt.Errorf("log segment %s: %w", s.path, err)
		}
		if ok {
			return i, nil
		}
	}
	return -1, nil
}

// replay applies all batches up to the end of the log, which is in segment found[last], and makes that end durable.
// It returns the number of the next batch.
func (r *recovery) replay(last int) (uint64, error) {
	t, w := r.l.table, r.found[last].window()
	var low uint64
	var lastAt int64
	tail := r.found[last]
	end, next, err := tail.scan(w, 0, math.MaxUint64, func(h header, at int64, _ []byte) error {
		low, lastAt = h.low, at
		return nil
	})
	if err != nil {
		return 0, err
	}
	if err := tail.checkTorn(w, end, next); err != nil {
		return 0, err
	}
	if torn, err := w.bytes(end, batchHeader); err == nil {
		if _, ok, _ := decodeBatchHeader(torn, tail.seed); ok {
			r.l.o.Logger.Info("a batch that was being written is cut off", "segment", tail.number, "at", end)
		}
	}
	if low > tail.number {
		return 0, fmt.Errorf("log segment %s at %d: it needs segments from %d on only (%w)", tail.path, lastAt, low, ErrDamaged)
	}

	// The batch that declares segments obsolete must be durable before they are removed.
	if err := r.resyncLastBatch(tail, lastAt, end); err != nil {
		return 0, err
	}
	// Segments below low are obsolete.
	for len(r.found) > 0 && r.found[0].number < low {
		s := r.found[0]
		r.found = r.found[1:]
		last--
		if err := errors.Join(s.close(), r.l.store.fs.Remove(s.path)); err != nil {
			return 0, err
		}
	}
	t.segs = r.found[: last+1 : last+1]
	for i, s := range t.segs {
		if want := low + uint64(i); s.number != want {
			return 0, fmt.Errorf("log segment %s is missing (%w)", r.l.store.path(segmentName(want)), ErrDamaged)
		}
		if err := r.bad[s.number]; err != nil {
			return 0, err
		}
	}
	t.recovering = true
	number := uint64(0)
	for i, s := range t.segs {
		w := s.window()
		upto := uint64(math.MaxUint64)
		if i < last {
			h, _, ok, err := t.segs[i+1].batchAt(t.segs[i+1].window(), block)
			if err != nil {
				return 0, err
			}
			if !ok {
				return 0, fmt.Errorf("log segment %s: its first batch is %w", t.segs[i+1].path, ErrDamaged)
			}
			upto = h.number
		}
		s.end, number, err = s.scan(w, number, upto, func(_ header, at int64, body []byte) error {
			return t.apply(s, at+batchHeader, body)
		})
		if err != nil {
			return 0, err
		}
		if i < last && number != upto {
			return 0, fmt.Errorf("log segment %s at %d: batch %d is %w: the next segment begins with %d", s.path, s.end, number, ErrDamaged, upto)
		}
	}
	if err := t.finish(); err != nil {
		return 0, err
	}
	return next, nil
}

// resyncLastBatch rewrites and syncs the last batch. It may exist only in the page cache, and a failed sync in an
// earlier process may have left its pages marked clean.
func (r *recovery) resyncLastBatch(s *segment, at, end int64) error {
	b := make([]byte, end-at)
	_, err := s.file.ReadAt(b[:min(end, s.bytes)-at], at)
	if err == nil {
		_, err = s.file.WriteAt(b, at)
	}
	if err == nil {
		err = s.file.SyncData()
	}
	if err != nil {
		return fmt.Errorf("log segment %s at %d: %w", s.path, at, err)
	}
	s.bytes = max(s.bytes, end)
	return nil
}

// begin creates the segment for new writes, from a prepared one if possible. The log never appends to a segment that
// an earlier process wrote.
func (r *recovery) begin(number uint64, empty []*segment) (err error) {
	l := r.l
	if number > math.MaxUint32 {
		return errors.New("the log has no numbers left")
	}
	var s, old *segment
	if len(empty) > 0 && l.reusableLocked(empty[0]) {
		old, empty = empty[0], empty[1:]
	}
	// Remove them newest first, and each durably: see run.
	for _, e := range slices.Backward(empty) {
		if err := errors.Join(e.close(), l.store.fs.Remove(e.path), vfs.SyncDir(l.store.fs, l.store.dir)); err != nil {
			return err
		}
	}
	if old != nil {
		old.bytes = max(old.bytes, 2*block)
		s, err = l.store.reuse(old, number)
	} else {
		s, err = l.store.create(number, l.o.MinSegment, func() bool { return false })
	}
	if err != nil {
		return err
	}
	l.table.segs = append(l.table.segs, s)
	return nil
}
