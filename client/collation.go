package client

import (
	"context"

	"github.com/impossibledb/idb/client/api"
)

// CreateCollatedCollection is CreateCollection with a default collation, such as D{"locale": "en", "strength": 2}.
// Queries, writes by filter, pipelines and new indexes use it unless they have their own; the locale "simple"
// compares bytes. It cannot be changed later, and needs cluster level 4.
func (db *DB) CreateCollatedCollection(ctx context.Context, name string, o CollectionOptions, collation any) (CollectionInfo, error) {
	const op = "create collection"
	body, err := encode(collation)
	if err != nil {
		return CollectionInfo{}, refused(api.CodeBadPolicy, op, name, "", "the collation: %v", err)
	}
	d, err := db.alter(ctx, op, api.AlterRequest{Name: name, Action: api.AlterCreate, Options: o, Policy: api.PolicyChange{Kind: api.PolicyCollation, Body: body}})
	return d.Collection, err
}

// DefaultCollation returns the default collation of the collection, or nil if it has none.
func (c *Collection) DefaultCollation(ctx context.Context) (Raw, error) {
	all, err := c.Policies(ctx)
	if p := api.FindPolicy(all, api.PolicyCollation); p != nil {
		return p.Body, err
	}
	return nil, err
}

// DefaultCollation is that of Collection. The transaction does not depend on it.
func (c *TxCollection) DefaultCollation(ctx context.Context) (Raw, error) {
	return c.tx.db.Collection(c.name).DefaultCollation(ctx)
}
