package mongo

import (
	"context"
	"iter"
	"sync"
	"time"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/router/engine"
	"github.com/impossibledb/idb/router/pipeline"
)

// Reads within a client's transaction see what it has written, and its commit depends on them.

// txnFound are the documents of a query in a transaction. A cursor's query outlives the command that
// began it, and ends with the transaction at the latest.
type txnFound struct {
	cancel context.CancelFunc

	mu   sync.Mutex // the end of the transaction and that of the cursor may meet
	lost bool       // the transaction has ended before the query
	next func() (*client.Document, error, bool)
	stop func()
}

// found begins a query.
func (t *transaction) found(ctx context.Context, collection string, filter doc.Raw, opts []client.ReadOption) pipeline.Source {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), transactionLifetime)
	s := &txnFound{cancel: cancel}
	s.next, s.stop = iter.Pull2(t.tx.Collection(collection).Find(ctx, filter, opts...))
	t.sources = append(t.sources, s)
	return s
}

func (s *txnFound) Next(ctx context.Context) (doc.Raw, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.lost {
		return nil, refuse(codeCursorNotFound, "the cursor has ended with its transaction")
	}
	defer context.AfterFunc(ctx, s.cancel)()
	d, err, more := s.next()
	if !more || noCollection(err) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	return d.Foreign(), nil
}

func (s *txnFound) Held(bool) int { return 0 } // the transaction has what it holds

// lose ends the query with its transaction.
func (s *txnFound) lose() {
	s.mu.Lock()
	s.lost = true
	s.mu.Unlock()
	s.Close()
}

func (s *txnFound) Close() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.stop()
	s.cancel()
}

// distinct lists the different values of a field.
func (t *transaction) distinct(ctx context.Context, collection, key string, filter doc.Raw, opts []client.ReadOption) (all []client.Raw, err error) {
	values, err := t.tx.Collection(collection).Distinct(ctx, key, filter, opts...)
	for _, v := range values {
		raw, err := doc.Form2.Marshal(v)
		if err != nil {
			return nil, err
		}
		all = append(all, raw)
	}
	return all, err
}

// txnStore is what a pipeline in a transaction reads.
type txnStore struct {
	ctx  context.Context // of the command that begins the pipeline
	txn  *transaction
	opts []client.ReadOption
}

func (s *txnStore) options(ask *pipeline.Ask) []client.ReadOption {
	opts := s.opts[:len(s.opts):len(s.opts)]
	if ask.Let != nil {
		opts = append(opts, client.Let(ask.Let))
	}
	if ask.Sort != nil {
		opts = append(opts, client.SortBy(ask.Sort))
	}
	if ask.Skip > 0 {
		opts = append(opts, client.Skip(int(ask.Skip)))
	}
	if ask.Limit > 0 {
		opts = append(opts, client.Limit(int(ask.Limit)))
	}
	return opts
}

func filterOf(f doc.Raw) doc.Raw {
	if f == nil {
		return doc.EmptyMap()
	}
	return f
}

func (s *txnStore) Find(collection string, ask pipeline.Ask) pipeline.Source {
	return s.txn.found(s.ctx, collection, filterOf(ask.Filter), s.options(&ask))
}

func (s *txnStore) Count(ctx context.Context, collection string, ask pipeline.Ask) (uint64, error) {
	ask.Sort, ask.Skip, ask.Limit = nil, 0, 0 // the pipeline takes them off the number
	n, err := s.txn.tx.Collection(collection).CountWhere(ctx, filterOf(ask.Filter), s.options(&ask)...)
	if noCollection(err) {
		return 0, nil
	}
	return n, err
}

// Group leaves the groups to the pipeline.
func (s *txnStore) Group(context.Context, string, pipeline.Ask, doc.Raw) ([]doc.Raw, bool, error) {
	return nil, false, nil
}

func (s *txnStore) GroupParts(string, pipeline.Ask, doc.Raw) pipeline.Source { return nil }

func (s *txnStore) Cost(context.Context, string, pipeline.Ask) (time.Duration, error) { return 0, nil }

// Query serves a find or a distinct.
func (s *txnStore) Query(q *engine.Query) pipeline.Source {
	opts := s.options(&pipeline.Ask{Let: q.Let, Sort: q.Sort, Skip: int64(q.Skip), Limit: int64(q.Limit)})
	if q.Want == api.WantDistinct {
		values, err := s.txn.distinct(s.ctx, q.Collection, q.Field, q.Filter, opts)
		return &txnValue{pipeline.List([]doc.Raw{pipeline.Array(values)}), missing(err)}
	}
	if q.Fields != nil {
		opts = append(opts, client.Projection(doc.Raw(q.Fields)), client.Bare())
	}
	return s.txn.found(s.ctx, q.Collection, q.Filter, opts)
}

// txnValue is a result, or an error.
type txnValue struct {
	pipeline.Source
	err error
}

func (v *txnValue) Next(ctx context.Context) (doc.Raw, error) {
	d, _ := v.Source.Next(ctx)
	return d, v.err
}
