package pipeline

import (
	"fmt"
	"slices"
	"strings"

	"github.com/impossibledb/idb/client/doc"
)

// groupedEarly has the shard groups do a part of a $group that stands behind a $lookup:
//
//	$lookup city → c, $group by c.region: the sum of total
//
// means the same as
//
//	$group by city: the sum of total, $lookup _id → c, $group by c.region: the sum of these sums
//
// but only one document for each city comes from the shard groups, and looks for partners. An
// average is a sum divided by a count. nil: the stages are not so.
func groupedEarly(steps []doc.Raw) []doc.Raw {
	i := 0
	if i < len(steps) && stageName(steps[i]) == "$match" {
		i++
	}
	join, spec := i, doc.Raw(nil)
	if i == len(steps) || stageName(steps[i]) != "$lookup" {
		return nil
	}
	spec = stageSpec(steps[i])
	local, foreign, as := textOf(spec, "localField"), textOf(spec, "foreignField"), textOf(spec, "as")
	if spec.Len() != 4 || foreign == "" || !plainName(local) || !plainName(as) || local == as {
		return nil
	}
	i++
	unwind := i < len(steps) && stageName(steps[i]) == "$unwind"
	if unwind {
		path := stageSpec(steps[i])
		if path.Kind() == doc.KindMap {
			if _, ok := doc.Field(path, "includeArrayIndex"); ok {
				return nil
			}
			path, _ = doc.Field(path, "path")
		}
		if text, _ := path.Str(); text != "$"+as {
			return nil
		}
		i++
	}
	if i == len(steps) || stageName(steps[i]) != "$group" {
		return nil
	}
	first := object(doc.FieldID, "$"+local)
	second, means := doc.EmptyMap(), doc.EmptyMap()
	var counts []doc.Raw
	for it := stageSpec(steps[i]).Iter(); it.Next(); {
		name := string(it.Key())
		if name == doc.FieldID {
			if n := pathsOf(it.Value()); n.all || slices.ContainsFunc(n.names, func(name string) bool { return name != as }) {
				return nil
			}
			second = setPath(second, []string{name}, it.Value())
			continue
		}
		does, of := stageName(it.Value()), stageSpec(it.Value())
		again := map[string]string{"$sum": "$sum", "$avg": "$sum", "$count": "$sum", "$min": "$min", "$max": "$max"}[does]
		if n := pathsOf(it.Value()); again == "" || n.all || slices.Contains(n.names, as) {
			return nil
		}
		part := fmt.Sprintf("%s%d", as, first.Len())
		if does != "$avg" {
			first = setPath(first, []string{part}, it.Value())
			second = setPath(second, []string{name}, object(again, "$"+part))
			continue
		}
		count := part + "n"
		if _, taken := doc.Field(stageSpec(steps[i]), count); taken {
			return nil
		}
		first = setPath(first, []string{part}, object("$sum", of))
		first = setPath(first, []string{count}, object("$sum", object("$cond", []doc.Raw{object("$isNumber", []doc.Raw{of}), doc.AppendInt(nil, 1), doc.AppendInt(nil, 0)})))
		second = setPath(second, []string{name}, object(again, "$"+part))
		second = setPath(second, []string{count}, object(again, "$"+count))
		means = setPath(means, []string{name}, object("$cond", []doc.Raw{doc.AppendString(nil, "$"+count), object("$divide", []doc.Raw{doc.AppendString(nil, "$"+name), doc.AppendString(nil, "$"+count)}), doc.AppendNull(nil)}))
		counts = append(counts, doc.AppendString(nil, count))
	}
	out := append([]doc.Raw{}, steps[:join]...)
	out = append(out, object("$group", first), object("$lookup", setPath(spec, []string{"localField"}, doc.AppendString(nil, doc.FieldID))))
	if unwind {
		out = append(out, steps[i-1])
	}
	out = append(out, object("$group", second))
	if counts != nil {
		out = append(out, object("$set", means), object("$unset", counts))
	}
	return append(out, steps[i+1:]...)
}

// pathsOf are the fields that an expression looks at.
func pathsOf(v doc.Raw) (n needs) {
	n.expression(v)
	return n
}

func stageName(step doc.Raw) string {
	it := step.Iter()
	it.Next()
	return string(it.Key())
}

func stageSpec(step doc.Raw) doc.Raw {
	it := step.Iter()
	it.Next()
	return it.Value()
}

func textOf(v doc.Raw, name string) string {
	one, _ := doc.Field(v, name)
	text, _ := one.Str()
	return text
}

// plainName says that a path is one name, and not one of the database's. By _id there are as many
// groups as documents.
func plainName(path string) bool {
	return path != "" && !strings.ContainsAny(path, ".$") && path[0] != '_'
}
