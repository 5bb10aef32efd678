package index

import (
	"bytes"
	"errors"
	"math"
	"slices"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/txn/hlc"
)

// From Version3 on, an ordered index can have the fields _createdAt and _updatedAt. Their keys are those of dates in
// milliseconds, as a filter sees them. A body may have its own fields of these names, so the keys are derived from a
// copy in which the names of the times begin with timePrefix. No path of a definition begins with that.
const timePrefix = "\x00"

// Times are the timestamps of a document's first version and of the indexed one.
type Times struct{ Created, Updated hlc.Timestamp }

// Pending describes a version that is not committed yet.
type Pending struct {
	Created  hlc.Timestamp // 0: the commit decides it
	Earliest hlc.Timestamp // a lower bound of the times that the commit decides
}

// IsTime reports whether a path of a definition or a query is _createdAt or _updatedAt.
func IsTime(path string) bool { return path == doc.FieldCreatedAt || path == doc.FieldUpdatedAt }

// HasTimes reports whether a definition has such a field.
func HasTimes(spec *api.IndexSpec) bool {
	return slices.ContainsFunc(spec.Fields, func(f api.IndexField) bool { return IsTime(f.Path) })
}

// checkTime rejects the options that do not go with a time. The entries of unique and global indexes are written
// before the commit timestamp is known, and a restore or a link gives a document other times than it would expire by.
func (x *Index) checkTime(f api.IndexField) error {
	if x.spec.Kind != Ordered || x.spec.ByValue() || x.spec.Expires || f.Hashed {
		return errors.New(f.Path + " cannot be hashed, or be in a unique, global, TTL, text, search, vector or geospatial index (use a date field of your own)")
	}
	return nil
}

// appendWithTimes appends the fields of a body that the index reads, and the times.
func (x *Index) appendWithTimes(dst []byte, body doc.Raw, created, updated time.Time) []byte {
	n := 2
	for _, name := range x.timed {
		if _, ok := doc.Field(body, name); ok {
			n++
		}
	}
	dst = doc.AppendMapHead(dst, n)
	dst = doc.AppendTime(doc.AppendString(dst, timePrefix+doc.FieldCreatedAt), created)
	dst = doc.AppendTime(doc.AppendString(dst, timePrefix+doc.FieldUpdatedAt), updated)
	for _, name := range x.timed {
		if v, ok := doc.Field(body, name); ok {
			dst = append(doc.AppendString(dst, name), v...)
		}
	}
	return dst
}

// PendingKeys is KeysOfVersion before the commit. If the keys depend on the commit timestamp, k has only their
// traits, and the result is a range that will contain them. Otherwise the result is nil.
func (x *Index) PendingKeys(k *Keys, id string, body doc.Raw, p Pending) *Range {
	x.KeysOfVersion(k, id, body, Times{Created: p.Created})
	isOpen := func(f api.IndexField) bool {
		return f.Path == doc.FieldUpdatedAt || f.Path == doc.FieldCreatedAt && p.Created == 0
	}
	if x.timed == nil || len(k.list) == 0 || !slices.ContainsFunc(x.spec.Fields, isOpen) {
		return nil
	}
	// Both bounds are exclusive, so the first open field decides the order, whatever follows it.
	var ends [][]byte
	for _, millis := range [...]int64{p.Earliest.Millis() - 1, hlc.Timestamp(math.MaxUint64).Millis() + 1} {
		k.updated = time.UnixMilli(millis)
		if p.Created == 0 {
			k.created = k.updated
		}
		x.keysOf(k, id, body)
		ends = append(ends, bytes.Clone(k.list[0]), bytes.Clone(k.list[len(k.list)-1]))
	}
	k.list = k.list[:0]
	return &Range{From: slices.MinFunc(ends, bytes.Compare), To: After(slices.MaxFunc(ends, bytes.Compare))}
}
