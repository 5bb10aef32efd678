package txn

import (
	"encoding/binary"
	"fmt"
	"strings"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm/field"
	"github.com/impossibledb/idb/placement"
)

// ChangeKind is the operation that wrote a version. Zero means that it was not recorded.
type ChangeKind uint8

// The numbers are on disk.
const (
	Inserted ChangeKind = 1 + iota
	Replaced
	Updated
	Deleted
)

// Provenance records how a version was written. From cluster level 4 on, intents and rows store it:
//
//	| head u8 | order uvarint | label length uvarint, label | paths length uvarint, paths |
//
// The low three bits of the head are the kind, and the next three say which fields follow. The two high
// bits are reserved for an origin and an insertion sequence. A plain put has only the head.
type Provenance struct {
	Kind  ChangeKind
	Order uint32 // position of the statement in its transaction
	Label string // identity of the transaction: api.CommitRequest.Label
	Paths string // of an update: api.ChangedPaths
}

const (
	kindBits = 1<<3 - 1
	hasOrder = 1 << 3
	hasLabel = 1 << 4
	hasPaths = 1 << 5

	// MaxProvenance bounds an encoded Provenance.
	MaxProvenance = 1 + 5 + 1 + api.MaxLabelBytes + 2 + api.MaxPathsBytes
)

// OpOf converts a write of a commit request. It omits what nodes below level 4 cannot decode.
func OpOf(w *api.WriteItem, level placement.Level) Op {
	op := Op{Op: w.Op, Cond: w.Cond, IfVersion: w.IfVersion, Body: w.Body}
	if level >= placement.Level4 {
		op.Paths, op.Order = w.Paths, w.Order
	}
	if w.RestoreCreatedAt != 0 { // a valid item has it only from level 4 on
		op.RestoreVersion, op.RestoreCreatedAt = w.RestoreVersion, w.RestoreCreatedAt
	}
	return op
}

// Add records an operation. live reports whether the document exists before it. The operations of one
// transaction on a document make one version. It has the order of the first operation, or that of the deletion,
// and the paths of as many updates as fit.
func (p *Provenance) Add(o *Op, live bool) {
	if p.Kind == 0 || o.Op == api.OpDelete {
		p.Order = o.Order
	}
	paths := o.Paths
	if live && (o.Op == api.OpUpdate || o.Op == api.OpUpsert) {
		paths = api.ChangedPaths(o.Body)
	}
	switch {
	case p.Kind == Inserted: // a document that is deleted again has no version
	case o.Op == api.OpDelete:
		p.Kind, p.Paths = Deleted, ""
	case p.Kind == 0 && !live:
		p.Kind = Inserted
	case paths == "" || p.Kind == Replaced || p.Kind == Deleted:
		p.Kind, p.Paths = Replaced, ""
	case len(p.Paths)+len(paths) <= api.MaxPathsBytes && !strings.Contains("\x00"+p.Paths, "\x00"+paths):
		p.Kind, p.Paths = Updated, p.Paths+paths
	}
}

// Append appends the encoding.
func (p *Provenance) Append(dst []byte) []byte {
	head := len(dst)
	dst = append(dst, byte(p.Kind))
	if p.Order != 0 {
		dst[head] |= hasOrder
		dst = binary.AppendUvarint(dst, uint64(p.Order))
	}
	if p.Label != "" {
		dst[head] |= hasLabel
		dst = field.AppendBytes(dst, p.Label)
	}
	if p.Paths != "" {
		dst[head] |= hasPaths
		dst = field.AppendBytes(dst, p.Paths)
	}
	return dst
}

// DecodeProvenance reads what Append wrote, into memory of its own. No bytes are the zero value.
func DecodeProvenance(b []byte) (p Provenance, err error) {
	if len(b) == 0 {
		return p, nil
	}
	r := NewReader(b)
	head := r.U8()
	p.Kind = ChangeKind(head & kindBits)
	if p.Kind > Deleted || head >= hasPaths<<1 {
		r.Stop(fmt.Errorf("head %#x: %w", head, ErrNewer))
	}
	if head&hasOrder != 0 {
		p.Order = r.Uvarint32()
	}
	if head&hasLabel != 0 {
		p.Label = string(r.Bytes(api.MaxLabelBytes))
	}
	if head&hasPaths != 0 {
		p.Paths = string(r.Bytes(api.MaxPathsBytes))
	}
	return p, end(&r, "provenance", b)
}
