package engine

import (
	"testing"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/router/routertest"
)

func TestGetsLikeFinds(t *testing.T) {
	c := withAdmin(t, routertest.NewFakeCluster(t, 1, 1))
	c.put("items", map[string]string{"a/1": `{"n":1}`})
	c.role("whole", api.Grant{Rights: api.RightRead, On: "items"})
	c.role("tenant", api.Grant{Rights: api.RightRead, On: "items", Prefix: "a/"})
	if !c.login("bob", "whole").GetsLikeFinds("items") {
		t.Error("a reader of the whole collection needs a query")
	}
	if c.login("eve", "tenant").GetsLikeFinds("items") {
		t.Error("a reader of a prefix would be denied an ID that a query omits")
	}
}
