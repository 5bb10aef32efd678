package vector

import (
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/index"
	"github.com/impossibledb/idb/fsm/plan"
	"github.com/impossibledb/idb/fsm/query"
)

// MaxDimensions is how many elements a vector has at most.
const MaxDimensions = 8192

// Similarities, with the score of each.
const (
	cosine     = "cosine"     // (1 + cosine) / 2
	dotProduct = "dotProduct" // (1 + inner product) / 2
	euclidean  = "euclidean"  // 1 / (1 + distance²)
)

// definition is a vector search index: its IndexSpec.Options, which are MongoDB's definition.
type definition struct {
	vectors []field
	filters []string   // paths
	stored  index.Part // of the filter fields
	// nestedRoot is an array of objects, each of which has vectors and filter fields; empty: there is none.
	nestedRoot   string
	storedSource bool
}

// field is a vector field of an index.
type field struct {
	path       string
	dimensions int
	similarity string
	key        []byte // of all its entries
	nested     bool   // it lies in the objects of nestedRoot, and its entries have no code
	version3   bool   // of its index
}

func init() { plan.Register(api.VectorIndex, &definition{}) }

// Spec returns the index of a definition, without a name.
func Spec(raw doc.Raw) (api.IndexSpec, error) {
	d, err := parseDefinition(raw)
	if err != nil {
		return api.IndexSpec{}, err
	}
	return api.IndexSpec{Kind: api.VectorIndex, Options: raw, Fields: d.indexFields()}, nil
}

func (d *definition) indexFields() (fields []api.IndexField) {
	for _, f := range d.vectors {
		fields = append(fields, api.IndexField{Path: index.QueryPath(f.path)})
	}
	return fields
}

func parseDefinition(raw doc.Raw) (d *definition, err error) {
	o := readOptions(raw, "", &err, "fields", "nestedRoot", "storedSource")
	d = &definition{nestedRoot: o.text("nestedRoot")}
	// Searches return whole documents, which have whatever storedSource names.
	d.storedSource = o.object("storedSource", "include", "exclude").raw != nil
	if o.value("fields").Kind() != doc.KindArray {
		o.fail("fields", `expected an array such as [{"type": "vector", "path": "embedding", "numDimensions": 384, "similarity": "cosine"}]`)
		return nil, err
	}
	for it, i := o.value("fields").Iter(), 0; it.Next() && err == nil; i++ {
		d.readField(it.Value(), fmt.Sprintf("fields[%d].", i), &err)
	}
	if len(d.vectors) == 0 {
		o.fail("fields", `the index needs a field of the type "vector"`)
	}
	if err == nil && d.nestedRoot != "" && !slices.ContainsFunc(d.vectors, func(f field) bool { return f.nested }) {
		return nil, rejected(125, "nestedRoot: no vector field lies in %.40q", d.nestedRoot)
	}
	if err != nil {
		return nil, err
	}
	d.stored = index.PartOf(d.filters)
	return d, nil
}

func (d *definition) readField(raw doc.Raw, path string, err *error) {
	known := []string{"type", "path", "numDimensions", "similarity", "quantization", "indexingMethod", "hnswOptions"}
	kind, _ := doc.Field(raw, "type")
	name, _ := kind.Str()
	if name == "filter" {
		known = known[:2]
	}
	o := readOptions(raw, path, err, known...)
	o.require("type", "path")
	o.text("type", "vector", "filter")
	f := field{path: o.text("path"), key: []byte{byte(1 + len(d.vectors))}}
	if slices.Contains(strings.Split(f.path, "."), "") || strings.HasPrefix(f.path, "$") || strings.Contains(f.path, "\x00") {
		o.fail("path", "%.40q is not the path of a field", f.path)
	}
	if name == "filter" {
		d.filters = append(d.filters, f.path)
		return
	}
	o.require("numDimensions", "similarity")
	f.dimensions, f.similarity = o.count("numDimensions", MaxDimensions), o.text("similarity", cosine, dotProduct, euclidean)
	f.nested = d.inNested(f.path)
	// These trade recall for speed in MongoDB. They are hints: the search adapts, and its scores are exact.
	o.text("quantization", "none", "scalar", "binary")
	o.text("indexingMethod", "hnsw", "flat")
	o.object("hnswOptions", "maxEdges", "numEdgeCandidates")
	if d.vector(f.path) != nil || f.path == doc.FieldID {
		o.fail("path", "%.40q is the ID, or is a vector field twice", f.path)
	}
	d.vectors = append(d.vectors, f)
}

func (d *definition) inNested(path string) bool {
	return d.nestedRoot != "" && strings.HasPrefix(path, d.nestedRoot+".")
}

// vector returns the vector field with a path, or nil.
func (d *definition) vector(path string) *field {
	if i := slices.IndexFunc(d.vectors, func(f field) bool { return f.path == path }); i >= 0 {
		return &d.vectors[i]
	}
	return nil
}

// Configure implements index.Configurable.
func (*definition) Configure(x *index.Index) (index.Kind, error) {
	s := x.Spec()
	d, err := parseDefinition(s.Options)
	switch {
	case err != nil:
		return nil, err
	case s.Unique || s.Sparse || len(s.Collation) > 0 || len(s.Partial) > 0:
		return nil, errors.New("a vector search index cannot be unique, sparse or partial, and has no collation")
	case !slices.Equal(s.Fields, d.indexFields()):
		return nil, errors.New("the fields of a vector search index are the vector fields of its definition")
	}
	for i := range d.vectors {
		d.vectors[i].version3 = s.Version >= index.Version3
	}
	return d, nil
}

// Reads implements index.Reader.
func (d *definition) Reads(x *index.Index) []string { return append(x.Names(), d.filters...) }

// Ranges implements plan.Kind. The index serves no filter.
func (*definition) Ranges(*index.Index, []query.Predicate) ([]index.Range, bool) { return nil, false }

// valueAt follows a path through objects. It returns nil for a missing field and for null, and an array that is in the way.
func valueAt(v doc.Raw, path string) (value doc.Raw, blocked bool) {
	for name := range strings.SplitSeq(path, ".") {
		if v.Kind() == doc.KindArray {
			return nil, true
		}
		if v, _ = doc.Field(v, name); v == nil || v.IsNull() {
			return nil, false
		}
	}
	return v, false
}

// holders calls fn with each object that may have a value of the field, and the field's path in it.
func (d *definition) holders(f *field, body doc.Raw, fn func(holder doc.Raw, path string)) {
	if !f.nested {
		fn(body, f.path)
		return
	}
	root, _ := valueAt(body, d.nestedRoot)
	if root.Kind() == doc.KindMap {
		fn(root, f.path[len(d.nestedRoot)+1:])
		return
	}
	for it := root.Iter(); it.Next(); {
		fn(it.Value(), f.path[len(d.nestedRoot)+1:])
	}
}

// read returns the vector at a path, in the memory of buf. It returns nil if there is none.
func (f *field) read(buf []float32, holder doc.Raw, path string) ([]float32, error) {
	value, blocked := valueAt(holder, path)
	if blocked {
		return nil, errors.New("lies in an array (name that array as the index's nestedRoot)")
	}
	if value == nil || f.version3 && isEmpty(value) {
		return nil, nil
	}
	return f.parse(buf, value)
}

// parse reads a vector that fits the field.
func (f *field) parse(buf []float32, value doc.Raw) ([]float32, error) {
	v, err := appendVector(slices.Grow(buf[:0], f.dimensions), value, f.version3)
	switch {
	case err != nil:
		return nil, err
	case len(v) != f.dimensions:
		return nil, fmt.Errorf("has %d dimensions, not %d", len(v), f.dimensions)
	case hasBits(value) && f.similarity != euclidean:
		return nil, errors.New("is a vector of bits, which needs the similarity euclidean")
	case f.similarity == cosine && !slices.ContainsFunc(v, func(x float32) bool { return x != 0 }):
		return nil, errors.New("is the zero vector, which has no cosine")
	}
	return v, nil
}

// Check implements index.Checker.
func (d *definition) Check(_ *index.Index, body doc.Raw) (misfit *index.Misfit) {
	for i := range d.vectors {
		f := &d.vectors[i]
		d.holders(f, body, func(holder doc.Raw, path string) {
			if _, err := f.read(nil, holder, path); err != nil && misfit == nil {
				misfit = &index.Misfit{Reason: fmt.Sprintf("%.60s %v", f.path, err)}
			}
		})
	}
	return misfit
}

// Keys implements index.Kind.
func (d *definition) Keys(_ *index.Index, k *index.Keys, body doc.Raw) {
	var filters []byte
	if len(d.filters) > 0 {
		if filters = d.stored.Append(nil, body); len(filters) > index.MaxStoredBytes {
			filters = nil
		}
	}
	for i := range d.vectors {
		f := &d.vectors[i]
		d.holders(f, body, func(holder doc.Raw, path string) {
			switch v, _ := f.read(nil, holder, path); {
			case v == nil:
			case f.nested:
				k.Add(f.key, nil)
			default:
				k.Add(f.key, append(appendCode(make([]byte, 0, codeBytes(len(v))+len(filters)), v), filters...))
			}
		})
	}
}

// score is the exact score of a vector for a query of some length.
func (f *field) score(q []float32, norm float64, v []float32) float64 {
	dot, square, distance := products(q, v)
	switch f.similarity {
	case cosine:
		return (1 + min(max(dot/float64(norm*math.Sqrt(square)), -1), 1)) / 2
	case dotProduct:
		return (1 + dot) / 2
	}
	return 1 / (1 + distance)
}
