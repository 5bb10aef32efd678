package catalog

import (
	"fmt"
	"strings"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
)

// Below cluster level 4, and in backups of such clusters, definitions are documents:
//
//	system.indexes: shop.orders/total_1  {"definition": "{\"v\":2,\"key\":{\"total\":1},\"name\":\"total_1\"}"}
//	system.views:   shop.open            {"viewOn": "shop.orders", "pipeline": […], "collation": {…}}
const (
	StoredIndexes = "system.indexes"
	StoredViews   = "system.views"
)

// IsStored reports whether a collection holds definitions.
func IsStored(collection string) bool {
	return collection == StoredIndexes || collection == StoredViews
}

// StoreIndex returns the ID and the body of a definition's document. The ID has no slash after that of the collection.
func StoreIndex(collection string, definition doc.Raw) (id string, body doc.Raw, err error) {
	name, _ := field(definition, "name").Str()
	if strings.Contains(name, "/") {
		name = hashedName(strings.ReplaceAll(name, "/", "_"), name)
	}
	text, err := doc.AppendExtendedJSON(nil, definition, doc.Canonical)
	return collection + "/" + name, WithOption(nil, "definition", doc.AppendText(nil, text)), err
}

// StoredCollection is the collection that the ID of a document of StoredIndexes names.
func StoredCollection(id string) string { return id[:max(strings.LastIndexByte(id, '/'), 0)] }

// StoredIndex reads a document of StoredIndexes as an unbuilt index. The caller matches it with the
// built index of its name, if there is one. Otherwise a unique or TTL index has no effect, so it is Failed.
func StoredIndex(id string, body doc.Raw) (api.IndexInfo, error) {
	text, _ := field(body, "definition").Str()
	definition, err := doc.FromExtendedJSON([]byte(text), false)
	if err != nil {
		return api.IndexInfo{}, fmt.Errorf("%s/%s is damaged (delete that document): %w", StoredIndexes, id, err)
	}
	serving := Index(definition)
	x := Unbuilt(serving)
	if serving.Spec.Unique || serving.Spec.Expires {
		x.Failed = "it is defined but not built"
	}
	return x, nil
}
