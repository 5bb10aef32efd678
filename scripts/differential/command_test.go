package differential

import (
	"slices"
	"strings"

	"go.mongodb.org/mongo-driver/v2/bson"
)

// operation is a command, and what MongoDB leaves open about its result.
type operation struct {
	command   bson.D
	writes    bool
	multi     bool // it may write several documents
	unordered bool
	arguments []bson.D // commands that evaluate each part of its expression
	open      leniency // what comparisons may ignore besides the usual
}

func (g *generator) operation() (op operation) {
	switch n := g.IntN(100); {
	case n < 26:
		op = g.find()
	case n < 29:
		op.command = g.maybe(d("count", g.collection, "query", g.filter(2)), 15, "skip", int32(2), "limit", int32(3))
	case n < 32:
		op = operation{command: d("distinct", g.collection, "key", g.path(), "query", g.filter(1)), unordered: true, open: equalValues}
	case n < 56:
		op = g.evaluation()
	case n < 76:
		op = g.aggregate()
	default:
		return g.write()
	}
	if collation := g.collate(d()); len(collation) > 0 {
		op.command = append(op.command, collation...)
		for i := range op.arguments {
			op.arguments[i] = append(op.arguments[i], collation...)
		}
	}
	return op
}

func (g *generator) collate(command bson.D) bson.D {
	return g.maybe(command, 8, "collation", pick(g, g.collation(), g.collation(), d("locale", "simple")))
}

func (g *generator) find() operation {
	op := operation{command: d("find", g.collection, "filter", g.filter(2), "batchSize", pick[int32](g, 1000, 1000, 1000, 7))}
	if op.command = g.maybe(op.command, 50, "projection", g.projection(true)); g.chance(60) {
		op.command = g.maybe(with(op.command, "sort", g.sort()), 30, "skip", int32(g.IntN(4)), "limit", int32(1+g.IntN(6)))
	} else if op.unordered = !g.ordered; g.ordered {
		op.command = g.maybe(op.command, 30, "skip", int32(g.IntN(4)), "limit", int32(1+g.IntN(6)), "sort", d("$natural", g.direction()))
	}
	if len(g.indexes) > 0 && g.chance(10) {
		x := pick(g, g.indexes...)
		if key := x[0].Value.(bson.D); len(x) == 2 && !g.collated && slices.Contains(paths, key[0].Key) {
			bound := func() (b bson.D) {
				for _, e := range key {
					b = with(b, e.Key, g.valueFor(e.Key))
				}
				return b
			}
			command := g.maybe(d("find", g.collection, "hint", key, pick(g, "min", "max"), bound()), 30, "max", bound(), "returnKey", true)
			return operation{command: command, unordered: true, open: equalValues}
		}
	}
	return op
}

func (g *generator) projection(ofFind bool) bson.D {
	mode := int32(g.IntN(2))
	p := g.maybe(d(pick(g, paths...), mode), 50, pick(g, "s", "t", "y"), mode)
	switch n := g.IntN(10); {
	case n == 0 && ofFind:
		p = with(p, pick(g, "a", "w", "l", "l.v", "x"), d("$slice", pick[any](g, g.integer(), a(g.integer(), int32(2)))))
	case n == 1 && ofFind:
		p = with(p, "l", d("$elemMatch", d("p", g.condition("l.p", 0))))
	case n < 4 && mode == 1:
		p = with(p, pick(g, "z", "z.p", "w.p"), g.total())
	case n == 4 && ofFind:
		p = with(p, "_id", int32(0))
	}
	return p
}

func (g *generator) pipeline(stages ...any) bson.D {
	return d("aggregate", g.collection, "pipeline", a(stages...), "cursor", d("batchSize", int32(1000)))
}

// evaluation computes an expression for one document, so that an error is that of both servers.
func (g *generator) evaluation() (op operation) {
	var x any
	g.parts = nil
	switch n := g.IntN(100); {
	case n < 4:
		x, op.open = g.unorderedSet(), equalValues|setOrder
	case n < 9:
		x, op.open = g.inexact(), lastDigits
	default:
		if x = g.expression('X', 2); strings.Contains(show(x), "$unsetField") {
			op.open = fieldOrder
		}
	}
	if len(g.documents) == 0 { // the servers differ in the constants that they evaluate in advance
		return g.find()
	}
	match := d("$match", d("_id", pick(g, g.documents...).Document().Lookup("_id")))
	op.command = g.pipeline(match, d("$project", d("set", x)))
	for _, part := range append(g.parts, x) {
		op.arguments = append(op.arguments, g.pipeline(match, d("$project", d("set", a(part)))))
	}
	return op
}

// stage returns a stage that keeps the order of its documents, and their unique _id.
func (g *generator) stage() bson.D {
	switch g.IntN(9) {
	case 0:
		return d("$project", g.projection(false))
	case 1, 2:
		return d("$set", d(pick(g, "z", "i", "x", "o.z", "l.z", "x.p"), g.total()))
	case 3:
		return d("$unset", pick(g, paths...))
	case 4:
		return d("$replaceWith", d("$mergeObjects", a(d("z", g.total()), "$$ROOT")))
	}
	return d("$match", g.filter(1))
}

func (g *generator) aggregate() operation {
	op := operation{unordered: true}
	stages := g.list(0, 2, func() any { return g.stage() })
	sorted := func() { stages = append(stages, d("$sort", g.sort())) }
	path := func() string { return pick(g, paths...) }
	unwind := g.maybe(d("path", "$"+pick(g, "a", "w", "l", "x", "o.v")), 35, "preserveNullAndEmptyArrays", true, "includeArrayIndex", "at")
	byID := d("$sort", d("_id", int32(1)))
	switch g.IntN(16) {
	case 0, 1:
		sorted()
		stages, op.unordered = append(stages, d(pick(g, "$limit", "$skip"), int32(1+g.IntN(6))), g.stage()), false
	case 2:
		stages = append(stages, d("$unwind", unwind), g.stage())
	case 3, 4, 5:
		if g.chance(30) {
			stages = append(stages, d("$unwind", unwind))
		}
		stages = append(stages, d("$group", g.maybe(d("_id", pick(g, nil, g.total(), g.total())), 40, "count", d("$sum", int32(1)),
			"sum", d(pick(g, "$sum", "$avg"), "$"+pick(g, "i", "o.p", "r.$id")), "least", d(pick(g, "$min", "$max"), g.total()), "set", d("$addToSet", "$"+path()))))
		op.open = equalValues | setOrder | lastDigits
	case 6:
		sorted()
		n := int32(2 + g.IntN(2))
		stages = append(stages, d("$group", d("_id", d("$type", "$"+path()), "v", pick(g, d(pick(g, "$push", "$first", "$last"), g.total()),
			d(pick(g, "$firstN", "$lastN"), d("input", g.total(), "n", n)),
			d(pick(g, "$topN", "$bottomN"), d("output", g.total(), "n", n, "sortBy", d(pick(g, "i", "s"), g.direction(), "_id", g.direction())))))))
	case 7, 8:
		join := d("from", g.other, "localField", path(), "foreignField", pick(g, "_id", "i", "s", "a", "x", "r.$id", "l.p"), "as", "set")
		stages, op.open = append(stages, d("$lookup", join), d("$project", d("set", "$set._id"))), setOrder
	case 9:
		match := d("$match", d("$expr", d(pick(g, "$eq", "$eq", "$lt"), a("$"+pick(g, "i", "s", "x", "r.$id"), "$$v"))))
		stages = append(stages, d("$lookup", d("from", g.other, "let", d("v", "$"+path()), "pipeline", a(match, byID, d("$project", d("i", int32(1)))), "as", "z")), d("$project", d("z", int32(1))))
	case 10:
		graph := g.maybe(d("from", g.other, "startWith", "$"+pick(g, "i", "l.p", "r.$id"), "connectFromField", pick(g, "o.p", "o.v"), "connectToField", "i", "as", "set"), 50, "maxDepth", int32(g.IntN(2)))
		stages, op.open = append(stages, d("$graphLookup", graph), d("$project", d("set", "$set._id"))), setOrder
	case 11:
		stages = append(stages, d("$unionWith", d("coll", g.other, "pipeline", a(g.stage()))), d("$project", g.projection(false)))
	case 12:
		stages = append(stages, d("$facet", d("count", a(g.stage(), d("$count", "n")), "first", a(d("$sort", g.sort()), d("$limit", int32(2))))))
	case 13:
		stages, op.unordered = append(stages, d("$bucket", d("groupBy", "$"+path(), "boundaries", a(int32(-1), 1.5, int64(4)), "default", "other"))), false
	case 14:
		window := d("documents", a(pick[any](g, "unbounded", int32(-1), "current"), pick[any](g, "unbounded", int32(2), "current")))
		output := pick(g, d(pick(g, "$sum", "$avg", "$min", "$max", "$push", "$first", "$last"), "$o.p", "window", window),
			d(pick(g, "$rank", "$documentNumber"), d()), d("$shift", d("output", g.total(), "by", g.integer())))
		stages = append(stages, d("$setWindowFields", d("partitionBy", d("$type", "$"+path()), "sortBy", d("_id", g.direction()), "output", d("z", output))), d("$project", d("z", int32(1))))
		op.open = equalValues | lastDigits
	default:
		stages, op.open = append(stages, d("$sortByCount", "$"+path())), equalValues
	}
	if len(stages) > 1 && strings.Contains(show(stages), "$set:") {
		op.open |= fieldOrder
	}
	op.command = g.pipeline(stages...)
	return op
}

// update returns the fields of an update statement, and what its filter needs for a positional path.
func (g *generator) update() (update any, arrayFilters bson.A, filter bson.D) {
	path := g.path()
	switch n := g.IntN(100); {
	case n < 8:
		return a(d("$set", d(pick(g, "z", "x", "o.z"), g.total())), d("$unset", pick(g, "y", "z", "o.z"))), nil, nil
	case n < 14:
		path, filter = pick(g, "l.$.p", "l.$"), d("l", d("$elemMatch", d("p", d("$gte", g.integer()))))
	case n < 19:
		path = pick(g, "a.$[]", "l.$[].p", "l.$[].v", "x.$[]")
	case n < 25:
		path, arrayFilters = pick(g, "l.$[e].p", "l.$[e].v"), a(d("e.p", g.condition("l.p", 0)))
	}
	operators := g.operator(path)
	if other := g.operator(g.path()); g.chance(30) {
		operators = with(operators, other[0].Key, other[0].Value)
	}
	return operators, arrayFilters, filter
}

func (g *generator) operator(path string) bson.D {
	array := path
	if g.chance(75) && slices.Contains(paths, path) {
		array = pick(g, "a", "w", "l", "o.v")
	}
	element := func() any { return g.valueFor(array) }
	switch g.IntN(14) {
	case 0:
		return d("$unset", d(path, ""))
	case 1, 2:
		return d(pick(g, "$inc", "$mul"), d(pick(g, path, "n"), g.number()))
	case 3:
		return d(pick(g, "$min", "$max"), d(path, g.valueFor(path)))
	case 4:
		return d("$rename", d(path, pick(g, "y", "x", "o.z")))
	case 5:
		return d("$bit", d(path, d(pick(g, "and", "or", "xor"), pick(g, g.integer(), any(int64(6))))))
	case 6:
		each := g.maybe(d("$each", g.list(0, 3, element)), 35, "$position", g.integer(), "$slice", g.integer(), "$sort", pick[any](g, g.direction(), d("p", g.direction())))
		return d("$push", d(array, pick(g, element(), any(each))))
	case 7:
		return d("$addToSet", d(array, pick(g, element(), any(d("$each", g.list(0, 3, element))))))
	case 8:
		return d("$pull", d(array, pick[any](g, element(), g.condition(array, 0), d("p", g.condition("l.p", 0)))))
	case 9:
		return pick(g, d("$pop", d(array, g.direction())), d("$pullAll", d(array, g.list(0, 3, element))))
	case 10:
		return d("$setOnInsert", d(path, g.valueFor(path)))
	}
	return d("$set", d(path, g.fieldValue(path)))
}

// write returns a write whose documents do not depend on the plan: it has an _id, a sort, or takes all matches.
func (g *generator) write() operation {
	op := operation{writes: true}
	update, arrayFilters, needed := g.update()
	filter, options := g.filter(1), g.collate(d())
	if g.chance(50) {
		filter = g.maybe(d("_id", g.id(g.IntN(g.ids))), 15, "i", g.condition("i", 0))
	}
	if needed != nil {
		filter = append(d("_id", g.id(g.IntN(g.ids))), needed...)
	}
	if arrayFilters != nil {
		options = with(options, "arrayFilters", arrayFilters)
	}
	statement := func(command, list string, fields bson.D) bson.D {
		return d(command, g.collection, list, a(append(fields, options...)))
	}
	switch n := g.IntN(100); {
	case n < 8:
		op.command = d("insert", g.collection, "documents", a(g.document(pick(g, g.newID(), g.id(g.IntN(g.ids))))))
	case n < 12:
		options = g.collate(d())
		op.command = statement("delete", "deletes", d("q", with(g.filter(1), "_id", d("$in", g.list(1, 3, func() any { return g.valueFor("_id") }))), "limit", int32(0)))
	case n < 18:
		options = g.collate(d())
		op.command = statement("update", "updates", d("q", d("_id", g.id(g.IntN(g.ids))), "u", g.document(nil)[1:], "upsert", true))
	case n < 25:
		path := g.path()
		filter = d("_id", g.newID(), path, pick[any](g, g.valueFor(path), d(pick(g, "$eq", "$gt", "$ne"), g.valueFor(path)), d(pick(g, "$in", "$all"), a(g.valueFor(path)))))
		op.command, op.open = statement("update", "updates", d("q", g.maybe(filter, 10, "i", g.integer()), "u", update, "upsert", true)), fieldOrder
	case n < 40:
		op.command, op.multi = statement("update", "updates", d("q", filter, "u", update, "multi", true)), true
	case n < 60:
		op.command = g.maybe(append(d("findAndModify", g.collection, "query", filter, "sort", g.sort(), "update", update), options...), 50, "new", true, "fields", g.projection(true))
	case filter[0].Key == "_id" && len(filter) == 1 && !isDocument(filter[0].Value):
		op.command = statement("update", "updates", d("q", filter, "u", update))
	default:
		op.command = statement("update", "updates", d("q", filter, "u", update, "sort", g.sort()))
	}
	return op
}

func isDocument(v any) bool {
	_, ok := v.(bson.D)
	return ok
}
