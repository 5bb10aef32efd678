package links

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/router/catalog"
	"github.com/impossibledb/idb/router/definition"
	"github.com/impossibledb/idb/router/routertest"
)

// indexes describes the indexes of items without what differs between clusters.
func (c *cluster) indexes() (all []api.IndexInfo) {
	items, _ := c.view().Collection("items")
	for _, x := range items.IndexInfos() {
		all = append(all, api.IndexInfo{Spec: x.Spec, Definition: x.Definition, Unbuilt: x.Unbuilt, Failed: x.Failed})
	}
	return all
}

// alterIndex changes an index of items, and waits for its build.
func (c *cluster) alterIndex(action api.AlterAction, x api.IndexInfo) {
	c.t.Helper()
	c.must(c.alter(api.AlterRequest{Name: "items", Action: action, Index: x}))
	_, e := c.node.AwaitIndex(c.t.Context(), "items", x.Spec.Name)
	c.must(e)
}

// convertIndex changes the uniqueness of an index of items as collMod does.
func (c *cluster) convertIndex(x api.IndexInfo, unique, prepared bool) {
	c.t.Helper()
	needsSuccessor := x.Spec.Unique != (unique || prepared)
	x.Spec.Unique = unique || prepared
	x.Definition = catalog.WithUniqueness(x.Definition, unique, prepared)
	if needsSuccessor {
		next := x
		next.Spec.Name += "~next"
		next.Spec.Expires, next.Spec.ExpireAfter = false, 0
		next.Definition = catalog.WithOption(x.Definition, "name", doc.AppendString(nil, next.Spec.Name))
		c.alterIndex(api.AlterCreateIndex, next)
	}
	c.alterIndex(api.AlterReplaceIndex, x)
}

func TestEveryChangeOfAnIndexIsReplicated(t *testing.T) {
	changes := []struct {
		name  string
		apply func(*cluster, api.IndexInfo)
	}{
		{"prepareUnique", func(c *cluster, x api.IndexInfo) { c.convertIndex(x, false, true) }},
		{"prepareUnique: false", func(c *cluster, x api.IndexInfo) { c.convertIndex(x, false, false) }},
		{"prepareUnique again", func(c *cluster, x api.IndexInfo) { c.convertIndex(x, false, true) }},
		{"unique", func(c *cluster, x api.IndexInfo) { c.convertIndex(x, true, false) }},
		{"forceNonUnique", func(c *cluster, x api.IndexInfo) { c.convertIndex(x, false, false) }},
		{"hidden", func(c *cluster, x api.IndexInfo) {
			x.Spec.Hidden = true
			c.alterIndex(api.AlterHideIndex, x)
		}},
		{"hidden: false", func(c *cluster, x api.IndexInfo) {
			x.Spec.Hidden = false
			c.alterIndex(api.AlterHideIndex, x)
		}},
		{"a first TTL", func(c *cluster, x api.IndexInfo) { c.alterIndex(api.AlterExpireIndex, x) }},
		{"another TTL", func(c *cluster, x api.IndexInfo) {
			x.Spec.ExpireAfter = 60
			c.alterIndex(api.AlterExpireIndex, x)
		}},
		{"global", func(c *cluster, x api.IndexInfo) {
			x.Spec.Global = true
			c.alterIndex(api.AlterGlobalIndex, x)
		}},
		{"global: false", func(c *cluster, x api.IndexInfo) {
			x.Spec.Global = false
			c.alterIndex(api.AlterGlobalIndex, x)
		}},
	}
	isEqual := func(a, b api.IndexInfo) bool { return definition.Equal(&a, &b) }
	inWorld(t, "main exact merging", func(t *testing.T, _ *world, c ...*cluster) {
		main, standbys := c[0], c[1:]
		main.write(`items/a {"key":1}`)
		main.alterIndex(api.AlterCreateIndex, catalog.Index(routertest.Value(t, `{"v":2,"key":{"key":1},"name":"k"}`)))
		c[2].write(`own/a {}`) // a cluster with documents becomes a merging standby
		for _, spare := range standbys {
			spare.pullFrom(main, everything)
			spare.catchUp(main)
		}
		for _, change := range changes {
			change.apply(main, main.indexes()[0])
			for _, spare := range standbys {
				spare.catchUp(main)
				spare.await("it has the change "+change.name, func() bool {
					return slices.EqualFunc(spare.indexes(), main.indexes(), isEqual)
				})
			}
		}
	})
}

// The conversion needs no room for another index.
func TestConversionAtTheLimitOfIndexes(t *testing.T) {
	inWorld(t, "main spare", func(t *testing.T, _ *world, c ...*cluster) {
		main, spare := c[0], c[1]
		main.write(`items/a {"key":1}`)
		prepared := routertest.Value(t, `{"v":2,"key":{"key":1},"name":"k","unique":true,"prepareUnique":true}`)
		main.alterIndex(api.AlterCreateIndex, catalog.Index(prepared))
		for i := range api.MaxIndexes - 1 {
			x := api.IndexInfo{Spec: routertest.By(fmt.Sprint("f", i))}
			main.must(main.alter(api.AlterRequest{Name: "items", Action: api.AlterCreateIndex, Index: x}))
		}
		spare.pullFrom(main, everything)
		spare.catchUp(main)
		main.convertIndex(main.indexes()[0], true, false)
		spare.catchUp(main)
		if got, want := doc.Raw(spare.indexes()[0].Definition), main.indexes()[0].Definition; !got.Equal(want) {
			t.Errorf("the standby has the definition %s", got.JSON())
		}
		spare.do(api.LinksRequest{Action: api.LinksPromote})
		spare.fails(spare.transact(`items/b {"key":1}`), api.CodeDuplicateValue, "key")
	})
}

func TestLagGrowsWhileAStandbyBuildsIndexes(t *testing.T) {
	inWorld(t, "main spare", func(t *testing.T, _ *world, c ...*cluster) {
		main, spare := c[0], c[1]
		main.write(`items/a {"key":1}`)
		spare.pullFrom(main, everything)
		spare.catchUp(main)
		spare.slow.Store(true)
		for i, field := range []string{"key", "b", "c", "d", "e", "f"} {
			spec := routertest.By(field)
			spec.Name, spec.Unique = field, i == 0
			main.alterIndex(api.AlterCreateIndex, api.IndexInfo{Spec: spec})
		}
		main.write(`items/b {"key":2}`)
		written := time.Now()
		spare.await("the write has arrived", func() bool {
			age := time.Since(written)
			lag := time.Duration(spare.status(main).LagMillis) * time.Millisecond
			hasArrived := len(spare.bodies("items")) == 2
			if !hasArrived && lag < age-time.Second {
				t.Fatalf("the lag is %v, and the standby lacks a write from %v ago", lag, age)
			}
			return hasArrived
		})
		if waited := time.Since(written); waited < 3*time.Second {
			t.Errorf("the builds have delayed the write by only %v", waited)
		}
		spare.await("the lag has ended", func() bool { return spare.status(main).LagMillis == 0 })
	})
}
