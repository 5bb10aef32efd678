package commit

import (
	"fmt"
	"slices"
	"testing"

	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
	. "github.com/impossibledb/idb/router/routertest"
)

func TestClusterClockCoversAGroupThatTheMapLacks(t *testing.T) {
	c := NewFakeCluster(t, 3, 2)
	for i := 0; c.Groups[2].Machine.Clock() <= c.Groups[1].Machine.Clock(); i++ {
		c.Put("n1", "items", fmt.Sprint(i), M{})
	}
	written := c.Groups[2].Machine.Clock()
	before := *c.Places.View().State
	before.Groups = before.Groups[:1]
	before.Owners = slices.Repeat([]placement.GroupID{1}, len(before.Owners))
	for id, n := range c.Nodes {
		at, e := n.Router.ClusterClock(t.Context(), placement.NewView(&before), router.Subject{})
		if e != nil || at < written {
			t.Errorf("%s: %d, %v; want at least the acknowledged %d", id, at, e, written)
		}
	}
}
