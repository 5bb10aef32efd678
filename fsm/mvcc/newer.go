package mvcc

import (
	"bytes"
	"errors"
	"math"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/sstable"

	"github.com/impossibledb/idb/txn/hlc"
)

// A block property records the range of the version timestamps in each block of a table, and in the whole table. So a
// search for recent versions skips old blocks. Tables from earlier releases lack the property, and are searched
// completely.
const timesProperty = "idb.times"

// unfilteredKeys is the number of keys that a search examines before it is worth opening a filtered iterator.
const unfilteredKeys = 100

func collectTimes() pebble.BlockPropertyCollector {
	return sstable.NewBlockIntervalCollector(timesProperty, versionTimes{}, nil)
}

// versionTimes maps a version of a document or of an index entry to its timestamp, for the block property.
type versionTimes struct{}

// MapPointKey maps a version and its deletion to the same interval, so that neither is skipped without the other.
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

// FirstNewer returns the first document or index entry in [start, end) that has a version after at, including a
// tombstone. The result is its key without the timestamp, or nil. Values are not read.
func (r *Reader) FirstNewer(start, end []byte, at hlc.Timestamp) (key []byte, err error) {
	key, rest := r.firstNewer(r.it, start, end, at, unfilteredKeys)
	if rest == nil {
		return key, r.it.Error()
	}
	young := [2]pebble.BlockPropertyFilter{sstable.NewBlockIntervalFilter(timesProperty, uint64(at)+1, math.MaxUint64, nil)}
	it, err := iteratorOf(r.it).Clone(pebble.CloneOptions{IterOptions: &pebble.IterOptions{LowerBound: rest, UpperBound: end, PointKeyFilters: young[:1]}})
	if err != nil {
		return nil, err
	}
	key, _ = r.firstNewer(it, rest, end, at, math.MaxInt)
	return key, errors.Join(it.Error(), it.Close())
}

// firstNewer examines up to limit keys. If it stops there, rest is the next key.
func (r *Reader) firstNewer(it iterator, start, end []byte, at hlc.Timestamp, limit int) (key, rest []byte) {
	for ok := it.SeekGE(start); ok && bytes.Compare(it.Key(), end) < 0; ok = it.NextPrefix() {
		k := it.Key()
		if limit--; limit < 0 {
			return nil, bytes.Clone(k)
		}
		r.Keys++
		if timeOf(k) > at {
			return bytes.Clone(k[:len(k)-suffixBytes]), nil
		}
	}
	return nil, nil
}

// AllNewer lists the index entries in [start, end) that may have a version after at, as keys without a timestamp, in
// order. all is false if there are more than limit.
func (r *Reader) AllNewer(start, end []byte, at hlc.Timestamp, limit int) (entries [][]byte, all bool, err error) {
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
