package fsm

import (
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/cespare/xxhash/v2"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm/field"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/txn/hlc"
)

// Move is one step of moving a partition from one shard group, the source, to another, the target. Exactly one of the
// pointers is set. placement.Move defines the order of the steps and who drives them.
//
// The partition must stay writable while its rows are copied, but the two groups have separate logs, and must never
// both own it.
//
//	target  MoveBegin ─ MoveRows … ──────────── MoveRows, MoveFinish ─ MoveActivate: it owns the partition
//	source                          MoveFence ───────────────────────── MoveDiscard …: its rows are deleted
//
// The steps:
//  1. MoveBegin starts the import. The source's leader sends all rows, and then those that have changed meanwhile
//     (PartitionExport). The target stores them with MoveRows, and derives their index entries.
//  2. MoveFence ends the source's ownership. It is a checkpoint, so the partition's whole state, including stored
//     results and prepared transactions, is then in its rows. The last changes are sent.
//  3. MoveFinish verifies the checksum of the rows. It raises the target's clock and horizons to those of the source,
//     and copies the leases.
//  4. The placement group commits the move. MoveActivate makes the target the owner, and loads the partition's counts
//     and locks. MoveDiscard deletes the source's rows in bounded steps.
//
// An aborted move ends with MoveUnfence at the source and MoveDiscard at the target.
//
// Invariants:
//   - At most one group owns the partition. Between the fence and the activation, both reject its requests with
//     api.CodeStaleEpoch.
//   - The target assigns timestamps above every one that the source has assigned or closed.
//   - Every step may be repeated or delayed. Each group stores the highest move number of each partition, and the
//     steps of older moves have no effect.
type Move struct {
	Partition placement.PartitionID
	Number    uint64 // of the placement.Move

	Begin    *MoveBegin
	Rows     *MoveRows
	Fence    *MoveFence
	Finish   *MoveFinish
	Activate *MoveActivate
	Unfence  *MoveUnfence
	Discard  *MoveDiscard
}

// MoveBegin starts an import. The imported rows are stored under their final keys, but are not served yet.
type MoveBegin struct{ From placement.GroupID }

// MoveRows stores rows from a PartitionExport, if Seq is the next sequence number. It runs before the other commands
// of its log entry. An entry can import only one MoveRows.
type MoveRows struct {
	Seq  uint64 // starts at 1
	Rows []byte
}

// MoveFence ends the source's ownership, so that it no longer reads or writes the partition. The rows stay, and
// contain the partition's whole state.
type MoveFence struct{ To placement.GroupID }

// MoveFinish completes an import. It states what the source has sent, and the state that the target must adopt.
type MoveFinish struct {
	Seq, Sum uint64 // Seq of the last MoveRows, and the MoveSum of all
	State    MoveState
}

// MoveState is the group-level state on which a partition depends.
type MoveState struct {
	Level         placement.Level
	Clock         hlc.Timestamp // no later timestamp was assigned or closed
	Requests      hlc.Timestamp // the request horizon
	NewestRequest uint64        // largest time of a request ID
	Ordered       hlc.Timestamp // the change log is complete after this timestamp
	History       []HistoryHorizon
	Indexes       []MoveIndexes
	Leases        []Lease          // live history leases
	Kept          []HistoryHorizon // retained dropped collections, with the timestamps of their drops
}

// MoveIndexes is the number of the last index change of a collection that a group has applied.
type MoveIndexes struct {
	Collection placement.CollectionID
	At         uint64
}

// MoveActivate makes the target the owner, after the placement group has committed the move.
type MoveActivate struct{ Epoch placement.Epoch }

// MoveUnfence makes the source the owner again, after the placement group has aborted the move.
type MoveUnfence struct{}

// MoveDiscard deletes the next rows of a partition that has moved away (Left), or whose import was aborted.
type MoveDiscard struct {
	Left             bool
	Documents, Bytes uint32 // limits of the step
}

// MoveSum extends the checksum of the preceding MoveRows commands with the rows of the next one.
func MoveSum(sum uint64, rows []byte) uint64 {
	var d xxhash.Digest
	d.Reset()
	var b [8]byte
	binary.BigEndian.PutUint64(b[:], sum)
	_, _ = d.Write(b[:])
	_, _ = d.Write(rows)
	return d.Sum64()
}

// maxMoveRows limits the rows of one command. No row is larger than the log entry that wrote it.
const maxMoveRows = api.MaxFrameBytes

func (m *Move) kind() commandKind {
	switch {
	case m.Begin != nil:
		return kindMoveBegin
	case m.Rows != nil:
		return kindMoveRows
	case m.Fence != nil:
		return kindMoveFence
	case m.Finish != nil:
		return kindMoveFinish
	case m.Activate != nil:
		return kindMoveActivate
	case m.Unfence != nil:
		return kindMoveUnfence
	default:
		return kindMoveDiscard
	}
}

// alone reports whether the step reads the rows as of the end of the preceding log entry, so that its entry needs its
// own batch. m may be nil.
func (m *Move) alone() bool {
	return m != nil && (m.Rows != nil || m.Activate != nil || m.Unfence != nil || m.Discard != nil)
}

// Excludes reports whether two steps need separate log entries: one imports, and the other must see all
// imported rows.
func (m *Move) Excludes(other *Move) bool {
	return m.hidesFrom(other) || other.hidesFrom(m)
}

func (m *Move) hidesFrom(other *Move) bool {
	return m.Rows != nil && other.alone() || m.Finish != nil && other.Activate != nil
}

func (m *Move) check() error {
	set := 0
	for _, s := range [...]bool{m.Begin != nil, m.Rows != nil, m.Fence != nil, m.Finish != nil, m.Activate != nil, m.Unfence != nil, m.Discard != nil} {
		if s {
			set++
		}
	}
	switch {
	case set != 1:
		return fmt.Errorf("a step of a move says %d things instead of one", set)
	case m.Number == 0:
		return errors.New("a step of a move without a number")
	}
	return nil
}

func (m *Move) encodedLen() int {
	n := 5 + 10
	switch {
	case m.Rows != nil:
		n += 2*10 + len(m.Rows.Rows)
	case m.Finish != nil:
		s := &m.Finish.State
		n += 128 + 16*(len(s.History)+len(s.Indexes)+len(s.Kept))
		for i := range s.Leases {
			n += s.Leases[i].encodedLen()
		}
	default:
		n += 16
	}
	return n
}

// append writes a step:
//
//	partition, number uvarint, and
//	begin, fence  the other group uvarint
//	rows          seq uvarint | length uvarint, rows
//	finish        seq uvarint | sum u64 | state
//	activate      epoch uvarint
//	unfence       nothing
//	discard       left u8 | documents, bytes uvarint
func (m *Move) append(dst []byte) []byte {
	dst = binary.AppendUvarint(binary.AppendUvarint(dst, uint64(m.Partition)), m.Number)
	switch {
	case m.Begin != nil:
		return binary.AppendUvarint(dst, uint64(m.Begin.From))
	case m.Fence != nil:
		return binary.AppendUvarint(dst, uint64(m.Fence.To))
	case m.Rows != nil:
		return field.AppendBytes(binary.AppendUvarint(dst, m.Rows.Seq), m.Rows.Rows)
	case m.Finish != nil:
		dst = binary.BigEndian.AppendUint64(binary.AppendUvarint(dst, m.Finish.Seq), m.Finish.Sum)
		return m.Finish.State.Append(dst)
	case m.Activate != nil:
		return binary.AppendUvarint(dst, uint64(m.Activate.Epoch))
	case m.Discard != nil:
		dst = append(dst, bit(m.Discard.Left))
		return binary.AppendUvarint(binary.AppendUvarint(dst, uint64(m.Discard.Documents)), uint64(m.Discard.Bytes))
	}
	return dst
}

// Append appends the state's bytes:
//
//	level uvarint | clock, requests, youngest, ordered u64 | n uvarint, (collection uvarint, horizon u64) … |
//	n uvarint, (collection, at uvarint) … | n uvarint, lease … | n uvarint, (collection uvarint, dropped u64) …
func (s *MoveState) Append(dst []byte) []byte {
	dst = binary.AppendUvarint(dst, uint64(s.Level))
	for _, v := range [...]uint64{uint64(s.Clock), uint64(s.Requests), s.NewestRequest, uint64(s.Ordered)} {
		dst = binary.BigEndian.AppendUint64(dst, v)
	}
	dst = binary.AppendUvarint(dst, uint64(len(s.History)))
	for _, h := range s.History {
		dst = binary.BigEndian.AppendUint64(binary.AppendUvarint(dst, uint64(h.Collection)), uint64(h.At))
	}
	dst = binary.AppendUvarint(dst, uint64(len(s.Indexes)))
	for _, x := range s.Indexes {
		dst = binary.AppendUvarint(binary.AppendUvarint(dst, uint64(x.Collection)), x.At)
	}
	dst = binary.AppendUvarint(dst, uint64(len(s.Leases)))
	for i := range s.Leases {
		dst = s.Leases[i].append(dst)
	}
	dst = binary.AppendUvarint(dst, uint64(len(s.Kept)))
	for _, h := range s.Kept {
		dst = binary.BigEndian.AppendUint64(binary.AppendUvarint(dst, uint64(h.Collection)), uint64(h.At))
	}
	return dst
}

func (d *entryDecoder) move(kind commandKind) *Move {
	m := &Move{Partition: placement.PartitionID(d.Uvarint32()), Number: d.Uvarint()}
	switch kind {
	case kindMoveBegin:
		m.Begin = &MoveBegin{From: placement.GroupID(d.Uvarint32())}
	case kindMoveFence:
		m.Fence = &MoveFence{To: placement.GroupID(d.Uvarint32())}
	case kindMoveRows:
		m.Rows = &MoveRows{Seq: d.Uvarint(), Rows: d.Bytes(maxMoveRows)}
	case kindMoveFinish:
		m.Finish = &MoveFinish{Seq: d.Uvarint(), Sum: d.U64(), State: d.moveState()}
	case kindMoveActivate:
		m.Activate = &MoveActivate{Epoch: placement.Epoch(d.Uvarint())}
	case kindMoveUnfence:
		m.Unfence = &MoveUnfence{}
	case kindMoveDiscard:
		left := d.U8()
		if left > 1 {
			d.Fail(fmt.Errorf("%d where 0 or 1 should be", left))
		}
		m.Discard = &MoveDiscard{Left: left == 1, Documents: d.Uvarint32(), Bytes: d.Uvarint32()}
	}
	if err := m.check(); err != nil && d.Err() == nil {
		d.Fail(err)
	}
	return m
}

func (d *entryDecoder) moveState() MoveState {
	s := MoveState{Level: placement.Level(d.Uvarint32()), Clock: d.Time(), Requests: d.Time(), NewestRequest: d.U64(), Ordered: d.Time()}
	for range d.Count(1+8, len(d.B)) {
		s.History = append(s.History, HistoryHorizon{Collection: placement.CollectionID(d.Uvarint32()), At: d.Time()})
	}
	for range d.Count(2, len(d.B)) {
		s.Indexes = append(s.Indexes, MoveIndexes{Collection: placement.CollectionID(d.Uvarint32()), At: d.Uvarint()})
	}
	for range d.Count(16+1+8+3, MaxLeases) {
		l := d.lease()
		s.Leases = append(s.Leases, *l)
	}
	for range d.Count(1+8, len(d.B)) {
		s.Kept = append(s.Kept, HistoryHorizon{Collection: placement.CollectionID(d.Uvarint32()), At: d.Time()})
	}
	return s
}

// moveRow is one row change in MoveRows:
//
//	| op u8 | length uvarint, key without the group | set: length uvarint, value; range: length uvarint, end |
type moveRow struct {
	op         byte // opSet, opDelete or opDeleteRange
	key, value []byte
}

func (r *moveRow) append(dst []byte) []byte {
	dst = field.AppendBytes(append(dst, r.op), r.key)
	if r.op != opDelete {
		dst = field.AppendBytes(dst, r.value)
	}
	return dst
}

// eachMoveRow decodes the row changes in b. They alias b.
func eachMoveRow(b []byte, fn func(*moveRow) error) error {
	r := field.Reader{B: b}
	for len(r.B) > 0 && r.Err() == nil {
		row := moveRow{op: r.U8()}
		row.key = r.Bytes(maxKeyLength)
		switch row.op {
		case opSet, opDeleteRange:
			row.value = r.Bytes(maxMoveRows)
		case opDelete:
		default:
			r.Fail(fmt.Errorf("change %d of a row", row.op))
		}
		if r.Err() == nil {
			r.Stop(fn(&row))
		}
	}
	if err := r.End(); err != nil {
		return fmt.Errorf("fsm: rows of a move, of %d bytes: %w", len(b), err)
	}
	return nil
}
