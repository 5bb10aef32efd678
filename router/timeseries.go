package router

import (
	"bytes"
	"slices"
	"strings"

	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/query"
	"github.com/impossibledb/idb/placement"
)

// As in MongoDB, a time series stores the objects in its metaField with their fields sorted by name. So a source is
// one series, whatever order its writer uses.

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

// SeriesFilter returns a filter that compares a time series' metaField with each object both as it is written and
// sorted. Earlier versions and a transaction's own writes are not sorted. The result is nil if the filter needs no
// change. The filter must be valid; c may be nil.
func SeriesFilter(c *placement.Collection, filter doc.Raw) doc.Raw {
	meta, order := c.SeriesMeta()
	if order == placement.MetaUnsorted {
		return nil
	}
	return inEitherOrder(filter, meta)
}

func inEitherOrder(filter doc.Raw, meta string) doc.Raw {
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
				add(kids.Value(), inEitherOrder(kids.Value(), meta))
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

// eitherOperand is inEitherOrder for one operator on a path.
func eitherOperand(path, operator string, operand doc.Raw, meta string) doc.Raw {
	var join string
	switch operator {
	case "$eq", "$in", "$all":
		join = "$or"
	case "$ne", "$nin":
		join = "$and"
	case "$not":
		if inner := inEitherOrder(condition(path, operand), meta); inner != nil {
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
