package engine

import (
	"bytes"
	"context"
	"maps"
	"slices"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router/catalog"
)

// txViews binds the views of a transaction. A definition has no timestamp, so the transaction may use it only if
// this node had it before the read timestamp was chosen. It then keeps that definition.
type txViews struct {
	s      *Session
	before *placement.View
	bound  map[string]*api.View
}

func errRebound(name string) *api.Error {
	return api.Refuse(api.CodeTxnConflict, "%s was redefined, replaced or dropped during the transaction (run the transaction again)", name)
}

// Include makes a query read in the transaction.
func (t *Interactive) Include(q *Query) { q.Tx, q.view = t.tx, t.View }

// View is Session.View in the transaction.
func (t *Interactive) View(ctx context.Context, name string) (*api.View, error) {
	return t.views.bind(ctx, name)
}

// bind returns the transaction's definition of a view, or nil if the name is not that of a view.
func (x *txViews) bind(ctx context.Context, name string) (*api.View, error) {
	if v := x.bound[name]; v != nil {
		return v, nil
	}
	v, err := x.s.View(ctx, name)
	if err != nil {
		return nil, err
	}
	_, stored := x.before.Collection(catalog.StoredViews) // then the catalog lacks the definitions
	_, hidden := x.before.Collection(name)
	if !stored && (hidden && v != nil || !hidden && !sameView(v, x.before.ViewNamed(name))) {
		return nil, errRebound(name)
	}
	if v != nil {
		if x.bound == nil {
			x.bound = map[string]*api.View{}
		}
		x.bound[v.Name] = v
	}
	return v, nil
}

// validate returns a conflict if a view that the transaction has read has changed.
func (x *txViews) validate(ctx context.Context) error {
	for _, name := range slices.Sorted(maps.Keys(x.bound)) {
		v, err := x.s.View(ctx, name)
		if err != nil {
			return api.Refuse(api.CodeTxnAborted, "view %s could not be validated (run the transaction again): %v", name, err)
		}
		if !sameView(v, x.bound[name]) {
			return errRebound(name)
		}
	}
	return nil
}

func sameView(a, b *api.View) bool {
	if a == nil || b == nil {
		return a == b
	}
	return a.On == b.On && bytes.Equal(a.Pipeline, b.Pipeline) && bytes.Equal(a.Collation, b.Collation)
}
