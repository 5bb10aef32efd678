package placement

import (
	"slices"
	"strings"

	"github.com/impossibledb/idb/client/api"
)

const (
	// maxTriggers leaves most history leases of a shard group to other readers.
	maxPlugins, maxTriggers = 256, 256

	kindSetPlugin = 137
	// pluginsSection follows the links in the record of a state that has plugins.
	pluginsSection = 137
)

// Plugin is an installed plugin, with the values of its secret settings. Its module is stored in shard groups.
// Plugins are not part of the catalog's history, and a published one is never modified.
type Plugin struct {
	api.PluginInfo
	Revision uint64   // State.Catalog at its last change
	Hooked   []string // the collections on which it has write hooks; none while it is disabled
	Feeds    []TriggerFeed
}

// TriggerFeed is a trigger on one collection.
type TriggerFeed struct {
	Trigger, Collection string
	Start               uint64 // it gets the changes after this timestamp
}

// SetPlugin replaces a plugin, if that is still at Plugin.Revision. Revision 0 means that it is not installed. It is
// applied at most once per Request.
type SetPlugin struct {
	Request        api.RequestID
	Action, Detail string // for the audit log
	Remove         bool
	Plugin         Plugin
}

// Plugin returns the plugin with a name, or nil.
func (s *State) Plugin(name string) *Plugin {
	if i, found := s.searchPlugin(name); found {
		return s.Plugins[i]
	}
	return nil
}

func (s *State) searchPlugin(name string) (int, bool) {
	return slices.BinarySearchFunc(s.Plugins, name, func(p *Plugin, name string) int { return strings.Compare(p.Name, name) })
}

// PluginNotFound is the error for a name that no plugin has.
func PluginNotFound(name string) *api.Error {
	return api.Refuse(api.CodePluginNotFound, "plugin %.100q is not installed (see idb plugin list)", name)
}

// IsHooked reports whether a plugin has a write hook on the collection of a name.
func (s *State) IsHooked(collection string) bool {
	return slices.ContainsFunc(s.Plugins, func(p *Plugin) bool { return slices.Contains(p.Hooked, collection) })
}

// apply fences the collections on which the plugin had or has hooks.
func (c *SetPlugin) apply(s *State) *Result {
	next := c.Plugin
	i, found := s.searchPlugin(next.Name)
	all, have := slices.Clone(s.Plugins), new(Plugin)
	if found {
		have = all[i]
		all = slices.Delete(all, i, i+1)
	}
	triggers := len(next.Feeds)
	for _, p := range all {
		triggers += len(p.Feeds)
	}
	switch {
	case c.Remove && !found:
		return reject(api.CodePluginNotFound, "%s", PluginNotFound(next.Name).Message)
	case have.Revision != next.Revision:
		return reject(api.CodeVersionConflict, "plugin %s was changed meanwhile (check it, and repeat the request)", next.Name)
	case c.Remove:
	case len(all) >= maxPlugins || triggers > maxTriggers:
		return reject(api.CodeTooManyItems, "a cluster can have %d plugins and %d triggers (remove a plugin)", maxPlugins, maxTriggers)
	default:
		all = slices.Insert(all, i, &next)
	}
	if s.Plugins = all; len(all) == 0 {
		s.Plugins = nil
	}
	s.Catalog++
	next.Revision = s.Catalog
	for coll := range s.Collections.All() {
		switch {
		case !slices.Contains(have.Hooked, coll.Name) && !slices.Contains(next.Hooked, coll.Name):
		case coll.Dropping():
			dropped := *coll
			s.put(&dropped)
		default:
			s.fence(s.alter(coll))
		}
	}
	return &Result{}
}

func (p *Plugin) size() int { return encodedSize((*codec).plugin, p) }

func (c *SetPlugin) fields(f *codec) {
	f.request(&c.Request)
	f.text(&c.Action, &c.Detail)
	f.bool(&c.Remove)
	f.plugin(&c.Plugin)
}

func (c *SetPlugin) traits() traits {
	return traits{kind: kindSetPlugin, version: accessVersion, level: Level4, request: &c.Request, grows: true}
}

func (c *SetPlugin) describe(*State) (action, collection, detail string) {
	return c.Action, "", c.Detail
}

func (f *codec) plugin(p *Plugin) {
	number(f, &p.Revision)
	f.texts(&p.Hooked)
	each(f, &p.Feeds, func(feed *TriggerFeed) {
		f.text(&feed.Trigger, &feed.Collection)
		number(f, &feed.Start)
	})
	f.message(&p.PluginInfo)
}

func (f *codec) plugins(s *State, all []*Collection) {
	if !f.section(pluginsSection, len(s.Plugins) > 0) {
		return
	}
	eachPointer(f, &s.Plugins, f.plugin)
	for _, c := range all {
		set(f, &c.Hooked, s.IsHooked(c.Name))
	}
}
