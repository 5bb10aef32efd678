package admin

import (
	"strings"
	"testing"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
)

// A move that is committed cannot be stopped, and is not said to be none.
func TestStopMoves(t *testing.T) {
	log := &selfLog{machine: placement.NewMachine()}
	service := placement.NewService(placement.Options{Self: "a"})
	defer service.Close()
	service.StartMember(log, log.machine)
	for _, c := range []placement.Command{
		{InitCluster: &placement.InitCluster{
			ClusterID: "c", Members: []placement.NodeID{"a"}, Nodes: []placement.Node{{ID: "a", Incarnation: "1", Level: placement.LatestLevel}},
			Groups: []placement.Group{{ID: 1, Replicas: []placement.NodeID{"a"}}, {ID: 2, Replicas: []placement.NodeID{"a"}}}, Owners: []placement.GroupID{1, 1, 1, 1},
		}},
		{StartMoves: &placement.StartMoves{Request: api.RequestID{Time: 1}, Moves: []placement.MoveOrder{{Partition: 0, To: 2}, {Partition: 1, To: 2}}}},
		{EndMove: &placement.EndMove{Number: 1, Commit: true}},
	} {
		if err := router.Propose(t.Context(), service, c); err != nil {
			t.Fatal(err)
		}
	}
	o := NewOperator(OperatorOptions{Placement: service})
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
