package engine_test

import (
	"testing"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/login"
	"github.com/impossibledb/idb/router/engine"
	"github.com/impossibledb/idb/router/routertest"
)

// With a user, the nodes would deny the requests by which init waits for them.
func TestFirstUserWaitsForInit(t *testing.T) {
	c := routertest.NewFormingCluster(t)
	credentials, err := login.Credentials("ada", "a long password")
	if err != nil {
		t.Fatal(err)
	}
	session := routertest.Component[*engine.Engine](c.Nodes["n1"].Router).NewSession(nil)
	_, e := session.Access(t.Context(), &api.AccessRequest{
		RequestID: c.RequestID(), Change: api.AccessCreateUser, User: api.User{Name: "ada", Roles: []string{"admin"}}, Credentials: credentials,
	})
	if e == nil || e.Code != api.CodeUnavailable {
		t.Errorf("got %v, want a retryable error", e)
	}
}
