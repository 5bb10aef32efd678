package exec

import (
	"fmt"
	"testing"

	"github.com/impossibledb/idb/client/api"
	. "github.com/impossibledb/idb/router/routertest"
)

// The texts of a request are in its body's memory. What a node remembers of requests must not keep
// their bodies, which may have documents of many megabytes.
func TestBodiesNotKept(t *testing.T) {
	c := NewFakeCluster(t, 1, 1)
	c.Put("n1", "docs", "a", M{})
	n := c.Nodes["n1"].Router
	t.Run("hot documents", func(t *testing.T) {
		CheckCopies(t, func(_ int, text string) { n.Loads.Served(c.Places.View(), 1, 1, text, 0, false) })
	})
	t.Run("queries", func(t *testing.T) {
		CheckCopies(t, func(i int, text string) {
			Component[*Executor](n).recordQuery(&api.FindRequest{Collection: text, Field: fmt.Sprint("f", i)}, &findExecution{}, nil, nil)
		})
	})
}
