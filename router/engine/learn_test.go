package engine

import (
	"fmt"
	"strings"
	"testing"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm/plan"
	"github.com/impossibledb/idb/router/routertest"
)

// The groups that a targeted query reads would tell whether a hidden document has the value.
func TestTargetIsWithheld(t *testing.T) {
	c := withAdmin(t, routertest.NewFakeCluster(t, 3, 4))
	c.put("items", map[string]string{"b/1": `{"mail": "taken"}`})
	spec := routertest.By("mail")
	spec.Unique = true
	c.CreateByValue(t, "items", spec)
	c.role("tenant", api.Grant{Rights: api.RightRead, On: "items", Prefix: "a/"})
	explain := func(s *Session, mail string) string {
		req := api.FindRequest{Collection: "items", Filter: routertest.Value(t, `{"mail": "`+mail+`"}`), Explain: true, NoCursor: true}
		page, e := s.Find(t.Context(), &req, nil)
		c.expect(api.CodeOK, e)
		return fmt.Sprintf("%+v", page.Uses)
	}
	if plan := explain(c.admin, "taken"); !strings.Contains(plan, "entries by value") {
		t.Fatalf("the query is not targeted: %s", plan)
	}
	tenant := c.login("eve", "tenant")
	if taken, free := explain(tenant, "taken"), explain(tenant, "free"); taken != free {
		t.Errorf("a taken value gives %s, and a free one %s", taken, free)
	}
}

// TestLearningIsWithheld: what the planner has learned is about all documents, so only a user who may read
// all of them sees it.
func TestLearningIsWithheld(t *testing.T) {
	defer func(p plan.Policy) { plan.Learning = p }(plan.Learning)
	plan.Learning = plan.Policy{Frequent: 1, Retry: 1, Wins: 1, Margin: 1000}
	c := newReadCluster(t)
	c.setPolicy(api.CodeOK, c.admin, api.AlterSetPolicy, api.PolicyAccess, `{"roles": {"member": {"read": {"owner": "$$user.id"}}, "reader": {}, "tenant": {}}}`)
	bodies := map[string]string{}
	for i := range 90 {
		bodies[fmt.Sprint("d", i)] = fmt.Sprintf(`{"owner": "ada", "n": %d}`, i%10)
	}
	c.put("items", bodies)
	c.CreateIndex(t, "items", routertest.By("n"))
	c.role("tenant", api.Grant{Rights: api.RightRead, On: "items", Prefix: "d1"})
	for name, s := range map[string]*Session{"reader": c.login("bob", "reader"), "member": c.ada, "tenant": c.login("eve", "tenant")} {
		var explained string
		for range 5 {
			page, e := s.Find(t.Context(), &api.FindRequest{Collection: "items", Filter: routertest.Value(t, `{"n": 1}`), Explain: true}, nil)
			c.expect(api.CodeOK, e)
			explained += fmt.Sprintf("%+v", page.Uses)
		}
		if strings.Contains(explained, "learned") != (name == "reader") {
			t.Errorf("a %s gets %s", name, explained)
		}
	}
}
