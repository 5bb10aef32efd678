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

// connectedAction is what a command does with its connection.
type connectedAction = func(context.Context, *client.DB) error

// reportingConsumers makes an action name the consumer groups and sinks whose collection it drops or purges.
func (a *app) reportingConsumers(action connectedAction) connectedAction {
	return afterConsumerChanges(action, func(c *client.ConsumerInfo) {
		if c.CollectionState == api.SourcePurged {
			a.reportPurged(c)
		} else {
			a.reportConsumer(c, "it delivers the remaining changes and fails (drop it only then; see docs/cdc.md)")
		}
	})
}

// afterConsumerChanges returns an action that also passes on each consumer that has lost its collection meanwhile.
func afterConsumerChanges(action connectedAction, report func(*client.ConsumerInfo)) connectedAction {
	return func(ctx context.Context, db *client.DB) error {
		before := map[string]string{}
		for _, c := range visibleConsumers(ctx, db) {
			before[c.Name] = c.CollectionState
		}
		err := action(ctx, db) // one that fails may have done a part
		if len(before) == 0 {
			return err
		}
		for _, c := range visibleConsumers(ctx, db) {
			if was, existed := before[c.Name]; existed && was != c.CollectionState && c.CollectionState != "" {
				report(&c)
			}
		}
		return err
	}
}

func visibleConsumers(ctx context.Context, db *client.DB) []client.ConsumerInfo {
	ctx, cancel := context.WithTimeout(ctx, listingTimeout)
	defer cancel()
	all, _ := db.Consumers(ctx)
	return all
}

func (a *app) reportPurged(c *client.ConsumerInfo) {
	a.reportConsumer(c, "it fails, and its undelivered changes are lost (see docs/cdc.md)")
}

func (a *app) reportConsumer(c *client.ConsumerInfo, consequence string) {
	collection := display.Printable(c.Collection)
	a.say("the %s %s does not follow a new collection %s: %s", consumerKind(c), c.Name, collection, consequence)
}

// reportErasedSources names the consumers of the dropped collections in which an erasure has found documents.
func (a *app) reportErasedSources(ctx context.Context, db *client.DB, erasure *client.JobInfo) {
	const text = "the %s %s fails, and loses its undelivered changes, if they include an erased document of the dropped collection %s"
	for _, c := range visibleConsumers(ctx, db) {
		if c.CollectionState == api.SourceDropped && erasure.Value("documents in "+c.Collection+" (dropped)") > 0 {
			a.say(text, consumerKind(&c), c.Name, display.Printable(c.Collection))
		}
	}
}

func consumerKind(c *client.ConsumerInfo) string {
	if c.Type == api.ConsumerSink {
		return "sink"
	}
	return "consumer group"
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

// endsWithOut reports whether a pipeline replaces a collection.
func endsWithOut(pipeline doc.Raw) bool {
	var last doc.Raw
	for it := pipeline.Iter(); it.Next(); {
		last = it.Value()
	}
	_, found := doc.Field(last, "$out")
	return found
}
