package links

import (
	"fmt"
	"testing"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/reference"
	"github.com/impossibledb/idb/router/routertest"
)

// restrict makes the field next of one collection reference another.
func (c *cluster) restrict(from, to string) {
	c.t.Helper()
	body := reference.Encode([]reference.Reference{{Field: "next", To: to, OnDelete: reference.Restrict}})
	policy := api.PolicyChange{Kind: api.PolicyReferences, Body: body}
	index := api.IndexInfo{Spec: routertest.By("next")}
	c.must(c.alter(api.AlterRequest{Name: from, Action: api.AlterCreateIndex, Index: index}))
	c.must(c.alter(api.AlterRequest{Name: from, Action: api.AlterSetPolicy, Policy: policy}))
	c.awaitReference(from)
}

func ownedByEU(names ...string) (spec api.LinkSpec) {
	for _, name := range names {
		spec.Collections = append(spec.Collections, api.LinkCollection{Name: name, Owner: "eu"})
	}
	return spec
}

// The cycle arrives in parts, and none of them satisfies the references.
func TestLargeCycleOfReferences(t *testing.T) {
	for _, names := range [][]string{{"a"}, {"a", "b"}} {
		t.Run(fmt.Sprint(names), func(t *testing.T) {
			inWorld(t, "eu us", func(t *testing.T, w *world, c ...*cluster) {
				eu, us := c[0], c[1]
				eu.write(`a/first {}`, `b/first {}`)
				for i, name := range names {
					eu.restrict(name, names[(i+1)%len(names)])
				}
				us.pullFrom(eu, ownedByEU(names...))
				for _, name := range names {
					us.awaitReference(name)
				}
				const length = maxDocs + 100
				var inserts, deletes []string
				for i := range length {
					path := fmt.Sprint(names[i%len(names)], "/", i)
					inserts = append(inserts, fmt.Sprintf(`%s {"next":"%d"}`, path, (i+1)%length))
					deletes = append(deletes, path)
				}
				for _, writes := range [][]string{inserts, deletes} {
					eu.must(eu.transact(writes...))
					w.settle()
					got, want := len(us.bodies("a")), len(eu.bodies("a"))
					if parked := us.status(eu).Parked; got != want || parked != 0 {
						t.Errorf("the target has %d of %d documents, and %d changes are parked", got, want, parked)
					}
				}
			})
		})
	}
}

func TestReferencesThatTheTargetEnforces(t *testing.T) {
	inWorld(t, "eu us", func(t *testing.T, w *world, c ...*cluster) {
		eu, us := c[0], c[1]
		eu.write(`own/first {}`, `copied/first {}`, `local/x {}`)
		eu.restrict("copied", "local")
		us.write(`local/y {}`)
		us.pullFrom(eu, ownedByEU("own", "copied"))
		us.awaitReference("copied")
		us.restrict("own", "own")

		// The source lacks the first reference, and the second one has another target here.
		eu.write(`own/a {"next":"x"}`, `copied/a {"next":"x"}`)
		w.settle()
		us.has("own", `first {}`)
		us.has("copied", `first {}`)
		if status := us.status(eu); status.Parked != 2 {
			t.Errorf("want 2 parked changes: %+v", status)
		}
	})
}

// The reference fails at the target, which lacks the referenced document. That is no change of its definition.
func TestFilterDoesNotRemoveTheOwnersReference(t *testing.T) {
	inWorld(t, "eu us", func(t *testing.T, w *world, c ...*cluster) {
		eu, us := c[0], c[1]
		eu.write(`users/ada {"region":"eu"}`, `orders/a {"next":"ada"}`)
		eu.restrict("orders", "users")
		spec := ownedByEU("users", "orders")
		spec.Collections[0].Filter = routertest.Value(t, `{"region":"us"}`)
		twoWay(eu, us, spec)
		references := func(c *cluster) []reference.Reference {
			orders, ok := c.view().Collection("orders")
			if !ok {
				return nil
			}
			return orders.AllReferences()
		}
		us.await("the reference has failed", func() bool {
			all := references(us)
			return len(all) == 1 && all[0].State == reference.Failed
		})
		w.settle()
		if all := references(eu); len(all) != 1 || all[0].State != reference.Valid {
			t.Errorf("the owner's references are %+v", all)
		}
		eu.write(`orders/b {"next":"ada"}`)
		w.settle()
		us.has("orders", `a {"next":"ada"}`, `b {"next":"ada"}`)

		eu.must(eu.alter(api.AlterRequest{Name: "orders", Action: api.AlterSetPolicy, Policy: api.PolicyChange{Kind: api.PolicyReferences}}))
		us.await("the removal has followed", func() bool { return len(references(us)) == 0 })
	})
}
