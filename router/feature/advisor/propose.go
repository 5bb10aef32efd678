package advisor

import (
	"bytes"
	"cmp"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/index"
	"github.com/impossibledb/idb/placement"
)

const (
	maxProposals = 50
	// A report has the maxReported queries with the largest effect, and their shapes up to maxShapeBytes.
	maxReported   = 8
	maxShapeBytes = 400
)

// effect is what an index does to the cost of one call of a query, in microseconds.
type effect struct {
	*query
	without, with float64
	share         float64 // of the gain, if the query needs several indexes
}

// gain is in microseconds per second.
func (e *effect) gain() float64 { return e.rate * (e.without - e.with) * e.share }

// evidence is the benefit and the cost of an index.
type evidence struct {
	spec     api.IndexSpec
	effects  []effect
	cost     cost
	measured bool
	required bool // a query fails without it
}

func (e *evidence) gain() (sum float64) {
	for i := range e.effects {
		sum += e.effects[i].gain()
	}
	return sum
}

func (e *evidence) net() float64 { return e.gain() - e.cost.micros }

// helps reports whether some query is clearly cheaper with the index, however rare it is.
func (e *evidence) helps() bool {
	return e.required || slices.ContainsFunc(e.effects, func(f effect) bool { return f.without > 1.25*f.with+minSaving/2 })
}

func (e *evidence) report(action, reason string) api.IndexReport {
	hourly := func(perSecond float64) float64 { return math.Round(perSecond * time.Hour.Seconds()) }
	r := api.IndexReport{
		Action: action, Reason: reason, Name: cmp.Or(e.spec.Name, e.spec.DefaultName()),
		Include: e.spec.Include, Where: jsonOf(e.spec.Partial), Collation: jsonOf(e.spec.Collation),
		Measured: e.measured, GainMicros: int64(hourly(e.gain())),
		WriteMicros: uint64(hourly(e.cost.micros)), Entries: uint64(hourly(e.cost.entries)), Bytes: uint64(e.cost.bytes),
	}
	for _, f := range e.spec.Fields {
		if f.Descending {
			f.Path = "-" + f.Path
		}
		r.Fields = append(r.Fields, f.Path)
	}
	effects := slices.DeleteFunc(slices.Clone(e.effects), func(f effect) bool { return f.with == f.without })
	slices.SortStableFunc(effects, func(a, b effect) int { return cmp.Compare(math.Abs(b.gain()), math.Abs(a.gain())) })
	for _, f := range effects[:min(len(effects), maxReported)] {
		shape := f.shape
		if len(shape) > maxShapeBytes {
			shape = strings.ToValidUTF8(shape[:maxShapeBytes], "") + "…"
		}
		r.Queries = append(r.Queries, api.QueryEffect{What: f.what, Shape: shape, Calls: uint64(hourly(f.rate)), WithoutMicros: uint64(f.without), WithMicros: uint64(f.with)})
	}
	return r
}

func jsonOf(value []byte) string {
	if len(value) == 0 {
		return ""
	}
	return string(doc.Form2.AppendJSON(nil, value))
}

// proposal is an index for one or more needs.
type proposal struct {
	evidence
	needs []need
}

// merge serves the needs with few indexes, and returns those in the order of their net gain. Short keys come
// first, so that longer ones can order their equality fields to begin with them.
func merge(needs []need, p *profile) (all []*proposal) {
	slices.SortStableFunc(needs, func(a, b need) int {
		return cmp.Or(cmp.Compare(len(a.equal)+len(a.rest), len(b.equal)+len(b.rest)), cmp.Compare(len(a.equal), len(b.equal)), cmp.Compare(b.sorted, a.sorted))
	})
	for _, n := range needs {
		if !slices.ContainsFunc(all, func(x *proposal) bool { return x.absorb(n, p) }) {
			spec := n.spec()
			all = append(all, &proposal{evidence{spec: spec, effects: []effect{n.effect}, cost: p.costOf(&spec)}, []need{n}})
		}
	}
	for _, x := range all {
		x.makePartial(p)
	}
	all = slices.DeleteFunc(all, func(x *proposal) bool {
		spec := x.spec
		spec.Name, spec.Version = spec.AutomaticName(), index.Latest(&spec)
		return placement.CheckIndex(&spec) != nil
	})
	slices.SortStableFunc(all, func(a, b *proposal) int { return cmp.Compare(b.net(), a.net()) })
	return all[:min(len(all), maxProposals)]
}

// absorb extends the index to serve another need, unless that adds more cost in writes than it gains.
func (x *proposal) absorb(n need, p *profile) bool {
	spec, ok := x.spec, false
	if spec.Fields, ok = n.extend(spec.Fields); !ok || !bytes.Equal(spec.Collation, n.pattern.Collation) {
		return false
	}
	spec.Include = slices.DeleteFunc(slices.Concat(spec.Include, n.include), func(path string) bool { return hasPath(spec.Fields, path) })
	slices.Sort(spec.Include)
	spec.Include = slices.Compact(spec.Include)
	cost := p.costOf(&spec)
	if len(spec.Include) > maxIncluded || cost.micros-x.cost.micros > n.gain() {
		return false
	}
	x.spec, x.cost, x.effects, x.needs = spec, cost, append(x.effects, n.effect), append(x.needs, n)
	return true
}

// makePartial moves the conditions that all queries of the index share from its key to its filter.
func (x *proposal) makePartial(p *profile) {
	pattern := x.needs[0].pattern
	filter := partialFilter(pattern)
	key := slices.DeleteFunc(slices.Clone(x.spec.Fields), func(f api.IndexField) bool { return isFlag(pattern, f.Path) })
	if filter != nil && len(key) > 0 && !slices.ContainsFunc(x.needs, func(n need) bool { return !bytes.Equal(partialFilter(n.pattern), filter) }) {
		x.spec.Fields, x.spec.Partial = key, filter
		x.cost = p.costOf(&x.spec)
	}
}
