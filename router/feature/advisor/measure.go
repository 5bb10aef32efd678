package advisor

import (
	"context"
	"slices"
	"time"

	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router/engine/exec"
	"github.com/impossibledb/idb/router/engine/shapes"
)

const (
	// maxReplayed bounds the shapes that one measurement replays.
	maxReplayed = 30
	// A measurement is repeated after minRemeasure if its queries have changed, and otherwise after maxRemeasure.
	minRemeasure = 30 * time.Second
	maxRemeasure = time.Hour
	// drift is by what factor the cost of a query must change to count as changed.
	drift = 3
)

// watch is what the leader remembers of an index between steps. A new leader measures again.
type watch struct {
	built bool // an earlier step has seen it complete, so the groups have had time for its statistics
	// debt is by how many microseconds its cost has exceeded its gain, since it last paid for itself.
	debt float64

	measured time.Time
	indexSet uint64
	replays  map[string]*replay // by the query's key
}

type replay struct {
	exec.ReplayResult
	live float64 // the cost of the real queries soon after; 0: not known yet
}

func (t *round) watchOf(e *entry) *watch {
	if t.watches[e.Spec.Name] == nil {
		t.watches[e.Spec.Name] = new(watch)
	}
	return t.watches[e.Spec.Name]
}

// replayable lists the queries whose plans an index may change, and that some node has samples of.
func (t *round) replayable(e *entry) (all []*query) {
	for _, q := range t.queries {
		if len(all) < maxReplayed && q.concerns(&e.Spec) && slices.ContainsFunc(q.parts, hasSamples) {
			all = append(all, q)
		}
	}
	return all
}

func hasSamples(p part) bool { return p.Replayable }

// measure replays queries with and without an index, at one timestamp. Both runs may use the visible indexes,
// and some hidden ones.
func (t *round) measure(ctx context.Context, e *entry, hidden []*entry) error {
	at, err := t.session.StrictNow(ctx)
	if err != nil {
		return err
	}
	x := t.indexOf(e)
	others := slices.Clone(t.usable)
	for _, other := range hidden {
		others = append(others, uint32(t.indexOf(other).ID))
	}
	others = slices.DeleteFunc(others, func(id uint32) bool { return placement.IndexID(id) == x.ID })
	replays := map[string]*replay{}
	for _, q := range t.replayable(e) {
		p := q.parts[slices.IndexFunc(q.parts, hasSamples)]
		result, err := t.reads.ReplayAt(ctx, p.node, &exec.Replay{
			RecordedAs: p.Collection, What: q.what, Shape: q.shape, Collection: t.coll.Name, At: at,
			Index: uint32(x.ID), IndexName: x.Spec.Name, Others: others, ScanMicros: uint64(t.profiled.docs * scanCost),
		})
		if err != nil {
			return err
		}
		replays[q.key()] = &replay{ReplayResult: result}
	}
	w := t.watchOf(e)
	w.measured, w.indexSet, w.replays = t.now, shapes.IndexSet(t.usable), replays
	return nil
}

// isOutdated reports whether the indexes, the queries or their costs have changed since the measurement.
func (t *round) isOutdated(e *entry) bool {
	w := t.watchOf(e)
	outdated := w.indexSet != shapes.IndexSet(t.usable) || t.now.Sub(w.measured) > maxRemeasure
	for _, q := range t.replayable(e) {
		switch r := w.replays[q.key()]; {
		case r == nil:
			outdated = true
		case q.observed < minCalls:
		case r.live == 0:
			r.live = q.micros
		case q.micros > drift*r.live+minSaving || r.live > drift*q.micros+minSaving:
			outdated = true
		}
	}
	return outdated
}

// evidenceOf applies the last measurement to today's rates. A query that uses the index and could not be
// replayed is assumed to need a collection scan without it.
func (t *round) evidenceOf(e *entry) *evidence {
	all := &evidence{spec: e.Spec, cost: t.profiled.costOf(&e.Spec)}
	for _, q := range t.queries {
		if r := t.watchOf(e).replays[q.key()]; r != nil && r.Samples > 0 {
			all.effects = append(all.effects, effect{query: q, without: r.Without, with: r.With, share: 1})
			all.measured, all.required = true, all.required || r.Required
		} else if q.uses(e.Spec.Name) {
			all.effects = append(all.effects, effect{query: q, without: t.profiled.docs * scanCost, with: q.micros, share: 1})
		}
	}
	return all
}
