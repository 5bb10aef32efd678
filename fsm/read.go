package fsm

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm/index"
	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/fsm/mvcc"
	"github.com/impossibledb/idb/fsm/plan"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/txn/hlc"
)

// ReadKey identifies a document, and the epoch by which its read was routed.
type ReadKey struct {
	Partition  placement.PartitionID
	Epoch      placement.Epoch
	Collection placement.CollectionID
	ID         string
}

// At selects the version to read. The zero value selects the newest.
type At struct {
	Version uint64
	Time    hlc.Timestamp // the caller must ensure that this timestamp is closed
}

// readable returns an error if the replica is halted, or the collection was dropped.
func (m *Machine) readable(c placement.CollectionID) error {
	if err := m.Err(); err != nil {
		return newError(api.CodeInternal, "the replica is halted")
	}
	if m.view.Load().isDropped(c) {
		return newError(api.CodeCollectionNotFound, "the collection was dropped")
	}
	return nil
}

// retained returns an error if a timestamp is below the collection's history horizon.
func (m *Machine) retained(c placement.CollectionID, at hlc.Timestamp) error {
	if at != 0 && !mutant.On(mutant.HorizonUnread) && at < m.view.Load().horizons.Get(c) {
		return newError(api.CodeHistoryExpired, "that time is past the retention window")
	}
	return nil
}

// Footprint declares the documents and ranges that a snapshot may read.
type Footprint struct {
	Documents []ReadKey
	Ranges    []Range

	// Throttler, if it is not nil, is called before each row of a range is returned. So a long read can yield to
	// other work.
	Throttler Throttler
}

// Throttler slows down a long read. See Footprint.
type Throttler interface{ Throttle() }

// Range selects the documents of a collection whose IDs have a prefix. An empty prefix selects all.
type Range struct {
	Collection placement.CollectionID
	Prefix     string
	// Partitions to read; nil: all that the group owns. An unowned partition causes CodeStaleEpoch.
	Partitions []placement.PartitionID
	// Epoch is that of the placement map by which the read was routed; 0: not checked.
	Epoch placement.Epoch
	// Reads, if it is not nil, declares that the reader uses only IDs and the fields at these paths. At a timestamp,
	// ByPartition may then omit the other fields, and the versions and timestamps (columns.go).
	Reads []string
	// Expected estimates how many documents the caller will take from Iterate; 0: unknown. Without a timestamp, a
	// short scan may then miss an insert that was not acknowledged when the snapshot was requested.
	Expected int
}

func (f *Footprint) covers(k *ReadKey) bool {
	return slices.ContainsFunc(f.Documents, func(d ReadKey) bool {
		return d.ID == k.ID && d.Partition == k.Partition && d.Collection == k.Collection
	}) || slices.ContainsFunc(f.Ranges, func(r Range) bool {
		return r.Collection == k.Collection && strings.HasPrefix(k.ID, r.Prefix) && r.includes(k.Partition)
	})
}

func (r *Range) includes(p placement.PartitionID) bool {
	found := hasPartition(r.Partitions, p) // a long list is in order
	return found || r.Partitions == nil || slices.Contains(r.Partitions, p)
}

// Intents returns the prepared transactions that have an intent in a footprint (IntentsOn, IntentsIn).
func (m *Machine) Intents(f *Footprint) []Holder {
	out := m.IntentsOn(f.Documents)
	for i := range f.Ranges {
		for _, h := range m.IntentsIn(&f.Ranges[i]) {
			out = addHolder(out, h)
		}
	}
	return out
}

// IsResolved reports whether the group owns a footprint, and no intent in it can commit at or below a timestamp.
func (m *Machine) IsResolved(at hlc.Timestamp, f *Footprint) bool {
	for i := range f.Documents {
		if m.check(f.Documents[i].Partition, f.Documents[i].Epoch) != nil {
			return false
		}
	}
	for i := range f.Ranges {
		if _, err := m.partitions(&f.Ranges[i]); err != nil {
			return false
		}
	}
	return !slices.ContainsFunc(m.Intents(f), func(h Holder) bool { return h.At <= at })
}

// Snapshot reads documents of one group. A shard group returns one when reads of its footprint are linearizable, or
// stable at a timestamp. It rejects reads outside the footprint.
//
// With a timestamp, all reads see the state at that timestamp. Without one, each document is read at some point after
// the snapshot was requested. So one document may show a transaction's write while another does not yet.
//
// Bodies alias the engine's memory. They are valid until the next call of the same method, or until the callback that
// received them returns. A snapshot is not safe for concurrent use. From the first read until Close, it keeps old
// files on disk.
type Snapshot interface {
	// Visit calls fn with each of the footprint's documents, in order. It reads the snapshot's state or, if version
	// is not 0, that version. fn gets CodeNotFound for a missing document, CodeVersionNotFound for a version or
	// timestamp at which it did not exist, and CodeHistoryExpired for one that is no longer retained. If the engine
	// cannot be read, fn is not called for the remaining documents.
	Visit(version uint64, fn func(i int, d api.Document, err error)) error
	// Get is like Visit for one document, which may also lie in one of the ranges.
	Get(k ReadKey, version uint64) (api.Document, error)
	// History lists a document's retained versions below before (0: all), newest first, including tombstones. more
	// reports that older ones are left. The bodies are copies.
	History(k ReadKey, before uint64, limit int, noBody bool) (docs []api.Document, more bool, err error)
	// Iterate calls fn with the documents of the footprint's range number in, ordered by ID, until fn returns false.
	// It starts after an ID (before it, in reverse). An empty ID is no bound. fn may use the snapshot.
	Iterate(in int, after string, reverse bool, fn func(d api.Document) (more bool)) error
	// ByPartition is like Iterate, but reads one partition after the other, which is cheaper. Unless inside is empty,
	// it starts the first partition after that ID. The document is valid until fn returns.
	ByPartition(in int, after, inside string, fn func(p placement.PartitionID, d *api.Document) (more bool)) error
	// Unordered calls fn with the documents of one of the ranges whose IDs lie between two strings, in any
	// order, until it returns false. The document is valid until fn returns.
	Unordered(in int, after, before string, fn func(d *api.Document) (more bool)) error
	// IDAfter estimates, from a sample of the partitions, the ID at which Iterate would be after so many documents
	// or bytes of them, both above 0. At least one document precedes it. It is empty if the sample ends before.
	// before is about how many documents precede it.
	IDAfter(in int, after string, reverse bool, docs, bytes int) (id string, before int, err error)
	// UseScanCache announces a large read of the footprint's only range, at a closed timestamp. It reports whether
	// the documents now come from memory (scancache.go), where Iterate is the cheapest scan.
	UseScanCache() (cached bool, err error)
	// InColumns reports whether ByPartition can read a whole range from cached columns.
	InColumns(in int) (bool, error)
	// Count counts the documents of a range. For a whole collection without a timestamp it reads counters, and also
	// returns the documents' bytes.
	Count(in int) (docs, bytes uint64, err error)
	// Indexes returns the indexes that are complete for a range, ordered by name, and an estimate of the collection's
	// documents in this group.
	Indexes(in int) (indexes []plan.Index, docs uint64, err error)
	// Plans returns the group's plan cache.
	Plans() *plan.Cache
	// Entries calls fn with a range's entries in an index between two keys, in key order or in reverse, until fn
	// returns false. A document with several keys appears several times.
	Entries(in int, x *plan.Index, keys index.Range, reverse bool, fn func(IndexEntry) (more bool)) error
	// SkipEntries is a forward Entries. fn returns the length of a prefix of the entry's key, and does not get the
	// other entries with that prefix; 0: it gets the next one.
	SkipEntries(in int, x *plan.Index, keys index.Range, fn func(IndexEntry) (skip int, more bool)) error
	// Resident reads the entries of one key in no order, from memory if it can (resident.go).
	Resident(in int, x *plan.Index, read *ResidentRead) error
	// Clock returns a timestamp at or above that of every write that the group had acknowledged when the snapshot was
	// requested. A write after the call has a later timestamp, unless its transaction was prepared before.
	Clock() hlc.Timestamp
	// Level returns the group's cluster level.
	Level() placement.Level
	// Cost returns how much was read so far.
	Cost() Cost
	// Close lets the engine delete old files. It may be called again.
	Close()
}

// Cost is what a snapshot has read.
type Cost struct {
	Rows    uint64 // versions examined, in memory or in the engine
	Skipped uint64 // those that yielded no document: too new, superseded or tombstones
	Bytes   uint64 // of the returned bodies
}

// Read returns a snapshot of this replica's applied state, which may be stale. Other packages use
// shardgroup.Group.Snapshot, which first waits until the state is sufficient.
func (m *Machine) Read(at hlc.Timestamp, f Footprint) Snapshot {
	return m.ReadResolved(m.Applied(), at, f)
}

// ReadResolved is Read for a caller that has resolved the transactions that were prepared at the log index applied.
// The snapshot rejects partitions that have arrived since.
func (m *Machine) ReadResolved(applied uint64, at hlc.Timestamp, f Footprint) Snapshot {
	return &snapshot{readState: m.newReadState(applied, at, f)}
}

func (m *Machine) newReadState(applied uint64, at hlc.Timestamp, f Footprint) *readState {
	v := readStatePool.Get().(*readState)
	v.m, v.resolved, v.at, v.of = m, applied, at, f
	return v
}

// ErrIntent rejects the read of a document that has an intent.
var ErrIntent = errors.New("fsm: a transaction is about to write the document")

// TryRead is Read of the newest versions of documents, for a caller that cannot wait for transactions. Visit reports
// ErrIntent for a document that has an intent.
func (m *Machine) TryRead(keys []ReadKey) Snapshot {
	s := m.Read(0, Footprint{Documents: keys}).(*snapshot)
	// Check the intents before the rows. A transaction without an intent here is either undecided, or its version is
	// readable.
	if m.LocksHeld() > 0 {
		s.intent = make([]bool, len(keys))
		for i := range keys {
			s.intent[i] = len(m.IntentsOn(keys[i:i+1])) > 0
		}
	}
	return s
}

// Get reads one document from this replica's applied state, for inspecting replicas. The body is a copy.
func (m *Machine) Get(k ReadKey, at At, noBody bool) (api.Document, error) {
	s := m.Read(at.Time, Footprint{Documents: []ReadKey{k}})
	defer s.Close()
	d, err := s.Get(k, at.Version)
	if d.Body = bytes.Clone(d.Body); noBody {
		d.Body = nil
	}
	return d, err
}

// checkRead returns an error if this replica must not serve a read. It must be called after the reader is opened: a
// horizon is raised, or a collection dropped, before a reader can miss the affected rows.
func (v *readState) checkRead(k *ReadKey, at hlc.Timestamp) error {
	if route := (checkedRoute{v.m.view.Load(), k.Collection, k.Epoch}); route != v.route {
		if err := v.m.routed(k.Collection, k.Epoch); err != nil {
			return err
		}
		v.route = route
	}
	if err := v.m.check(k.Partition, k.Epoch); err != nil {
		return err
	}
	if err := v.m.CheckOwnedSince(v.resolved, k.Partition); err != nil {
		return err
	}
	return v.m.retained(k.Collection, at)
}

// snapshot implements Snapshot for a Machine.
type snapshot struct {
	*readState        // nil: closed
	intent     []bool // parallel to the footprint's documents; nil: none has an intent
}

// checkedRoute has the arguments that Machine.routed has accepted under a view.
type checkedRoute struct {
	view       *view
	collection placement.CollectionID
	epoch      placement.Epoch
}

// readState is the pooled state of a snapshot. It opens an engine reader only when the caches miss.
type readState struct {
	m          *Machine
	resolved   uint64 // the applied index when the caller checked for intents
	at         hlc.Timestamp
	of         Footprint
	reader     *mvcc.Reader // nil: not needed yet
	before     *view        // from before the reader was opened, or anything was read
	optimistic bool         // an optimistic read, whose rows may come from different states
	since      uint64       // the applied index before the reader was opened
	route      checkedRoute // of the last lookup
	gaps       gapReader
	partitions []placement.PartitionID // of the first range; nil: not looked up yet
	columns    *columns                // of the range that was read last; nil: not looked up yet
	key        []byte
	body       []byte
	list       []byte

	large           bool        // UseScanCache was called
	image           *mvcc.Image // has the only range; nil: the engine is read
	imageGeneration uint64      // of the scan cache, from before the reader was opened

	recent   uint64 // rows that came from caches
	returned uint64 // returned documents
	bytes    uint64 // of their bodies
}

var readStatePool = sync.Pool{New: func() any { return new(readState) }}

var errClosed = errors.New("fsm: the snapshot is closed")

// Close releases the reader. It ignores the reader's error, which the failed method has already returned.
func (s *snapshot) Close() {
	v := s.readState
	if s.readState = nil; v == nil {
		return
	}
	if v.reader != nil {
		_ = v.reader.Close()
	}
	if v.large && v.image == nil {
		v.m.images.noteReads(v.of.Ranges[0].Collection, v.returned)
	}
	*v = readState{key: v.key, body: v.body, list: v.list}
	readStatePool.Put(v)
}

func (s *snapshot) Clock() hlc.Timestamp { return s.m.Clock() }

func (s *snapshot) Level() placement.Level { return s.m.Level() }

func (s *snapshot) Cost() Cost {
	rows := s.recent
	if s.reader != nil {
		rows += s.reader.Keys
	}
	return Cost{Rows: rows, Skipped: rows - s.returned, Bytes: s.bytes}
}

// open opens the engine reader. Callers check afterwards whether the read is allowed, because the reader's state is
// what they read.
func (v *readState) open() (err error) {
	if v.reader == nil {
		v.imageGeneration = v.m.images.generation.Load()
		v.before, v.since, v.partitions = v.m.view.Load(), v.m.Applied(), nil
		if v.reader, err = v.m.reader(); err == nil && (v.at != 0 || v.optimistic) {
			v.gaps = gapReader{m: v.m, view: v.before, since: v.since}
			v.reader.Gaps = &v.gaps
		}
	}
	return err
}

func (s *snapshot) Visit(version uint64, fn func(i int, d api.Document, err error)) error {
	if s.readState == nil {
		return errClosed
	}
	for i := range s.of.Documents {
		if s.intent != nil && s.intent[i] {
			fn(i, api.Document{}, ErrIntent)
			continue
		}
		d, rejection, err := s.get(&s.of.Documents[i], version)
		if err != nil {
			return err
		}
		fn(i, d, rejection)
	}
	return nil
}

func (s *snapshot) Get(k ReadKey, version uint64) (api.Document, error) {
	if err := s.within(&k); err != nil {
		return api.Document{}, err
	}
	d, rejection, err := s.get(&k, version)
	return d, errors.Join(rejection, err)
}

func (s *snapshot) within(k *ReadKey) error {
	switch {
	case s.readState == nil:
		return errClosed
	case !s.of.covers(k):
		return fmt.Errorf("fsm: the snapshot was not taken to read %q of collection %d in partition %d", k.ID, k.Collection, k.Partition)
	}
	return nil
}

// get reads one document. err means that the engine cannot be read at all.
func (v *readState) get(k *ReadKey, version uint64) (d api.Document, rejection, err error) {
	if rejection = v.checkRead(k, v.at); rejection != nil {
		return d, rejection, nil
	}
	var row mvcc.Row
	if v.image != nil && version == 0 && v.image.Get(k.ID, &row) {
		v.recent++
		return v.toDocument(k.ID, &row), nil, nil
	}
	v.key = mvcc.AppendDocument(v.key[:0], v.m.group, k.Partition, k.Collection, k.ID)
	found := false
	if version == 0 {
		if row, found = v.m.newest.Get(v.key, v.at, v.body); found {
			v.body = row.Body[:0]
			v.recent++
		}
	}
	if !found {
		if v.reader == nil {
			if err = v.open(); err != nil {
				return d, nil, err
			}
			if rejection = v.checkRead(k, v.at); rejection != nil { // again, now that the reader is open
				return d, rejection, nil
			}
		}
		switch {
		case version != 0:
			d, rejection = v.version(k, version)
			return d, rejection, nil
		case v.at != 0:
			row, found, rejection = v.reader.AtTime(v.key, v.at)
		default:
			if row, found, rejection = v.reader.Newest(v.key); found && !row.Deleted {
				v.m.newest.Fill(v.key, &row, v.changed)
			}
		}
		if rejection != nil {
			return d, rejection, nil
		}
	}
	switch {
	case found && !row.Deleted:
		return v.toDocument(k.ID, &row), nil, nil
	case v.at != 0:
		return d, newError(api.CodeVersionNotFound, ""), nil
	}
	return d, newError(api.CodeNotFound, ""), nil
}

// changed reports whether the document at v.key may have been written since the reader was opened.
func (v *readState) changed() bool {
	if mutant.On(mutant.NewestFilledLate) {
		return false
	}
	key := string(v.key[groupBytes:])
	hit, known := v.m.written.any(v.since, func(row string) bool { return row == key })
	return hit || !known
}

// version reads a version of the document with the key v.key.
func (v *readState) version(k *ReadKey, version uint64) (d api.Document, err error) {
	newest, hit := uint64(0), false
	err = keptVersions(v.reader, v.key, func(row mvcc.Row) (bool, error) {
		newest = max(newest, row.Version)
		if row.Version == version {
			d, hit = v.toDocument(k.ID, &row), true
		}
		return row.Version > version, nil
	})
	switch {
	case err != nil:
		return api.Document{}, err
	case newest == 0:
		return d, newError(api.CodeNotFound, "")
	case hit && d.Deleted:
		return api.Document{}, &Error{Code: api.CodeVersionNotFound, Version: newest, Detail: "that version is a deletion"}
	case hit:
		return d, nil
	case version > newest:
		return d, &Error{Code: api.CodeVersionNotFound, Version: newest, Detail: "the document has not had that version yet"}
	default:
		return d, &Error{Code: api.CodeHistoryExpired, Version: newest, Detail: "that version is no longer kept"}
	}
}

// keptVersions calls fn with a document's versions, newest first, until fn returns false. It stops at the first
// missing version. Releases at cluster level 1 collected newer versions first, and may have left older ones.
func keptVersions(r *mvcc.Reader, key []byte, fn func(mvcc.Row) (more bool, err error)) error {
	above := uint64(0)
	return r.Versions(key, func(row mvcc.Row) (bool, error) {
		if above != 0 && row.Version != above-1 {
			return false, nil
		}
		above = row.Version
		return fn(row)
	})
}

// toDocument converts a row into a document, whose body aliases the row, and counts its cost.
func (v *readState) toDocument(id string, row *mvcc.Row) api.Document {
	d := api.Document{ID: id, Version: row.Version, CreatedAt: uint64(row.Created), UpdatedAt: uint64(row.Updated), Deleted: row.Deleted}
	if !row.Deleted {
		d.Body = row.Body
	}
	v.returned++
	v.bytes += uint64(len(d.Body))
	return d
}

func (s *snapshot) History(k ReadKey, before uint64, limit int, noBody bool) (docs []api.Document, more bool, err error) {
	if limit <= 0 {
		limit = defaultPage
	}
	if err := s.within(&k); err != nil {
		return nil, false, err
	}
	if err := s.open(); err != nil {
		return nil, false, err
	}
	if err := s.checkRead(&k, 0); err != nil {
		return nil, false, err
	}
	any, size := false, 0
	key := mvcc.AppendDocument(nil, s.m.group, k.Partition, k.Collection, k.ID)
	err = keptVersions(s.reader, key, func(row mvcc.Row) (bool, error) {
		any = true
		if before != 0 && row.Version >= before {
			return true, nil
		}
		if !noBody {
			size += len(row.Body)
		}
		// A page and a further large version may be more than a frame can carry.
		if len(docs) >= limit || len(docs) > 0 && size > defaultPageBytes {
			more = true
			return false, nil
		}
		d := s.toDocument(k.ID, &row)
		if d.Body = bytes.Clone(d.Body); noBody {
			d.Body = nil
		}
		docs = append(docs, d)
		return true, nil
	})
	if err == nil && !any {
		err = newError(api.CodeNotFound, "")
	}
	return docs, more, err
}

// The default number of versions in a page of History, and the limit of its bytes. A larger version gets its own
// page.
const (
	defaultPage      = 1000
	defaultPageBytes = 4 << 20
)

// partitions returns the partitions of a range in order, or an error if the group does not own one.
func (m *Machine) partitions(s *Range) ([]placement.PartitionID, error) {
	v := m.view.Load()
	if s.Partitions == nil {
		return v.partitions, nil
	}
	if s.Epoch >= v.newest && slices.Equal(s.Partitions, v.partitions) { // the common case
		return v.partitions, nil
	}
	for _, p := range s.Partitions {
		epoch := s.Epoch
		if epoch == 0 {
			epoch = v.since[p]
		}
		if err := m.check(p, epoch); err != nil {
			return nil, err
		}
	}
	if slices.IsSorted(s.Partitions) {
		return s.Partitions, nil
	}
	ps := slices.Clone(s.Partitions)
	slices.Sort(ps)
	return slices.Compact(ps), nil
}

// scan converts a range into an engine scan, or returns an error if it must not be read.
func (s *snapshot) scan(in int) (*mvcc.Scan, error) {
	if s.readState == nil {
		return nil, errClosed
	}
	if err := s.open(); err != nil {
		return nil, err
	}
	r := &s.of.Ranges[in]
	ps, err := s.rangePartitions(in)
	return &mvcc.Scan{Group: s.m.group, Partitions: ps, Collection: r.Collection, Prefix: r.Prefix, At: s.at}, err
}

// rangePartitions returns the partitions of a range, or an error if it must not be read.
func (s *snapshot) rangePartitions(in int) ([]placement.PartitionID, error) {
	if s.readState == nil {
		return nil, errClosed
	}
	r := &s.of.Ranges[in]
	if err := s.m.routed(r.Collection, r.Epoch); err != nil {
		return nil, err
	}
	if err := s.m.retained(r.Collection, s.at); err != nil {
		return nil, err
	}
	if in == 0 && s.partitions != nil {
		return s.partitions, nil
	}
	ps, err := s.m.partitions(r)
	if err == nil {
		err = s.m.CheckOwnedSince(s.resolved, ps...)
	}
	if in == 0 && err == nil {
		s.partitions = ps
	}
	return ps, err
}

func (s *snapshot) throttle() {
	if s.of.Throttler != nil {
		s.of.Throttler.Throttle()
	}
}

func (s *snapshot) Iterate(in int, after string, reverse bool, fn func(d api.Document) (more bool)) error {
	scan, err := s.scan(in)
	if err != nil {
		return err
	}
	if s.image != nil {
		wanted := partitionSet(scan.Partitions)
		s.image.Documents(after, reverse, func(p placement.PartitionID, id string, row *mvcc.Row) bool {
			s.throttle()
			s.recent++
			return int(p) >= len(wanted) || !wanted[p] || fn(s.toDocument(id, row))
		})
		return nil
	}
	scan.After, scan.Reverse, scan.Expected = after, reverse, s.of.Ranges[in].Expected
	s.skipEmpty(scan)
	if done, err := s.iterateShort(in, scan, fn); done || err != nil {
		return err
	}
	return s.reader.Documents(scan, func(id string, row mvcc.Row) bool {
		s.throttle()
		return fn(s.toDocument(id, &row))
	})
}

// partitionSet converts ascending partitions into a table, which ends with the last one.
func partitionSet(partitions []placement.PartitionID) []bool {
	if len(partitions) == 0 {
		return nil
	}
	set := make([]bool, partitions[len(partitions)-1]+1)
	for _, p := range partitions {
		set[p] = true
	}
	return set
}

func (s *snapshot) ByPartition(in int, after, inside string, fn func(p placement.PartitionID, d *api.Document) (more bool)) error {
	scan, err := s.scan(in)
	if err != nil {
		return err
	}
	if scan.After = after; after == "" {
		if c, err := s.columnsOf(in); err != nil {
			return err
		} else if c != nil {
			return c.each(*scan, inside, fn)
		}
	}
	if inside == "" { // it belongs to the first partition
		s.skipEmpty(scan)
	}
	return s.byPartition(scan, inside, fn)
}

// skipEmpty removes the partitions without rows from a scan, to save a seek in each. The counts are published
// after the rows, so it needs a timestamp or a validation.
func (s *snapshot) skipEmpty(scan *mvcc.Scan) {
	if s.at != 0 || s.optimistic {
		scan.Partitions = s.m.occupied(s.before, scan.Collection, scan.Partitions)
	}
}

// byPartition is ByPartition without columns.
func (s *snapshot) byPartition(scan *mvcc.Scan, inside string, fn func(placement.PartitionID, *api.Document) (more bool)) error {
	var d api.Document
	if s.image != nil {
		s.image.ByPartition(scan, inside, func(p placement.PartitionID, id string, row *mvcc.Row) bool {
			s.throttle()
			s.recent++
			d = s.toDocument(id, row)
			return fn(p, &d)
		})
		return nil
	}
	return s.reader.ByPartition(scan, inside, func(p placement.PartitionID, id string, row mvcc.Row) bool {
		s.throttle()
		d = s.toDocument(id, &row)
		return fn(p, &d)
	})
}

func (s *snapshot) Count(in int) (docs, bytes uint64, err error) {
	if s.readState != nil && s.at == 0 && s.of.Ranges[in].Prefix == "" {
		docs, bytes, err = s.m.Count(s.of.Ranges[in].Collection)
		if err == nil { // a partition that has left is missing from the count, so check afterwards
			_, err = s.rangePartitions(in)
		}
		return docs, bytes, err
	}
	scan, err := s.scan(in)
	if err != nil {
		return 0, 0, err
	}
	docs, err = s.reader.Count(scan)
	s.returned += docs
	return docs, 0, err
}

// Count returns the number of a collection's live documents and their bytes, from counters.
func (m *Machine) Count(c placement.CollectionID) (docs, bytes uint64, err error) {
	if err := m.readable(c); err != nil {
		return 0, 0, err
	}
	m.mu.RLock()
	defer m.mu.RUnlock()
	total := m.sums.totals[c]
	return total.docs, total.bytes, nil
}

// PartitionsAbove returns the partitions that have more than a number of a collection's documents, with their counts.
func (m *Machine) PartitionsAbove(c placement.CollectionID, docs uint64) map[placement.PartitionID]uint64 {
	m.mu.RLock()
	defer m.mu.RUnlock()
	if m.sums.totals[c].docs <= docs {
		return nil
	}
	above := map[placement.PartitionID]uint64{}
	for _, p := range m.view.Load().partitions {
		if n := m.counts[countKey{p, c}].docs; n > docs {
			above[p] = n
		}
	}
	return above
}

// newestReader looks up newest versions, in the cache or else in the engine. It sees at least the state that was
// applied when it was created.
type newestReader struct {
	m      *Machine
	reader *mvcc.Reader // nil: not needed yet
	key    []byte
	body   []byte
}

// rows returns the engine reader, which it opens on first use.
func (l *newestReader) rows() (_ *mvcc.Reader, err error) {
	if l.reader == nil {
		l.reader, err = l.m.reader()
	}
	return l.reader, err
}

// newest returns the newest version of a document, which may be a tombstone. Its body is valid until the next call.
func (l *newestReader) newest(p placement.PartitionID, c placement.CollectionID, id string) (mvcc.Row, bool, error) {
	l.key = mvcc.AppendDocument(l.key[:0], l.m.group, p, c, id)
	if row, found := l.m.newest.Get(l.key, 0, l.body); found {
		l.body = row.Body[:0]
		return row, true, nil
	}
	r, err := l.rows()
	if err != nil {
		return mvcc.Row{}, false, err
	}
	return r.Newest(l.key)
}

func (l *newestReader) close() error {
	if l.reader == nil {
		return nil
	}
	return l.reader.Close()
}
