package query

import (
	"bytes"
	"slices"

	"github.com/impossibledb/idb/client/doc"
)

// A ranked find gives each document values that {$meta: name} reads, such as its score. Queries
// receive them in a hidden first field of the document, so they pass through sorts, spills and every
// stage that edits a document in place. No document has a field of that name, which is not UTF-8.

// metaField is the encoded name of the hidden field. Its value is a string with the bytes of a map.
var metaField = doc.AppendString(nil, "\xff")

// metaNames are the names that $meta accepts. A query that reads one marked true without a source of
// it is an error. The others are then missing, as in MongoDB.
var metaNames = map[string]bool{
	"textScore": true, "geoNearDistance": true, "geoNearPoint": true, "score": true, "scoreDetails": true,
	"searchScore": false, "searchHighlights": false, "searchScoreDetails": false, "vectorSearchScore": false,
}

// sortableMeta are the names whose values are numbers.
var sortableMeta = []string{"textScore", "geoNearDistance", "score", "searchScore", "vectorSearchScore"}

// mapHead returns the length of a map's header, or 0 for another value.
func mapHead(d doc.Raw) int {
	switch {
	case len(d) == 0:
		return 0
	case d[0]&0xf0 == 0x80:
		return 1
	case d[0] == 0xde:
		return 3
	case d[0] == 0xdf:
		return 5
	}
	return 0
}

// hiddenField returns a document's $meta values, and the bytes of its other fields. meta is nil if it has none.
func hiddenField(d doc.Raw) (meta doc.Raw, rest []byte) {
	head := mapHead(d)
	if head == 0 || !bytes.HasPrefix(d[head:], metaField) {
		return nil, nil
	}
	value := d[head+len(metaField):]
	meta, _ = value.Text()
	return meta, value[doc.Size(value):]
}

// WithMeta returns a document that carries the values of the map meta, in place of any that it had.
// It returns d itself if meta is empty.
func WithMeta(d, meta doc.Raw) doc.Raw {
	head := mapHead(d)
	if len(meta) == 0 || head == 0 {
		return d
	}
	n, fields := d.Len()+1, []byte(d[head:])
	if old, rest := hiddenField(d); old != nil {
		n, fields = n-1, rest
	}
	out := doc.AppendMapHead(make([]byte, 0, len(fields)+len(meta)+16), n)
	return append(doc.AppendText(append(out, metaField...), meta), fields...)
}

// SplitMeta is the reverse of WithMeta. A document without values is returned as it is.
func SplitMeta(d doc.Raw) (body, meta doc.Raw) {
	meta, rest := hiddenField(d)
	if meta == nil {
		return d, nil
	}
	return append(doc.AppendMapHead(make([]byte, 0, len(rest)+5), d.Len()-1), rest...), meta
}

// MetaValues returns the map of the values that a document carries, or nil.
func MetaValues(d doc.Raw) doc.Raw {
	meta, _ := hiddenField(d)
	return meta
}

// MetaValue returns one of them, or nil.
func MetaValue(d doc.Raw, name string) doc.Raw {
	v, _ := doc.Field(MetaValues(d), name)
	return v
}

// CheckMeta rejects a sort, a projection or a stage that reads a value whose name is not among those available.
func CheckMeta(part doc.Raw, available []string) error {
	if kind := part.Kind(); kind != doc.KindMap && kind != doc.KindArray || !bytes.Contains(part, []byte("$meta")) {
		return nil
	}
	for it := part.Iter(); it.Next(); {
		switch string(it.Key()) {
		case "$literal", "$const":
		case "$meta":
			if name, _ := it.Value().Str(); metaNames[name] && !slices.Contains(available, name) {
				return noMeta(nil, name)
			}
		default:
			if err := CheckMeta(it.Value(), available); err != nil {
				return err
			}
		}
	}
	return nil
}

func noMeta(at *queryPath, name string) error {
	return at.bad(40218, "the query reads {$meta: %q}, but it has no search that provides this value", name)
}

func init() {
	register([]operator{{name: "$meta", varies: true, parse: parseMeta, run: func(e *evaluator, x *expr, _ []doc.Raw) (doc.Raw, error) {
		return e.m.metaValue(x.at, x.names[0])
	}}})
}

func parseMeta(_ *parser, at *queryPath, v doc.Raw, _ int) (*expr, error) {
	name, ok := v.Str()
	if !ok {
		return nil, at.bad(17307, "$meta takes a string, not %s", v.Kind().Phrase())
	}
	if _, known := metaNames[name]; !known {
		return nil, at.bad(17308, "$meta does not support %q", clip(name))
	}
	return &expr{shape: shapeCall, names: []string{name}}, nil
}

// metaValue is the value of {$meta: name}. m is nil if there is no document.
func (m *matcher) metaValue(at *queryPath, name string) (doc.Raw, error) {
	if m == nil || m.ranked == nil {
		if name == "textScore" || name == "geoNearDistance" || name == "geoNearPoint" {
			return nil, noMeta(at, name)
		}
		return nil, nil
	}
	v, _ := doc.Field(m.ranked, name)
	return v, nil
}

// parseMetaKey reads the key {$meta: name} of a sort. It puts the highest value first.
func parseMetaKey(at *queryPath, v doc.Raw) (sortKey, error) {
	arg, _ := doc.Field(v, "$meta")
	name, ok := arg.Str()
	if !ok || !slices.Contains(sortableMeta, name) {
		return sortKey{}, at.bad(31138, "sorting by %s is not supported", show(v))
	}
	return sortKey{meta: name, down: true}, nil
}

// ByMeta returns the name of the $meta value that is the sort's only key, or an empty string.
func (s *Sort) ByMeta() string {
	if len(s.keys) != 1 || s.natural != 0 {
		return ""
	}
	return s.keys[0].meta
}

// Options returns what the filter was parsed with.
func (f *Filter) Options() Options { return f.opts }
