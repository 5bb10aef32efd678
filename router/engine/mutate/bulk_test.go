package mutate

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/placement"
	. "github.com/impossibledb/idb/router/routertest"
)

func clusterWithEntries(t *testing.T) (c *FakeCluster, global, unique *placement.Index) {
	c = NewFakeCluster(t, 3, 4)
	c.Put("n1", "items", "first", M{})
	sparse := By("u")
	sparse.Sparse = true
	return c, c.CreateByValue(t, "items", Global(By("t"))), c.CreateUnique(t, "items", sparse)
}

func writeAll(t *testing.T, c *FakeCluster, items []api.WriteItem) []api.WriteResult {
	t.Helper()
	reply, err := c.Write("n1", &api.WriteRequest{Collection: "items", Items: slices.Clone(items)})
	if err != nil {
		t.Fatal(err)
	}
	return reply.Results
}

func increments(t *testing.T, c *FakeCluster, n int) (items []api.WriteItem) {
	for i := range n {
		items = append(items, api.WriteItem{RequestID: c.RequestID(), Op: api.OpUpsert, ID: fmt.Sprint(i), Body: Value(t, fmt.Sprintf(`{"$inc":{"t":%d}}`, 1+i%5))})
	}
	return items
}

// Each group decides once, and prepares and resolves each value's partition once.
func TestBulkSharesCommands(t *testing.T) {
	c, global, _ := clusterWithEntries(t)
	commands := func() (n uint64) {
		for _, g := range c.Groups {
			n += g.Machine.Applied()
		}
		return n
	}
	before := commands()
	writeAll(t, c, increments(t, c, 400))
	if n := commands() - before; n > 4*(2+2*5) {
		t.Errorf("400 documents with 5 values took %d commands", n)
	}
	if n := c.Held(t, "items", global); n != 400 {
		t.Errorf("%d entries", n)
	}
}

// Lost responses and retries in other combinations apply each write once.
func TestBulkAppliesOnce(t *testing.T) {
	for lost := range 4 {
		c, global, _ := clusterWithEntries(t)
		items := increments(t, c, 40)
		for _, g := range c.Groups {
			g.Mu.Lock()
			g.Lose = 4 * lost
			g.Mu.Unlock()
		}
		for _, some := range [][]api.WriteItem{items[:1], items[10:30], items[15:16], items, items} {
			for i, res := range writeAll(t, c, some) {
				if res.Error != nil || res.Version != 1 || !res.Created || res.CreatedAt != res.Time {
					t.Fatalf("%s: %+v, want version 1", some[i].ID, res)
				}
			}
		}
		c.Held(t, "items", global)
	}
}

// Writes fail alone, and those of one document or one value have a serial order.
func TestBulkWithFailures(t *testing.T) {
	c, global, unique := clusterWithEntries(t)
	r := rand.New(rand.NewPCG(1, 2))
	versions := map[string][]uint64{}
	for range 15 {
		var items []api.WriteItem
		for range 30 {
			item := api.WriteItem{Op: []api.WriteOp{api.OpPut, api.OpInsert, api.OpDelete}[r.IntN(3)], ID: fmt.Sprint(r.IntN(80))}
			if item.Op != api.OpDelete {
				item.Body = Body(t, M{"t": []int{r.IntN(3), r.IntN(3)}, "u": r.IntN(300)})
			}
			items = append(items, item)
		}
		for i, res := range writeAll(t, c, items) {
			if res.Error == nil {
				versions[items[i].ID] = append(versions[items[i].ID], res.Version)
			} else if !slices.Contains([]api.Code{api.CodeNotFound, api.CodeAlreadyExists, api.CodeDuplicateValue}, res.Error.Code) {
				t.Fatal(res.Error)
			}
		}
		c.Held(t, "items", global)
		c.Held(t, "items", unique)
	}
	for id, all := range versions {
		for i, version := range slices.Sorted(slices.Values(all)) {
			if version != uint64(i+1) {
				t.Errorf("%s has the acknowledged versions %v", id, all)
			}
		}
	}
}
