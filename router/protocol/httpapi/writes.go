package httpapi

import (
	"context"
	"fmt"
	"net/http"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/txn/session"
)

func writeRoutes() []*route {
	return []*route{
		mutation("POST "+collectionPath+"/update", "updateWhere", "Update the documents that match a filter, atomically", updateWhere),
		mutation("POST "+collectionPath+"/delete", "deleteWhere", "Delete the documents that match a filter, atomically", deleteWhere),
		mutation("POST "+collectionPath+"/bulk", "bulkWrite", "Write many documents, each on its own", bulkWrite),
		mutation("POST /v1/transactions", "transact", "Run reads, conditions and writes as one transaction", runTransaction),
	}
}

// filterWrite is what an update and a delete by filter have in common.
type filterWrite struct {
	Filter object `json:"filter" example:"{\"copies\": 0}" doc:"{} matches all documents"`
	matchOptions
	Sort       object `json:"sort,omitzero"`
	Limit      uint32 `json:"limit,omitzero" min:"1" max:"10000"`
	Return     string `json:"return,omitzero" enum:"old,new" doc:"Write only the first match, and return it"`
	Projection object `json:"projection,omitzero" doc:"Of the returned document"`
}

func (w *filterWrite) deletion() *api.WriteWhere {
	where := &api.WriteWhere{Query: w.request(w.Filter), Delete: true}
	where.Query.Sort, where.Query.Limit, where.Query.Fields = w.Sort, uint64(w.Limit), w.Projection
	where.Return = uint8(map[string]session.Return{"old": session.ReturnOld, "new": session.ReturnNew}[w.Return])
	return where
}

type filterUpdate struct {
	filterWrite
	Update value `json:"update" example:"{\"$set\": {\"soldOut\": true}}" doc:"Update operators or a pipeline; with limit 1 or return, also a replacement"`
	updateOptions
}

func (u *filterUpdate) where() *api.WriteWhere {
	where := u.deletion()
	where.Delete, where.Query.Update, where.Query.ArrayFilters, where.Query.Upsert = false, u.Update, u.ArrayFilters, u.Upsert
	return where
}

// result is that of a write by filter, or of an operation of a transaction.
type result struct {
	ID        documentID `json:"id,omitzero" doc:"Of the document that was written by ID, or upserted by a filter"`
	Matched   *uint64    `json:"matched,omitzero"`
	Modified  *uint64    `json:"modified,omitzero" doc:"Documents that were changed or deleted"`
	Document  *found     `json:"document,omitzero" doc:"Missing if there is none"`
	Documents []found    `json:"documents,omitzero"`
	Count     *uint64    `json:"count,omitzero"`
	Version   *uint64    `json:"version,omitzero" doc:"Of the stream, after an append"`
}

func (c *call) filterResult(where *api.WriteWhere, reply *api.SessionWriteReply) *result {
	c.cost.Add(reply.Cost)
	r := &result{ID: documentID(reply.UpsertedID), Matched: &reply.Matched, Modified: &reply.Modified}
	if reply.Doc != nil {
		r.Document = &found{reply.Doc, len(where.Query.Fields) > 0}
	}
	return r
}

// writeWhere adds a write by filter to a transaction.
func (c *call) writeWhere(ctx context.Context, tx *session.Tx, collection collectionName, where *api.WriteWhere) (*result, error) {
	if where.Return != 0 && where.Query.Limit > 1 || where.Return == 0 && len(where.Query.Fields) > 0 {
		return nil, badRequest("return writes one document, and projection needs return")
	}
	reply, err := c.attempt.WriteIn(ctx, tx, &api.SessionWriteRequest{Collection: string(collection), Where: where})
	return c.filterResult(where, &reply), err
}

// aloneOptions are those of a write by filter outside a transaction.
type aloneOptions struct {
	inCollection
	idempotent
	InParts bool `json:"inParts,omitzero" doc:"Commit in several transactions, without their size limit; not with Idempotency-Key"`
}

func (o *aloneOptions) write(ctx context.Context, c *call, where *api.WriteWhere) (*result, error) {
	if !o.InParts {
		return transact(ctx, c, func(ctx context.Context, tx *session.Tx) (*result, error) {
			return c.writeWhere(ctx, tx, o.Collection, where)
		})
	}
	if o.Key != "" {
		return nil, badRequest("inParts cannot be combined with %s", keyHeader)
	}
	where.Batched = true
	reply, e := c.session.SessionWrite(ctx, &api.SessionWriteRequest{Collection: string(o.Collection), Where: where})
	if e == nil {
		c.observe(reply.Time)
		if e = reply.Error; e != nil && reply.Modified > 0 && !e.Code.Unknown() {
			return nil, withStatus(http.StatusConflict, e) // its own status may promise that nothing was changed
		}
	}
	if e != nil {
		return nil, e
	}
	return c.filterResult(where, reply), nil
}

type updateWhereRequest struct {
	filterUpdate
	aloneOptions
}

func updateWhere(ctx context.Context, c *call, in *updateWhereRequest) (*result, error) {
	return in.write(ctx, c, in.where())
}

type deleteWhereRequest struct {
	filterWrite
	aloneOptions
}

func deleteWhere(ctx context.Context, c *call, in *deleteWhereRequest) (*result, error) {
	return in.write(ctx, c, in.deletion())
}

// writeByID is one write of a bulk request or a transaction.
type writeByID struct {
	Insert *insertOperation `json:"insert,omitzero" choice:"true"`
	Put    *putOperation    `json:"put,omitzero" choice:"true"`
	Update *updateOperation `json:"update,omitzero" choice:"true"`
	Delete *target          `json:"delete,omitzero" choice:"true"`
}

type target struct {
	ID        documentID `json:"id" example:"dune" doc:"The value of _id"`
	IfVersion uint64     `json:"ifVersion,omitzero" min:"1" doc:"The version that the document must have"`
}

type insertOperation struct {
	Document object `json:"document"`
}

type putOperation struct {
	target
	Document object `json:"document"`
}

type updateOperation struct {
	target
	Update value `json:"update" doc:"Update operators, or a pipeline"`
	updateOptions
}

// item returns the write. A generated ID follows from the request ID.
func (w *writeByID) item(request api.RequestID) (item api.WriteItem, err error) {
	var at *target
	switch {
	case w.Insert != nil:
		return newDocument(api.OpInsert, "", w.Insert.Document, request)
	case w.Put != nil:
		at = &w.Put.target
		item, err = newDocument(api.OpPut, at.ID, w.Put.Document, request)
	case w.Update != nil:
		at, item = &w.Update.target, w.Update.item(w.Update.Update)
	default:
		at, item = w.Delete, api.WriteItem{Op: api.OpDelete}
	}
	item.ID, item.IfVersion = string(at.ID), at.IfVersion
	return item, err
}

// inOperation names the operation that an error is about.
func (c *call) inOperation(index int, err error) error {
	e := *c.toError(err)
	e.Message = fmt.Sprintf("operation %d: %s", index, e.Message)
	return &e
}

type bulkRequest struct {
	inCollection
	idempotent
	Operations []writeByID `json:"operations" min:"1" max:"10000" example:"[{\"insert\": {\"document\": {\"title\": \"Ulysses\"}}}]"`
	Ordered    bool        `json:"ordered,omitzero" doc:"Write one after the other, and stop at the first failure"`
}

type bulkResult struct {
	Results []bulkItem `json:"results" doc:"One for each operation"`
	Failed  int        `json:"failed" doc:"How many have an error"`
}

type bulkItem struct {
	ID      documentID `json:"id"`
	Version uint64     `json:"version,omitzero"`
	Created bool       `json:"created,omitzero"`
	Error   *problem   `json:"error,omitzero"`
}

func bulkWrite(ctx context.Context, c *call, in *bulkRequest) (_ *bulkResult, err error) {
	items := make([]api.WriteItem, len(in.Operations))
	for i := range items {
		if items[i], err = in.Operations[i].item(c.attempt.ItemID(i)); err != nil {
			return nil, c.inOperation(i, err)
		}
	}
	results, err := c.attempt.Write(ctx, string(in.Collection), items, in.Ordered)
	if results == nil {
		return nil, err
	}
	out := &bulkResult{Results: make([]bulkItem, len(results))}
	for i, r := range results {
		item := bulkItem{ID: documentID(items[i].ID), Version: r.Version, Created: r.Created}
		if r.Error != nil {
			item = bulkItem{ID: item.ID, Error: newProblem(r.Error)}
			c.unfinished = c.unfinished || !isFinal(r.Error)
			out.Failed++
		} else {
			c.observe(r.Time)
			c.cost.Add(api.Cost{Docs: 1, Bytes: uint64(len(items[i].Body))})
		}
		out.Results[i] = item
	}
	return out, nil
}
