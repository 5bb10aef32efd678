package links

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router/definition"
	"github.com/impossibledb/idb/router/engine"
)

// Users and plugins have no history, so a standby gets the present ones.

// accessOf returns the users and roles of links, or all others with the identity providers.
func accessOf(v *placement.View, ofLinks bool) *api.AccessState {
	all := new(api.AccessState)
	for i := range v.Users {
		if u := &v.Users[i]; placement.IsLinkUser(u.Name) == ofLinks {
			all.Users, all.Credentials = append(all.Users, u.User), append(all.Credentials, u.Credentials)
		}
	}
	for _, role := range v.Roles {
		if placement.IsLinkUser(role.Name) == ofLinks {
			all.Roles = append(all.Roles, role)
		}
	}
	if !ofLinks {
		all.Providers, all.Revoked, all.Directory = v.Providers, v.Revoked, v.Directory.Export()
	}
	return all
}

// followAccess replaces the users, except those of links. A revocation is never taken back.
func (f *standby) followAccess(ctx context.Context, want *api.AccessState) error {
	if want == nil || !f.link.Spec.Users {
		return nil
	}
	if len(want.Users) == 0 {
		f.omitted = append(f.omitted, "the source has no users, so this cluster keeps its own")
		return nil
	}
	v := f.view()
	have, own := accessOf(v, false), accessOf(v, true)
	if !slices.ContainsFunc(want.Revoked, func(r api.Revocation) bool { return !v.IsRevoked(r.Serial) }) {
		have.Revoked = want.Revoked
	}
	if definition.Equal(have, want) {
		return nil
	}
	want.Users, want.Credentials = append(want.Users, own.Users...), append(want.Credentials, own.Credentials...)
	want.Roles = append(want.Roles, own.Roles...)
	if _, err := f.mirror(ctx, &placement.Mirror{Access: want}); err != nil {
		return fmt.Errorf("the users of the source: %w", err)
	}
	return nil
}

func releasesOf(p *api.PluginInfo) []*api.PluginRelease {
	if p.Previous == nil {
		return []*api.PluginRelease{&p.Current}
	}
	return []*api.PluginRelease{&p.Current, p.Previous}
}

// pluginsFor returns the plugins for a standby. Without secrets, their values are empty.
func pluginsFor(v *placement.View, secrets bool) (all []api.PluginInfo) {
	for _, p := range v.Plugins {
		info := p.PluginInfo
		if info.Previous != nil {
			info.Previous = new(*info.Previous)
		}
		for _, r := range releasesOf(&info) {
			r.Settings = slices.Clone(r.Settings)
			for i := range r.Settings {
				if value := &r.Settings[i]; value.Secret && !secrets {
					value.Value = ""
				}
			}
		}
		all = append(all, info)
	}
	return all
}

// pluginService is what a standby needs of the feature plugins.
type pluginService interface {
	Bind(context.Context, *placement.Plugin) error
	Release(context.Context, *placement.Plugin)
}

func (f *standby) followPlugins(ctx context.Context, want []api.PluginInfo) error {
	plugins, ok := engine.ServiceOf[pluginService](f.e)
	if !ok {
		return nil
	}
	for _, have := range f.view().Plugins {
		if slices.ContainsFunc(want, func(p api.PluginInfo) bool { return p.Name == have.Name }) {
			continue
		}
		if _, err := f.mirror(ctx, &placement.Mirror{Plugin: &placement.SetPlugin{Remove: true, Plugin: *have}}); err != nil {
			return err
		}
		plugins.Release(ctx, have)
	}
	for _, info := range want {
		if err := f.followPlugin(ctx, plugins, info); err != nil {
			return fmt.Errorf("plugin %s: %w", info.Name, err)
		}
	}
	return f.awaitCatalog(ctx)
}

func (f *standby) followPlugin(ctx context.Context, plugins pluginService, info api.PluginInfo) error {
	have, next := f.view().Plugin(info.Name), placement.Plugin{}
	if have != nil {
		next = *have
	}
	if missing := keepSecrets(&info, &next.PluginInfo); len(missing) > 0 {
		info.Disabled = true
		const lacks = "plugin %s is disabled here, because it lacks the secret settings %s (they follow a link with --users)"
		f.omitted = append(f.omitted, fmt.Sprintf(lacks, info.Name, strings.Join(missing, ", ")))
	}
	if definition.Equal(&info, &next.PluginInfo) {
		return nil
	}
	for _, r := range releasesOf(&info) {
		if err := f.copyModule(ctx, r); err != nil {
			return err
		}
	}
	next.PluginInfo = info
	if err := plugins.Bind(ctx, &next); err != nil {
		return err
	}
	_, err := f.mirror(ctx, &placement.Mirror{Plugin: &placement.SetPlugin{Plugin: next}})
	if err == nil && have != nil {
		plugins.Release(ctx, have)
	}
	return err
}

// keepSecrets gives a plugin the secrets that this cluster has as its former primary, and names the missing ones.
func keepSecrets(info, have *api.PluginInfo) (missing []string) {
	for _, r := range releasesOf(info) {
		for i, value := range r.Settings {
			if !value.Secret || value.Value != "" {
				continue
			}
			known := slices.IndexFunc(have.Current.Settings, func(own api.PluginValue) bool { return own.Name == value.Name && own.Value != "" })
			if known >= 0 {
				r.Settings[i] = have.Current.Settings[known]
			} else if r == &info.Current {
				missing = append(missing, value.Name)
			}
		}
	}
	return missing
}

// copyModule stores a module under the IDs that it has at the source.
func (f *standby) copyModule(ctx context.Context, r *api.PluginRelease) error {
	if err := f.node.Database().EnsureCollection(ctx, api.PluginRecords, api.CollectionOptions{RetentionSeconds: 60}); err != nil {
		return err
	}
	_, records, e := f.e.LookupCollection(ctx, api.PluginRecords)
	if e != nil {
		return e
	}
	req := api.PullRequest{Action: api.PullModule, Module: r.ModulePrefix()}
	for copied := 0; copied < len(r.ModuleIDs()); {
		reply, err := f.pull(ctx, new(req))
		if err != nil {
			return err
		}
		chunks, err := decodeDocuments(reply)
		if err == nil && len(chunks) == 0 {
			err = api.Refuse(api.CodeUnavailable, "its module was removed at the source")
		}
		if err == nil {
			err = f.commitDocuments(ctx, map[placement.CollectionID]map[string]*api.Document{records.ID: chunks}, func(*batch) {})
		}
		if err != nil {
			return err
		}
		copied, req.Position.Cursor = copied+len(chunks), reply.Position.Cursor
	}
	return nil
}
