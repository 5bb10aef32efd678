package feature_test

import (
	"testing"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/client/reference"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/routertest"
	"github.com/impossibledb/idb/txn/session"
)

func (c *jobCluster) checkAlter(want api.Code, req api.AlterRequest) {
	c.t.Helper()
	req.RequestID = c.RequestID()
	if _, e := c.engines[0].NewSession(nil).Alter(c.t.Context(), &req); e == nil && want != api.CodeOK || e != nil && e.Code != want {
		c.t.Errorf("action %d on %s: %v, want code %d", req.Action, req.Name, e, want)
	}
}

// newViewCluster has a view of the sum of n in items.
func newViewCluster(t *testing.T) *jobCluster {
	c := newJobCluster(t, 3)
	view := api.View{On: "items", Pipeline: routertest.Value(t, `[{"$group":{"_id":"all","sum":{"$sum":"$n"}}}]`)}
	c.checkAlter(api.CodeOK, api.AlterRequest{Name: "sums", Action: api.AlterMaterialize, View: view})
	return c
}

func TestRestoredWritesAreChecked(t *testing.T) {
	c := newViewCluster(t)
	c.checkAlter(api.CodeOK, api.AlterRequest{Name: "log", Action: api.AlterCreateStreams})
	for _, test := range []struct {
		collection, id string
		rejected       bool
	}{{"sums", "all", true}, {"log", "ada#x", true}, {"log", api.EventID("ada", 1), false}} {
		e := c.One("n1", test.collection, api.WriteItem{Op: api.OpPut, ID: test.id, Body: doc.EmptyMap(), RestoreVersion: 1, RestoreCreatedAt: 1}).Error
		if (e != nil) != test.rejected || e != nil && e.Code != api.CodeWriteRejected {
			t.Errorf("%+v: %v", test, e)
		}
	}
}

func TestViewsHaveNoReferences(t *testing.T) {
	c := newViewCluster(t)
	c.Put("n1", "from", "a", routertest.M{})
	c.Put("n1", "to", "a", routertest.M{})
	refer := func(want api.Code, from, to string) {
		c.CreateIndex(t, from, routertest.By("ref"))
		body := reference.Encode([]reference.Reference{{Field: "ref", To: to, OnDelete: reference.Cascade}})
		c.checkAlter(want, api.AlterRequest{Name: from, Action: api.AlterSetPolicy, Policy: api.PolicyChange{Kind: api.PolicyReferences, Body: body}})
	}
	refer(api.CodeBadPolicy, "items", "sums")
	refer(api.CodeBadPolicy, "sums", "items")
	refer(api.CodeOK, "from", "to")
	view, _ := c.Places.View().Collection("sums")
	policy := api.PolicyChange{Kind: api.PolicyMaterialized, Body: view.Policy(api.PolicyMaterialized).Body}
	for _, name := range []string{"from", "to"} {
		c.checkAlter(api.CodeBadPolicy, api.AlterRequest{Name: name, Action: api.AlterSetPolicy, Policy: policy})
	}
}

func TestOnlyAppendsAreStamped(t *testing.T) {
	c := newJobCluster(t, 1)
	c.checkAlter(api.CodeOK, api.AlterRequest{Name: "log", Action: api.AlterCreateStreams})
	c.checkAlter(api.CodeOK, api.AlterRequest{Name: "alike", Action: api.AlterCreate, Options: api.CollectionOptions{Separator: api.StreamSeparator}})
	ctx, event := t.Context(), api.NewEvent{Type: "opened"}
	id, body := api.EventID("ada", 1), event.Body("ada", 1)
	appendAndCopy := func(name string) error {
		return c.engines[0].NewSession(nil).Transact(ctx, session.Options{}, func(tx *session.Tx) error {
			_, err := tx.Append(ctx, name, &api.StreamAppend{Stream: "ada", Events: []api.NewEvent{event}})
			if err == nil {
				_, err = tx.Write(ctx, "items", api.WriteItem{Op: api.OpPut, ID: id, Body: body})
			}
			return err
		})
	}
	if err := appendAndCopy("log"); err != nil {
		t.Fatal(err)
	}
	if stored, copied := c.bodies("log", 0)[id], c.bodies("items", 0)[id]; stored == "" || stored == body.String() || copied != body.String() {
		t.Errorf("the event is %s, and its copy %s", stored, copied)
	}
	if err := appendAndCopy("alike"); router.CodeOf(err) != api.CodeWriteRejected {
		t.Errorf("an append to an ordinary collection: %v", err)
	}
}
