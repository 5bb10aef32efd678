package sim

import (
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router/engine/admin"
	"github.com/impossibledb/idb/txn/hlc"
)

// nearTruth is how far timestamps may be from the truth while a majority of the
// clocks is right.
const nearTruth = 10 * time.Second

// requestsKept is how long the nodes remember request IDs.
const requestsKept = 15 * time.Minute

// timekeeper knows the true time, which nobody in the cluster does. It looks
// whether timestamps stay near it, and whether anything is forgotten too soon.
type timekeeper struct {
	c     *Cluster
	begun time.Time

	mu     sync.Mutex
	misled bool                        // guarded by mu; so many clocks were wrong at once that no majority was right
	lost   map[placement.LostNode]bool // guarded by mu; declared lost: their clocks count no more
	wrong  map[string]error            // guarded by mu
}

func newTimekeeper(c *Cluster, begun time.Time) *timekeeper {
	return &timekeeper{c: c, begun: begun, lost: map[placement.LostNode]bool{}, wrong: map[string]error{}}
}

// clocks notes how many of them are wrong. It is called before and after each
// event, so that no jump is missed.
func (k *timekeeper) clocks() {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.clocksLocked()
}

// clocksLocked counts among the nodes that any of them takes for the cluster's.
func (k *timekeeper) clocksLocked() {
	now := time.Now()
	off := map[placement.NodeID]bool{}
	for _, n := range k.c.Nodes {
		off[placement.NodeID(n.ID)] = n.clock.Load().off(now).Abs() > hlc.Tolerance
	}
	for _, n := range k.c.Nodes {
		r := n.Running()
		if r == nil {
			continue
		}
		count, wrong := 0, 0
		for _, m := range r.Placement().Nodes {
			if k.lost[placement.LostNode{ID: m.ID, Incarnation: m.Incarnation}] {
				continue
			}
			count++
			if off[m.ID] {
				wrong++
			}
		}
		k.misled = k.misled || wrong > 0 && 2*wrong >= count
	}
}

// left notes that these machines go on without those that the plan declares lost: a majority of them may
// have wrong clocks, now or later.
func (k *timekeeper) left(nodes []*Node, plan *admin.RecoveryPlan) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if plan != nil && len(plan.Groups) > 0 {
		for _, m := range plan.Lost {
			k.lost[placement.LostNode{ID: m.ID, Incarnation: m.Incarnation}] = true
		}
	}
	wrong := 0
	for _, n := range nodes {
		if n.clock.Load().off(time.Now()).Abs() > hlc.Tolerance {
			wrong++
		}
	}
	k.misled = k.misled || wrong > 0 && 2*wrong >= len(nodes)
}

// watch looks until done is closed.
func (k *timekeeper) watch(done <-chan struct{}) {
	tick := time.NewTicker(100 * time.Millisecond)
	defer tick.Stop()
	for {
		select {
		case <-done:
			return
		case <-tick.C:
			k.look()
		}
	}
}

func (k *timekeeper) look() {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.clocksLocked() // nodes come and go
	now := time.Now()
	for _, n := range k.c.Nodes {
		r := n.Running()
		if r == nil {
			continue
		}
		if day, last, agreed := r.Time(); !k.misled {
			if ahead := last.Time().Sub(now); ahead > nearTruth {
				k.fault("timestamps of "+n.ID, "are %v ahead of the truth, though most clocks are right", ahead)
			}
			if off := day.Sub(now); agreed.Majority && off.Abs() > nearTruth {
				k.fault("the time of day of "+n.ID, "is off by %v, though most clocks are right", off)
			}
		}
		// Nothing of a run is older than the run, whatever the clocks say.
		age := now.Sub(k.begun)
		for _, g := range r.Host().Groups() {
			requests, history := g.Machine().Horizons()
			if requests != 0 && age < requestsKept {
				k.fault(fmt.Sprintf("%s on %s", g.ID(), n.ID), "has forgotten request IDs before %v after %v", requests, age)
			}
			for _, h := range history {
				if kept, ok := r.Retention(h.Collection); ok && (kept.Forever || age < kept.Age) {
					k.fault(fmt.Sprintf("%s on %s", g.ID(), n.ID), "has forgotten the history of collection %d before %v after %v", h.Collection, h.At, age)
				}
			}
		}
	}
}

// faults are what was wrong, in order.
func (k *timekeeper) faults() (errs []error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	for _, what := range slices.Sorted(maps.Keys(k.wrong)) {
		errs = append(errs, k.wrong[what])
	}
	return errs
}

// fault keeps the first of each kind. mu is held.
func (k *timekeeper) fault(what, format string, args ...any) {
	if k.wrong[what] == nil {
		k.wrong[what] = fmt.Errorf("%s %s", what, fmt.Sprintf(format, args...))
	}
}
