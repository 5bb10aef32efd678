package merge

import (
	"maps"
	"math"
	"math/big"

	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/mutant"
)

// counter is a number as the sum of what each cluster has added. The arithmetic is
// exact, so the sum depends neither on the order of the terms nor on the processor.
type counter struct {
	base   *big.Rat // the value from before the link or the rule; may be nil
	totals map[string]total
}

// total is what one cluster has added up to its write at time.
type total struct {
	time uint64
	sum  *big.Rat
}

// exact returns the value of a finite number, or nil.
func exact(value doc.Raw) *big.Rat {
	if i, ok := value.Int(); ok {
		return new(big.Rat).SetInt64(i)
	}
	if f, ok := value.Float(); ok {
		return new(big.Rat).SetFloat64(f)
	}
	if d, ok := value.Decimal(); ok {
		if r, finite := d.Rat(); finite {
			return r
		}
	}
	return nil
}

func (c *counter) sum() *big.Rat {
	sum := new(big.Rat)
	if c.base != nil {
		sum.Set(c.base)
	}
	for _, t := range c.totals {
		sum.Add(sum, t.sum)
	}
	return sum
}

// set returns the counter after a write has given it the value. A nil counter is zero.
func (c *counter) set(dot Dot, value *big.Rat) *counter {
	next := &counter{totals: map[string]total{}}
	if c != nil {
		next.base = c.base
		maps.Copy(next.totals, c.totals)
		delete(next.totals, dot.Cluster)
	}
	next.totals[dot.Cluster] = total{dot.Time, new(big.Rat).Sub(value, next.sum())}
	return next
}

// joinCounters takes the greatest base, and the latest total of each cluster.
func joinCounters(counters []candidate) *counter {
	joined := &counter{totals: map[string]total{}}
	for _, c := range counters {
		if base := c.counter.base; base != nil && (joined.base == nil || base.Cmp(joined.base) > 0) {
			joined.base = base
		}
		for cluster, t := range c.counter.totals {
			if known, ok := joined.totals[cluster]; ok && mutant.On(mutant.LinkDuplicate) {
				joined.totals[cluster] = total{max(t.time, known.time), new(big.Rat).Add(t.sum, known.sum)}
			} else if t.time > known.time {
				joined.totals[cluster] = t
			}
		}
	}
	return joined
}

// number encodes the sum in the widest type that the counters have. It returns nil
// if the sum does not fit.
func number(sum *big.Rat, counters []candidate) doc.Raw {
	var decimal, float, long bool
	for _, c := range counters {
		decimal = decimal || c.value.Kind() == doc.KindDecimal
		float = float || c.value.Kind() == doc.KindFloat
		// An explicit 64-bit integer is one that is not in its shortest form.
		if i, ok := c.value.Int(); ok && !c.value.Equal(doc.AppendInt(nil, i)) {
			long = true
		}
	}
	switch {
	case decimal:
		digits, _ := sum.FloatPrec()
		if d, err := doc.ParseDecimal(sum.FloatString(digits)); err == nil {
			return doc.AppendDecimal(nil, d)
		}
	case float || !sum.IsInt():
		if f, _ := sum.Float64(); !math.IsInf(f, 0) {
			return doc.AppendFloat(nil, f)
		}
	case sum.Num().IsInt64() && long:
		return doc.AppendLong(nil, sum.Num().Int64())
	case sum.Num().IsInt64():
		return doc.AppendInt(nil, sum.Num().Int64())
	}
	return nil
}
