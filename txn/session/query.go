package session

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/txn/hlc"
)

// Cursor returns the documents of a query in a transaction. The commit depends on the query's result; if it
// is not sorted, only up to the last document that was returned.
type Cursor struct {
	tx  *Tx
	c   *collection
	op  string
	req api.FindRequest

	// Guarded by tx.mu.
	page    api.FindPage // the last response; Docs has those that were not returned yet
	fetched uint64
	last    string // the ID of the last document returned
	closed  bool
	cost    api.Cost
	uses    []api.IndexUse
}

var wantNames = map[api.Want]string{api.WantCount: "count", api.WantDistinct: "distinct"}

// Query runs one request at the read timestamp, with the transaction's own writes, and adds the result to
// the read set. It serves counts, distinct values, groups, and single pages of documents.
func (tx *Tx) Query(ctx context.Context, req api.FindRequest) (api.FindPage, error) {
	tx.mu.Lock()
	defer tx.mu.Unlock()
	cur, err := tx.pageLocked(ctx, cmp.Or(wantNames[req.Want], "find"), req)
	if err != nil {
		return api.FindPage{}, err
	}
	page := cur.page
	if req.Want == api.WantDocuments {
		cur.takePage()
	}
	return page, cur.closeLocked(nil)
}

// Find starts a query and fetches its first page. req.Limit counts the documents of all pages.
func (tx *Tx) Find(ctx context.Context, req api.FindRequest) (*Cursor, error) {
	tx.mu.Lock()
	defer tx.mu.Unlock()
	return tx.openLocked(ctx, "find", req)
}

// Next returns the next document, or nil at the end. The end and an error close the cursor.
func (cur *Cursor) Next(ctx context.Context) (*api.Document, error) {
	tx := cur.tx
	tx.mu.Lock()
	defer tx.mu.Unlock()
	if tx.done || tx.inDoubt {
		return nil, tx.activeLocked(cur.c.op(cur.op, ""))
	}
	return cur.nextLocked(ctx)
}

// Close adds what the cursor has returned to the read set. If that fails, the commit returns the error.
func (cur *Cursor) Close() {
	cur.tx.mu.Lock()
	defer cur.tx.mu.Unlock()
	cur.tx.failed = cmp.Or(cur.tx.failed, cur.closeLocked(nil))
}

// Stats returns the cost and the plans of the pages fetched so far.
func (cur *Cursor) Stats() (api.Cost, []api.IndexUse) {
	cur.tx.mu.Lock()
	defer cur.tx.mu.Unlock()
	return cur.cost, cur.uses
}

// openLocked starts a query. If it is the transaction's first read, the cluster chooses the read timestamp.
func (tx *Tx) openLocked(ctx context.Context, op string, req api.FindRequest) (*Cursor, error) {
	cur := &Cursor{tx: tx, c: tx.collectionLocked(req.Collection), op: op, req: req}
	if err := tx.activeLocked(cur.c.op(op, "")); err != nil {
		return nil, err
	}
	done, err := cur.tryIndexedLocked(ctx)
	if err != nil {
		return nil, err
	}
	if !done {
		if err := tx.prepareLocked(ctx, cur.c, &cur.req, slices.Collect(cur.c.writes.values())); err != nil {
			return nil, err
		}
		if err := cur.fetchLocked(ctx); err != nil {
			return nil, tx.readErrorLocked(op, cur.c, err)
		}
	}
	tx.cursors = append(tx.cursors, cur)
	return cur, nil
}

// tryIndexedLocked runs the query with only the writes that can match (see ownindex.go). If done is false, the
// query must run with all of them.
func (cur *Cursor) tryIndexedLocked(ctx context.Context) (done bool, err error) {
	tx, c := cur.tx, cur.c
	own, ok, err := tx.candidatesLocked(ctx, c, &cur.req)
	if err != nil || !ok {
		return false, err
	}
	exact := tx.comparesExactly(&cur.req)
	for range 2 {
		if err := tx.prepareLocked(ctx, c, &cur.req, slices.Clone(own)); err != nil {
			return false, err
		}
		err := cur.fetchLocked(ctx) // it may fail at a version that the transaction has replaced
		missed := c.missedBy(cur.page.Docs, own)
		whole := err == nil && !cur.hasNextPage() && tx.comparesExactly(&cur.req) == exact
		if whole && len(missed) == 0 {
			return true, nil
		}
		cur.page, cur.fetched, cur.uses = api.FindPage{}, 0, nil
		if !whole {
			break
		}
		own = append(own, missed...)
	}
	return false, nil
}

// fetchOwnLocked reads the stored versions that the values of some writes depend on.
func (tx *Tx) fetchOwnLocked(ctx context.Context, c *collection, own []*pendingDoc) error {
	ids := make([]string, len(own))
	for i, p := range own {
		ids[i] = p.id
	}
	return tx.fetchLocked(ctx, c, ids)
}

// prepareLocked gives a query the read timestamp and writes of the transaction. It reorders own.
func (tx *Tx) prepareLocked(ctx context.Context, c *collection, req *api.FindRequest, own []*pendingDoc) error {
	own = slices.DeleteFunc(own, func(p *pendingDoc) bool { return !strings.HasPrefix(p.id, req.Prefix) })
	slices.SortFunc(own, func(a, b *pendingDoc) int { return cmp.Compare(a.position, b.position) })
	if err := tx.fetchOwnLocked(ctx, c, own); err != nil {
		return err
	}
	if err := tx.readReplacedLocked(ctx, c, req, own); err != nil {
		return err
	}
	if err := tx.snapshotLocked(ctx); err != nil {
		return err
	}
	if err := tx.settleLocked(ctx); err != nil {
		return err
	}
	req.AtTime, req.NoCursor, req.Narrow, req.NotBefore, req.Own = uint64(tx.readAt), false, false, 0, nil
	req.AnyOrder = true
	if !tx.snapshot && tx.opts.At == 0 { // otherwise nothing can change the result
		req.Narrow, req.NotBefore = true, uint64(tx.backend.Clock().Now().Soon())
	}
	for _, p := range own {
		d, err := tx.visibleLocked(ctx, c, p.id)
		if err != nil {
			return err
		}
		sent := api.Document{ID: p.id}
		if d != nil {
			sent = *d
		}
		if p.recreated && d != nil {
			sent.CreatedAt = sent.UpdatedAt + 1 // see FindRequest.Own
		}
		req.Own = append(req.Own, sent)
	}
	return nil
}

// fetchLocked requests the next page.
func (cur *Cursor) fetchLocked(ctx context.Context) error {
	tx, req := cur.tx, cur.req
	continued := len(cur.page.Cursor) > 0
	if continued {
		req.Cursor, req.After, req.AtTime = cur.page.Cursor, "", uint64(tx.readAt)
	}
	if req.Limit > 0 {
		req.Limit -= cur.fetched
	}
	page, err := tx.backend.Find(ctx, &req)
	if err != nil {
		err = tx.backend.Error(cur.c.op(cur.op, ""), nil, err)
		if continued && codeOf(tx.backend, err) == api.CodeCollectionNotFound {
			err = amend(tx.backend, err, func(e *api.Error) { e.Mongo = api.MongoQueryKilled })
		}
		return err
	}
	if req.Limit > 0 {
		page.Docs = page.Docs[:min(uint64(len(page.Docs)), req.Limit)]
	}
	if page.Time != 0 {
		tx.readAt, tx.hasRead = hlc.Timestamp(page.Time), true
	}
	cur.page, cur.uses = page, append(cur.uses, page.Uses...)
	cur.fetched += uint64(len(page.Docs))
	cur.cost.Add(page.Cost)
	return nil
}

// hasNextPage reports whether the query goes on after the current page.
func (cur *Cursor) hasNextPage() bool {
	return len(cur.page.Cursor) > 0 && (cur.req.Limit == 0 || cur.fetched < cur.req.Limit)
}

func (cur *Cursor) nextLocked(ctx context.Context) (*api.Document, error) {
	if cur.closed {
		return nil, nil
	}
	for len(cur.page.Docs) == 0 {
		if !cur.hasNextPage() {
			return nil, cur.closeLocked(nil)
		}
		if err := cur.fetchLocked(ctx); err != nil {
			return nil, cur.closeLocked(err)
		}
	}
	d := &cur.page.Docs[0]
	cur.page.Docs, cur.last = cur.page.Docs[1:], d.ID
	return d, nil
}

// takePage returns the rest of the current page.
func (cur *Cursor) takePage() []api.Document {
	docs := cur.page.Docs
	if len(docs) > 0 {
		cur.page.Docs, cur.last = nil, docs[len(docs)-1].ID
	}
	return docs
}

// closeLocked ends the query, which has failed with cause unless that is nil, and returns its error.
func (cur *Cursor) closeLocked(cause error) error {
	tx := cur.tx
	if cur.closed {
		return nil
	}
	cur.closed = true
	tx.cursors = slices.DeleteFunc(tx.cursors, func(other *Cursor) bool { return other == cur })
	switch {
	case queryUnbound || tx.done:
		return cause
	case cause != nil && cur.last == "":
		return tx.readErrorLocked(cur.op, cur.c, cause)
	}
	if err := cur.dependLocked(); err != nil {
		return err
	}
	return tx.missingLocked(cur.op, cur.c, cause)
}

// dependLocked adds to the read set what the result depends on: the documents and index ranges that the
// response names, or else the possible matches in the range of IDs that the query has covered.
func (cur *Cursor) dependLocked() error {
	tx, c, page := cur.tx, cur.c, &cur.page
	op, at := c.op(cur.op, ""), uint64(tx.readAt)
	var ranges []api.TxnRange
	if !page.Named {
		covered := api.TxnRange{Prefix: cur.req.Prefix, From: cur.req.After, At: at}
		if len(page.Filter) > 0 {
			covered.Filter = &api.TxnFilter{Condition: slices.Clone(page.Filter)}
		}
		if len(cur.req.Sort) == 0 && !page.Ranked && len(page.Docs)+len(page.Cursor) > 0 {
			covered.To = cur.last
		}
		ranges = append(ranges, covered)
	}
	for _, id := range page.IDs {
		ranges = append(ranges, api.TxnRange{From: id, To: id, At: at})
	}
	for _, r := range ranges {
		if err := tx.growLocked(op, 1, len(r.Prefix)+len(r.From)+len(r.To)+len(page.Filter)+16); err != nil {
			return err
		}
		c.ranges = append(c.ranges, r)
	}
	tx.narrow = tx.narrow || page.Narrow
	for _, s := range page.Searches {
		if err := tx.addSearchLocked(op, c, s); err != nil {
			return err
		}
	}
	return nil
}
