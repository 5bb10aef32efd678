package transfer

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/cmd/internal/exit"
)

// clientStore is a collection of a cluster as import needs it.
type clientStore struct {
	db     *client.DB
	coll   *client.Collection
	bypass bool // the collection's schema

	order atomic.Uint32 // an api.DocumentOrder; 0: not known yet
}

func newClientStore(db *client.DB, collection string) *clientStore {
	return &clientStore{db: db, coll: db.Collection(collection)}
}

// options returns those of a write.
func (s *clientStore) options(opts ...client.WriteOption) []client.WriteOption {
	if s.bypass {
		return append(opts, client.BypassValidation())
	}
	return opts
}

func (s *clientStore) insert(ctx context.Context, items []importItem) ([]error, error) {
	return s.inOrder(ctx, items, func(c *client.TxCollection, it importItem) error { return c.Insert(it.id, it.whole(), s.options()...) }, s.insertEach)
}

func (s *clientStore) insertEach(ctx context.Context, items []importItem) ([]error, error) {
	b := s.db.Bulk()
	for _, it := range items {
		b.Insert(s.coll, it.id, it.whole(), s.options()...)
	}
	return bulkErrors(b.Do(ctx))
}

// put writes the items that have a body, and deletes the documents of the others.
func (s *clientStore) put(ctx context.Context, items []importItem) ([]error, error) {
	return s.inOrder(ctx, items, func(c *client.TxCollection, it importItem) error {
		if it.body == nil {
			return c.Delete(it.id)
		}
		return c.Put(it.id, it.whole(), s.options()...)
	}, s.putEach)
}

func (s *clientStore) putEach(ctx context.Context, items []importItem) ([]error, error) {
	b := s.db.Bulk()
	for _, it := range items {
		if it.body == nil {
			b.Delete(s.coll, it.id)
		} else {
			b.Put(s.coll, it.id, it.whole(), s.options()...)
		}
	}
	results, err := bulkErrors(b.Do(ctx))
	for i := range results {
		if items[i].body == nil && exit.HasCode(results[i], api.CodeNotFound) {
			results[i] = nil
		}
	}
	return results, err
}

// maxMetaBytes is how much of a document its ID, version and times are.
const maxMetaBytes = 1 << 10

// merge adds the fields of items to the stored documents. It reads and writes them in one transaction, or in
// halves if that is rejected. A condition on the version would not notice a replacement of the collection.
func (s *clientStore) merge(ctx context.Context, items []importItem) ([]error, error) {
	var results []error
	err := s.db.Transact(ctx, func(tx *client.Tx) (err error) {
		results, err = s.mergeIn(ctx, tx.Collection(s.coll.Name()), items)
		return err
	})
	switch {
	case err == nil:
		return results, nil
	case len(items) == 1 || !isRejection(ctx, err):
		return slices.Repeat([]error{err}, len(items)), nil
	}
	first, err := s.merge(ctx, items[:len(items)/2])
	if err != nil {
		return nil, err
	}
	second, err := s.merge(ctx, items[len(items)/2:])
	return append(first, second...), err
}

// mergeIn buffers the writes of a merge, and returns the result that each item has if they are committed.
func (s *clientStore) mergeIn(ctx context.Context, c *client.TxCollection, items []importItem) ([]error, error) {
	docs, err := c.GetMany(ctx, idsOf(items))
	if err != nil {
		return nil, err
	}
	results := make([]error, len(items))
	written := map[string]bool{}
	for i, it := range items {
		d := docs[i]
		if written[it.id] { // an earlier item has the same ID
			d, err = c.Get(ctx, it.id)
			if err != nil {
				return nil, err
			}
		}
		whole := it.whole()
		if d != nil { // unless it was deleted since
			var stored doc.Raw // with its _id, which Body has not, as it was written
			if err := d.Decode(&stored); err != nil {
				return nil, err
			}
			whole = merged(stored, doc.Shown(it.body))
			if bytes.Equal(whole, stored) {
				results[i] = errUnchanged
				continue
			}
		}
		if len(whole) > api.MaxDocumentBytes+maxMetaBytes {
			results[i] = exit.With(exit.Limit, fmt.Errorf("%s would have %d bytes with these fields, the limit is %d",
				doc.FormatID(it.id), len(whole), api.MaxDocumentBytes))
			continue
		}
		if err := c.Put(it.id, whole, s.options()...); err != nil {
			return nil, err
		}
		written[it.id] = true
	}
	return results, nil
}

// isRejection reports whether a transaction had no effect, and would fail again.
func isRejection(ctx context.Context, err error) bool {
	e, ok := errors.AsType[*client.Error](err)
	return ok && !e.Code.Retryable() && !errors.Is(err, client.ErrOutcomeUnknown) && ctx.Err() == nil
}

func idsOf(items []importItem) []string {
	ids := make([]string, len(items))
	for i, it := range items {
		ids[i] = it.id
	}
	return ids
}

func bulkErrors(res *client.BulkResult, err error) ([]error, error) {
	if be := (*client.BulkError)(nil); err != nil && !errors.As(err, &be) {
		return nil, err
	}
	out := make([]error, len(res.Items))
	for i := range res.Items {
		out[i] = res.Items[i].Err
	}
	return out, nil
}

func (s *clientStore) read(ctx context.Context, items []importItem) ([]doc.Raw, error) {
	docs, err := s.coll.GetMany(ctx, idsOf(items))
	if err != nil {
		return nil, err
	}
	out := make([]doc.Raw, len(items))
	for i, d := range docs {
		if d != nil {
			out[i] = d.Body()
		}
	}
	return out, nil
}

// ordered reports whether the collection has insertion order, or will get it when a write creates it.
func (s *clientStore) ordered(ctx context.Context) (bool, error) {
	if s.order.Load() == 0 {
		info, err := s.db.DescribeCollection(ctx, s.coll.Name())
		if exit.HasCode(err, api.CodeCollectionNotFound) {
			var settings client.Settings
			settings, err = s.db.Settings(ctx)
			info.Options.Order = settings.Order
		}
		if err != nil && !exit.HasCode(err, api.CodeNotAllowed) { // the writes say what the user lacks
			return false, err
		}
		s.order.Store(uint32(info.Options.Exact().Order))
	}
	return s.order.Load() == uint32(client.OrderByInsertion), nil
}

// inOrder writes items so that they keep their order: in one transaction, or in halves if that is rejected.
// alone writes a single item, and so finds its own error.
func (s *clientStore) inOrder(ctx context.Context, items []importItem, write func(*client.TxCollection, importItem) error, alone func(context.Context, []importItem) ([]error, error)) ([]error, error) {
	if ordered, err := s.ordered(ctx); err != nil {
		return nil, err
	} else if !ordered || len(items) < 2 {
		return alone(ctx, items)
	}
	err := s.db.Transact(ctx, func(tx *client.Tx) error {
		for _, it := range items {
			if err := write(tx.Collection(s.coll.Name()), it); err != nil {
				return err
			}
		}
		return nil
	})
	if !isRejection(ctx, err) {
		return slices.Repeat([]error{err}, len(items)), nil
	}
	first, err := s.inOrder(ctx, items[:len(items)/2], write, alone)
	if err != nil {
		return nil, err
	}
	second, err := s.inOrder(ctx, items[len(items)/2:], write, alone)
	return append(first, second...), err
}

// keepsOrder reports whether the documents must be written one batch after the other. If it cannot tell, they are.
func (m *importRun) keepsOrder(ctx context.Context) bool {
	store, real := m.store.(*clientStore)
	if !real {
		return false
	}
	ordered, err := store.ordered(ctx)
	return ordered || err != nil
}
