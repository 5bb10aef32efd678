package router

import (
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/collation"
	"github.com/impossibledb/idb/fsm/query"
	"github.com/impossibledb/idb/fsm/series"
	"github.com/impossibledb/idb/placement"
)

// Collation returns the collation of a query or a job: its own, or else the default of its collection, which may be
// nil. It is never omitted, so a later step that uses it inherits no other.
func Collation(c *placement.Collection, own doc.Raw) doc.Raw {
	switch {
	case !collation.Omitted(own):
		return own
	case c != nil && c.Policy(api.PolicyCollation) != nil:
		return c.Policy(api.PolicyCollation).Body
	}
	return collation.Simple
}

// ParseFilter parses a filter for the documents of a collection, with its Collation and as a series.Filter.
func ParseFilter(c *placement.Collection, raw []byte, o query.Options) (*query.Filter, error) {
	o.Collation = Collation(c, o.Collation)
	if collation.Simple.Equal(o.Collation) {
		o.Collation = nil // as in an index without a collation
	}
	filter, err := query.ParseFilter(raw, o)
	if err != nil {
		return nil, err
	}
	if either := series.Filter(c, raw); either != nil {
		return query.ParseFilter(either, o)
	}
	return filter, nil
}
