package catalog

import (
	"slices"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/index"
)

// planeOptions are the options of a 2d index. They have the same names in a definition.
var planeOptions = []string{"bits", "min", "max"}

// geoKind returns the kind of a geospatial definition and its options. ok is false if no index can have its key.
func geoKind(definition doc.Raw) (kind string, options doc.Raw, ok bool) {
	key := field(definition, "key")
	var paths []byte
	var positions []int
	for it, i := key.Iter(), 0; it.Next(); i++ {
		if one, _ := it.Value().Str(); one != "" {
			if one != index.Sphere && one != index.Plane || kind != "" && one != kind {
				return "", nil, false
			}
			kind, positions, paths = one, append(positions, i), doc.AppendString(paths, index.QueryPath(string(it.Key())))
		}
	}
	if kind == index.Sphere && !slices.Equal(positions, []int{key.Len() - 1}) {
		options = WithOption(nil, "fields", append(doc.AppendArrayHead(nil, len(positions)), paths...))
	}
	for _, name := range planeOptions {
		if v := field(definition, name); v != nil && kind == index.Plane {
			options = WithOption(options, name, v)
		}
	}
	return kind, options, kind == index.Sphere || kind == index.Plane && slices.Equal(positions, []int{0})
}

// withGeoOptions completes the definition of a geospatial index.
func withGeoOptions(definition doc.Raw, s *api.IndexSpec) doc.Raw {
	if s.Kind == index.Sphere {
		return WithOption(definition, "2dsphereIndexVersion", doc.AppendInt(nil, 3))
	}
	for _, name := range planeOptions {
		definition = WithOption(definition, name, field(s.Options, name))
	}
	return definition
}

// Buildable returns the text or geospatial index that a stored definition describes. ok is false for other indexes.
func Buildable(stored *api.IndexInfo) (x api.IndexInfo, ok bool) {
	if !stored.Unbuilt || stored.Failed != "" || checkDefinition(stored.Definition) != nil {
		return x, false
	}
	x = Index(stored.Definition)
	x.Spec.Hidden = stored.Spec.Hidden
	return x, !x.Unbuilt && x.Spec.Kind != ""
}

func checkDefinition(definition []byte) error {
	return doc.Check(definition, doc.Limits{MaxBytes: api.MaxDefinitionBytes, MaxDepth: doc.Form2.MaxDepth(), Form: doc.Form2})
}
