package mongo

import (
	"errors"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/collation"
	"github.com/impossibledb/idb/router/catalog"
	"github.com/impossibledb/idb/router/definition"
)

// listedCollation validates a collation, and returns it with all its options. The simple one is nil.
func listedCollation(v doc.Raw) (doc.Raw, error) {
	if v != nil && v.Len() == 0 {
		return nil, refuse(codeMissingField, "BSON field 'collation.locale' is missing but a required field")
	}
	order, err := collation.New(v)
	if bad, ok := errors.AsType[*collation.Error](err); ok {
		return nil, refuse(bad.Mongo, "%v", err)
	}
	if order == nil {
		return nil, nil
	}
	return collation.Whole(v), nil
}

// withCollation adds a valid collation to options or to the definition of an index, unless it is the simple one.
func withCollation(options, v doc.Raw) doc.Raw {
	listed, _ := listedCollation(v)
	return catalog.WithOption(options, "collation", listed)
}

// inheritedIndex returns the definition of a new index as its collection completes it.
func inheritedIndex(d *api.Descriptor, index doc.Raw) (doc.Raw, error) {
	inherited, own := definition.PolicyBody(d, api.PolicyCollation), fieldOf(index, "collation")
	isUnique := truth(fieldOf(index, "unique")) || truth(fieldOf(index, "prepareUnique"))
	switch {
	case indexName(index) == catalog.TimeIndex:
		return nil, refuse(codeBadValue, "The index name '%s' is reserved", catalog.TimeIndex)
	case definition.PolicyBody(d, api.PolicyTimeSeries) != nil && isUnique:
		return nil, refuse(codeInvalidOptions, "Unique indexes are not supported on time-series collections")
	case inherited == nil || index.Kind() != doc.KindMap:
		return index, nil
	case doc.CompareOrdered(indexKey(index), idKey) != 0:
		if own == nil {
			index = withCollation(index, inherited)
		}
		return index, nil
	case own != nil && !collation.Equal(own, inherited):
		return nil, refuse(codeBadValue, "The _id index must have the same collation as the collection")
	}
	return catalog.WithOption(index, "collation", nil), nil
}
