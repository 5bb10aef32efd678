package query

import (
	"slices"
	"strings"

	"github.com/impossibledb/idb/client/doc"
)

// ComparesText reports whether a collation may change the result of anything that was parsed with these options,
// which come from Shared. It covers filters, expressions and the key of an Incremental.
func (o Options) ComparesText() bool { return o.allowance.comparesText }

var (
	// comparisons compare their first argument with the second, or with its elements.
	comparisons = strings.Fields("$eq $ne $lt $lte $gt $gte $cmp $in $indexOfArray")
	// orderings compare the elements of their arguments with one another.
	orderings = strings.Fields(`$min $max $minN $maxN $sortArray
		$setUnion $setIntersection $setDifference $setEquals $setIsSubset`)
	// textless operators never return a string. One that is missing here only counts as if it might.
	textless = strings.Fields(`$eq $ne $lt $lte $gt $gte $cmp $in $and $or $not $isArray $isNumber $regexMatch
		$abs $add $subtract $multiply $divide $mod $ceil $floor $round $trunc $pow $sqrt $exp $ln $log $log10
		$sum $avg $size $range $strLenBytes $strLenCP $strcasecmp $indexOfArray $indexOfBytes $indexOfCP
		$year $month $week $dayOfYear $dayOfMonth $dayOfWeek $isoWeekYear $isoWeek $isoDayOfWeek
		$hour $minute $second $millisecond $dateTrunc $dateAdd $dateSubtract $dateDiff $dateToParts $dateFromParts`)
)

// noteCall records a call that may compare two strings.
func (p *parser) noteCall(x *expr) {
	switch name := x.op.name; {
	case slices.Contains(comparisons, name):
		p.noteText(x.args[0].mayHaveText() && x.args[1].mayHaveText())
	case (name == "$min" || name == "$max") && len(x.args) == 2:
		p.noteText(x.args[0].mayHaveText() && x.args[1].mayHaveText())
	case slices.Contains(orderings, name):
		p.noteText(slices.ContainsFunc(x.args, (*expr).mayHaveText))
	}
}

func (p *parser) noteText(compared bool) {
	if compared {
		p.allowance.comparesText = true
	}
}

// mayHaveText reports whether an expression's value may be or contain a string. x may be nil.
func (x *expr) mayHaveText() bool {
	switch {
	case x == nil:
		return false
	case x.shape == shapeValue:
		return containsText(x.value)
	case x.shape == shapeObject || x.shape == shapeArray:
		return slices.ContainsFunc(x.args, (*expr).mayHaveText)
	}
	return x.shape != shapeCall || !slices.Contains(textless, x.op.name)
}

// mayCollide reports whether a collation may make two different values of a group's key equal.
func (x *expr) mayCollide() bool {
	switch {
	case x.isConstant():
		return false
	case x.shape == shapeObject || x.shape == shapeArray:
		return slices.ContainsFunc(x.args, (*expr).mayCollide)
	case x.shape == shapeCall && x.op.name == "$dateToString": // dates in one format differ in their digits
		return slices.ContainsFunc(x.args[1:], func(arg *expr) bool { return !arg.isConstant() })
	}
	return x.mayHaveText()
}

func containsText(v doc.Raw) bool {
	switch v.Kind() {
	case doc.KindString, doc.KindSymbol:
		return true
	case doc.KindArray, doc.KindMap:
		for it := v.Iter(); it.Next(); {
			if containsText(it.Value()) {
				return true
			}
		}
	}
	return false
}
