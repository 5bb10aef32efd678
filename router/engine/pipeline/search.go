package pipeline

import (
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/search"
	"github.com/impossibledb/idb/router/catalog"
)

func readSearch(p *parser, spec doc.Raw) (stage, error) {
	if spec.Kind() != doc.KindMap {
		return nil, bad(map[bool]int32{true: 9, false: 10065}[spec.Kind() == doc.KindArray], "$search takes a document, not %s", spec.Kind().Phrase())
	}
	if err := search.Validate(spec); err != nil {
		return nil, err
	}
	p.rankBy("$search", catalog.WithOption(spec, "sort", nil))
	if sort, _ := doc.Field(spec, "sort"); sort.Kind() == doc.KindMap {
		return readSort(p, sort)
	}
	return nil, nil
}
