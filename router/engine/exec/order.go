package exec

import (
	"context"
	"encoding/binary"
	"slices"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/index"
	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/fsm/query"
	"github.com/impossibledb/idb/fsm/scan"
	"github.com/impossibledb/idb/txn/hlc"
)

// In a collection with insertion order, a find is a sorted one whose last key is the creation timestamp.

// naturalHash is in the hash of a cursor whose positions have that key. So a query keeps its order if the
// collection gets insertion order between two pages.
const naturalHash = 0x6e61747572616c

// chooseOrder decides whether a find that has located its collection is in insertion order. cursor is the hash
// of its cursor, if it has one.
func (f *findExecution) chooseOrder(cursor uint64) *api.Error {
	q := f.want
	_, asked := doc.Field(q.Sort, api.Natural)
	_, unique := doc.Field(q.Sort, doc.FieldID)
	switch rank := f.query.Rank; {
	case q.Tail && !f.coll.Options.InsertionOrder():
		return api.Refuse(api.CodeBadQuery, "%s: only a collection in insertion order can be tailed (idb collection alter %s --insertion-order)", q.Collection, q.Collection)
	case q.Tail:
		f.natural = true
		return f.resumeTail()
	case len(q.Cursor) > 0:
		f.natural = cursor != f.hash
	case !f.coll.Options.InsertionOrder() || q.Want != api.WantDocuments && (q.Want != api.WantChanged || q.Limit == 0):
	case asked:
		f.natural = true
	default:
		f.natural = !q.ByID && q.After == "" && !unique && (f.named == nil || len(f.named) > 1) && (rank == nil || !rank.InOrder && rank.Kind().Limit == nil)
	}
	if f.natural {
		f.hash ^= naturalHash
	}
	return nil
}

// applyOrder completes the parsed sort. The natural order of other collections is that of their IDs.
func (f *findExecution) applyOrder() {
	sort, o := f.query.Sort, f.query.Filter.Options()
	switch {
	case !f.natural && sort.Natural() > 0:
		f.query.Sort = nil
	case !f.natural && sort.Natural() < 0:
		f.query.Sort, _ = query.ParseSort(byIDDescending, query.Options{})
	case f.natural && sort.Natural() == 0:
		if sort == nil {
			sort, _ = query.ParseSort(nil, o) // the filter was parsed with these options
		}
		f.query.Sort = sort.ThenNatural(1)
	}
}

// orderAccess is the access of a find that reads the collection in its natural order, by no other index.
func (f *findExecution) orderAccess(a scan.Access) scan.Access {
	for i := range f.coll.Indexes {
		if x := &f.coll.Indexes[i]; x.IsOrder() && x.Usable() && f.query.Sort.OnlyNatural() {
			a.Indexes, a.Hint = []uint32{uint32(x.ID)}, api.Natural
		}
	}
	return a
}

// placeOwn gives the documents that the reader's transaction has written their positions: that of the stored
// document, or one after the snapshot, in the order of the writes. A document that was deleted and inserted again
// is a new one.
func (f *findExecution) placeOwn(ctx context.Context) error {
	if !f.natural || len(f.own) == 0 {
		return nil
	}
	positions := make(map[string]uint64, len(f.own))
	recreated := map[string]bool{}
	for i := range f.want.Own {
		d := &f.want.Own[i]
		positions[d.ID] = uint64(f.from.time) + 1 + uint64(i)
		if d.CreatedAt == d.UpdatedAt+1 {
			recreated[d.ID] = true
		}
	}
	err := f.eachReplaced(ctx, true, func(stored []api.Document) error {
		for i := range stored {
			if !recreated[stored[i].ID] {
				positions[stored[i].ID] = stored[i].CreatedAt
			}
		}
		return nil
	})
	for i := range f.own {
		f.own[i].CreatedAt = positions[f.own[i].ID]
	}
	return err
}

// A tail reads each page at a new timestamp, and the engine keeps the positions that no later insert can precede
// (txn.Order). So the position after a page neither skips nor repeats a document. Its cursor is a findCursor with
//
//	| collection u32 | creation timestamp u64 | ID |
//
// in place of a scan's cursor.
const tailHead = 4 + 8

// afterAllIDs follows every document with the same creation timestamp.
const afterAllIDs = "\xff"

// TailPosition returns the collection's number and the creation timestamp in the cursor of a tail.
func TailPosition(cursor []byte) (collection uint32, at hlc.Timestamp, id string, e *api.Error) {
	c, e := decodeFindCursor(cursor)
	if e == nil && (c.query != naturalHash || len(c.scan) <= tailHead) {
		e = api.Refuse(api.CodeBadCursor, "the cursor is not of a tail (start the query again without one)")
	}
	if e != nil {
		return 0, 0, "", e
	}
	return binary.BigEndian.Uint32(c.scan), hlc.Timestamp(binary.BigEndian.Uint64(c.scan[4:])), string(c.scan[tailHead:]), nil
}

func (f *findExecution) resumeTail() *api.Error {
	if len(f.want.Cursor) == 0 {
		return nil
	}
	collection, at, id, e := TailPosition(f.want.Cursor)
	if e == nil && collection != uint32(f.coll.ID) {
		e = &api.Error{Code: api.CodeCollectionNotFound, Mongo: api.MongoQueryKilled, Message: f.want.Collection + ": the collection of the tail was dropped or renamed"}
	}
	f.tailFrom, f.past = at, scan.Position{Key: index.AppendOrderKey(nil, at), ID: id}
	return e
}

// tailCursor returns the cursor after a page of a tail.
func (f *findExecution) tailCursor() []byte {
	at, id := max(f.from.time, f.tailFrom), afterAllIDs
	if mutant.On(mutant.TailWithoutSnapshot) {
		at = f.r.Opts.Clock.Now()
	}
	if f.more {
		v, _, _ := doc.DecodeOrderedKey(f.past.Key) // the sort has made it
		created, _ := v.Int()
		at, id = hlc.Timestamp(created), f.past.ID
	}
	return encodeTail(uint32(f.coll.ID), at, id)
}

// LimitTail moves the cursor after a page back to the end of a timestamp, but not before from, where the page began.
func LimitTail(from, after []byte, limit hlc.Timestamp) []byte {
	if _, at, _, e := TailPosition(from); e == nil && at > limit {
		return from
	}
	if collection, at, _, e := TailPosition(after); e == nil && at > limit {
		return encodeTail(collection, limit, afterAllIDs)
	}
	return after
}

func encodeTail(collection uint32, at hlc.Timestamp, id string) []byte {
	position := binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint32(nil, collection), uint64(at))
	return findCursor{query: naturalHash, scan: slices.Concat(position, []byte(id))}.encode()
}
