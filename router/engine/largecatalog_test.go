package engine

import (
	"fmt"
	"slices"
	"testing"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/placement"
	. "github.com/impossibledb/idb/router/routertest"
)

func TestLargeCatalogRequests(t *testing.T) {
	const tenants = api.MaxTopologyCollections + 1
	c := NewFakeCluster(t, 1, 1)
	serve := func(kind api.Kind, req, reply api.Message) {
		t.Helper()
		if err := c.Serve("n1", kind, req, reply); err != nil {
			t.Fatal(err)
		}
	}
	var names []string
	for i := range tenants {
		names = append(names, fmt.Sprintf("t%05d.orders", i))
		c.Place(placement.Command{CreateCollection: &placement.CreateCollection{Request: c.RequestID(), Name: names[i]}})
	}
	var polled, fresh api.Topology
	var one api.DescribeReply
	allocations := testing.AllocsPerRun(3, func() {
		serve(api.KindTopology, &api.TopologyRequest{}, &polled)
		serve(api.KindDescribe, &api.DescribeRequest{Database: "t00007"}, &one)
	})
	if allocations > 500 || polled.Unlisted != tenants || len(one.Descriptors) != 1 {
		t.Errorf("%v allocations, %d unlisted, %d in a database", allocations, polled.Unlisted, len(one.Descriptors))
	}
	serve(api.KindTopology, &api.TopologyRequest{Fresh: true}, &fresh)
	if len(fresh.Collections) != tenants || fresh.Unlisted != 0 {
		t.Errorf("a fresh topology has %d collections", len(fresh.Collections))
	}

	for _, name := range names[:21] {
		index := &placement.CreateIndex{Request: c.RequestID(), Collection: name, Spec: By("a")}
		index.Definition = Body(t, M{"comment": make([]byte, 1<<20)})
		c.Place(placement.Command{CreateIndex: index})
	}
	var listed []string
	req := api.DescribeRequest{Indexes: true, Paged: true}
	for range 2 {
		var page api.DescribeReply
		serve(api.KindDescribe, &req, &page)
		for _, d := range page.Descriptors {
			listed = append(listed, d.Collection.Name)
		}
		req.After = page.Next
	}
	if !slices.Equal(listed, names) || req.After != "" {
		t.Errorf("two pages have %d collections, and end at %q", len(listed), req.After)
	}
}
