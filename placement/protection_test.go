package placement

import (
	"fmt"
	"slices"
	"testing"

	"github.com/impossibledb/idb/client/api"
)

// confirmed applies a command, and the shard groups' confirmations of it.
func (c *quotaCluster) confirmed(command Command) {
	c.t.Helper()
	c.must("", command)
	for again := true; again; {
		again = false
		for coll := range c.View().Collections.Unsettled() {
			for _, g := range coll.Unheard {
				c.must("", Command{IndexHeard: &IndexHeard{Collection: coll.ID, Group: g, At: coll.IndexesAt}})
				again = true
			}
		}
	}
	c.restart()
}

func (c *quotaCluster) accessPolicy(name string, body []byte) Command {
	return Command{SetPolicy: &SetPolicy{Request: c.id(), Collection: name, Change: api.PolicyChange{Kind: api.PolicyAccess, Body: body}}}
}

func (c *quotaCluster) rename(replace bool, names ...NewName) Command {
	return Command{Rename: &Rename{Request: c.id(), Names: names, Replace: replace}}
}

func (c *quotaCluster) drop(name string) Command {
	return Command{DropCollection: &DropCollection{Request: c.id(), Name: name, Retain: true}}
}

// newProtectedName has the collection a with a policy and auditing, and the collection b without.
func newProtectedName(t *testing.T) *quotaCluster {
	c := newQuotaCluster(t, Level5)
	c.confirmed(c.collection("a"))
	c.confirmed(c.collection("b"))
	c.confirmed(c.accessPolicy("a", []byte("rules")))
	c.confirmed(Command{SetAudit: &SetAudit{Request: c.id(), Collection: "a", Audit: api.AuditWrites}})
	return c
}

func (c *quotaCluster) protection(name string) string {
	coll, _ := c.View().Collection(name)
	var body []byte
	if p := coll.Policy(api.PolicyAccess); p != nil {
		body = p.Body
	}
	return fmt.Sprintf("policy %q, audited %v", body, coll.Audit.Audited != 0)
}

func TestNameKeepsItsProtection(t *testing.T) {
	ab, ba := NewName{From: "a", To: "b"}, NewName{From: "b", To: "a"}
	for name, commands := range map[string]func(c *quotaCluster) []Command{
		"replace":           func(c *quotaCluster) []Command { return []Command{c.rename(true, ba)} },
		"swap":              func(c *quotaCluster) []Command { return []Command{c.rename(false, ab, ba)} },
		"drop and create":   func(c *quotaCluster) []Command { return []Command{c.drop("a"), c.collection("a")} },
		"drop and rename":   func(c *quotaCluster) []Command { return []Command{c.drop("a"), c.rename(false, ba)} },
		"rename and create": func(c *quotaCluster) []Command { return []Command{c.rename(true, ab), c.collection("a")} },
		"drop and clone": func(c *quotaCluster) []Command {
			return []Command{c.drop("a"), {Clone: &Clone{Request: c.id(), Name: "a", Source: "b"}}}
		},
		"drop and undrop another": func(c *quotaCluster) []Command {
			return []Command{c.drop("a"), c.drop("b"), {Undrop: &Undrop{Request: c.id(), Name: "b", To: "a"}}}
		},
	} {
		c := newProtectedName(t)
		for _, command := range commands(c) {
			c.confirmed(command)
		}
		if got := c.protection("a"); got != `policy "rules", audited true` {
			t.Errorf("after %s the name is not protected: %s", name, got)
		}
	}
}

func TestProtectionIsRemovedExplicitly(t *testing.T) {
	c := newProtectedName(t)
	c.confirmed(c.accessPolicy("b", []byte("other")))
	c.rejects("", c.rename(true, NewName{From: "b", To: "a"}), "another access policy")
	c.confirmed(c.drop("a"))
	c.rejects("", c.rename(false, NewName{From: "b", To: "a"}), "another access policy")
	c.rejects("", c.view("a", "b", 1), "has kept an access policy")
	c.confirmed(c.accessPolicy("a", nil))
	c.confirmed(Command{SetAudit: &SetAudit{Request: c.id(), Collection: "a"}})
	c.confirmed(c.collection("a"))
	if got := c.protection("a"); got != `policy "", audited false` || len(c.View().Protected) > 0 {
		t.Errorf("%s; %d names are protected", got, len(c.View().Protected))
	}
}

func TestProtectedNamesAreBounded(t *testing.T) {
	c, body := newQuotaCluster(t, Level5), slices.Repeat([]byte("x"), 50_000)
	for i := range maxProtectedBytes/len(body) + 1 {
		name := fmt.Sprint("c", i)
		c.confirmed(c.collection(name))
		c.confirmed(c.accessPolicy(name, body))
		drop := Command{DropCollection: &DropCollection{Request: c.id(), Name: name}}
		if i == maxProtectedBytes/len(body) {
			c.rejects("", drop, "idb policy remove")
			c.confirmed(c.accessPolicy("c0", nil))
			drop.DropCollection.Request = c.id()
		}
		c.confirmed(drop)
	}
}
