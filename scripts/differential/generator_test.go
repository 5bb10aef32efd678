package differential

import (
	"math"
	"math/rand/v2"
	"slices"

	"go.mongodb.org/mongo-driver/v2/bson"
)

// d makes a document of names and values.
func d(pairs ...any) bson.D { return with(bson.D{}, pairs...) }

// with sets fields in a copy of a document.
func with(doc bson.D, pairs ...any) bson.D {
	doc = slices.Clone(doc)
	for i := 0; i < len(pairs); i += 2 {
		e := bson.E{Key: pairs[i].(string), Value: pairs[i+1]}
		if at := slices.IndexFunc(doc, func(old bson.E) bool { return old.Key == e.Key }); at >= 0 {
			doc[at] = e
		} else {
			doc = append(doc, e)
		}
	}
	return doc
}

func a(values ...any) bson.A { return append(bson.A{}, values...) }

// generator makes documents and commands. Values come from small sets, so that conditions match and sorts have
// ties. A field has mostly one type, so that most expressions have a value and not an error:
//
//	i small integer   n number   s string   t date   a array of numbers   w array of strings
//	o object   l array of objects   r DBRef   x, y anything
type generator struct {
	*rand.Rand
	collection, other string
	indexes           []bson.D        // that both servers have
	documents         []bson.RawValue // of the collection, in MongoDB's natural order
	parts             []any           // the operators that are arguments within the last expression
	ids               int             // IDs below this one have been used
	collated          bool            // the collection has a default collation
	ordered           bool            // unsorted results are in insertion order
}

func pick[T any](g *generator, all ...T) T { return all[g.IntN(len(all))] }

func (g *generator) chance(percent int) bool { return g.IntN(100) < percent }

func (g *generator) list(least, most int, one func() any) bson.A {
	all := a()
	for range least + g.IntN(most-least+1) {
		all = append(all, one())
	}
	return all
}

// maybe adds each option to a document with some probability.
func (g *generator) maybe(doc bson.D, percent int, pairs ...any) bson.D {
	for i := 0; i < len(pairs); i += 2 {
		if g.chance(percent) {
			doc = with(doc, pairs[i], pairs[i+1])
		}
	}
	return doc
}

func decimal(text string) bson.Decimal128 { return must(bson.ParseDecimal128(text)) }

func (g *generator) integer() any { return int32(g.IntN(8) - 2) }

func (g *generator) number() any {
	switch n := g.IntN(100); {
	case n < 45:
		return g.integer()
	case n < 55:
		return int64(g.IntN(8) - 2)
	case n < 75:
		return pick(g, 0, 1, 2, -1, 0.5, 1.5, 2.5, -2.5, 0.1, 3.75, 100.25)
	case n < 85:
		return decimal(pick(g, "0", "1", "2.0", "1.50", "2.5", "-3.5", "0.1", "1E+3", "7.125"))
	}
	return pick[any](g, int32(math.MaxInt32), int32(math.MinInt32), int64(1<<31), int64(1<<53+1), int64(math.MaxInt64), int64(math.MinInt64),
		float64(1<<53), 1e19, 1e300, 1e-7, math.Inf(1), math.Inf(-1), math.NaN(), decimal("NaN"), decimal("Infinity"), decimal("1E+40"))
}

func (g *generator) text() any {
	return pick(g, "", "a", "A", "ab", "Ab", "abc", "b", "B", "ba", "a b", " a ", "a,b,c", "é", "É", "e", "straße", "日本", "a\nb", "2", "10", "-1.5", "true", "2024-02-29T12:00:00Z")
}

func (g *generator) date() any {
	return pick[bson.DateTime](g, 0, -1, 1, 86400000, 951782400000, 1609459199999, 1709208000000, 1711846800123, 1730611800000, 1735603200000, -2208988800000)
}

func (g *generator) scalar() any {
	switch n := g.IntN(100); {
	case n < 40:
		return g.number()
	case n < 65:
		return g.text()
	case n < 73:
		return g.date()
	case n < 83:
		return nil
	case n < 90:
		return g.chance(50)
	}
	return pick[any](g, bson.ObjectID{1}, bson.ObjectID{0x65, 1, 2, 3, 4}, bson.Binary{Data: []byte{5}}, bson.Binary{Subtype: 128, Data: []byte{1, 2}},
		bson.Timestamp{T: 1, I: 2}, bson.Timestamp{T: 1700000000, I: 1}, bson.MinKey{}, bson.MaxKey{})
}

func (g *generator) value(depth int) any {
	switch n := g.IntN(100); {
	case depth == 0 || n < 65:
		return g.scalar()
	case n < 85:
		return g.list(0, 3, func() any { return g.value(depth - 1) })
	}
	return g.maybe(d(), 60, "p", g.value(depth-1), "q", g.value(depth-1))
}

func (g *generator) object() any {
	return g.maybe(d(), 85, "p", g.integer(), "q", g.text(), "v", g.list(0, 2, g.integer))
}

var fields = []string{"i", "n", "s", "t", "a", "w", "o", "l", "r", "x", "y"}

var paths = append(slices.Clone(fields), "i", "i", "n", "s", "a", "x", "o.p", "o.q", "o.v", "l.p", "l.q", "l.v", "r.$id", "r.$ref", "x.p", "x.q", "x.p.q", "z")

// path may also have the index of an array.
func (g *generator) path() string {
	if g.chance(8) {
		return pick(g, "a.0", "a.2", "l.0", "l.1.p", "x.0", "w.1")
	}
	return pick(g, paths...)
}

// valueFor returns a value that a path is likely to have.
func (g *generator) valueFor(path string) any {
	if g.chance(7) {
		return g.value(1)
	}
	switch path {
	case "_id":
		return g.id(g.IntN(g.ids + 1))
	case "i", "o.p", "l.p", "o.v", "l.v", "l.1.p", "r.$id":
		return g.integer()
	case "n", "a", "a.0", "a.2":
		return g.number()
	case "s", "w", "w.1", "o.q", "l.q", "r.$ref":
		return g.text()
	case "t":
		return g.date()
	case "o", "l", "l.0":
		return g.object()
	case "r":
		return d("$ref", pick(g, "a", "b"), "$id", g.integer())
	}
	return g.value(2)
}

func (g *generator) fieldValue(name string) any {
	if name == "a" || name == "w" || name == "l" {
		return g.list(0, 4, func() any { return g.valueFor(name) })
	}
	return g.valueFor(name)
}

func (g *generator) id(n int) any {
	if n%5 == 4 {
		return "k" + string(rune('a'+n/26%26)) + string(rune('a'+n%26))
	}
	return int32(n * 7 % 1009) // not in the order of insertion
}

func (g *generator) newID() any {
	g.ids++
	return g.id(g.ids - 1)
}

func (g *generator) document(id any) bson.D {
	doc := d("_id", id)
	for _, name := range fields {
		doc = g.maybe(doc, 88, name, g.fieldValue(name))
	}
	return doc
}

func (g *generator) collation() bson.D {
	return g.maybe(d("locale", pick(g, "en", "de", "sv"), "strength", pick[int32](g, 1, 2, 2, 3)), 25, "numericOrdering", true)
}

func (g *generator) direction() int32 { return pick[int32](g, 1, -1) }

func (g *generator) index(name string) bson.D {
	key := d(pick(g, paths...), g.direction())
	if g.chance(40) { // at most one field has arrays
		key = with(key, pick(g, "_id", "r.$ref"), g.direction())
	}
	x := d("key", key, "name", name)
	switch g.IntN(10) {
	case 0:
		return with(x, "sparse", true)
	case 1:
		return with(x, "partialFilterExpression", d("i", d(pick(g, "$gt", "$lte", "$eq"), g.integer())))
	case 2:
		return with(x, "collation", pick(g, g.collation(), d("locale", "simple")))
	case 3:
		return with(x, "key", d(pick(g, "$**", "o.$**", "l.$**"), int32(1)))
	case 4:
		return with(x, "key", d("z", int32(1)), "unique", true, "sparse", true)
	}
	return x
}

func (g *generator) regex() bson.Regex {
	return bson.Regex{Pattern: pick(g, "^a", "b$", "a.b", "^$", `\d+`, "(a)(b)?", "[a-c]{2}", "É", `^\w+$`, "a|e"), Options: pick(g, "", "", "i", "m", "s")}
}

// condition returns operators for a path.
func (g *generator) condition(path string, depth int) bson.D {
	operand := func() any { return g.valueFor(path) }
	switch n := g.IntN(24); {
	case n < 9:
		return g.maybe(d(pick(g, "$eq", "$ne", "$gt", "$gte", "$lt", "$lte"), operand()), 20, pick(g, "$lt", "$gte"), operand())
	case n < 12:
		return d(pick(g, "$in", "$in", "$nin"), append(g.list(0, 3, operand), pick(g, operand(), operand(), nil, any(g.regex()))))
	case n < 14:
		return d("$exists", g.chance(60))
	case n == 14:
		return d("$type", pick[any](g, "number", "string", "array", "object", "null", "int", "long", "double", "date", a("decimal", "bool")))
	case n == 15:
		return d("$size", int32(g.IntN(4)))
	case n == 16:
		return d("$all", g.list(0, 2, operand))
	case n == 17:
		return d("$regex", g.regex())
	case n == 18:
		return d("$mod", a(pick[any](g, int32(2), int32(-3), 2.5), int32(g.IntN(2))))
	case n == 19:
		return d(pick(g, "$bitsAllSet", "$bitsAnySet", "$bitsAllClear", "$bitsAnyClear"), pick[any](g, int32(1), int32(6), a(int32(0), int32(40))))
	case depth == 0:
		return d("$eq", pick(g, nil, g.fieldValue(path)))
	case n == 20:
		return d("$elemMatch", g.maybe(d("p", g.condition("l.p", depth-1)), 40, "q", g.text()))
	case n == 21:
		return d("$elemMatch", g.condition(path, depth-1))
	}
	return d("$not", g.condition(path, depth-1))
}

func (g *generator) filter(depth int) bson.D {
	filter := d()
	for range pick(g, 1, 1, 1, 2) {
		path := g.path()
		if len(g.indexes) > 0 && g.chance(40) {
			if first := pick(g, g.indexes...)[0].Value.(bson.D)[0].Key; slices.Contains(paths, first) {
				path = first
			}
		} else if g.chance(6) {
			path = "_id"
		}
		switch n := g.IntN(100); {
		case n < 18 && depth > 0:
			filter = with(filter, pick(g, "$or", "$or", "$and", "$nor"), g.list(1, 3, func() any { return g.filter(depth - 1) }))
		case n < 23 && depth > 0:
			filter = with(filter, "$expr", d(pick(g, "$eq", "$gt", "$lte", "$ne"), a("$"+pick(g, paths...), pick(g, any("$"+pick(g, paths...)), g.scalar()))))
		case n < 45:
			filter = with(filter, path, g.valueFor(path))
		default:
			filter = with(filter, path, g.condition(path, 2))
		}
	}
	return filter
}

// sort returns a total order.
func (g *generator) sort() bson.D {
	return with(g.maybe(d(), 55, g.path(), g.direction(), pick(g, "i", "s"), g.direction()), "_id", g.direction())
}
