package query

import (
	"errors"
	"math"
	"math/big"
	"slices"
	"strconv"
	"strings"

	"github.com/impossibledb/idb/client/doc"
)

// The naive updater follows MongoDB's documentation on plain Go values: it writes
// every path out, element by element, then changes one value after the other. It
// shares nothing with the package but the naive evaluator of filters.

var errNaive = errors.New("refused")

// naiveChange is one operator on one path that leads to one value.
type naiveChange struct {
	path []string
	op   string
	with any
	// field is the update's, as it is written.
	field string
}

// naiveUpdate answers the changed document. position is what $ means; below 0: none.
func naiveUpdate(update, filters doc.Ordered, before doc.Ordered, position int, insert bool) (doc.Ordered, error) {
	if naiveClash(update) {
		return nil, errNaive
	}
	var todo []naiveChange
	type element struct {
		path []string
		of   string // the field of the update that goes through it
	}
	var through []element
	byOperator := map[string]bool{} // whether the paths continue below a value with $[] or $[name]
	for _, op := range update {
		for _, f := range op.Value.(doc.Ordered) {
			names := strings.Split(f.Name, ".")
			if i := slices.Index(names, "$"); i >= 0 {
				if position < 0 || slices.Contains(names[i+1:], "$") {
					return nil, errNaive
				}
				names[i] = strconv.Itoa(position)
			}
			if op.Name == "$rename" {
				to := strings.Split(f.Value.(string), ".")
				v, err := naiveSource(before, names)
				if err != nil {
					return nil, err
				}
				if v != any(absent{}) {
					todo = append(todo, naiveChange{names, "$unset", nil, f.Name}, naiveChange{to, "$rename", v, f.Name})
				}
				continue
			}
			paths, err := naiveExpand(before, nil, names, filters)
			if err != nil {
				return nil, err
			}
			for _, path := range paths {
				todo = append(todo, naiveChange{path, op.Name, f.Value, f.Name})
			}
			for i, name := range names {
				each := strings.HasPrefix(name, "$[")
				parents, err := naiveExpand(before, nil, names[:i], filters)
				if err != nil {
					return nil, err
				}
				for _, path := range parents {
					parent := strings.Join(path, ".")
					if other, ok := byOperator[parent]; ok && other != each {
						return nil, errNaive
					}
					byOperator[parent] = each
					through = append(through, element{path, f.Name})
				}
			}
		}
	}
	slices.SortStableFunc(todo, func(a, b naiveChange) int { return slices.CompareFunc(a.path, b.path, naiveNames) })
	for i := range todo {
		for _, other := range todo[:i] {
			if n := min(len(other.path), len(todo[i].path)); slices.Equal(other.path[:n], todo[i].path[:n]) {
				return nil, errNaive
			}
		}
	}
	// A value that one field goes through is not another one's to change, even if the first finds
	// nothing in it.
	for _, c := range todo {
		for _, x := range through {
			if x.of != c.field && len(c.path) <= len(x.path) && slices.Equal(c.path, x.path[:len(c.path)]) {
				return nil, errNaive
			}
		}
	}
	var v any = before
	for _, c := range todo {
		if c.op == "$setOnInsert" && !insert {
			continue
		}
		var err error
		if v, err = naiveSet(v, c.path, c, false); err != nil {
			return nil, err
		}
	}
	return v.(doc.Ordered), nil
}

// naiveClash says whether the paths as they are written already get in each other's
// way: one lies in another, or an array's elements are named in both ways.
func naiveClash(update doc.Ordered) bool {
	var all [][]string
	for _, op := range update {
		for _, f := range op.Value.(doc.Ordered) {
			all = append(all, strings.Split(f.Name, "."))
			if op.Name == "$rename" {
				all = append(all, strings.Split(f.Value.(string), "."))
			}
		}
	}
	for i, a := range all {
		for _, b := range all[:i] {
			same := 0
			for same < min(len(a), len(b)) && a[same] == b[same] {
				same++
			}
			if same == min(len(a), len(b)) || strings.HasPrefix(a[same], "$[") != strings.HasPrefix(b[same], "$[") {
				return true
			}
		}
	}
	return false
}

// naiveNames is the order of new fields; the names of the test are single digits
// and letters.
func naiveNames(a, b string) int { return strings.Compare(a, b) }

// naiveExpand writes out the elements that $[] and $[name] mean.
func naiveExpand(v any, before, names []string, filters doc.Ordered) ([][]string, error) {
	if len(names) == 0 {
		return [][]string{before}, nil
	}
	name := names[0]
	if !strings.HasPrefix(name, "$[") {
		return naiveExpand(naiveMember(v, name), append(slices.Clone(before), name), names[1:], filters)
	}
	array, ok := v.([]any)
	if !ok {
		return nil, errNaive
	}
	var all [][]string
	for i, element := range array {
		if name != "$[]" {
			identifier := strings.Trim(name, "$[]")
			filter := filters[slices.IndexFunc(filters, func(f doc.E) bool { return f.Name == identifier })].Value.(doc.Ordered)
			if !naiveMatch(filter, doc.Ordered{{Name: identifier, Value: element}}) {
				continue
			}
		}
		paths, err := naiveExpand(element, append(slices.Clone(before), strconv.Itoa(i)), names[1:], filters)
		if err != nil {
			return nil, err
		}
		all = append(all, paths...)
	}
	return all, nil
}

func naiveMember(v any, name string) any {
	if array, ok := v.([]any); ok {
		if i, err := strconv.Atoi(name); err == nil && i < len(array) {
			return array[i]
		}
		return absent{}
	}
	m, _ := v.(doc.Ordered)
	for _, f := range m {
		if f.Name == name {
			return f.Value
		}
	}
	return absent{}
}

// naiveSource is the value that a $rename moves.
func naiveSource(v any, names []string) (any, error) {
	inArray := false
	for _, name := range names {
		_, isArray := v.([]any)
		if _, err := strconv.Atoi(name); isArray && err != nil || !isArray && naiveClass(v) != "map" {
			return nil, errNaive
		}
		inArray = inArray || isArray
		if v = naiveMember(v, name); v == any(absent{}) {
			return v, nil
		}
	}
	if inArray {
		return nil, errNaive
	}
	return v, nil
}

// naiveSet changes the value behind a path, and answers the value around it.
func naiveSet(v any, path []string, c naiveChange, inArray bool) (any, error) {
	if len(path) == 0 {
		if inArray && c.op == "$rename" {
			return nil, errNaive
		}
		return naiveChanged(v, c)
	}
	makes := !slices.Contains([]string{"$unset", "$pull", "$pullAll", "$pop"}, c.op)
	switch at := v.(type) {
	case absent:
		if !makes {
			return v, nil
		}
		inner, err := naiveSet(absent{}, path[1:], c, inArray)
		return doc.Ordered{{Name: path[0], Value: inner}}, err
	case doc.Ordered:
		for i := range at {
			if at[i].Name != path[0] {
				continue
			}
			inner, err := naiveSet(at[i].Value, path[1:], c, inArray)
			out := slices.Clone(at)
			if out[i].Value = inner; inner == any(absent{}) {
				out = slices.Delete(out, i, i+1)
			}
			return out, err
		}
		inner, err := naiveSet(absent{}, path[1:], c, inArray)
		if inner == any(absent{}) {
			return at, err
		}
		return append(slices.Clone(at), doc.E{Name: path[0], Value: inner}), err
	case []any:
		i, err := strconv.Atoi(path[0])
		if err != nil {
			break
		}
		if i >= len(at) && !makes {
			return at, nil
		}
		out := slices.Clone(at)
		for len(out) < i {
			out = append(out, nil)
		}
		if i == len(out) {
			out = append(out, absent{})
		}
		if out[i], err = naiveSet(out[i], path[1:], c, true); out[i] == any(absent{}) {
			out[i] = nil
		}
		return out, err
	}
	if c.op == "$unset" {
		return v, nil
	}
	return nil, errNaive
}

// naiveChanged is what an operator makes of a value.
func naiveChanged(old any, c naiveChange) (any, error) {
	there := old != any(absent{})
	array, isArray := old.([]any)
	array = slices.Clone(array)
	options, _ := c.with.(doc.Ordered)
	option := func(name string) any { return naiveMember(options, name) }
	equals := func(a any) func(any) bool { return func(b any) bool { return naiveCompare(a, b) == 0 } }
	switch c.op {
	case "$set", "$setOnInsert", "$rename":
		return c.with, nil
	case "$unset":
		return absent{}, nil
	case "$min":
		if there && naiveCompare(c.with, old) >= 0 {
			return old, nil
		}
		return c.with, nil
	case "$max":
		if there && naiveCompare(c.with, old) <= 0 {
			return old, nil
		}
		return c.with, nil
	case "$inc", "$mul":
		if !there {
			if c.op == "$inc" {
				return c.with, nil
			}
			old = int64(0)
		}
		v, err := naiveArithmetic(c.op, old, c.with)
		if _, isDecimal := old.(doc.Decimal); err == nil && isDecimal && naiveCompare(v, old) == 0 {
			return old, nil // 1.50 times 1.0 stays 1.50
		}
		return v, err
	case "$bit":
		if !there {
			old = int64(0)
		}
		n, wide, ok := naiveInt(old)
		if !ok {
			return nil, errNaive
		}
		for _, f := range options {
			by, byWide, _ := naiveInt(f.Value)
			wide = wide || byWide
			switch f.Name {
			case "and":
				n &= by
			case "or":
				n |= by
			case "xor":
				n ^= by
			}
		}
		return naiveWhole(n, wide), nil
	}
	if !there && (c.op == "$push" || c.op == "$addToSet") {
		array, isArray = []any{}, true
	}
	if !there && !isArray {
		return old, nil
	}
	if !isArray {
		return nil, errNaive
	}
	switch c.op {
	case "$pop":
		if len(array) > 0 && c.with == any(int64(1)) {
			return array[:len(array)-1], nil
		}
		return array[min(1, len(array)):], nil
	case "$pullAll":
		return slices.DeleteFunc(array, func(v any) bool { return slices.ContainsFunc(c.with.([]any), equals(v)) }), nil
	case "$pull":
		return slices.DeleteFunc(array, func(v any) bool {
			element, isMap := v.(doc.Ordered)
			switch {
			case options == nil:
				return equals(v)(c.with)
			case len(options) > 0 && options[0].Name[0] == '$':
				return naiveMatch(doc.Ordered{{Name: "e", Value: options}}, doc.Ordered{{Name: "e", Value: v}})
			}
			return isMap && naiveMatch(options, element)
		}), nil
	case "$addToSet":
		values := []any{c.with}
		if each, ok := option("$each").([]any); ok {
			values = each
		}
		for _, v := range values {
			if !slices.ContainsFunc(array, equals(v)) {
				array = append(array, v)
			}
		}
		return array, nil
	}
	each, ok := option("$each").([]any) // of $push
	if !ok {
		return append(array, c.with), nil
	}
	at := len(array)
	if n, ok := option("$position").(int64); ok && n >= 0 {
		at = min(at, int(n))
	} else if ok {
		at = max(0, at+int(n))
	}
	array = slices.Insert(array, at, each...)
	switch by := option("$sort").(type) {
	case int64:
		slices.SortStableFunc(array, func(a, b any) int { return int(by) * naiveCompare(a, b) })
	case doc.Ordered:
		field := func(v any) any {
			m, _ := v.(doc.Ordered)
			if v = naiveMember(m, by[0].Name); v == any(absent{}) {
				return nil
			}
			return v
		}
		slices.SortStableFunc(array, func(a, b any) int { return int(by[0].Value.(int64)) * naiveCompare(field(a), field(b)) })
	}
	if n, ok := option("$slice").(int64); ok && n >= 0 {
		array = array[:min(len(array), int(n))]
	} else if ok {
		array = array[max(0, len(array)+int(n)):]
	}
	return array, nil
}

func naiveInt(v any) (n int64, wide, ok bool) {
	switch v := v.(type) {
	case int64:
		return v, v != int64(int32(v)), true
	case doc.Long:
		return int64(v), true, true
	}
	return 0, false, false
}

func naiveWhole(n int64, wide bool) any {
	if wide {
		return doc.Long(n)
	}
	return n
}

func naiveArithmetic(op string, a, b any) (any, error) {
	if naiveClass(a) != "number" {
		return nil, errNaive
	}
	_, decimalA := a.(doc.Decimal)
	_, decimalB := b.(doc.Decimal)
	x, wideA, intA := naiveInt(a)
	y, wideB, intB := naiveInt(b)
	switch {
	case decimalA || decimalB:
		return naiveDecimal(op, a, b), nil
	case intA && intB:
		result := new(big.Int).Add(big.NewInt(x), big.NewInt(y))
		if op == "$mul" {
			result.Mul(big.NewInt(x), big.NewInt(y))
		}
		if !result.IsInt64() {
			return nil, errNaive
		}
		return naiveWhole(result.Int64(), wideA || wideB), nil
	case op == "$mul":
		return naiveFloat(a) * naiveFloat(b), nil
	}
	return naiveFloat(a) + naiveFloat(b), nil
}

func naiveFloat(v any) float64 {
	if n, _, ok := naiveInt(v); ok {
		return float64(n)
	}
	if d, ok := v.(doc.Decimal); ok {
		f, _ := strconv.ParseFloat(d.String(), 64)
		return f
	}
	return v.(float64)
}

// naiveDecimal computes with digits and an exponent, as on paper.
func naiveDecimal(op string, a, b any) any {
	decimal := func(text string) any {
		d, err := doc.ParseDecimal(text)
		if err != nil {
			panic(err)
		}
		return d
	}
	x, y := naiveFloat(a), naiveFloat(b)
	if special := x + y; math.IsNaN(special) || math.IsInf(special, 0) {
		if op == "$mul" {
			special = x * y
		}
		return decimal(strconv.FormatFloat(special, 'g', -1, 64))
	}
	digits := func(v any) (*big.Int, int) {
		var text string
		switch v := v.(type) {
		case float64:
			text = strconv.FormatFloat(v, 'e', 14, 64)
			if v == 0 {
				text = "0"
			}
		case doc.Decimal:
			text = v.String()
		default:
			n, _, _ := naiveInt(v)
			text = strconv.FormatInt(n, 10)
		}
		text, exponent, _ := strings.Cut(strings.ToLower(text), "e")
		exp, _ := strconv.Atoi(exponent)
		whole, fraction, _ := strings.Cut(text, ".")
		n, _ := new(big.Int).SetString(whole+fraction, 10)
		return n, exp - len(fraction)
	}
	n, expN := digits(a)
	k, expK := digits(b)
	if op == "$mul" {
		return decimal(n.Mul(n, k).String() + "e" + strconv.Itoa(expN+expK))
	}
	for ; expN > expK; expN-- {
		n.Mul(n, big.NewInt(10))
	}
	for ; expK > expN; expK-- {
		k.Mul(k, big.NewInt(10))
	}
	return decimal(n.Add(n, k).String() + "e" + strconv.Itoa(expN))
}
