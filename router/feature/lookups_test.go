package feature_test

import (
	"context"
	"testing"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/reference"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/routertest"
	"github.com/impossibledb/idb/txn/session"
)

const membersPolicy = `{"version":2,"lookups":{"lists":{"from":"members","where":{"user":"$$user.id"},"select":"list"}},
	"roles":{"ada":{"read":{"list":{"$in":"$$lookup.lists"}},"delete":{"by":"$$user.id"}}}}`

func (c *guardedCluster) shareTasks() {
	c.join(0)
	c.setPolicy("members", api.PolicyAccess, `{"roles":{}}`)
	c.setPolicy("tasks", api.PolicyAccess, membersPolicy)
}

func (c *guardedCluster) join(list int) {
	c.Put("n1", "members", "ada", routertest.M{"user": "ada", "list": list})
}

func TestWritesFollowMemberships(t *testing.T) {
	inGuardedCluster(t, func(t *testing.T, c *guardedCluster) {
		c.shareTasks()
		for path, write := range c.paths() {
			expect := func(want api.Code, op api.WriteOp, body string) {
				t.Helper()
				if err := write(api.WriteItem{Op: op, ID: path, Body: c.value(body)}); router.CodeOf(err) != want {
					t.Errorf("%s: %s: %v, want code %d", path, body, err, want)
				}
			}
			c.join(2)
			expect(api.CodeNotAllowed, api.OpInsert, `{"list":1}`)
			c.join(1)
			expect(api.CodeOK, api.OpInsert, `{"list":1}`)
			expect(api.CodeNotAllowed, api.OpUpdate, `{"$set":{"list":2}}`)
			expect(api.CodeNotAllowed, api.OpDelete, ``)
			expect(api.CodeOK, api.OpUpdate, `{"$set":{"by":"ada"}}`)
			c.join(2)
			expect(api.CodeNotFound, api.OpUpdate, `{"$set":{"n":1}}`)
			c.join(1)
			expect(api.CodeOK, api.OpDelete, ``)
		}
	})
}

func TestMembershipIsInTheReadSet(t *testing.T) {
	inGuardedCluster(t, func(t *testing.T, c *guardedCluster) {
		c.shareTasks()
		c.join(1)
		c.store("a", `{"list":1}`)
		c.Put("n1", "copies", "first", routertest.M{})
		attempts := 0
		err := c.transact(c.ada, func(ctx context.Context, tx *session.Tx) error {
			d, err := tx.Get(ctx, "tasks", "a")
			if attempts++; attempts == 1 {
				c.join(2)
			}
			if d != nil {
				_, err = tx.Write(ctx, "copies", api.WriteItem{Op: api.OpPut, ID: "a", Body: d.Body})
			}
			return err
		})
		if copies := c.bodies("copies", 0); err != nil || attempts < 2 || len(copies) != 1 {
			t.Errorf("after %d attempts: %v, %v", attempts, copies, err)
		}
	})
}

func TestCascadeObservesThePolicy(t *testing.T) {
	for _, checked := range []bool{true, false} {
		inGuardedCluster(t, func(t *testing.T, c *guardedCluster) {
			defer c.runSinks(0)()
			c.Put("n1", "lists", "l", routertest.M{})
			c.reference("tasks", "list", "lists", reference.Cascade)
			if checked {
				c.setPolicy("tasks", api.PolicyCascades, `{"checked":["list"]}`)
			}
			c.store("mine", `{"owner":"ada","list":"l"}`)
			c.store("theirs", `{"owner":"bob","list":"l"}`)
			remove := func() error {
				return c.transact(c.ada, func(ctx context.Context, tx *session.Tx) error {
					_, err := tx.Write(ctx, "lists", api.WriteItem{Op: api.OpDelete, ID: "l"})
					return err
				})
			}
			if checked {
				if err := remove(); err == nil || len(c.bodies("tasks", 0)) != 3 {
					t.Errorf("a cascade into a hidden document: %v", err)
				}
				c.store("theirs", "")
			}
			if err := remove(); err != nil || len(c.bodies("tasks", 0)) != 1 {
				t.Errorf("checked %v: %v, and %v are left", checked, err, c.bodies("tasks", 0))
			}
		})
	}
}

func TestSetNullObservesFieldRules(t *testing.T) {
	for _, field := range []string{"note", "card", "rank"} {
		inGuardedCluster(t, func(t *testing.T, c *guardedCluster) {
			defer c.runSinks(0)()
			c.Put("n1", "lists", "l", routertest.M{})
			c.reference("tasks", field, "lists", reference.SetNull)
			c.setPolicy("tasks", api.PolicyCascades, `{"checked":["`+field+`"]}`)
			c.store("mine", `{"owner":"ada","`+field+`":"l"}`)
			err := c.transact(c.ada, func(ctx context.Context, tx *session.Tx) error {
				_, err := tx.Write(ctx, "lists", api.WriteItem{Op: api.OpDelete, ID: "l"})
				return err
			})
			if router.CodeOf(err) != api.CodeNotAllowed {
				t.Errorf("%s: %v, and %s is stored", field, err, c.bodies("tasks", 0)["mine"])
			}
		})
	}
}
