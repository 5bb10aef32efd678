package query

import (
	"bytes"
	"math"
	"slices"

	"github.com/cockroachdb/apd/v3"

	"github.com/impossibledb/idb/client/doc"
)

// sumTally is $sum, $avg and $count.
type sumTally struct {
	mean  bool // in the cache line of the total's first fields
	total total
}

func (t *sumTally) add(_ *evaluator, _ *Accumulator, v doc.Raw, _ []byte) error {
	t.addNumber(v)
	return nil
}

// addNumber adds a value if it is a number.
func (t *sumTally) addNumber(v doc.Raw) {
	n, ok := numberOf(v)
	if !ok {
		return
	}
	if t.mean && n.width == widthLong { // as in the sums that materialized views have stored
		n = number{width: widthFloat, f: float64(n.i)}
	}
	t.total.add(n)
}

// state is [type, numbers, ints, whether some ints are in the doubles, doubles high and
// low, decimals].
func (t *sumTally) state(dst []byte) []byte {
	s := &t.total
	dst = doc.AppendInt(doc.AppendInt(doc.AppendInt(doc.AppendArrayHead(dst, 7), int64(s.widest)), int64(s.count)), s.ints)
	dst = doc.AppendFloat(doc.AppendFloat(doc.AppendBool(dst, s.overflow), s.floats.high), s.floats.low)
	if s.widest != widthDecimal {
		return doc.AppendDecimal(dst, zeroDecimal)
	}
	return doc.AppendDecimal(dst, fromAPD(&s.decimal))
}

var zeroDecimal = doc.DecimalFromBits(decimalBias<<49, 0)

func (t *sumTally) merge(_ *evaluator, a *Accumulator, state doc.Raw) error {
	var parts [7]doc.Raw
	if state.Len() != len(parts) {
		return a.damaged()
	}
	for i, it := 0, state.Iter(); it.Next(); i++ {
		parts[i] = it.Value()
	}
	widest, _ := parts[0].Int()
	count, _ := parts[1].Int()
	ints, _ := parts[2].Int()
	overflow, _ := parts[3].Bool()
	high, _ := parts[4].Float()
	low, _ := parts[5].Float()
	decimal, _ := parts[6].Decimal()
	s := &t.total
	count, widest = count+int64(s.count), max(widest, int64(s.widest))
	s.add(number{width: widthLong, i: ints})
	s.floats.add(high)
	s.floats.add(low)
	if width(widest) == widthDecimal {
		s.add(number{width: widthDecimal, d: toAPD(decimal)})
	}
	s.count, s.widest, s.overflow = int(count), width(widest), s.overflow || overflow
	return nil
}

func (t *sumTally) value(dst []byte, e *evaluator, _ *Accumulator) []byte {
	return append(dst, t.result(e)...)
}

// sumBytes is the size of a sumTally, with the digits of a decimal.
const sumBytes = 160

func (t *sumTally) size() int { return sumBytes }

// result is the sum, or the mean: the sum divided by the number of numbers, and null if there were none.
func (t *sumTally) result(e *evaluator) doc.Raw {
	n, count := t.total.number(), t.total.count
	switch {
	case !t.mean:
		return e.number(n)
	case count == 0:
		return null
	case n.width < widthDecimal:
		return e.float(n.float() / float64(count))
	}
	return e.number(number{width: widthDecimal, d: quotient(n.d, apd.New(int64(count), 0))})
}

// extremeTally is $min and $max.
type extremeTally struct {
	sign int
	best doc.Raw // nil: none yet
}

func (t *extremeTally) add(e *evaluator, _ *Accumulator, v doc.Raw, _ []byte) error {
	if nullish(v) {
		return nil
	}
	better := 1
	if t.best != nil {
		better = e.order(v, t.best) * t.sign
	}
	if better > 0 || better == 0 && bytes.Compare(v, t.best) < 0 { // the same one, whatever the order
		t.best = append(t.best[:0], v...)
	}
	return nil
}

func (t *extremeTally) state(dst []byte) []byte { return appendOptional(dst, t.best) }

func (t *extremeTally) merge(e *evaluator, a *Accumulator, state doc.Raw) error {
	return t.add(e, a, optional(state), nil)
}

func (t *extremeTally) value(dst []byte, _ *evaluator, _ *Accumulator) []byte {
	return append(dst, orNull(t.best)...)
}

func (t *extremeTally) size() int { return 48 + len(t.best) }

// appendOptional appends an array of a value, or of none.
func appendOptional(dst []byte, v doc.Raw) []byte {
	if v == nil {
		return doc.AppendArrayHead(dst, 0)
	}
	return append(doc.AppendArrayHead(dst, 1), v...)
}

func optional(state doc.Raw) doc.Raw {
	v, _ := doc.Element(state, 0)
	return v
}

func orNull(v doc.Raw) doc.Raw {
	if v == nil {
		return null
	}
	return v
}

// endTally is $first and $last.
type endTally struct {
	last bool
	met  bool
	v    doc.Raw
}

func (t *endTally) add(_ *evaluator, _ *Accumulator, v doc.Raw, _ []byte) error {
	if t.last || !t.met {
		t.met, t.v = true, bytes.Clone(v)
	}
	return nil
}

func (t *endTally) state(dst []byte) []byte {
	if !t.met {
		return doc.AppendNull(dst)
	}
	return appendOptional(dst, t.v)
}

func (t *endTally) merge(e *evaluator, a *Accumulator, state doc.Raw) error {
	if state.IsNull() {
		return nil
	}
	return t.add(e, a, optional(state), nil)
}

func (t *endTally) value(dst []byte, _ *evaluator, _ *Accumulator) []byte {
	return append(dst, orNull(t.v)...)
}

func (t *endTally) size() int { return 48 + len(t.v) }

// listTally is $push and $concatArrays.
type listTally struct {
	spread bool
	n      int
	all    []byte
}

func (t *listTally) add(e *evaluator, a *Accumulator, v doc.Raw, _ []byte) error {
	switch {
	case v == nil:
	case !t.spread:
		return t.extend(e, a, 1, v)
	case v.Kind() != doc.KindArray:
		return a.at.failed(codeTypeMismatch, "%s takes arrays, not %s", a.op.name, phrase(v))
	default:
		return t.merge(e, a, v)
	}
	return nil
}

// extend appends n values.
func (t *listTally) extend(e *evaluator, a *Accumulator, n int, values []byte) error {
	size := len(t.all) + len(values)
	if err := a.tooLarge(size); err != nil {
		return err
	}
	if size > cap(t.all) && size > keepBuffer { // append would copy a large list twenty times
		capacity := min(size+size/2, maxTally)
		if !e.charge(capacity - max(cap(t.all), len(values))) { // the values may be charged already
			return e.err
		}
		t.all = append(make([]byte, 0, capacity), t.all...)
	}
	t.n, t.all = t.n+n, append(t.all, values...)
	return nil
}

func (t *listTally) state(dst []byte) []byte { return append(doc.AppendArrayHead(dst, t.n), t.all...) }

func (t *listTally) merge(e *evaluator, a *Accumulator, state doc.Raw) error {
	it := state.Iter()
	return t.extend(e, a, state.Len(), state[it.End():])
}

func (t *listTally) value(dst []byte, _ *evaluator, _ *Accumulator) []byte { return t.state(dst) }

func (t *listTally) size() int { return 48 + cap(t.all) }

// setTally is $addToSet and $setUnion.
type setTally struct {
	spread bool
	list   listTally
	keys   map[string]struct{}
	bytes  int
}

func (t *setTally) add(e *evaluator, a *Accumulator, v doc.Raw, _ []byte) error {
	switch {
	case v == nil:
		return nil
	case !t.spread:
		return t.one(e, a, v)
	case v.Kind() != doc.KindArray:
		return a.at.failed(codeTypeMismatch, "%s takes arrays, not %s", a.op.name, phrase(v))
	}
	return t.merge(e, a, v)
}

func (t *setTally) one(e *evaluator, a *Accumulator, v doc.Raw) error {
	before := e.mark()
	key := doc.AppendOrderedKey(nil, e.collated(v))
	if e.release(before); !e.spend(stepWork + len(key)) {
		return e.err
	}
	if _, there := t.keys[string(key)]; there {
		return nil
	}
	if t.keys == nil {
		t.keys = map[string]struct{}{}
	}
	t.keys[string(key)] = struct{}{}
	t.bytes += len(key) + 40
	if err := a.tooLarge(t.bytes); err != nil {
		return err
	}
	return t.list.add(e, a, v, nil)
}

func (t *setTally) state(dst []byte) []byte { return t.list.state(dst) }

func (t *setTally) merge(e *evaluator, a *Accumulator, state doc.Raw) error {
	for it := state.Iter(); it.Next(); {
		if err := t.one(e, a, it.Value()); err != nil {
			return err
		}
	}
	return nil
}

func (t *setTally) value(dst []byte, _ *evaluator, _ *Accumulator) []byte { return t.state(dst) }
func (t *setTally) size() int                                             { return t.bytes + t.list.size() }

// mergeTally is $mergeObjects.
type mergeTally struct {
	names  []string
	values []doc.Raw
	places map[string]int
	bytes  int
}

func (t *mergeTally) add(_ *evaluator, a *Accumulator, v doc.Raw, _ []byte) error {
	if nullish(v) {
		return nil
	}
	if v.Kind() != doc.KindMap {
		return a.at.failed(5911200, "$mergeObjects takes documents, not %s", phrase(v))
	}
	if t.places == nil {
		t.places = map[string]int{}
	}
	for it := v.Iter(); it.Next(); {
		i, there := t.places[string(it.Key())]
		if !there {
			i = len(t.names)
			t.names, t.values = append(t.names, string(it.Key())), append(t.values, nil)
			t.places[t.names[i]] = i
			t.bytes += len(it.Key()) + 80
		}
		t.bytes += len(it.Value()) - len(t.values[i])
		t.values[i] = bytes.Clone(it.Value())
	}
	return a.tooLarge(t.bytes)
}

func (t *mergeTally) state(dst []byte) []byte {
	dst = doc.AppendMapHead(dst, len(t.names))
	for i, name := range t.names {
		dst = append(doc.AppendString(dst, name), t.values[i]...)
	}
	return dst
}

func (t *mergeTally) merge(e *evaluator, a *Accumulator, state doc.Raw) error {
	return t.add(e, a, state, nil)
}

func (t *mergeTally) value(dst []byte, _ *evaluator, _ *Accumulator) []byte { return t.state(dst) }
func (t *mergeTally) size() int                                             { return 64 + t.bytes }

// deviationTally is $stdDevPop and $stdDevSamp, by Welford's algorithm.
type deviationTally struct {
	less             float64 // 1 of a sample
	n, mean, squares float64
}

func (t *deviationTally) add(_ *evaluator, _ *Accumulator, v doc.Raw, _ []byte) error {
	if n, ok := numberOf(v); ok {
		t.n++
		delta := n.float() - t.mean
		t.mean += delta / t.n
		t.squares += delta * (n.float() - t.mean)
	}
	return nil
}

func (t *deviationTally) state(dst []byte) []byte {
	return doc.AppendFloat(doc.AppendFloat(doc.AppendFloat(doc.AppendArrayHead(dst, 3), t.n), t.mean), t.squares)
}

func (t *deviationTally) merge(_ *evaluator, a *Accumulator, state doc.Raw) error {
	parts := items(state)
	if len(parts) != 3 {
		return a.damaged()
	}
	n, _ := parts[0].Float()
	mean, _ := parts[1].Float()
	squares, _ := parts[2].Float()
	switch {
	case n == 0:
	case t.n == 0:
		t.n, t.mean, t.squares = n, mean, squares
	default:
		delta := mean - t.mean
		t.squares += squares + delta*delta*t.n*n/(t.n+n)
		t.mean += delta * n / (t.n + n)
		t.n += n
	}
	return nil
}

func (t *deviationTally) value(dst []byte, _ *evaluator, _ *Accumulator) []byte {
	if t.n <= t.less {
		return doc.AppendNull(dst)
	}
	return doc.AppendFloat(dst, math.Sqrt(t.squares/(t.n-t.less)))
}

func (t *deviationTally) size() int { return 48 }

// rankTally is $median and $percentile. It keeps all numbers, so its result is exact.
type rankTally struct{ all []float64 }

func (t *rankTally) add(_ *evaluator, a *Accumulator, v doc.Raw, _ []byte) error {
	if n, ok := numberOf(v); ok && !isNaN(v) {
		t.all = append(t.all, n.float())
	}
	return a.tooLarge(8 * len(t.all))
}

func (t *rankTally) state(dst []byte) []byte {
	dst = doc.AppendArrayHead(dst, len(t.all))
	for _, f := range t.all {
		dst = doc.AppendFloat(dst, f)
	}
	return dst
}

func (t *rankTally) merge(e *evaluator, a *Accumulator, state doc.Raw) error {
	for it := state.Iter(); it.Next(); {
		if err := t.add(e, a, it.Value(), nil); err != nil {
			return err
		}
	}
	return nil
}

func (t *rankTally) value(dst []byte, e *evaluator, a *Accumulator) []byte {
	slices.Sort(t.all)
	out := make([]doc.Raw, len(a.p))
	for i, p := range a.p {
		if out[i] = null; len(t.all) > 0 {
			out[i] = e.float(t.all[max(0, int(math.Ceil(p*float64(len(t.all))))-1)])
		}
	}
	if a.op.name == "$median" {
		return append(dst, out[0]...)
	}
	return appendArray(dst, out)
}

func (t *rankTally) size() int { return 48 + 8*cap(t.all) }

// someTally is $firstN and $lastN.
type someTally struct {
	most  int
	last  bool
	all   []doc.Raw
	bytes int
}

func (t *someTally) add(_ *evaluator, a *Accumulator, v doc.Raw, _ []byte) error {
	if !t.last && len(t.all) == t.most {
		return nil
	}
	if len(t.all) == t.most {
		t.bytes -= len(t.all[0]) + 24
		t.all = t.all[1:]
	}
	t.all = append(t.all, bytes.Clone(orNull(v)))
	t.bytes += len(orNull(v)) + 24
	return a.tooLarge(t.bytes)
}

func (t *someTally) state(dst []byte) []byte { return appendArray(dst, t.all) }

func (t *someTally) merge(e *evaluator, a *Accumulator, state doc.Raw) error {
	for it := state.Iter(); it.Next(); {
		if err := t.add(e, a, it.Value(), nil); err != nil {
			return err
		}
	}
	return nil
}

func (t *someTally) value(dst []byte, _ *evaluator, _ *Accumulator) []byte { return t.state(dst) }
func (t *someTally) size() int                                             { return 64 + t.bytes }

// bestTally is $minN and $maxN, $topN and $bottomN: the least or greatest by a key. Of
// equal ones the first documents stay.
type bestTally struct {
	most  int
	sign  int // 1: the least stay
	one   bool
	all   []ranked // at most twice as many as are wanted
	tidy  int      // so many of them, the first ones, are in order
	bytes int
}

type ranked struct {
	key []byte
	v   doc.Raw
}

func (t *bestTally) add(e *evaluator, a *Accumulator, v doc.Raw, key []byte) error {
	if a.sort == nil { // $minN and $maxN
		if nullish(v) {
			return nil
		}
		key = doc.AppendOrderedKey(nil, e.collated(v))
	}
	return t.put(a, ranked{bytes.Clone(key), bytes.Clone(orNull(v))})
}

func (t *bestTally) put(a *Accumulator, r ranked) error {
	if t.tidy == t.most && bytes.Compare(r.key, t.all[t.most-1].key)*t.sign >= 0 {
		return nil
	}
	t.all = append(t.all, r)
	t.bytes += len(r.key) + len(r.v) + 48
	if len(t.all) >= 2*t.most || t.bytes > maxTally {
		t.sort()
	}
	return a.tooLarge(t.bytes)
}

// sort puts the values in order, and drops those that are not wanted.
func (t *bestTally) sort() {
	if t.tidy == len(t.all) {
		return
	}
	slices.SortStableFunc(t.all, func(a, b ranked) int { return bytes.Compare(a.key, b.key) * t.sign })
	t.tidy = min(len(t.all), t.most)
	for _, r := range t.all[t.tidy:] {
		t.bytes -= len(r.key) + len(r.v) + 48
	}
	t.all = slices.Delete(t.all, t.tidy, len(t.all))
}

func (t *bestTally) state(dst []byte) []byte {
	t.sort()
	dst = doc.AppendArrayHead(dst, 2*len(t.all))
	for _, r := range t.all {
		dst = append(doc.AppendBytes(dst, r.key), r.v...)
	}
	return dst
}

func (t *bestTally) merge(_ *evaluator, a *Accumulator, state doc.Raw) error {
	parts := items(state)
	for i := 0; i+1 < len(parts); i += 2 {
		key, _ := parts[i].Bytes()
		if err := t.put(a, ranked{bytes.Clone(key), bytes.Clone(parts[i+1])}); err != nil {
			return err
		}
	}
	return nil
}

func (t *bestTally) value(dst []byte, _ *evaluator, a *Accumulator) []byte {
	if t.sort(); t.one {
		if len(t.all) == 0 {
			return doc.AppendNull(dst)
		}
		return append(dst, t.all[0].v...)
	}
	out := make([]doc.Raw, len(t.all))
	for i, r := range t.all {
		out[i] = r.v
	}
	if a.op.name == "$bottomN" { // in the order of the sort, as $topN
		slices.Reverse(out)
	}
	return appendArray(dst, out)
}

func (t *bestTally) size() int { return 64 + t.bytes }

// maxTally is the maximum size in bytes of an accumulator's value.
const maxTally = 100 << 20

func (a *Accumulator) tooLarge(n int) error {
	if n > maxTally {
		return a.at.failed(codeMemory, "%s gathers more than %d MiB for one group (group by something narrower)", a.op.name, maxTally>>20)
	}
	return nil
}

func (a *Accumulator) damaged() error {
	return a.at.failed(1, "what another node has gathered for %s cannot be read", a.op.name)
}
