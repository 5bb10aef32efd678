package admin

import (
	"context"
	"strings"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
)

// movingOperator has a cluster in which partition 0 has moved from g1 to g2, and partition 1 is being copied.
func movingOperator(t *testing.T) (*Operator, *placement.Service) {
	log := &selfLog{machine: placement.NewMachine()}
	service := placement.NewService(placement.Options{Self: "a"})
	t.Cleanup(func() { service.Close() })
	service.StartMember(log, log.machine)
	for _, c := range []placement.Command{
		{InitCluster: &placement.InitCluster{
			ClusterID: "c", Members: []placement.NodeID{"a"}, Nodes: []placement.Node{{ID: "a", Incarnation: "1", Level: placement.LatestLevel}},
			Groups: []placement.Group{{ID: 1, Replicas: []placement.NodeID{"a"}}, {ID: 2, Replicas: []placement.NodeID{"a"}}},
			Owners: []placement.GroupID{1, 1, 1, 1, 1},
		}},
		{StartMoves: &placement.StartMoves{Request: api.RequestID{Time: 1}, Moves: []placement.MoveOrder{{Partition: 0, To: 2}, {Partition: 1, To: 2}}}},
		{EndMove: &placement.EndMove{Number: 1, Commit: true}},
	} {
		if err := router.Propose(t.Context(), service, c); err != nil {
			t.Fatal(err)
		}
	}
	status := func(context.Context, placement.NodeID) (s api.NodeStatus, _ error) {
		s.Node.Incarnation = "1"
		return s, nil
	}
	return NewOperator(OperatorOptions{Placement: service, StatusOf: status}), service
}

// A move that is committed cannot be stopped, and is not said to be none.
func TestStopMoves(t *testing.T) {
	o, service := movingOperator(t)
	for _, tc := range []struct {
		partitions []uint32
		want       string
	}{
		{[]uint32{0}, "1 of the partitions have moved already, nothing was done"},
		{[]uint32{0, 1, 2}, "1 of the partitions stay where they are, 1 have moved already"},
		{[]uint32{2}, "none of the partitions is moving; nothing was changed"},
	} {
		reply, err := o.move(t.Context(), service.View(), &api.MembersRequest{Partitions: tc.partitions})
		if err != nil || !strings.HasPrefix(reply.Text, tc.want) {
			t.Errorf("%v: %+v, %v, want %s", tc.partitions, reply, err, tc.want)
		}
	}
}

func TestStopMoveThatEndsMeanwhile(t *testing.T) {
	for want, end := range map[string]placement.EndMove{"have moved": {Number: 2, Commit: true}, "stay": {Number: 2, Again: true}} {
		synctest.Test(t, func(t *testing.T) {
			o, service := movingOperator(t)
			propose := func(c placement.Command) {
				if err := router.Propose(t.Context(), service, c); err != nil {
					t.Error(err)
				}
			}
			before := service.View()
			propose(placement.Command{EndMove: &end})
			var stop sync.WaitGroup
			stop.Go(func() {
				reply, err := o.move(t.Context(), before, &api.MembersRequest{Partitions: []uint32{1}})
				if err != nil || !strings.HasPrefix(reply.Text, "1 of the partitions "+want) {
					t.Errorf("got %+v, %v, want %q", reply, err, want)
				}
			})
			synctest.Wait()
			propose(placement.Command{MoveDone: &placement.MoveDone{Number: 2, Group: 1}})
			propose(placement.Command{MoveDone: &placement.MoveDone{Number: 2, Group: 2}})
			stop.Wait()
			if m := service.View().MoveOf(1); m != nil && m.Phase == placement.MoveCopying {
				t.Error("the partition still moves")
			}
		})
	}
}

func TestRepeatedResize(t *testing.T) {
	o, service := movingOperator(t)
	resize := func(groups uint32) (*api.MembersReply, error) {
		return o.resize(t.Context(), service.View(), &api.MembersRequest{RequestID: api.RequestID{Time: 2}, Group: groups})
	}
	if reply, err := resize(2); err != nil || !strings.Contains(reply.Text, "in progress") {
		t.Errorf("the same number: %+v, %v", reply, err)
	}
	if _, err := resize(3); api.CodeOf(err) != api.CodeUnavailable {
		t.Errorf("another number: %v", err)
	}
	if err := router.Propose(t.Context(), service, placement.Command{EndMove: &placement.EndMove{Number: 2}}); err != nil {
		t.Fatal(err)
	}
	if _, err := resize(2); api.CodeOf(err) != api.CodeUnavailable {
		t.Errorf("the same number, after a move was stopped: %v", err)
	}
}
