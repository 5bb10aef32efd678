package fsm

import (
	"bytes"
	"encoding/binary"
	"strings"

	"github.com/impossibledb/idb/fsm/index"
	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/fsm/mvcc"
	"github.com/impossibledb/idb/placement"
)

// The cache of newest versions also caches the entries of single index keys, under the prefix that those entries
// share. A lookup of one key fills the cache, as a read of a document does. Apply invalidates each key for which it
// writes an entry.

// keyHeader is the length of what precedes the indexed key in an index entry: group, kind and index.
const keyHeader = groupBytes + 1 + 4

// invalidateKeys removes the batch's index keys from the cache. It runs after the batch's rows are listed, and before
// the batch is published.
func (a *applier) invalidateKeys() {
	if mutant.On(mutant.KeyRemembered) {
		return
	}
	from := 0
	for _, to := range a.points.ends {
		a.key = append(binary.BigEndian.AppendUint32(a.key[:0], uint32(a.m.group)), a.points.keys[from:to]...)
		a.m.newest.Invalidate(a.key)
		from = to
	}
}

// cachedEntries calls fn with the entries of one key, and reports whether they were cached.
func (s *snapshot) cachedEntries(in int, x placement.IndexID, key []byte, fn func(IndexEntry) (more bool)) (ok bool, err error) {
	// As for a document, check that the read is allowed before using the cache.
	inPartitions, err := s.rangePartitions(in)
	if err != nil {
		return false, err
	}
	row, ok := s.m.newest.Get(s.appendPoint(x, key), 0, s.list)
	if !ok {
		return false, nil
	}
	s.list = nil // fn may search too
	mvcc.EntryList(row.Body).Each(x, key, func(e mvcc.Entry) bool {
		s.recent++
		return !s.inRange(in, inPartitions, &e) || fn(e)
	})
	s.list = row.Body[:0]
	return true, nil
}

// cacheEntries caches all entries of one key, as read from the engine.
func (s *snapshot) cacheEntries(x placement.IndexID, key []byte, all mvcc.EntryList) {
	point := s.appendPoint(x, key)
	s.m.newest.Fill(point, &mvcc.Row{Body: all}, func() bool {
		hit, known := s.m.written.any(s.since, func(row string) bool { return strings.HasPrefix(row, string(point[groupBytes:])) })
		return hit || !known
	})
}

func (v *readState) appendPoint(x placement.IndexID, key []byte) []byte {
	v.key = append(mvcc.AppendNumbered(v.key[:0], v.m.group, mvcc.KindIndex, uint32(x)), key...)
	return v.key
}

// oneKey reports whether a scan reads the current entries of a single key.
func (s *snapshot) oneKey(r *index.Range, reverse bool) bool { return r.Whole && !reverse && s.at == 0 }

// gather appends an entry to the list of one key. It returns nil if the list is too large to cache, or if the entry
// has another key.
func gather(all mvcc.EntryList, key []byte, e *mvcc.Entry) mvcc.EntryList {
	if all == nil || len(all) > maxKnownEntries || !bytes.Equal(e.Key, key) {
		return nil
	}
	return all.Add(e)
}

// maxKnownEntries limits the cached bytes of one key.
const maxKnownEntries = 4 << 10
