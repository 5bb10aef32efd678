package leader

import (
	"testing"
	"time"

	"github.com/impossibledb/idb/txn/hlc"
)

// node steps the schedulers of three groups that one node leads.
func node(t *testing.T, r *Rounds) (groups []*bench) {
	for range 3 {
		b := &bench{t: t, s: NewScheduler(Limits{}, r), now: time.UnixMilli(1_000_000)}
		b.s.Open(3, 0, hlc.Timestamp(0))
		groups = append(groups, b)
	}
	return groups
}

// pass advances the time. The groups then check whether an entry is due, as the writers do.
func pass(groups []*bench, d time.Duration) {
	for _, b := range groups {
		b.now = b.now.Add(d)
	}
	for _, b := range groups {
		b.s.Due(b.now)
	}
}

func (b *bench) land(e *Entry) { b.s.OnApplied(e, b.now, results(e)) }

// begin has three groups with three callers each start a round.
func begin(t *testing.T, g []*bench) (es []*Entry) {
	t.Helper()
	for _, b := range g {
		b.add("a", "b", "c")
	}
	pass(g, 0)
	for _, b := range g {
		e := b.next()
		b.has(e, "a b c")
		es = append(es, e)
	}
	return es
}

// The groups of a node start their entries together, when most callers are back.
func TestRoundsBeginTogether(t *testing.T) {
	g := node(t, &Rounds{})
	e := begin(t, g)
	pass(g, time.Millisecond)
	g[0].land(e[0])
	g[0].add("a", "b", "c")
	pass(g, 0)
	g[0].has(g[0].next(), "nothing") // two are still in flight
	pass(g, time.Millisecond/2)
	g[1].land(e[1])
	g[2].land(e[2])
	g[1].add("d", "e")
	pass(g, 0)
	g[0].has(g[0].next(), "nothing") // 5 of 9 are back
	if at, want := g[0].s.Wake(g[0].now), g[0].now.Add(regroup); !at.Equal(want) {
		t.Fatalf("the scheduler wants to wake at %v, not at %v", at, want)
	}
	g[2].add("f", "g")
	pass(g, 0)
	first := g[2].next()
	g[2].has(first, "f g")
	g[0].has(g[0].next(), "a b c")
	g[1].has(g[1].next(), "d e")

	// Callers that do not come back are not waited for for long.
	pass(g, time.Millisecond)
	g[2].land(first)
	pass(g, time.Millisecond) // the others take twice as long as the first
	g[2].add("h")
	pass(g, 0)
	g[2].has(g[2].next(), "nothing")
	pass(g, regroup-time.Millisecond)
	g[2].has(g[2].next(), "h")
}

// A group whose entry is stuck delays the others once, for as long as their own entries take.
func TestRoundsLeaveSlowGroupBehind(t *testing.T) {
	g := node(t, &Rounds{})
	e := begin(t, g)
	for round := range 10 {
		pass(g, time.Millisecond)
		for i, b := range g[1:] {
			b.land(e[1+i])
			b.add("a", "b", "c", "d", "e")
		}
		pass(g, 0)
		if round == 0 {
			g[1].has(g[1].next(), "nothing")
			if at, want := g[1].s.Wake(g[1].now), g[1].now.Add(time.Millisecond); !at.Equal(want) {
				t.Fatalf("the scheduler wants to wake at %v, not at %v", at, want)
			}
			pass(g, time.Millisecond)
		}
		for i, b := range g[1:] {
			e[1+i] = b.next()
			b.has(e[1+i], "a b c d e")
		}
	}
	// If no entry is applied at all, a group that has nothing in flight starts.
	g = node(t, &Rounds{})
	g[0].add("a", "b", "c", "d", "e", "f", "g", "h")
	pass(g, 0)
	g[0].has(g[0].next(), "a b c d e f g h")
	g[1].add("i")
	pass(g, 0)
	g[1].has(g[1].next(), "i")
}

// With few callers, entries start at once.
func TestRoundsNeedCallers(t *testing.T) {
	g := node(t, &Rounds{})
	for range 5 {
		var e []*Entry
		for _, b := range g {
			b.add("a")
			pass(g, 0)
			e = append(e, b.next())
			b.has(e[len(e)-1], "a")
			pass(g, time.Millisecond)
		}
		for i, b := range g {
			b.land(e[i])
		}
	}
}

// Whatever becomes of entries and queues, the rounds count what is there.
func TestRoundsCount(t *testing.T) {
	r := &Rounds{}
	g := node(t, r)
	e := begin(t, g)
	g[0].s.OnRejected(e[0], errGone, errBroken)
	g[1].s.OnUnknown(e[1], errGone, errBroken)
	g[2].s.Requeue(e[2], g[2].now, errGone, errBroken)
	pass(g, 0)
	if r.inflight != 0 || r.sent != 0 || r.waiting != 3 {
		t.Fatalf("%d entries with %d commands are in flight and %d wait, want 0, 0 and 3", r.inflight, r.sent,
			r.waiting)
	}
	g[2].s.Shut(errGone)
	if r.waiting != 0 {
		t.Fatalf("%d commands wait in groups that have ended", r.waiting)
	}
}
