package backup

import (
	"bufio"
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/txn/hlc"
)

// Record is one version of a document in a copy.
type Record struct {
	ID      string
	Time    uint64 // when it was written
	Deleted bool
	Body    doc.Raw // with _id and the other fields of the database; empty: a deletion
	// Position is the exact creation timestamp, of which Body has the milliseconds. Only a collection in insertion
	// order has it.
	Position uint64
}

// origin returns the document's _version and _createdAt.
func (r *Record) origin() (version uint64, createdAt hlc.Timestamp) {
	v, _ := doc.Field(r.Body, doc.FieldVersion)
	n, _ := v.Int()
	if r.Position != 0 {
		return uint64(n), hlc.Timestamp(r.Position)
	}
	v, _ = doc.Field(r.Body, doc.FieldCreatedAt)
	t, _ := v.Time()
	return uint64(n), hlc.FromMillis(t.UnixMilli())
}

// compare orders the records of a file.
func (r *Record) compare(o *Record) int {
	return cmp.Or(strings.Compare(r.ID, o.ID), cmp.Compare(r.Time, o.Time))
}

// The records of a file, before they are packed:
//
//	| "idbcopy\n" | version u8 = 1 |
//	| 1 | time u64 | length uvarint, ID | length uvarint, document | ...
//	| 2 | time u64 | length uvarint, ID | ...                          a deletion
//	| 3 | records u64 |                                                the end
//	| 4 | time u64 | position u64 | and the rest as in 1
const (
	recordMagic   = "idbcopy\n"
	recordVersion = 1

	recordLive    = 1
	recordDeleted = 2
	recordEnd     = 3
	recordPlaced  = 4

	// maxBody is the largest document with what the database adds to it.
	maxBody = api.MaxDocumentBytes + 4<<10
)

var (
	// ErrDamaged: a file of a copy is not what was written.
	ErrDamaged = errors.New("damaged")
	// ErrNewer: it was written by a newer version of the program.
	ErrNewer = errors.New("written by a newer version of idb")
)

// recordWriter writes the records of one file.
type recordWriter struct {
	w io.Writer
	n uint64
	b []byte
}

func newRecordWriter(w io.Writer) (*recordWriter, error) {
	_, err := w.Write(append([]byte(recordMagic), recordVersion))
	return &recordWriter{w: w}, err
}

func (w *recordWriter) write(r *Record) error {
	kind := byte(recordLive)
	if r.Deleted {
		kind = recordDeleted
	} else if r.Position != 0 {
		kind = recordPlaced
	}
	w.b = binary.BigEndian.AppendUint64(append(w.b[:0], kind), r.Time)
	if kind == recordPlaced {
		w.b = binary.BigEndian.AppendUint64(w.b, r.Position)
	}
	w.b = append(binary.AppendUvarint(w.b, uint64(len(r.ID))), r.ID...)
	if !r.Deleted {
		w.b = append(binary.AppendUvarint(w.b, uint64(len(r.Body))), r.Body...)
	}
	w.n++
	_, err := w.w.Write(w.b)
	return err
}

func (w *recordWriter) end() error {
	_, err := w.w.Write(binary.BigEndian.AppendUint64([]byte{recordEnd}, w.n))
	return err
}

// recordReader reads them back. It refuses records out of order, so that a merge can
// rely on it.
type recordReader struct {
	r    *bufio.Reader
	n    uint64
	last Record
}

func newRecordReader(r io.Reader) (*recordReader, error) {
	rr := &recordReader{r: bufio.NewReaderSize(r, 64<<10)}
	var head [len(recordMagic) + 1]byte
	if _, err := io.ReadFull(rr.r, head[:]); err != nil {
		return nil, short(err)
	}
	switch {
	case string(head[:len(recordMagic)]) != recordMagic || head[len(recordMagic)] == 0:
		return nil, fmt.Errorf("it is not a backup data file: %w", ErrDamaged)
	case head[len(recordMagic)] > recordVersion:
		return nil, ErrNewer
	}
	return rr, nil
}

// short makes a file that ends too soon a damaged one.
func short(err error) error {
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		return fmt.Errorf("it is truncated: %w", ErrDamaged)
	}
	return err
}

// next is the next record; io.EOF behind the last one.
func (r *recordReader) next() (*Record, error) {
	x, err := r.head()
	if err == nil {
		err = r.fill(x)
	}
	if err != nil {
		return nil, err
	}
	return x, nil
}

// head is next without the document, which fill has to read before the next head. So a merge of
// many files has few documents in memory.
func (r *recordReader) head() (*Record, error) {
	var head [9]byte
	if _, err := io.ReadFull(r.r, head[:]); err != nil {
		return nil, short(err)
	}
	number := binary.BigEndian.Uint64(head[1:])
	switch head[0] {
	case recordLive, recordDeleted, recordPlaced:
	case recordEnd:
		if _, err := r.r.ReadByte(); number != r.n || !errors.Is(err, io.EOF) {
			return nil, fmt.Errorf("it has %d records and says %d: %w", r.n, number, ErrDamaged)
		}
		return nil, io.EOF
	default:
		return nil, fmt.Errorf("record %d is of the unknown kind %d: %w", r.n, head[0], ErrDamaged)
	}
	x := Record{Time: number, Deleted: head[0] == recordDeleted}
	if head[0] == recordPlaced {
		if _, err := io.ReadFull(r.r, head[1:]); err != nil {
			return nil, short(err)
		}
		if x.Position = binary.BigEndian.Uint64(head[1:]); x.Position == 0 {
			return nil, fmt.Errorf("record %d has no position: %w", r.n, ErrDamaged)
		}
	}
	id, err := r.bytes(api.MaxIDBytes)
	if err != nil {
		return nil, err
	}
	if x.ID = string(id); r.n > 0 && x.compare(&r.last) <= 0 {
		return nil, fmt.Errorf("record %d is out of order: %w", r.n, ErrDamaged)
	}
	r.last = Record{ID: x.ID, Time: x.Time}
	return &x, nil
}

// fill reads the document of the record that head gave last.
func (r *recordReader) fill(x *Record) (err error) {
	if !x.Deleted {
		x.Body, err = r.bytes(maxBody)
	}
	r.n++
	return err
}

func (r *recordReader) bytes(most int) ([]byte, error) {
	n, err := binary.ReadUvarint(r.r)
	if err != nil || n == 0 || n > uint64(most) {
		return nil, fmt.Errorf("record %d has an impossible length: %w", r.n, ErrDamaged)
	}
	b := make([]byte, n)
	_, err = io.ReadFull(r.r, b)
	return b, short(err)
}
