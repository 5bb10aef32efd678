package fsm

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm/field"
	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/fsm/mvcc"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/txn"
	"github.com/impossibledb/idb/txn/hlc"
)

// Erase removes the oldest versions of documents regardless of horizons and leases, with their index entries and
// their IDs in change records. It also writes a checkpoint and clears the metadata of earlier entries.
//
//	| epoch, n uvarint | that many: partition, collection uvarint | length uvarint, ID | through u64 | newest u8 |
//
// CodeUnavailable means that something is left. Repeating the command continues the work.
type Erase struct {
	Epoch placement.Epoch
	Items []Erasure
}

// Erasure names the versions of one document. With collection 0 it names a stored result (see Stored),
// which loses its document and its error text.
type Erasure struct {
	Partition  placement.PartitionID
	Collection placement.CollectionID
	ID         string
	Through    hlc.Timestamp // the versions up to it are removed
	Newest     NewestRule
}

// NewestRule determines whether an Erasure may remove the newest version, and with it the ID.
type NewestRule uint8

// The numbers are on disk.
const (
	KeepNewest     NewestRule = 0
	EraseTombstone NewestRule = 1 // if it is a deletion and nothing older is left, also after Through
	EraseNewest    NewestRule = 2 // also if it is a document, which is safe only in a dropped collection
)

const (
	// eraseVersions and eraseBytes bound the work of one entry: per document, and in all.
	eraseVersions = 4096
	eraseBytes    = 8 << 20
	// erasedPrefix begins the ID of a tombstone that stands for the deletion of an erased ID. No document
	// has such an ID, and it sorts after all others.
	erasedPrefix = "\xf8\xff\xff"
)

func isErased(id string) bool { return strings.HasPrefix(id, erasedPrefix) }

func (e *Erase) append(dst []byte) []byte {
	dst = binary.AppendUvarint(binary.AppendUvarint(dst, uint64(e.Epoch)), uint64(len(e.Items)))
	for _, x := range e.Items {
		dst = binary.AppendUvarint(binary.AppendUvarint(dst, uint64(x.Partition)), uint64(x.Collection))
		dst = binary.BigEndian.AppendUint64(field.AppendBytes(dst, x.ID), uint64(x.Through))
		dst = append(dst, byte(x.Newest))
	}
	return dst
}

func (d *entryDecoder) erase() *Erase {
	e := &Erase{Epoch: placement.Epoch(d.Uvarint())}
	for range d.Count(3+8+1, len(d.B)) {
		x := Erasure{Partition: placement.PartitionID(d.Uvarint32()), Collection: placement.CollectionID(d.Uvarint32())}
		x.ID, x.Through, x.Newest = d.Text(api.MaxIDBytes), d.Time(), NewestRule(d.U8())
		if x.Newest > EraseNewest {
			d.Stop(fmt.Errorf("an erasure with rule %d: %w", x.Newest, ErrNewer))
		}
		e.Items = append(e.Items, x)
	}
	return e
}

// eraser holds the state of one Erase. It reads the rows from before its entry, which has no other command.
type eraser struct {
	*applier
	rows  *mvcc.Reader
	bytes int
	// changes has the ID that replaces that of each removed version in the change records. Readers skip
	// an empty one.
	changes map[countKey]map[versionID]string
	results map[placement.PartitionID]map[string]bool
}

type versionID struct {
	at hlc.Timestamp
	id string
}

func (a *applier) erase(e *Erase, r *Result) (err error) {
	reject := func(code api.Code, detail string) {
		r.Wire.Error, r.Detail = &api.Error{Code: code, Epoch: uint64(a.meta.epoch)}, detail
	}
	if a.level() < placement.Level4 || a.commands > 1 {
		reject(api.CodeUnavailable, "an erasure needs cluster level 4, and a log entry of its own (retry)")
		return nil
	}
	for _, item := range e.Items {
		if !a.view.check(item.Partition, e.Epoch) {
			reject(api.CodeStaleEpoch, a.view.notOwnedDetail(a.m.group, item.Partition, e.Epoch))
			return nil
		}
	}
	x := &eraser{applier: a, changes: map[countKey]map[versionID]string{}, results: map[placement.PartitionID]map[string]bool{}}
	if x.rows, err = a.read(); err != nil {
		return err
	}
	for i, item := range e.Items {
		if item.Collection == 0 {
			put(x.results, item.Partition, item.ID, true)
			continue
		}
		done, err := x.document(&item, fmt.Sprintf("%s%d.%d.%d", erasedPrefix, a.m.group, a.meta.applied, i))
		if err != nil {
			return err
		}
		if !done {
			reject(api.CodeUnavailable, "the erasure has more to remove (retry)")
		}
	}
	if len(x.changes) > 0 {
		a.moved, a.erased = true, true // the caches may have what is removed
		a.m.heads.reset()
	}
	a.forceCheckpoint = true
	start, end := mvcc.KindSpan(a.m.group, mvcc.KindMetadata)
	return errors.Join(x.rewriteChanges(), x.rewriteResults(), a.deleteRange(start, end))
}

func put[A, B comparable, V any](m map[A]map[B]V, a A, b B, v V) {
	if m[a] == nil {
		m[a] = map[B]V{}
	}
	m[a][b] = v
}

// document removes versions oldest first, so the remaining history has no gap. If the last one that it
// removes is the end of the document, a tombstone with the placeholder as its ID takes its place.
func (x *eraser) document(e *Erasure, placeholder string) (done bool, err error) {
	k, doc := countKey{e.Partition, e.Collection}, mvcc.AppendDocument(nil, x.m.group, e.Partition, e.Collection, e.ID)
	times, err := x.rows.Oldest(doc, eraseVersions+1)
	if err != nil || len(times) == 0 || hasKey(x.changes[k], versionID{times[0], e.ID}) {
		return true, err
	}
	n, entries := x.countsOf(k), map[string]bool{}
	var last mvcc.Row
	remaining, done := hlc.Max, true // the timestamp of the oldest version that stays
	for i, at := range times {
		row, _, err := x.rows.AtTime(doc, at)
		if err != nil {
			return false, err
		}
		newest, named := i == len(times)-1, at <= e.Through || mutant.On(mutant.EraseTooFar)
		removes := named && (!newest || e.Newest == EraseNewest) || newest && row.Deleted && e.Newest != KeepNewest
		// A prepared transaction may be about to supersede the newest version.
		locked := newest && (x.m.txns.blocks(e.Partition, e.Collection, e.ID) != nil ||
			x.m.txns.filterHolder(e.Collection, e.ID, txn.ID{}, row.Body) != nil)
		if done = !(named || removes) || !locked && i < eraseVersions && x.bytes < eraseBytes; !done || !removes {
			remaining = at
			break
		}
		x.bytes += len(doc) + len(row.Body) + x.listEntries(entries, e, &row)
		if n.rows--; newest && !row.Deleted {
			n.docs, n.bytes = n.docs-1, n.bytes-uint64(len(e.ID)+len(row.Body))
		}
		put(x.changes, k, versionID{at, e.ID}, "")
		last = row
		if err := x.delete(mvcc.AppendTime(bytes.Clone(doc), at)); err != nil {
			return false, err
		}
	}
	if last.Version == 0 {
		return done, nil
	}
	if last.Deleted || remaining == hlc.Max {
		n.rows++
		x.changes[k][versionID{last.Updated, e.ID}], x.garbageAt[k] = placeholder, 0
		key := mvcc.AppendTime(mvcc.AppendDocument(nil, x.m.group, e.Partition, e.Collection, placeholder), last.Updated)
		err = errors.Join(x.set(key, mvcc.AppendRow(nil, &mvcc.Row{Version: last.Version, Deleted: true})), x.setCollectedVersion(k, last.Version))
	}
	x.setCounts(k, n)
	for _, entry := range slices.Sorted(maps.Keys(entries)) {
		err = errors.Join(err, x.trimEntry([]byte(entry), remaining))
	}
	// The target of a move updates its indexes only for versions that arrive, so the move starts again.
	if d, leaving := x.m.exports.Load(e.Partition); leaving {
		d.(*PartitionExport).broken.Store(true)
	}
	return done, err
}

func hasKey(m map[versionID]string, k versionID) bool {
	_, ok := m[k]
	return ok
}

// listEntries adds the index entries of a version to a set, and returns their size.
func (x *eraser) listEntries(entries map[string]bool, e *Erasure, row *mvcc.Row) (size int) {
	set := x.view.indexes.Get(e.Collection)
	if set == nil {
		return 0
	}
	for _, index := range set.list {
		index.KeysOfVersion(&x.indexKeys.now, e.ID, row.Body, timesOf(row))
		for _, key := range x.indexKeys.now.List() {
			entry := mvcc.AppendEntry(nil, x.m.group, index.id, key, e.Partition, e.ID)
			entries[string(entry)], size = true, size+len(entry)
		}
	}
	return size
}

// trimEntry makes the history of an index entry begin at a timestamp.
func (x *eraser) trimEntry(entry []byte, from hlc.Timestamp) error {
	current := from != hlc.Max // the next version is the one in effect at from
	return x.rows.Each(entry, mvcc.AppendEnd(nil, entry), func(key, value []byte) error {
		e, err := mvcc.DecodeEntry(key[groupBytes:], value)
		if err != nil || e.Time > from {
			return err
		}
		if err = x.delete(key); err == nil && current && !e.Deleted {
			err = x.set(mvcc.AppendTime(bytes.Clone(entry), from), value)
		}
		current = false
		return err
	})
}

// rewriteChanges replaces the IDs of removed versions, in memory and in the rows of earlier checkpoints.
func (x *eraser) rewriteChanges() error {
	buffered := &x.m.metadata.changes
	for i := range buffered.all {
		c := &buffered.all[i]
		if id, ok := x.changes[c.key][versionID{c.at, string(buffered.id(c))}]; ok {
			c.from = uint32(len(buffered.ids))
			buffered.ids = append(buffered.ids, id...)
			c.to = uint32(len(buffered.ids))
		}
	}
	for _, k := range slices.SortedFunc(maps.Keys(x.changes), countKey.compare) {
		first, last := hlc.Max, hlc.Timestamp(0)
		for v := range x.changes[k] {
			first, last = min(first, v.at), max(last, v.at)
		}
		start, end := mvcc.ChangesSpan(x.m.group, k.partition, k.collection, first, hlc.Max)
		err := x.rows.EachLazy(start, end, func(key []byte, value func() ([]byte, error)) (more bool, err error) {
			span, keyErr := mvcc.DecodeChangesKey(key)
			row, err := value()
			if err := errors.Join(keyErr, err); err != nil {
				return false, err
			}
			var list []byte
			n, after := uint64(0), span.After
			err = eachChange(&span, row, func(at hlc.Timestamp, id []byte) {
				if replaced, ok := x.changes[k][versionID{at, string(id)}]; ok {
					id = []byte(replaced)
				}
				list = field.AppendBytes(binary.AppendUvarint(list, uint64(at-after)), id)
				n, after = n+1, at
			})
			if next := append(binary.AppendUvarint([]byte{changesFormat}, n), list...); err == nil && !bytes.Equal(next, row) {
				err = x.set(key, next)
			}
			return span.Last <= last || span.After+1 == span.Last, err // late changes lie between the other rows
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// rewriteResults strips the named results. A retry still gets the outcome of its first attempt.
func (x *eraser) rewriteResults() error {
	for _, p := range slices.Sorted(maps.Keys(x.results)) {
		for _, kind := range resultRowKinds {
			start, end := mvcc.PartitionSpan(x.m.group, kind, p)
			if err := x.rows.Each(start, end, func(key, row []byte) error { return x.rewriteResultRow(p, key, row) }); err != nil {
				return err
			}
		}
	}
	return nil
}

func (x *eraser) rewriteResultRow(p placement.PartitionID, key, row []byte) error {
	var list, result []byte
	n, changed := uint64(0), false
	err := eachResult(p, key, row, func(k requestKey, stored []byte) (err error) {
		if result = stored; x.results[p][string(k[4:])] && resultKindOf(stored) == ofRequest {
			var r Result
			err = decodeResult(stored, &r)
			r.Detail = ""
			result, changed = appendResult(nil, &r, false), true
		}
		n, list = n+1, field.AppendBytes(append(list, k[4:]...), result)
		return err
	})
	switch {
	case err != nil || !changed:
		return err
	case mvcc.Kind(key[groupBytes]) == mvcc.KindRequest:
		return x.set(key, append([]byte{smallFormat}, result...))
	}
	return x.set(key, append(binary.AppendUvarint([]byte{resultsFormat}, n), list...))
}

// dropDerived drops the caches and statistics that were computed from versions that may be erased.
func (m *Machine) dropDerived(clock hlc.Timestamp) {
	m.columnGeneration.Store(m.engine.Columns().NewGeneration())
	m.images.reset()
	m.totals.mu.Lock()
	m.totals.known, m.totals.bytes, m.totals.erased = nil, 0, clock
	m.totals.mu.Unlock()
	m.stats.mu.Lock()
	defer m.stats.mu.Unlock()
	for id := range m.stats.of {
		m.stats.of[id], m.stats.pending[id] = new(indexStats), struct{}{}
	}
}
