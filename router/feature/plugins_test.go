package feature_test

import (
	"testing"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/router/engine"
	"github.com/impossibledb/idb/router/engine/auth"
	"github.com/impossibledb/idb/router/routertest"
	"github.com/impossibledb/idb/txn/session"
)

// A procedure reads the replicas of a node that has missed a policy. Neither its result nor its error has a
// hidden document.
func TestProcedureBehindLaggingGateway(t *testing.T) {
	for _, tc := range []struct{ recorded, fails bool }{{false, false}, {true, false}, {false, true}, {true, true}} {
		inGuardedCluster(t, func(t *testing.T, c *guardedCluster) {
			c.store("a", `{"owner":"bob"}`)
			c.setPolicy("tasks", api.PolicyAccess, "")
			if err := c.admin.Database().EnsureCollection(t.Context(), api.SessionRecords, api.SessionRecordsOptions); err != nil { // it changes the catalog
				t.Fatal(err)
			}
			late, link := c.Late(t)
			c.GoBy(late)
			node := routertest.Component[*engine.Engine](c.Nodes["n3"].Router)
			var req api.CallRequest
			if tc.recorded {
				req.RequestID = node.NewRequestID()
			}
			runs := 0
			reply, err := node.SessionOf(auth.As(t.Context(), auth.Identity{User: "ada"})).TransactOnce(t.Context(), &req, func(tx *session.Tx) (doc.Raw, error) {
				d, err := tx.Get(t.Context(), "tasks", "a")
				if runs++; runs == 1 { // the fake replicas cannot lag, so the policy follows the read
					c.setRule("tasks", ownerRule)
					link.Hears.Store(true)
				}
				switch {
				case d == nil:
					return nil, err
				case tc.fails:
					return nil, api.Refuse(api.CodePluginRejected, "%s", doc.Raw(d.Body))
				}
				return d.Body, nil
			})
			if err != nil || reply.Result != nil || runs < 2 {
				t.Errorf("%+v: %+v, %v, after %d runs", tc, reply, err, runs)
			}
		})
	}
}

// A read from the node's own replica has a timestamp that a commit in the same millisecond stays below.
func TestCallReturnsCommitTimestamp(t *testing.T) {
	inConsumerCluster(t, func(t *testing.T, c *consumerCluster) {
		req := api.CallRequest{RequestID: c.RequestID()}
		for _, node := range c.engines {
			for range 2 {
				reply, err := node.NewSession(nil).TransactOnce(t.Context(), &req, func(tx *session.Tx) (doc.Raw, error) {
					if _, err := tx.Get(t.Context(), "items", "d1"); err != nil {
						return nil, err
					}
					_, err := tx.Write(t.Context(), "items", api.WriteItem{Op: api.OpPut, ID: "d1", Body: routertest.Value(t, `{}`)})
					return nil, err
				})
				if err != nil {
					t.Fatal(err)
				}
				docs, err := c.admin.Backend().Get(t.Context(), "items", []string{"d1"}, 0)
				if err != nil || docs[0].UpdatedAt != reply.Time {
					t.Errorf("the call returns the timestamp %d, and has written %+v: %v", reply.Time, docs[0], err)
				}
			}
			req.RequestID = c.RequestID()
		}
	})
}
