package shardgroup

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/txn"
	"github.com/impossibledb/idb/txn/hlc"
)

// lostHome is a resolver for two coordinator partitions: partition 5 is unreachable, and partition 6 has aborted.
type lostHome struct {
	l     *Group
	asked atomic.Int64 // partition 5
}

func (h *lostHome) Step(ctx context.Context, x *fsm.Txn) (txn.Response, error) {
	switch {
	case x.Resolve != nil:
		x.Epoch = 1
		_, err := h.l.Propose(ctx, fsm.Command{Txn: x})
		return txn.Response{State: txn.Done}, err
	case x.Partition == 6:
		return txn.Response{State: txn.Aborted}, nil
	}
	h.asked.Add(1)
	<-ctx.Done()
	return txn.Response{}, ctx.Err()
}

func (h *lostHome) Decision(context.Context, placement.PartitionID, txn.ID) (txn.Response, error) {
	return txn.Response{}, ErrTimeout
}

// Many transactions with an unreachable coordinator partition do not keep the leader from recovering another one.
func TestRecoveryBesideLostHome(t *testing.T) {
	c := seeded(t, 1, 1, nil)
	l := c.leader(1)
	home := &lostHome{l: l}
	l.host.SetResolver(home)
	leave := func(at placement.PartitionID, doc string) {
		now := hlc.NewClock(nil).Now()
		x := &fsm.Txn{ID: txn.ID(newRequest(now)), Epoch: 1, Prepare: &fsm.Prepare{
			CoordinatorPartition: at, Deadline: now, FirstAttempt: now,
			Part: txn.Part{Writes: []txn.Write{{Collection: 1, ID: doc, Ops: []txn.Op{{Op: api.OpPut, Body: raw(t, map[string]any{"n": 1})}}}}},
		}}
		if res, err := l.Propose(ctxFor(t, 30*time.Second), fsm.Command{Txn: x}); err != nil || res.Txn == nil || res.Txn.State != txn.Prepared {
			t.Fatalf("prepare: %+v %v", res, err)
		}
	}
	const lost = 3 * maxRecoveries
	for i := range lost {
		leave(5, fmt.Sprint("lost-", i))
	}
	c.wait("all of them to be tried", func() bool { return home.asked.Load() >= lost })
	leave(6, "free")
	before := home.asked.Load()
	c.wait("the other one to be settled", func() bool { return l.machine.LocksHeld() == lost })
	if n := home.asked.Load() - before; n > 2*maxRecoveries {
		t.Errorf("it had to wait for %d others", n)
	}
}

// slowGroups answers each command after a delay, except those of one unreachable partition.
type slowGroups struct {
	elsewhere
	delay       time.Duration
	unreachable placement.PartitionID
	resolved    sync.Map
	forgotten   atomic.Bool
}

func (s *slowGroups) Step(ctx context.Context, x *fsm.Txn) (txn.Response, error) {
	delay := s.delay
	if x.Partition == s.unreachable {
		delay = time.Hour
	}
	select {
	case <-time.After(delay):
	case <-ctx.Done():
		return txn.Response{}, ctx.Err()
	}
	if x.Forget != nil {
		s.forgotten.Store(true)
	} else {
		s.resolved.Store(x.Partition, true)
	}
	return txn.Response{State: txn.Done}, nil
}

// A recovery that times out starts again with the first participant, so one run must reach all of them.
func TestRecoveryOfManyParticipants(t *testing.T) {
	const participants, nowhere = 5000, 9999
	record := &txn.CommittedRecord{At: 1}
	for p := range placement.PartitionID(participants) {
		record.Participants = append(record.Participants, p+1)
	}
	for name, groups := range map[string]*slowGroups{
		"near":        {delay: 5 * time.Millisecond, unreachable: nowhere},
		"slow":        {delay: 1500 * time.Millisecond, unreachable: nowhere},
		"unreachable": {delay: 5 * time.Millisecond, unreachable: 1},
	} {
		synctest.Test(t, func(t *testing.T) {
			k := maintenance{g: &Group{replica: replica{host: &Host{}}}}
			recovery, first := txn.NewFinish(txn.ID{}, 0, record)
			began := time.Now()
			k.runRecovery(t.Context(), groups, txn.ID{}, recovery, first)
			for _, p := range record.Participants {
				if _, resolved := groups.resolved.Load(p); resolved != (p != groups.unreachable) {
					t.Fatalf("%s: partition %d is resolved: %t", name, p, resolved)
				}
			}
			if forgotten := groups.forgotten.Load(); forgotten != (groups.unreachable == nowhere) {
				t.Errorf("%s: the record is deleted: %t", name, forgotten)
			}
			if took := time.Since(began); took > 1000*groups.delay {
				t.Errorf("%s: the recovery took %v", name, took)
			}
		})
	}
}
