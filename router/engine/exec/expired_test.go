package exec

import (
	"testing"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/router/engine/commit"
	. "github.com/impossibledb/idb/router/routertest"
	"github.com/impossibledb/idb/shardgroup"
	"github.com/impossibledb/idb/txn/hlc"
)

// A group whose clock was ahead once refuses request IDs of the time of day. A
// node that does not hold the group has not heard of its clock: with the first
// refusal it does, or those who make their IDs by it would be refused until that
// time has come.
func TestExpiredMovesClock(t *testing.T) {
	for _, tc := range []struct {
		name string
		send func(c *FakeCluster, id api.RequestID) *api.Error
	}{
		{"write", func(c *FakeCluster, id api.RequestID) *api.Error {
			reply, err := c.Write("n3", &api.WriteRequest{Collection: "users", Items: []api.WriteItem{{RequestID: id, Op: api.OpPut, ID: "a", Body: Body(c.T, M{"v": 1})}}})
			if err != nil {
				c.T.Fatal(err)
			}
			return reply.Results[0].Error
		}},
		{"transaction", func(c *FakeCluster, id api.RequestID) *api.Error {
			v := c.Places.View()
			users, _ := v.Collection("users")
			_, e := Component[*commit.Committer](c.Nodes["n3"].Router).Commit(c.T.Context(), &api.CommitRequest{ID: id, Collections: []api.TxnCollection{{
				Name: "users", Number: uint32(users.ID), Writes: []api.WriteItem{
					{Op: api.OpPut, ID: "a", Body: Body(c.T, M{"v": 1})}, {Op: api.OpPut, ID: "b", Body: Body(c.T, M{"v": 1})}, {Op: api.OpPut, ID: "c", Body: Body(c.T, M{"v": 1})},
				},
			}}})
			return e
		}},
	} {
		t.Run(tc.name, func(t *testing.T) {
			c := NewFakeCluster(t, 3, 3)
			now := c.Clock.Now()
			c.Clock.Observe(now.Add(2 * time.Hour))
			var ids []string
			for i := range 60 { // in every group
				ids = append(ids, string(rune('a'+i%26))+string(rune('a'+i/26)))
			}
			Fill(t, c, "users", ids, 0)
			horizon := now.Add(time.Hour)
			for _, core := range c.Groups {
				core.SetLeader("n1")
				if core.Machine.Clock() < horizon {
					t.Fatalf("the clock of %s is at %v, nothing is tested", core.ID, core.Machine.Clock())
				}
				if _, err := core.Propose("n1", fsm.Command{Horizon: &fsm.Horizon{RequestIDs: horizon}}); err != nil {
					t.Fatal(err)
				}
			}
			n := c.Nodes["n3"]
			o := n.Router.Opts
			o.Clock = hlc.NewClock(nil)
			n.Router = NewFakeNode(o)
			id := api.RequestID{Time: uint64(o.Clock.Now()), Random: [16]byte{1}}
			if e := tc.send(c, id); e == nil || e.Code != api.CodeOutcomeExpired {
				t.Fatalf("an ID of the time of day: %v", e)
			}
			heard := o.Clock.Now()
			if heard < horizon {
				t.Fatalf("the node's clock is at %v, and IDs before %v are refused", heard, horizon)
			}
			id = api.RequestID{Time: uint64(heard), Random: [16]byte{2}}
			if e := tc.send(c, id); e != nil {
				t.Errorf("an ID by the node's clock: %v", e)
			}
		})
	}
}

// Nobody remembers whether a lost attempt was committed once its ID is too old: it must not be said
// that nothing was done.
func TestExpiredAfterLostAttempt(t *testing.T) {
	c := NewFakeCluster(t, 1, 1)
	c.Put("n1", "users", "a", M{"v": 1})
	users, _ := c.Places.View().Collection("users")
	core := c.Groups[1]
	if _, err := core.Propose("n1", fsm.Command{Horizon: &fsm.Horizon{RequestIDs: c.Clock.Now().Add(time.Hour)}}); err != nil {
		t.Fatal(err)
	}
	for _, tc := range []struct {
		lost []error
		want api.Code
	}{{nil, api.CodeOutcomeExpired}, {[]error{shardgroup.ErrOutcomeUnknown}, api.CodeOutcomeUnknown}} {
		core.Mu.Lock()
		core.Fail = tc.lost
		core.Mu.Unlock()
		_, e := Component[*commit.Committer](c.Nodes["n1"].Router).Commit(t.Context(), &api.CommitRequest{ID: c.RequestID(), Collections: []api.TxnCollection{{
			Name: "users", Number: uint32(users.ID), Writes: []api.WriteItem{{Op: api.OpPut, ID: "a", Body: Body(t, M{"v": 2})}},
		}}})
		if e == nil || e.Code != tc.want {
			t.Errorf("after %v: %v, want %d", tc.lost, e, tc.want)
		}
	}
}
