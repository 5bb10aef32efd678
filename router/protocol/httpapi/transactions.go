package httpapi

import (
	"context"
	"slices"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/router/engine"
	"github.com/impossibledb/idb/txn/session"
)

// A transaction is one request, so any node can serve it, and retry it after a conflict.

// maxResultBytes bounds the documents that one transaction returns.
const maxResultBytes = 64 << 20

type transactionRequest struct {
	idempotent
	Operations []operation `json:"operations" min:"1" max:"10000" example:"[{\"collection\": \"books\", \"get\": {\"id\": \"dune\"}}]"`
}

func (in transactionRequest) writes() bool {
	writes := func(o operation) bool { return o.Get == nil && o.Find == nil && o.Count == nil && o.Require == nil }
	return slices.ContainsFunc(in.Operations, writes)
}

// operation is one step of a transaction. It sees the writes of the steps before it.
type operation struct {
	Collection collectionName `json:"collection" example:"books"`
	Get        *getOperation  `json:"get,omitzero" choice:"true"`
	Find       *findQuery     `json:"find,omitzero" choice:"true"`
	Count      *selection     `json:"count,omitzero" choice:"true"`
	Require    *requirement   `json:"require,omitzero" choice:"true"`
	writeByID
	UpdateWhere *filterUpdate    `json:"updateWhere,omitzero" choice:"true"`
	DeleteWhere *filterWrite     `json:"deleteWhere,omitzero" choice:"true"`
	Append      *appendOperation `json:"append,omitzero" choice:"true"`
}

type getOperation struct {
	ID documentID `json:"id" example:"dune" doc:"The value of _id"`
}

type requirement struct {
	Filter object `json:"filter" doc:"The transaction fails unless a document matches"`
	None   bool   `json:"none,omitzero" doc:"It fails if one matches, instead"`
}

type transactionResult struct {
	Results []*result `json:"results" doc:"One for each operation"`
}

func runTransaction(ctx context.Context, c *call, in *transactionRequest) (*transactionResult, error) {
	for i := range in.Operations {
		c.collections = append(c.collections, string(in.Operations[i].Collection))
	}
	return transact(ctx, c, func(ctx context.Context, tx *session.Tx) (*transactionResult, error) {
		out, size := &transactionResult{}, 0
		for i := range in.Operations {
			charge := func(ctx context.Context, bytes int) error { return c.holdResults(ctx, size+bytes) }
			r, err := in.Operations[i].run(ctx, c, tx, i, charge)
			if err != nil {
				return nil, c.inOperation(i, err)
			}
			size += r.size()
			if err := c.holdResults(ctx, size); err != nil {
				return nil, err
			}
			out.Results = append(out.Results, r)
		}
		return out, nil
	})
}

// holdResults charges the results of a transaction that have grown to so many bytes.
func (c *call) holdResults(ctx context.Context, bytes int) error {
	switch {
	case bytes > maxResultBytes:
		return api.Refuse(api.CodeQueryTooLarge, "the results have more than %d MiB (read fewer documents or fields)", maxResultBytes>>20)
	case c.fingerprint != nil && bytes > 4*engine.MaxResultBytes: // its JSON has more than a quarter of that
		return api.Refuse(api.CodeQueryTooLarge,
			"the response has more than 1 MiB, which cannot be kept for an idempotency key (return fewer documents or fields)")
	}
	return c.hold(ctx, bytes)
}

// size returns the bytes of the documents in a result.
func (r *result) size() (n int) {
	if r.Document != nil {
		n = len(r.Document.doc.Body)
	}
	for _, d := range r.Documents {
		n += len(d.doc.ID) + len(d.doc.Body)
	}
	return n
}

func (o *operation) run(ctx context.Context, c *call, tx *session.Tx, index int, charge engine.Charge) (*result, error) {
	name := string(o.Collection)
	switch {
	case o.Get != nil:
		d, err := tx.Get(ctx, name, string(o.Get.ID))
		if d == nil {
			return &result{}, err
		}
		return &result{Document: &found{doc: d}}, err
	case o.Find != nil:
		docs, err := findIn(ctx, tx, name, o.Find.findRequest(), charge)
		return &result{Documents: docs}, err
	case o.Count != nil:
		req := o.Count.request(o.Count.Filter)
		req.Collection, req.Want = name, api.WantCount
		page, err := tx.Query(ctx, req)
		return &result{Count: &page.Count}, err
	case o.Require != nil:
		return &result{}, o.Require.check(ctx, tx, name)
	case o.UpdateWhere != nil:
		return c.writeWhere(ctx, tx, o.Collection, o.UpdateWhere.where())
	case o.DeleteWhere != nil:
		return c.writeWhere(ctx, tx, o.Collection, o.DeleteWhere.deletion())
	case o.Append != nil:
		return o.Append.run(ctx, c, tx, o.Collection, o.Append.Stream)
	}
	item, err := o.item(c.attempt.ItemID(index))
	if err == nil {
		_, err = c.attempt.WriteIn(ctx, tx, &api.SessionWriteRequest{Collection: name, Items: []api.WriteItem{item}})
	}
	if err == nil && session.Creates(item.Op) {
		err = tx.Create(ctx, name) // a later operation may query it
	}
	return &result{ID: documentID(item.ID)}, err
}

// findIn returns all documents of a query in a transaction.
func findIn(ctx context.Context, tx *session.Tx, collection string, req api.FindRequest, charge engine.Charge) ([]found, error) {
	req.Collection = collection
	cur, err := tx.Find(ctx, req)
	if err != nil {
		return nil, err
	}
	defer cur.Close()
	docs := []found{}
	for size := 0; ; {
		d, err := cur.Next(ctx)
		if d == nil {
			return docs, err
		}
		docs, size = append(docs, found{d, doc.Raw(req.Fields).Len() > 0}), size+len(d.Body)
		if err := charge(ctx, size); err != nil {
			return nil, err
		}
	}
}

func (r *requirement) check(ctx context.Context, tx *session.Tx, collection string) error {
	free := func(context.Context, int) error { return nil } // the document is not returned
	docs, err := findIn(ctx, tx, collection, api.FindRequest{Filter: r.Filter, Limit: 1}, free)
	switch {
	case err != nil:
		return err
	case r.None && len(docs) > 0:
		return api.Refuse(api.CodeConditionFailed, "%s: a document matches the filter, and none may", collection)
	case !r.None && len(docs) == 0:
		return api.Refuse(api.CodeConditionFailed, "%s: no document matches the required filter", collection)
	}
	return nil
}
