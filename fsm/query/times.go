package query

import (
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/txn/hlc"
)

// The timestamps from 1987 to 2527. A current Unix time lies outside them in every unit, so it is not mistaken for one.
const (
	minTimestamp = 1 << 55
	maxTimestamp = 1 << 60
)

// isTime reports whether the path is the system field _createdAt or _updatedAt.
func (p *path) isTime() bool {
	return (p.kept == keptCreated || p.kept == keptUpdated) && len(p.names) == 1
}

// dateOf converts the other forms in which reads return these fields: an RFC 3339 string, and a timestamp as an
// integer, as decimal digits or as it prints. It returns nil for any other value.
func dateOf(v doc.Raw) doc.Raw {
	n, isInteger := v.Int()
	if text, ok := v.Str(); ok {
		if date, _, hasCounter := strings.Cut(text, "Z+"); hasCounter {
			text = date + "Z"
		}
		date, err := time.Parse(time.RFC3339Nano, text)
		if err == nil {
			return doc.AppendTime(nil, date)
		}
		n, err = strconv.ParseInt(text, 10, 64)
		isInteger = err == nil
	}
	if !isInteger || n != 0 && (n < minTimestamp || n >= maxTimestamp) {
		return nil
	}
	return doc.AppendTime(nil, hlc.Timestamp(n).Time())
}

// withDates extends a comparison or an $in of a time to the dates that its operand stands for. The literal
// comparison remains, because a pipeline stage can give the field any type.
func withDates(literal *node, operand doc.Raw) *node {
	if !literal.path.isTime() {
		return literal
	}
	dated := *literal
	if literal.op == opIn {
		all := *literal.list
		all.values = slices.Clone(all.values)
		for it := operand.Iter(); it.Next(); {
			if date := dateOf(it.Value()); date != nil {
				all.values = append(all.values, date)
			}
		}
		slices.SortFunc(all.values, doc.CompareOrdered)
		all.values = slices.CompactFunc(all.values, doc.Raw.Equal)
		dated.list = &all
		return &dated
	}
	dated.value = dateOf(operand)
	if dated.value == nil {
		return literal
	}
	dated.class = classTime
	return &node{op: opOr, kids: []*node{&dated, literal}, dated: true}
}
