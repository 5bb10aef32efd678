package engine

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/engine/auth"
	"github.com/impossibledb/idb/router/engine/feed"
	. "github.com/impossibledb/idb/router/routertest"
	"github.com/impossibledb/idb/txn/hlc"
	"github.com/impossibledb/idb/txn/session"
)

// A read as of a time of day has every write that was acknowledged by then, whatever came before the write.
func TestTimestampsFollowTimeOfDay(t *testing.T) { InVirtualTime(t, testTimestampsFollowTimeOfDay) }

func testTimestampsFollowTimeOfDay(t *testing.T) {
	c := newBindingCluster(t)
	ctx := t.Context()
	c.fill("d", map[string]int{"orders": 1, "a": 1, "b": 1})
	beforeFeed := func(change api.AlterRequest) func() error {
		return func() error {
			if _, e := c.gateway.Watch(ctx, &api.WatchRequest{Collection: "orders"}); e != nil {
				return e
			}
			c.alter(change)
			return nil
		}
	}
	inSecond := func() hlc.Timestamp { return hlc.FromTime(time.Now().Add(time.Second)) }
	errorOf := func(e *api.Error) error {
		if e == nil {
			return nil
		}
		return e
	}
	for i, x := range []struct {
		what string
		do   func() error
	}{
		{"a creation beside a feed", beforeFeed(api.AlterRequest{Name: "c", Action: api.AlterCreate})},
		{"a rename beside a feed", beforeFeed(renaming("a", "b", api.RenameReplace))},
		{"a drop beside a feed", beforeFeed(api.AlterRequest{Name: "b", Action: api.AlterDrop})},
		{"an undrop beside a feed", beforeFeed(api.AlterRequest{Name: "b", Action: api.AlterUndrop})},
		{"a drop by a client whose clock is ahead", func() error {
			id := api.RequestID{Time: uint64(hlc.FromTime(time.Now().Add(time.Second))), Random: [16]byte{1}}
			c.alter(api.AlterRequest{Name: "b", Action: api.AlterDrop, RequestID: id})
			return nil
		}},
		{"a query as of the near future", func() error {
			soon := hlc.EndOf(time.Now().Add(time.Second))
			_, err := c.gateway.FindPage(ctx, &api.FindRequest{Collection: "orders", AtTime: uint64(soon)})
			return err
		}},
		{"a query at a timestamp of the near future", func() error {
			_, err := c.gateway.FindPage(ctx, &api.FindRequest{Collection: "orders", AtTime: uint64(inSecond())})
			return err
		}},
		{"a get at a timestamp of the near future", func() error {
			_, e := c.gateway.Get(ctx, &api.GetRequest{Collection: "orders", IDs: []string{"d"}, AtTime: uint64(inSecond())})
			return errorOf(e)
		}},
		{"a query with a commit token of the near future", func() error {
			req := &api.FindRequest{Collection: "orders", Level: api.LevelSnapshot, NotBefore: uint64(inSecond())}
			_, err := c.gateway.FindPage(ctx, req)
			return err
		}},
		{"a feed from the near future", func() error {
			_, e := c.gateway.Watch(ctx, &api.WatchRequest{Collection: "orders", After: uint64(inSecond())})
			return errorOf(e)
		}},
		{"a feed that resumes in the near future", func() error {
			token := feed.TokenAfter(c.gateway.e.Opts.Placement.View(), inSecond())
			_, e := c.gateway.Watch(ctx, &api.WatchRequest{Collection: "orders", From: token})
			return errorOf(e)
		}},
		{"a feed that resumes next year", func() error {
			token := feed.TokenAfter(c.gateway.e.Opts.Placement.View(), inSecond().Add(365*24*time.Hour))
			_, e := c.gateway.Watch(ctx, &api.WatchRequest{Collection: "orders", From: token})
			if e == nil || e.Code != api.CodeFutureTime {
				return fmt.Errorf("%v, want FutureTime", e)
			}
			return nil
		}},
		{"several transactions in one millisecond", func() (err error) {
			for n := 0; n < 20 && err == nil; n++ {
				err = c.admin.Transact(ctx, session.Options{}, func(tx *session.Tx) error {
					_, err := tx.Get(ctx, "orders", "d")
					return err
				})
			}
			return err
		}},
	} {
		time.Sleep(time.Minute)
		if err := x.do(); err != nil {
			t.Errorf("%s: %v", x.what, err)
		}
		written := hlc.Timestamp(c.Put("n1", "orders", fmt.Sprint(i), M{}).Time)
		if written > hlc.EndOf(time.Now()) {
			t.Errorf("after %s, a write's timestamp is %v in the future", x.what, time.Until(written.Time()))
		}
	}
}

// recordedRequests send a request whose outcome is kept in a session record.
var recordedRequests = map[string]func(context.Context, *Session, api.RequestID) error{
	"procedure": func(ctx context.Context, s *Session, id api.RequestID) error {
		_, err := s.TransactOnce(ctx, &api.CallRequest{RequestID: id}, func(*session.Tx) (doc.Raw, error) { return nil, nil })
		return err
	},
	"session write": func(ctx context.Context, s *Session, id api.RequestID) error {
		_, err := s.writeRecorded(ctx, id, "users", "", func(context.Context, *session.Tx) (api.SessionWriteReply, error) {
			return api.SessionWriteReply{}, nil
		})
		return err
	},
}

// restartWithClock gives the node n3 a new engine with its own clock, and returns a session of it.
func restartWithClock(t *testing.T, c *FakeCluster, clock *hlc.Clock) *Session {
	n := c.Nodes["n3"]
	o := n.Router.Opts
	o.Clock = clock
	n.Router = NewFakeNode(o)
	return Component[*Engine](n.Router).SessionOf(auth.Itself(t.Context()))
}

// The timestamps of a cluster stay ahead after its wall clocks went back, and request IDs follow them.
func TestRequestIDAheadOfRestartedNode(t *testing.T) {
	for name, send := range recordedRequests {
		InVirtualTime(t, func(t *testing.T) {
			c := NewFakeCluster(t, 3, 3)
			c.Clock.Observe(c.Clock.Now().Add(41 * time.Minute))
			Fill(t, c, "users", []string{"a"}, 0)
			s := restartWithClock(t, c, hlc.NewClock(nil))
			now := c.Clock.Now()
			if err := send(t.Context(), s, api.RequestID{Time: uint64(now)}); err != nil {
				t.Errorf("%s with an ID of the cluster's time: %v", name, err)
			}
			for _, off := range []time.Duration{-20 * time.Minute, 20 * time.Minute} {
				err := send(t.Context(), s, api.RequestID{Time: uint64(now.Add(off))})
				if router.CodeOf(err) != api.CodeOutcomeExpired {
					t.Errorf("%s with an ID that is off by %v: %v", name, off, err)
				}
			}
		})
	}
}

// Nodes adopt a jump of the wall clocks at different moments, and a client takes its time from the first.
func TestRequestIDAheadDuringClockJump(t *testing.T) {
	const jump = 41 * time.Minute
	for name, send := range recordedRequests {
		InVirtualTime(t, func(t *testing.T) {
			c := NewFakeCluster(t, 3, 3)
			Fill(t, c, "users", []string{"a"}, 0)
			adopted := time.Now().Add(1500 * time.Millisecond)
			s := restartWithClock(t, c, hlc.NewClock(func() time.Time {
				if time.Now().Before(adopted) {
					return time.Now()
				}
				return time.Now().Add(jump)
			}))
			if err := send(t.Context(), s, api.RequestID{Time: uint64(c.Clock.Now().Add(jump))}); err != nil {
				t.Errorf("%s: %v", name, err)
			}
			if late := time.Since(adopted); late > 100*time.Millisecond {
				t.Errorf("%s returned %v after the node had the new time", name, late)
			}
		})
	}
}
