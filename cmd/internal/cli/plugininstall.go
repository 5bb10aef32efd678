package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/cmd/internal/display"
	"github.com/impossibledb/idb/cmd/internal/exit"
	"github.com/impossibledb/idb/cmd/internal/registry"
	"github.com/impossibledb/idb/router/feature/plugins/wasm"
)

func (a *app) pluginInstallCommands() []*cli.Command {
	flags := func() []cli.Flag {
		return downloadFlags(
			&cli.BoolFlag{Name: "grant", Usage: "grant all capabilities that the plugin needs"},
			&cli.StringSliceFlag{Name: "allow-read", Usage: "`COLLECTION` that it may read, instead of --grant (repeatable)"},
			&cli.StringSliceFlag{Name: "allow-write", Usage: "`COLLECTION` that it may write, instead of --grant (repeatable)"},
			&cli.StringSliceFlag{Name: "allow-host", Usage: "`HOST` that its triggers may call, instead of --grant (repeatable)"},
			&cli.StringSliceFlag{Name: "set", Usage: "`NAME=VALUE` of a setting (repeatable)"},
			&cli.StringSliceFlag{Name: "set-file", Usage: "`NAME=FILE`: a setting from the first line of a file, for secrets"},
		)
	}
	return []*cli.Command{{
		Name: "publish", ArgsUsage: "DIRECTORY LOCATION", Usage: "sign a plugin and put it into a registry",
		Description: `Packs plugin.json, plugin.wasm and README.md, signs them, and writes the package to the folder
or the bucket of a registry. The next idb registry build adds it to the index.

Examples:
  idb plugin publish ./slug ./plugins --key acme.key`,
		Flags:  []cli.Flag{&cli.StringFlag{Name: "key", Usage: "`FILE` with the publisher's secret key"}},
		Action: a.pluginPublish,
	}, {
		Name: "search", ArgsUsage: "[WORD...]", Usage: "search the cluster's registries",
		Description: `Lists the plugins that have all words in their name, description or publisher. -o json adds
the manifests.

Examples:
  idb plugin search
  idb plugin search rate limit`,
		Flags: downloadFlags(outputFlag("table")), Action: a.pluginSearch,
	}, {
		Name: "install", ArgsUsage: "PLUGIN", Usage: "install a plugin from a registry or a directory",
		Description: `PLUGIN is [REGISTRY/]NAME[@VERSION], or the path of a built project, which starts with . or /.
The command shows the capabilities that the plugin needs. They must be granted: at the prompt,
with --grant, or with the --allow flags.

Examples:
  idb plugin install slug --set collection=posts
  idb plugin install team/slug@1.2.0 --set collection=posts --allow-read posts --allow-write posts
  idb plugin install ./slug --grant`,
		Flags: flags(), Action: func(c *cli.Context) error { return a.pluginInstall(c, false) },
	}, {
		Name: "upgrade", ArgsUsage: "PLUGIN", Usage: "change the version or the settings of a plugin",
		Description: `PLUGIN is as for install. A name alone means the newest version in the registry that the plugin
came from; with --set, the version stays. Other settings keep their values, and only new
capabilities must be granted.

Examples:
  idb plugin upgrade slug
  idb plugin upgrade slug --set collection=posts,pages --grant`,
		Flags: flags(), Action: func(c *cli.Context) error { return a.pluginInstall(c, true) },
	}}
}

func (a *app) pluginPublish(c *cli.Context) error {
	key, err := keyOf(c, "key", registry.ReadSecretKey)
	if err != nil {
		return err
	}
	p, err := registry.ReadProject(c.Args().First())
	if err != nil {
		return err
	}
	if err := wasm.Check(p.Module); err != nil { // a published version cannot be corrected
		return api.Refuse(api.CodeBadPlugin, "%s: %v", registry.ModuleFile, err)
	}
	h, err := registry.OpenHost(c.Args().Get(1), a.getenv)
	if err != nil {
		return err
	}
	path, err := h.Publish(c.Context, p, key)
	return a.sayDone(err, "wrote %s (idb registry build adds it to the index)", path)
}

func (a *app) pluginSearch(c *cli.Context) error {
	type result struct {
		Registry string `json:"registry"`
		*registry.Release
	}
	return a.withCatalog(c, func(limit func() context.Context, catalog registry.Catalog) error {
		all, err := catalog.Registries(limit())
		if err != nil {
			return err
		} else if len(all) == 0 {
			return registry.ErrNoRegistries
		}
		var results []result
		var failures []error
		t := table{head: []string{"PLUGIN", "VERSION", "PUBLISHER", "DESCRIPTION"}}
		for _, r := range all {
			l, err := catalog.Open(limit(), r)
			if err != nil {
				failures = append(failures, err)
				continue
			}
			for _, found := range l.Index.Search(c.Args().Slice()...) {
				m := found.Manifest
				if found.Advisory != "" {
					m.Description = "yanked: " + found.Advisory
				}
				results = append(results, result{r.Name, found})
				t.rows = append(t.rows, printableRow(r.Name+"/"+m.Name, m.Version, found.Publisher, m.Description))
			}
		}
		if len(failures) < len(all) {
			err = printList(a, c, results, t)
		}
		return cmp.Or(err, errors.Join(failures...))
	})
}

// pluginInstall installs or upgrades a plugin.
func (a *app) pluginInstall(c *cli.Context, upgrade bool) error {
	allowed := api.PluginCapabilities{Read: c.StringSlice("allow-read"), Write: c.StringSlice("allow-write"), Hosts: c.StringSlice("allow-host")}
	if c.Bool("grant") && !allowed.None() {
		return exit.Usagef("%s: --grant and the --allow flags are mutually exclusive", c.Command.HelpName)
	}
	settings, err := a.pluginSettings(c)
	if err != nil {
		return err
	}
	spec, ref, err := pluginArgument(c.Args().First())
	if err != nil {
		return err
	}
	return a.withCatalog(c, func(limit func() context.Context, catalog registry.Catalog) error {
		var installed *api.PluginRelease
		if upgrade {
			info, err := catalog.DB.Plugin(limit(), ref.Name)
			if err != nil {
				return err
			}
			installed = &info.Current
		}
		manifest := &api.PluginManifest{}
		switch {
		case spec != nil:
		case upgrade && len(settings) > 0 && ref == registry.Reference{Name: ref.Name}:
			spec, manifest = &api.PluginSpec{}, &installed.Manifest
		default:
			if spec, err = a.fetchPlugin(limit(), catalog, ref, installed); spec == nil {
				return err
			}
		}
		if spec.Module != nil {
			manifest = &spec.Manifest
		}
		needs, more, err := registry.Needs(manifest, settings, installed)
		if err != nil {
			return err
		}
		a.say("%s", strings.Join(append(describePlugin(manifest, spec.Origin), registry.Printable("capabilities: "+needs.String())), "\n"))
		if missing := more.Without(allowed); !missing.None() && !c.Bool("grant") && !(allowed.None() && a.granted(missing)) {
			return api.Refuse(api.CodePluginNotGranted, "plugin %s needs capabilities that were not granted: %s (grant them with --grant)", ref.Name, registry.Printable(missing.String()))
		}
		spec.Settings, spec.Grant = settings, more
		if upgrade {
			if _, err = catalog.DB.UpgradePlugin(limit(), ref.Name, *spec); err == nil {
				a.say("upgraded %s from %s to %s", ref.Name, installed.Manifest.Version, manifest.Version)
			}
		} else if _, err = catalog.DB.InstallPlugin(limit(), *spec); err == nil {
			a.say("installed %s %s", ref.Name, manifest.Version)
		}
		return err
	})
}

// pluginArgument reads a project, or parses a reference to a registry. Both have a name.
func pluginArgument(word string) (*api.PluginSpec, registry.Reference, error) {
	if !strings.HasPrefix(word, ".") && !filepath.IsAbs(word) {
		ref, err := registry.ParseReference(word)
		return nil, ref, err
	}
	p, err := registry.ReadProject(word)
	if err != nil {
		return nil, registry.Reference{}, err
	}
	return &api.PluginSpec{Manifest: p.Manifest, Module: p.Module}, registry.Reference{Name: p.Manifest.Name}, nil
}

// fetchPlugin downloads a plugin. For an upgrade it returns nil if there is no newer version. Unless the
// reference names a registry, an upgrade keeps the registry and the publisher.
func (a *app) fetchPlugin(ctx context.Context, catalog registry.Catalog, ref registry.Reference, installed *api.PluginRelease) (*api.PluginSpec, error) {
	sameOrigin := installed != nil && ref.Registry == ""
	if sameOrigin {
		if ref.Registry = installed.Origin.Registry; ref.Registry == "" {
			return nil, exit.Refusedf("plugin %s did not come from a registry (name its directory, or REGISTRY/%[1]s)", ref.Name)
		}
	}
	l, r, err := catalog.Find(ctx, ref)
	switch {
	case err != nil:
		return nil, err
	case !sameOrigin:
	case r.Publisher != installed.Origin.Publisher:
		return nil, api.Refuse(api.CodeUnknownSigner, "unknown signer: %s is published by %s, and the installed version by %q (accept that by naming %s/%s)", r, r.Publisher, installed.Origin.Publisher, l.Name, ref.Name)
	case ref.Version == "" && registry.CompareVersions(r.Manifest.Version, installed.Manifest.Version) <= 0:
		if advisory := l.Advisory(installed); advisory != "" {
			return nil, api.Refuse(api.CodePackageYanked, "yanked version: %s@%s: %q; there is no newer one (name an older one, or remove the plugin)", ref.Name, installed.Manifest.Version, advisory)
		}
		a.say("%s %s is up to date", ref.Name, installed.Manifest.Version)
		return nil, nil
	}
	return l.Fetch(ctx, r)
}

func (a *app) pluginSettings(c *cli.Context) (all []api.PluginValue, err error) {
	for _, flag := range []string{"set", "set-file"} {
		for _, word := range c.StringSlice(flag) {
			name, value, ok := strings.Cut(word, "=")
			if !ok {
				return nil, exit.Usagef("%s: --%s needs a name, an equals sign and a value", c.Command.HelpName, flag)
			}
			if flag == "set-file" {
				if value, err = a.readSecret("setting "+name, value); err != nil {
					return nil, err
				}
			}
			all = append(all, api.PluginValue{Name: name, Value: value})
		}
	}
	return all, nil
}

// granted asks at a terminal. Without one, nothing is granted.
func (a *app) granted(capabilities api.PluginCapabilities) bool {
	if _, asks := display.Terminal(a.answers()); !asks {
		return false
	}
	return a.prompt("Allow the plugin to "+registry.Printable(capabilities.String())+"? Type yes: ") == "yes"
}

// describePlugin returns printable lines that say what a plugin is and does.
func describePlugin(m *api.PluginManifest, origin api.PluginOrigin) []string {
	lines := []string{m.Name + " " + m.Version}
	if origin.Registry != "" {
		lines[0] += fmt.Sprintf(" by %s, from registry %s", origin.Publisher, origin.Registry)
	}
	if m.Description != "" {
		lines = append(lines, "  "+m.Description)
	}
	for _, handler := range registry.Handlers(*m) {
		lines = append(lines, "  "+handler)
	}
	return printableRow(lines...)
}
