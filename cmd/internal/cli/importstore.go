package cli

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"sync/atomic"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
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

func (s *clientStore) put(ctx context.Context, items []importItem) ([]error, error) {
	return s.inOrder(ctx, items, func(c *client.TxCollection, it importItem) error { return c.Put(it.id, it.whole(), s.options()...) }, s.putEach)
}

func (s *clientStore) putEach(ctx context.Context, items []importItem) ([]error, error) {
	b := s.db.Bulk()
	for _, it := range items {
		b.Put(s.coll, it.id, it.whole(), s.options()...)
	}
	return bulkErrors(b.Do(ctx))
}

// maxMetaBytes is how much of a document its ID, version and times are.
const maxMetaBytes = 1 << 10

// merge puts what merged makes of the stored documents and these, and again where
// somebody else wrote in between.
func (s *clientStore) merge(ctx context.Context, items []importItem) ([]error, error) {
	out := make([]error, len(items))
	left := make([]int, len(items))
	for i := range left {
		left[i] = i
	}
	for len(left) > 0 {
		ids := make([]string, len(left))
		for k, i := range left {
			ids[k] = items[i].id
		}
		docs, err := s.coll.GetMany(ctx, ids)
		if err != nil {
			return nil, err
		}
		b := s.db.Bulk()
		var sent []int
		for k, i := range left {
			if docs[k] == nil { // deleted since
				b.Insert(s.coll, items[i].id, items[i].whole(), s.options()...)
				sent = append(sent, i)
				continue
			}
			var stored doc.Raw // with its _id, which Body has not, as it was written
			if err := docs[k].Decode(&stored); err != nil {
				return nil, err
			}
			whole := merged(stored, doc.Shown(items[i].body))
			if bytes.Equal(whole, stored) {
				out[i] = errUnchanged
				continue
			}
			if len(whole) > api.MaxDocumentBytes+maxMetaBytes {
				out[i] = withCode(exitLimit, fmt.Errorf("%s would have %d bytes with these fields, the limit is %d", doc.FormatID(items[i].id), len(whole), api.MaxDocumentBytes))
				continue
			}
			b.Put(s.coll, items[i].id, whole, s.options(client.IfVersion(docs[k].Version))...)
			sent = append(sent, i)
		}
		left = left[:0]
		if len(sent) == 0 {
			break
		}
		results, err := bulkErrors(b.Do(ctx))
		if err != nil {
			return nil, err
		}
		for k, i := range sent {
			if out[i] = results[k]; hasCode(results[k], api.CodeVersionConflict) || hasCode(results[k], api.CodeAlreadyExists) {
				left = append(left, i)
			}
		}
	}
	return out, nil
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
	ids := make([]string, len(items))
	for i, it := range items {
		ids[i] = it.id
	}
	docs, err := s.coll.GetMany(ctx, ids)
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

// hasCode says that err is a refusal with this code.
func hasCode(err error, code api.Code) bool {
	if e := (*client.Error)(nil); errors.As(err, &e) {
		return e.Code == code
	}
	if e := (*api.Error)(nil); errors.As(err, &e) {
		return e.Code == code
	}
	return false
}
