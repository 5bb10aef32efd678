package dashboard

import (
	"context"
	"maps"
	"slices"
	"strings"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/doc"
)

const (
	sampled      = 100     // documents from either end of a collection
	sampledBytes = 4 << 20 // and the bytes after which no more are read there
	maxFields    = 500
	maxExamples  = 5
	maxExample   = 80 // bytes
	deepestField = 6
)

// fieldView is what samples tell of a field.
type fieldView struct {
	Path     string         `json:"path"`
	Types    map[string]int `json:"types"` // how many samples have it, by type
	In       int            `json:"in"`    // samples that have it
	Examples []string       `json:"examples"`
}

// fields looks at the first and the last documents of a collection, by their IDs, and tells which
// fields they have.
func fields(ctx context.Context, db *client.DB, q struct{ Collection string }) (any, error) {
	c := db.Collection(q.Collection)
	s := sample{fields: map[string]*fieldView{}}
	seen := map[string]bool{}
	for _, options := range [][]client.ReadOption{{client.Limit(sampled)}, {client.Limit(sampled), client.Reverse()}} {
		size := 0
		for d, err := range c.Scan(ctx, append(options, client.Snapshot())...) {
			if err != nil {
				return nil, err
			}
			if seen[d.ID] {
				break // the collection is small
			}
			seen[d.ID] = true
			s.add("", d.Body(), 0)
			if size += len(d.Body()); size >= sampledBytes {
				break
			}
		}
	}
	out := struct {
		Samples int          `json:"samples"`
		Fields  []*fieldView `json:"fields"`
	}{len(seen), slices.AppendSeq([]*fieldView{}, maps.Values(s.fields))}
	slices.SortFunc(out.Fields, func(a, b *fieldView) int { return strings.Compare(a.Path, b.Path) })
	return out, nil
}

// sample gathers the fields of documents.
type sample struct{ fields map[string]*fieldView }

// add notes the fields of a map. Those of maps in arrays have the array's path, as in a filter.
func (s *sample) add(under string, m client.Raw, depth int) {
	if depth == deepestField {
		return
	}
	for it := m.Iter(); it.Next(); {
		path := under + string(it.Key())
		v := it.Value()
		f := s.fields[path]
		if f == nil {
			if len(s.fields) == maxFields {
				continue // those that are listed are counted still
			}
			f = &fieldView{Path: path, Types: map[string]int{}, Examples: []string{}}
			s.fields[path] = f
		}
		f.In++
		f.Types[v.Kind().String()]++
		switch v.Kind() {
		case doc.KindMap:
			s.add(path+".", v, depth+1)
		case doc.KindArray:
			for i := v.Iter(); i.Next(); {
				if i.Value().Kind() == doc.KindMap {
					s.add(path+".", i.Value(), depth+1)
					break // one is enough to learn from
				}
			}
		default:
			if text := string(doc.Form2.AppendJSON(nil, v)); len(f.Examples) < maxExamples && len(text) <= maxExample && !slices.Contains(f.Examples, text) {
				f.Examples = append(f.Examples, text)
			}
		}
	}
}
