package index

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/geo"
)

// Names of the geospatial kinds.
const (
	Sphere = "2dsphere"
	Plane  = "2d"
)

// Coarse is the trait of a geospatial index that has cells larger than the leaves: those of lines and polygons.
const Coarse Traits = 1 << 3

func init() { kinds[Sphere], kinds[Plane] = &Geo{}, &Geo{} }

// Geo is the kind of a geospatial index. A key has the fields in their order, a geospatial one as
//
//	81 | geo.Cell u64
//
// A document has a key for each combination of its cells and the values of its other fields. Without a
// location it has none. If it lacks one of several geospatial fields, that one has the cell 0.
//
// The options are {"fields": [paths], "min": -180, "max": 180, "bits": 26}. Without "fields", the
// geospatial field is the last one of a 2dsphere index and the first one of a 2d index.
type Geo struct {
	Grid   geo.Grid
	Fields []int // the geospatial ones, ascending
	bits   int   // the level of cells that a unique index compares
}

const (
	cellKey = 0x81
	// CellBytes is the length of a cell in a key.
	CellBytes = 9

	defaultBits = 26
)

// AppendCell appends the key of a cell.
func AppendCell(dst []byte, c geo.Cell) []byte {
	return binary.BigEndian.AppendUint64(append(dst, cellKey), uint64(c))
}

// CellOf reads the cell at the start of a part of a key.
func CellOf(key []byte) geo.Cell { return geo.Cell(binary.BigEndian.Uint64(key[1:])) }

// CellRange has the keys that continue a prefix with a cell from first to last.
func CellRange(prefix []byte, first, last geo.Cell) Range {
	return Range{From: AppendCell(slices.Clip(prefix), first), To: AppendCell(slices.Clip(prefix), last+1)}
}

// GeoOf returns the settings of a geospatial index, or nil for another one or an invalid one.
func GeoOf(s *api.IndexSpec) *Geo {
	if s.Kind != Sphere && s.Kind != Plane {
		return nil
	}
	g, _ := readGeo(s)
	return g
}

// Configure implements Configurable.
func (*Geo) Configure(x *Index) (Kind, error) {
	for _, f := range x.spec.Fields {
		if strings.HasSuffix(f.Path, everything) {
			return nil, errors.New("a geospatial index has no wildcard field")
		}
	}
	return readGeo(&x.spec)
}

func readGeo(s *api.IndexSpec) (*Geo, error) {
	g := &Geo{Fields: []int{len(s.Fields) - 1}, bits: geo.MaxLevel}
	if s.Kind == Plane {
		g = &Geo{Grid: geo.Grid{Flat: true, Min: -180, Max: 180}, Fields: []int{0}, bits: defaultBits}
	}
	for it := doc.Raw(s.Options).Iter(); it.Next(); {
		n, isNumber := geo.Number(it.Value())
		switch name := string(it.Key()); {
		case name == "fields" && !g.Grid.Flat:
			g.Fields = nil
			for paths := it.Value().Iter(); paths.Next(); {
				path, _ := paths.Value().Str()
				g.Fields = append(g.Fields, slices.IndexFunc(s.Fields, func(f api.IndexField) bool { return f.Path == path }))
			}
			slices.Sort(g.Fields)
			g.Fields = slices.Compact(g.Fields)
		case name == "min" && g.Grid.Flat && isNumber:
			g.Grid.Min = n
		case name == "max" && g.Grid.Flat && isNumber:
			g.Grid.Max = n
		case name == "bits" && g.Grid.Flat && n >= 1 && n <= 32:
			g.bits = min(int(n), geo.MaxLevel)
		default:
			return nil, fmt.Errorf("the option %.40q is unknown or invalid (a 2dsphere index has fields; a 2d index has min, max, and bits from 1 to 32)", name)
		}
	}
	switch width := g.Grid.Max - g.Grid.Min; {
	case len(g.Fields) == 0 || g.Fields[0] < 0 || len(s.Fields) == 0:
		return nil, errors.New("the option fields must list at least one field of the index, and no others")
	case slices.ContainsFunc(g.Fields, func(i int) bool { return s.Fields[i].Descending }):
		return nil, errors.New("a geospatial field cannot be in descending order")
	case g.Grid.Flat && (!(width > 0) || math.IsInf(width, 0)):
		return nil, errors.New("min must be less than max, and both must be finite")
	}
	return g, nil
}

// Name is the default name of the index, as MongoDB's drivers write it.
func (g *Geo) Name(s *api.IndexSpec) string {
	parts := make([]string, len(s.Fields))
	for i := range s.Fields {
		one := api.IndexSpec{Fields: s.Fields[i : i+1]}
		if slices.Contains(g.Fields, i) {
			one.Kind = s.Kind
		}
		parts[i] = one.DefaultName()
	}
	return strings.Join(parts, "_")
}

// ends calls fn with the values at the end of the path, from one of its parts on. An array there stays whole.
func (p *path) ends(v doc.Raw, part int, fn func(doc.Raw)) {
	switch {
	case part == len(p.names):
		fn(v)
	case v.Kind() == doc.KindMap:
		if next, ok := doc.Field(v, p.names[part]); ok {
			p.ends(next, part+1, fn)
		}
	case v.Kind() == doc.KindArray:
		for it, i := v.Iter(), 0; it.Next(); i++ {
			if it.Value().Kind() == doc.KindMap {
				p.ends(it.Value(), part, fn)
			}
			if i == p.index[part] {
				p.ends(it.Value(), part+1, fn)
			}
		}
	}
}

// Keys implements Kind.
func (g *Geo) Keys(x *Index, k *Keys, body doc.Raw) {
	parts, located, combinations := make([][][]byte, len(x.fields)), false, 1
	for _, i := range g.Fields {
		parts[i] = g.cells(&x.fields[i], k, body)
		if located = located || len(parts[i]) > 0; len(parts[i]) == 0 {
			parts[i] = [][]byte{AppendCell(nil, 0)}
		}
	}
	if !located {
		return
	}
	limit := max(MaxKeys, len(parts[g.Fields[0]])) // the locations of one field take as much space in the document
	for i := range parts {
		if parts[i] == nil {
			if _, array := x.fields[i].plain(body); array {
				k.Traits |= Multikey
			}
			x.Each(i, body, func(v doc.Raw) { parts[i] = append(parts[i], x.AppendField(nil, i, v, k)) })
			parts[i] = distinct(parts[i])
		}
		if combinations *= len(parts[i]); combinations > limit || combinations > MaxKeys && len(parts) > 1 {
			k.Traits |= Multikey | Overflow
			k.Add(OverflowKey, nil)
			return
		}
	}
	var key []byte
	for n := range combinations {
		key = key[:0]
		for _, values := range parts {
			key, n = append(key, values[n%len(values)]...), n/len(values)
		}
		k.Add(key, nil)
	}
}

// Reads implements Reader.
func (*Geo) Reads(x *Index) []string { return x.Names() }

// cells returns the keys of all locations that a filter finds at a path.
func (g *Geo) cells(p *path, k *Keys, body doc.Raw) (keys [][]byte) {
	add := func(v doc.Raw) {
		s, err := geo.Parse(v)
		switch {
		case err != nil:
		case k.Exact() && !s.IsPoint(): // shapes that share a cell are not duplicates
			keys = append(keys, appendHash(nil, s.AppendPositions(nil)))
		default:
			cells := g.Grid.Faces() // bounds the work for a document with very many shapes
			if s.IsPoint() || len(keys) < 12*MaxKeys {
				cells = g.Grid.Cells(nil, &s)
			}
			for _, c := range cells {
				if c.Level() < geo.MaxLevel {
					k.Traits |= Coarse
				} else if k.Exact() {
					c = c.Parent(g.bits)
				}
				keys = append(keys, AppendCell(nil, c))
			}
		}
	}
	p.ends(body, 0, func(v doc.Raw) {
		add(v)
		for it := v.Iter(); v.Kind() == doc.KindArray && it.Next(); {
			if kind := it.Value().Kind(); kind == doc.KindArray || kind == doc.KindMap {
				add(it.Value())
			}
		}
	})
	return distinct(keys)
}

// MongoDB's codes for locations that do not fit.
const (
	mongoInvalidGeometry = 16755
	mongoNotAPair        = 13026
	mongoOutOfRange      = 13027
	mongoNotALocation    = 16804
)

// maxPositions bounds the locations of a document in one index. A position takes 320 bytes once it is parsed.
// A document of 16 MiB has fewer if its coordinates are doubles.
const maxPositions = 1_000_000

// Oversized returns an error message if a document has too many positions for a geospatial index, and "" otherwise.
// It parses none of them. From cluster level 5 on, Apply calls it before Misfit.
func (x *Index) Oversized(id string, body doc.Raw) string {
	const leastPositionBytes = 3
	g, ok := x.kind.(*Geo)
	if !ok || len(body) <= leastPositionBytes*maxPositions {
		return ""
	}
	body = x.Indexed(id, body)
	positions := 0
	for _, i := range g.Fields {
		x.fields[i].ends(body, 0, func(v doc.Raw) { positions += geo.Positions(v) })
	}
	if positions <= maxPositions || !x.holds(&x.partial, body) {
		return ""
	}
	reason := fmt.Sprintf("it has %d positions, and the limit is %d (simplify or split the geometry)", positions, maxPositions)
	return x.MisfitText(&Misfit{mongoInvalidGeometry, reason})
}

// Check implements Checker.
func (g *Geo) Check(x *Index, body doc.Raw) (m *Misfit) {
	for _, i := range g.Fields {
		x.fields[i].ends(body, 0, func(v doc.Raw) {
			switch kind := v.Kind(); {
			case m != nil || kind == doc.KindNull || kind == doc.KindUndefined || (kind == doc.KindArray || kind == doc.KindMap) && v.Len() == 0:
			case g.Grid.Flat:
				m = g.checkPairs(v)
			default:
				m = g.checkShape(v)
			}
		})
		if m != nil {
			m.Reason = fmt.Sprintf("field %.40s: %s", x.spec.Fields[i].Path, m.Reason)
			return m
		}
	}
	return nil
}

func (g *Geo) checkShape(v doc.Raw) *Misfit {
	s, err := geo.Parse(v)
	if err == nil {
		err = g.Grid.Check(&s)
	}
	if err != nil {
		return &Misfit{mongoInvalidGeometry, err.Error()}
	}
	return nil
}

// checkPairs accepts a pair or an array of pairs. As in MongoDB, a value that is neither array nor object is left out.
func (g *Geo) checkPairs(v doc.Raw) *Misfit {
	one := func(v doc.Raw) *Misfit {
		s, err := geo.Parse(v)
		switch {
		case !geo.IsPair(v):
			return &Misfit{mongoNotALocation, "expected a pair of numbers, or an array of pairs (GeoJSON needs a 2dsphere index)"}
		case err != nil:
			return &Misfit{mongoNotAPair, err.Error()}
		case !g.Grid.Holds(&s):
			return &Misfit{mongoOutOfRange, g.Grid.Check(&s).Error()}
		}
		return nil
	}
	switch {
	case v.Kind() != doc.KindArray && v.Kind() != doc.KindMap:
		return nil
	case v.Kind() == doc.KindMap || geo.IsPair(v):
		return one(v)
	}
	for it := v.Iter(); it.Next(); {
		if m := one(it.Value()); m != nil {
			return m
		}
	}
	return nil
}
