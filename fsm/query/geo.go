package query

import (
	"cmp"
	"math"
	"runtime"

	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/geo"
)

// MongoDB's codes for a misplaced or malformed $near.
const (
	codeNearNotAllowed = 5626500
	codeNearArgument   = 34413
)

// geoTest is a geospatial condition on a value.
type geoTest struct {
	holds  func(doc.Raw) bool
	region *geo.Region // of $geoWithin and $geoIntersects
	near   *GeoNear    // of $near and $nearSphere
}

// region reads $geoWithin or $geoIntersects.
func (p *parser) region(at *queryPath, where path, name string, v, beside doc.Raw) (*node, error) {
	if beside.Len() > 1 {
		return nil, at.bad(codeBadValue, "%s must be the only operator of its field (combine conditions with $and)", name)
	}
	if err := p.allowance.charge(at, geo.ParsedBytes(v)); err != nil {
		return nil, err
	}
	r, err := geo.ParseRegion(v, name == "$geoIntersects")
	if err != nil {
		return nil, at.bad(codeBadValue, "%v", err)
	}
	p.geospatial = true
	return &node{op: opGeo, path: where, geo: &geoTest{holds: r.Matches, region: r}}, nil
}

// holdsAt tests a stored value, which is parsed for that.
func (t *geoTest) holdsAt(m *matcher, v doc.Raw) bool {
	const smallGeometry = 2 << 10 // bytes; it needs less than ownParsed
	if len(v) <= smallGeometry {
		return t.holds(v)
	}
	a := newAllowance(m.eval.stored)
	defer runtime.KeepAlive(a)
	if err := a.charge(nil, geo.ParsedBytes(v)); err != nil {
		m.err = cmp.Or(m.err, err)
		return false
	}
	return t.holds(v)
}

// regionPredicate returns the predicate of a geospatial condition on a path.
func (n *node) regionPredicate(path string, indexed bool) Predicate {
	if !indexed || n.geo.region == nil {
		return Predicate{}
	}
	return Predicate{Region: n.geo.region, RegionPath: path}
}

// GeoNear is a search for the nearest documents. It is read only.
type GeoNear struct {
	*geo.Near
	Path     string  // of the location, as an index has it; empty: the index decides
	Min, Max float64 // distances

	center doc.Raw
}

func isNear(name string) bool { return name == "$near" || name == "$nearSphere" || name == "$geoNear" }

// near reads the operators of a field if the first one is $near:
//
//	{$near: {$geometry: point, $maxDistance: meters}}
//	{$near: [x, y], $maxDistance: distance}
func (p *parser) near(at *queryPath, where path, operators doc.Raw) (*node, error) {
	name := firstName(operators)
	v, _ := doc.Field(operators, name)
	g := &GeoNear{Max: math.Inf(1), center: v}
	at = at.field(name)
	if !p.Text || !p.wholeFilter {
		return nil, at.bad(codeNearNotAllowed, "%s sorts documents, and is not allowed here (use $geoWithin)", name)
	}
	var indexed bool
	if g.Path, indexed = where.indexed(); !indexed || where.isTime() {
		return nil, at.bad(codeBadValue, "%s cannot have a geospatial index", where.text)
	}
	limits := operators
	center, modern := doc.Field(v, "$geometry")
	switch {
	case modern && operators.Len() > 1:
		code := int32(codeBadValue)
		for it := operators.Iter(); it.Next(); {
			if other := string(it.Key()); !isNear(other) && other != "$minDistance" && other != "$maxDistance" {
				code = codeNearArgument
			}
		}
		return nil, at.bad(code, "with $geometry, %s must be the only operator of its field, and has $minDistance and $maxDistance inside", name)
	case modern:
		g.center, limits = center, v
	case v.Len() == 3 && geo.IsPair(v): // [x, y, maxDistance]
		var ok bool
		if g.center, g.Max, ok = splitDistance(v); !ok {
			return nil, at.bad(18522, "the third number is the maximum distance, and must not be negative")
		}
	}
	if err := g.readLimits(at, limits, modern); err != nil {
		return nil, err
	}
	var err error
	if g.Near, err = geo.ParseNear(g.center, name != "$near"); err != nil {
		return nil, at.bad(codeBadValue, "%v", err)
	}
	if modern && !g.GeoJSON {
		return nil, at.bad(16681, "$geometry must be a GeoJSON Point")
	}
	p.geospatial, p.nears = true, p.nears+1
	return &node{op: opGeo, path: where, geo: &geoTest{near: g, holds: func(v doc.Raw) bool {
		d, ok := g.Distance(v)
		return ok && d >= g.Min && d <= g.Max
	}}}, nil
}

// readLimits reads $minDistance and $maxDistance. MongoDB has codes of their own for the legacy form.
func (g *GeoNear) readLimits(at *queryPath, limits doc.Raw, modern bool) error {
	bad := func(legacy int32, format string, args ...any) error {
		if modern {
			legacy = codeBadValue
		}
		return at.bad(legacy, format, args...)
	}
	for it, i := limits.Iter(), 0; it.Next(); i++ {
		to, code := &g.Min, int32(16893)
		switch option := string(it.Key()); {
		case modern && option == "$geometry", !modern && (i == 0 || option == "$uniqueDocs"):
			continue
		case option == "$maxDistance":
			to, code = &g.Max, 16895
		case option != "$minDistance":
			return bad(codeNearArgument, "%.40q is not an option of a search for the nearest documents", option)
		}
		distance, ok := geo.Number(it.Value())
		if !ok {
			return bad(code, "%s must be a number, not %s", it.Key(), show(it.Value()))
		}
		if !(distance >= 0) || modern && math.IsInf(distance, 0) {
			return bad(code+1, "%s must be finite and not negative, and is %s", it.Key(), show(it.Value()))
		}
		*to = distance
	}
	return nil
}

// splitDistance takes the legacy center [x, y, distance] apart.
func splitDistance(v doc.Raw) (center doc.Raw, distance float64, ok bool) {
	center = doc.AppendArrayHead(nil, 2)
	it := v.Iter()
	for it.Next() && it.Left() > 0 {
		center = append(center, it.Value()...)
	}
	distance, ok = geo.Number(it.Value())
	return center, distance, ok && distance >= 0
}

// requiredNear finds the $near among the conditions that all must hold.
func (n *node) requiredNear() *GeoNear {
	if n.op == opGeo {
		return n.geo.near
	}
	for _, kid := range n.kids {
		if n.op != opAnd {
			break
		}
		if g := kid.requiredNear(); g != nil {
			return g
		}
	}
	return nil
}

// checkNear rejects a $near that does not decide the order of all results.
func (p *parser) checkNear(root *node) error {
	if p.nears > 0 && p.text != nil {
		return (*queryPath)(nil).bad(codeBadValue, "a filter cannot have both $text and $near (use $geoWithin)")
	}
	if p.nears > 1 || p.nears == 1 && root.requiredNear() == nil {
		return (*queryPath)(nil).bad(codeBadValue, "a filter can have one $near or $nearSphere, and not inside $or, $nor, $not or $elemMatch")
	}
	return nil
}

// Geospatial reports whether the filter has a geospatial operator.
func (f *Filter) Geospatial() bool { return f.geospatial }

// RejectNear is an error if the filter has $near, for callers that do not sort documents.
func (f *Filter) RejectNear() error {
	if f.Near() == nil {
		return nil
	}
	return (*queryPath)(nil).bad(codeNearNotAllowed, "$near and $nearSphere sort documents, and are not allowed here (use $geoWithin, or the stage $geoNear)")
}

// Near returns the filter's $near in the form that ParseGeoNear reads, or nil.
func (f *Filter) Near() doc.Raw {
	if !f.geospatial {
		return nil
	}
	g := f.root.requiredNear()
	if g == nil {
		return nil
	}
	spec := append(doc.AppendString(doc.AppendMapHead(nil, 5), "near"), g.center...)
	spec = doc.AppendString(doc.AppendString(spec, "key"), g.Path)
	spec = doc.AppendBool(doc.AppendString(spec, "spherical"), g.Spherical)
	spec = doc.AppendFloat(doc.AppendString(spec, "minDistance"), g.Min)
	return doc.AppendFloat(doc.AppendString(spec, "maxDistance"), g.Max)
}

// ParseGeoNear reads the options of $geoNear that select documents: near, key, spherical, minDistance and maxDistance.
func ParseGeoNear(spec doc.Raw) (g *GeoNear, err error) {
	var top *queryPath
	g = &GeoNear{Max: math.Inf(1)}
	spherical := false
	for it := spec.Iter(); it.Next(); {
		name, v := string(it.Key()), it.Value()
		switch at := top.field(name); name {
		case "near":
			g.center = v
		case "spherical":
			spherical = truth(v)
		case "key":
			var ok bool
			if g.Path, ok = v.Str(); !ok {
				return nil, at.bad(codeTypeMismatch, "expected the path of a field, not %s", show(v))
			}
		case "minDistance":
			g.Min, err = NotNegative(name, v)
		case "maxDistance":
			g.Max, err = NotNegative(name, v)
		default:
			return nil, at.bad(codeBadValue, "there is no such option")
		}
		if err != nil {
			return nil, err
		}
	}
	if g.Near, err = geo.ParseNear(g.center, spherical); err != nil {
		return nil, top.field("near").bad(codeBadValue, "%v", err)
	}
	return g, nil
}

// NotNegative reads an option of $geoNear that is a number.
func NotNegative(name string, v doc.Raw) (float64, error) {
	at := (*queryPath)(nil).field(name)
	n, ok := geo.Number(v)
	if !ok {
		return 0, at.bad(codeTypeMismatch, "expected a number, not %s", show(v))
	}
	if !(n >= 0) {
		return 0, at.bad(codeBadValue, "expected a number that is not negative, not %s", show(v))
	}
	return n, nil
}

// Measurer returns a function that finds the nearest location at a path of a document, or nil.
// The function is safe for concurrent use.
func (g *GeoNear) Measurer(indexed string) (func(body doc.Raw, meta doc.Meta) (location doc.Raw, distance float64), error) {
	p := &parser{}
	where, err := p.parsePath(nil, indexed)
	return func(body doc.Raw, meta doc.Meta) (location doc.Raw, distance float64) {
		m := newMatcher(body, meta, &p.Options)
		defer m.done()
		m.follow(&node{op: opGeo, path: where, geo: &geoTest{holds: func(v doc.Raw) bool {
			if d, ok := g.Distance(v); ok && (location == nil || d < distance) {
				location, distance = append(location[:0], v...), d
			}
			return false
		}}}, body, 0)
		return location, distance
	}, err
}
