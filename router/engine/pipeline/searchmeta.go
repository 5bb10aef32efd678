package pipeline

import (
	"bytes"
	"cmp"
	"context"
	"maps"
	"slices"

	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/query"
	"github.com/impossibledb/idb/fsm/search"
	"github.com/impossibledb/idb/router/catalog"
)

// $searchMeta counts the documents that a $search finds, in all and by the values of some fields. It reads those
// fields of the documents, so they need no mapping, and its counts are exact.

const (
	mongoSearchError = 8 // MongoDB's code of every error of its search service
	maxSearchFacets  = 100
	maxFacetBuckets  = 1000
	facetEntryBytes  = 64
)

type searchMeta struct {
	collection, index string
	countName         string // total or lowerBound
	facets            []*searchFacet
}

type searchFacet struct {
	name, path string
	values     *query.Values
	accepts    func(doc.Raw) bool // the type of its values
	buckets    int                // of a string facet
	boundaries []doc.Raw          // of any other
	others     doc.Raw            // the name of the bucket for values outside them; nil: there is none
}

func readSearchMeta(p *parser, spec doc.Raw) (stage, error) {
	if spec.Kind() != doc.KindMap {
		return nil, bad(9, "$searchMeta takes a document, not %s", spec.Kind().Phrase())
	}
	m := &searchMeta{countName: "lowerBound"}
	if err := m.readCount(valueAt(spec, []string{"count"})); err != nil {
		return nil, err
	}
	collector := valueAt(spec, []string{"facet"})
	spec = catalog.WithOption(catalog.WithOption(spec, "count", nil), "facet", nil)
	if collector != nil {
		operator, err := m.readCollector(collector, p.env.Query)
		if err != nil {
			return nil, err
		}
		if name := stageName(operator); valueAt(spec, []string{name}) == nil {
			spec = catalog.WithOption(spec, name, stageSpec(operator))
		} else {
			return nil, bad(mongoSearchError, "facet has its own operator, so %s cannot stand beside it", name)
		}
	}
	for _, option := range []string{"sort", "highlight"} {
		if valueAt(spec, []string{option}) != nil {
			return nil, bad(mongoSearchError, "$searchMeta returns no documents, so it has no %s", option)
		}
	}
	if err := search.Validate(spec); err != nil {
		return nil, err
	}
	m.collection, m.index = p.collection, search.IndexName(spec)
	p.rankBy("$search", spec)
	p.metaNames = nil
	return func(env *Env, from Source) Source {
		return &once{from, func(ctx context.Context) (doc.Raw, error) { return m.count(ctx, env, from) }}
	}, nil
}

func (m *searchMeta) readCount(option doc.Raw) error {
	var threshold doc.Raw
	if option != nil && option.Kind() != doc.KindMap {
		return bad(mongoSearchError, "count is a document, not %s", show(option))
	}
	err := readOptions(option, mongoSearchError, map[string]func(doc.Raw) error{
		"type": text("count.type", &m.countName, mongoSearchError), "threshold": keep(&threshold),
	})
	n, isWhole := wholeOf(threshold)
	switch {
	case err != nil:
		return err
	case m.countName != "total" && m.countName != "lowerBound":
		return bad(mongoSearchError, "count.type is total or lowerBound, not %.40q", m.countName)
	case threshold != nil && (!isWhole || n < 0):
		return bad(mongoSearchError, "count.threshold is a number of documents, not %s", show(threshold))
	}
	return nil
}

// readCollector reads the option facet, and returns its operator.
func (m *searchMeta) readCollector(collector doc.Raw, o query.Options) (operator doc.Raw, err error) {
	var facets doc.Raw
	if collector.Kind() == doc.KindMap {
		err = readOptions(collector, mongoSearchError, map[string]func(doc.Raw) error{"operator": keep(&operator), "facets": keep(&facets)})
	}
	switch {
	case err != nil:
		return nil, err
	case facets.Kind() != doc.KindMap || facets.Len() == 0 || facets.Len() > maxSearchFacets:
		return nil, bad(mongoSearchError, "facet.facets is a document with 1 to %d facets", maxSearchFacets)
	case operator == nil:
		operator = search.EveryDocument
	case operator.Kind() != doc.KindMap || operator.Len() != 1:
		return nil, bad(mongoSearchError, "facet.operator is a document with one operator, not %s", show(operator))
	}
	o.Collation = nil
	for it := facets.Iter(); it.Next(); {
		f, err := readSearchFacet(string(it.Key()), it.Value(), o)
		if err != nil {
			return nil, err
		}
		m.facets = append(m.facets, f)
	}
	return operator, nil
}

func readSearchFacet(name string, spec doc.Raw, o query.Options) (*searchFacet, error) {
	f := &searchFacet{name: name}
	var path, option doc.Raw
	kind, _ := valueAt(spec, []string{"type"}).Str()
	known := map[string]func(doc.Raw) error{"type": keep(new(doc.Raw)), "path": keep(&path)}
	switch kind {
	case "string":
		f.accepts = func(v doc.Raw) bool { return v.Kind() == doc.KindString }
		known["numBuckets"] = keep(&option)
	case "number", "date":
		f.accepts = isNumber
		if kind == "date" {
			f.accepts = func(v doc.Raw) bool { return v.Kind() == doc.KindTime }
		}
		known["boundaries"] = keep(&option)
		known["default"] = keepKind(&f.others, doc.KindString, mongoSearchError, "default is the name of a bucket")
	default:
		return nil, bad(mongoSearchError, "the facet %.40q needs the type string, number or date", name)
	}
	err := readOptions(spec, mongoSearchError, known)
	if err == nil && path.Kind() != doc.KindString {
		err = bad(mongoSearchError, "the facet %.40q needs a path", name)
	}
	if err == nil {
		f.path, _ = path.Str()
		f.values, err = query.ParseValues(path, o)
	}
	switch {
	case err != nil:
		return nil, err
	case kind == "string":
		return f, f.readBuckets(option)
	}
	return f, f.readBoundaries(option)
}

func (f *searchFacet) readBuckets(option doc.Raw) error {
	n, ok := int64(10), true
	if option != nil {
		n, ok = wholeOf(option)
	}
	if !ok || n < 1 || n > maxFacetBuckets {
		return bad(mongoSearchError, "numBuckets of the facet %.40q is from 1 to %d, not %s", f.name, maxFacetBuckets, show(option))
	}
	f.buckets = int(n)
	return nil
}

func (f *searchFacet) readBoundaries(option doc.Raw) error {
	isValid := option.Kind() == doc.KindArray && option.Len() >= 2 && option.Len() <= maxFacetBuckets
	if isValid {
		f.boundaries = elements(option)
	}
	for i, v := range f.boundaries {
		isValid = isValid && f.accepts(v) && (i == 0 || doc.Compare(f.boundaries[i-1], v) < 0)
	}
	if !isValid {
		return bad(mongoSearchError, "the facet %.40q needs 2 to %d ascending boundaries of its type", f.name, maxFacetBuckets)
	}
	return nil
}

// normalizers returns the index's normalizer for each facet, or nil where it has none.
func (m *searchMeta) normalizers(env *Env) []func(string) string {
	all := make([]func(string) string, len(m.facets))
	if env.Index == nil {
		return all
	}
	if x := env.Index(m.collection, m.index); x != nil {
		for i, f := range m.facets {
			all[i] = search.Normalizer(x, f.path)
		}
	}
	return all
}

// eachValue calls fn with a document's values. As in the index, an array at any depth stands for its elements.
func (f *searchFacet) eachValue(d doc.Raw, fn func(doc.Raw)) {
	var flatten func(v doc.Raw)
	flatten = func(v doc.Raw) {
		if v.Kind() != doc.KindArray {
			fn(v)
			return
		}
		for it := v.Iter(); it.Next(); {
			flatten(it.Value())
		}
	}
	f.values.Each(d, doc.Meta{}, func(_ []byte, v doc.Raw) { flatten(v) })
}

// bucketOf returns the ID of a value's bucket, or nil. normalize may be nil.
func (f *searchFacet) bucketOf(v doc.Raw, normalize func(string) string) doc.Raw {
	switch {
	case !f.accepts(v):
		return nil
	case f.boundaries == nil && normalize != nil:
		text, _ := v.Str()
		return doc.AppendString(nil, normalize(text))
	case f.boundaries == nil:
		return v
	}
	i, isBoundary := slices.BinarySearchFunc(f.boundaries, v, doc.Compare)
	if !isBoundary {
		i--
	}
	if i < 0 || i == len(f.boundaries)-1 {
		return f.others
	}
	return f.boundaries[i]
}

// bucket counts documents. last keeps one from counting twice.
type bucket struct{ documents, last int64 }

// count returns the result for the documents of a search.
func (m *searchMeta) count(ctx context.Context, env *Env, from Source) (doc.Raw, error) {
	memory, held := stageMemory{env: env}, 0
	defer memory.free()
	counts := make([]map[string]bucket, len(m.facets))
	for i := range counts {
		counts[i] = map[string]bucket{}
	}
	var normalizers []func(string) string
	for n := int64(1); ; n++ {
		d, err := from.Next(ctx)
		if err != nil {
			return nil, err
		}
		if d == nil {
			return m.result(n-1, counts), nil
		}
		if n == 1 { // the search has brought this node's catalog up to date
			normalizers = m.normalizers(env)
		}
		for i, f := range m.facets {
			f.eachValue(d, func(v doc.Raw) {
				id := f.bucketOf(v, normalizers[i])
				b, known := counts[i][string(id)]
				if id != nil && b.last != n {
					counts[i][string(id)] = bucket{b.documents + 1, n}
				}
				if id != nil && !known {
					held += len(id) + facetEntryBytes
				}
			})
		}
		if err := memory.reserve(held); err != nil {
			return nil, err
		}
	}
}

func (m *searchMeta) result(documents int64, counts []map[string]bucket) doc.Raw {
	long := func(n int64) doc.Raw { return doc.AppendLong(nil, n) }
	var facets []any
	for i, f := range m.facets {
		var buckets []doc.Raw
		for _, id := range f.listed(counts[i]) {
			buckets = append(buckets, object(doc.FieldID, id, "count", long(counts[i][string(id)].documents)))
		}
		facets = append(facets, f.name, object("buckets", array(buckets)))
	}
	total := object(m.countName, long(documents))
	if facets == nil {
		return object("count", total)
	}
	return object("count", total, "facet", object(facets...))
}

// listed returns the IDs of the buckets in a result: the most frequent strings, or every range.
func (f *searchFacet) listed(counts map[string]bucket) (ids []doc.Raw) {
	if f.boundaries != nil {
		ids = slices.Clone(f.boundaries[:len(f.boundaries)-1])
		if f.others != nil {
			ids = append(ids, f.others)
		}
		return ids
	}
	for id := range maps.Keys(counts) {
		ids = append(ids, doc.Raw(id))
	}
	slices.SortFunc(ids, func(a, b doc.Raw) int {
		first, _ := a.Text()
		second, _ := b.Text()
		return cmp.Or(cmp.Compare(counts[string(b)].documents, counts[string(a)].documents), bytes.Compare(first, second))
	})
	return ids[:min(len(ids), f.buckets)]
}
