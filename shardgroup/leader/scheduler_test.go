package leader

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/txn/hlc"
)

// bench steps a scheduler: names stand for commands, entries are their names.
type bench struct {
	t    *testing.T
	s    *Scheduler
	now  time.Time
	told []string
}

var errGone, errBroken = errors.New("gone"), errors.New("broken")

func newBench(t *testing.T, l Limits) *bench {
	b := &bench{t: t, s: NewScheduler(l, &Rounds{}), now: time.UnixMilli(1_000_000)}
	b.s.Open(3, 0, 0)
	return b
}

func (b *bench) command(name string, c placement.CollectionID, size int) *Proposal {
	return &Proposal{
		Command: fsm.Command{Write: &fsm.Write{Collection: c, Item: api.WriteItem{ID: name}}}, Size: size, Since: b.now,
		Done: func(_ fsm.Result, err error) { b.told = append(b.told, fmt.Sprintf("%s: %v", name, err)) },
	}
}

func (b *bench) add(names ...string) (taken int) {
	var ps []*Proposal
	for _, n := range names {
		ps = append(ps, b.command(n, 1, 10))
	}
	return b.s.Add(ps, false)
}

func (b *bench) next() *Entry {
	return b.s.Next(b.now, func() hlc.Timestamp { return hlc.FromTime(b.now) })
}

// has checks what an entry holds, in order and with ascending timestamps.
func (b *bench) has(e *Entry, want string) {
	b.t.Helper()
	got := "nothing"
	if e != nil {
		var names []string
		last := hlc.Timestamp(0)
		for _, p := range e.Proposals {
			names = append(names, p.Command.Write.Item.ID)
			if p.Command.Time <= last {
				b.t.Errorf("%v: a timestamp of %d after %d", names, p.Command.Time, last)
			}
			last = p.Command.Time
		}
		got = strings.Join(names, " ")
	}
	if got != want {
		b.t.Fatalf("the entry has %s, want %s", got, want)
	}
}

// hears checks the outcomes since the last call.
func (b *bench) hears(want ...string) {
	b.t.Helper()
	for _, o := range b.s.Outcomes() {
		o.Deliver()
	}
	if !slices.Equal(b.told, want) {
		b.t.Fatalf("callers were told %q, want %q", b.told, want)
	}
	b.told = nil
}

func results(e *Entry) []fsm.Result { return make([]fsm.Result, len(e.Proposals)) }

// A lone command goes at once. A second entry goes beside the first one when a
// good part of it has come, and never a third.
func TestSchedulerFills(t *testing.T) {
	b := newBench(t, Limits{Commands: 4, Second: 3, SecondBytes: 100})
	b.add("a")
	first := b.next()
	b.has(first, "a")
	b.add("b", "c")
	b.has(b.next(), "nothing")
	b.add("d", "e", "f")
	second := b.next()
	b.has(second, "b c d e")
	b.add("g", "h", "i", "j")
	b.has(b.next(), "nothing")
	b.s.OnApplied(first, b.now, results(first))
	b.hears("a: <nil>")
	b.has(b.next(), "f g h i")
	b.s.OnApplied(second, b.now, results(second))
	b.hears("b: <nil>", "c: <nil>", "d: <nil>", "e: <nil>")

	b = newBench(t, Limits{Bytes: 100, SecondBytes: 50})
	b.s.Add([]*Proposal{b.command("a", 1, 60), b.command("b", 1, 60), b.command("huge", 1, 500)}, false)
	b.has(b.next(), "a")
	b.has(b.next(), "b") // by its bytes
	if b.add("c"); b.next() != nil {
		t.Fatal("three entries are in flight")
	}
}

// A deferred command goes ahead of the next queued ones, or alone after a while, or at once when a caller waits for
// locks.
func TestSchedulerDefers(t *testing.T) {
	b := newBench(t, Limits{Defer: 10 * time.Millisecond})
	later := func(name string) { b.s.Defer(b.command(name, 1, 10)) }
	later("resolve")
	b.has(b.next(), "nothing")
	if at := b.s.Wake(b.now); !at.Equal(b.now.Add(10 * time.Millisecond)) {
		t.Fatalf("the scheduler wants to wake at %v", at)
	}
	b.add("a")
	e := b.next()
	b.has(e, "resolve a")
	b.s.OnApplied(e, b.now, results(e))
	b.hears("resolve: <nil>", "a: <nil>")

	later("forget")
	b.now = b.now.Add(10 * time.Millisecond)
	e = b.next()
	b.has(e, "forget")
	b.s.OnApplied(e, b.now, results(e))
	b.hears("forget: <nil>")

	later("resolve")
	b.s.AddLockWaiters(1)
	e = b.next()
	b.has(e, "resolve")
	b.s.OnApplied(e, b.now, results(e))
	later("another")
	b.has(b.next(), "another")
	b.s.AddLockWaiters(-1)
	later("patient")
	b.has(b.next(), "nothing")
	b.s.Shut(errGone)
	b.hears("resolve: <nil>", "patient: gone")
	if b.s.Defer(b.command("late", 1, 1)) || b.add("late") != 0 {
		t.Fatal("a scheduler that does not lead takes commands")
	}
}

func TestSchedulerBounds(t *testing.T) {
	b := newBench(t, Limits{Queue: 3})
	if n := b.add("a", "b", "c", "d"); n != 3 {
		t.Fatalf("%d of 4 commands were taken, 3 may wait", n)
	}
	if n := b.s.Add([]*Proposal{b.command("own", 1, 10)}, true); n != 1 {
		t.Fatal("the group's own command was refused")
	}
	b = newBench(t, Limits{QueueBytes: 25})
	if n := b.add("a", "b", "c"); n != 2 {
		t.Fatalf("%d commands of 10 bytes were taken, 25 may wait", n)
	}
	b = newBench(t, Limits{QueueBytes: 25})
	if n := b.s.Add([]*Proposal{b.command("large", 1, 100)}, false); n != 1 {
		t.Fatal("a command that is larger than the queue can never be proposed")
	}
}

// Entries have fates: their callers hear of them, and readers that counted on
// them.
func TestSchedulerFates(t *testing.T) {
	b := newBench(t, Limits{Second: 1})
	waits := func(name string, ts hlc.Timestamp, keys []fsm.ReadKey) (landed, ok bool) {
		return b.s.CloseTimestamp(ts, keys, func(err error) {
			b.told = append(b.told, fmt.Sprintf("%s: %v", name, err))
		})
	}
	b.add("a")
	first := b.next()
	b.add("b")
	second := b.next()
	far := second.Proposals[0].Command.Time + 10
	if landed, ok := waits("reader", far, nil); landed || !ok {
		t.Fatal("a reader of everything does not wait for what is in flight")
	}
	if landed, _ := waits("other", far, []fsm.ReadKey{{Collection: 2, ID: "z"}}); !landed {
		t.Fatal("a reader of another document waits")
	}
	if landed, _ := waits("reader of a", far, []fsm.ReadKey{{Collection: 1, ID: "a"}}); landed {
		t.Fatal("a reader of a document that is being written does not wait")
	}
	b.s.OnApplied(first, b.now, results(first))
	b.hears("reader of a: <nil>", "a: <nil>")
	b.s.OnApplied(second, b.now, results(second))
	b.hears("reader: <nil>", "b: <nil>")

	// A rejection is a known outcome, so timestamps may still be closed.
	b.add("c")
	e := b.next()
	waits("reader", e.Proposals[0].Command.Time, nil)
	b.s.OnRejected(e, errGone, errBroken)
	b.hears("reader: broken", "c: gone")
	if _, ok := waits("reader", far+100, nil); !ok {
		t.Fatal("an entry that is certainly not applied ends the promises")
	}

	// Handed over: it goes on in its order, after a pause.
	b.add("d")
	e = b.next()
	b.add("e")
	b.s.Requeue(e, b.now, errGone, errBroken)
	b.has(b.next(), "nothing")
	at := b.s.Wake(b.now)
	if at.IsZero() {
		t.Fatal("nothing wakes the scheduler after a handover that failed")
	}
	b.now = at
	e = b.next()
	b.has(e, "d e")

	// Too late: callers hear "unknown" once, whatever becomes of it.
	b.add("f")
	b.now = b.now.Add(time.Hour)
	b.s.Expire(b.now, time.Second, errGone, errBroken)
	b.hears("f: gone", "d: broken", "e: broken")
	b.s.OnUnknown(e, errGone, errBroken)
	b.hears()
	if _, ok := waits("reader", far+200, nil); ok {
		t.Fatal("promised beside an entry that may yet be applied")
	}
	b.s.Requeue(&Entry{Term: 2, Proposals: []*Proposal{b.command("old", 1, 1)}}, b.now, errGone, errBroken)
	b.hears("old: gone")
}

// A fence holds back writes to its collections, and its closed timestamp precedes them.
func TestSchedulerFences(t *testing.T) {
	b := newBench(t, Limits{})
	b.add("queued")
	token, landed, ok := b.s.Fence(b.now, []placement.CollectionID{1}, nil)
	if !ok || !landed {
		t.Fatal("a fence waits though nothing is in flight")
	}
	b.add("a")
	b.s.Add([]*Proposal{b.command("elsewhere", 2, 10)}, false)
	e := b.next()
	b.has(e, "elsewhere")
	b.s.OnApplied(e, b.now, results(e))
	far := e.Proposals[0].Command.Time + 1000
	promise := b.command("promise", 0, 10)
	promise.Command = fsm.Command{CloseTimestamp: &fsm.CloseTimestamp{To: far}}
	if b.s.CloseAndRelease(2, token, b.now, promise) {
		t.Fatal("promised by a fence of another term")
	}
	if !b.s.CloseAndRelease(3, token, b.now, promise) {
		t.Fatal("an unbroken fence cannot be redeemed")
	}
	e = b.next()
	if len(e.Proposals) != 3 || e.Proposals[0] != promise || e.Proposals[1].Command.Time <= far {
		t.Fatalf("%d commands, the first at %d, the next at %d, promised was %d", len(e.Proposals), e.Proposals[0].Command.Time, e.Proposals[1].Command.Time, far)
	}
	b.s.OnApplied(e, b.now, results(e))
	b.hears("elsewhere: <nil>", "promise: <nil>", "queued: <nil>", "a: <nil>")

	// It expires without any call.
	if _, _, ok := b.s.Fence(b.now, nil, nil); !ok {
		t.Fatal("no second fence")
	}
	b.add("b")
	b.has(b.next(), "nothing")
	if _, _, ok := b.s.Fence(b.now.Add(maxFenceDelay+1), nil, nil); ok {
		t.Fatal("a write that was fenced for long is fenced again")
	}
	if b.now = b.s.Wake(b.now); b.now.IsZero() {
		t.Fatal("nothing wakes the scheduler when a fence ends")
	}
	b.has(b.next(), "b")
}

// A step of an index build and a step of a move both read the rows from before their entry. In one
// entry, the build would miss arriving documents, and a discard the new index entries. The same holds
// for a step beside imported rows.
func TestSchedulerSeparatesBuildsFromMoves(t *testing.T) {
	build := fsm.Command{BuildIndex: &fsm.BuildIndex{}}
	rows := fsm.Command{Move: &fsm.Move{Rows: &fsm.MoveRows{}}}
	discard := fsm.Command{Move: &fsm.Move{Discard: &fsm.MoveDiscard{}}}
	finish := fsm.Command{Move: &fsm.Move{Finish: &fsm.MoveFinish{}}}
	activate := fsm.Command{Move: &fsm.Move{Activate: &fsm.MoveActivate{}}}
	for _, pair := range [][2]fsm.Command{
		{rows, build}, {build, rows}, {discard, build}, {build, discard},
		{rows, rows}, {rows, discard}, {discard, rows}, {activate, rows}, {finish, activate},
	} {
		b := newBench(t, Limits{})
		b.s.Add([]*Proposal{{Command: pair[0]}, b.command("a", 1, 10), {Command: pair[1]}, b.command("b", 1, 10)}, true)
		for range 2 {
			e := b.next()
			if e == nil || len(e.Proposals) != 2 {
				t.Fatalf("the entry is %+v, want one step and one write", e)
			}
			b.s.OnApplied(e, b.now, results(e))
			b.now = b.now.Add(time.Second)
		}
	}
}
