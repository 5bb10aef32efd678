package query

import (
	"bytes"
	"slices"
	"strings"

	"github.com/impossibledb/idb/client/doc"
)

func init() {
	register([]operator{
		{name: "$arrayElemAt", min: 2, max: 2, run: opArrayElemAt},
		{name: "$first", min: 1, max: 1, run: opEnd},
		{name: "$last", min: 1, max: 1, run: opEnd},
		{name: "$concatArrays", max: -1, run: opConcatArrays},
		{name: "$isArray", min: 1, max: 1, run: func(e *evaluator, _ *expr, args []doc.Raw) (doc.Raw, error) {
			return e.bool(args[0].Kind() == doc.KindArray), nil
		}},
		{name: "$size", min: 1, max: 1, run: opArraySize},
		{name: "$in", min: 2, max: 2, run: opInArray},
		{name: "$indexOfArray", min: 2, max: 4, run: opIndexOfArray},
		{name: "$reverseArray", min: 1, max: 1, run: opReverse},
		{name: "$slice", min: 2, max: 3, run: opSlice},
		{name: "$range", min: 2, max: 3, run: opRange},
		{name: "$arrayToObject", min: 1, max: 1, run: opArrayToObject},
		{name: "$sortArray", parse: parseSortArray, run: opSortArray},
		{name: "$zip", parse: parseZip, run: opZip},
		{name: "$firstN", parse: parseN, run: opN},
		{name: "$lastN", parse: parseN, run: opN},
		{name: "$maxN", parse: parseN, run: opN},
		{name: "$minN", parse: parseN, run: opN},
		{name: "$map", parse: parseMap, lazy: opMap},
		{name: "$filter", parse: parseFilterArray, lazy: opFilter},
		{name: "$reduce", parse: parseReduce, lazy: opReduce},
		{name: "$let", parse: parseLet, lazy: opLet},
	})
}

func opArrayElemAt(e *evaluator, x *expr, args []doc.Raw) (doc.Raw, error) {
	array, at := args[0], args[1]
	switch {
	case anyNullish(args):
		return null, nil
	case array.Kind() != doc.KindArray:
		return nil, x.at.failed(28689, "$arrayElemAt takes an array, not %s", array.Kind().Phrase())
	case !isNumber(at):
		return nil, x.at.failed(28690, "the index must be a number, not %s", at.Kind().Phrase())
	}
	i, ok := wholeNumber(at)
	if !ok || i != int64(int32(i)) {
		return nil, x.at.failed(28691, "the index must be a whole number of 32 bits, not %s", show(at))
	}
	if i < 0 {
		i += int64(array.Len())
	}
	return e.element(array, int(i)), nil
}

// opEnd is $first and $last.
func opEnd(_ *evaluator, x *expr, args []doc.Raw) (doc.Raw, error) {
	switch {
	case args[0].Kind() != doc.KindArray:
		return x.mismatch(args[0], 28689, "an array")
	case x.op.name == "$first":
		v, _ := doc.Element(args[0], 0)
		return v, nil
	}
	v, _ := doc.Element(args[0], args[0].Len()-1)
	return v, nil
}

// items are an array's elements.
func items(v doc.Raw) []doc.Raw {
	out := make([]doc.Raw, 0, v.Len())
	for it := v.Iter(); it.Next(); {
		out = append(out, it.Value())
	}
	return out
}

func opConcatArrays(e *evaluator, x *expr, args []doc.Raw) (doc.Raw, error) {
	for _, v := range args {
		if v.Kind() != doc.KindArray {
			return x.mismatch(v, 28664, "arrays")
		}
	}
	return e.concat(args), nil
}

// concat makes one array of the elements of several.
func (e *evaluator) concat(arrays []doc.Raw) doc.Raw {
	n, size := 0, headBytes
	for _, v := range arrays {
		n, size = n+v.Len(), size+len(v)
	}
	out := e.alloc(size)
	if out == nil {
		return null
	}
	out = doc.AppendArrayHead(out, n)
	for _, v := range arrays {
		it := v.Iter()
		out = append(out, v[it.End():]...)
	}
	return out
}

func opArraySize(e *evaluator, x *expr, args []doc.Raw) (doc.Raw, error) {
	if args[0].Kind() != doc.KindArray {
		return nil, x.at.failed(17124, "$size takes an array, not %s", phrase(args[0]))
	}
	return e.int(int64(args[0].Len())), nil
}

// phrase names a value's kind, also of one that is missing.
func phrase(v doc.Raw) string {
	if v == nil {
		return "a missing value"
	}
	return v.Kind().Phrase()
}

func opInArray(e *evaluator, x *expr, args []doc.Raw) (doc.Raw, error) {
	if args[1].Kind() != doc.KindArray {
		return nil, x.at.failed(40081, "$in looks in an array, not in %s", phrase(args[1]))
	}
	if members, _ := x.extra.(map[string]struct{}); members != nil && !nullish(args[0]) {
		start := len(e.buf)
		v := e.collated(args[0])
		key := len(e.buf)
		e.buf = doc.AppendOrderedKey(e.buf, v)
		_, there := members[string(e.buf[key:])]
		e.buf = e.buf[:start]
		return e.bool(there), nil
	}
	for it := args[1].Iter(); it.Next(); {
		if e.compare(args[0], it.Value()) == 0 { // also after a failure
			return yes, nil
		}
	}
	return no, nil
}

func opIndexOfArray(e *evaluator, x *expr, args []doc.Raw) (doc.Raw, error) {
	array := args[0]
	if array.Kind() != doc.KindArray {
		return x.mismatch(array, 40090, "an array")
	}
	from, to, err := x.searchRange(args[2:], int64(array.Len()))
	if err != nil {
		return nil, err
	}
	i := int64(0)
	for it := array.Iter(); it.Next() && i < to; i++ {
		if i >= from && e.compare(args[1], it.Value()) == 0 {
			return e.int(i), nil
		}
	}
	return e.int(-1), nil
}

// searchRange reads where a search in size items begins and ends. Both arguments are optional.
func (x *expr) searchRange(args []doc.Raw, size int64) (from, to int64, err error) {
	notWhole, negative := int32(40096), int32(40097)
	if x.op.name == "$indexOfArray" {
		notWhole, negative = 9711600, 9711601
	}
	ends := [2]int64{0, size}
	for i, v := range args {
		n, ok := wholeNumber(v)
		if !ok || n != int64(int32(n)) {
			return 0, 0, x.at.failed(notWhole, "%s begins and ends at whole numbers, not at %s", x.op.name, showOr(v))
		}
		if n < 0 {
			return 0, 0, x.at.failed(negative, "%s begins and ends at indexes from 0, not at %d", x.op.name, n)
		}
		ends[i] = n
	}
	return ends[0], min(ends[1], size), nil
}

func showOr(v doc.Raw) string {
	if v == nil {
		return "a missing value"
	}
	return show(v)
}

func opReverse(e *evaluator, x *expr, args []doc.Raw) (doc.Raw, error) {
	if args[0].Kind() != doc.KindArray {
		return x.mismatch(args[0], 34435, "an array")
	}
	all := e.items(args[0])
	slices.Reverse(all)
	return e.array(all), nil
}

func opSlice(e *evaluator, x *expr, args []doc.Raw) (doc.Raw, error) {
	if anyNullish(args[:2]) {
		return null, nil
	}
	array := args[0]
	if array.Kind() != doc.KindArray {
		return nil, x.at.failed(28724, "$slice takes an array, not %s", array.Kind().Phrase())
	}
	var n [2]int64
	for i, v := range args[1:] {
		if nullish(v) {
			return null, nil
		}
		if !isNumber(v) {
			return nil, x.at.failed(28725+int32(2*i), "$slice takes numbers behind the array, not %s", v.Kind().Phrase())
		}
		var ok bool
		if n[i], ok = wholeNumber(v); !ok || n[i] != int64(int32(n[i])) {
			return nil, x.at.failed(28726+int32(2*i), "$slice takes whole numbers of 32 bits behind the array, not %s", show(v))
		}
	}
	size := int64(array.Len())
	from, to := int64(0), n[0]
	switch {
	case len(args) == 3 && n[1] <= 0:
		return nil, x.at.failed(28729, "$slice takes a number of elements above 0, not %d", n[1])
	case len(args) == 3:
		if from = n[0]; from < 0 {
			from = max(0, size+from)
		}
		to = from + n[1]
	case n[0] < 0:
		from, to = max(0, size+n[0]), size
	}
	return e.part(array, min(from, size), min(to, size)), nil
}

// maxRange is the most elements that $range makes.
const maxRange = 5_000_000

func opRange(e *evaluator, x *expr, args []doc.Raw) (doc.Raw, error) {
	n := [3]int64{2: 1}
	for i, v := range args {
		code := 34443 + int32(2*i)
		if !isNumber(v) {
			return nil, x.at.failed(code, "$range takes numbers, not %s", phrase(v))
		}
		var ok bool
		if n[i], ok = wholeNumber(v); !ok || n[i] != int64(int32(n[i])) {
			return nil, x.at.failed(code+1, "$range takes whole numbers of 32 bits, not %s", show(v))
		}
	}
	from, to, step := n[0], n[1], n[2]
	if step == 0 {
		return nil, x.at.failed(34449, "$range cannot go on by 0")
	}
	count := int64(0)
	if step > 0 && from < to {
		count = (to - from + step - 1) / step
	} else if step < 0 && from > to {
		count = (from - to - step - 1) / -step
	}
	if count > maxRange {
		return nil, x.at.failed(codeMemory, "$range would make %d numbers, at most %d are allowed", count, maxRange)
	}
	e.steps += int(count) / 4
	const intBytes = 5 // of 32 bits
	out := e.alloc(headBytes + int(count)*intBytes)
	if out == nil || !e.spend(int(count)*intBytes) {
		return nil, e.err
	}
	out = doc.AppendArrayHead(out, int(count))
	for range count {
		out = doc.AppendInt(out, from)
		from += step
	}
	return out, nil
}

func opArrayToObject(e *evaluator, x *expr, args []doc.Raw) (doc.Raw, error) {
	array := args[0]
	if array.Kind() != doc.KindArray {
		return x.mismatch(array, 40386, "an array")
	}
	if !e.borrow(entryBytes * array.Len()) {
		return nil, e.err
	}
	var out fieldList
	var first doc.Kind
	for it, i := array.Iter(), 0; it.Next(); i++ {
		v := it.Value()
		kind := v.Kind()
		if i == 0 {
			first = kind
		}
		var name, value doc.Raw
		var wrongName, zero int32
		switch {
		case first != doc.KindArray && first != doc.KindMap:
			return nil, x.at.failed(40398, "$arrayToObject takes pairs, or documents of k and v, not %s", kind.Phrase())
		case kind != first && first == doc.KindMap:
			return nil, x.at.failed(40391, "the first element is a document, element %d %s", i, kind.Phrase())
		case kind != first:
			return nil, x.at.failed(40396, "the first element is an array, element %d %s", i, kind.Phrase())
		case kind == doc.KindArray:
			if v.Len() != 2 {
				return nil, x.at.failed(40397, "a pair has two elements, not %d", v.Len())
			}
			name, _ = doc.Element(v, 0)
			value, _ = doc.Element(v, 1)
			wrongName, zero = 40395, 4940400
		default:
			if v.Len() != 2 {
				return nil, x.at.failed(40392, "a document here has the fields k and v, not %d", v.Len())
			}
			var ok, ok2 bool
			name, ok = doc.Field(v, "k")
			value, ok2 = doc.Field(v, "v")
			if !ok || !ok2 {
				return nil, x.at.failed(40393, "a document here has the fields k and v, this one has not")
			}
			wrongName, zero = 40394, 4940401
		}
		text, ok := name.Text()
		if !ok {
			return nil, x.at.failed(wrongName, "the name of a field is a string, not %s", name.Kind().Phrase())
		}
		if bytes.IndexByte(text, 0) >= 0 {
			return nil, x.at.failed(zero, "the name of a field cannot have a zero byte")
		}
		out.set(text, value)
	}
	return out.make(e), nil
}

// fieldList is the fields of a map that is being made.
type fieldList struct {
	pairs []pair
	index map[string]int // once there are many
}

// set adds a field, or gives the one of this name another value.
func (l *fieldList) set(name []byte, v doc.Raw) {
	if i := l.find(name); i >= 0 {
		l.pairs[i].value = v
		return
	}
	if l.index != nil {
		l.index[string(name)] = len(l.pairs)
	}
	l.pairs = append(l.pairs, pair{name, v})
}

func (l *fieldList) find(name []byte) int {
	const few = 16
	if len(l.pairs) >= few && l.index == nil {
		l.index = map[string]int{}
		for i, f := range l.pairs {
			l.index[string(f.name)] = i
		}
	}
	if l.index != nil {
		if i, ok := l.index[string(name)]; ok {
			return i
		}
		return -1
	}
	return slices.IndexFunc(l.pairs, func(f pair) bool { return string(f.name) == string(name) })
}

func (l *fieldList) make(e *evaluator) doc.Raw {
	w := projector{e: e, pairs: l.pairs}
	return w.close(0)
}

func parseSortArray(p *parser, at *queryPath, v doc.Raw, depth int) (*expr, error) {
	want := parameters{notMap: 2942500, unknown: 2942501, list: []parameter{{"input", 2942502}, {"sortBy", 2942503}}}
	x := &expr{shape: shapeCall, args: make([]*expr, 1)}
	err := want.each(at, v, func(_ int, here *queryPath, arg doc.Raw) (err error) {
		if here.name == "input" {
			x.args[0], err = p.expression(here, arg, depth+1)
		} else {
			x.extra, err = sortBy(here, arg)
		}
		return err
	})
	return x, err
}

// sortBy reads 1, -1 or a sort of documents.
func sortBy(at *queryPath, v doc.Raw) (any, error) {
	if v.Kind() == doc.KindMap {
		if v.Len() == 0 {
			return nil, at.bad(2942505, "sortBy needs at least one field")
		}
		s := &Sort{}
		for it := v.Iter(); it.Next(); {
			here := at.field(string(it.Key()))
			n, ok := wholeNumber(it.Value())
			if !ok || n != 1 && n != -1 {
				return nil, here.bad(2942505, "the direction is 1 or -1, not %s", show(it.Value()))
			}
			s.keys = append(s.keys, sortKey{path: path{names: strings.Split(string(it.Key()), ".")}, down: n < 0})
		}
		return s, nil
	}
	if !isNumber(v) {
		return nil, at.bad(2942507, "sortBy wants 1, -1 or a document, not %s", v.Kind().Phrase())
	}
	if n, ok := wholeNumber(v); !ok || n != 1 && n != -1 {
		return nil, at.bad(2942506, "sortBy wants 1, -1 or a document, not %s", show(v))
	}
	return &Sort{keys: []sortKey{{down: Compare(v, doc.AppendInt(nil, 0)) < 0}}}, nil
}

func opSortArray(e *evaluator, x *expr, args []doc.Raw) (doc.Raw, error) {
	if args[0].Kind() != doc.KindArray {
		return x.mismatch(args[0], 2942504, "an array")
	}
	return e.array(e.sorted(x.extra.(*Sort), e.items(args[0]))), nil
}

// sorted puts values in order, in place. Unlike a query's sort, it compares arrays as a whole.
func (e *evaluator) sorted(by *Sort, values []doc.Raw) []doc.Raw {
	type entry struct {
		key   []byte
		value doc.Raw
	}
	if !e.borrow(2 * itemBytes * len(values)) {
		return values
	}
	entries := make([]entry, len(values))
	for i, value := range values {
		entries[i].value = value
		for j := range by.keys {
			v := value
			for _, name := range by.keys[j].path.names {
				v, _ = doc.Field(v, name)
			}
			before, size := e.mark(), len(entries[i].key)
			entries[i].key = by.keys[j].append(entries[i].key, e.collated(v))
			if e.release(before); !e.borrow(len(entries[i].key)-size) || !e.spend(stepWork+len(value)) {
				return values
			}
		}
	}
	slices.SortStableFunc(entries, func(a, b entry) int {
		if !e.spend(stepWork/8 + len(a.key)) {
			return 0
		}
		return bytes.Compare(a.key, b.key)
	})
	for i, entry := range entries {
		values[i] = entry.value
	}
	return values
}

func parseZip(p *parser, at *queryPath, v doc.Raw, depth int) (*expr, error) {
	x, err := p.named(at, v, depth, parameters{notMap: 34460, unknown: 34464, list: []parameter{{"inputs", 34465}, {"defaults", 0}, {"useLongestLength", 0}}})
	if err != nil {
		return nil, err
	}
	if inputs, _ := doc.Field(v, "inputs"); inputs.Kind() != doc.KindArray {
		return nil, at.field("inputs").bad(34461, "the inputs are an array of arrays, not %s", inputs.Kind().Phrase())
	} else if inputs.Len() == 0 {
		return nil, at.field("inputs").bad(34465, "$zip needs at least one input")
	}
	longest, ok := doc.Field(v, "useLongestLength")
	if ok && longest.Kind() != doc.KindBool {
		return nil, at.field("useLongestLength").bad(34463, "useLongestLength wants a bool, not %s", longest.Kind().Phrase())
	}
	if defaults, ok := doc.Field(v, "defaults"); ok {
		inputs, _ := doc.Field(v, "inputs")
		switch {
		case defaults.Kind() != doc.KindArray:
			return nil, at.field("defaults").bad(34462, "the defaults are an array, not %s", defaults.Kind().Phrase())
		case !truth(longest):
			return nil, at.field("defaults").bad(34466, "defaults need useLongestLength: true")
		case defaults.Len() != inputs.Len():
			return nil, at.field("defaults").bad(34467, "there are %d defaults for %d inputs", defaults.Len(), inputs.Len())
		}
	}
	return x, nil
}

func opZip(e *evaluator, x *expr, args []doc.Raw) (doc.Raw, error) {
	longest := truth(args[2])
	defaults := items(args[1])
	var inputs []doc.Iter
	most, least := 0, int(^uint(0)>>1)
	for it := args[0].Iter(); it.Next(); {
		if it.Value().Kind() != doc.KindArray {
			return x.mismatch(it.Value(), 34468, "arrays")
		}
		inputs = append(inputs, it.Value().Iter())
		most, least = max(most, it.Value().Len()), min(least, it.Value().Len())
	}
	if !longest {
		most = least
	}
	if most*len(inputs) > maxRange {
		return nil, x.at.failed(codeMemory, "$zip would make %d values, at most %d are allowed", most*len(inputs), maxRange)
	}
	var rows arrayBuilder
	var buf []byte
	row := make([]doc.Raw, len(inputs))
	for range most {
		for j := range inputs {
			switch {
			case inputs[j].Next():
				row[j] = inputs[j].Value()
			case len(defaults) > 0:
				row[j] = defaults[j]
			default:
				row[j] = null
			}
		}
		if buf = appendArray(buf[:0], row); !e.push(&rows, buf) {
			return nil, e.err
		}
	}
	return rows.array(), nil
}

func parseN(p *parser, at *queryPath, v doc.Raw, depth int) (*expr, error) {
	return p.named(at, v, depth, parameters{notMap: 5787801, unknown: 5787901, list: []parameter{{"n", 5787906}, {"input", 5787907}}})
}

// opN is $firstN, $lastN, $maxN and $minN.
func opN(e *evaluator, x *expr, args []doc.Raw) (doc.Raw, error) {
	n, ok := wholeNumber(args[0])
	switch {
	case !isNumber(args[0]):
		return nil, x.at.failed(5787902, "n must be a number, not %s", phrase(args[0]))
	case !ok:
		return nil, x.at.failed(5787903, "n must be a whole number, not %s", show(args[0]))
	case n <= 0:
		return nil, x.at.failed(5787908, "n must be above 0, not %d", n)
	case args[1].Kind() != doc.KindArray:
		return nil, x.at.failed(5788200, "%s takes an array, not %s", x.op.name, phrase(args[1]))
	}
	size := int64(args[1].Len())
	switch x.op.name {
	case "$firstN":
		return e.part(args[1], 0, min(n, size)), nil
	case "$lastN":
		return e.part(args[1], max(0, size-n), size), nil
	}
	all := slices.DeleteFunc(e.items(args[1]), nullish)
	slices.SortStableFunc(all, func(a, b doc.Raw) int {
		if x.op.name == "$maxN" {
			a, b = b, a
		}
		return e.order(a, b)
	})
	return e.array(all[:min(n, int64(len(all)))]), nil
}
