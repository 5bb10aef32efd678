package commit

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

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

// Only the group's leader can tell whether a map with one group is still current.
func TestPositionFloorReadsTheClockOfASingleGroup(t *testing.T) {
	c := NewFakeCluster(t, 3, 1)
	c.Put("n1", "items", "a", M{})
	written := c.Groups[1].Machine.Clock()
	for id, n := range c.Nodes {
		floor, e := Component[*Committer](n.Router).PositionFloor(t.Context())
		if e != nil || floor < written {
			t.Errorf("%s: %d, %v; want at least the acknowledged %d", id, floor, e, written)
		}
	}
}

func TestClusterClockFailsWithoutTheNewMap(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := NewFakeCluster(t, 3, 2)
		before := *c.Places.View().State
		before.Groups = before.Groups[:1]
		before.Owners = slices.Repeat([]placement.GroupID{1}, len(before.Owners))
		unreachable, _ := c.Late(t)
		c.GoBy(unreachable)
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		at, e := c.Nodes["n3"].Router.ClusterClock(ctx, placement.NewView(&before), router.Subject{})
		if e == nil || !strings.Contains(e.Message, "the new map is unavailable") {
			t.Errorf("%d, %v; want an error, because the clock of group 2 is unknown", at, e)
		}
	})
}
