package router

import (
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/collation"
	"github.com/impossibledb/idb/fsm/query"
	"github.com/impossibledb/idb/placement"
)

// Collation returns the collation of a query or a job on a collection: its own, or else the collection's default.
// It is never omitted, so a later step that uses it inherits no other.
func Collation(v *placement.View, collection string, own doc.Raw) doc.Raw {
	if !collation.Omitted(own) {
		return own
	}
	if inherited := v.DefaultCollation(collection); inherited != nil {
		return inherited
	}
	return collation.Simple
}

// ParseFilter parses a filter for the documents of a collection, with its Collation.
func ParseFilter(v *placement.View, collection string, raw []byte, o query.Options) (*query.Filter, error) {
	o.Collation = Collation(v, collection, o.Collation)
	return query.ParseFilter(raw, o)
}
