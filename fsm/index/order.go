package index

import (
	"math"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/txn/hlc"
)

// OrderSpec defines the index of a collection's insertion order. Its key is the document's creation timestamp.
func OrderSpec() api.IndexSpec {
	return api.IndexSpec{Name: api.Natural, Version: Version2, Fields: []api.IndexField{{Path: api.Natural}}}
}

// IsOrder reports whether the index is that of OrderSpec. No user's index can have its name.
func (x *Index) IsOrder() bool { return x.spec.Name == api.Natural }

// AppendOrderKey appends the key of a creation timestamp. 0 is that of an uncommitted insert, which comes last.
func AppendOrderKey(dst []byte, created hlc.Timestamp) []byte {
	if created == 0 || created > math.MaxInt64 {
		created = math.MaxInt64
	}
	var space [9]byte
	return doc.AppendOrderedKey(dst, doc.AppendInt(space[:0], int64(created)))
}

// KeysOfVersion is KeysOf for a stored document, which has timestamps.
func (x *Index) KeysOfVersion(k *Keys, id string, body doc.Raw, t Times) {
	if x.timed != nil {
		k.created, k.updated = t.Created.Time(), t.Updated.Time()
	}
	if !x.IsOrder() {
		x.KeysOf(k, id, body)
		return
	}
	if x.keysOf(k, id, nil); len(body) > 0 {
		k.buf = AppendOrderKey(k.buf, t.Created)
		k.list = append(k.list, k.buf)
	}
}
