package fsm

import (
	"bytes"
	"sync"

	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/fsm/mvcc"
	"github.com/impossibledb/idb/txn/hlc"
)

// writtenRows lists the keys of the documents and index entries that the latest log entries have written. The leader
// uses it to validate reads (Machine.ValidateReadSet). Every replica maintains the list, so that a new leader has it
// too.
//
// Invariant: the list has every row that an entry after from has written, and every index entry and document of an
// owned partition with a version after floor.
type writtenRows struct {
	mu    sync.RWMutex
	from  uint64        // guarded by mu
	floor hlc.Timestamp // guarded by mu
	rows  []writtenRow  // guarded by mu; oldest first
	size  int           // guarded by mu; bytes of the keys
}

type writtenRow struct {
	index  uint64        // the last log entry of the batch that wrote the row
	key    string        // without the group and the timestamp
	latest hlc.Timestamp // the maximum timestamp of this row and all earlier rows in the list
}

// Limits of the list. At 5,000 updates per second it covers about one second.
const (
	maxWritten      = 4096
	maxWrittenBytes = 512 << 10
)

// reset empties the list, which then starts after applied. No stored version may be after floor.
func (w *writtenRows) reset(applied uint64, floor hlc.Timestamp) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.from, w.floor, w.rows, w.size = applied, floor, nil, 0
}

// latestVersion bounds the timestamps of the stored versions. Those of a partition that the group does not
// own may be after its clock.
func (v *view) latestVersion(clock hlc.Timestamp) hlc.Timestamp {
	for _, m := range v.moves {
		if m.phase != MoveOver && m.phase != MoveFenced {
			return hlc.Max
		}
	}
	return clock
}

// add lists the rows of a batch whose last log entry has this index.
func (w *writtenRows) add(index uint64, batch *rowKeys) {
	if len(batch.ends) == 0 && batch.unlisted == 0 {
		return
	}
	all, start := string(batch.keys), 0
	w.mu.Lock()
	defer w.mu.Unlock()
	w.floor = max(w.floor, batch.unlisted)
	var latest hlc.Timestamp
	if len(w.rows) > 0 {
		latest = w.rows[len(w.rows)-1].latest
	}
	for i, end := range batch.ends {
		latest = max(latest, batch.times[i])
		w.rows = append(w.rows, writtenRow{index, all[start:end], latest})
		start = end
	}
	w.size += len(all)
	gone := 0
	for len(w.rows)-gone > maxWritten || w.size > maxWrittenBytes {
		w.from, w.floor = w.rows[gone].index, max(w.floor, w.rows[gone].latest)
		w.size -= len(w.rows[gone].key)
		gone++
	}
	w.rows = w.rows[gone:]
}

// any reports whether fn is true for a row that was written after the entry since. known is false if the list does
// not reach back that far.
func (w *writtenRows) any(since uint64, fn func(key string) bool) (hit, known bool) {
	w.mu.RLock()
	defer w.mu.RUnlock()
	if since < w.from && !mutant.On(mutant.LookListEndless) {
		return false, false
	}
	for i := len(w.rows) - 1; i >= 0 && w.rows[i].index > since; i-- {
		if fn(w.rows[i].key) {
			return true, true
		}
	}
	return false, true
}

// maxCompared is how many rows untouched compares with a range. More would cost as much as a short scan.
const maxCompared = 1024

// untouched reports whether the list proves that no row of [start, end) has a version after at.
// Both keys have the group.
func (w *writtenRows) untouched(start, end []byte, at hlc.Timestamp) bool {
	w.mu.RLock()
	defer w.mu.RUnlock()
	if at < w.floor && !mutant.On(mutant.SearchListEndless) {
		return false
	}
	start, end = start[groupBytes:], end[groupBytes:]
	for i := len(w.rows) - 1; i >= 0 && w.rows[i].latest > at; i-- {
		if len(w.rows)-i > maxCompared || mayHaveVersionIn(stringBytes(w.rows[i].key), start, end) {
			return false
		}
	}
	return true
}

// mayHaveVersionIn reports whether some timestamp puts a key into [start, end). Clients send the bounds of index
// ranges, so a bound can lie between the versions of a key.
func mayHaveVersionIn(key, start, end []byte) bool {
	startsWithin := bytes.HasPrefix(start, key) && !mutant.On(mutant.SearchBoundUntimed)
	return startsWithin || isBetween(key, start, end)
}

func isBetween(key, start, end []byte) bool {
	return bytes.Compare(key, start) >= 0 && bytes.Compare(key, end) < 0
}

// eachAfter visits the rows that may have a version after at. It reports whether the list has all of them.
func (w *writtenRows) eachAfter(at hlc.Timestamp, visit func(key string)) (known bool) {
	w.mu.RLock()
	defer w.mu.RUnlock()
	if at < w.floor {
		return false
	}
	for i := len(w.rows) - 1; i >= 0 && w.rows[i].latest > at; i-- {
		visit(w.rows[i].key)
	}
	return true
}

// rowKeys is a list of keys in one buffer.
type rowKeys struct {
	keys  []byte
	ends  []int
	times []hlc.Timestamp // of the versions

	unlisted hlc.Timestamp // the latest version that unlist has removed
}

// add appends a row's key, which has the group and no timestamp.
func (r *rowKeys) add(key []byte, at hlc.Timestamp) {
	r.keys = append(r.keys, key[groupBytes:]...)
	r.ends, r.times = append(r.ends, len(r.keys)), append(r.times, at)
}

// hasNewer reports whether a version after at lies in [start, end). Both keys have the group. It compares the same
// keys as mvcc.Reader.FirstNewer, which a replica uses if the version is in an earlier batch.
func (r *rowKeys) hasNewer(start, end []byte, at hlc.Timestamp) bool {
	start, end = start[groupBytes:], end[groupBytes:]
	var version []byte
	from := 0
	for i, to := range r.ends {
		key := r.keys[from:to]
		from = to
		if r.times[i] <= at || !mayHaveVersionIn(key, start, end) {
			continue
		}
		version = mvcc.AppendTime(append(version[:0], key...), r.times[i])
		if isBetween(version, start, end) || mutant.On(mutant.SearchBoundUntimed) {
			return true
		}
	}
	return false
}

// unlist removes the keys, although their rows are written.
func (r *rowKeys) unlist() {
	latest := r.unlisted
	for _, at := range r.times {
		latest = max(latest, at)
	}
	r.clear()
	r.unlisted = latest
}

func (r *rowKeys) clear() {
	r.unlisted = 0
	if r.keys, r.ends, r.times = r.keys[:0], r.ends[:0], r.times[:0]; cap(r.keys) > 1<<20 {
		*r = rowKeys{}
	}
}
