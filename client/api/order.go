package api

// DocumentOrder is the natural order of a collection: that of a query without a sort, and of the ties of a sort.
type DocumentOrder uint8

// The orders. A request with 0 leaves the choice to the cluster, or changes nothing. A response has 0 for OrderByID.
const (
	OrderByInsertion DocumentOrder = 1
	OrderByID        DocumentOrder = 2
)

func (o DocumentOrder) String() string {
	if o == OrderByInsertion {
		return "insertion"
	}
	return "id"
}

// Natural names the natural order in a sort and in a hint, and the index that has the insertion order.
const Natural = "$natural"

// Limits of a capped collection, as in MongoDB.
const (
	MaxCappedBytes     = 1 << 50
	MaxCappedDocuments = 1<<31 - 1
)

// InsertionOrder reports whether the collection keeps its documents in insertion order.
func (o CollectionOptions) InsertionOrder() bool { return o.Order == OrderByInsertion || o.Capped() }

// Capped reports whether the collection deletes its oldest documents to stay within a size.
func (o CollectionOptions) Capped() bool { return o.CappedBytes > 0 }

// Exact returns the options that create a collection like this one, whatever the cluster's default order is.
func (o CollectionOptions) Exact() CollectionOptions {
	if !o.InsertionOrder() {
		o.Order = OrderByID
	}
	return o
}

// MayInsert reports whether a write may create its document.
func (w *WriteItem) MayInsert() bool {
	return (w.Op == OpInsert || w.Op == OpUpsert || w.Op == OpRestore || w.Op == OpPut && w.Paths == "") && w.RestoreCreatedAt == 0
}
