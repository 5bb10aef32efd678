package mongo

import (
	"slices"
	"strings"

	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/router/catalog"
	"github.com/impossibledb/idb/router/engine/pipeline"
)

// Applications create their indexes at each start, and write the same definition in many ways. So options are
// compared by their meaning.

// signature has the options that make two indexes with one key different ones. Two that differ only in indexSettings
// cannot both exist. The options background and the versions of text and geospatial indexes are in neither.
var (
	signature     = []string{"collation", "partialFilterExpression", "unique", "sparse", "wildcardProjection"}
	indexSettings = []string{"expireAfterSeconds", "hidden", "storageEngine", "default_language", "language_override", "bits", "min", "max"}
)

// optionDefaults are the values of options that a definition leaves out.
var optionDefaults = map[string]doc.Raw{
	"default_language": doc.AppendString(nil, "english"), "language_override": doc.AppendString(nil, "language"),
	"bits": doc.AppendInt(nil, 26), "min": doc.AppendInt(nil, -180), "max": doc.AppendInt(nil, 180),
	"storageEngine": doc.EmptyMap(),
}

// conflicts says whether an index exists, or why it cannot exist beside the others.
func conflicts(have []doc.Raw, index doc.Raw) (exists bool, err error) {
	isSame := func(old doc.Raw) bool {
		isOnlyPrepared := catalog.IsPrepared(old) && !catalog.IsPrepared(index)
		return sameIndexKey(old, index) && sameOptions(old, index, signature) && !isOnlyPrepared
	}
	isText := func(index doc.Raw) bool { return slices.Contains(kindsOf(index), "text") }
	for _, old := range have {
		if indexName(old) == "_id_" && sameIndexKey(old, index) {
			return true, nil
		}
		isNamed := indexName(old) == indexName(index)
		if isNamed && isSame(old) && sameOptions(old, index, indexSettings) && (isGlobal(old) || !isGlobal(index)) {
			return true, nil
		}
	}
	for _, old := range have {
		same, sameName := isSame(old), indexName(old) == indexName(index)
		switch {
		case isText(old) && isText(index) && !(same && sameName):
			return false, refuse(codeIndexOptionsDiffer, "only one text index per collection allowed, found existing text index %q", indexName(old))
		case same && sameName:
			return false, refuse(codeIndexOptionsDiffer, "An equivalent index already exists with the same name but different options: %s", shown(old))
		case same:
			return false, refuse(codeIndexOptionsDiffer, "Index already exists with a different name: %s", indexName(old))
		case sameName:
			return false, refuse(codeIndexKeysConflict, "An existing index has the same name as the requested index (%s) and is another one: %s", indexName(old), shown(old))
		}
	}
	return false, nil
}

func sameOptions(a, b doc.Raw, names []string) bool {
	return !slices.ContainsFunc(names, func(name string) bool {
		return doc.CompareOrdered(meaningOf(a, name), meaningOf(b, name)) != 0
	})
}

// meaningOf returns a value that is equal for the different ways to write an option.
func meaningOf(index doc.Raw, option string) doc.Raw {
	v := fieldOf(index, option)
	switch {
	case option == "unique" || option == "sparse" || option == "hidden":
		return doc.AppendBool(nil, truth(v))
	case isNull(v) && optionDefaults[option] != nil:
		return optionDefaults[option]
	case isNull(v):
		return doc.AppendNull(nil)
	case option == "partialFilterExpression":
		return normalFilter(v)
	case option == "wildcardProjection":
		return normalProjection(v)
	}
	return doc.Sorted(v)
}

// term is an array that begins with a name.
func term(name string, operands ...doc.Raw) doc.Raw {
	return pipeline.Array(append([]doc.Raw{doc.AppendString(nil, name)}, operands...))
}

// connect returns the term $and or $or of others: without nested ones of its kind, sorted, and each once.
func connect(operator string, terms []doc.Raw) doc.Raw {
	var flat []doc.Raw
	for _, t := range terms {
		parts := pipeline.Elements(t)
		if name, _ := parts[0].Str(); name == operator {
			flat = append(flat, parts[1:]...)
		} else {
			flat = append(flat, t)
		}
	}
	slices.SortFunc(flat, doc.CompareOrdered)
	flat = slices.CompactFunc(flat, func(a, b doc.Raw) bool { return doc.CompareOrdered(a, b) == 0 })
	if len(flat) == 1 {
		return flat[0]
	}
	return term(operator, flat...)
}

// normalFilter returns the filter of a partial index as a term.
func normalFilter(filter doc.Raw) doc.Raw {
	var all []doc.Raw
	for it := filter.Iter(); it.Next(); {
		name, v := string(it.Key()), it.Value()
		first := v.Iter()
		switch {
		case name == "$and" || name == "$or":
			var branches []doc.Raw
			for _, branch := range pipeline.Elements(v) {
				branches = append(branches, normalFilter(branch))
			}
			all = append(all, connect(name, branches))
		case v.Kind() == doc.KindMap && first.Next() && strings.HasPrefix(string(first.Key()), "$"):
			for operators := v.Iter(); operators.Next(); {
				all = append(all, normalCondition(name, string(operators.Key()), operators.Value()))
			}
		default:
			all = append(all, normalCondition(name, "$eq", v))
		}
	}
	return connect("$and", all)
}

// typeAliases are the names of BSON's types 1 to 19.
var typeAliases = strings.Fields(`double string object array binData undefined objectId bool date null regex dbPointer
	javascript symbol javascriptWithScope int timestamp long decimal`)

// normalCondition returns one operator of a filter as a term.
func normalCondition(path, operator string, v doc.Raw) doc.Raw {
	switch {
	case (operator == "$in" || operator == "$type") && v.Kind() == doc.KindArray:
		var each []doc.Raw
		for _, one := range pipeline.Elements(v) {
			if operator == "$type" {
				each = append(each, normalCondition(path, operator, one))
			} else if one.Kind() == doc.KindRegex {
				each = append(each, normalCondition(path, "$regex", one))
			} else {
				each = append(each, normalCondition(path, "$eq", one))
			}
		}
		return connect("$or", each)
	case operator == "$exists":
		v = doc.AppendBool(nil, truth(v))
	case operator == "$type":
		if alias, _ := v.Str(); slices.Contains(typeAliases, alias) {
			v = doc.AppendInt(nil, int64(slices.Index(typeAliases, alias)+1))
		}
	}
	return term(operator, doc.AppendString(nil, path), v)
}

// normalProjection returns the paths of a wildcardProjection as a term. _id is excluded unless it is named.
func normalProjection(projection doc.Raw) doc.Raw {
	var paths []doc.Raw
	var walk func(v doc.Raw, path string)
	walk = func(v doc.Raw, path string) {
		if v.Kind() != doc.KindMap {
			if path != "."+doc.FieldID || truth(v) {
				paths = append(paths, term(path, doc.AppendBool(nil, truth(v))))
			}
			return
		}
		for it := v.Iter(); it.Next(); {
			walk(it.Value(), path+"."+string(it.Key()))
		}
	}
	walk(projection, "")
	return connect("$and", paths)
}
