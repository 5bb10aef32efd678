// Package infer proposes a JSON Schema (2020-12) for a set of documents.
//
// Every document that was added passes the schema. Memory does not depend on the number of documents: where
// a limit is reached, the schema becomes less specific.
package infer

import (
	"maps"
	"math"
	"slices"
	"strings"

	"github.com/impossibledb/idb/client/doc"
)

const (
	maxNodes     = 4000 // in the whole schema, which then stays below the size limit of a validator
	maxFields    = 256  // of one object
	maxNameBytes = 256
	maxDepth     = 32

	// A string field is an enumeration if it has few and short values, which repeat.
	maxEnum      = 12
	maxEnumBytes = 64
	minRepeats   = 10

	// A nested object is a map if it has many fields of one type, of which the average object has few.
	minMapKeys = 16
	foldEvery  = 256 // documents
)

// Schema accumulates documents. The zero value is ready for use.
type Schema struct {
	root  node
	nodes int
}

// node summarizes the values at one path.
type node struct {
	kinds    uint32 // a bit for each doc.Kind
	anything bool   // some values were not examined

	min, max  doc.Raw
	unbounded bool // a number was not finite

	strings  uint64
	enum     []string // sorted
	freeText bool

	items *node

	objects uint64
	count   uint64 // the objects that had this field
	fields  map[string]*node
	// other summarizes the fields that are not listed. Once it exists, no field is added: its earlier values
	// would be missing from its node.
	other *node
}

// Add adds the body of a document, which must be valid. The body is not retained.
func (s *Schema) Add(body doc.Raw) {
	s.add(&s.root, body, 0)
	if s.root.objects%foldEvery == 0 {
		s.nodes = s.root.fold(true)
	}
}

// Documents returns the number of documents that were added.
func (s *Schema) Documents() uint64 { return s.root.objects }

// child returns a node that the budget allows to record values, or else one that accepts anything.
func (s *Schema) child(n *node, depth int) *node {
	if n != nil {
		return n
	}
	s.nodes++
	return &node{anything: s.nodes > maxNodes || depth >= maxDepth}
}

func (s *Schema) add(n *node, v doc.Raw, depth int) {
	if n.count++; n.anything {
		return
	}
	n.kinds |= 1 << v.Kind()
	switch v.Kind() {
	case doc.KindInt, doc.KindFloat, doc.KindDecimal:
		n.addNumber(v)
	case doc.KindString:
		n.strings++
		if text, _ := v.Text(); !n.freeText {
			n.addString(string(text))
		}
	case doc.KindArray:
		for it := v.Iter(); it.Next(); {
			n.items = s.child(n.items, depth)
			s.add(n.items, it.Value(), depth+1)
		}
	case doc.KindMap:
		n.objects++
		for it := v.Iter(); it.Next(); {
			if depth > 0 || string(it.Key()) != doc.FieldID {
				s.add(s.field(n, it.Key(), depth), it.Value(), depth+1)
			}
		}
	}
}

func (s *Schema) field(n *node, name []byte, depth int) *node {
	if f := n.fields[string(name)]; f != nil {
		return f
	}
	if n.other != nil || len(n.fields) >= maxFields || s.nodes >= maxNodes || len(name) > maxNameBytes {
		n.other = s.child(n.other, depth)
		return n.other
	}
	if n.fields == nil {
		n.fields = map[string]*node{}
	}
	f := s.child(nil, depth)
	n.fields[string(name)] = f
	return f
}

func (n *node) addNumber(v doc.Raw) {
	switch v.Kind() {
	case doc.KindFloat:
		f, _ := v.Float()
		n.unbounded = n.unbounded || math.IsNaN(f) || math.IsInf(f, 0)
	case doc.KindDecimal: // a JSON number could not state the bound exactly
		n.unbounded = true
	}
	if n.min == nil || doc.Compare(v, n.min) < 0 {
		n.min = append(n.min[:0], v...)
	}
	if n.max == nil || doc.Compare(v, n.max) > 0 {
		n.max = append(n.max[:0], v...)
	}
}

func (n *node) addString(text string) {
	switch at, found := slices.BinarySearch(n.enum, text); {
	case found || n.freeText:
	case len(n.enum) == maxEnum || len(text) > maxEnumBytes:
		n.enum, n.freeText = nil, true
	default:
		n.enum = slices.Insert(n.enum, at, text)
	}
}

// fold turns the objects whose field names are data into maps, and returns the number of remaining nodes.
// Fields that at least half of the objects have stay listed.
func (n *node) fold(root bool) (nodes int) {
	if n == nil {
		return 0
	}
	if n.other == nil && !root && n.looksLikeMap() {
		n.other = &node{}
	}
	if n.other != nil {
		n.foldFields(func(f *node) bool { return 2*f.count < n.objects })
	}
	for _, f := range n.fields {
		nodes += f.fold(false)
	}
	return 1 + nodes + n.items.fold(false) + n.other.fold(false)
}

func (n *node) looksLikeMap() bool {
	var present uint64
	for _, f := range n.fields {
		present += f.count
	}
	return n.hasOneFieldType() && len(n.fields) >= minMapKeys && 4*present < n.objects*uint64(len(n.fields))
}

// foldFields merges the selected fields into other, which must exist.
func (n *node) foldFields(selected func(*node) bool) {
	for _, name := range slices.Sorted(maps.Keys(n.fields)) {
		if f := n.fields[name]; selected(f) {
			n.other.merge(f)
			delete(n.fields, name)
		}
	}
}

// merge adds the values of o, and takes over its memory.
func (n *node) merge(o *node) *node {
	switch {
	case o == nil:
		return n
	case n == nil:
		return o
	case n.anything || o.anything:
		*n = node{anything: true, count: n.count + o.count}
		return n
	}
	n.kinds, n.count, n.strings, n.objects = n.kinds|o.kinds, n.count+o.count, n.strings+o.strings, n.objects+o.objects
	if n.unbounded = n.unbounded || o.unbounded; o.min != nil {
		n.addNumber(o.min)
		n.addNumber(o.max)
	}
	for _, text := range o.enum {
		n.addString(text)
	}
	if o.freeText {
		n.enum, n.freeText = nil, true
	}
	n.items = n.items.merge(o.items)
	if n.fields == nil {
		n.fields = map[string]*node{}
	}
	for name, f := range o.fields {
		n.fields[name] = n.fields[name].merge(f)
	}
	// A field that one side lists may be among the other side's unlisted ones.
	if n.other = n.other.merge(o.other); n.other == nil && len(n.fields) > maxFields {
		n.other = &node{}
	}
	if n.other != nil {
		n.foldFields(func(*node) bool { return true })
	}
	return n
}

// JSONSchema returns the schema of the documents so far. It has their types, the fields that all of them have,
// the values of enumerations, and the ranges of numbers. It allows fields that it does not list.
func (s *Schema) JSONSchema() doc.Raw {
	s.root.kinds = 1 << doc.KindMap
	s.nodes = s.root.fold(true)
	schema := append(doc.Ordered{{Name: "$schema", Value: "https://json-schema.org/draft/2020-12/schema"}}, s.root.schema()...)
	raw, _ := doc.Form2.Marshal(schema) // its values and its depth are valid
	return raw
}

func (n *node) schema() doc.Ordered {
	out := doc.Ordered{}
	if n.anything {
		return out
	}
	add := func(keyword string, value any) { out = append(out, doc.E{Name: keyword, Value: value}) }
	if keyword, names := n.types(); len(names) == 1 {
		add(keyword, names[0])
	} else {
		add(keyword, names)
	}
	if n.kinds&^(1<<doc.KindNull) == 1<<doc.KindString && !n.freeText && n.strings >= minRepeats*uint64(max(len(n.enum), 2)) {
		var values []any
		for _, text := range n.enum {
			values = append(values, text)
		}
		if n.kinds&(1<<doc.KindNull) != 0 {
			values = append(values, nil)
		}
		add("enum", values)
	}
	if n.min != nil && !n.unbounded {
		add("minimum", n.min)
		add("maximum", n.max)
	}
	if n.items != nil {
		add("items", n.items.schema())
	}
	var properties doc.Ordered
	var required []string
	for _, name := range slices.Sorted(maps.Keys(n.fields)) {
		properties = append(properties, doc.E{Name: name, Value: n.fields[name].schema()})
		if n.fields[name].count == n.objects {
			required = append(required, name)
		}
	}
	if properties != nil {
		add("properties", properties)
	}
	if required != nil {
		add("required", required)
	}
	if n.other != nil && !n.other.anything {
		add("additionalProperties", n.other.schema())
	}
	return out
}

// typeNames has each kind's name in JSON Schema, if it has one, and its names in bsonType.
var typeNames = []struct {
	kind       doc.Kind
	json, bson string
}{
	{doc.KindMap, "object", "object"}, {doc.KindArray, "array", "array"}, {doc.KindString, "string", "string"},
	{doc.KindInt, "integer", "int long"}, {doc.KindFloat, "number", "double"}, {doc.KindDecimal, "", "decimal"},
	{doc.KindBool, "boolean", "bool"}, {doc.KindTime, "", "date"}, {doc.KindObjectID, "", "objectId"},
	{doc.KindBytes, "", "binData"}, {doc.KindBinary, "", "binData"}, {doc.KindMongoTime, "", "timestamp"},
	{doc.KindRegex, "", "regex"}, {doc.KindCode, "", "javascript javascriptWithScope"}, {doc.KindSymbol, "", "symbol"},
	{doc.KindDBPointer, "", "dbPointer"}, {doc.KindUndefined, "", "undefined"}, {doc.KindMinKey, "", "minKey"},
	{doc.KindMaxKey, "", "maxKey"}, {doc.KindNull, "null", "null"},
}

// types returns the keyword type if JSON has all of the node's kinds, and otherwise bsonType.
func (n *node) types() (keyword string, names []string) {
	var json, bson []string
	for _, t := range typeNames {
		if n.kinds&(1<<t.kind) != 0 {
			json, bson = append(json, t.json), append(bson, strings.Fields(t.bson)...)
		}
	}
	if slices.Contains(json, "") || n.unbounded {
		return "bsonType", slices.Compact(bson)
	}
	if slices.Contains(json, "number") {
		json = slices.DeleteFunc(json, func(name string) bool { return name == "integer" })
	}
	return "type", json
}
