// Package series has the order of fields in a time series.
//
// As in MongoDB, a time series stores the objects in its metaField with their fields sorted by name. So a source is
// one series, whatever order its writer uses. Filters, access policies and updates must allow for that order.
package series

import (
	"bytes"
	"slices"
	"strings"

	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/query"
	"github.com/impossibledb/idb/placement"
)

// WithSortedMeta returns a body whose field meta is sorted at all depths, or nil if it is sorted already.
func WithSortedMeta(body doc.Raw, meta string) doc.Raw {
	for it := body.Iter(); it.Next(); {
		if string(it.Key()) != meta {
			continue
		}
		if isSorted(it.Value()) {
			return nil
		}
		sorted := bytes.Clone(body)
		copy(sorted[it.End()-len(it.Value()):], appendSorted(nil, it.Value()))
		return sorted
	}
	return nil
}

func isSorted(v doc.Raw) bool {
	if v.Kind() != doc.KindMap && v.Kind() != doc.KindArray {
		return true
	}
	var last []byte // stays empty in an array
	for it := v.Iter(); it.Next(); last = it.Key() {
		if bytes.Compare(last, it.Key()) > 0 || !isSorted(it.Value()) {
			return false
		}
	}
	return true
}

// appendSorted appends as many bytes as the value has.
func appendSorted(dst []byte, v doc.Raw) []byte {
	switch v.Kind() {
	case doc.KindArray:
		dst = doc.AppendArrayHead(dst, v.Len())
		for it := v.Iter(); it.Next(); {
			dst = appendSorted(dst, it.Value())
		}
		return dst
	case doc.KindMap:
		fields := make([][2][]byte, 0, v.Len())
		for it := v.Iter(); it.Next(); {
			fields = append(fields, [2][]byte{it.Key(), it.Value()})
		}
		slices.SortFunc(fields, func(a, b [2][]byte) int { return bytes.Compare(a[0], b[0]) })
		dst = doc.AppendMapHead(dst, len(fields))
		for _, f := range fields {
			dst = appendSorted(doc.AppendText(dst, f[0]), f[1])
		}
		return dst
	}
	return append(dst, v...)
}

// Filter returns a filter that compares a time series' metaField with each object both as it is written and
// sorted. Earlier versions and a transaction's own writes are not sorted. The result is nil if the filter needs no
// change. The filter must be valid; c may be nil.
func Filter(c *placement.Collection, filter doc.Raw) doc.Raw {
	return InEitherOrder(filter, SortedField(c))
}

// SortedField returns the metaField of a collection whose writes sort it, or "". c may be nil.
func SortedField(c *placement.Collection) string {
	meta, order := c.SeriesMeta()
	if order == placement.MetaUnsorted {
		return ""
	}
	return meta
}

// Update returns an update whose operands for the metaField are sorted, like the values that they are compared with.
// The result is nil if the update needs no change. c may be nil.
func Update(c *placement.Collection, update doc.Raw) (sorted doc.Raw) {
	meta := SortedField(c)
	if meta == "" || update.Kind() != doc.KindMap {
		return nil
	}
	for operators := update.Iter(); operators.Next(); {
		if !slices.Contains([]string{"$set", "$addToSet", "$pullAll"}, string(operators.Key())) {
			continue
		}
		start := operators.End() - len(operators.Value())
		for it := operators.Value().Iter(); it.Next(); {
			if !strings.HasPrefix(string(it.Key())+".", meta+".") || isSorted(it.Value()) {
				continue
			}
			if sorted == nil {
				sorted = bytes.Clone(update)
			}
			copy(sorted[start+it.End()-len(it.Value()):], appendSorted(nil, it.Value()))
		}
	}
	return sorted
}

// InEitherOrder is Filter for a SortedField.
func InEitherOrder(filter doc.Raw, meta string) doc.Raw {
	if meta == "" {
		return nil
	}
	var all []doc.Raw // the conditions
	changed := false
	add := func(old, next doc.Raw) {
		if next != nil {
			old, changed = next, true
		}
		all = append(all, old)
	}
	for it := filter.Iter(); it.Next(); {
		name, v := string(it.Key()), it.Value()
		switch {
		case name == "$and" || name == "$or" || name == "$nor":
			first := len(all)
			for kids := v.Iter(); kids.Next(); {
				add(kids.Value(), InEitherOrder(kids.Value(), meta))
			}
			all = append(all[:first], combined(name, all[first:]...))
		case name != meta && !strings.HasPrefix(name, meta+"."):
			add(condition(name, v), nil)
		case !query.IsOperators(v):
			add(condition(name, v), eitherOperand(name, "$eq", v, meta))
		default:
			var others doc.Ordered
			for ops := v.Iter(); ops.Next(); {
				if next := eitherOperand(name, string(ops.Key()), ops.Value(), meta); next != nil {
					add(nil, next)
				} else {
					others = append(others, doc.E{Name: string(ops.Key()), Value: ops.Value()})
				}
			}
			if others != nil {
				rest, _ := doc.Form2.Marshal(others) // they were encoded before
				add(condition(name, rest), nil)
			}
		}
	}
	if !changed {
		return nil
	}
	return combined("$and", all...)
}

// eitherOperand is InEitherOrder for one operator on a path.
func eitherOperand(path, operator string, operand doc.Raw, meta string) doc.Raw {
	var join string
	switch operator {
	case "$eq", "$in", "$all":
		join = "$or"
	case "$ne", "$nin":
		join = "$and"
	case "$not":
		if inner := InEitherOrder(condition(path, operand), meta); inner != nil {
			return combined("$nor", inner)
		}
	}
	if join == "" || isSorted(operand) || operator == "$all" && bytes.Contains(operand, []byte("$elemMatch")) {
		return nil
	}
	sorted := condition(operator, appendSorted(nil, operand))
	return combined(join, condition(path, condition(operator, operand)), condition(path, sorted))
}

func condition(name string, v doc.Raw) doc.Raw {
	return append(doc.AppendString(doc.AppendMapHead(nil, 1), name), v...)
}

func combined(operator string, filters ...doc.Raw) doc.Raw {
	return condition(operator, append(doc.AppendArrayHead(nil, len(filters)), slices.Concat(filters...)...))
}
