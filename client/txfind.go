package client

import (
	"context"
	"iter"
	"strings"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/txn/hlc"
)

// Find reads the documents that match a filter, as Collection.Find does, at the
// transaction's timestamp and with what the transaction has written. The commit
// depends on the answer: it fails with ErrTxConflict if a document was written since
// that could change it. That is any document of the collection, or of Prefix; if the
// filter names IDs, one of these; if an index finds few documents, one that it finds or
// would find now; without Sort, none behind the last document that was taken. Options: Sort, Skip, Limit, Fields, Projection, Collation, Prefix, AfterID,
// PageSize, CostTo.
func (c *TxCollection) Find(ctx context.Context, filter any, opts ...ReadOption) iter.Seq2[*Document, error] {
	return func(yield func(*Document, error) bool) {
		r := readingOf(opts)
		q, err := c.query(ctx, "find", filter, &r)
		if err != nil {
			yield(nil, err)
			return
		}
		it := q.iterator(r)
		last := ""
		for it.Next(ctx) {
			if last == "" && it.stamp != 0 { // what is read beside the loop is as of the same moment
				c.tx.mu.Lock()
				c.tx.at, c.tx.began = it.Timestamp(), true
				c.tx.mu.Unlock()
			}
			last = it.current.ID
			if !yield(it.current, nil) {
				if e, ok := asError(c.depend(q, it, last)); ok {
					c.tx.mu.Lock()
					c.tx.failed = e
					c.tx.mu.Unlock()
				}
				return
			}
		}
		if err := c.depend(q, it, last); err != nil {
			yield(nil, err)
		}
	}
}

// CountWhere is the number of documents that match a filter; see Find.
func (c *TxCollection) CountWhere(ctx context.Context, filter any, opts ...ReadOption) (uint64, error) {
	page, err := c.ask(ctx, "count", filter, opts, func(ask *api.FindRequest) { ask.Want = api.WantCount })
	return page.Count, err
}

// Distinct lists the different values that a field has in the documents that match a
// filter; see Find.
func (c *TxCollection) Distinct(ctx context.Context, field string, filter any, opts ...ReadOption) ([]any, error) {
	page, err := c.ask(ctx, "distinct", filter, opts, func(ask *api.FindRequest) { ask.Want, ask.Field = api.WantDistinct, field })
	if err != nil {
		return nil, err
	}
	if !readingOf(opts).foreign {
		return valuesOf[any](c.name, field, page.Values)
	}
	var all []any // Raws: Go's values have neither an order of fields nor the size of an int
	for it := Raw(page.Values).Iter(); it.Next(); {
		all = append(all, it.Value())
	}
	return all, nil
}

// ask puts a query that has one answer.
func (c *TxCollection) ask(ctx context.Context, op string, filter any, opts []ReadOption, want func(*api.FindRequest)) (api.FindPage, error) {
	r := readingOf(opts)
	q, err := c.query(ctx, op, filter, &r)
	if err != nil {
		return api.FindPage{}, err
	}
	want(&q.ask)
	it := q.iterator(r)
	page, err := q.once(ctx, &r)
	it.take(answer{time: page.Time, on: dependenceOf(&page), err: err})
	return page, c.depend(q, it, "")
}

// query begins a query at the transaction's timestamp. If it is the first thing that
// is read, the servers choose the timestamp.
func (c *TxCollection) query(ctx context.Context, op string, filter any, r *reading) (*query, error) {
	tx := c.tx
	tx.mu.Lock()
	defer tx.mu.Unlock()
	if e := tx.usableLocked(op, c.name, ""); e != nil {
		return nil, e
	}
	if r.atTime != 0 || r.cursor != nil {
		return nil, refused(api.CodeBadRequest, op, c.name, "", "a transaction's query has no AtTime and no FromCursor (it reads at the transaction's timestamp)")
	}
	k := tx.collLocked(c.name)
	var own []string
	for p := range k.writes.values() {
		if strings.HasPrefix(p.id, r.prefix) {
			own = append(own, p.id)
		}
	}
	if err := c.fetchLocked(ctx, own); err != nil {
		return nil, err
	}
	if err := tx.cutLocked(ctx); err != nil {
		return nil, err
	}
	if err := tx.settleLocked(ctx); err != nil {
		return nil, err
	}
	q := k.query(op, filter, r)
	q.ask.AtTime, q.ask.NoCursor = uint64(tx.at), false
	if !tx.atCut && tx.cfg.at == 0 { // else nothing can change it
		q.ask.Narrow, q.ask.NotBefore = true, uint64(hlc.EndOf(tx.db.Now().Time()))
	}
	for _, id := range own {
		d, err := c.seenLocked(ctx, id)
		if err != nil {
			return nil, err
		}
		mine := api.Document{ID: id}
		if d != nil {
			mine = api.Document{ID: id, Version: d.Version, CreatedAt: uint64(d.CreatedAt), UpdatedAt: uint64(d.UpdatedAt), Body: d.body}
		}
		q.ask.Own = append(q.ask.Own, mine)
	}
	return q, q.bad
}

// iterator steps through the query's answers.
func (q *query) iterator(r reading) *Iterator { return &Iterator{c: q.c, r: r, q: q} }

// dependence is what a query's answer depends on: on documents with certain IDs, or on
// all.
type dependence struct {
	named    bool
	ids      []string
	narrow   bool // it was found what the answer depends on, and the commit is to check that
	searches []api.TxnSearch
}

func dependenceOf(page *api.FindPage) dependence {
	return dependence{page.Named, page.IDs, page.Narrow, page.Searches}
}

// depend has the commit depend on what a query has read, up to the last document that
// was taken, and answers the query's error.
func (c *TxCollection) depend(q *query, it *Iterator, last string) error {
	tx := c.tx
	tx.mu.Lock()
	defer tx.mu.Unlock()
	if it.stamp != 0 {
		tx.at, tx.began = it.Timestamp(), true
	}
	if queryUnbound {
		return it.err
	}
	if it.err != nil && last == "" {
		return tx.aheadLocked(q.op, c.name, it.err)
	}
	rg := api.TxnRange{Prefix: q.ask.Prefix, From: q.ask.After, At: uint64(tx.at)}
	if len(q.ask.Sort) == 0 && (it.More() || it.err != nil) {
		rg.To = last
	}
	if !it.on.named {
		if err := c.rangeLocked(q.op, rg); err != nil {
			return err
		}
	}
	if err := c.unwrittenLocked(q.op, it.on.ids, rg.At); err != nil {
		return err
	}
	tx.unproved = tx.unproved || it.on.narrow
	for i := range it.on.searches {
		x := &it.on.searches[i]
		if e := tx.growLocked(q.op, c.name, "", len(x.From)+len(x.To)+32); e != nil {
			return e
		}
		k := tx.collLocked(c.name)
		k.searches = append(k.searches, *x)
	}
	return tx.missingLocked(q.op, c.name, it.err)
}

// unwrittenLocked has the commit depend on documents, which may not exist: nobody is
// to have written them since.
func (c *TxCollection) unwrittenLocked(op string, ids []string, at uint64) error {
	for _, id := range ids {
		if err := c.rangeLocked(op, api.TxnRange{From: id, To: id, At: at}); err != nil {
			return err
		}
	}
	return nil
}

func (c *TxCollection) rangeLocked(op string, rg api.TxnRange) error {
	if e := c.tx.growLocked(op, c.name, "", len(rg.Prefix)+len(rg.From)+len(rg.To)+16); e != nil {
		return e
	}
	k := c.tx.collLocked(c.name)
	k.ranges = append(k.ranges, rg)
	return nil
}
