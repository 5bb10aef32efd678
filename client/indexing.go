package client

import (
	"context"

	"github.com/impossibledb/idb/client/api"
)

// Types of automatic indexing, which docs/slow-queries.md describes.
type (
	// Indexing is the mode and the budget of a collection.
	Indexing = api.Indexing
	// IndexAdvice has proposed indexes, unnecessary ones, and the decisions of the mode auto.
	IndexAdvice = api.IndexAdvice
	// IndexReport is a recommendation or a decision about an index, with its evidence.
	IndexReport = api.IndexReport
)

// Modes of automatic indexing.
const (
	IndexingOff    = api.IndexingOff
	IndexingAdvise = api.IndexingAdvise
	IndexingAuto   = api.IndexingAuto
)

// IndexAdvice analyzes the collection's query history. It needs the read or the manage permission on the
// whole collection.
func (c *Collection) IndexAdvice(ctx context.Context) (*IndexAdvice, error) {
	advice := new(IndexAdvice)
	if err := c.db.controlNamed(ctx, "index advice", c.name, api.KindIndexAdvice, &api.IndexAdviceRequest{Collection: c.name}, advice); err != nil {
		return nil, err
	}
	return advice, nil
}

// Indexing returns the collection's mode and budget.
func (c *Collection) Indexing(ctx context.Context) (Indexing, error) {
	settings := Indexing{Mode: IndexingAdvise}
	policies, err := c.Policies(ctx)
	if p := api.FindPolicy(policies, api.PolicyIndexing); p != nil {
		err = Raw(p.Body).Decode(&settings)
	}
	return settings, err
}

// SetIndexing replaces the collection's mode and budget. It needs the manage permission and cluster level 4.
func (c *Collection) SetIndexing(ctx context.Context, settings Indexing) error {
	body, err := encode(settings)
	if err == nil {
		_, err = c.SetPolicy(ctx, api.PolicyChange{Kind: api.PolicyIndexing, Body: body})
	}
	return err
}
