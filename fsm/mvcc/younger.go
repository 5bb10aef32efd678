package mvcc

import (
	"bytes"
	"errors"
	"math"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/sstable"

	"github.com/impossibledb/idb/txn/hlc"
)

// The engine notes for every block of a table, and for the whole table, between which
// timestamps its versions lie. So a search for young versions passes over old blocks. Tables
// that an earlier release has written lack the notes, and are searched whole.
const timesProperty = "idb.times"

// walkedKeys is how many keys a search looks at before it pays to begin anew with the notes.
const walkedKeys = 100

func collectTimes() pebble.BlockPropertyCollector {
	return sstable.NewBlockIntervalCollector(timesProperty, versionTimes{}, nil)
}

// versionTimes tells the engine the timestamp of a version of a document or an index entry.
type versionTimes struct{}

// MapPointKey says the same of a version and of its removal: neither is passed over without the other.
func (versionTimes) MapPointKey(key pebble.InternalKey, _ []byte) (sstable.BlockInterval, error) {
	k := key.UserKey
	if len(k) < min(minDocKey, minEntryKey) || Kind(k[groupBytes]) != KindDocument && Kind(k[groupBytes]) != KindIndex {
		return sstable.BlockInterval{}, nil
	}
	t := uint64(timeOf(k))
	return sstable.BlockInterval{Lower: t, Upper: t + 1}, nil
}

func (versionTimes) MapRangeKeys(sstable.Span) (sstable.BlockInterval, error) {
	return sstable.BlockInterval{}, nil // they belong to no row
}

// Younger finds a document, or an index entry, of [start, end) that has a version younger than at,
// a tombstone included: its key without a time, or nil if there is none. Values are not read.
func (r *Reader) Younger(start, end []byte, at hlc.Timestamp) (key []byte, err error) {
	key, rest := r.younger(r.it, start, end, at, walkedKeys)
	if rest == nil {
		return key, r.it.Error()
	}
	young := [2]pebble.BlockPropertyFilter{sstable.NewBlockIntervalFilter(timesProperty, uint64(at)+1, math.MaxUint64, nil)}
	it, err := iteratorOf(r.it).Clone(pebble.CloneOptions{IterOptions: &pebble.IterOptions{LowerBound: rest, UpperBound: end, PointKeyFilters: young[:1]}})
	if err != nil {
		return nil, err
	}
	key, _ = r.younger(it, rest, end, at, math.MaxInt)
	return key, errors.Join(it.Error(), it.Close())
}

// younger looks at so many keys at most. rest is the next one then.
func (r *Reader) younger(it iterator, start, end []byte, at hlc.Timestamp, most int) (key, rest []byte) {
	for ok := it.SeekGE(start); ok && bytes.Compare(it.Key(), end) < 0; ok = it.NextPrefix() {
		k := it.Key()
		if most--; most < 0 {
			return nil, bytes.Clone(k)
		}
		r.Keys++
		if timeOf(k) > at {
			return bytes.Clone(k[:len(k)-suffixBytes]), nil
		}
	}
	return nil, nil
}

// AllYounger lists the index entries of [start, end) that may have a version younger than at: their keys without
// a time, in order. all is false if there are more than limit.
func (r *Reader) AllYounger(start, end []byte, at hlc.Timestamp, limit int) (entries [][]byte, all bool, err error) {
	young := [2]pebble.BlockPropertyFilter{sstable.NewBlockIntervalFilter(timesProperty, uint64(at)+1, math.MaxUint64, nil)}
	it, err := iteratorOf(r.it).Clone(pebble.CloneOptions{IterOptions: &pebble.IterOptions{LowerBound: start, UpperBound: end, PointKeyFilters: young[:1]}})
	if err != nil {
		return nil, false, err
	}
	for ok := it.First(); ok && len(entries) <= limit; ok = it.Next() {
		r.Keys++
		if k := it.Key(); timeOf(k) > at && (entries == nil || !isVersion(k, entries[len(entries)-1])) {
			entries = append(entries, bytes.Clone(k[:len(k)-suffixBytes]))
		}
	}
	return entries, len(entries) <= limit, errors.Join(it.Error(), it.Close())
}
