package client

import (
	"context"

	"github.com/impossibledb/idb/client/api"
)

// ChangesQuery says which changes to read, as api.ChangesRequest describes it.
type ChangesQuery = api.ChangesRequest

// HoldRequest and Held are of DB.Hold. CatalogChange is one change of the catalog.
type (
	HoldRequest   = api.HoldRequest
	Held          = api.HoldReply
	CatalogChange = api.CatalogChange
)

// Change is one version of a document in the order of commits. A deletion is a version
// too (Deleted).
type Change struct {
	*Document
	Collection uint32 // the collection's number
}

// ChangesPage is a part of the order without a gap.
type ChangesPage struct {
	Changes     []Change
	From, Until []byte
	To          Timestamp // nothing more can appear at or below it
	More        bool      // there may be changes between Until and To
}

// Changes reads versions of documents in the order in which they were committed. To
// read on, ask with From, the page's Until:
//
//	q := client.ChangesQuery{Collection: "users", After: uint64(last)}
//	for more := true; more; {
//		page, err := db.Changes(ctx, q)
//		if err != nil { return err }
//		…
//		q.From, more = page.Until, page.More
//	}
//
// It fails with ErrHistoryExpired when some of the changes are not known any more.
// Then read the documents by a Scan, and go on after its Timestamp.
func (db *DB) Changes(ctx context.Context, q ChangesQuery) (*ChangesPage, error) {
	var got api.ChangesPage
	if err := db.controlNamed(ctx, "changes", q.Collection, api.KindChanges, &q, &got); err != nil {
		return nil, err
	}
	if len(got.Collections) != len(got.Docs) {
		return nil, refused(api.CodeInternal, "changes", q.Collection, "", "the answer is damaged: %d documents of %d collections", len(got.Docs), len(got.Collections))
	}
	page := &ChangesPage{From: got.From, Until: got.Until, To: Timestamp(got.To), More: got.More, Changes: make([]Change, len(got.Docs))}
	for i := range got.Docs {
		page.Changes[i] = Change{documentOf(&got.Docs[i]), got.Collections[i]}
	}
	return page, nil
}

// Hold keeps the history of all collections for a reader of many requests, whatever
// their retention is. It ends if it is not renewed in time. With Seconds 0 it ends at
// once.
func (db *DB) Hold(ctx context.Context, h HoldRequest) (*Held, error) {
	return request[Held](ctx, db, "hold", api.KindHold, &h)
}
