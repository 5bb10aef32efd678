package geo

import (
	"errors"
	"fmt"
	"math"
	"slices"
	"strconv"

	"github.com/impossibledb/idb/client/doc"
)

// strictWinding names the coordinate system in which a ring encloses what lies on its left, however large.
const strictWinding = "urn:x-mongodb:crs:strictwinding:EPSG:4326"

// Number is the value of a number of any type.
func Number(v doc.Raw) (float64, bool) {
	switch v.Kind() {
	case doc.KindFloat:
		return v.Float()
	case doc.KindInt:
		n, ok := v.Int()
		return float64(n), ok
	case doc.KindDecimal:
		d, _ := v.Decimal()
		f, err := strconv.ParseFloat(d.String(), 64)
		if errors.Is(err, strconv.ErrSyntax) { // a NaN with a sign or a payload
			f = math.NaN()
		}
		return f, true
	}
	return 0, false
}

func isContainer(v doc.Raw) bool { return v.Kind() == doc.KindArray || v.Kind() == doc.KindMap }

func member(v doc.Raw, name string) doc.Raw {
	value, _ := doc.Field(v, name)
	return value
}

// phrase names the type of a value that may be missing.
func phrase(v doc.Raw) string {
	if v == nil {
		return "missing"
	}
	return v.Kind().Phrase()
}

// IsPair reports whether a value is meant as a legacy pair: an array or object that begins with a number.
func IsPair(v doc.Raw) bool {
	it := v.Iter()
	if !isContainer(v) || !it.Next() {
		return false
	}
	kind := it.Value().Kind()
	return kind == doc.KindFloat || kind == doc.KindInt || kind == doc.KindDecimal
}

// pair is a position in the plane, or a longitude and a latitude.
type pair struct{ x, y float64 }

// readPair reads the first two members of an array or object. With extra, more may follow, such as an altitude.
func readPair(v doc.Raw, extra bool) (pair, error) {
	if !isContainer(v) {
		return pair{}, fmt.Errorf("a position must be an array of two numbers, and is %s", phrase(v))
	}
	if n := v.Len(); n < 2 || n > 2 && !extra {
		return pair{}, fmt.Errorf("a position must have two numbers, and has %d", n)
	}
	var xy [2]float64
	it := v.Iter()
	for i := range xy {
		it.Next()
		f, ok := Number(it.Value())
		if !ok {
			return pair{}, fmt.Errorf("a coordinate must be a number, and is %s", phrase(it.Value()))
		}
		if math.IsNaN(f) || math.IsInf(f, 0) {
			return pair{}, fmt.Errorf("a coordinate must be finite, and is %v", f)
		}
		xy[i] = f
	}
	return pair{xy[0], xy[1]}, nil
}

func (p pair) onEarth() bool { return math.Abs(p.x) <= 180 && math.Abs(p.y) <= 90 }

func (p pair) checkOnEarth() error {
	if p.onEarth() {
		return nil
	}
	return fmt.Errorf("longitude %v, latitude %v is out of bounds (longitude comes first, up to 180; latitude is up to 90)", p.x, p.y)
}

func (p pair) vector() vector { return onSphere(p.x, p.y) }

func readLngLat(v doc.Raw, extra bool) (pair, error) {
	p, err := readPair(v, extra)
	if err == nil {
		err = p.checkOnEarth()
	}
	return p, err
}

// Positions counts the positions in a value, without validating it.
func Positions(v doc.Raw) (n int) {
	if !isContainer(v) {
		return 0
	}
	if v.Kind() == doc.KindArray && IsPair(v) {
		return 1
	}
	for it := v.Iter(); it.Next(); {
		n += Positions(it.Value())
	}
	if n == 0 && IsPair(v) {
		return 1
	}
	return n
}

// ParsedBytes estimates the memory that Parse or ParseRegion needs for a value. A position of three bytes
// becomes an edge, and a share of the tree of boxes.
func ParsedBytes(v doc.Raw) int { return 512 + 320*Positions(v) }

// Parse reads and validates a stored value: a GeoJSON geometry or a legacy pair.
func Parse(v doc.Raw) (Shape, error) {
	if s, ok := cache.get(v); ok {
		return s, nil
	}
	s, err := parse(v, true)
	if err == nil && s.strict {
		err = errors.New("a polygon with strict winding is allowed only in queries")
	}
	if err == nil {
		cache.put(v, s)
	}
	return s, err
}

func parse(v doc.Raw, extra bool) (s Shape, err error) {
	switch {
	case v.Kind() == doc.KindArray || IsPair(v):
		s.position, err = readPair(v, extra)
		return s, err
	case v.Kind() != doc.KindMap:
		return s, fmt.Errorf("a location must be a GeoJSON object or a pair of numbers, and is %s", phrase(v))
	}
	if kind, _ := member(v, "type").Text(); string(kind) == "Point" {
		s.position, err = readPoint(v)
		return s, err
	}
	s.outline = &outline{}
	if err = s.outline.read(v, false); err != nil {
		return Shape{}, err
	}
	s.strict, _ = readCRS(v)
	s.outline.arrange()
	return s, s.outline.checkPolygons()
}

var errStrict = errors.New("strict winding is allowed only for a Polygon with one ring")

func readPoint(v doc.Raw) (pair, error) {
	strict, err := readCRS(v)
	if strict {
		err = errStrict
	}
	if err != nil {
		return pair{}, err
	}
	return readLngLat(member(v, "coordinates"), true)
}

func readCRS(v doc.Raw) (strict bool, err error) {
	crs := member(v, "crs")
	if crs == nil {
		return false, nil
	}
	kind, _ := member(crs, "type").Str()
	name, named := member(member(crs, "properties"), "name").Str()
	switch {
	case kind != "name" || !named:
		return false, errors.New(`a crs must be like {"type": "name", "properties": {"name": "EPSG:4326"}}`)
	case name != strictWinding && name != "EPSG:4326" && name != "urn:ogc:def:crs:OGC:1.3:CRS84":
		return false, fmt.Errorf("the coordinate system %+.60q is unknown (convert the data to EPSG:4326)", name)
	}
	return name == strictWinding, nil
}

// read adds the edges of a GeoJSON geometry.
func (o *outline) read(v doc.Raw, inCollection bool) error {
	kind, _ := member(v, "type").Str()
	coordinates := member(v, "coordinates")
	strict, err := readCRS(v)
	if err != nil {
		return err
	}
	if strict && (kind != "Polygon" || inCollection || coordinates.Len() > 1) {
		return errStrict
	}
	switch kind {
	case "Point":
		return o.readPoint(coordinates)
	case "MultiPoint":
		return eachOf(coordinates, "point", o.readPoint)
	case "LineString":
		return o.readLine(coordinates)
	case "MultiLineString":
		return eachOf(coordinates, "line", o.readLine)
	case "Polygon":
		return o.readPolygon(coordinates, strict)
	case "MultiPolygon":
		return eachOf(coordinates, "polygon", func(v doc.Raw) error { return o.readPolygon(v, false) })
	case "GeometryCollection":
		if inCollection {
			return errors.New("a GeometryCollection cannot contain another one")
		}
		return eachOf(member(v, "geometries"), "geometry", func(v doc.Raw) error { return o.read(v, true) })
	}
	return fmt.Errorf("the GeoJSON type %+.40q is unknown (use Point, LineString, Polygon, their Multi forms or GeometryCollection)", kind)
}

// eachOf reads the elements of an array that must not be empty. An error names the element.
func eachOf(v doc.Raw, what string, read func(doc.Raw) error) error {
	if v.Kind() != doc.KindArray {
		return fmt.Errorf("expected an array with at least one %s, and it is %s", what, phrase(v))
	}
	if v.Len() == 0 {
		return fmt.Errorf("expected at least one %s", what)
	}
	for it, i := v.Iter(), 0; it.Next(); i++ {
		if err := read(it.Value()); err != nil {
			return fmt.Errorf("%s %d: %w", what, i, err)
		}
	}
	return nil
}

// readPositions reads a line or a ring, without consecutive duplicates.
func readPositions(v doc.Raw) (all []vector, err error) {
	err = eachOf(v, "position", func(v doc.Raw) error {
		p, err := readLngLat(v, true)
		if err == nil {
			all = append(all, p.vector())
		}
		return err
	})
	return slices.Compact(all), err
}

func (o *outline) readPoint(v doc.Raw) error {
	p, err := readLngLat(v, true)
	if err == nil {
		at := p.vector()
		o.add([]vector{at, at}, noRing)
	}
	return err
}

func (o *outline) readLine(v doc.Raw) error {
	line, err := readPositions(v)
	if err != nil {
		return err
	}
	if len(line) < 2 {
		return errors.New("a line needs at least 2 different positions")
	}
	o.add(line, noRing)
	return nil
}

func (o *outline) readPolygon(v doc.Raw, strict bool) error {
	shell := int32(len(o.rings))
	return eachOf(v, "ring", func(v doc.Raw) error {
		positions, err := readPositions(v)
		switch {
		case err != nil:
			return err
		case positions[0] != positions[len(positions)-1]:
			return errors.New("it is not closed (the last position must equal the first)")
		case len(positions) < 4:
			return errors.New("it needs at least 3 different positions")
		}
		o.addRing(positions, shell, strict)
		return nil
	})
}
