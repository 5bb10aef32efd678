package engine

import (
	"testing"
	"time"

	"github.com/impossibledb/idb/client/api"
	. "github.com/impossibledb/idb/router/routertest"
)

// A node that has missed a change of the schema neither accepts nor rejects a write by the old one.
func TestSchemaReachesLaggingNode(t *testing.T) { InVirtualTime(t, testSchemaReachesLaggingNode) }

func testSchemaReachesLaggingNode(t *testing.T) {
	c := NewFakeCluster(t, 3, 3)
	c.Put("n1", "items", "first", M{"n": 1})
	set := func(body string) {
		t.Helper()
		req := api.AlterRequest{Name: "items", Action: api.AlterSetPolicy, RequestID: c.RequestID(), Policy: api.PolicyChange{Kind: api.PolicySchema, Body: Value(t, body)}}
		c.Timeout = 50 * time.Millisecond
		_ = c.Serve("n1", api.KindAlter, &req, new(api.Descriptor)) // it may wait for the groups
		c.Timeout = 5 * time.Second
		c.ReconcileIndexes(t)
		if err := c.Serve("n1", api.KindAlter, &req, new(api.Descriptor)); err != nil {
			t.Fatal(err)
		}
	}
	set(`{"validator":{"n":1}}`)
	late, link := c.Late(t)
	c.GoBy(late)
	set(`{"validator":{"n":2}}`)
	for _, group := range c.Groups {
		group.SetLeader("n3")
	}
	stale, _ := late.View().Collection("items")
	// write returns the results of a put, and of a transaction with one.
	write := func(n int) [2]api.Code {
		item := api.WriteItem{Op: api.OpPut, ID: "second", Body: Body(t, M{"n": n})}
		reply, err := c.Write("n3", &api.WriteRequest{Collection: "items", Number: uint32(stale.ID), Items: []api.WriteItem{item}})
		if err == nil && reply.Results[0].Error != nil {
			err = reply.Results[0].Error
		}
		commit := api.CommitRequest{ID: c.RequestID(), Collections: []api.TxnCollection{{Name: "items", Number: uint32(stale.ID), Writes: []api.WriteItem{item}}}}
		return [2]api.Code{CodeOf(err), CodeOf(c.Serve("n3", api.KindCommit, &commit, new(api.CommitReply)))}
	}
	c.Timeout = 200 * time.Millisecond
	if got := write(1); got[0] == api.CodeOK || got[1] == api.CodeOK {
		t.Errorf("schema violated: %v", got)
	}
	if got := write(2); got[0] == api.CodeWriteRejected || got[1] == api.CodeWriteRejected {
		t.Errorf("rejected by the old schema: %v", got)
	}
	c.Timeout = 5 * time.Second
	link.Hears.Store(true)
	if invalid, valid := write(1), write(2); invalid != [2]api.Code{api.CodeWriteRejected, api.CodeWriteRejected} || valid != [2]api.Code{} {
		t.Errorf("with the new schema: %v and %v", invalid, valid)
	}
}
