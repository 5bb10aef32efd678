package pipeline

import (
	"cmp"
	"context"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/geo"
	"github.com/impossibledb/idb/fsm/query"
	"github.com/impossibledb/idb/fsm/scan"
)

// geoNear is the part of a $geoNear that the gateway does: it writes $meta values into fields.
type geoNear struct {
	distance, location []string // paths; nil: none
	multiplier         float64
	inRadians          bool
}

// maxOutputNames is how many names the path of an output field has at most, as in MongoDB.
const maxOutputNames = 199

// readGeoNear begins the pipeline with a ranked find. The following $skip and $limit still go to the store.
func readGeoNear(p *parser, spec doc.Raw) (stage, error) {
	switch _, hasCenter := doc.Field(spec, "near"); {
	case p.facet:
		return nil, bad(40600, "$geoNear is not allowed within $facet")
	case p.step > 0:
		return nil, bad(40603, "$geoNear can only be the first stage")
	case spec.Kind() != doc.KindMap && spec.Kind() != doc.KindArray:
		return nil, bad(10065, "expected a document, not %s", show(spec))
	case !hasCenter:
		return nil, bad(5860400, "the option near is required")
	}
	g, search := &geoNear{multiplier: 1}, doc.EmptyMap()
	pass := func(name string, v doc.Raw) error { search = SetField(search, name, v); return nil }
	constant := func(name string, code int32) func(doc.Raw) error {
		return func(v doc.Raw) error {
			v, err := p.geoOption(name, v, code)
			return cmp.Or(err, pass(name, v))
		}
	}
	err := readOptions(spec, 2, map[string]func(doc.Raw) error{
		"near": constant("near", 5860402), "minDistance": constant("minDistance", 7555701), "maxDistance": constant("maxDistance", 7555702),
		"spherical":     func(v doc.Raw) error { return pass("spherical", v) },
		"key":           func(v doc.Raw) error { return cmp.Or(checkGeoKey(v), pass("key", v)) },
		"distanceField": outputPath("distanceField", &g.distance, 16606),
		"includeLocs":   outputPath("includeLocs", &g.location, 16607),
		"distanceMultiplier": func(v doc.Raw) (err error) {
			g.multiplier, err = query.NotNegative("distanceMultiplier", v)
			return err
		},
		"query": func(v doc.Raw) error {
			if v.Kind() != doc.KindMap {
				return bad(14, "query is a document, not %s", show(v))
			}
			_, err := query.ParseFilter(v, p.env.Query)
			p.ask.Filter = v
			return err
		},
		"uniqueDocs": func(doc.Raw) error { return nil }, // a document is always returned once
	})
	if err != nil {
		return nil, err
	}
	if center, _ := doc.Field(search, "near"); center.Kind() != doc.KindMap && center.Kind() != doc.KindArray {
		return nil, bad(5860401, "near is a GeoJSON Point or a pair of numbers, not %s", show(center))
	}
	near, err := query.ParseGeoNear(search)
	if err != nil {
		return nil, err
	}
	g.inRadians = near.Spherical && !near.GeoJSON
	p.rankBy(scan.GeoNear, search)
	p.pushed, p.annotate = pushSort, g.annotate // a later $match or $sort may read the new fields
	return nil, nil
}

// geoOption evaluates an option that may be an expression of variables.
func (p *parser) geoOption(name string, v doc.Raw, code int32) (doc.Raw, error) {
	x, err := query.ParseExpression(v, p.env.Query)
	if err != nil {
		return nil, err
	}
	value, ok := x.Constant()
	switch {
	case !ok:
		return nil, bad(code, "%s must be a constant, and cannot depend on documents", name)
	case p.place == inLookup && !value.Equal(v) && hasNull(value): // $lookup checks its pipeline with null variables
		return nil, &query.Error{Code: api.CodeQueryFailed, Mongo: 5860401, Text: name + " is null or missing"}
	case value == nil:
		return doc.AppendNull(nil), nil
	}
	return value, nil
}

func hasNull(v doc.Raw) bool {
	for it := v.Iter(); it.Next(); {
		if hasNull(it.Value()) {
			return true
		}
	}
	return v == nil || isNull(v)
}

func checkGeoKey(v doc.Raw) error {
	path, ok := v.Str()
	if !ok {
		return nil // query.ParseGeoNear rejects it
	}
	if path == "" {
		return bad(2, "key cannot be empty")
	}
	_, err := fieldPath(path)
	return err
}

func outputPath(name string, to *[]string, code int32) func(doc.Raw) error {
	return func(v doc.Raw) (err error) {
		var path string
		if err = text(name, &path, code)(v); err != nil {
			return err
		}
		if *to, err = fieldPath(path); len(*to) > maxOutputNames {
			tooDeep := int32(5984700)
			if len(*to) > maxOutputNames+1 { // too long for any path
				tooDeep = 15
			}
			return bad(tooDeep, "the path of %s has more than %d names", name, maxOutputNames)
		}
		return err
	}
}

func (g *geoNear) annotate(_ context.Context, d doc.Raw) (doc.Raw, error) {
	body, meta := query.SplitMeta(d)
	distance, _ := doc.Field(meta, "geoNearDistance")
	if g.multiplier != 1 || g.inRadians {
		length := floatOf(distance)
		if g.inRadians { // MongoDB converts from meters, which can change the last digit
			length = float64(length*geo.EarthRadius) / geo.EarthRadius
		}
		distance = doc.AppendFloat(nil, length*g.multiplier)
		meta = SetField(meta, "geoNearDistance", distance)
	}
	if g.distance != nil {
		body = setPath(body, g.distance, distance)
	}
	if location, _ := doc.Field(meta, "geoNearPoint"); g.location != nil {
		body = setPath(body, g.location, location)
	}
	return query.WithMeta(body, meta), nil
}
