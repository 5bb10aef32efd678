package route

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/txn/hlc"
)

// What each refusal means to a read, to a write, and to a write of which an
// earlier attempt may have been received.
func TestJudge(t *testing.T) {
	for _, tc := range []struct {
		code                api.Code
		read, write, doubts retryAction
	}{
		{api.CodeBadRequest, failFinal, failFinal, failFinal},
		{api.CodeBadDocument, failFinal, failFinal, failFinal},
		{api.CodeBadCursor, failFinal, failFinal, failFinal},
		{api.CodeBadVersion, failFinal, failFinal, failUnknown},
		{api.CodeNotFound, failFinal, failFinal, failFinal},
		{api.CodeCollectionNotFound, failFinal, failFinal, failUnknown},
		{api.CodeHistoryExpired, failFinal, failFinal, failFinal},
		{api.CodeVersionConflict, failFinal, failFinal, failFinal},
		{api.CodeAlreadyExists, failFinal, failFinal, failFinal},
		{api.CodeUpdateFailed, failFinal, failFinal, failFinal},
		{api.CodeClusterExists, failFinal, failFinal, failUnknown},
		{api.CodeDocumentTooLarge, failFinal, failFinal, failFinal},
		{api.CodeFrameTooLarge, failFinal, failFinal, failUnknown},
		{api.CodeTooManyRequests, retrySafe, retrySafe, retrySafe},
		{api.CodeTooManyConns, retrySafe, retrySafe, retrySafe},
		{api.CodeDiskFull, failFinal, failFinal, retrySafe},
		{api.CodeNotLeader, retrySafe, retrySafe, retrySafe},
		{api.CodeStaleEpoch, retrySafe, retrySafe, retrySafe},
		{api.CodeUnavailable, retrySafe, retrySafe, retrySafe},
		{api.CodeOverloaded, retrySafe, retrySafe, retrySafe},
		{api.CodeTimeout, retrySafe, retrySafe, retrySafe},
		{api.CodeNotInitialised, retrySafe, retrySafe, retrySafe},
		{api.CodeWrongCluster, failFinal, failFinal, failUnknown},
		{api.CodeShuttingDown, retrySafe, retrySafe, retrySafe},
		{api.CodeOutcomeUnknown, retryAmbiguous, retryAmbiguous, retryAmbiguous},
		{api.CodeOutcomeExpired, failFinal, failFinal, failUnknown},
		{api.CodeInternal, retrySafe, retryAmbiguous, retryAmbiguous},
		{api.Code(999), failFinal, failFinal, failUnknown}, // of a later version
	} {
		if got := classify(tc.code, false, false); got != tc.read {
			t.Errorf("%d for a read: %d, want %d", tc.code, got, tc.read)
		}
		if got := classify(tc.code, true, false); got != tc.write {
			t.Errorf("%d for a write: %d, want %d", tc.code, got, tc.write)
		}
		if got := classify(tc.code, true, true); got != tc.doubts {
			t.Errorf("%d for a write in doubt: %d, want %d", tc.code, got, tc.doubts)
		}
	}
}

// docs/protocol.md lists the codes that settle a write whatever came before.
func TestDecisiveIsDocumented(t *testing.T) {
	b, err := os.ReadFile(filepath.Join("..", "..", "docs", "protocol.md"))
	if err != nil {
		t.Fatal(err)
	}
	m := regexp.MustCompile(`\n\| ([0-9, –]+) \| final \| final: `).FindStringSubmatch(string(b))
	if m == nil {
		t.Fatal("there is no such row")
	}
	listed := map[api.Code]bool{}
	for part := range strings.SplitSeq(m[1], ", ") {
		from, to, isRange := strings.Cut(part, "–")
		if !isRange {
			to = from
		}
		first, err1 := strconv.Atoi(from)
		last, err2 := strconv.Atoi(to)
		if err1 != nil || err2 != nil {
			t.Fatalf("%q: %v, %v", part, err1, err2)
		}
		for c := first; c <= last; c++ {
			listed[api.Code(c)] = true
		}
	}
	for c := range api.Code(1000) {
		if Decisive(c) != listed[c] {
			t.Errorf("%d, %s: decisive %v, listed %v", uint16(c), c, Decisive(c), listed[c])
		}
	}
}

func TestClock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		k := newClock()
		if k.Now() != 0 {
			t.Error("a clock that nobody set")
		}
		at := func(ms int64) uint64 { return uint64(hlc.FromMillis(ms)) }
		k.Observe(at(1_000_000))
		time.Sleep(500 * time.Millisecond) // virtual: the bubble's clock moves on
		if got := k.Now().Millis(); got != 1_000_500 {
			t.Errorf("half a second later it is %d", got)
		}
		k.Observe(at(1_000_300)) // delayed on its way
		k.Observe(0)
		if got := k.Now().Millis(); got != 1_000_500 {
			t.Errorf("a late reading set it back to %d", got)
		}
		k.Observe(at(1_000_800)) // the servers are ahead of the estimate
		if got := k.Now().Millis(); got != 1_000_800 {
			t.Errorf("a newer reading made it %d", got)
		}
	})
}

func TestBackoff(t *testing.T) {
	b := backoff{min: 10 * time.Millisecond, max: 100 * time.Millisecond}
	var sum time.Duration
	for range 50 {
		d := b.next()
		if d < 5*time.Millisecond || d > 100*time.Millisecond {
			t.Fatalf("waits %s", d)
		}
		sum += d
	}
	if sum < 50*45*time.Millisecond {
		t.Errorf("does not grow: %s in all", sum)
	}
	if b.reset(); b.next() > 10*time.Millisecond {
		t.Error("does not begin again")
	}
}

// Operations that start together share a deadline; it is never early and at
// most a second late, and contexts do not pile up.
func TestBound(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := &Cluster{}
		const length = 30 * time.Second
		seen := make(map[context.Context]bool)
		for range 1000 {
			ctx, cancel := c.Bound(context.Background(), length)
			if cancel != nil {
				t.Fatal("a timer of its own")
			}
			deadline, _ := ctx.Deadline()
			if left := time.Until(deadline); left < length || left > length+time.Second {
				t.Fatalf("%s left", left)
			}
			seen[ctx] = true
			time.Sleep(100 * time.Millisecond) // virtual
		}
		if len(seen) > 110 {
			t.Errorf("%d contexts for 100 seconds", len(seen))
		}
		if n := len(c.deadlines.all); n > 40 {
			t.Errorf("%d contexts are kept", n)
		}
		own, cancel := context.WithTimeout(context.Background(), time.Second)
		if got, _ := c.Bound(own, length); got != own {
			t.Error("a deadline was replaced")
		}
		cancel()
		mine, cancel := context.WithCancel(context.Background())
		got, stop := c.Bound(mine, length)
		if cancel(); !errors.Is(got.Err(), context.Canceled) {
			t.Error("a cancellation was lost")
		}
		stop()
		last, _ := c.Bound(context.Background(), length)
		c.deadlines.close()
		if last.Err() == nil {
			t.Error("outlives Close")
		}
	})
}

// The leader of a group is what answered last; hints only help to look.
func TestGroup(t *testing.T) {
	c := &Cluster{opt: Options{}.withDefaults()}
	c.base, c.stop = context.WithCancel(context.Background())
	v := &View{nodes: make(map[string]*node)}
	for _, id := range []string{"n1", "n2", "n3"} {
		v.nodes[id] = newNode(c, id)
	}
	n1, n2, n3 := v.nodes["n1"], v.nodes["n2"], v.nodes["n3"]
	g := &group{id: 1}
	g.setReplicas([]string{"n1", "n2", "n3"})

	g.applyHint("n2", 5)
	if w := g.route(); w != nil {
		t.Fatal("a hint is no way yet")
	}
	token := g.probe(0)
	if token == 0 || g.probe(0) != 0 {
		t.Fatal("one at a time looks for the leader")
	}
	if n, direct := g.candidate(v, nil, 0); n != n2 || !direct {
		t.Errorf("the hint is asked first, not %s", n.id)
	}
	g.markNotLeader(n2, "n3")
	if n, _ := g.candidate(v, n2, 1); n != n3 {
		t.Errorf("the refusal's hint is asked next, not %s", n.id)
	}
	g.markReachable(n3, true)
	g.release(token)
	if w := g.route(); w == nil || w.node != n3 || !w.direct {
		t.Fatal("an answer makes the way")
	}
	g.applyHint("n1", 4)
	if g.route() == nil {
		t.Error("an old topology's word counts less than an answer")
	}
	g.applyHint("n1", 6)
	if g.route() != nil {
		t.Error("a newer term ends the old leader's")
	}
	g.markReachable(n1, true)
	g.markNotLeader(n2, "n2") // somebody else's late refusal
	if w := g.route(); w == nil || w.node != n1 {
		t.Error("a refusal by another node says nothing about the leader")
	}
	n1.state.Store(int32(nodeDown))
	if g.route() != nil {
		t.Error("a node that is down is no way")
	}
	g.markReachable(n2, false)
	if w := g.route(); w == nil || w.direct {
		t.Error("a detour")
	}
	for _, n := range v.nodes {
		n.state.Store(int32(nodeDown))
	}
	if n, _ := g.candidate(v, nil, 0); n != nil {
		t.Error("nobody is left to ask")
	}
	c.stop()
}
