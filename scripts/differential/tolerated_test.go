package differential

import (
	"bytes"
	"fmt"
	"math"
	"math/big"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"go.mongodb.org/mongo-driver/v2/bson"
)

// leniency is a set of differences that a comparison ignores.
type leniency uint

const (
	negativeZero leniency = 1 << iota
	equalValues
	setOrder
	lastDigits
	fieldOrder
	errorCode
	unchanged
	unusedError
	splitCharacter
	textOfAny
	numberOfBinary
	earlyDate
	twoArrays
	partialWrite
	mongoPlan
)

// tolerated has a sentence of the manual for each difference.
var tolerated = map[leniency]string{
	negativeZero:   "There is no negative zero",
	equalValues:    "Of values that compare equal",
	setOrder:       "The order of groups, of the elements of a set",
	lastDigits:     "can differ in the last digits",
	fieldOrder:     "The position of a field that an upsert",
	errorCode:      "and so do some error codes",
	unchanged:      "An update that leaves a document unchanged is not counted as modified",
	unusedError:    "MongoDB's optimizer rejects some invalid constants",
	splitCharacter: "`$replaceAll` with an empty `find`",
	textOfAny:      "`$toString` also converts arrays",
	numberOfBinary: "`$convert` converts binary data to numbers",
	earlyDate:      "MongoDB 8.0 subtracts one more second",
	twoArrays:      "A compound index accepts a document with two different arrays",
	partialWrite:   "A multi-document update that fails",
	mongoPlan:      "MongoDB's own result depends on the index",
}

func TestToleratedDifferencesAreDocumented(t *testing.T) {
	manual := string(must(os.ReadFile("../../docs/mongodb.md")))
	for l := leniency(1); l <= mongoPlan; l <<= 1 {
		if tolerated[l] == "" || !strings.Contains(manual, tolerated[l]) {
			t.Errorf("the manual does not describe the difference %d: %q", l, tolerated[l])
		}
	}
}

// compare reports whether two results agree, and what it had to ignore for that.
func compare(op *operation, ours, theirs result) (ignored leniency, agree bool) {
	if ours.code != 0 || theirs.code != 0 {
		const internalError, unknownError, parallelArrays = 1, 8, 171
		if ours.code == theirs.code {
			return 0, true
		} else if theirs.code == parallelArrays {
			return twoArrays, true
		}
		return errorCode, theirs.code != 0 && !slices.Contains([]int{0, internalError, unknownError}, ours.code)
	}
	if op.unordered {
		byBytes := func(a, b bson.RawValue) int { return bytes.Compare(a.Value, b.Value) }
		ours.values, theirs.values = slices.SortedFunc(slices.Values(ours.values), byBytes), slices.SortedFunc(slices.Values(theirs.values), byBytes)
	}
	allowed := op.open | negativeZero
	equal := func(l leniency) bool {
		x, y := texts(ours.values, l), texts(theirs.values, l)
		if op.unordered {
			slices.Sort(x)
			slices.Sort(y)
		}
		return slices.Equal(x, y)
	}
	if slices.EqualFunc(ours.values, theirs.values, bson.RawValue.Equal) || equal(0) {
		return 0, true
	}
	if !equal(allowed) {
		// MongoDB also counts a document as modified if an array was sorted already, $slice drops what was pushed,
		// an unset element was null, or arithmetic turns 0 into -0 or NaN into NaN.
		if x, y := ours.values, theirs.values; op.command != nil && op.command[0].Key == "update" && len(x) == 2 && len(y) == 2 && x[0].Equal(y[0]) {
			return unchanged, x[1].AsInt64() < y[1].AsInt64() && countedAnyway.MatchString(show(op.command))
		}
		return 0, false
	}
	for l := leniency(1); l <= allowed; l <<= 1 {
		if equal(allowed &^ l) {
			allowed &^= l
		}
	}
	return allowed, true
}

var countedAnyway = regexp.MustCompile(`\$(inc|mul|slice|sort|unset):`)

func texts(values []bson.RawValue, l leniency) []string {
	all := make([]string, len(values))
	for i, v := range values {
		all[i] = text(v, l)
	}
	return all
}

// foldStrings makes the generator's strings equal if one of its collations does.
var foldStrings = strings.NewReplacer("A", "a", "B", "b", "É", "e", "é", "e")

// text writes a value with its type. Values that differ only in what l ignores have the same text. The arrays
// whose order is unspecified are in fields named "set".
func text(v bson.RawValue, l leniency) string {
	switch v.Type {
	case bson.TypeEmbeddedDocument:
		var parts []string
		for _, e := range must(v.Document().Elements()) {
			value := text(e.Value(), l)
			if set, ok := e.Value().ArrayOK(); ok && e.Key() == "set" && l&setOrder != 0 {
				value = fmt.Sprint(slices.Sorted(slices.Values(texts(must(set.Values()), l))))
			}
			parts = append(parts, e.Key()+": "+value)
		}
		if l&fieldOrder != 0 {
			slices.Sort(parts)
		}
		return "{" + strings.Join(parts, ", ") + "}"
	case bson.TypeArray:
		return "[" + strings.Join(texts(must(v.Array().Values()), l), ", ") + "]"
	case bson.TypeString:
		if l&equalValues != 0 {
			return strconv.Quote(foldStrings.Replace(v.StringValue()))
		}
		return strconv.Quote(v.StringValue())
	case bson.TypeInt32:
		return number(strconv.Itoa(int(v.Int32())), "", l)
	case bson.TypeInt64:
		return number(strconv.FormatInt(v.Int64(), 10), "L", l)
	case bson.TypeDouble:
		if f := v.Double(); f == math.Trunc(f) && math.Abs(f) < 1e20 {
			return number(strconv.FormatFloat(f, 'f', 0, 64), "f", l)
		}
		return number(strconv.FormatFloat(v.Double(), 'g', -1, 64), "f", l)
	case bson.TypeDecimal128:
		return number(v.Decimal128().String(), "m", l)
	case bson.TypeDateTime:
		return fmt.Sprintf("Date(%d)", v.DateTime())
	}
	return v.String()
}

func number(digits, suffix string, l leniency) string {
	if l == 0 {
		return digits + suffix
	}
	f, _, err := big.ParseFloat(strings.TrimSuffix(digits, "inity"), 10, 128, big.ToNearestEven) // fails for NaN
	if l&negativeZero != 0 && err == nil && f.Sign() == 0 {
		digits = strings.TrimPrefix(digits, "-")
		f.Abs(f)
	}
	switch {
	case err != nil:
	case l&lastDigits != 0 && (suffix == "f" || suffix == "m" || l&equalValues != 0):
		digits = f.Text('g', 11)
	case l&equalValues != 0:
		digits = f.Text('g', 34)
	}
	if l&equalValues != 0 {
		return digits
	}
	return digits + suffix
}
