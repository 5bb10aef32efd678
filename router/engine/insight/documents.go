package insight

import (
	"cmp"
	"fmt"
	"iter"
	"maps"
	"math"
	"slices"
	"strings"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/txn/hlc"
)

const (
	maxDepth    = 6
	maxPaths    = 1000 // whose types are compared in one collection
	longArray   = 1000 // elements
	maxArrays   = 10   // long arrays of a collection whose history is read
	driftChance = 1e-5 // that a steady mix of types looks like drift
)

type field struct {
	path  string
	value doc.Raw
}

// fields yields the values in a document that a query can name, optionally with the elements of arrays.
func fields(body doc.Raw, elements bool) iter.Seq[field] {
	return func(yield func(field) bool) {
		var walk func(f field, depth int) bool
		walk = func(f field, depth int) bool {
			if depth > 0 && !yield(f) {
				return false
			}
			isMap := f.value.Kind() == doc.KindMap
			if depth == maxDepth || !isMap && !(elements && f.value.Kind() == doc.KindArray) {
				return true
			}
			for it := f.value.Iter(); it.Next(); {
				child := field{f.path, it.Value()}
				if isMap {
					name := string(it.Key())
					if name == "" || name[0] == '$' || strings.Contains(name, ".") || len(f.path)+len(name) > maxPathSize {
						continue
					}
					child.path = strings.TrimPrefix(f.path+"."+name, ".")
				}
				if !walk(child, depth+1) {
					return false
				}
			}
			return true
		}
		walk(field{value: body}, 0)
	}
}

// typeNames are those of $type. All numbers are one type, and null stands for a missing value.
var typeNames = map[doc.Kind]string{
	doc.KindInt: "number", doc.KindFloat: "number", doc.KindDecimal: "number", doc.KindString: "string", doc.KindBool: "bool",
	doc.KindTime: "date", doc.KindMap: "object", doc.KindArray: "array", doc.KindObjectID: "objectId",
	doc.KindBytes: "binData", doc.KindBinary: "binData",
}

// TypeDrift finds the fields that have a new type in the recently written documents of a sample. A field that
// has always had several types does not drift.
func TypeDrift(collection string, sample []api.Document) (all []api.Insight) {
	written := map[string]map[string][]uint64{} // by path and type, the timestamps in ascending order
	for _, d := range slices.SortedFunc(slices.Values(sample), func(a, b api.Document) int { return cmp.Compare(a.UpdatedAt, b.UpdatedAt) }) {
		for f := range fields(d.Body, false) {
			if written[f.path] == nil && len(written) < maxPaths {
				written[f.path] = map[string][]uint64{}
			}
			if types, name := written[f.path], typeNames[f.value.Kind()]; types != nil && name != "" {
				types[name] = append(types[name], d.UpdatedAt)
			}
		}
	}
	for _, path := range slices.Sorted(maps.Keys(written)) {
		types := written[path]
		for _, name := range slices.Sorted(maps.Keys(types)) {
			times := types[name]
			total, older := 0, 0
			var oldTypes []string
			for other, otherTimes := range types {
				n, _ := slices.BinarySearch(otherTimes, times[0])
				total, older = total+len(otherTimes), older+n
				if n > 0 {
					oldTypes = append(oldTypes, other)
				}
			}
			if math.Pow(float64(total-older)/float64(total), float64(len(times))) > driftChance {
				continue
			}
			slices.Sort(oldTypes)
			all = append(all, api.Insight{
				Kind: api.InsightTypeDrift, Collection: collection, Field: path,
				Summary: fmt.Sprintf("The field %s of %s has changed its type to %s", quoted(path), collection, name),
				Evidence: fmt.Sprintf("In a sample, %d of the %d documents written since %s have this type. The %d older ones have %s.",
					len(times), total-older, timeText(hlc.Timestamp(times[0]).Time()), older, strings.Join(oldTypes, " or ")),
				Advice:  "A filter matches only values of its own type. Find the writer, convert the documents, and set a schema.",
				Command: command("find", []string{collection, fmt.Sprintf(`{%s:{"$type":%q}}`, quoted(path), name)}, "--limit", "20"),
			})
		}
	}
	return all
}

// Array is an array in a stored document.
type Array struct {
	ID, Path string
	length   int
}

// LongArrays returns the longest arrays of a sample that may be unbounded.
func LongArrays(sample []api.Document) (all []Array) {
	for _, d := range sample {
		for f := range fields(d.Body, false) {
			if f.value.Kind() == doc.KindArray && f.value.Len() >= longArray {
				all = append(all, Array{d.ID, f.path, f.value.Len()})
			}
		}
	}
	slices.SortStableFunc(all, func(a, b Array) int { return b.length - a.length })
	return all[:min(len(all), maxArrays)]
}

// UnboundedArray reports a long array that keeps growing, given the recent versions of its document, newest
// first. Vectors and capped lists do not grow.
func UnboundedArray(collection string, a Array, versions []api.Document) (api.Insight, bool) {
	var points []api.InsightPoint
	grew := 0
	for _, d := range slices.Backward(versions) {
		p := api.InsightPoint{Time: uint64(hlc.Timestamp(d.UpdatedAt).Time().UnixMilli())}
		for f := range fields(d.Body, false) {
			if f.path == a.Path && f.value.Kind() == doc.KindArray {
				p.Value = uint64(f.value.Len())
			}
		}
		switch n := len(points); {
		case n > 0 && p.Value < points[n-1].Value:
			return api.Insight{}, false
		case n > 0 && p.Value > points[n-1].Value:
			grew++
		}
		points = append(points, p)
	}
	if grew < 2 {
		return api.Insight{}, false
	}
	target := collection + "_elements"
	pipeline := fmt.Sprintf(`[{"$unwind":{"path":%[1]s,"includeArrayIndex":"_index"}},{"$project":{"_id":{"parent":"$_id","index":"$_index"},"value":%[1]s}},{"$merge":%s}]`,
		quoted("$"+a.Path), quoted(target))
	return api.Insight{
		Kind: api.InsightUnboundedArray, Collection: collection, Document: idText(a.ID), Field: a.Path,
		Summary: fmt.Sprintf("The array %s of %s keeps growing", quoted(a.Path), collection),
		Evidence: fmt.Sprintf("In the document %s it grew from %d to %d elements over the last %d versions, and never shrank.",
			idText(a.ID), points[0].Value, points[len(points)-1].Value, len(points)),
		Advice:  "Every write rewrites the whole document. Cap the array with $slice, or store its elements as documents; the command copies them to " + target + ".",
		Command: command("aggregate", []string{collection, pipeline}),
		Unit:    "elements", Points: points,
	}, true
}
