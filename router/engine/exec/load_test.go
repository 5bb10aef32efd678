package exec

import (
	"fmt"
	"testing"

	"github.com/impossibledb/idb/client/api"
	. "github.com/impossibledb/idb/router/routertest"
)

// served returns what all nodes have counted for the balancer.
func served(c *FakeCluster) (reads, writes uint64) {
	for _, n := range c.Nodes {
		for _, p := range n.Router.Load().Partitions {
			reads, writes = reads+p.Reads, writes+p.Writes
		}
	}
	return reads, writes
}

func TestLoadOfCommitsAndSmallQueries(t *testing.T) {
	for _, nodes := range []int{1, 3} {
		c := NewFakeCluster(t, nodes, 3)
		number, err := c.Number("n1", "c", true)
		if err != nil {
			t.Fatal(err)
		}
		c.CreateIndex(t, "c", By("k"))
		written := api.TxnCollection{Name: "c", Number: number}
		for i := range 20 {
			put := api.WriteItem{Op: api.OpPut, ID: fmt.Sprint("d", i), Body: Body(t, M{"k": i % 4})}
			written.Writes = append(written.Writes, put)
		}
		commit := &api.CommitRequest{ID: c.RequestID(), Collections: []api.TxnCollection{written}}
		if err := c.Serve("n1", api.KindCommit, commit, new(api.CommitReply)); err != nil {
			t.Fatal(err)
		}
		if _, writes := served(c); writes != 20 {
			t.Errorf("%d nodes: a commit of 20 documents counts as %d writes", nodes, writes)
		}
		for filter, want := range map[string]uint64{`{"_id":"d3"}`: 1, `{"_id":{"$in":["d1","d2","d7"]}}`: 3, `{"k":1}`: 5} {
			before, _ := served(c)
			optimistic := &api.FindRequest{Collection: "c", Filter: Value(t, filter), NoCursor: true}
			if _, _, err := c.Find(t.Context(), "n1", optimistic); err != nil {
				t.Fatal(err)
			}
			if reads, _ := served(c); reads-before < want {
				t.Errorf("%d nodes: %s counts as %d reads, want %d", nodes, filter, reads-before, want)
			}
		}
	}
}
