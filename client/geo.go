package client

import "github.com/impossibledb/idb/client/doc"

// Kinds of geospatial indexes, for Index.Kind. docs/geospatial.md describes them.
const (
	// Geo2dsphere indexes GeoJSON, and pairs of longitude and latitude. The location is the last of Index.Fields.
	Geo2dsphere = "2dsphere"
	// Geo2d indexes pairs of numbers in a plane. The location is the first of Index.Fields.
	Geo2d = "2d"
)

// earthRadius is in meters, as the servers have it.
const earthRadius = 6378100

// Point returns a GeoJSON point, for a document or a query. Both coordinates are in degrees.
func Point(longitude, latitude float64) D {
	return D{"type": "Point", "coordinates": []float64{longitude, latitude}}
}

// WithinPolygon is the condition that a field's location lies entirely in a GeoJSON Polygon or MultiPolygon:
//
//	cities.Find(ctx, client.D{"location": client.WithinPolygon(border)})
func WithinPolygon(polygon any) D { return D{"$geoWithin": D{"$geometry": polygon}} }

// WithinDistance is the condition that a field's location lies entirely within some meters of a position.
func WithinDistance(longitude, latitude, meters float64) D {
	return D{"$geoWithin": D{"$centerSphere": []any{[]float64{longitude, latitude}, meters / earthRadius}}}
}

// Intersects is the condition that a field's location has a position in common with a GeoJSON geometry.
func Intersects(geometry any) D { return D{"$geoIntersects": D{"$geometry": geometry}} }

// Nearest says from where a find measures distances on the earth.
type Nearest struct {
	Longitude, Latitude float64
	// Field has the locations. It may be empty if the collection has one geospatial index.
	Field string
	// MinMeters and MaxMeters bound the distance. A MaxMeters of 0 is no limit.
	MinMeters, MaxMeters float64
}

// Near returns the nearest documents first, unless the find has a Sort. Document.Score is the distance in meters.
// The collection needs a Geo2dsphere index.
//
//	cities.Find(ctx, nil, client.Near(client.Nearest{Longitude: 13.4, Latitude: 52.5}), client.Limit(20))
func Near(from Nearest) ReadOption {
	spec := doc.Ordered{{Name: "near", Value: Point(from.Longitude, from.Latitude)}, {Name: "minDistance", Value: from.MinMeters}}
	if from.Field != "" {
		spec = append(spec, doc.E{Name: "key", Value: from.Field})
	}
	if from.MaxMeters != 0 {
		spec = append(spec, doc.E{Name: "maxDistance", Value: from.MaxMeters})
	}
	return rankedBy("$geoNear", spec)
}
