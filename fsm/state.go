package fsm

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm/cow"
	"github.com/impossibledb/idb/fsm/field"
	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/fsm/mvcc"
	"github.com/impossibledb/idb/fsm/unique"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/txn/hlc"
)

// A small row consists of the format byte 1 and u64 fields.
const smallFormat = 1

func appendSmall(dst []byte, fields ...uint64) []byte {
	return appendFields(dst, smallFormat, fields...)
}

func appendFields(dst []byte, format byte, fields ...uint64) []byte {
	dst = append(dst, format)
	for _, f := range fields {
		dst = binary.BigEndian.AppendUint64(dst, f)
	}
	return dst
}

func decodeSmall(what string, b []byte, fields ...*uint64) error {
	return decodeFields(what, smallFormat, b, fields...)
}

func decodeFields(what string, format byte, b []byte, fields ...*uint64) error {
	if len(b) > 0 && b[0] > format {
		return fmt.Errorf("fsm: %s row of format %d: %w", what, b[0], ErrNewer)
	}
	if len(b) != 1+8*len(fields) || b[0] != format {
		return fmt.Errorf("fsm: %s row %x: %w", what, b, ErrDamaged)
	}
	for i, f := range fields {
		*f = binary.BigEndian.Uint64(b[1+8*i:])
	}
	return nil
}

// meta is the scalar state, which every metadata row stores.
type meta struct {
	applied        uint64
	term           uint64          // of the entry at applied
	clock          hlc.Timestamp   // largest timestamp of an effect
	ceiling        hlc.Timestamp   // no higher timestamp was assigned or closed
	requests       hlc.Timestamp   // the request horizon: older request IDs have expired
	epoch          placement.Epoch // of the last Own or MoveActivate
	digest         uint64          // of every entry up to applied
	newestRequest  uint64          // largest time of a request ID that was recorded
	lastCheckpoint uint64          // index of the last checkpoint
	before         uint64          // the applied index before the last entry
}

func (m *meta) append(dst []byte) []byte {
	return appendFields(dst, metadataFormat, m.applied, m.term, uint64(m.clock), uint64(m.ceiling), uint64(m.requests), uint64(m.epoch), m.digest, m.newestRequest, m.lastCheckpoint, m.before)
}

func (m *meta) decode(b []byte) error {
	format := byte(metadataFormat)
	if len(b) > 0 && b[0] == level1MetadataFormat {
		format = level1MetadataFormat
	}
	return decodeFields("tail", format, b, &m.applied, &m.term, (*uint64)(&m.clock), (*uint64)(&m.ceiling), (*uint64)(&m.requests), (*uint64)(&m.epoch), &m.digest, &m.newestRequest, &m.lastCheckpoint, &m.before)
}

// view is the rarely changing state that every read and write consults. A published view is immutable: a command that
// changes it works on a copy (applier.fork).
type view struct {
	since            map[placement.PartitionID]placement.Epoch // owned partitions
	partitions       []placement.PartitionID                   // the same, in order
	newest           placement.Epoch                           // at or above all epochs in since
	dropped          cow.Map[placement.CollectionID, struct{}]
	retained         map[placement.CollectionID]hlc.Timestamp // dropped but leased collections, and since when
	horizons         cow.Map[placement.CollectionID, hlc.Timestamp]
	level            placement.Level        // the cluster level in force
	changeLogStart   hlc.Timestamp          // the change log is complete after this; hlc.Max: there is none
	leases           map[LeaseID]LeaseState // history leases
	timeMarkers      []TimeMarker           // oldest first; immutable
	indexes          cow.Map[placement.CollectionID, *indexSet]
	owners           cow.Map[placement.IndexID, placement.CollectionID] // the collection of each index
	building         cow.Map[placement.CollectionID, struct{}]          // collections with an index that is not built
	moves            map[placement.PartitionID]partitionMove
	ownershipChanged hlc.Timestamp // the group clock when a partition last arrived or left
	// arrivedAt is the log index at which each partition last arrived, if that was since the replica was opened.
	// lastArrival is the highest of them. See Machine.CheckOwnedSince.
	arrivedAt   map[placement.PartitionID]uint64
	lastArrival uint64
}

func newView() *view {
	return &view{
		since:          map[placement.PartitionID]placement.Epoch{},
		retained:       map[placement.CollectionID]hlc.Timestamp{},
		level:          placement.Level1,
		changeLogStart: hlc.Max,
		leases:         map[LeaseID]LeaseState{},
		moves:          map[placement.PartitionID]partitionMove{},
		arrivedAt:      map[placement.PartitionID]uint64{},
	}
}

func (v *view) clone() *view {
	return &view{
		since:            maps.Clone(v.since),
		partitions:       slices.Clone(v.partitions),
		newest:           v.newest,
		dropped:          v.dropped.Clone(),
		retained:         maps.Clone(v.retained),
		horizons:         v.horizons.Clone(),
		level:            v.level,
		changeLogStart:   v.changeLogStart,
		leases:           maps.Clone(v.leases),
		timeMarkers:      v.timeMarkers,
		indexes:          v.indexes.Clone(),
		owners:           v.owners.Clone(),
		building:         v.building.Clone(),
		moves:            maps.Clone(v.moves),
		ownershipChanged: v.ownershipChanged,
		arrivedAt:        maps.Clone(v.arrivedAt),
		lastArrival:      v.lastArrival,
	}
}

// viewKinds are the kinds of rows that a view mirrors.
var viewKinds = []mvcc.Kind{mvcc.KindOwned, mvcc.KindDropped, mvcc.KindHorizon, mvcc.KindLevel, mvcc.KindLease, mvcc.KindTimeMarkers, mvcc.KindIndexes, mvcc.KindMove}

// load adds a row of one of the viewKinds.
func (v *view) load(kind mvcc.Kind, key, value []byte) (err error) {
	var of uint32
	switch kind {
	case mvcc.KindLease:
	case mvcc.KindLevel, mvcc.KindTimeMarkers:
		err = mvcc.DecodeNumbered(key)
	default:
		err = mvcc.DecodeNumbered(key, &of)
	}
	if err != nil {
		return err
	}
	var n uint64
	switch kind {
	case mvcc.KindOwned:
		err = decodeSmall("ownership", value, &n)
		v.own(placement.PartitionID(of), placement.Epoch(n))
	case mvcc.KindDropped:
		err = v.decodeDropped(placement.CollectionID(of), value)
	case mvcc.KindHorizon:
		err = decodeSmall("horizon", value, &n)
		v.horizons.Set(placement.CollectionID(of), hlc.Timestamp(n))
	case mvcc.KindLevel:
		err = v.decodeLevel(value, &n)
		v.level = placement.Level(n)
	case mvcc.KindLease:
		var l LeaseState
		err = l.decode(key, value)
		v.leases[l.ID] = l
	case mvcc.KindTimeMarkers:
		v.timeMarkers, err = decodeTimeMarkers(value)
	case mvcc.KindIndexes:
		var set *indexSet
		set, err = decodeIndexSet(value)
		v.setIndexes(placement.CollectionID(of), set)
	case mvcc.KindMove:
		var s partitionMove
		err = s.decode(value)
		v.keepMove(placement.PartitionID(of), s)
	}
	return err
}

// equal compares the parts of two views that are stored in rows.
func (v *view) equal(o *view) bool {
	return v.level == o.level && v.changeLogStart == o.changeLogStart && (v.level < placement.Level3 || v.ownershipChanged == o.ownershipChanged) && slices.Equal(v.timeMarkers, o.timeMarkers) && maps.Equal(v.since, o.since) &&
		sameEntries(v.dropped, o.dropped) && maps.Equal(v.retained, o.retained) &&
		sameEntries(v.horizons, o.horizons) &&
		maps.Equal(v.leases, o.leases) && maps.Equal(v.moves, o.moves) && sameIndexes(v.indexes, o.indexes)
}

func sameEntries[V comparable](a, b cow.Map[placement.CollectionID, V]) bool {
	return maps.Equal(maps.Collect(a.All()), maps.Collect(b.All()))
}

// decodeLevel reads the row of the cluster level:
//
//	| format u8 = 1 | level u64 | from level 2 on: changeLogStart u64 |
//
// A row of level 2 without the second number comes from an unreleased build that had no change log.
func (v *view) decodeLevel(row []byte, level *uint64) error {
	if len(row) == 1+8 {
		return decodeSmall("cluster level", row, level)
	}
	return decodeSmall("cluster level", row, level, (*uint64)(&v.changeLogStart))
}

// decodeDropped reads the row of a dropped collection:
//
//	| format u8 = 1 | while a lease retains it: timestamp of the drop u64 |
func (v *view) decodeDropped(c placement.CollectionID, row []byte) error {
	v.dropped.Set(c, struct{}{})
	if len(row) == 1 {
		return decodeSmall("dropped", row)
	}
	var at uint64
	err := decodeSmall("dropped", row, &at)
	v.retained[c] = hlc.Timestamp(at)
	return err
}

// own adds an owned partition, and reports whether it is new.
func (v *view) own(p placement.PartitionID, epoch placement.Epoch) bool {
	if _, ok := v.since[p]; ok {
		return false
	}
	v.since[p], v.newest = epoch, max(v.newest, epoch)
	at, _ := slices.BinarySearch(v.partitions, p)
	v.partitions = slices.Insert(v.partitions, at, p)
	return true
}

// noteArrival records that a partition has arrived at a log index.
func (v *view) noteArrival(p placement.PartitionID, entry uint64) {
	v.arrivedAt[p], v.lastArrival = entry, entry
}

// isDropped reports whether a collection was dropped. For a collection of unique index entries, it reports that of
// their collection or index. An index that the group does not know yet also counts as dropped.
func (v *view) isDropped(c placement.CollectionID) bool {
	if id, ofIndex := unique.OfIndex(c); ofIndex {
		_, x := v.indexed(id)
		return x == nil || !x.Spec().ByValue()
	}
	return v.dropped.Has(unique.OfFields(c))
}

// check reports whether the group owns a partition, and has owned it since the epoch of a request or earlier.
func (v *view) check(p placement.PartitionID, epoch placement.Epoch) bool {
	since, ok := v.since[p]
	return ok && epoch >= since || mutant.On(mutant.EpochUnchecked) || mutant.On(mutant.MoveFenceServes) && v.moves[p].phase == MoveFenced
}

// notOwnedDetail describes why check has failed.
func (v *view) notOwnedDetail(g placement.GroupID, p placement.PartitionID, epoch placement.Epoch) string {
	if since, ok := v.since[p]; ok {
		return fmt.Sprintf("%s owns partition %d since epoch %d, the request was routed at %d", g, p, since, epoch)
	}
	if s := v.moves[p]; s.group != 0 && s.phase != MoveImporting && s.phase != MoveArrived {
		return fmt.Sprintf("%s does not own partition %d, which has gone to %s", g, p, s.group)
	}
	return fmt.Sprintf("%s does not own partition %d", g, p)
}

// countKey identifies a collection in a partition.
type countKey struct {
	partition  placement.PartitionID
	collection placement.CollectionID
}

func (k countKey) compare(o countKey) int {
	return cmp.Or(cmp.Compare(k.partition, o.partition), cmp.Compare(k.collection, o.collection))
}

// counts are counters that Apply maintains, so that no scan is needed.
type counts struct {
	docs  uint64 // live documents
	bytes uint64 // of their IDs and bodies
	rows  uint64 // versions, tombstones included
}

// size estimates the bytes of all versions, from the size that superseded assumes.
func (c counts) size() uint64 {
	_, one := c.superseded()
	return c.rows * one
}

// superseded returns the number of superseded versions and tombstones, and estimates the size of one: that of an
// average live document, or 256 bytes if there is none.
func (c counts) superseded() (versions, size uint64) {
	if size = 256; c.docs > 0 {
		size = c.bytes/c.docs + 1
	}
	return c.rows - c.docs, size
}

func (c *counts) add(o counts) {
	c.docs, c.bytes, c.rows = c.docs+o.docs, c.bytes+o.bytes, c.rows+o.rows
}

func (c *counts) append(dst []byte) []byte { return appendSmall(dst, c.docs, c.bytes, c.rows) }

func (c *counts) decode(b []byte) error {
	return decodeSmall("counts", b, &c.docs, &c.bytes, &c.rows)
}

// The result that is stored under a request ID:
//
//	| flags u8 | version uvarint | time, created u64 | code u16 | detail length u8 | detail | document |
//
// Only a rejection has the code and the detail, and version is then that of the error. The optional document takes
// the remaining bytes.
const (
	resultCreated   = 1 << 0
	resultHasDoc    = 1 << 1
	resultRejected  = 1 << 2
	resultFlags     = resultCreated | resultHasDoc | resultRejected
	maxResultDetail = 255
)

// TruncateDetail truncates the detail of a rejection to what is stored, so that a retry gets the same text.
func TruncateDetail(detail string) string {
	if len(detail) <= maxResultDetail {
		return detail
	}
	return strings.ToValidUTF8(detail[:maxResultDetail], "")
}

// resultLen returns the number of bytes that appendResult appends.
func resultLen(r *Result, keepDoc bool) int {
	n, version := 1+1+8+8, r.Wire.Version
	if r.Wire.Error != nil {
		version = r.Wire.Error.Version
		n += 2 + 1 + min(len(r.Detail), maxResultDetail)
	}
	for ; version >= 0x80; version >>= 7 {
		n++
	}
	if keepDoc {
		n += len(r.Wire.Doc)
	}
	return n
}

// appendResult encodes what a retry needs to get the same result. keepDoc includes the document, for a retry that
// does not carry it.
func appendResult(dst []byte, r *Result, keepDoc bool) []byte {
	var flags byte
	version := r.Wire.Version
	if r.Wire.Created {
		flags |= resultCreated
	}
	keepDoc = keepDoc && r.Wire.Doc != nil
	if keepDoc {
		flags |= resultHasDoc
	}
	if r.Wire.Error != nil {
		flags |= resultRejected
		version = r.Wire.Error.Version
	}
	dst = append(dst, flags)
	dst = binary.AppendUvarint(dst, version)
	dst = binary.BigEndian.AppendUint64(dst, r.Wire.Time)
	dst = binary.BigEndian.AppendUint64(dst, r.Wire.CreatedAt)
	if r.Wire.Error != nil {
		detail := r.Detail[:min(len(r.Detail), maxResultDetail)]
		dst = binary.BigEndian.AppendUint16(dst, uint16(r.Wire.Error.Code))
		dst = append(dst, byte(len(detail)))
		dst = append(dst, detail...)
	}
	if keepDoc {
		dst = append(dst, r.Wire.Doc...)
	}
	return dst
}

// decodeResult decodes a stored result, marked as a duplicate. It copies the document out of b.
func decodeResult(b []byte, r *Result) error {
	if len(b) > 0 && b[0]&^resultFlags != 0 {
		return fmt.Errorf("fsm: answer with flags %#x: %w", b[0], ErrNewer)
	}
	in := field.Reader{B: b}
	flags, version := in.U8(), in.Uvarint()
	*r = Result{Wire: api.WriteResult{Time: in.U64(), CreatedAt: in.U64(), Created: flags&resultCreated != 0, Duplicate: true}}
	if flags&resultRejected == 0 {
		r.Wire.Version = version
	} else {
		code := api.Code(in.U8())<<8 | api.Code(in.U8())
		r.Wire.Error = &api.Error{Code: code, Version: version}
		r.Detail = string(in.Take(int(in.U8())))
	}
	if flags&resultHasDoc != 0 {
		r.Wire.Doc = append([]byte{}, in.B...)
		in.B = nil
	}
	if err := in.End(); err != nil {
		return fmt.Errorf("fsm: answer of %d bytes: %w", len(b), err)
	}
	return nil
}

// memory is the in-memory state of a Machine, as loaded from the rows.
type memory struct {
	meta              meta
	audit             auditState
	view              *view
	counts            map[countKey]counts
	collectedVersions map[countKey]uint64
	metadata          entryMetadata
	txns              lockTable
}

// loadMemory reads a group's in-memory state from its rows.
func loadMemory(e *mvcc.Engine, g placement.GroupID) (mem *memory, err error) {
	r, err := e.NewReader(g, false)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, r.Close()) }()
	mem = &memory{view: newView(), counts: map[countKey]counts{}, collectedVersions: map[countKey]uint64{}}
	now, floor, rows, err := readMetadata(r, g)
	if err != nil {
		return nil, err
	}
	mem.meta = now
	each := func(k mvcc.Kind, fn func(key, value []byte) error) {
		if err == nil {
			start, end := mvcc.KindSpan(g, k)
			err = r.Each(start, end, fn)
		}
	}
	for _, kind := range viewKinds {
		each(kind, func(key, value []byte) error { return mem.view.load(kind, key, value) })
	}
	if err == nil && mem.view.level > placement.LatestLevel {
		err = fmt.Errorf("the group has cluster level %d, this build reads up to %d (start the node with a newer idb): %w", mem.view.level, placement.LatestLevel, ErrNewer)
	}
	var n, m uint32
	var v uint64
	each(mvcc.KindCounts, func(key, value []byte) error {
		var c counts
		err := errors.Join(mvcc.DecodeNumbered(key, &n, &m), c.decode(value))
		mem.counts[countKey{placement.PartitionID(n), placement.CollectionID(m)}] = c
		return err
	})
	each(mvcc.KindCollectedVersion, func(key, value []byte) error {
		err := errors.Join(mvcc.DecodeNumbered(key, &n, &m), decodeSmall("collected versions", value, &v))
		mem.collectedVersions[countKey{placement.PartitionID(n), placement.CollectionID(m)}] = v
		return err
	})
	each(mvcc.KindAuditState, func(key, value []byte) error {
		return errors.Join(mvcc.DecodeNumbered(key), mem.audit.decode(value))
	})
	// Ignore the rows of partitions that are arriving or leaving.
	maps.DeleteFunc(mem.counts, func(k countKey, _ counts) bool { _, owned := mem.view.since[k.partition]; return !owned })
	maps.DeleteFunc(mem.collectedVersions, func(k countKey, _ uint64) bool { _, owned := mem.view.since[k.partition]; return !owned })
	if err == nil {
		mem.txns, err = loadTxns(r, g, mem.view.partitions)
	}
	if err == nil {
		err = mem.metadata.load(floor, rows, mem.counts, &mem.txns)
	}
	if err != nil {
		return nil, err
	}
	return mem, nil
}
