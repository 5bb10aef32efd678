package exec

import (
	"cmp"
	"strings"
	"testing"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/placement"
	. "github.com/impossibledb/idb/router/routertest"
)

// listRunning sends a request to a node, and returns the queries of all nodes in the response.
func listRunning(t *testing.T, c *FakeCluster, node placement.NodeID, req api.RunningRequest) (all []api.RunningQuery) {
	t.Helper()
	reply, err := c.Nodes[node].Router.Serve(t.Context(), api.KindRunning, api.Append(nil, &req), nil)
	if err != nil {
		t.Fatal(err)
	}
	for _, n := range reply.(*api.RunningReply).Nodes {
		if n.Error != "" {
			t.Fatalf("%s: %s", n.Node, n.Error)
		}
		all = append(all, n.Queries...)
	}
	return all
}

// nextPage reads a page at a node, and advances the request's cursor.
func nextPage(t *testing.T, c *FakeCluster, node placement.NodeID, q *api.FindRequest) error {
	t.Helper()
	_, page, err := c.Find(t.Context(), node, q)
	if err == nil {
		q.Cursor = page.Cursor
	}
	return err
}

func TestFindOverSeveralNodesIsListedOnce(t *testing.T) {
	c := NewFakeCluster(t, 3, 3)
	FillItems(t, c, 20)
	q := api.FindRequest{Collection: "items", MaxDocs: 3}
	var id string
	for i, node := range []placement.NodeID{"n3", "n2", "n1", "n3"} {
		if err := nextPage(t, c, node, &q); err != nil {
			t.Fatal(err)
		}
		all := listRunning(t, c, "n2", api.RunningRequest{})
		if len(all) != 1 || all[0].Found != uint64(3*(i+1)) || !all[0].Waiting {
			t.Fatalf("after page %d: %+v", i+1, all)
		}
		if id = cmp.Or(id, all[0].ID); all[0].ID != id {
			t.Errorf("the ID has changed from %s to %s", id, all[0].ID)
		}
	}
}

func TestCanceledFindEndsOnEveryNode(t *testing.T) {
	nodes := []placement.NodeID{"n1", "n2", "n3"}
	for _, canceler := range nodes {
		c := NewFakeCluster(t, 3, 3)
		FillItems(t, c, 20)
		canceled := api.FindRequest{Collection: "items", MaxDocs: 3}
		twin := canceled // the same query of the same snapshot
		if err := nextPage(t, c, "n1", &canceled); err != nil {
			t.Fatal(err)
		}
		id := listRunning(t, c, canceler, api.RunningRequest{})[0].ID
		if err := nextPage(t, c, "n2", &canceled); err != nil {
			t.Fatal(err)
		}
		if err := nextPage(t, c, "n3", &twin); err != nil {
			t.Fatal(err)
		}

		if got := listRunning(t, c, canceler, api.RunningRequest{Cancel: id}); len(got) != 1 {
			t.Fatalf("%s canceled %+v", canceler, got)
		}
		if all := listRunning(t, c, canceler, api.RunningRequest{}); len(all) != 1 || all[0].Found != 3 {
			t.Errorf("only the twin should be listed: %+v", all)
		}
		for _, node := range nodes {
			if err := nextPage(t, c, node, &canceled); api.CodeOf(err) != api.CodeQueryEnded || !strings.Contains(err.Error(), id) {
				t.Errorf("canceled at %s and continued at %s: %v", canceler, node, err)
			}
			if err := nextPage(t, c, node, &twin); err != nil {
				t.Errorf("the twin at %s: %v", node, err)
			}
		}
	}
}

func TestCancelByTheIDOfTheFirstPage(t *testing.T) {
	c := NewFakeCluster(t, 3, 3)
	FillItems(t, c, 20)
	q := api.FindRequest{Collection: "items", MaxDocs: 3}
	if err := nextPage(t, c, "n1", &q); err != nil {
		t.Fatal(err)
	}
	if got := listRunning(t, c, "n2", api.RunningRequest{Cancel: "n1:1"}); len(got) != 1 {
		t.Fatalf("canceled %+v", got)
	}
	if err := nextPage(t, c, "n3", &q); api.CodeOf(err) != api.CodeQueryEnded {
		t.Errorf("the next page: %v", err)
	}
}

func TestFindKeepsItsIDAfterItsFirstNodeForgetsIt(t *testing.T) {
	InVirtualTime(t, func(t *testing.T) {
		c := NewFakeCluster(t, 3, 3)
		FillItems(t, c, 20)
		q := api.FindRequest{Collection: "items", MaxDocs: 3}
		if err := nextPage(t, c, "n1", &q); err != nil {
			t.Fatal(err)
		}
		cancel := api.RunningRequest{Cancel: listRunning(t, c, "n1", api.RunningRequest{})[0].ID}
		time.Sleep(11 * time.Second)
		if got := listRunning(t, c, "n3", cancel); len(got) != 0 {
			t.Fatalf("canceled a find that is not listed: %+v", got)
		}
		if err := nextPage(t, c, "n2", &q); err != nil {
			t.Fatal(err)
		}
		if got := listRunning(t, c, "n3", cancel); len(got) != 1 {
			t.Fatalf("canceled %+v", got)
		}
		if err := nextPage(t, c, "n1", &q); api.CodeOf(err) != api.CodeQueryEnded {
			t.Errorf("the next page: %v", err)
		}
	})
}
