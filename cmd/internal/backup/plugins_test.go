package backup

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
)

// TestPluginBackup in cmd/internal/node backs up and restores the plugins of real clusters.

func (w *world) Plugins(context.Context) ([]client.PluginInfo, error) { return nil, nil }

func (t *target) PluginRequest(context.Context, api.PluginsRequest) (*api.PluginsReply, error) {
	return nil, errors.ErrUnsupported
}

// pluginTarget has some plugins, and loses the response to the first installation.
type pluginTarget struct {
	*target
	have      []api.PluginInfo
	deadlines []time.Time // of the installations
}

func (x *pluginTarget) PluginRequest(ctx context.Context, req api.PluginsRequest) (*api.PluginsReply, error) {
	if req.Action == api.PluginsInstall {
		deadline, _ := ctx.Deadline()
		x.deadlines = append(x.deadlines, deadline)
		if len(x.deadlines) == 1 {
			return nil, client.ErrOutcomeUnknown
		}
	}
	return &api.PluginsReply{Plugins: x.have}, nil
}

func TestInstallationHasItsOwnDeadline(t *testing.T) {
	to, began := &pluginTarget{}, time.Now()
	p := &Plugin{PluginRelease: api.PluginRelease{ModuleHash: fmt.Sprintf("%x", sha256.Sum256(nil))}}
	err := (&restoring{to: to}).plugin(t.Context(), p, nil)
	if err != nil || len(to.deadlines) != 2 || to.deadlines[0].Before(began.Add(5*time.Minute)) {
		t.Errorf("%v with the deadlines %v", err, to.deadlines)
	}
}

func TestMissingHooks(t *testing.T) {
	guard := func(collection string) api.PluginRelease {
		hooks := []api.PluginHandler{{Name: "h", Collection: collection}}
		return api.PluginRelease{Manifest: api.PluginManifest{Name: "guard", Hooks: hooks}}
	}
	for name, c := range map[string]struct {
		have        api.PluginInfo
		options     RestoreOptions
		wasDisabled bool
		missing     bool
	}{
		"installed":          {have: api.PluginInfo{Name: "guard", Current: guard("orders")}},
		"absent":             {missing: true},
		"disabled":           {have: api.PluginInfo{Name: "guard", Current: guard("orders"), Disabled: true}, missing: true},
		"another release":    {have: api.PluginInfo{Name: "guard", Current: guard("users")}, missing: true},
		"disabled before":    {wasDisabled: true},
		"that collection":    {options: RestoreOptions{Collections: []string{"orders"}}, missing: true},
		"another collection": {options: RestoreOptions{Collections: []string{"users"}}},
		"a copy":             {options: RestoreOptions{Collections: []string{"orders"}, Into: "copy", Say: t.Logf}},
	} {
		r := &restoring{RestoreOptions: c.options, to: &pluginTarget{have: []api.PluginInfo{c.have}}, out: &Restored{}}
		err := r.checkHooks(t.Context(), []Plugin{{PluginRelease: guard("orders"), Disabled: c.wasDisabled}})
		if err != nil || slices.Contains(r.out.MissingHooks, "orders (plugin guard)") != c.missing {
			t.Errorf("%s: %v, %v", name, r.out.MissingHooks, err)
		}
	}
}
