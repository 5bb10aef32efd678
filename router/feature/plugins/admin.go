package plugins

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/engine"
	"github.com/impossibledb/idb/router/engine/auth"
)

var actionNames = map[api.PluginsAction]string{
	api.PluginsInstall: "install plugin", api.PluginsUpgrade: "upgrade plugin", api.PluginsRollback: "roll back plugin", api.PluginsDisable: "disable plugin",
	api.PluginsEnable: "enable plugin", api.PluginsRemove: "remove plugin", api.PluginsSkip: "skip change of plugin",
}

func (s *Service) administer(ctx context.Context, user *engine.Session, req *api.PluginsRequest) (*api.PluginsReply, error) {
	if req.Action != api.PluginsList {
		if err := user.Require(api.RightOperate, ""); err != nil {
			return nil, err
		}
	}
	v, err := s.refresh(ctx)
	if err != nil {
		return nil, err
	}
	scope := s.e.Auth.ScopeOf(user.Principal())
	switch p := v.Plugin(req.Name); {
	case req.Action == api.PluginsList:
		return s.list(ctx, v, scope, req.Name)
	case req.Action.Alters():
		return s.change(ctx, v, scope, req)
	case req.Action != api.PluginsLogs:
		return nil, api.Refuse(api.CodeBadRequest, "unknown action %d on plugins", req.Action)
	case p == nil:
		return nil, placement.PluginNotFound(req.Name)
	}
	// A function logs the documents of any query.
	if err := user.Require(api.RightRead, ""); err != nil {
		return nil, err
	}
	return s.askNodes(ctx, v, api.PluginsRequest{Action: api.PluginsLogs, Name: req.Name, After: req.After}), nil
}

// list shows everything to those who monitor the cluster or back it up. Others see the manifests of the plugins
// that they may execute.
func (s *Service) list(ctx context.Context, v *placement.View, scope auth.Scope, name string) (*api.PluginsReply, error) {
	reply := new(api.PluginsReply)
	for _, p := range v.Plugins {
		switch {
		case name != "" && name != p.Name:
		case scope.Has(api.RightOperate|api.RightMonitor|api.RightRead, ""):
			info := describe(p)
			info.Triggers = s.triggerInfos(ctx, p, scope)
			reply.Plugins = append(reply.Plugins, info)
		case scope.MayExecute(p.Name):
			reply.Plugins = append(reply.Plugins, api.PluginInfo{Name: p.Name, Disabled: p.Disabled, Current: api.PluginRelease{Manifest: p.Current.Manifest}})
		}
	}
	if name != "" && len(reply.Plugins) == 0 {
		return nil, placement.PluginNotFound(name)
	}
	return reply, nil
}

// describe returns a plugin without its secrets.
func describe(p *placement.Plugin) api.PluginInfo {
	redact := func(r api.PluginRelease) api.PluginRelease {
		r.Settings = slices.Clone(r.Settings)
		for i := range r.Settings {
			if r.Settings[i].Secret {
				r.Settings[i].Value = ""
			}
		}
		return r
	}
	info := api.PluginInfo{Name: p.Name, Disabled: p.Disabled, Current: redact(p.Current)}
	if p.Previous != nil {
		info.Previous = new(redact(*p.Previous))
	}
	return info
}

// mayGrant requires what a plugin could do with some capabilities, and the right to change the collections' rules.
func mayGrant(scope auth.Scope, c api.PluginCapabilities) error {
	for i, name := range slices.Concat(c.Read, c.Write) {
		right := api.RightRead
		if i >= len(c.Read) {
			right = api.RightWrite
		}
		for _, right := range []api.Rights{right, api.RightManage} {
			if !scope.Has(right, name) || strings.HasSuffix(name, "*") && scope.Restricted("") {
				return auth.Denial(scope.User(), right, name)
			}
		}
	}
	return nil
}

// change runs an action that alters a plugin. A repeated request either changes nothing, or gets the placement
// group's first result.
func (s *Service) change(ctx context.Context, v *placement.View, scope auth.Scope, req *api.PluginsRequest) (*api.PluginsReply, error) {
	if v.Level < placement.Level4 {
		return nil, api.Refuse(api.CodeUnsupported, "plugins need cluster level 4 (upgrade all nodes, then run idb cluster finalize)")
	}
	if req.Action != api.PluginsInstall && req.Action != api.PluginsUpgrade && len(req.Spec.Module)+len(req.Spec.Settings) > 0 {
		return nil, api.Refuse(api.CodeBadRequest, "only an installation and an upgrade take a module or settings")
	}
	ctx, cancel := context.WithTimeout(ctx, changeTimeout)
	defer cancel()
	name := cmp.Or(req.Name, req.Spec.Manifest.Name)
	have := v.Plugin(name)
	switch {
	case have != nil:
	case req.Action == api.PluginsInstall, req.Action == api.PluginsRemove && len(name) <= 100: // it may be a retry
		have = &placement.Plugin{PluginInfo: api.PluginInfo{Name: name}}
	default:
		return nil, placement.PluginNotFound(name)
	}
	set := &placement.SetPlugin{Request: cmp.Or(req.RequestID, s.e.NewRequestID()), Action: actionNames[req.Action], Plugin: *have}
	next := &set.Plugin
	changed, err := edit(next, req)
	if err = cmp.Or(err, mayGrant(scope, have.Current.Grant.Union(next.Current.Grant)), checkMerges(v, next, req.Action)); err != nil {
		return nil, err
	}
	if changed && len(req.Spec.Module) > 0 && next.Current.StoredAt == 0 {
		compiled, err := s.compile(ctx, &next.Current.Manifest, req.Spec.Module)
		if err != nil {
			return nil, err
		}
		defer compiled.Close() // until then, this node's load shares its machine code
		if err := s.upload(ctx, &next.Current, req.Spec.Module); err != nil {
			return nil, err
		}
	}
	if changed {
		if err := s.propose(ctx, scope, set, req); err != nil {
			if router.CodeOf(err) == api.CodeVersionConflict && len(req.Spec.Module) > 0 { // another change came first
				s.sweep(ctx, s.view(), &placement.Plugin{PluginInfo: api.PluginInfo{Current: next.Current}})
			}
			return nil, err
		}
	}
	if v, err = s.awaitChange(ctx, name); err != nil {
		return nil, err
	}
	s.sweep(ctx, v, have, next)
	reply := new(api.PluginsReply)
	if p := v.Plugin(name); p != nil {
		reply.Plugins = append(reply.Plugins, describe(p))
	}
	return reply, nil
}

// edit applies an action to the copy of a plugin, and reports whether the catalog has to change.
func edit(p *placement.Plugin, req *api.PluginsRequest) (changed bool, err error) {
	current, disabled := p.Current, p.Disabled
	switch req.Action {
	case api.PluginsInstall:
		p.Current, err = newRelease(p.Name, &api.PluginRelease{}, &req.Spec)
		if p.Disabled = req.Disabled; err == nil && p.Revision != 0 && !equal(p.Current, current) {
			err = api.Refuse(api.CodePluginExists, "plugin %s is installed, in version %s with other settings or code (use idb plugin upgrade)", p.Name, current.Manifest.Version)
		}
		if p.Revision != 0 {
			return false, err
		}
	case api.PluginsUpgrade:
		if p.Current, err = newRelease(p.Name, &current, &req.Spec); err != nil || equal(p.Current, current) {
			return false, err
		}
		p.Previous = &current
	case api.PluginsRollback:
		if p.Previous == nil {
			return false, api.Refuse(api.CodePluginNotFound, "plugin %s has no previous release to return to", p.Name)
		}
		p.Current, p.Previous = *p.Previous, &current
	case api.PluginsDisable, api.PluginsEnable:
		if p.Disabled = req.Action == api.PluginsDisable; p.Disabled == disabled {
			return false, nil
		}
	}
	for _, value := range p.Current.Settings {
		if err == nil && value.Secret && value.Value == "" && !p.Disabled {
			err = api.Refuse(api.CodeBadPlugin, "plugin %s lacks the value of its secret setting %s (idb plugin upgrade %[1]s --set %[2]s=VALUE)", p.Name, value.Name)
		}
	}
	return true, err
}

// equal ignores when and by whom two releases were installed.
func equal(a, b api.PluginRelease) bool {
	a.User, a.Time, a.StoredAt = b.User, b.Time, b.StoredAt
	return bytes.Equal(api.Append(nil, &a), api.Append(nil, &b))
}

// newRelease returns what a spec makes of the current release, which is zero in an installation. Its StoredAt is
// 0 if the spec has a module.
func newRelease(name string, current *api.PluginRelease, spec *api.PluginSpec) (r api.PluginRelease, err error) {
	if r = *current; len(spec.Module) > 0 || spec.Manifest.Name != "" || current.StoredAt == 0 {
		r = api.PluginRelease{Manifest: spec.Manifest, ModuleHash: hashOf(spec.Module), ModuleBytes: uint64(len(spec.Module)), Origin: spec.Origin}
	}
	m := &r.Manifest
	switch err := m.Validate(); {
	case err != nil:
		return r, err
	case m.Name != name:
		return r, api.Refuse(api.CodeBadPlugin, "the manifest is that of plugin %s, not %.100q", m.Name, name)
	case r.ModuleBytes == 0 || r.ModuleBytes > api.MaxPluginModuleBytes:
		return r, api.Refuse(api.CodeBadPlugin, "plugin %s: the module has %d bytes; it must have 1 to %d", name, r.ModuleBytes, api.MaxPluginModuleBytes)
	case len(api.Append(nil, &r.Origin)) > 4<<10:
		return r, api.Refuse(api.CodeBadPlugin, "plugin %s: its origin has more than 4 KiB", name)
	}
	var check []api.PluginValue
	r.Settings, check = mergeSettings(m, current.Settings, spec.Settings)
	if r.Grant, err = m.Needs(check); err != nil {
		return r, err
	}
	if missing := r.Grant.Without(spec.Grant.Union(current.Grant)); !missing.None() {
		return r, api.Refuse(api.CodePluginNotGranted, "plugin %s %s needs capabilities that were not granted: %s (review them, and repeat with --grant)", name, m.Version, missing)
	}
	return r, nil
}

// mergeSettings returns the values to store, and those to check: they include unknown names, and placeholders
// for missing secrets. A secret is kept only for a setting that is still secret.
func mergeSettings(m *api.PluginManifest, current, given []api.PluginValue) (values, check []api.PluginValue) {
	for _, v := range given {
		if m.Setting(v.Name) == nil {
			check = append(check, v)
		}
	}
	for _, setting := range m.Settings {
		var value *api.PluginValue
		for _, v := range current {
			if v.Name == setting.Name && (setting.Secret || !v.Secret) {
				value = &v
			}
		}
		for _, v := range given {
			if v.Name == setting.Name && (v.Value != "" || !v.Secret || value == nil) {
				value = &v
			}
		}
		if value == nil || value.Value == "" && setting.Secret && !value.Secret {
			continue
		}
		stored := api.PluginValue{Name: setting.Name, Value: value.Value, Secret: setting.Secret}
		if values = append(values, stored); stored.Secret && stored.Value == "" {
			stored.Value = map[bool]string{false: "0", true: "false"}[setting.Type == "boolean"]
		}
		check = append(check, stored)
	}
	return values, check
}

// checkMerges rejects a merge function that no cluster would run.
func checkMerges(v *placement.View, p *placement.Plugin, action api.PluginsAction) error {
	if action != api.PluginsInstall && action != api.PluginsUpgrade || v.Links.Name == "" {
		return nil
	}
	m := &p.Current.Manifest
	for _, h := range m.Merges {
		for _, cluster := range m.Expand(h.Cluster, p.Current.Settings) {
			if cluster != v.Links.Name && !slices.ContainsFunc(v.Links.All, func(l placement.Link) bool { return l.ClusterName() == cluster }) {
				return api.Refuse(api.CodeBadPlugin, "plugin %s: the merge function %s is to run at cluster %.100q, which is neither this one (%s) nor linked with it", p.Name, h.Name, cluster, v.Links.Name)
			}
		}
	}
	return nil
}

// propose completes a change with the plugin's hooks and triggers, and commits it.
func (s *Service) propose(ctx context.Context, scope auth.Scope, set *placement.SetPlugin, req *api.PluginsRequest) (err error) {
	p := &set.Plugin
	r := &p.Current
	set.Detail = strings.TrimSpace(p.Name + " " + r.Manifest.Version)
	switch req.Action {
	case api.PluginsRemove:
		set.Remove, *p = true, placement.Plugin{PluginInfo: api.PluginInfo{Name: p.Name}, Revision: p.Revision}
	case api.PluginsSkip:
		set.Detail += ", trigger " + req.Trigger
		err = s.skip(ctx, p, req.Trigger, set.Request)
	case api.PluginsInstall, api.PluginsUpgrade, api.PluginsRollback:
		set.Detail += fmt.Sprintf(", module %.16s, capabilities: %s", r.ModuleHash, r.Grant)
		p.Feeds, err = s.feedsOf(ctx, p)
		r.User, r.Time = scope.User(), s.now()
	}
	if err != nil {
		return err
	}
	p.Hooked = hookedBy(p)
	_, e := s.e.ProposeCatalog(ctx, router.Subject{}, set.Request, router.FixedCommand(placement.Command{SetPlugin: set}))
	return router.AsError(e)
}

func hookedBy(p *placement.Plugin) (names []string) {
	r := &p.Current
	for _, h := range r.Manifest.Hooks {
		if !p.Disabled {
			names = append(names, r.Manifest.Expand(h.Collection, r.Settings)...)
		}
	}
	return names
}

// Bind derives the hooks and triggers of a plugin that a standby has got from its primary.
func (s *Service) Bind(ctx context.Context, p *placement.Plugin) (err error) {
	p.Hooked = hookedBy(p)
	p.Feeds, err = s.feedsOf(ctx, p)
	return err
}

// Release deletes the records that only a former state of a plugin has used.
func (s *Service) Release(ctx context.Context, former *placement.Plugin) {
	s.sweep(ctx, s.view(), former)
}

// fenceTimeout bounds the wait for shard groups that have to confirm a change of hooks.
const fenceTimeout = 10 * time.Second

// awaitChange waits until the shard groups reject writes that miss a change, and the reachable nodes run it.
func (s *Service) awaitChange(ctx context.Context, name string) (*placement.View, error) {
	waiting, cancel := context.WithTimeout(ctx, fenceTimeout)
	defer cancel()
	v, err := s.refresh(waiting)
	if err == nil {
		v, err = s.e.Opts.Placement.WaitFor(waiting, func(v *placement.View) bool {
			for c := range v.Collections.Unsettled() {
				if len(c.Unheard) > 0 && !c.Dropping() {
					return false
				}
			}
			return true
		})
	}
	if err != nil {
		return nil, api.Refuse(api.CodeOutcomeUnknown, "the change of plugin %s is committed, but some shard groups did not confirm it in time (repeat the request)", name)
	}
	s.askNodes(ctx, v, api.PluginsRequest{Name: name, After: v.Catalog})
	return v, nil
}
