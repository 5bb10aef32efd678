package backup

import (
	"context"
	"errors"
	"fmt"

	"github.com/impossibledb/idb/router/definition"
)

// postponeExpiry moves the TTL indexes that must follow the references from the parts' Indexes to their expiring.
func postponeExpiry(parts []part) {
	referenced := definition.Referenced{}
	for i := range parts {
		referenced.Add(parts[i].Policies)
	}
	for i := range parts {
		p := &parts[i]
		var others []Index
		for _, x := range p.Indexes {
			if x.Expires && len(x.Fields) > 0 && referenced.Postpones(p.Name, p.Policies, x.Fields[0]) {
				p.expiring = append(p.expiring, x)
			} else {
				others = append(others, x)
			}
		}
		p.Indexes = others
	}
}

// startExpiry creates the postponed TTL indexes, except in collections that lack a reference to them.
func (r *restoring) startExpiry(ctx context.Context, parts []part, unprotected definition.Referenced) error {
	var failed []error
	for i := range parts {
		name := parts[i].Name
		if parts[i].plan.Excluded != "" {
			continue
		}
		for _, x := range parts[i].expiring {
			err := errors.New("a reference to the collection is missing (add it, and then the index)")
			if !unprotected[name] {
				err = r.to.CreateIndex(ctx, name, x.Client())
			}
			if err == nil {
				err = r.awaitIndexes(ctx, &part{Collection: Collection{Name: name, Indexes: []Index{x}}})
			}
			if err != nil {
				failed = append(failed, fmt.Errorf("%s: the TTL index %s is not restored: %w", name, x.Name, err))
			}
		}
	}
	return errors.Join(failed...)
}
