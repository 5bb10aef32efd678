package plugins

import (
	"context"
	"strings"
	"sync"
	"testing"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/router/engine"
	guest "github.com/impossibledb/idb/router/feature/plugins/wasm/wasmtest"
	"github.com/impossibledb/idb/router/routertest"
)

// A trigger whose unprocessed changes are gone fails, and a skip continues from the present.
func TestTriggerWithExpiredHistory(t *testing.T) {
	c := routertest.NewFakeCluster(t, 1, 2)
	e := routertest.Component[*engine.Engine](c.Nodes["n1"].Router)
	s, _ := engine.ServiceOf[*Service](e)
	ctx, cancel := context.WithCancel(t.Context())
	var wg sync.WaitGroup
	defer wg.Wait()
	defer cancel()
	wg.Go(func() { s.Run(ctx) })
	request := func(req api.PluginsRequest) *api.PluginsReply {
		t.Helper()
		req.Name, req.RequestID = "copy", e.NewRequestID()
		reply, failure := engine.Do[*api.PluginsReply](ctx, s.node, api.KindPlugins, &req)
		if failure != nil {
			t.Fatal(failure)
		}
		return reply
	}
	state := func() api.TriggerInfo { return request(api.PluginsRequest{}).Plugins[0].Triggers[0] }

	// The collection is missing and no job runs, so the trigger has no history lease.
	grant := api.PluginCapabilities{Read: []string{"posts"}, Write: []string{"copies"}}
	request(api.PluginsRequest{Action: api.PluginsInstall, Spec: api.PluginSpec{
		Manifest: api.PluginManifest{Name: "copy", Version: "1.0.0", ABI: api.PluginABI, Capabilities: grant, Triggers: []api.PluginHandler{{Name: "t", Collection: "posts"}}},
		Module:   guest.Module(guest.Handlers{"trigger/t": {guest.Host("put", doc.D{"collection": "copies", "id": guest.Input("id"), "document": doc.D{}})}}),
		Grant:    grant,
	}})
	posts, _ := c.Short("posts", 60)
	c.Forget(posts)
	wg.Go(func() { e.Jobs.Run(ctx) })
	routertest.Until(t, "the failure", func() bool { return state().State == api.TriggerFailing })
	if info := state(); info.Processed > 0 || !strings.Contains(info.Error, "no longer retained") {
		t.Errorf("the trigger is %+v", info)
	}

	request(api.PluginsRequest{Action: api.PluginsSkip, Trigger: "t"})
	c.Put("n1", "posts", "later", routertest.M{})
	routertest.Until(t, "the next change", func() bool { return state().Processed > 0 })
	if ids, _, _ := c.All(t, &api.FindRequest{Collection: "copies"}); strings.Join(ids, " ") != "later" || state().State != api.TriggerActive {
		t.Errorf("the trigger has written %v, and is %+v", ids, state())
	}
}
