package feed

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"reflect"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/fsm/access"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router/memory"
	. "github.com/impossibledb/idb/router/routertest"
)

func readerOf(c *FakeCluster) *Reader { return Component[*Reader](c.Nodes["n1"].Router) }

func mustWatch(t *testing.T, r *Reader, req api.WatchRequest, roles ...string) *Page {
	t.Helper()
	var viewer Viewer
	if roles != nil {
		viewer = func() *access.Subject { return &access.Subject{Roles: roles} }
	}
	page, e := r.Watch(t.Context(), &req, viewer)
	if e != nil {
		t.Fatal(e)
	}
	return page
}

// drain follows a feed up to the change of the document "end".
func drain(t *testing.T, r *Reader, req api.WatchRequest, roles ...string) (events []api.FeedEvent) {
	t.Helper()
	for range 1000 {
		page := mustWatch(t, r, req, roles...)
		if len(page.Events) == 0 && !page.More {
			break
		}
		events, req.From = append(events, page.Events...), page.Until
		if n := len(events); n > 0 && events[n-1].Doc.ID == "end" {
			return events
		}
	}
	t.Fatal("the feed does not reach its last change")
	return nil
}

func peerReads(c *FakeCluster) int {
	c.Mu.Lock()
	defer c.Mu.Unlock()
	return c.Calls[api.KindGroupChanges]
}

// Whatever its filter, projection, prefixes and page size, a subscriber gets the same events from the shared
// buffer as from the shard groups.
func TestSharedEqualsOwn(t *testing.T) {
	const seed = 1
	rng := rand.New(rand.NewPCG(seed, 0))
	c := NewFakeCluster(t, 3, 4)
	r := readerOf(c)
	role := api.Role{Name: "e", Grants: []api.Grant{{Rights: api.RightRead, On: "users", Prefix: "e"}}}
	c.Place(placement.Command{SetAccess: &placement.SetAccess{AccessRequest: api.AccessRequest{RequestID: c.RequestID(), Change: api.AccessSetRole, Role: role}}})
	c.Put("n2", "users", "first", M{})
	begin := mustWatch(t, r, api.WatchRequest{Collection: "users"}).Until
	for i := range 60 {
		id := fmt.Sprint("de"[i%2:][:1], rng.IntN(5))
		if c.Put("n2", "users", id, M{"n": rng.IntN(3)}); rng.IntN(4) == 0 {
			c.One("n2", "users", api.WriteItem{Op: api.OpDelete, ID: id})
		}
	}
	c.Put("n2", "users", "end", M{"n": 1})
	drain(t, r, api.WatchRequest{Collection: "users", From: begin, WaitMillis: 5000})
	for range 40 {
		req := api.WatchRequest{Collection: "users", From: begin, Before: rng.IntN(2) == 0, NoBody: rng.IntN(2) == 0, MaxEvents: uint32(rng.IntN(20))}
		if rng.IntN(2) == 0 {
			req.Filter = Body(t, M{"n": 1})
		}
		roles := [][]string{nil, {"e"}}[rng.IntN(2)]
		own := drain(t, r, req, roles...)
		before := peerReads(c)
		req.WaitMillis = 5000
		if shared := drain(t, r, req, roles...); !reflect.DeepEqual(shared, own) || peerReads(c) != before {
			t.Fatalf("seed %d, %+v as %q: %d events after %d peer reads, want %d after none", seed, req, roles, len(shared), peerReads(c)-before, len(own))
		}
	}
}

// A subscriber that does not read delays no other and does not grow the buffer. Later it catches up by itself.
func TestSlowSubscriber(t *testing.T) {
	c := NewFakeCluster(t, 3, 2)
	r := readerOf(c)
	c.Put("n2", "users", "first", M{})
	slow := api.WatchRequest{Collection: "users", WaitMillis: 5000}
	slow.From = mustWatch(t, r, api.WatchRequest{Collection: "users"}).Until
	fast := slow
	const rounds, each = 6, 30
	for round := range rounds {
		for i := range each {
			c.Put("n2", "users", fmt.Sprint(round*each+i), M{"pad": strings.Repeat("x", 60<<10)})
		}
		for seen := 0; seen < each; {
			page := mustWatch(t, r, fast)
			if seen, fast.From = seen+len(page.Events), page.Until; len(page.Events) == 0 {
				t.Fatal("the fast subscriber waits")
			}
		}
	}
	c.Put("n2", "users", "end", M{})
	events := drain(t, r, slow)
	for i, e := range events[:len(events)-1] {
		if e.Doc.ID != fmt.Sprint(i) || len(events) != rounds*each+1 {
			t.Fatalf("a gap: event %d of %d is %s", i, len(events), e.Doc.ID)
		}
	}
	r.hub.mu.Lock()
	defer r.hub.mu.Unlock()
	if size := r.hub.bytes; size == 0 || size > streamBytes {
		t.Errorf("%d bytes are buffered", size)
	}
}

func TestStreamEndsWithoutSubscribers(t *testing.T) {
	c := NewFakeCluster(t, 3, 3)
	r := readerOf(c)
	c.Put("n2", "users", "first", M{})
	req := api.WatchRequest{Collection: "users", WaitMillis: 5000}
	req.From = mustWatch(t, r, api.WatchRequest{Collection: "users"}).Until
	c.Put("n2", "users", "end", M{})
	events := drain(t, r, req)
	req.From, req.WaitMillis = events[len(events)-1].Place, 1
	var read *sharedRead
	Until(t, "a shared read waits", func() bool {
		req.From = mustWatch(t, r, req).Until
		r.hub.mu.Lock()
		defer r.hub.mu.Unlock()
		s := r.hub.streams[feedScope{Collection: "users"}]
		if read = s.read; read != nil {
			s.idle.Reset(0)
		}
		return read != nil
	})
	Until(t, "the stream ends", func() bool {
		r.hub.mu.Lock()
		defer r.hub.mu.Unlock()
		return len(r.hub.streams) == 0 && r.hub.bytes == 0
	})
	<-read.done
}

// A subscription delivers a commit in statement order and resumes after any of its changes, also if the
// commit is larger than a page and than what the subscription sorts at once.
func TestSubscriptionOrder(t *testing.T) { InVirtualTime(t, testSubscriptionOrder) }

func testSubscriptionOrder(t *testing.T) {
	for _, tc := range []struct{ writes, pad, budget, resumeEvery int }{{12, 0, sortBytes, 1}, {40, 100, 1000, 7}, {220, 60 << 10, 8 << 20, 150}} {
		c := NewFakeCluster(t, 3, 3)
		subscribe := func(token []byte) *Subscription {
			s, e := Subscribe(t.Context(), api.WatchRequest{From: token}, func(ctx context.Context, req *api.WatchRequest) (*Page, *api.Error) {
				return readerOf(c).Watch(ctx, req, nil)
			})
			if e != nil {
				t.Fatal(e)
			}
			s.budget = tc.budget
			return s
		}
		id := c.RequestID()
		commit := &api.CommitRequest{ID: id, Born: id.Time, Label: []byte("label")}
		for _, name := range []string{"a", "b"} {
			number, err := c.Number("n1", name, true)
			if err != nil {
				t.Fatal(err)
			}
			commit.Collections = append(commit.Collections, api.TxnCollection{Name: name, Number: number})
		}
		s := subscribe(nil)
		var want, got []string
		for i := range tc.writes {
			of := &commit.Collections[i%2]
			want = append(want, fmt.Sprint(tc.writes-i))
			// Sizes differ, so that a later change may fit where an earlier one did not.
			of.Writes = append(of.Writes, api.WriteItem{Op: api.OpPut, ID: want[i], Order: uint32(i), Body: Body(t, M{"pad": strings.Repeat("x", tc.pad-tc.pad/20*(i%3))})})
		}
		if err := c.Serve("n2", api.KindCommit, commit, new(api.CommitReply)); err != nil {
			t.Fatal(err)
		}
		c.Put("n2", "a", "end", M{})
		for len(got) <= len(want) {
			change, e := s.Next(t.Context(), 5*time.Second)
			if e != nil || change == nil || (change.Label == "label") != (change.Doc.ID != "end") {
				t.Fatalf("%+v: after %v: %v, %v", tc, got, change != nil, e)
			}
			if got = append(got, change.Doc.ID); len(got)%tc.resumeEvery == 0 {
				s = subscribe([][]byte{change.Place, s.Token()}[len(got)%2])
			}
		}
		if !slices.Equal(got, append(want, "end")) {
			t.Errorf("%+v: %v", tc, got)
		}
		ended, cancel := context.WithCancel(t.Context())
		cancel()
		if _, err := s.Next(ended, 5*time.Second); !errors.Is(err, context.Canceled) {
			t.Errorf("after the context has ended: %v", err)
		}
	}
}

func TestPanicEndsOnlyTheSharedRead(t *testing.T) {
	c := NewFakeCluster(t, 1, 1)
	r := readerOf(c)
	c.Put("n1", "users", "first", M{})
	req := api.WatchRequest{Collection: "users", WaitMillis: 5000}
	req.From = mustWatch(t, r, api.WatchRequest{Collection: "users"}).Until
	c.Put("n1", "users", "second", M{})
	var broken atomic.Bool
	for _, g := range c.Groups {
		g.Changes = func(read func() (*fsm.ChangesPage, error)) (*fsm.ChangesPage, error) {
			if !broken.Swap(true) {
				panic("a secret")
			}
			return read()
		}
	}
	if _, e := r.Watch(t.Context(), &req, nil); e == nil || !strings.Contains(e.Message, "the shared read") || r.Panics() != 1 {
		t.Errorf("after %d panics: %v", r.Panics(), e)
	}
	if page := mustWatch(t, r, req); len(page.Events) != 1 {
		t.Errorf("the next read has %d events", len(page.Events))
	}
}

func TestFeedPagesShrink(t *testing.T) {
	c := NewFakeCluster(t, 1, 1)
	r := readerOf(c)
	c.Put("n1", "users", "first", M{})
	req := api.WatchRequest{Collection: "users", MaxBytes: 1 << 20}
	req.From = mustWatch(t, r, req).Until
	for i := range 15 {
		c.Put("n1", "users", fmt.Sprint(i), M{"pad": strings.Repeat("x", 60<<10)})
	}
	c.Put("n1", "users", "end", M{})
	roomy := mustWatch(t, r, req).Events
	r.Memory.Pages = memory.NewPool(0)
	if short := len(mustWatch(t, r, req).Events); len(roomy) != 16 || short == 0 || short > 4 {
		t.Errorf("a page has %d events, and %d without memory", len(roomy), short)
	}
	if all := drain(t, r, req); !reflect.DeepEqual(all, roomy) {
		t.Errorf("the small pages have %d events", len(all))
	}
}
