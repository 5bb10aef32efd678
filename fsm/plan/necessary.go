package plan

import (
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/index"
	"github.com/impossibledb/idb/fsm/query"
)

var operators = map[query.AskKind]string{
	query.AskEqual: "$eq", query.AskLess: "$lt", query.AskLessOrEqual: "$lte", query.AskGreater: "$gt", query.AskGreaterOrEqual: "$gte",
}

// Necessary returns a condition for index.OfFilter that every match of a filter satisfies, or nil if it finds none
// within maxBytes. It leaves out what a partial index cannot express.
func Necessary(filter *query.Filter, maxBytes int) doc.Raw {
	ask, _ := filter.Ask()
	condition := necessary(&ask, maxBytes)
	if condition == nil {
		return nil
	}
	_, err := index.OfFilter(condition)
	if err != nil { // it is nested too deeply
		return nil
	}
	return condition
}

func necessary(a *query.Ask, maxBytes int) (condition doc.Raw) {
	if a.Kind == query.AskAll || a.Kind == query.AskAny {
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
func necessaryOfParts(a *query.Ask, maxBytes int) doc.Raw {
	var parts []doc.Raw
	for i := range a.Of {
		part := necessary(&a.Of[i], maxBytes)
		if part != nil {
			parts = append(parts, part)
			maxBytes -= len(part)
		} else if a.Kind == query.AskAny {
			return nil
		}
	}
	switch {
	case len(parts) == 0:
		return nil
	case len(parts) == 1:
		return parts[0]
	case a.Kind == query.AskAny:
		return objectOf("$or", arrayOf(parts))
	}
	return objectOf("$and", arrayOf(parts))
}

func necessaryComparison(a *query.Ask) doc.Raw {
	var test doc.Raw
	switch {
	case a.Kind == query.AskIn:
		test = objectOf("$in", arrayOf(a.In))
	case a.Kind == query.AskExists:
		test = objectOf("$exists", doc.AppendBool(nil, true))
	case operators[a.Kind] != "":
		test = objectOf(operators[a.Kind], a.In[0])
	default:
		return nil
	}
	condition := objectOf(a.Path, test)
	x, err := index.OfFilter(condition)
	if err != nil || !implied(&Index{Index: x}, []query.Ask{*a}) {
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
