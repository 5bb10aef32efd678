package admin

import (
	"context"
	"errors"
	"strings"
	"testing"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/placement"
)

// An upgrade ends when somebody says so, and not while a node runs an older build: that
// counts which runs now, and of a node that is away the one that it registered last. Until
// then nobody can ask for what comes with the next level.
func TestFinalize(t *testing.T) {
	log := &selfLog{machine: placement.NewMachine()}
	service := placement.NewService(placement.Options{Self: "a"})
	t.Cleanup(service.Close)
	service.StartMember(log, log.machine)
	propose := func(c placement.Command) error {
		t.Helper()
		result, err := service.Propose(t.Context(), c)
		if err != nil {
			t.Fatal(err)
		}
		return result.Err()
	}
	node := func(id placement.NodeID, level placement.Level) placement.Node {
		return placement.Node{ID: id, Incarnation: "1", Level: level}
	}
	old := placement.Level2 // the last one without moves
	if err := propose(placement.Command{InitCluster: &placement.InitCluster{
		ClusterID: "c", Members: []placement.NodeID{"a"}, Nodes: []placement.Node{node("a", old), node("b", old)},
		Groups: []placement.Group{{ID: 1, Replicas: []placement.NodeID{"a", "b"}}, {ID: 2, Replicas: []placement.NodeID{"a", "b"}}}, Owners: []placement.GroupID{1, 2},
	}}); err != nil {
		t.Fatal(err)
	}
	runs := map[placement.NodeID]placement.Level{}
	o := NewOperator(OperatorOptions{Placement: service, StatusOf: func(_ context.Context, n placement.NodeID) (api.NodeStatus, error) {
		if runs[n] == 0 {
			return api.NodeStatus{}, errors.New("no answer")
		}
		return api.NodeStatus{Version: "0.1", Node: api.NodeInfo{ID: string(n), Incarnation: "1", Level: uint32(runs[n])}}, nil
	}})
	move := placement.Command{StartMoves: &placement.StartMoves{Request: api.RequestID{Time: 1}, Moves: []placement.MoveOrder{{Partition: 0, To: 2}}}}
	for _, step := range []struct {
		what       string
		registered placement.Level // of b
		runs       placement.Level // on b; 0: it is away
		refused    string
	}{
		{"b runs the older build", old, old, "node b runs an older build (0.1)"},
		{"b is away, and ran it last", old, 0, "node b runs an older build"},
		{"b has gone back a moment ago", placement.LatestLevel, old, "node b runs an older build (0.1)"},
		{"b is away, and ran the new one", placement.LatestLevel, 0, ""},
		{"again", placement.LatestLevel, placement.LatestLevel, ""},
	} {
		for _, n := range []placement.Node{node("a", placement.LatestLevel), node("b", step.registered)} {
			if err := propose(placement.Command{UpsertNode: &placement.UpsertNode{Node: n}}); err != nil {
				t.Fatal(err)
			}
		}
		if level := service.View().Level; level == old {
			if err := propose(move); err == nil || !strings.Contains(err.Error(), "idb cluster finalize") {
				t.Errorf("%s: a partition moves at level %d: %v", step.what, level, err)
			}
		}
		runs["a"], runs["b"] = placement.LatestLevel, step.runs
		reply, err := o.Members(t.Context(), &api.MembersRequest{Act: api.ActFinalize})
		want := old
		if step.refused == "" {
			want = placement.LatestLevel
		}
		if (err == nil) != (step.refused == "") || err != nil && !strings.Contains(err.Error(), step.refused) || service.View().Level != want {
			t.Errorf("%s: level %d, %+v, %v", step.what, service.View().Level, reply, err)
		}
	}
	if err := propose(move); err != nil {
		t.Errorf("after that: %v", err)
	}
}
