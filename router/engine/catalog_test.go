package engine

import (
	"testing"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router/engine/commit"
	"github.com/impossibledb/idb/router/engine/mutate"
	. "github.com/impossibledb/idb/router/routertest"
)

// Where leaders should be is decided once for one request, and told by every node.
func TestPlaceLeaders(t *testing.T) {
	c := NewFakeCluster(t, 3, 4)
	placed := func(l api.Leaders, id api.RequestID) api.Topology {
		t.Helper()
		var topology api.Topology
		if err := c.Serve("n2", api.KindLeaders, &api.LeadersRequest{Leaders: l, RequestID: id}, &topology); err != nil {
			t.Fatal(err)
		}
		return topology
	}
	nodes := func(topology api.Topology) map[string]int {
		led := map[string]int{}
		for _, g := range topology.Groups {
			led[g.Preferred]++
		}
		return led
	}
	first := c.RequestID()
	if got := placed(api.LeadersTogether, first); got.Leaders != api.LeadersTogether || nodes(got)["n1"] != 4 {
		t.Errorf("together: %+v", got)
	}
	if got := placed(api.LeadersSpread, c.RequestID()); got.Leaders != api.LeadersSpread || len(nodes(got)) != 3 {
		t.Errorf("spread: %+v", got)
	}
	if got := placed(api.LeadersTogether, first); got.Leaders != api.LeadersSpread {
		t.Errorf("a late attempt did it again: %+v", got)
	}
	var fresh api.Topology
	if err := c.Serve("n3", api.KindTopology, &api.TopologyRequest{Fresh: true}, &fresh); err != nil || fresh.Leaders != api.LeadersSpread || len(nodes(fresh)) != 3 {
		t.Errorf("another node: %+v, %v", fresh, err)
	}
	if err := c.Serve("n1", api.KindLeaders, &api.LeadersRequest{Leaders: 7}, &fresh); CodeOf(err) != api.CodeBadRequest {
		t.Errorf("a place that is not known: %v", err)
	}
}

// TestUnnamed: requests without what tells them apart are refused.
func TestUnnamed(t *testing.T) {
	c := NewFakeCluster(t, 1, 1)
	c.Put("n1", "users", "a", M{})
	r := c.Nodes["n1"].Router
	if _, e := Component[*mutate.Writer](r).InternalWrite(t.Context(), &api.WriteRequest{Collection: "users", Items: []api.WriteItem{
		{Op: api.OpDelete, ID: "a", RequestID: c.RequestID()},
	}}); e == nil || e.Code != api.CodeBadRequest {
		t.Errorf("a write without a number: %v", e)
	}
	if _, e := Component[*commit.Committer](r).Commit(t.Context(), &api.CommitRequest{ID: c.RequestID(), Collections: []api.TxnCollection{
		{Name: "users", Writes: []api.WriteItem{{Op: api.OpDelete, ID: "a"}}},
	}}); e == nil || e.Code != api.CodeBadRequest {
		t.Errorf("a commit without a number: %v", e)
	}
	if _, e := Component[*Engine](r).createCollection(t.Context(), &api.CreateCollectionRequest{Name: "b"}); e == nil || e.Code != api.CodeBadRequest {
		t.Errorf("a create without a request ID: %v", e)
	}
	if _, e := Component[*Engine](r).dropCollection(t.Context(), &api.DropCollectionRequest{Name: "users"}); e == nil || e.Code != api.CodeBadRequest {
		t.Errorf("a drop without a request ID: %v", e)
	}
	if _, e := Component[*Engine](r).settings(t.Context(), nil, &api.SettingsRequest{}); e == nil || e.Code != api.CodeBadRequest {
		t.Errorf("settings without a request ID: %v", e)
	}
	if _, e := Component[*Engine](r).placeLeaders(t.Context(), &api.LeadersRequest{Leaders: api.LeadersTogether}); e == nil || e.Code != api.CodeBadRequest {
		t.Errorf("leaders without a request ID: %v", e)
	}
	if c, ok := r.Opts.Placement.View().Collection("users"); !ok || c.ID != placement.CollectionID(1) {
		t.Errorf("something was done: %+v", c)
	}
}

// A request for news is held until there is some, or its time is up.
func TestTopologyWait(t *testing.T) {
	c := NewFakeCluster(t, 2, 2)
	var have api.Topology
	if err := c.Serve("n1", api.KindTopology, &api.TopologyRequest{}, &have); err != nil {
		t.Fatal(err)
	}
	if have.ClusterID != "test" || len(have.Owners) != 31 || len(have.Groups) != 2 || have.Groups[0].Leader == "" {
		t.Fatalf("%+v", have)
	}
	done := make(chan api.Topology)
	go func() {
		var next api.Topology
		_ = c.Serve("n1", api.KindTopology, &api.TopologyRequest{HaveEpoch: have.Epoch, HaveCatalog: have.Catalog, WaitMillis: 60_000}, &next)
		done <- next
	}()
	if r := c.Put("n2", "users", "a", M{}); r.Error != nil {
		t.Fatal(r.Error)
	}
	if next := <-done; next.Catalog <= have.Catalog || len(next.Collections) != 1 {
		t.Errorf("%+v", next)
	}
	var same api.Topology
	if err := c.Serve("n1", api.KindTopology, &api.TopologyRequest{HaveEpoch: 99, HaveCatalog: 99, WaitMillis: 20}, &same); err != nil || same.Epoch != 1 {
		t.Errorf("%+v %v", same, err)
	}
}
