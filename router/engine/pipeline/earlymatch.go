package pipeline

import (
	"bytes"
	"slices"

	"github.com/impossibledb/idb/client/doc"
)

// maxReordered is among how many stages, the first ones, matchedEarly moves filters.
const maxReordered = 64

// matchedEarly moves each $match before the stages that leave its fields unchanged, and merges adjacent ones. A
// filter that comes first is run by the shard groups, with their indexes. nil: no stage has moved.
func matchedEarly(steps []doc.Raw) []doc.Raw {
	var out []doc.Raw
	changed := false
	for i, step := range steps {
		if i > 0 && stageName(step) == "$match" && stageSpec(step).Len() == 0 { // it would keep later stages from the shards
			changed = true
			continue
		}
		names, movable := filteredNames(step)
		at := len(out)
		for movable && i < maxReordered && at > 0 && keeps(out[at-1], names) {
			at--
		}
		changed = changed || at < len(out)
		if movable && i < maxReordered && at > 0 {
			if _, merges := filteredNames(out[at-1]); merges {
				out[at-1] = object("$match", object("$and", append(conditionsOf(out[at-1]), conditionsOf(step)...)))
				changed = true
				continue
			}
		}
		out = slices.Insert(out, at, step)
	}
	if !changed {
		return nil
	}
	return out
}

// filteredNames returns the top-level fields that a $match reads. ok is false for another stage, and for a filter
// that is empty or has an expression, which may fail on documents that it would not have seen.
func filteredNames(step doc.Raw) (names []string, ok bool) {
	filter := stageSpec(step)
	if stageName(step) != "$match" || bytes.Contains(filter, []byte("$expr")) {
		return nil, false
	}
	var n needs
	n.filter(filter)
	return n.names, !n.all && len(n.names) > 0
}

// conditionsOf returns the filters that a $match combines with $and, or else its filter.
func conditionsOf(step doc.Raw) []doc.Raw {
	filter := stageSpec(step)
	if all, ok := doc.Field(filter, "$and"); ok && filter.Len() == 1 {
		return elements(all)
	}
	return []doc.Raw{filter}
}

// keeps reports whether a stage treats each document by itself, and passes some top-level fields on unchanged.
func keeps(step doc.Raw, names []string) bool {
	spec := stageSpec(step)
	var written needs
	add := func(v doc.Raw) {
		path, _ := v.Str()
		written.path(path)
	}
	switch stageName(step) {
	case "$sort":
	case "$set", "$addFields":
		for it := spec.Iter(); it.Next(); {
			written.path(string(it.Key()))
		}
	case "$unset":
		add(spec)
		for it := spec.Iter(); it.Next(); {
			add(it.Value())
		}
	case "$lookup":
		written.path(textOf(spec, "as"))
	case "$unwind":
		written.expression(spec)
		written.path(textOf(spec, "includeArrayIndex"))
	case "$project":
		return projectsWhole(spec, names)
	default:
		return false
	}
	return !written.all && !slices.ContainsFunc(names, func(name string) bool { return slices.Contains(written.names, name) })
}

// projectsWhole reports whether a $project includes some top-level fields as they are, or excludes only others.
func projectsWhole(spec doc.Raw, names []string) bool {
	var excluded needs
	var included []string
	excludes := true
	for it := spec.Iter(); it.Next(); {
		name, v := string(it.Key()), it.Value()
		n, isInt := v.Int()
		yes, isBool := v.Bool()
		switch {
		case isInt && n != 0 || isBool && yes:
			included, excludes = append(included, name), false
		case isInt || isBool:
			excluded.path(name)
		default:
			excludes = false
		}
	}
	return !slices.ContainsFunc(names, func(name string) bool {
		return !slices.Contains(included, name) && (!excludes || excluded.all || slices.Contains(excluded.names, name))
	})
}
