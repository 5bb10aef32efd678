package noninterference

import (
	"bytes"
	"flag"
	"fmt"
	"math/rand/v2"
	"reflect"
	"sync"
	"testing"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm/testutil"
)

var seeds = flag.Int("seeds", len(variants), "pairs of clusters; each gets requestsPerSeed requests")

const (
	requestsPerSeed = 500
	maxDifferences  = 5
	catalogChangeIn = 19 // one of so many changes also replaces a collection
)

// tally counts the trials of each action, and those that found or wrote something.
type tally struct {
	sync.Mutex
	requests      int
	trials, found map[string]int
}

func TestNoninterference(t *testing.T) {
	total := &tally{trials: map[string]int{}, found: map[string]int{}}
	for seed := 1; seed <= *seeds; seed++ {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			t.Parallel()
			compare(t, uint64(seed), total)
		})
	}
	t.Cleanup(func() { total.check(t) })
}

// check fails if the equal results were mostly errors or empty.
func (total *tally) check(t *testing.T) {
	if t.Failed() || total.requests < len(variants)*requestsPerSeed {
		return
	}
	trials, found := 0, 0
	for _, a := range actions {
		n, some := total.trials[a.name], total.found[a.name]
		fmt.Printf("%-20s %6d trials, %3d %% with results\n", a.name, n, 100*some/max(n, 1))
		if 4*some < n || n == 0 {
			t.Errorf("too few trials of %q have results", a.name)
		}
		trials, found = trials+n, found+some
	}
	fmt.Printf("%d requests to each cluster; %d %% of the trials have results\n", total.requests, 100*found/trials)
	if 2*found < trials {
		t.Error("most trials have no results")
	}
}

func (d dice) action() *action {
	for {
		if a := &actions[d.IntN(len(actions))]; d.IntN(20) < a.weight {
			return a
		}
	}
}

func compare(t *testing.T, seed uint64, total *tally) {
	v := variants[seed%uint64(len(variants))]
	worlds := []*world{newWorld(t, v, seed, 0), newWorld(t, v, seed, 1)}
	if sameBodies(worlds[0].stored("main"), worlds[1].stored("main")) {
		t.Fatal("the clusters do not differ")
	}
	d := dice{rand.New(rand.NewPCG(seed, 0))}
	for requests, differences := 0, 0; requests < testutil.Rounds(requestsPerSeed, 150); {
		if d.oneIn(6) {
			change := d.Uint64()
			for _, w := range worlds {
				w.changeVisible(change)
				if w.version2 && change%4 == 0 {
					w.changeMemberships(change)
				}
				if change%catalogChangeIn == 1 {
					w.changeCatalog(change)
				}
				for range w.secret.IntN(4) {
					w.changeHidden()
				}
				w.mark()
			}
		}
		a, trialSeed := d.action(), d.Uint64()
		first, second := worlds[0].try(a, trialSeed), worlds[1].try(a, trialSeed)
		one, other := first.observed.Bytes(), second.observed.Bytes()
		if !bytes.Equal(one, other) { // the replacement is slow
			one, other = incidental.ReplaceAll(one, nil), incidental.ReplaceAll(other, nil)
		}
		if !bytes.Equal(one, other) {
			t.Errorf("hidden data interferes with %s (%s, after %d requests):\n%s\none cluster:\n%s\nthe other:\n%s",
				a.name, v.name, requests, first.describe(), excerpt(one, other), excerpt(other, one))
			if differences++; a.writes || differences == maxDifferences { // after a write, all that follows may differ
				return
			}
		}
		requests += first.requests
		total.add(a, first)
	}
}

func sameBodies(a, b map[string]*api.Document) bool {
	for id, d := range a {
		if b[id] == nil || !bytes.Equal(d.Body, b[id].Body) {
			return false
		}
	}
	return len(a) == len(b)
}

// try runs an action, and checks that it leaves hidden data as it was.
func (w *world) try(a *action, seed uint64) *trial {
	x := &trial{world: w, dice: dice{rand.New(rand.NewPCG(seed, 3))}}
	x.session, x.name = w.users[x.IntN(len(w.users))], x.collection()
	if !a.writes {
		a.run(x)
		return x
	}
	before := w.stored(x.name)
	a.run(x)
	w.settle()
	if what := w.damage(before, w.stored(x.name)); what != "" {
		w.t.Errorf("%s (%s) changes %s:\n%s", a.name, w.variant.name, what, x.describe())
	}
	w.mark()
	return x
}

// describe lists the requests of a trial.
func (x *trial) describe() string {
	var b bytes.Buffer
	for _, req := range x.sent {
		fmt.Fprintf(&b, "%T", req)
		x.render(&b, reflect.ValueOf(req))
		b.WriteByte('\n')
	}
	return b.String()
}

func (total *tally) add(a *action, x *trial) {
	total.Lock()
	defer total.Unlock()
	total.requests += x.requests
	if total.trials[a.name]++; x.found {
		total.found[a.name]++
	}
}
