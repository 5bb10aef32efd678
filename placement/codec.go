package placement

import (
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"github.com/impossibledb/idb/client/api"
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
	// operationsVersion is of records about recoveries and backups.
	operationsVersion = 7
	// indexesVersion is of records about indexes. Only clusters at Level2 have them.
	indexesVersion = 6
	// membersVersion is of records about nodes that join and leave. Only clusters
	// at Level2 have them.
	membersVersion = 5
	// levelsVersion is of records whose nodes have the cluster level that they support.
	levelsVersion = 4
	// leadersVersion is of records that end with the leader policy.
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
	// ErrDamaged: the record is malformed or corrupt.
	ErrDamaged = errors.New("placement: damaged record")
)

// codec encodes or decodes one record. The function that visits a record's fields in order is its schema, for both
// directions. An encoder never writes to what it visits, because states are shared. After a decoder's first error
// every field is zero.
type codec struct {
	decoding bool
	version  byte
	in       field.Reader
	out      []byte
}

// encodeRecord returns a record of uniqueVersion, or of the version that its fields need (since).
func encodeRecord(kind byte, fields func(*codec)) []byte {
	f := &codec{version: uniqueVersion, out: []byte{0, kind}}
	fields(f)
	f.out[0] = f.version
	return f.out
}

func encodedSize[T any](visit func(*codec, *T), v *T) int {
	var f codec
	visit(&f, v)
	return len(f.out)
}

// kindOf returns the kind of a record, or zero if it has no header.
func kindOf(record []byte) byte {
	if len(record) < 2 {
		return 0
	}
	return record[1]
}

func decodeRecord(record []byte, kind byte, fields func(*codec)) error {
	switch {
	case len(record) < 2 || record[0] == 0:
		return fmt.Errorf("%w: no header", ErrDamaged)
	case record[0] > codecVersion:
		return fmt.Errorf("%w: version %d, this one reads up to %d", ErrNewer, record[0], codecVersion)
	case record[1] != kind:
		return fmt.Errorf("%w: a record of kind %d instead of %d", ErrDamaged, record[1], kind)
	}
	return decodeFields(record, 2, record[0], fields)
}

// decodeFields reads from an offset on, and rejects what follows the last field.
func decodeFields(b []byte, offset int, version byte, fields func(*codec)) error {
	f := &codec{decoding: true, version: version, in: field.Reader{B: b[offset:]}}
	fields(f)
	err := f.in.End()
	if bad, ok := errors.AsType[*field.Damage](err); ok {
		return fmt.Errorf("%w: %w at byte %d of %d", ErrDamaged, bad.Err, len(b)-bad.Left, len(b))
	}
	if errors.Is(err, field.ErrNewer) { // from the codec of another package, such as that of indexes
		return fmt.Errorf("%w: a field is unknown", ErrNewer)
	}
	return err
}

// since reports whether the record has the fields of a version. If they are needed, an encoder raises the record's
// version. No field before the call may depend on that version.
func (f *codec) since(version byte, needed bool) bool {
	if !f.decoding && needed {
		f.version = max(f.version, version)
	}
	return f.version >= version
}

// more reports whether optional fields end the record. An encoder writes them if present is set.
func (f *codec) more(present bool) bool {
	if f.decoding {
		return len(f.in.B) > 0
	}
	return present
}

// isNext reports whether a decoder has a byte next.
func (f *codec) isNext(b byte) bool { return len(f.in.B) > 0 && f.in.B[0] == b }

// section reports whether optional fields follow, and visits the mark before them.
func (f *codec) section(mark byte, present bool) bool {
	if f.decoding {
		present = f.isNext(mark)
	}
	if present {
		f.byte(&mark)
	}
	return present
}

// finalSection is section where any other mark is of a newer version.
func (f *codec) finalSection(mark byte, present bool) bool {
	if !f.more(present) {
		return false
	}
	found := mark
	f.byte(&found)
	f.known(found == mark, "at the end of the state, a section", uint64(found))
	return true
}

// require fails a decoder with ErrDamaged unless ok.
func (f *codec) require(ok bool, problem string) {
	if f.decoding && !ok {
		f.in.Fail(errors.New(problem))
	}
}

// known fails a decoder with ErrNewer unless ok, because a replica that misread the value would diverge.
func (f *codec) known(ok bool, what string, value uint64) {
	if f.decoding && !ok {
		f.in.Stop(fmt.Errorf("%w: %s %d", ErrNewer, what, value))
	}
}

// set assigns a derived value in a decoder.
func set[T any](f *codec, v *T, value T) {
	if f.decoding {
		*v = value
	}
}

// custom visits a value whose encoding another package defines.
func custom[T any](f *codec, v *T, write func([]byte, *T) []byte, read func(*field.Reader) T) {
	if f.decoding {
		*v = read(&f.in)
	} else {
		f.out = write(f.out, v)
	}
}

func (f *codec) byte(v *byte) {
	custom(f, v, func(dst []byte, v *byte) []byte { return append(dst, *v) }, (*field.Reader).U8)
}

func number[T ~uint8 | ~uint16 | ~uint32 | ~uint64](f *codec, values ...*T) {
	for _, v := range values {
		if !f.decoding {
			f.out = binary.AppendUvarint(f.out, uint64(*v))
			continue
		}
		n := f.in.Uvarint()
		*v = T(n)
		f.require(uint64(*v) == n, "number too large")
	}
}

func (f *codec) bool(values ...*bool) {
	for _, v := range values {
		var n uint64
		if *v {
			n = 1
		}
		number(f, &n)
		f.require(n <= 1, "bad flag")
		set(f, v, n == 1)
	}
}

func (f *codec) text(values ...*string) {
	for _, v := range values {
		if f.decoding {
			*v = string(f.in.Bytes(len(f.in.B)))
		} else {
			f.out = field.AppendBytes(f.out, *v)
		}
	}
}

// bytes decodes copies, and nil for an empty field.
func (f *codec) bytes(values ...*[]byte) {
	for _, v := range values {
		if f.decoding {
			*v = slices.Clone(f.in.Bytes(len(f.in.B)))
		} else {
			f.out = field.AppendBytes(f.out, *v)
		}
	}
}

// message visits a message of the client protocol, after its length.
func (f *codec) message(m api.Message) {
	if !f.decoding {
		f.out = field.AppendBytes(f.out, api.Append(nil, m))
	} else if err := api.Decode(slices.Clone(f.in.Bytes(len(f.in.B))), m); err != nil {
		f.in.Fail(err)
	}
}

// each visits the elements of a list, after their number. An empty list decodes as nil.
func each[T any](f *codec, list *[]T, visit func(*T)) {
	if !f.decoding {
		f.out = binary.AppendUvarint(f.out, uint64(len(*list)))
		for i := range *list {
			visit(&(*list)[i])
		}
		return
	}
	*list = nil
	for i := range f.in.Count(1, len(f.in.B)) {
		*list = append(*list, *new(T))
		visit(&(*list)[i])
		if f.in.Err() != nil {
			*list = nil
			return
		}
	}
}

func eachPointer[T any](f *codec, list *[]*T, visit func(*T)) {
	each(f, list, func(v **T) {
		if f.decoding {
			*v = new(T)
		}
		visit(*v)
	})
}

func (f *codec) texts(list *[]string) { each(f, list, func(s *string) { f.text(s) }) }
