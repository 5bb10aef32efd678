package admin

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/placement"
)

// What a node last heard may be older than its data: before it throws a replica
// away, it asks whether that is still wanted.
func TestOldViewDiscardsNothing(t *testing.T) {
	log := &selfLog{machine: placement.NewMachine()}
	service := placement.NewService(placement.Options{Self: "a"})
	defer service.Close()
	service.StartMember(log, log.machine)
	self := placement.Node{ID: "a", Incarnation: "1", Level: placement.LatestLevel}
	if _, err := service.Propose(t.Context(), placement.Command{InitCluster: &placement.InitCluster{
		ClusterID: "c", Members: []placement.NodeID{"a"}, Nodes: []placement.Node{self, {ID: "b", Incarnation: "1", Level: placement.LatestLevel}},
		Groups: []placement.Group{{ID: 1, Replicas: []placement.NodeID{"a"}}, {ID: 2, Replicas: []placement.NodeID{"b"}}}, Owners: []placement.GroupID{1, 2},
	}}); err != nil {
		t.Fatal(err)
	}
	r := &Reconciler{opts: ReconcilerOptions{Self: self, Placement: service, Local: &site{replicas: map[placement.GroupID]placement.Replica{1: {}, 2: {}}}}}
	var gone []placement.GroupID
	for _, g := range []placement.GroupID{1, 2} {
		err := r.certain(t.Context(), func(s placement.Steps) bool { return slices.Contains(s.Discard, g) }, func() error {
			gone = append(gone, g)
			return nil
		})
		if err != nil && !errors.Is(err, errLater) {
			t.Error(err)
		}
	}
	if !slices.Equal(gone, []placement.GroupID{2}) {
		t.Errorf("replicas thrown away: %v, want that of g2, which is not this node's", gone)
	}
}

// mover is a site whose groups change their members.
type mover struct {
	site
	servers []placement.Server
	done    []string
}

func (m *mover) Leads(placement.GroupID) bool { return true }

func (m *mover) Configuration(context.Context, placement.GroupID) ([]placement.Server, uint64, uint64, error) {
	return m.servers, 7, 9, nil
}

func (m *mover) Change(_ context.Context, g placement.GroupID, c placement.Change, at uint64) error {
	m.done = append(m.done, fmt.Sprintf("%s: %s %s at %d", g, c.Action, c.Server.Node, at))
	if c.Action == placement.Remove {
		m.servers = slices.DeleteFunc(m.servers, func(s placement.Server) bool { return s == c.Server })
	}
	return nil
}

func (m *mover) Building(context.Context, placement.NodeID, placement.GroupID, uint64, uint64) (placement.BuildProgress, error) {
	return placement.Absent, errors.New("down")
}

// A leader takes one step at a time, reports what is done, and waits for a node
// that does not answer.
func TestChangeStepByStep(t *testing.T) {
	service, m := rebuildingC(t)
	r := &Reconciler{opts: ReconcilerOptions{Self: service.View().Nodes[0], Placement: service, Local: m}.withDefaults()}
	for i, want := range []error{nil, nil, errLater} {
		if err := r.change(t.Context(), 1); !errors.Is(err, want) {
			t.Errorf("step %d: %v, want %v", i+1, err, want)
		}
	}
	if !slices.Equal(m.done, []string{"g1: remove c at 7"}) {
		t.Errorf("done: %q", m.done)
	}
	if s := service.View().ReplicaState(1, "c"); s.Leaving || !s.Joining {
		t.Errorf("the state has %+v", s)
	}
}

// rebuildingC is a cluster of a, b and c whose group 1 is to build its replica on c anew.
func rebuildingC(t *testing.T) (*placement.Service, *mover) {
	t.Helper()
	log := &selfLog{machine: placement.NewMachine()}
	service := placement.NewService(placement.Options{Self: "a"})
	t.Cleanup(service.Close)
	service.StartMember(log, log.machine)
	var nodes []placement.Node
	var ids []placement.NodeID
	m := &mover{}
	for _, id := range []placement.NodeID{"a", "b", "c"} {
		nodes, ids = append(nodes, placement.Node{ID: id, Incarnation: "1", Level: placement.LatestLevel}), append(ids, id)
		m.servers = append(m.servers, placement.Server{Node: id, Incarnation: "1", Voter: true})
	}
	if _, err := service.Propose(t.Context(), placement.Command{InitCluster: &placement.InitCluster{
		ClusterID: "c", Members: ids[:1], Nodes: nodes, Groups: []placement.Group{{ID: 1, Replicas: ids}}, Owners: []placement.GroupID{1},
	}}); err != nil {
		t.Fatal(err)
	}
	plan := service.View().PlanRebuild("c", []placement.GroupID{1})
	plan.Request.Time = 1
	if result, err := service.Propose(t.Context(), placement.Command{Arrange: plan}); err != nil || result.Err() != nil {
		t.Fatal(err, result.Err())
	}
	return service, m
}

// raced is a mover whose next step another leader takes while the configuration is read.
type raced struct {
	*mover
	service *placement.Service
}

func (m *raced) Configuration(ctx context.Context, g placement.GroupID) ([]placement.Server, uint64, uint64, error) {
	before := slices.Clone(m.servers)
	m.servers = slices.DeleteFunc(m.servers, func(s placement.Server) bool { return s.Node == "c" })
	c := m.service.View().NextChange(g, "a", m.servers, nil)
	if c.Action != placement.Report {
		return nil, 0, 0, fmt.Errorf("%s after c was removed", c.Action)
	}
	if _, err := m.service.Propose(ctx, placement.Command{Settle: &c.Settle}); err != nil {
		return nil, 0, 0, err
	}
	return before, 7, 9, nil
}

func (m *raced) Change(context.Context, placement.GroupID, placement.Change, uint64) error {
	return errors.New("the configuration has changed")
}

// A replica that has to begin anew does not count as joined because a leader still sees
// its predecessor in the configuration.
func TestPredecessorIsNotReported(t *testing.T) {
	service, m := rebuildingC(t)
	r := &Reconciler{opts: ReconcilerOptions{Self: service.View().Nodes[0], Placement: service, Local: &raced{m, service}}.withDefaults()}
	err := r.change(t.Context(), 1)
	if s := service.View().ReplicaState(1, "c"); s.Leaving || !s.Joining {
		t.Errorf("the state has %+v (%v), and nobody has built the replica of c", s, err)
	}
}

// A node that only waits to join is forgotten when it is removed.
func TestRemoveWaiting(t *testing.T) {
	service, _ := rebuildingC(t)
	wait := placement.Command{Await: &placement.Await{Node: placement.Node{ID: "x", Incarnation: "1", PeerAddr: "x:1", Level: placement.LatestLevel}}}
	if result, err := service.Propose(t.Context(), wait); err != nil || result.Err() != nil {
		t.Fatal(err, result.Err())
	}
	before := service.View()
	o := &Operator{opts: OperatorOptions{Placement: service}}
	reply, err := o.Members(t.Context(), &api.MembersRequest{RequestID: api.RequestID{Time: 2}, Act: api.ActRemove, Nodes: []string{"x"}})
	if v := service.View(); err != nil || len(v.Waiting) > 0 || len(v.Removed) > 0 || len(v.Nodes) != len(before.Nodes) {
		t.Errorf("%+v, %v: %+v wait", reply, err, v.Waiting)
	}
}
