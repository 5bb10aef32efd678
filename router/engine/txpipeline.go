package engine

import (
	"cmp"
	"context"
	"crypto/sha256"
	"fmt"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/router"
)

// SessionAggregate runs a pipeline in a transaction that the session holds, or that the client keeps.
func (s *Session) SessionAggregate(
	ctx context.Context, req *api.SessionAggregateRequest, send router.Send,
) (*api.AggregatePage, *api.Error) {
	if e := s.Authorize(api.KindSessionAggregate, req); e != nil {
		return nil, e
	}
	if req.Query.Job != "" {
		return nil, mongoError(263, "$out and $merge cannot be used in a transaction")
	}
	if req.Transaction == (api.RequestID{}) {
		r := &clientTxReader{sessionReader: sessionReader{backend{s: s}}, at: req.Query.AtTime, own: map[string][]api.Document{}}
		for _, source := range req.Sources {
			r.own[source.Collection] = source.Own
		}
		last, e := s.aggregate(ctx, &req.Query, &Query{reader: r, view: r.view}, send)
		if e == nil {
			last.Views = r.views
		}
		return last, e
	}
	if req.Query.AtTime != 0 || len(req.Sources) > 0 {
		return nil, api.Refuse(api.CodeBadRequest, "a pipeline in a session has no AtTime and no Sources")
	}
	var last *api.AggregatePage
	var failure *api.Error
	e := s.inTransaction(ctx, req.Transaction, req, func(t *heldTx) error {
		q := &Query{reader: heldTxReader{txReader{t.tx}}, view: t.views.bind}
		last, failure = s.aggregate(ctx, &req.Query, q, send)
		return nil
	})
	return last, cmp.Or(e, failure)
}

// heldTxReader reads in a held transaction, which may have written to a collection that does not exist yet.
type heldTxReader struct{ txReader }

func (r heldTxReader) Find(ctx context.Context, req *api.FindRequest) (*api.FindPage, error) {
	page, err := r.txReader.Find(ctx, req)
	if router.CodeOf(err) == api.CodeCollectionNotFound {
		err = cmp.Or(r.tx.CreateWritten(ctx, req.Collection), err)
	}
	return page, err
}

// clientTxReader reads at the timestamp of a client's transaction, with its writes.
type clientTxReader struct {
	sessionReader
	at  uint64
	own map[string][]api.Document // by collection

	views []byte // the digest of the views that the pipeline has named so far
}

// view is Session.View. The commit does not validate definitions, so the client compares their digest before it.
func (r *clientTxReader) view(ctx context.Context, name string) (*api.View, error) {
	v, err := r.s.View(ctx, name)
	if v != nil {
		digest := sha256.Sum256(fmt.Appendf(nil, "%x %q %q %x %x", r.views, name, v.On, v.Pipeline, v.Collation))
		r.views = digest[:]
	}
	return v, err
}

func (r *clientTxReader) Find(ctx context.Context, req *api.FindRequest) (*api.FindPage, error) {
	req.AtTime = r.at
	req.Own = r.own[req.Collection]
	return r.sessionReader.Find(ctx, req)
}

// missing returns the collections that the client has not described.
func (r *clientTxReader) missing(collections []string) (names []string) {
	for _, name := range collections {
		if _, ok := r.own[name]; !ok {
			names = append(names, name)
		}
	}
	return names
}
