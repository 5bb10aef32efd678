package links

import (
	"testing"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/router/engine"
	"github.com/impossibledb/idb/router/feature/plugins/wasm/wasmtest"
)

// A merge function runs at one cluster, and so do the hook and the trigger of each write.
func TestPluginsOfLinkedClusters(t *testing.T) {
	inWorld(t, "eu us", func(t *testing.T, w *world, c ...*cluster) {
		eu, us := c[0], c[1]
		eu.write(`items/a {"text":"first"}`, `items/b {"text":"first"}`)
		twoWay(eu, us, items(api.LinkCollection{}))
		w.settle()
		eu.write(`items/a {"text":"base"}`)
		w.settle()
		for _, each := range c {
			manifest, err := api.ParseManifest([]byte(`{"name": "p", "version": "1.0.0", "abi": 1, "capabilities": {"write": ["seen"]},
				"merges": [{"name": "m", "collection": "items", "field": "text", "cluster": "eu"}],
				"hooks": [{"name": "h", "collection": "items"}], "triggers": [{"name": "t", "collection": "items"}]}`))
			each.must(err)
			module := wasmtest.Module(wasmtest.Handlers{
				"merge/m": {
					wasmtest.If(wasmtest.Input("id"), "b", wasmtest.Fail("no")),
					wasmtest.Return([]any{each.name, wasmtest.Input("base"), wasmtest.Input("ours"), wasmtest.Input("theirs")}),
				},
				"hook/h":    {wasmtest.If(each.name, "us", wasmtest.If(wasmtest.Input("new.text"), "late", wasmtest.Fail("only for local writes")))},
				"trigger/t": {wasmtest.Host("update", doc.D{"collection": "seen", "id": wasmtest.Input("id"), "update": doc.D{"$inc": doc.D{"n": 1}}, "upsert": true})},
			})
			spec := api.PluginSpec{Manifest: *manifest, Module: module, Grant: api.PluginCapabilities{Read: []string{"*"}, Write: []string{"*"}}}
			_, e := engine.Do[*api.PluginsReply](t.Context(), each.node, api.KindPlugins, &api.PluginsRequest{Action: api.PluginsInstall, Spec: spec})
			each.must(e)
		}
		w.cut.Store(true)
		us.write(`items/a {"text":"us"}`, `items/b {"text":"us"}`)
		eu.await("the clock has advanced", func() bool { return eu.now()>>16 > us.now()>>16 || eu.status(us).State == api.LinkFailing })
		eu.write(`items/a {"text":"eu"}`, `items/b {"text":"eu"}`, `items/c {"text":"late"}`)
		w.cut.Store(false)
		merged := `{"text":["eu","base","eu","us"]}`
		us.await("the merged value arrives", func() bool { return us.bodies("items")["a"] == merged })
		w.settle()
		for _, each := range c {
			each.has("items", "a "+merged, `b {"text":"eu"}`, `c {"text":"late"}`)
		}
		if left := eu.do(api.LinksRequest{Action: api.LinksConflicts}).Conflicts; len(left) != 1 || left[0].Document != "b" {
			t.Errorf("conflicts: %+v", left)
		}
		eu.has("seen", `a {"n":2}`, `b {"n":1}`, `c {"n":1}`)
		us.has("seen", `a {"n":1}`, `b {"n":1}`)
	})
}
