package plan

import (
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/index"
	"github.com/impossibledb/idb/fsm/query"
)

var operators = map[query.PredicateKind]string{
	query.PredEqual: "$eq", query.PredLess: "$lt", query.PredLessOrEqual: "$lte", query.PredGreater: "$gt", query.PredGreaterOrEqual: "$gte",
}

// Necessary returns a condition for index.OfFilter that every match of a filter satisfies, or nil if it finds none
// within maxBytes. It leaves out what a partial index cannot express.
func Necessary(filter *query.Filter, maxBytes int) doc.Raw {
	pred, _ := filter.Predicate()
	condition := necessary(&pred, maxBytes)
	if condition == nil {
		return nil
	}
	_, err := index.OfFilter(condition)
	if err != nil { // it is nested too deeply
		return nil
	}
	return condition
}

func necessary(a *query.Predicate, maxBytes int) (condition doc.Raw) {
	if a.Kind == query.PredAnd || a.Kind == query.PredOr {
		condition = necessaryOfParts(a, maxBytes)
	} else if len(a.In) <= maxAlternatives {
		condition = necessaryComparison(a)
	}
	if len(condition) > maxBytes {
		return nil
	}
	return condition
}

// necessaryOfParts keeps the parts of an $and that it can express. An $or needs all of them.
func necessaryOfParts(a *query.Predicate, maxBytes int) doc.Raw {
	var parts []doc.Raw
	for i := range a.Of {
		part := necessary(&a.Of[i], maxBytes)
		if part != nil {
			parts = append(parts, part)
			maxBytes -= len(part)
		} else if a.Kind == query.PredOr {
			return nil
		}
	}
	switch {
	case len(parts) == 0:
		return nil
	case len(parts) == 1:
		return parts[0]
	case a.Kind == query.PredOr:
		return objectOf("$or", arrayOf(parts))
	}
	return objectOf("$and", arrayOf(parts))
}

func necessaryComparison(a *query.Predicate) doc.Raw {
	var test doc.Raw
	switch {
	case a.Kind == query.PredIn:
		test = objectOf("$in", arrayOf(a.In))
	case a.Kind == query.PredExists:
		test = objectOf("$exists", doc.AppendBool(nil, true))
	case operators[a.Kind] != "":
		test = objectOf(operators[a.Kind], a.In[0])
	default:
		return nil
	}
	condition := objectOf(a.Path, test)
	x, err := index.OfFilter(condition)
	if err != nil || !implied(&Index{Index: x}, []query.Predicate{*a}) {
		return nil
	}
	return condition
}

func objectOf(name string, value doc.Raw) doc.Raw {
	return append(doc.AppendString(doc.AppendMapHead(nil, 1), name), value...)
}

func arrayOf(values []doc.Raw) doc.Raw {
	array := doc.AppendArrayHead(nil, len(values))
	for _, v := range values {
		array = append(array, v...)
	}
	return array
}
