package client

import (
	"context"
	"errors"
	"iter"

	"github.com/impossibledb/idb/client/api"
)

// TxCollection is a collection in a transaction. Reads are at the transaction's
// timestamp and see what it has written; writes are kept for its commit.
type TxCollection struct {
	tx   *Tx
	name string
}

// Name is the collection's.
func (c *TxCollection) Name() string { return c.name }

// Get reads a document. One that does not exist is ErrNotFound, and that it did
// not exist is part of what the commit depends on.
func (c *TxCollection) Get(ctx context.Context, id string) (*Document, error) {
	if e := checkID("get", c.name, id); e != nil {
		return nil, e
	}
	d, err := c.tx.s.Get(ctx, c.name, id)
	return c.existing("get", id, d, err)
}

// existing converts the result of a read by ID. A missing document is an error.
func (c *TxCollection) existing(op, id string, d *api.Document, err error) (*Document, error) {
	switch {
	case err != nil:
		return nil, err
	case d == nil:
		return nil, refused(api.CodeNotFound, op, c.name, id, "does not exist")
	}
	return documentOf(d), nil
}

// GetInto reads a document and decodes it into v.
func (c *TxCollection) GetInto(ctx context.Context, id string, v any) error {
	d, err := c.Get(ctx, id)
	if err != nil {
		return err
	}
	return d.Decode(v)
}

// Exists says whether there is such a document.
func (c *TxCollection) Exists(ctx context.Context, id string) (bool, error) {
	_, err := c.Get(ctx, id)
	if errors.Is(err, ErrNotFound) {
		return false, nil
	}
	return err == nil, err
}

// GetMany reads many documents; nil where there is none.
func (c *TxCollection) GetMany(ctx context.Context, ids []string) ([]*Document, error) {
	for _, id := range ids {
		if e := checkID("get", c.name, id); e != nil {
			return nil, e
		}
	}
	return documentsOf(c.tx.s.GetMany(ctx, c.name, ids))
}

// GetForUpdate reads the newest version of a document and locks it until the
// transaction ends: others that want it wait, or step back if they are younger.
// It is for documents that many transactions write; the lock saves them from
// conflicts, and correctness does not rest on it. Call it before other reads: a
// version younger than the transaction's timestamp is an ErrTxConflict.
func (c *TxCollection) GetForUpdate(ctx context.Context, id string) (*Document, error) {
	if e := checkID("get for update", c.name, id); e != nil {
		return nil, e
	}
	d, err := c.tx.s.GetForUpdate(ctx, c.name, id)
	return c.existing("get for update", id, d, err)
}

// Put creates the document or replaces it.
func (c *TxCollection) Put(id string, document any, opts ...WriteOption) error {
	return c.document(api.OpPut, "put", id, document, opts)
}

// Insert creates the document; if it exists, the commit fails with ErrAlreadyExists.
func (c *TxCollection) Insert(id string, document any, opts ...WriteOption) error {
	return c.document(api.OpInsert, "insert", id, document, opts)
}

// Update changes a document by operators; if there is none, the commit fails
// with ErrNotFound. What was not read is not depended on: increments of one
// document by many transactions do not conflict in what they read.
func (c *TxCollection) Update(id string, update any, opts ...WriteOption) error {
	return c.update(api.OpUpdate, "update", id, update, opts)
}

// Upsert is Update, on an empty document if there is none.
func (c *TxCollection) Upsert(id string, update any, opts ...WriteOption) error {
	return c.update(api.OpUpsert, "upsert", id, update, opts)
}

// Delete removes the document; if there is none, the commit fails with ErrNotFound.
func (c *TxCollection) Delete(id string, opts ...WriteOption) error {
	return c.write("delete", api.WriteItem{Op: api.OpDelete, ID: id}, opts)
}

// Restore writes an old version again.
func (c *TxCollection) Restore(ctx context.Context, id string, version uint64, opts ...WriteOption) error {
	d, err := c.tx.db.Collection(c.name).Get(ctx, id, AtVersion(version))
	if err != nil {
		return err
	}
	return c.write("restore", api.WriteItem{Op: api.OpPut, ID: id, Body: d.body}, opts)
}

func (c *TxCollection) document(kind api.WriteOp, op, id string, document any, opts []WriteOption) error {
	raw, id, e := body(document, op, c.name, id)
	if e != nil {
		return e
	}
	if id == "" {
		id = NewID()
	}
	return c.write(op, api.WriteItem{Op: kind, ID: id, Body: raw}, opts)
}

func (c *TxCollection) update(kind api.WriteOp, op, id string, update any, opts []WriteOption) error {
	raw, e := operators(update, op, c.name, id)
	c.tx.db.checkSorts(update, raw)
	if e != nil {
		return e
	}
	return c.write(op, api.WriteItem{Op: kind, ID: id, Body: raw}, opts)
}

func (c *TxCollection) write(op string, item api.WriteItem, opts []WriteOption) error {
	if e := checkID(op, c.name, item.ID); e != nil {
		return e
	}
	apply(&item, opts)
	_, err := c.tx.s.Write(context.Background(), c.name, item)
	return err
}

// Count counts documents, with what the transaction has written. It scans: what
// was counted is part of what the commit depends on. Prefix narrows it.
func (c *TxCollection) Count(ctx context.Context, opts ...ReadOption) (n uint64, err error) {
	for _, err := range c.Scan(ctx, opts...) {
		if err != nil {
			return 0, err
		}
		n++
	}
	return n, nil
}

// Scan reads documents in order of their IDs, with what the transaction has
// written among them. What was scanned, up to where the iteration stopped, is
// part of what the commit depends on: nothing may have come into it. Prefix,
// Limit, Reverse and PageSize narrow it.
func (c *TxCollection) Scan(ctx context.Context, opts ...ReadOption) iter.Seq2[*Document, error] {
	return func(yield func(*Document, error) bool) {
		r := readingOf(opts)
		req := api.ScanRequest{Collection: c.name, Prefix: r.prefix, Reverse: r.reverse, Limit: uint32(min(r.page, 1<<31))}
		for d, err := range c.tx.s.Scan(ctx, req, r.limit) {
			if err != nil {
				yield(nil, err)
			} else if !yield(documentOf(d), nil) {
				return
			}
		}
	}
}

// Create creates the collection if there is none: the transaction's queries find nothing in one that
// its commit would create. The collection stays if the transaction is rolled back.
func (c *TxCollection) Create(ctx context.Context) error {
	return c.tx.s.Create(ctx, c.name)
}
