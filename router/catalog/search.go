package catalog

import (
	"cmp"
	"fmt"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/search"
	"github.com/impossibledb/idb/fsm/vector"
)

// A search index is an index whose kind is MongoDB's type, and whose options are MongoDB's definition.

// DefaultSearchIndex is the name of a search index that was given none.
const DefaultSearchIndex = "default"

// SearchTypes has a function for each type of search index. It validates a definition and returns its
// index, without a name.
var SearchTypes = map[string]func(definition doc.Raw) (api.IndexSpec, error){api.VectorIndex: vector.Spec, api.SearchIndex: search.Spec}

// CompleteSearch gives a search index the fields of its definition, and a name if it has none.
func CompleteSearch(s *api.IndexSpec) error {
	derive := SearchTypes[s.Kind]
	if derive == nil {
		return fmt.Errorf("this server has no search index of the type %.40q", s.Kind)
	}
	if checkValue(s.Options) != nil || doc.Raw(s.Options).Kind() != doc.KindMap {
		return fmt.Errorf("the definition of a search index is an object of at most %d KiB", maxSearchDefinition>>10)
	}
	derived, err := derive(s.Options)
	s.Name, s.Fields = cmp.Or(s.Name, DefaultSearchIndex), derived.Fields
	return err
}

const maxSearchDefinition = 16 << 10

func checkValue(b []byte) error {
	return doc.Check(b, doc.Limits{MaxBytes: maxSearchDefinition, MaxDepth: doc.Form2.MaxDepth(), Form: doc.Form2})
}
