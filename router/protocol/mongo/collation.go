package mongo

import (
	"errors"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/collation"
	"github.com/impossibledb/idb/router/catalog"
)

// policyBody returns the body of a collection's policy, or nil. d may be nil.
func policyBody(d *api.Descriptor, kind string) doc.Raw {
	if d == nil || d.Policy(kind) == nil {
		return nil
	}
	return d.Policy(kind).Body
}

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
	return doc.Form2.Marshal(wholeCollation(v))
}

// withCollation adds a valid collation to options or to the definition of an index, unless it is the simple one.
func withCollation(options, v doc.Raw) doc.Raw {
	listed, _ := listedCollation(v)
	return catalog.WithOption(options, "collation", listed)
}

// inheritedIndex returns the definition of a new index as its collection completes it.
func inheritedIndex(d *api.Descriptor, definition doc.Raw) (doc.Raw, error) {
	inherited, own := policyBody(d, api.PolicyCollation), fieldOf(definition, "collation")
	switch {
	case indexName(definition) == catalog.TimeIndex:
		return nil, refuse(codeBadValue, "The index name '%s' is reserved", catalog.TimeIndex)
	case policyBody(d, api.PolicyTimeSeries) != nil && truth(fieldOf(definition, "unique")):
		return nil, refuse(codeInvalidOptions, "Unique indexes are not supported on time-series collections")
	case inherited == nil || definition.Kind() != doc.KindMap:
		return definition, nil
	case doc.CompareOrdered(indexKey(definition), idKey) != 0:
		if own == nil {
			definition = withCollation(definition, inherited)
		}
		return definition, nil
	case own != nil && !collation.Equal(own, inherited):
		return nil, refuse(codeBadValue, "The _id index must have the same collation as the collection")
	}
	return catalog.WithOption(definition, "collation", nil), nil
}
