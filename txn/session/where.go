package session

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/txn/hlc"
)

// FilterWrite updates or deletes the documents that match a filter.
type FilterWrite struct {
	// Query selects the documents. Unless Delete is set, it has the Update. Its Fields are the projection
	// of the returned document.
	Query  api.FindRequest
	Delete bool
	// UpsertID is the ID of an upserted document whose filter names none. Empty means a generated one.
	UpsertID string
	// Return other than ReturnNothing limits the write to one document.
	Return Return
	// Batched commits the write in several transactions, in order of ID. Tx.WriteWhere writes one batch.
	Batched bool
	// BetweenBatches is called with the number of documents modified so far. It may be nil.
	BetweenBatches func(modified uint64)
	// Number pins the collection (see Pin). With 0, the first batch chooses it.
	Number uint32
}

// Return selects the version of the document that a FilterWrite returns.
type Return uint8

const (
	ReturnNothing Return = iota
	ReturnOld
	ReturnNew
)

// Result is what a FilterWrite did.
type Result struct {
	Matched    uint64
	Modified   uint64 // an update may leave a document unchanged
	UpsertedID string
	Timestamp  hlc.Timestamp // of the last commit; 0 if there was none
	Next       string        // of a batched write: it is done up to this ID; empty at the end
	Document   *api.Document // see FilterWrite.Return; nil if there is none
	Cost       api.Cost      // of the queries and the commits
	QueryCost  api.Cost
	Uses       []api.IndexUse

	number uint32 // of the collection, if the commit has bound it
}

// batchDocs is the most documents in a batch. The response has fewer if they are large.
const batchDocs = 5000

// errNoWrite ends a fresh transaction that has nothing to write. Its only query was strictly serializable
// by itself, so it needs no commit.
var errNoWrite = errors.New("session: nothing to write")

// WriteWhere executes w in a transaction of its own, or in several if it is batched. If a later batch
// fails, the result has the earlier ones and the error says how many documents they wrote.
func WriteWhere(ctx context.Context, b Backend, w *FilterWrite) (total Result, err error) {
	if !w.Batched {
		return transactWhere(ctx, b, w)
	}
	if q := &w.Query; q.Limit != 0 || len(q.Sort) != 0 || q.Upsert || w.Return != ReturnNothing {
		return total, reject(b, api.CodeBadRequest, Op{Name: "write", Collection: q.Collection}, "InParts cannot be combined with Limit, Sort or Upserting")
	}
	batch := *w
	batch.Query.MaxDocs = cmp.Or(batch.Query.MaxDocs, batchDocs)
	for total.Next = w.Query.After; ; {
		batch.Query.After = total.Next
		done, err := transactWhere(ctx, b, &batch)
		if err == nil && done.Next != "" && batch.Number == 0 {
			batch.Number, err = done.collection(ctx, b, w.Query.Collection)
		}
		switch {
		case IsTooLarge(codeOf(b, err)) && batch.Query.MaxDocs > 1:
			batch.Query.MaxDocs /= 2 // entries of unique and global indexes count too
			continue
		case err != nil && total.Matched > 0:
			return total, amend(b, err, func(e *api.Error) {
				if e.Code == api.CodeCollectionNotFound {
					e.Mongo = api.MongoQueryKilled
				}
				if total.Modified > 0 {
					e.Message = api.PartlyDone(total.Modified, e.Message)
				}
			})
		case err != nil:
			return total, err
		}
		total.Matched += done.Matched
		total.Modified += done.Modified
		total.Cost.Add(done.Cost)
		total.QueryCost.Add(done.QueryCost)
		total.Timestamp, total.Next, total.Uses = max(total.Timestamp, done.Timestamp), done.Next, append(total.Uses, done.Uses...)
		if total.Next == "" {
			return total, nil
		}
		if w.BetweenBatches != nil {
			w.BetweenBatches(total.Modified)
		}
	}
}

// collection returns the number of the collection that a batch has read.
func (r *Result) collection(ctx context.Context, c Catalog, name string) (uint32, error) {
	if r.number != 0 {
		return r.number, nil
	}
	info, err := c.Collection(ctx, name)
	return info.ID, err
}

// transactWhere executes w in one transaction, which may last as long as ctx.
func transactWhere(ctx context.Context, b Backend, w *FilterWrite) (done Result, err error) {
	ctx, cancel := b.Bound(ctx)
	if cancel != nil {
		defer cancel()
	}
	timeout := 24 * time.Hour
	if deadline, ok := ctx.Deadline(); ok {
		timeout = time.Until(deadline)
	}
	var last *Tx
	pin := Pin{Name: w.Query.Collection, Number: w.Number}
	err = Transact(ctx, b, Options{Timeout: timeout, Pin: pin}, func(tx *Tx) (err error) {
		last = tx
		fresh := tx.Fresh()
		done, err = tx.WriteWhere(ctx, w)
		if err != nil || !fresh || tx.NeedsValidation() || tx.Written() > 0 {
			return err
		}
		return cmp.Or(tx.checkPin(ctx), errNoWrite)
	})
	if err != nil && !errors.Is(err, errNoWrite) {
		return Result{}, err
	}
	commit := last.Result()
	done.number = last.number(pin.Name)
	done.Timestamp = hlc.Timestamp(commit.Time)
	done.Document = w.Committed(&done)
	done.Cost.Add(commit.Cost)
	return done, nil
}

// WriteWhere finds the documents that match and buffers their writes. The commit depends on the query as
// with Find. With a limit and no sort it depends only on the matched documents, unless there are too few.
func (tx *Tx) WriteWhere(ctx context.Context, w *FilterWrite) (done Result, err error) {
	op, req := "update", w.Query
	if w.Return != ReturnNothing {
		req.Limit, req.Fields = 1, nil
	}
	req.Want, req.MaxDocs = api.WantChanged, cmp.Or(req.MaxDocs, batchDocs)
	if w.Delete {
		op, req.Want, req.Fields = "delete", api.WantDocuments, doc.AppendInt(field(doc.FieldID), 1)
	}
	if w.Return != ReturnNothing {
		op = "find and " + op
	}
	switch at := (Op{Name: op, Collection: req.Collection}); {
	case req.Skip != 0:
		return done, reject(tx.backend, api.CodeBadRequest, at, "a write by filter does not support Skip")
	case w.Delete && (len(req.Update)+len(req.ArrayFilters) > 0 || req.Upsert || w.Return == ReturnNew):
		return done, reject(tx.backend, api.CodeBadRequest, at, "a delete has no update, no upsert and no new document")
	case req.Upsert:
		if err := tx.Create(ctx, req.Collection); err != nil {
			return done, err
		}
	}

	tx.mu.Lock()
	defer tx.mu.Unlock()
	docs, upsert, err := tx.matchLocked(ctx, op, req, w.Batched, &done)
	if err != nil || len(docs) == 0 {
		return done, err
	}
	if upsert && docs[0].ID == "" {
		docs[0].ID = cmp.Or(w.UpsertID, NewDocumentID())
	}
	if w.Return == ReturnOld && !upsert {
		if done.Document, err = tx.projectLocked(ctx, op, &w.Query, docs[0].ID, w.Query.Filter); err != nil {
			return done, err
		}
	}
	items, paths := make([]api.WriteItem, 0, len(docs)), api.ChangedPaths(req.Update)
	for i := range docs {
		item := api.WriteItem{Op: api.OpPut, ID: docs[i].ID, Body: docs[i].Body}
		switch {
		case w.Delete:
			item.Op, item.Body = api.OpDelete, nil
		case len(item.Body) == 0: // the update leaves it unchanged
			continue
		case upsert:
			item.Op = api.OpInsert
		default:
			item.Paths = paths
		}
		items = append(items, item)
	}
	c, first := tx.collectionLocked(req.Collection), tx.writeCount
	n, err := tx.writeLocked(ctx, c, op, items)
	if !upsert && !w.Delete {
		c.noteMatched(docs, first)
	}
	if !upsert {
		done.Modified = uint64(n)
	} else if n > 0 {
		done.UpsertedID = items[0].ID
	}
	if err != nil {
		return done, tx.suggestBatches(err)
	}
	if w.Return == ReturnNew {
		done.Document, err = tx.projectLocked(ctx, op, &w.Query, docs[0].ID, nil)
	}
	return done, err
}

// matchLocked runs the query of a write by filter. upsert says that nothing matched, and that docs has the
// document to insert.
func (tx *Tx) matchLocked(ctx context.Context, op string, req api.FindRequest, oneBatch bool, done *Result) (docs []api.Document, upsert bool, err error) {
	cur, err := tx.openLocked(ctx, op, req)
	if err == nil && oneBatch && cur.page.Ranked && len(cur.page.Cursor) > 0 { // the next batch resumes after an ID
		cur.page = api.FindPage{Named: true}
		if err = cur.closeLocked(nil); err == nil {
			req.ByID = true
			cur, err = tx.openLocked(ctx, op, req)
		}
	}
	if err != nil {
		return nil, false, err
	}
	docs = cur.takePage()
	for size := bodyBytes(docs); err == nil && !oneBatch && cur.hasNextPage() && len(docs) <= MaxDocuments; {
		if size > tx.maxBytes() {
			err = tx.suggestBatches(tx.growLocked(cur.c.op(op, ""), 0, size))
			break
		}
		err = cur.fetchLocked(ctx)
		page := cur.takePage()
		docs, size = append(docs, page...), size+bodyBytes(page)
	}
	if len(docs) > MaxDocuments {
		err = tx.suggestBatches(reject(tx.backend, api.CodeTooManyItems, cur.c.op(op, ""), "more than %d documents match, which is the most that a transaction can write", MaxDocuments))
	}
	done.Cost, done.QueryCost, done.Uses = cur.cost, cur.cost, cur.uses
	if upsert = cur.page.Inserts; !upsert {
		done.Matched = uint64(len(docs))
	}
	if oneBatch && len(cur.page.Cursor) > 0 {
		done.Next = cur.last
	}
	if req.Limit > 0 && len(req.Sort) == 0 && !cur.page.Ranked && done.Matched == req.Limit && req.Limit <= batchDocs { // any matches would do
		cur.page = api.FindPage{Named: true, Narrow: cur.page.Narrow}
		for i := range docs {
			cur.page.IDs = append(cur.page.IDs, docs[i].ID)
		}
	}
	return docs, upsert, cur.closeLocked(err)
}

func bodyBytes(docs []api.Document) (n int) {
	for i := range docs {
		n += len(docs[i].Body)
	}
	return n
}

// projectLocked reads one document with the projection of q. A positional projection needs the filter that
// the document has matched.
func (tx *Tx) projectLocked(ctx context.Context, op string, q *api.FindRequest, id string, filter doc.Raw) (*api.Document, error) {
	value, err := doc.IDValue(id)
	if err != nil {
		return nil, reject(tx.backend, api.CodeBadID, Op{Name: op, Collection: q.Collection}, "%v", err)
	}
	req := api.FindRequest{Collection: q.Collection, Fields: q.Fields, Let: q.Let, Foreign: q.Foreign, Within: q.Within}
	req.Filter = bytes.Join([][]byte{field(doc.FieldID), field("$eq"), value}, nil)
	if len(q.Fields) > 0 {
		req.Collation = q.Collation // only where it matters, because it makes the lookup a scan
	}
	if len(filter) > 0 && isPositional(q.Fields) {
		req.Filter = bytes.Join([][]byte{doc.AppendArrayHead(field("$and"), 2), req.Filter, filter}, nil)
	}
	cur, err := tx.openLocked(ctx, op, req)
	for err == nil {
		var d *api.Document
		switch d, err = cur.nextLocked(ctx); {
		case err != nil:
		case d == nil:
			err = reject(tx.backend, api.CodeTxnConflict, cur.c.op(op, id), "the filter is not deterministic, and did not match a second time (run the transaction again)")
		case d.ID == id: // a collation may make other IDs equal to it
			return d, cur.closeLocked(nil)
		}
	}
	return nil, err
}

// field encodes an object with one field, up to its value.
func field(name string) []byte { return doc.AppendString(doc.AppendMapHead(nil, 1), name) }

// isPositional reports whether a projection selects the array element that the filter matched.
func isPositional(projection doc.Raw) bool {
	for it := projection.Iter(); it.Next(); {
		if bytes.HasSuffix(it.Key(), []byte(".$")) {
			return true
		}
	}
	return false
}

// suggestBatches adds advice to the error of a write that does not fit in a transaction.
func (tx *Tx) suggestBatches(err error) error {
	if !IsTooLarge(codeOf(tx.backend, err)) {
		return err
	}
	return amend(tx.backend, err, func(e *api.Error) {
		e.Message += "; to use several transactions, set InParts in Go or --in-parts on the command line (inParts over HTTP)"
	})
}
