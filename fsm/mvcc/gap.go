package mvcc

import (
	"bytes"

	"github.com/impossibledb/idb/txn/hlc"
)

// Gap is a range of documents or index entries whose newest versions are all deletions.
type Gap struct {
	From, To string        // From <= key < To; the keys have neither the group nor a time
	Deleted  hlc.Timestamp // the latest of the deletions
	Rows     int           // about how many keys it has
}

// Gaps caches the gaps that readers have found, so that later readers skip them.
type Gaps interface {
	// GapAt returns the gap that has a key.
	GapAt(key []byte) (Gap, bool)
	// AddGap reports a gap in the reader's state.
	AddGap(Gap)
}

// minGap is how many steps over deleted keys are worth reporting.
const minGap = 16

// AfterEntry changes the key of an entry or a document, without a timestamp, into one that follows all its versions.
// It modifies the key in place.
func AfterEntry(entry []byte) []byte {
	entry[len(entry)-1]++
	return entry
}

// deletedRun is the consecutive deleted keys that an iterator has just passed, in either direction.
type deletedRun struct {
	steps, rows int
	from, to    []byte
	latest      hlc.Timestamp
}

// add extends the run by a key, without its time, whose newest version is a deletion. If a read at a
// timestamp may skip a gap around the key, add includes that gap and returns true.
func (d *deletedRun) add(gaps Gaps, key []byte, deleted, at hlc.Timestamp) (skip bool) {
	if gaps == nil {
		return false
	}
	key = key[groupBytes:]
	if d.steps == 0 || bytes.Compare(key, d.from) < 0 {
		d.from = append(d.from[:0], key...)
	}
	if d.steps == 0 || bytes.Compare(key, d.to) >= 0 {
		d.to = AfterEntry(append(d.to[:0], key...))
	}
	d.steps, d.rows, d.latest = d.steps+1, d.rows+1, max(d.latest, deleted)
	if d.steps == 1 { // most deleted keys stand alone
		return false
	}
	g, ok := gaps.GapAt(key)
	if !ok || g.Deleted > at {
		return false
	}
	if g.From < string(d.from) {
		d.from = append(d.from[:0], g.From...)
	}
	if g.To > string(d.to) {
		d.to = append(d.to[:0], g.To...)
	}
	d.rows, d.latest = d.rows+g.Rows, max(d.latest, g.Deleted)
	return true
}

// end reports the run if it is long, and begins a new one.
func (d *deletedRun) end(gaps Gaps) {
	if d.steps >= minGap {
		gaps.AddGap(Gap{string(d.from), string(d.to), d.latest, d.rows})
	}
	d.steps, d.rows, d.latest = 0, 0, 0
}
