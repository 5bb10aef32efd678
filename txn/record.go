package txn

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/audit"
	"github.com/impossibledb/idb/fsm/field"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/txn/hlc"
)

// recordFormat begins every record. Zero is never valid.
const recordFormat = 1

// stagedFormat begins a prepared record that names participants.
const stagedFormat = 2

// Intent is a version that a prepared transaction will write, if it commits.
type Intent struct {
	Collection placement.CollectionID
	ID         string
	// LockOnly means that the document neither exists nor will be written. The intent only locks its ID.
	LockOnly      bool
	Deleted       bool
	Event         bool // Op.Event
	Version       uint64
	Created       hlc.Timestamp // 0: the commit timestamp minus CreatedOffset
	CreatedOffset uint32        // as in Write
	Body          []byte
	// Provenance is encoded; it is empty below cluster level 4.
	Provenance []byte
}

// PreparedRecord is a participant's yes vote, with its locks and intents.
//
//	| format u8 = 1 | coordinator partition uvarint | prepare timestamp, deadline, first attempt u64 |
//	  principal, as in a part | reads | ranges |
//	  intents uvarint, (collection uvarint, id, flags u8, version uvarint, created u64, body,
//	                    by flag: provenance, created offset uvarint) ... |
//
// The staged record of the coordinator partition has format 2. There the format is followed by participants uvarint,
// partition uvarint ...
type PreparedRecord struct {
	// Participants is set in a staged record. The transaction is committed when all of them have prepared.
	Participants []placement.PartitionID

	CoordinatorPartition placement.PartitionID
	At                   hlc.Timestamp // the prepare timestamp
	Deadline             hlc.Timestamp // by the wall clock; recovery begins after it
	FirstAttempt         hlc.Timestamp // the transaction's age, for the order of lock waits
	By                   audit.By      // Part.By
	Reads                []Read        // shared locks
	Ranges               []Range       // shared locks of ranges
	Intents              []Intent      // exclusive locks
}

const (
	intentLockOnly      = 1 << 0
	intentDeleted       = 1 << 1
	intentProvenance    = 1 << 2
	intentEvent         = 1 << 3
	intentCreatedOffset = 1 << 4
)

// Append appends the record.
func (p *PreparedRecord) Append(dst []byte) []byte {
	if len(p.Participants) == 0 {
		dst = append(dst, recordFormat)
	} else {
		dst = AppendPartitions(append(dst, stagedFormat), p.Participants)
	}
	dst = binary.AppendUvarint(dst, uint64(p.CoordinatorPartition))
	for _, t := range [...]hlc.Timestamp{p.At, p.Deadline, p.FirstAttempt} {
		dst = binary.BigEndian.AppendUint64(dst, uint64(t))
	}
	dst = appendMarked(dst, byMark, string(p.By))
	dst = appendReads(dst, p.Reads)
	dst = appendRanges(dst, p.Ranges)
	dst = binary.AppendUvarint(dst, uint64(len(p.Intents)))
	for i := range p.Intents {
		n := &p.Intents[i]
		var flags byte
		if n.LockOnly {
			flags |= intentLockOnly
		}
		if n.Deleted {
			flags |= intentDeleted
		}
		if n.Event {
			flags |= intentEvent
		}
		if len(n.Provenance) > 0 {
			flags |= intentProvenance
		}
		if n.CreatedOffset > 0 {
			flags |= intentCreatedOffset
		}
		dst = binary.AppendUvarint(dst, uint64(n.Collection))
		dst = field.AppendBytes(dst, n.ID)
		dst = append(dst, flags)
		dst = binary.AppendUvarint(dst, n.Version)
		dst = binary.BigEndian.AppendUint64(dst, uint64(n.Created))
		dst = field.AppendBytes(dst, n.Body)
		if len(n.Provenance) > 0 {
			dst = field.AppendBytes(dst, n.Provenance)
		}
		if n.CreatedOffset > 0 {
			dst = binary.AppendUvarint(dst, uint64(n.CreatedOffset))
		}
	}
	return dst
}

// Decode reads the record, which then shares the memory of b. It reuses the capacity of p.Reads and p.Intents.
func (p *PreparedRecord) Decode(b []byte) error {
	staged := len(b) > 0 && b[0] == stagedFormat
	var r Reader
	if staged {
		r.B = b[1:]
	} else {
		var err error
		if r, err = begin(b, "prepared"); err != nil {
			return err
		}
	}
	readBuffer, intentBuffer := p.Reads, p.Intents[:0]
	*p = PreparedRecord{}
	if staged {
		if p.Participants = r.Partitions(); len(p.Participants) == 0 {
			r.Fail(errors.New("staged without participants"))
		}
	}
	p.CoordinatorPartition = placement.PartitionID(r.Uvarint32())
	p.At, p.Deadline, p.FirstAttempt = r.Time(), r.Time(), r.Time()
	p.By = audit.By(r.marked(byMark, audit.MaxBy))
	p.Reads = r.reads(readBuffer)
	p.Ranges = r.ranges()
	if n := r.Count(1+1+1+1+8+1, MaxItems); n > 0 {
		p.Intents = slices.Grow(intentBuffer, n)
		for range n {
			t := Intent{Collection: placement.CollectionID(r.Uvarint32()), ID: r.Text(api.MaxIDBytes)}
			flags := r.U8()
			if flags&^(intentLockOnly|intentDeleted|intentProvenance|intentEvent|intentCreatedOffset) != 0 {
				r.Stop(fmt.Errorf("intent with flags %#x: %w", flags, ErrNewer))
			}
			t.LockOnly, t.Deleted, t.Event = flags&intentLockOnly != 0, flags&intentDeleted != 0, flags&intentEvent != 0
			t.Version, t.Created, t.Body = r.Uvarint(), r.Time(), r.Bytes(api.MaxFrameBytes)
			if flags&intentProvenance != 0 {
				t.Provenance = r.Bytes(MaxProvenance)
				if len(t.Provenance) == 0 {
					r.Fail(errors.New("an intent without its provenance"))
				}
			}
			if flags&intentCreatedOffset != 0 {
				if t.CreatedOffset = r.Uvarint32(); t.CreatedOffset == 0 {
					r.Fail(errors.New("an intent without its lead"))
				}
			}
			p.Intents = append(p.Intents, t)
		}
	}
	return end(&r, "prepared", b)
}

// CommittedRecord is the coordinator partition's decision to commit. It is kept until every participant has resolved.
//
//	| format u8 = 1 | commit timestamp u64 | participants uvarint, partition uvarint ... |
type CommittedRecord struct {
	At           hlc.Timestamp // the commit timestamp
	Participants []placement.PartitionID
}

// Append appends the record.
func (c *CommittedRecord) Append(dst []byte) []byte {
	dst = append(dst, recordFormat)
	dst = binary.BigEndian.AppendUint64(dst, uint64(c.At))
	return AppendPartitions(dst, c.Participants)
}

// Decode reads the record.
func (c *CommittedRecord) Decode(b []byte) error {
	r, err := begin(b, "committed")
	if err != nil {
		return err
	}
	*c = CommittedRecord{At: r.Time(), Participants: r.Partitions()}
	return end(&r, "committed", b)
}

// Tombstone records that a transaction got a no vote, was resolved or was aborted, so that a delayed message does not
// start it again.
//
//	| format u8 = 1 | state u8 |
type Tombstone struct{ State State }

// Append appends the record.
func (t Tombstone) Append(dst []byte) []byte { return append(dst, recordFormat, byte(t.State)) }

// Decode reads the record.
func (t *Tombstone) Decode(b []byte) error {
	r, err := begin(b, "tombstone")
	if err != nil {
		return err
	}
	t.State = State(r.U8())
	if t.State != VotedNo && t.State != Done && t.State != Aborted {
		r.Fail(fmt.Errorf("%s is no end", t.State))
	}
	return end(&r, "tombstone", b)
}

func begin(b []byte, what string) (Reader, error) {
	switch {
	case len(b) > 0 && b[0] > recordFormat:
		return Reader{}, fmt.Errorf("txn: %s record of format %d: %w", what, b[0], ErrNewer)
	case len(b) == 0 || b[0] != recordFormat:
		return Reader{}, fmt.Errorf("txn: %s record of %d bytes: %w", what, len(b), ErrDamaged)
	}
	return NewReader(b[1:]), nil
}

func end(r *Reader, what string, b []byte) error {
	if err := r.End(); err != nil {
		return fmt.Errorf("txn: %s record of %d bytes: %w", what, len(b), err)
	}
	return nil
}

// The encoding of a Response between nodes:
//
//	| format u8 = 1 | state u8 | flags u8 | at u64 | conflict, if there is one:
//	  code u16 | collection uvarint | id | range u8 | version uvarint | holder 24 | detail |
//	the result of a write, if there is one | participants, if Staged
const (
	responseDuplicate = 1 << 0
	responseConflict  = 1 << 1
	responseWrite     = 1 << 2
	maxDetail         = 1 << 10
)

// Append appends the response.
func (a *Response) Append(dst []byte) []byte {
	var flags byte
	if a.Duplicate {
		flags |= responseDuplicate
	}
	if a.Conflict != nil {
		flags |= responseConflict
	}
	if a.Write != nil {
		flags |= responseWrite
	}
	dst = append(dst, recordFormat, byte(a.State), flags)
	dst = binary.BigEndian.AppendUint64(dst, uint64(a.At))
	if c := a.Conflict; c != nil {
		dst = binary.BigEndian.AppendUint16(dst, uint16(c.Code))
		dst = binary.AppendUvarint(dst, uint64(c.Collection))
		dst = field.AppendBytes(dst, c.ID)
		if c.Range {
			dst = append(dst, 1)
		} else {
			dst = append(dst, 0)
		}
		dst = binary.AppendUvarint(dst, c.Version)
		dst = AppendID(dst, c.Holder)
		dst = field.AppendBytes(dst, c.Detail[:min(len(c.Detail), maxDetail)])
	}
	if a.Write != nil {
		dst = field.AppendBytes(dst, a.Write)
	}
	if a.State == Staged {
		dst = AppendPartitions(dst, a.Participants)
	}
	return dst
}

// Decode reads one response from r. Others can follow it.
func (a *Response) Decode(r *Reader) {
	*a = Response{}
	if f := r.U8(); f != recordFormat {
		r.Fail(fmt.Errorf("answer of format %d", f))
	}
	a.State = State(r.U8())
	flags := r.U8()
	if a.State > Staged || flags&^(responseDuplicate|responseConflict|responseWrite) != 0 {
		r.Fail(errors.New("unknown state or flags"))
	}
	a.Duplicate = flags&responseDuplicate != 0
	a.At = r.Time()
	if flags&responseConflict != 0 {
		a.Conflict = readConflict(r)
	}
	if flags&responseWrite != 0 {
		if a.Write = bytes.Clone(r.Bytes(api.MaxFrameBytes)); a.Write == nil {
			r.Fail(errors.New("a write without an answer"))
		}
	}
	if a.State == Staged {
		a.Participants = r.Partitions()
	}
}

func readConflict(r *Reader) *Conflict {
	c := &Conflict{Code: api.Code(uint16(r.U8())<<8 | uint16(r.U8()))}
	c.Collection, c.ID = placement.CollectionID(r.Uvarint32()), string(r.Bytes(api.MaxIDBytes))
	c.Range, c.Version, c.Holder, c.Detail = r.U8() == 1, r.Uvarint(), r.ID(), string(r.Bytes(maxDetail))
	return c
}
