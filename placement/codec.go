package placement

import (
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"github.com/impossibledb/idb/fsm/field"
)

// Records of this package are
//
//	version u8 | kind u8 | fields…
//
// with unsigned varints for numbers and length-prefixed bytes for strings.
// Version zero is never valid. Commands, snapshots and the cache file share
// the coding; each has its own kinds.

const (
	codecVersion = accessVersion // the newest that is read
	// accessVersion is of records about users and roles.
	accessVersion = 8
	// operationsVersion is of records about recoveries and copies.
	operationsVersion = 7
	// indexesVersion is of records about indexes. Only clusters at Level2 have them.
	indexesVersion = 6
	// membersVersion is of records about nodes that join and leave. Only clusters
	// at Level2 have them.
	membersVersion = 5
	// levelsVersion is of records whose nodes say which cluster levels they read.
	levelsVersion = 4
	// leadersVersion is of records that say where leaders are, by a field at the
	// end.
	leadersVersion = 3
	// uniqueVersion is of every other record that is written.
	uniqueVersion = 2
	// plainVersion is of records whose collections have no unique constraints.
	plainVersion = 1
)

var (
	// ErrNewer: the record was written by a newer version of the software.
	// Nothing is wrong with it; upgrade this node.
	ErrNewer = errors.New("placement: record written by a newer version")
	// ErrDamaged: the record is not one, or was damaged.
	ErrDamaged = errors.New("placement: damaged record")
)

// encoder appends fields.
type encoder struct{ b []byte }

func newEncoder(kind byte) *encoder { return &encoder{b: []byte{uniqueVersion, kind}} }

// newLevelsEncoder begins a record with nodes. Those of which no node says its
// level are encoded as in older builds.
func newLevelsEncoder(kind byte, nodes ...Node) *encoder {
	e := newEncoder(kind)
	if slices.ContainsFunc(nodes, func(n Node) bool { return n.Level != 0 }) {
		e.b[0] = levelsVersion
	}
	return e
}

func newMembersEncoder(kind byte) *encoder { return &encoder{b: []byte{membersVersion, kind}} }

func newOperationsEncoder(kind byte) *encoder { return &encoder{b: []byte{operationsVersion, kind}} }

func newAccessEncoder(kind byte) *encoder { return &encoder{b: []byte{accessVersion, kind}} }

func (e *encoder) uint(v uint64) { e.b = binary.AppendUvarint(e.b, v) }

func (e *encoder) str(s string) { e.b = field.AppendBytes(e.b, s) }

func (e *encoder) bool(v bool) {
	if v {
		e.b = append(e.b, 1)
	} else {
		e.b = append(e.b, 0)
	}
}

// decoder reads the fields of a record.
type decoder struct {
	field.Reader
	version byte
	size    int // of the whole record
}

// newDecoder checks the header and returns the kind.
func newDecoder(b []byte) (*decoder, byte, error) {
	if len(b) < 2 || b[0] == 0 {
		return nil, 0, fmt.Errorf("%w: no header", ErrDamaged)
	}
	if b[0] > codecVersion {
		return nil, 0, fmt.Errorf("%w: version %d, this one reads up to %d", ErrNewer, b[0], codecVersion)
	}
	return &decoder{field.Reader{B: b[2:]}, b[0], len(b)}, b[1], nil
}

// count reads how many elements follow.
func (d *decoder) count() int { return d.Count(1, len(d.B)) }

func (d *decoder) str() string { return string(d.Bytes(len(d.B))) }

// bytes returns a copy, or nil if the field is empty.
func (d *decoder) bytes() []byte { return append([]byte(nil), d.Bytes(len(d.B))...) }

func encodeList[T any](e *encoder, list []T, one func(*T)) {
	e.uint(uint64(len(list)))
	for i := range list {
		one(&list[i])
	}
}

func decodeList[T any](d *decoder, one func() T) (list []T) {
	for range d.count() {
		if list = append(list, one()); d.Err() != nil {
			return nil
		}
	}
	return list
}

func (d *decoder) bool() bool {
	v := d.Uvarint()
	if v > 1 {
		d.Fail(errors.New("bad flag"))
	}
	return v == 1
}

// done refuses what follows the last field.
func (d *decoder) done() error {
	err := d.End()
	var bad *field.Damage
	if errors.As(err, &bad) {
		return fmt.Errorf("%w: %w at byte %d of %d", ErrDamaged, bad.Err, d.size-bad.Left, d.size)
	}
	return err
}
