package differential

import (
	"strings"
	"unicode"

	"go.mongodb.org/mongo-driver/v2/bson"
)

// signatures has the operators by the type of their result. The letters are types: Integer, Number, String, Time,
// Array, Object, Boolean and X for any. An operator has a list of arguments, or named ones; a name with "?" is
// optional. Lowercase letters are the constants of generator.option.
var signatures = map[byte][]string{
	'I': {
		"$size A", "$strLenCP S", "$strLenBytes S", "$cmp X X", "$strcasecmp S S", "$indexOfArray A N", "$indexOfArray A N I", "$indexOfCP S S", "$indexOfBytes S S I",
		"$year T", "$month T", "$dayOfMonth T", "$dayOfWeek T", "$dayOfYear T", "$week T", "$isoWeek T", "$isoWeekYear T", "$isoDayOfWeek T", "$millisecond T",
		"$hour date:T timezone:z", "$minute date:T timezone:z", "$toInt X", "$toLong X", "$bitAnd I I", "$bitOr I N", "$bitXor I I", "$bitNot N", "$binarySize S", "$bsonSize O",
	},
	'N': {
		"$add N N", "$add N N N", "$subtract N N", "$multiply N N", "$divide N N", "$mod N N", "$abs N", "$ceil N", "$floor N", "$round N", "$round N I", "$trunc N I",
		"$pow I I", "$sqrt N", "$sum A", "$sum N N", "$avg A", "$max A", "$min N N", "$toDouble X", "$toDecimal X", "$subtract T T",
		"$dateDiff startDate:T endDate:T unit:u timezone?:z startOfWeek?:w", "$reduce input:A initialValue:N in:r",
	},
	'S': {
		"$concat S S", "$toLower S", "$toUpper S", "$substrCP S I I", "$substrBytes S I I", "$trim input:S chars?:S", "$ltrim input:S chars?:S", "$rtrim input:S",
		"$replaceOne input:S find:S replacement:S", "$replaceAll input:S find:S replacement:S", "$toString X", "$toString N", "$type X",
		"$dateToString date:T format?:f timezone?:z onNull?:S",
	},
	'T': {
		"$add T N", "$subtract T N", "$toDate X", "$dateAdd startDate:T unit:u amount:I timezone?:z", "$dateSubtract startDate:T unit:u amount:I timezone?:z",
		"$dateTrunc date:T unit:u binSize?:I timezone?:z startOfWeek?:w", "$dateFromParts year:y month?:I day?:I hour?:I timezone?:z",
		"$dateFromParts isoWeekYear:y isoWeek?:I isoDayOfWeek?:I",
	},
	'A': {
		"$concatArrays A A", "$slice A I", "$slice A I I", "$reverseArray A", "$range k k", "$range k k k", "$split S S", "$objectToArray O", "$map input:A in:e",
		"$filter input:A cond:c limit?:I", "$sortArray input:A sortBy:d", "$firstN input:A n:I", "$lastN input:A n:I", "$zip inputs:2 useLongestLength?:b",
		"$regexFindAll input:S regex:g",
	},
	'O': {"$mergeObjects O O", "$dateToParts date:T timezone?:z iso8601?:b", "$setField field:p input:O value:X", "$unsetField field:p input:O", "$regexFind input:S regex:g"},
	'B': {
		"$eq X X", "$ne N N", "$gt X X", "$gte S S", "$lt N N", "$lte A A", "$and B X", "$or B X", "$not X", "$in N A", "$isArray X", "$isNumber X", "$toBool X",
		"$setEquals A A", "$setIsSubset A A", "$anyElementTrue A", "$allElementsTrue A", "$regexMatch input:S regex:g",
	},
	'X': {"$cond B X X", "$ifNull X X", "$arrayElemAt A I", "$first A", "$last A", "$max X X", "$getField field:p input:O", "$convert input:X to:t onError?:S onNull?:I"},
}

func (g *generator) option(kind byte) any {
	switch kind {
	case 'z':
		return pick(g, "UTC", "Europe/Berlin", "America/New_York", "+05:30", "-08")
	case 'u':
		return pick(g, "year", "quarter", "month", "week", "day", "hour", "minute", "second", "millisecond")
	case 'w':
		return pick(g, "mon", "Sunday", "FRI")
	case 'f':
		return pick(g, "%Y-%m-%d", "%H:%M:%S.%L %z", "%G-W%V-%u", "%j %U %w %Z %%", "%b %B")
	case 't':
		return pick(g, "int", "long", "double", "decimal", "string", "bool", "objectId")
	case 'y':
		return pick[int32](g, 1969, 2020, 2024)
	case 'k':
		return g.integer()
	case 'b':
		return g.chance(50)
	case 'd':
		return g.direction()
	case 'g':
		return g.regex()
	case 'p':
		return pick(g, "p", "q", "z")
	case '2':
		return a(g.expression('A', 0), g.expression('A', 0))
	case 'e':
		return pick[any](g, "$$this.p", a("$$this"), d(pick(g, "$add", "$gt", "$ifNull"), a("$$this", g.expression('N', 0))))
	case 'c':
		return d(pick(g, "$gt", "$ne"), a("$$this", g.expression('N', 0)))
	}
	return d(pick(g, "$add", "$max", "$multiply"), a("$$value", "$$this"))
}

var pathsByType = map[byte][]string{
	'I': {"i", "o.p", "r.$id"}, 'N': {"n", "n", "i"}, 'S': {"s", "o.q"}, 'T': {"t"}, 'A': {"a", "a", "w", "l", "l.p", "o.v"}, 'O': {"o"}, 'B': {"x"}, 'X': paths,
}

func (g *generator) expression(kind byte, depth int) any {
	if kind < 'A' || kind > 'Z' {
		return g.option(kind)
	}
	if g.chance(4) || kind == 'X' && depth > 0 && g.chance(75) {
		kind = "INSTAOBX"[g.IntN(8)]
	}
	if depth == 0 {
		path := pick(g, pathsByType[kind]...)
		if g.chance(55) {
			return "$" + path
		}
		return d("$literal", g.fieldValue(path))
	}
	parts := strings.Fields(pick(g, signatures[kind]...))
	list, named := a(), d()
	for _, part := range parts[1:] {
		below := pick(g, 0, 0, depth-1)
		value := g.expression(part[len(part)-1], below)
		if below > 0 && unicode.IsUpper(rune(part[len(part)-1])) {
			g.parts = append(g.parts, value)
		}
		if name, _, ok := strings.Cut(part, ":"); !ok {
			list = append(list, value)
		} else if name, optional := strings.CutSuffix(name, "?"); !optional || g.chance(50) {
			named = with(named, name, value)
		}
	}
	if len(named) > 0 {
		return d(parts[0], named)
	}
	return d(parts[0], list)
}

// unorderedSet returns an expression whose result is an array in an unspecified order.
func (g *generator) unorderedSet() bson.D {
	return d(pick(g, "$setUnion", "$setIntersection", "$setDifference"), g.option('2'))
}

// inexact returns an expression whose last digits depend on the mathematical library.
func (g *generator) inexact() bson.D {
	x, y := g.expression('N', 0), g.expression('N', 0)
	if g.chance(30) {
		return d(pick(g, "$pow", "$log", "$stdDevPop", "$stdDevSamp"), a(x, y))
	}
	return d(pick(g, "$exp", "$ln", "$log10", "$atan", "$tanh", "$asinh", "$degreesToRadians"), x)
}

// total returns an expression that has a value for every document. With an error, the result of a pipeline
// would depend on the documents that each server evaluates it for.
func (g *generator) total() any {
	path := func() any { return "$" + pick(g, paths...) }
	switch g.IntN(8) {
	case 0:
		return d("$ifNull", a(path(), g.scalar()))
	case 1:
		return d("$cond", a(d(pick(g, "$gt", "$eq"), a(path(), path())), path(), pick(g, path(), "$$REMOVE")))
	case 2:
		return d("$type", path())
	case 3:
		return pick[any](g, a(path(), path()), d("p", path(), "q", path()))
	}
	return path()
}
