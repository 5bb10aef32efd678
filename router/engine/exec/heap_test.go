package exec

import (
	"runtime"
	"runtime/debug"
	"strings"
	"testing"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/router/routertest"
)

func TestPagesShrinkWithTheHeap(t *testing.T) {
	c := routertest.NewFakeCluster(t, 1, 1)
	routertest.Fill(t, c, "c", strings.Split("abcdefghijklmnop", ""), 60<<10)
	firstPage := func() int {
		docs, _, err := c.Find(t.Context(), "n1", &api.FindRequest{Collection: "c", MaxBytes: 1 << 20})
		if err != nil {
			t.Fatal(err)
		}
		return len(docs)
	}
	roomy := firstPage()
	held := make([]byte, 500<<20)
	defer debug.SetMemoryLimit(debug.SetMemoryLimit(1 << 30))
	runtime.GC()
	if tight := firstPage(); roomy != 16 || tight == 0 || tight > 3 {
		t.Errorf("a page has %d documents, and %d with half of the memory in use", roomy, tight)
	}
	runtime.KeepAlive(held)
}
