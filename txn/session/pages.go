package session

import (
	"context"

	"github.com/impossibledb/idb/client/api"
)

// A caller of Query continues it with the cursor of the last page, and may write in between. All pages carry the
// writes that the first one carried. Otherwise a loop could meet a document again that it has moved or inserted.

// maxPagedWrites bounds the writes that unfinished queries keep together. Callers abandon queries without notice.
const maxPagedWrites = 2 * MaxDocuments

// pagedQuery is a query that has a further page.
type pagedQuery struct {
	own        []api.Document
	writeCount uint32 // of the transaction, at the first page
	evicted    bool   // own was dropped
}

// pagedQueries are the unfinished queries of a transaction.
type pagedQueries struct {
	byCursor map[string]*pagedQuery
	keeping  []*pagedQuery // those that have had writes, oldest first
	users    map[*byte]int // of each body, by its address: queries share those that were not written in between
	writes   int
	bytes    int
}

// add counts a new query, and evicts the oldest ones that no longer fit.
func (all *pagedQueries) add(q *pagedQuery, maxBytes int) {
	if all.byCursor == nil {
		all.byCursor, all.users = map[string]*pagedQuery{}, map[*byte]int{}
	}
	if len(q.own) == 0 {
		return
	}
	all.count(q, 1)
	for (all.writes > maxPagedWrites || all.bytes > maxBytes) && len(all.keeping) > 0 {
		all.evict(all.keeping[0])
		all.keeping = all.keeping[1:]
	}
	all.keeping = append(all.keeping, q)
}

func (all *pagedQueries) evict(q *pagedQuery) {
	all.count(q, -1)
	q.own, q.evicted = nil, true
}

// count adds the writes of a query to the totals, or subtracts them if sign is -1.
func (all *pagedQueries) count(q *pagedQuery, sign int) {
	all.writes += sign * len(q.own)
	for _, d := range q.own {
		if len(d.Body) == 0 {
			continue
		}
		body := &d.Body[0]
		if all.users[body] == 0 {
			all.bytes += len(d.Body)
		}
		all.users[body] += sign
		if all.users[body] == 0 {
			all.bytes -= len(d.Body)
			delete(all.users, body)
		}
	}
}

// pageLocked starts a query, or continues the one that has returned its cursor.
func (tx *Tx) pageLocked(ctx context.Context, op string, req api.FindRequest) (cur *Cursor, err error) {
	c := tx.collectionLocked(req.Collection)
	q := tx.paged.byCursor[string(req.Cursor)]
	switch {
	case q == nil || pagesSeeWrites || q.evicted && q.writeCount == tx.writeCount:
		q = nil
		cur, err = tx.openLocked(ctx, op, req)
	case q.evicted:
		err = reject(tx.backend, api.CodeTooManyItems, c.op(op, ""), "the transaction has too many unfinished queries (read each to its end)")
	default:
		cur = &Cursor{tx: tx, c: c, op: op, req: req}
		err = cur.resumeLocked(ctx, q.own)
	}
	if err != nil {
		return nil, err
	}
	delete(tx.paged.byCursor, string(req.Cursor))
	if !cur.hasNextPage() {
		if q != nil {
			tx.paged.evict(q)
		}
		return cur, nil
	}
	if q == nil {
		q = &pagedQuery{own: cur.req.Own, writeCount: tx.writeCount}
		tx.paged.add(q, tx.maxBytes())
	}
	tx.paged.byCursor[string(cur.page.Cursor)] = q
	return cur, nil
}

// resumeLocked fetches a later page with the writes of the first.
func (cur *Cursor) resumeLocked(ctx context.Context, own []api.Document) error {
	tx := cur.tx
	if err := tx.activeLocked(cur.c.op(cur.op, "")); err != nil {
		return err
	}
	if err := tx.prepareLocked(ctx, cur.c, &cur.req, nil); err != nil {
		return err
	}
	cur.req.Own = own
	if err := cur.fetchLocked(ctx); err != nil {
		return tx.readErrorLocked(cur.op, cur.c, err)
	}
	return nil
}
