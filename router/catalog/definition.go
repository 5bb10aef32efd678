package catalog

import (
	"slices"
	"strings"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/collation"
	"github.com/impossibledb/idb/fsm/index"
)

// WildcardPath stands for all paths.
const WildcardPath = "$**"

// Index returns the index that serves a definition, in the form that listIndexes reports. A key that no
// index can have is Unbuilt, and _id needs no index. A compound wildcard index is served by one on its
// wildcard field.
func Index(definition doc.Raw) api.IndexInfo {
	name, _ := field(definition, "name").Str()
	x := api.IndexInfo{Spec: api.IndexSpec{Name: IndexName(name), Hidden: isSet(definition, "hidden")}, Definition: definition}
	var fields, wildcard []api.IndexField
	key := field(definition, "key")
	geo, options, isGeo := geoKind(definition)
	isText := textSpec(definition, &x.Spec)
	for it := key.Iter(); !isText && it.Next(); {
		path := string(it.Key())
		kind, _ := it.Value().Str()
		if kind != "" && kind != "hashed" && !isGeo || path == doc.FieldID && key.Len() == 1 {
			x.Unbuilt = true
			return x
		}
		if path == WildcardPath || strings.HasSuffix(path, "."+WildcardPath) {
			wildcard = []api.IndexField{{Path: path}}
		}
		descending := kind == "" && doc.Compare(it.Value(), doc.AppendInt(nil, 0)) < 0
		fields = append(fields, api.IndexField{Path: index.QueryPath(path), Descending: descending, Hashed: kind == "hashed"})
	}
	s := &x.Spec
	if isText {
		fields = s.Fields
	}
	s.Fields, s.Sparse, s.Unique = fields, isSet(definition, "sparse"), isSet(definition, "unique")
	s.Global = isSet(definition, "global")
	s.Collation, s.Projection = field(definition, "collation"), field(definition, "wildcardProjection")
	if isGeo {
		s.Kind, s.Options = geo, options
	} else if wildcard != nil {
		s.Fields = wildcard
	}
	if filter := field(definition, "partialFilterExpression"); filter != nil {
		s.Partial = appendNativeFilter(nil, filter)
	}
	seconds, expires := field(definition, "expireAfterSeconds").Int()
	s.Expires, s.ExpireAfter = expires, uint64(seconds)
	return x
}

// appendNativeFilter appends a partial filter with its paths as idb's own queries write them.
func appendNativeFilter(dst []byte, filter doc.Raw) []byte {
	dst = doc.AppendMapHead(dst, filter.Len())
	for it := filter.Iter(); it.Next(); {
		name, v := string(it.Key()), it.Value()
		dst = doc.AppendString(dst, index.QueryPath(name))
		if name != "$and" && name != "$or" {
			dst = append(dst, v...)
			continue
		}
		dst = doc.AppendArrayHead(dst, v.Len())
		for parts := v.Iter(); parts.Next(); {
			dst = appendNativeFilter(dst, parts.Value())
		}
	}
	return dst
}

// Unbuilt returns an index that consists of the definition of x.
func Unbuilt(x api.IndexInfo) api.IndexInfo {
	return api.IndexInfo{Spec: api.IndexSpec{Name: x.Spec.Name, Hidden: x.Spec.Hidden}, CreatedAt: x.CreatedAt, Definition: x.Definition, Unbuilt: true}
}

// KeyFields describes the key of a definition, for the listing of an unbuilt index: "title:text".
func KeyFields(definition doc.Raw) (fields []api.IndexField) {
	for it := field(definition, "key").Iter(); it.Next(); {
		f := api.IndexField{Path: string(it.Key()), Descending: doc.Compare(it.Value(), doc.AppendInt(nil, 0)) < 0}
		if kind, ok := it.Value().Str(); ok {
			f.Path += ":" + kind
		}
		fields = append(fields, f)
	}
	return fields
}

// IsListed reports whether listIndexes has an index. Search indexes have their own command, and MongoDB's
// clients would take _createdAt and _updatedAt for fields of the document.
func IsListed(spec *api.IndexSpec) bool {
	hasTimes := spec.Version >= index.Version3 && index.HasTimes(spec) // an unbuilt index has the names of MongoDB's key
	return !spec.IsSearch() && !hasTimes
}

// Defined reports whether x has a definition that describes it. A stored definition can outlive its
// index, and another index can take the name.
func Defined(x *api.IndexInfo) bool {
	if x.Definition == nil || x.Unbuilt {
		return x.Unbuilt
	}
	s, want := &x.Spec, Index(x.Definition).Spec
	return slices.Equal(s.Fields, want.Fields) && s.Kind == want.Kind && s.Unique == want.Unique && s.Sparse == want.Sparse && len(s.Include) == 0 &&
		(s.Partial == nil) == (want.Partial == nil) && (s.Collation == nil) == (want.Collation == nil)
}

// Definition returns MongoDB's definition of any index, with its current TTL and visibility. Of the options
// that MongoDB does not have, it has only global.
func Definition(x *api.IndexInfo) doc.Raw {
	definition, s := doc.Raw(x.Definition), &x.Spec
	if !Defined(x) {
		definition = derive(s)
	}
	was := Index(definition).Spec
	if s.Hidden != was.Hidden {
		definition = withFlag(definition, "hidden", s.Hidden)
	}
	if s.Global != was.Global {
		definition = withFlag(definition, "global", s.Global)
	}
	if s.Expires && (!was.Expires || s.ExpireAfter != was.ExpireAfter) {
		definition = WithOption(definition, "expireAfterSeconds", doc.AppendInt(nil, int64(s.ExpireAfter)))
	} else if was.Expires && !s.Expires && !x.Unbuilt {
		definition = WithOption(definition, "expireAfterSeconds", nil)
	}
	return definition
}

// withFlag sets an option that a definition lists only if it is true.
func withFlag(definition doc.Raw, name string, isSet bool) doc.Raw {
	if isSet {
		return WithOption(definition, name, doc.AppendBool(nil, true))
	}
	return WithOption(definition, name, nil)
}

// derive is the inverse of Index, without the options that can be changed.
func derive(s *api.IndexSpec) doc.Raw {
	key := doc.AppendMapHead(nil, len(s.Fields))
	geo := index.GeoOf(s)
	for i, f := range s.Fields {
		switch key = doc.AppendString(key, f.Path); {
		case geo != nil && slices.Contains(geo.Fields, i):
			key = doc.AppendString(key, s.Kind)
		case isTextField(s, i):
			key = doc.AppendString(key, api.TextIndex)
		case f.Hashed:
			key = doc.AppendString(key, "hashed")
		case f.Descending:
			key = doc.AppendInt(key, -1)
		default:
			key = doc.AppendInt(key, 1)
		}
	}
	d := WithOption(WithOption(WithOption(nil, "v", doc.AppendInt(nil, 2)), "key", key), "name", doc.AppendString(nil, s.Name))
	if geo != nil {
		d = withGeoOptions(d, s)
	}
	if d = withTextOptions(d, s); s.Unique {
		d = WithOption(d, "unique", doc.AppendBool(nil, true))
	}
	if s.Sparse {
		d = WithOption(d, "sparse", doc.AppendBool(nil, true))
	}
	d = WithOption(d, "partialFilterExpression", s.Partial)
	d = WithOption(d, "collation", collation.Whole(s.Collation))
	return WithOption(d, "wildcardProjection", s.Projection)
}

// WithOption sets a field of a definition, as its last one. An empty value removes it.
func WithOption(definition doc.Raw, name string, value doc.Raw) doc.Raw {
	var fields []byte
	n := 0
	for it := definition.Iter(); it.Next(); {
		if string(it.Key()) != name {
			fields = append(doc.AppendText(fields, it.Key()), it.Value()...)
			n++
		}
	}
	if len(value) > 0 {
		fields = append(doc.AppendString(fields, name), value...)
		n++
	}
	return append(doc.AppendMapHead(nil, n), fields...)
}

// ViewOptions returns the options of a view as listCollections reports them.
func ViewOptions(on string, pipeline, collation doc.Raw) doc.Raw {
	return WithOption(WithOption(WithOption(nil, "viewOn", doc.AppendString(nil, on)), "pipeline", pipeline), "collation", collation)
}

// View is the inverse of ViewOptions.
func View(name string, options doc.Raw) api.View {
	v := api.View{Name: name, Pipeline: field(options, "pipeline"), Collation: field(options, "collation")}
	v.On, _ = field(options, "viewOn").Str()
	if v.Pipeline == nil {
		v.Pipeline = doc.AppendArrayHead(nil, 0)
	}
	return v
}

func field(d doc.Raw, name string) doc.Raw {
	v, _ := doc.Field(d, name)
	return v
}

func isSet(definition doc.Raw, option string) bool {
	set, _ := field(definition, option).Bool()
	return set
}
