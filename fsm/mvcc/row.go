package mvcc

import (
	"encoding/binary"
	"fmt"

	"github.com/impossibledb/idb/fsm/field"
	"github.com/impossibledb/idb/txn/hlc"
)

// A document row:
//
//	| format u8 = 1 | flags u8 | created u64 | version uvarint | body |
//	| format u8 = 2 | flags u8 | created u64 | version uvarint | length uvarint, provenance | body |
//
// Format 2 is written from cluster level 4 on. A tombstone has no body. When a row was written is in the key.
const (
	rowFormat        = 1
	provenanceFormat = 2
	flagDeleted      = 1 << 0
	knownFlags       = flagDeleted
	rowFixed         = 10
	// maxTombstone bounds the row of a deletion, whose provenance has no paths.
	maxTombstone = 128
)

// ErrNewer is returned for data that a newer release has written. Nothing is damaged, but this release must not use
// it.
var ErrNewer = field.ErrNewer

// ErrDamaged is returned for corrupt data, which no release can have written.
var ErrDamaged = field.ErrDamaged

// Row is one version of one document.
type Row struct {
	Version uint64
	Created hlc.Timestamp
	Updated hlc.Timestamp // from the key
	Deleted bool
	Body    []byte // may alias the engine's memory; see the function that returned it
	// Provenance is an encoded txn.Provenance, in the same memory as Body. The caches of newest versions omit it.
	Provenance []byte
}

// AppendRow appends the row's bytes.
func AppendRow(dst []byte, r *Row) []byte { return append(appendRowHeader(dst, r), r.Body...) }

func appendRowHeader(dst []byte, r *Row) []byte {
	format, flags := byte(rowFormat), byte(0)
	if r.Deleted {
		flags |= flagDeleted
	}
	if len(r.Provenance) > 0 {
		format = provenanceFormat
	}
	dst = binary.BigEndian.AppendUint64(append(dst, format, flags), uint64(r.Created))
	dst = binary.AppendUvarint(dst, r.Version)
	if format == provenanceFormat {
		dst = field.AppendBytes(dst, r.Provenance)
	}
	return dst
}

// DecodeRow decodes a row. Body aliases b.
func DecodeRow(b []byte) (Row, error) {
	if len(b) > 0 && b[0] > provenanceFormat {
		return Row{}, fmt.Errorf("mvcc: row of format %d: %w", b[0], ErrNewer)
	}
	if len(b) < rowFixed+1 || b[0] == 0 {
		return Row{}, fmt.Errorf("mvcc: row of %d bytes: %w", len(b), ErrDamaged)
	}
	if b[1]&^knownFlags != 0 {
		return Row{}, fmt.Errorf("mvcc: row with flags %#x: %w", b[1], ErrNewer)
	}
	version, n := binary.Uvarint(b[rowFixed:])
	if n <= 0 || version == 0 || n > 1 && b[rowFixed+n-1] == 0 {
		return Row{}, fmt.Errorf("mvcc: row without a version: %w", ErrDamaged)
	}
	r := Row{
		Version: version,
		Created: hlc.Timestamp(binary.BigEndian.Uint64(b[2:])),
		Deleted: b[1]&flagDeleted != 0,
		Body:    b[rowFixed+n:],
	}
	if b[0] == provenanceFormat {
		size, n := binary.Uvarint(r.Body)
		if n <= 0 || size == 0 || size > uint64(len(r.Body)-n) || r.Body[n-1] == 0 {
			return Row{}, fmt.Errorf("mvcc: row without its provenance: %w", ErrDamaged)
		}
		r.Provenance, r.Body = r.Body[n:n+int(size)], r.Body[n+int(size):]
	}
	if r.Deleted && (len(r.Body) != 0 || len(b) > maxTombstone) {
		return Row{}, fmt.Errorf("mvcc: tombstone with a body: %w", ErrDamaged)
	}
	return r, nil
}
