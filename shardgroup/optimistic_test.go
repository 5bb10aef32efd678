package shardgroup

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/txn"
)

// TestTwoLooks reads optimistically at a follower, and validates at the leader against a transaction that is
// committed but not yet resolved.
func TestTwoLooks(t *testing.T) {
	c := seeded(t, 3, 1, steady)
	c.must(1, write(api.OpPut, "a", raw(t, map[string]any{"n": 1})))
	l := c.leader(1)
	var follower *Group
	for id := range c.nodes {
		if id != l.host.cfg.NodeID {
			follower = c.group(id, 1)
		}
	}
	c.wait("the follower to catch up", func() bool { return follower.Machine().Applied() >= l.Machine().Applied() })
	key := fsm.ReadKey{Epoch: 1, Collection: 1, ID: "a"}
	look := follower.OptimisticRead(fsm.Footprint{Documents: []fsm.ReadKey{key}})
	defer look.Close()
	if _, err := look.Get(key, 0); err != nil {
		t.Fatal(err)
	}
	ctx := ctxFor(t, 30*time.Second)
	if same, err := l.BeginReadSetValidation(look.ReadSet(), nil)(ctx); err != nil || !same {
		t.Errorf("nothing was written, and the leader says %v, %v", same, err)
	}
	var no *NotLeaderError
	if _, err := follower.BeginReadSetValidation(look.ReadSet(), nil)(ctx); !errors.As(err, &no) {
		t.Errorf("a follower answers: %v", err)
	}
	at := prepared(t, l, "a").Resolve.At
	home := &elsewhere{resolve: func(ctx context.Context, x *fsm.Txn) error {
		_, err := l.Propose(ctx, fsm.Command{Txn: x})
		return err
	}}
	l.host.SetResolver(home)
	if same, err := l.BeginReadSetValidation(look.ReadSet(), nil)(ctx); err != nil || !same {
		t.Errorf("a transaction is undecided, and the leader says %v, %v", same, err)
	}
	home.at = txn.Response{State: txn.Committed, At: at}
	if same, err := l.BeginReadSetValidation(look.ReadSet(), nil)(ctx); err != nil || same {
		t.Errorf("a transaction is committed, and the leader says %v, %v", same, err)
	}
}

// TestValidationSharesOneConfirmation validates a read of three groups with one request, also if the groups
// prefer different voters, and fails it when no voter responds.
func TestValidationSharesOneConfirmation(t *testing.T) {
	c := seeded(t, 3, 3, nil)
	var groups []*Group
	for id := placement.GroupID(1); id <= 3; id++ {
		groups = append(groups, c.leadBy(id, "n1"))
	}
	ctx := ctxFor(t, 30*time.Second)
	validate := func() (confirmed int) {
		var batch ConfirmationBatch
		var waits []func(context.Context) (bool, error)
		for i, g := range groups {
			g.firstVoter.Store(uint32(i))
			waits = append(waits, g.BeginReadSetValidation(&fsm.ReadSet{
				Since: g.Machine().Applied(), Collection: 1,
			}, &batch))
		}
		batch.Send()
		for _, wait := range waits {
			if _, err := wait(ctx); err == nil {
				confirmed++
			}
		}
		return confirmed
	}
	served := func() uint64 {
		return c.node("n2").host.confirm.served.Load() + c.node("n3").host.confirm.served.Load()
	}
	// A voter that is slow causes a second request, so one attempt may not do.
	c.wait("a validation with one request", func() bool {
		for id := range groups {
			c.leadBy(placement.GroupID(id+1), "n1")
		}
		before := served()
		return validate() == len(groups) && served() == before+1
	})

	c.isolate("n1", true)
	if n := validate(); n > 0 {
		t.Errorf("an isolated node confirmed its leadership of %d groups", n)
	}
}
