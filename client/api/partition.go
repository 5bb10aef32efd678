package api

import (
	"strings"

	"github.com/cespare/xxhash/v2"

	"github.com/impossibledb/idb/client/doc"
)

// PlacementKey is the part of an ID that decides its partition: up to the
// collection's separator, or the whole ID. One that is no string has no separator.
func PlacementKey(separator, id string) string {
	if separator == "" || doc.IsTypedID(id) {
		return id
	}
	key, _, _ := strings.Cut(id, separator)
	return key
}

// Partition is where a document lives:
//
//	xxhash64(collection name, 0x00, PlacementKey) mod partitions
//
// The name is CollectionInfo.Hash: the collection's first one, which a rename does not change.
func Partition(collection, separator, id string, partitions uint32) uint32 {
	var d xxhash.Digest
	d.Reset()
	_, _ = d.WriteString(collection)
	_, _ = d.Write([]byte{0})
	_, _ = d.WriteString(PlacementKey(separator, id))
	return uint32(d.Sum64() % uint64(partitions))
}
