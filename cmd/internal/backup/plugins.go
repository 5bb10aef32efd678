package backup

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
)

// installTimeout is as long as a node works on an installation. Compiling a large module takes much longer than the
// client's default for a request.
const installTimeout = 5 * time.Minute

// Plugin is the release of a plugin that was current at the time of a backup.
type Plugin struct {
	api.PluginRelease
	StoredAt uint64 `json:"storedAt"` // PluginRelease.StoredAt, which that omits from JSON
	Disabled bool   `json:"disabled,omitempty"`
}

// plugins adds the plugins. They are listed after the snapshot, which lacks the module of a later release.
func (c *creating) plugins(ctx context.Context) error {
	m := &c.state.Copy
	if !slices.ContainsFunc(m.Collections, func(x Collection) bool { return x.Name == api.PluginRecords }) {
		return nil
	}
	all, err := c.src.Plugins(ctx)
	for _, p := range all {
		r := &p.Current
		if r.Time > uint64(m.Time) {
			r = p.Previous
		}
		if r == nil || r.Time > uint64(m.Time) {
			c.Say("plugin %s is not in this backup, because it was installed or changed twice after its snapshot", p.Name)
			continue
		}
		m.Plugins = append(m.Plugins, Plugin{*r, r.StoredAt, p.Disabled})
	}
	return err
}

// plugins installs those of the last backup up to the restored time. They come after the documents, which no hook
// or trigger must see again.
func (r *restoring) plugins(ctx context.Context, all []*Copy) error {
	var from *Copy
	for _, c := range all {
		if c.Time <= r.out.At {
			from = c
		}
	}
	var err error
	if len(r.Collections) == 0 && len(from.Plugins) > 0 {
		err = r.installAll(ctx, all, from)
	}
	return errors.Join(err, r.checkHooks(ctx, from.Plugins))
}

func (r *restoring) installAll(ctx context.Context, all []*Copy, from *Copy) error {
	chunks := map[string][]byte{}
	err := (&restorePlan{at: from.Time}).eachStored(ctx, r.store, all, r.RestoreOptions, api.PluginRecords, func(record *Record) error {
		data, _ := doc.Field(record.Body, "data")
		b, _ := data.Bytes()
		chunks[record.ID] = slices.Clone(b)
		return nil
	})
	if err != nil {
		return err
	}
	for i := range from.Plugins {
		p := &from.Plugins[i]
		if failure := r.plugin(ctx, p, chunks); failure != nil {
			err = errors.Join(err, fmt.Errorf("plugin %s: %w", p.Manifest.Name, failure))
		}
	}
	return err
}

func (r *restoring) plugin(ctx context.Context, p *Plugin, chunks map[string][]byte) error {
	name := p.Manifest.Name
	spec := api.PluginSpec{Manifest: p.Manifest, Settings: p.Settings, Grant: p.Grant, Origin: p.Origin}
	p.PluginRelease.StoredAt = p.StoredAt
	for _, id := range p.ModuleIDs() {
		spec.Module = append(spec.Module, chunks[id]...)
	}
	if fmt.Sprintf("%x", sha256.Sum256(spec.Module)) != p.ModuleHash {
		return fmt.Errorf("its module is incomplete: %w", ErrDamaged)
	}
	secret := slices.IndexFunc(p.Settings, func(v api.PluginValue) bool { return v.Secret })
	err := r.install(ctx, api.PluginsRequest{Action: api.PluginsInstall, Spec: spec, Disabled: p.Disabled || secret >= 0})
	if e, ok := errors.AsType[*client.Error](err); ok && e.Code == api.CodePluginExists {
		r.Say("not restored: plugin %s, because the cluster has another release of it", name)
		return nil
	}
	if err == nil && secret >= 0 {
		r.Say("not restored: the secret settings of plugin %s, which is disabled (idb plugin upgrade %[1]s --set %s=VALUE, then idb plugin enable %[1]s)", name, p.Settings[secret].Name)
	}
	return err
}

// install repeats an installation whose outcome is unknown. It succeeds if an equal plugin is installed.
func (r *restoring) install(ctx context.Context, req api.PluginsRequest) error {
	ctx, cancel := context.WithTimeout(ctx, installTimeout)
	defer cancel()
	for began := time.Now(); ; {
		_, err := r.to.PluginRequest(ctx, req)
		if err == nil || !unanswered(ctx, err, began) {
			return err
		}
	}
}

// checkHooks records the restored collections that had a write hook, and now accept writes without it.
func (r *restoring) checkHooks(ctx context.Context, plugins []Plugin) error {
	var have *api.PluginsReply
	for i := range plugins {
		p := &plugins[i]
		for _, collection := range hookedBy(&p.PluginRelease, p.Disabled) {
			if len(r.Collections) > 0 && !slices.Contains(r.Collections, collection) {
				continue
			}
			if r.Into != "" && r.Into != collection {
				r.Say("%s: the write hook of plugin %s applies only to %s", r.Into, p.Manifest.Name, collection)
				continue
			}
			if have == nil {
				var err error
				have, err = r.to.PluginRequest(ctx, api.PluginsRequest{Action: api.PluginsList})
				if err != nil {
					return fmt.Errorf("cannot check the write hook of %s: %w", collection, err)
				}
			}
			active := slices.ContainsFunc(have.Plugins, func(x api.PluginInfo) bool {
				return x.Name == p.Manifest.Name && slices.Contains(hookedBy(&x.Current, x.Disabled), collection)
			})
			if !active {
				r.out.MissingHooks = append(r.out.MissingHooks, fmt.Sprintf("%s (plugin %s)", collection, p.Manifest.Name))
			}
		}
	}
	return nil
}

// hookedBy returns the collections whose writes a plugin checks.
func hookedBy(r *api.PluginRelease, disabled bool) (collections []string) {
	if disabled {
		return nil
	}
	for _, h := range r.Manifest.Hooks {
		collections = append(collections, r.Manifest.Expand(h.Collection, r.Settings)...)
	}
	slices.Sort(collections)
	return slices.Compact(collections)
}
