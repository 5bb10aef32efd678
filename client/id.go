package client

import (
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/txn/session"
)

// NewID makes an ID for a document that has none of its own, 24 characters:
//
//	users.Insert(ctx, client.NewID(), user)
//
// It begins with this machine's time in milliseconds, so that a scan finds
// documents about in the order in which they were made; 72 random bits keep two
// IDs apart.
func NewID() string { return session.NewDocumentID() }

// ID is what every call takes as the ID of the document whose _id is v:
//
//	orders.Get(ctx, client.ID(4711))
//	users.Delete(ctx, client.ID(oid)) // a doc.ObjectID
//
// A string is its own ID. A number, a doc.ObjectID, a doc.UUID, other bytes, a
// time, a bool or a map of these can be an ID too; 1 and 1.0 are the same. A call
// refuses the ID of anything else. doc.FormatID prints IDs as people and idb's
// commands write them, and doc.ParseID reads that.
func ID(v any) string {
	raw, err := encode(v)
	if b, ok := v.([]byte); ok {
		raw, err = doc.AppendBytes(nil, b), nil
	}
	if err != nil || raw.IsNull() {
		return noID
	}
	id, err := doc.IDOf(raw)
	if err != nil {
		return noID
	}
	return id
}

// noID stands for a value that cannot be an ID: no ID is so short.
const noID = "\xf8"
