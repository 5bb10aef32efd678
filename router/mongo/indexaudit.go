package mongo

import (
	"context"
	"reflect"
	"slices"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/doc"
)

// UnbuiltIndex is an index that MongoDB's clients defined, and that has no effect.
type UnbuiltIndex struct {
	Name      string
	Buildable bool // createIndexes with the same definition builds it
	Unique    bool
	Expires   bool
}

// UnbuiltIndexes finds the definitions of a collection that none of its indexes serves. Plain text and
// geospatial definitions are not among them.
func UnbuiltIndexes(ctx context.Context, db *client.DB, collection string, built []client.IndexInfo) (all []UnbuiltIndex, err error) {
	defined, err := definitionsOf(ctx, db, collection)
	if err != nil {
		return nil, err
	}
	for _, index := range defined {
		x, buildable := servingIndex(index)
		unique, _ := doc.Field(index, "unique")
		_, expires := doc.Field(index, "expireAfterSeconds")
		served := slices.ContainsFunc(built, func(i client.IndexInfo) bool {
			twin := i.Index
			twin.Name, twin.Hidden, twin.Version = x.Name, x.Hidden, x.Version
			return i.Name == x.Name || reflect.DeepEqual(twin, x)
		})
		if buildable && !served || !buildable && (truth(unique) || expires) {
			all = append(all, UnbuiltIndex{indexName(index), buildable, truth(unique), expires})
		}
	}
	return all, nil
}
