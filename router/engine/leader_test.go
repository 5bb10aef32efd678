package engine_test

import (
	"slices"
	"testing"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/placement"
	. "github.com/impossibledb/idb/router/routertest"
)

// Nodes whose replicas were moved away may have cached any of them as the leader.
func TestFormerReplicasFindTheLeader(t *testing.T) {
	c := NewFakeCluster(t, 6, 1)
	c.Put("n1", "items", "a", M{})
	group := c.Places.View().Groups[0]
	former := slices.DeleteFunc(slices.Clone(c.Ids), group.Has)
	requests := map[string]func(*testing.T) *api.Error{
		"get": func(t *testing.T) *api.Error {
			reply, err := c.Get(former[0], &api.GetRequest{Collection: "items", IDs: []string{"a"}})
			if err != nil {
				t.Fatal(err)
			}
			return reply.Results[0].Error
		},
		"put": func(*testing.T) *api.Error { return c.Put(former[0], "items", "a", M{}).Error },
	}
	for cycle, cached := range map[string][]placement.NodeID{
		"themselves": {former[0], former[1]},
		"each other": {former[1], former[0]},
		"the second": {former[1], former[1]},
	} {
		for name, request := range requests {
			t.Run(name+" after caching "+cycle, func(t *testing.T) {
				for i, node := range former {
					c.Nodes[node].Router.NoteLeader(group.ID, cached[i])
				}
				if e := request(t); e != nil {
					t.Error(e)
				}
			})
		}
	}
}
