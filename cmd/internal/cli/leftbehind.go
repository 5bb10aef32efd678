package cli

import (
	"context"
	"slices"
	"time"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/cmd/internal/display"
)

// Consumer groups and sinks belong to a collection, and the handlers of plugins to a name. This file reports those
// that a command separates from their collection. A report is advice: it has only what the user may list, and a
// failure to list does not fail the command.

// listingTimeout bounds the time that a report adds to a command.
const listingTimeout = 2 * time.Second

// consumersOf returns the working consumer groups and sinks of a collection. Call it before the collection is
// dropped or replaced, because afterwards they cannot be told from those of its successor.
func consumersOf(ctx context.Context, db *client.DB, collection string) []client.ConsumerInfo {
	if collection == "" {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, listingTimeout)
	defer cancel()
	all, _ := db.Consumers(ctx)
	return slices.DeleteFunc(all, func(c client.ConsumerInfo) bool {
		return c.Collection != collection || c.State == api.ConsumerFailed
	})
}

// reportConsumers names the consumers of a collection that was dropped or replaced.
func (a *app) reportConsumers(consumers []client.ConsumerInfo) {
	for _, c := range consumers {
		kind := "consumer group"
		if c.Type == api.ConsumerSink {
			kind = "sink"
		}
		a.say("the %s %s does not follow a new collection %s: it delivers the remaining changes and fails "+
			"(drop it, and create it again)", kind, c.Name, display.Printable(c.Collection))
	}
}

// reportPlugins names the plugins whose hooks, triggers or merge functions did not follow a rename.
func (a *app) reportPlugins(ctx context.Context, db *client.DB, from, to string, swapped bool) {
	ctx, cancel := context.WithTimeout(ctx, listingTimeout)
	defer cancel()
	plugins, _ := db.Plugins(ctx)
	report := func(p *client.PluginInfo, from, to string) {
		if !p.Disabled && leavesHandler(&p.Current, from, to) {
			a.say("plugin %s does not follow the rename to %s: its handlers stay with the name %s",
				p.Name, display.Printable(to), display.Printable(from))
		}
	}
	for i := range plugins {
		report(&plugins[i], from, to)
		if swapped {
			report(&plugins[i], to, from)
		}
	}
}

// leavesHandler reports whether a handler acts on one collection name, and not on another.
func leavesHandler(r *api.PluginRelease, from, to string) bool {
	m := &r.Manifest
	return slices.ContainsFunc(slices.Concat(m.Hooks, m.Triggers, m.Merges), func(h api.PluginHandler) bool {
		names := m.Expand(h.Collection, r.Settings)
		return slices.Contains(names, from) && !slices.Contains(names, to)
	})
}

// outTarget returns the collection that a pipeline replaces, or "".
func outTarget(pipeline doc.Raw) string {
	var last doc.Raw
	for it := pipeline.Iter(); it.Next(); {
		last = it.Value()
	}
	var name string
	var qualified struct {
		DB   string `idb:"db"`
		Coll string `idb:"coll"`
	}
	switch spec, ok := doc.Field(last, "$out"); {
	case !ok:
		return ""
	case spec.Decode(&name) == nil:
		return name
	case spec.Decode(&qualified) == nil:
		return qualified.DB + "." + qualified.Coll
	}
	return ""
}
