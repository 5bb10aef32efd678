package cli

import (
	"context"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/cmd/internal/display"
	"github.com/impossibledb/idb/cmd/internal/exit"
	"github.com/impossibledb/idb/cmd/internal/registry"
)

// downloadTimeout is the default time limit of commands that transfer packages.
const downloadTimeout = 2 * time.Minute

func (a *app) registryCommand() *cli.Command {
	return &cli.Command{
		Name:  "registry",
		Usage: "use, host and mirror plugin registries",
		Description: `A registry is a signed index with packages, as static files. Its LOCATION is a folder,
s3://BUCKET/FOLDER, or for reading also an http or https URL. See docs/writing-plugins.md.

Examples:
  idb registry list`,
		Subcommands: append([]*cli.Command{{
			Name: "add", ArgsUsage: "NAME LOCATION", Usage: "make the cluster trust a registry",
			Description: `Verifies the registry's index, and stores its location, key and serial number in the
cluster. Only an administrator can. With a known name and key, it changes the location.

Examples:
  idb registry add team https://plugins.example.com --public-key team.pub`,
			Flags: downloadFlags(publicKeyFlag()), Action: a.registryAdd,
		}, {
			Name: "list", Usage: "list the cluster's registries",
			Description: `SERIAL is the highest serial number that was seen. An index with a lower one is rejected.

Examples:
  idb registry list -o json`,
			Flags: clientFlags(outputFlag("table")), Action: a.onDB(a.registryList),
		}, {
			Name: "remove", ArgsUsage: "NAME", Usage: "make the cluster forget a registry",
			Description: `Forgets its key and its serial number. Installed plugins stay, and get no advisories from it.

Examples:
  idb registry remove team`,
			Flags: clientFlags(),
			Action: a.withName(func(db *client.DB, ctx context.Context, name string) error {
				return a.catalog(db).Remove(ctx, name)
			}),
		}}, a.hostingCommands()...),
	}
}

func (a *app) hostingCommands() []*cli.Command {
	return []*cli.Command{{
		Name: "keygen", ArgsUsage: "NAME", Usage: "create a key pair for a registry or a publisher",
		Description: `Writes the minisign keys NAME.key, which is secret, and NAME.pub. Prints the public key.

Examples:
  idb registry keygen team`,
		Action: func(c *cli.Context) error {
			key, err := registry.GenerateKey(c.Args().First())
			if err == nil {
				a.say("wrote %s.key (keep it secret) and %[1]s.pub", c.Args().First())
				_, err = fmt.Fprintln(a.out, key.Public())
			}
			return err
		},
	}, {
		Name: "init", ArgsUsage: "LOCATION", Usage: "create an empty registry",
		Description: `Writes a signed index without publishers. It is valid for 30 days by default.

Examples:
  idb registry init ./plugins --key team.key --title 'Our plugins'`,
		Flags: signingFlags(&cli.StringFlag{Name: "title", Usage: "`TEXT`: the title of the site", Value: "Plugins"}),
		Action: a.signing(func(c *cli.Context, h *registry.Host, s registry.Signing) (*registry.Index, error) {
			return h.Init(c.Context, c.String("title"), s)
		}),
	}, {
		Name: "publisher", Usage: "add and remove the publishers of a registry",
		Description: `A publisher is a name with one or more keys. A plugin belongs to its first publisher.

Examples:
  idb registry publisher add ./plugins acme acme.pub --key team.key`,
		Subcommands: []*cli.Command{{
			Name: "add", ArgsUsage: "LOCATION NAME PUBLIC-KEY", Usage: "let a key sign packages",
			Description: `PUBLIC-KEY is the key or its file. Repeat the command to give a publisher another key.

Examples:
  idb registry publisher add ./plugins acme acme.pub --key team.key`,
			Flags: signingFlags(),
			Action: a.updating(func(_ context.Context, c *cli.Context, _ *registry.Host, x *registry.Index) (string, error) {
				key, err := registry.ReadPublicKey(c.Args().Get(2))
				if err != nil {
					return "", err
				}
				return "", x.AddPublisher(registry.Publisher{Name: c.Args().Get(1), Key: key})
			}),
		}, {
			Name: "remove", ArgsUsage: "LOCATION NAME", Usage: "revoke the keys of a publisher",
			Description: `Removes the keys, and yanks all versions of the publisher.

Examples:
  idb registry publisher remove ./plugins acme --key team.key --advisory 'The key was stolen.'`,
			Flags: signingFlags(advisoryFlag()),
			Action: a.updating(func(_ context.Context, c *cli.Context, _ *registry.Host, x *registry.Index) (string, error) {
				if strings.TrimSpace(c.String("advisory")) == "" {
					return "", exit.Usagef("%s: --advisory is missing", c.Command.HelpName)
				}
				n, err := x.RemovePublisher(c.Args().Get(1), c.String("advisory"))
				return "yanked " + display.Plural(n, "version") + "\n", err
			}),
		}},
	}, {
		Name: "build", ArgsUsage: "LOCATION", Usage: "add published packages, renew the index and write the site",
		Description: `Verifies the packages, and adds the new ones to the index. If one is rejected, nothing changes.
Like every command that signs the index, it raises the serial number, renews the expiry, and
writes index.html with a page for each plugin. Run it before the index expires.

Examples:
  idb registry build ./plugins --key team.key
  idb registry build ./plugins --key new.key --old-key team.pub`,
		Flags: signingFlags(
			&cli.StringFlag{Name: "old-key", Usage: "`KEY`: the public key that --key replaces, or its file"},
			&cli.Int64Flag{Name: "min-serial", Usage: "`N`: the lowest new serial number, after the registry was restored"},
		),
		Action: a.updating(func(ctx context.Context, c *cli.Context, h *registry.Host, x *registry.Index) (report string, err error) {
			x.Serial = max(x.Serial, max(c.Int64("min-serial"), 1)-1)
			added, err := h.AddPackages(ctx, x)
			for _, r := range added {
				report += fmt.Sprintf("added %s by %s\n", &r, r.Publisher)
			}
			return report, err
		}),
	}, {
		Name: "yank", ArgsUsage: "LOCATION NAME@VERSION", Usage: "withdraw a version, with an advisory",
		Description: `A yanked version cannot be installed, and idb doctor reports the advisory where it is
installed. Its package file may then be deleted.

Examples:
  idb registry yank ./plugins slug@1.2.0 --key team.key --advisory 'Drops accents. Use 1.2.1.'`,
		Flags: signingFlags(advisoryFlag(), &cli.BoolFlag{Name: "undo", Usage: "make the version available again"}),
		Action: a.updating(func(ctx context.Context, c *cli.Context, h *registry.Host, x *registry.Index) (string, error) {
			name, version, _ := strings.Cut(c.Args().Get(1), "@")
			advisory := strings.TrimSpace(c.String("advisory"))
			if version == "" || c.Bool("undo") != (advisory == "") {
				return "", exit.Usagef("%s: expected NAME@VERSION, and either --advisory or --undo", c.Command.HelpName)
			}
			return "", h.Yank(ctx, x, name, version, advisory)
		}),
	}, {
		Name: "mirror", ArgsUsage: "LOCATION DESTINATION", Usage: "copy a registry, or update a copy",
		Description: `Copies the verified index, and the packages that are missing and not yanked. The mirror has
the same key and the same expiry, so repeat the command regularly.

Examples:
  idb registry mirror https://plugins.example.com ./mirror --public-key team.pub`,
		Flags: []cli.Flag{publicKeyFlag()}, Action: a.registryMirror,
	}}
}

// downloadFlags is clientFlags for the commands that use withCatalog.
func downloadFlags(more ...cli.Flag) []cli.Flag {
	flags := clientFlags(more...)
	flags[len(flags)-1].(*cli.DurationFlag).DefaultText = downloadTimeout.String()
	return flags
}

func signingFlags(more ...cli.Flag) []cli.Flag {
	return append([]cli.Flag{
		&cli.StringFlag{Name: "key", Usage: "`FILE` with the registry's secret key"},
		&cli.StringFlag{Name: "valid-for", Usage: "`DURATION` until the index expires, such as 12h or 90d", DefaultText: "as before"},
	}, more...)
}

func publicKeyFlag() cli.Flag {
	return &cli.StringFlag{Name: "public-key", Usage: "`KEY`: the registry's public key, or its file"}
}

func advisoryFlag() cli.Flag {
	return &cli.StringFlag{Name: "advisory", Usage: "`TEXT`: what is wrong, and what users should do"}
}

// keyOf reads the key that a required flag names.
func keyOf[Key any](c *cli.Context, flag string, read func(string) (Key, error)) (key Key, err error) {
	if c.String(flag) == "" {
		return key, exit.Usagef("%s: --%s is missing (idb registry keygen creates keys)", c.Command.HelpName, flag)
	}
	return read(c.String(flag))
}

// signing returns the action of a command that signs the index of the registry in its first argument.
func (a *app) signing(sign func(*cli.Context, *registry.Host, registry.Signing) (*registry.Index, error)) cli.ActionFunc {
	return func(c *cli.Context) (err error) {
		s := registry.Signing{Now: time.Now()}
		if s.Key, err = keyOf(c, "key", registry.ReadSecretKey); err == nil && c.IsSet("old-key") {
			s.OldKey, err = keyOf(c, "old-key", registry.ReadPublicKey)
		}
		if err != nil {
			return err
		}
		if c.IsSet("valid-for") {
			var ok bool
			if s.Lifetime, ok = parseLifetime(c.String("valid-for")); !ok {
				return exit.Usagef("%s: --valid-for %q: expected a duration of at least 1s, such as 12h or 90d", c.Command.HelpName, c.String("valid-for"))
			}
		}
		h, err := registry.OpenHost(c.Args().First(), a.getenv)
		if err != nil {
			return err
		}
		x, err := sign(c, h, s)
		if err == nil {
			a.say("signed %s", indexSummary(x))
		}
		return err
	}
}

// updating is signing for a change of an existing index. The change's report is printed if it was signed.
func (a *app) updating(change func(context.Context, *cli.Context, *registry.Host, *registry.Index) (report string, err error)) cli.ActionFunc {
	return a.signing(func(c *cli.Context, h *registry.Host, s registry.Signing) (*registry.Index, error) {
		var report string
		x, err := h.Update(c.Context, s, func(ctx context.Context, x *registry.Index) (err error) {
			report, err = change(ctx, c, h, x)
			return err
		})
		if err == nil {
			fmt.Fprint(a.Err, report)
		}
		return x, err
	})
}

func indexSummary(x *registry.Index) string {
	return fmt.Sprintf("index %d with %s, valid until %s", x.Serial, display.Plural(len(x.Search()), "plugin"), x.Expires.UTC().Format(time.RFC3339))
}

func (a *app) registryMirror(c *cli.Context) error {
	key, err := keyOf(c, "public-key", registry.ReadPublicKey)
	if err != nil {
		return err
	}
	from, err := registry.OpenSource(c.Args().First(), a.getenv)
	if err != nil {
		return err
	}
	to, err := registry.OpenHost(c.Args().Get(1), a.getenv)
	if err != nil {
		return err
	}
	x, copied, err := to.Mirror(c.Context, from, key, time.Now())
	if err == nil {
		a.say("copied %s, and %s", display.Plural(copied, "package"), indexSummary(x))
	}
	return err
}

func (a *app) catalog(db *client.DB) registry.Catalog {
	return registry.Catalog{DB: db, Getenv: a.getenv}
}

// withCatalog runs f with the cluster's registries. Each call of limit starts a new time limit, so that the
// time at a prompt does not count.
func (a *app) withCatalog(c *cli.Context, f func(limit func() context.Context, catalog registry.Catalog) error) error {
	timeout, err := a.timeout(c, downloadTimeout)
	if err != nil {
		return err
	}
	cancel := func() {}
	defer func() { cancel() }()
	limit := func() (ctx context.Context) {
		cancel()
		ctx, cancel = context.WithTimeout(c.Context, timeout)
		return ctx
	}
	db, err := a.dial(limit(), c)
	if err != nil {
		return err
	}
	defer db.Close()
	return a.explain(c, f(limit, a.catalog(db)))
}

func (a *app) registryAdd(c *cli.Context) error {
	key, err := keyOf(c, "public-key", registry.ReadPublicKey)
	if err != nil {
		return err
	}
	return a.withCatalog(c, func(limit func() context.Context, catalog registry.Catalog) error {
		l, err := catalog.Add(limit(), registry.Registry{Name: c.Args().First(), Location: c.Args().Get(1), PublicKey: key})
		if err == nil {
			a.say("added registry %s: %s", l.Name, indexSummary(l.Index))
		}
		return err
	})
}

func (a *app) registryList(ctx context.Context, c *cli.Context, db *client.DB) error {
	all, err := a.catalog(db).Registries(ctx)
	if err != nil {
		return err
	}
	t := table{head: []string{"NAME", "SERIAL", "LOCATION", "KEY"}}
	for _, r := range all {
		t.rows = append(t.rows, printableRow(r.Name, strconv.FormatInt(r.Serial, 10), r.Location, string(r.PublicKey)))
	}
	return printList(a, c, all, t)
}

func printableRow(cells ...string) []string {
	for i := range cells {
		cells[i] = registry.Printable(cells[i])
	}
	return cells
}

// advisoryTimeout bounds the reading of one registry by idb doctor.
const advisoryTimeout = 5 * time.Second

// checkPlugins reports the installed plugins whose version was yanked.
func (k *checkup) checkPlugins(ctx context.Context, catalog registry.Catalog) {
	installed, err := catalog.DB.Plugins(ctx)
	if exit.HasCode(err, api.CodeUnsupported) || err == nil && len(installed) == 0 {
		return
	}
	var registries []registry.Registry
	if err == nil {
		registries, err = catalog.Registries(ctx)
	}
	if err != nil {
		k.add(ruleSkipped, finding{"plugins were not checked: " + err.Error(), "run idb doctor as an administrator"})
	}
	catalog.ReadOnly = true
	for _, r := range registries {
		ctx, cancel := context.WithTimeout(ctx, advisoryTimeout)
		l, err := catalog.Open(ctx, r)
		if cancel(); err != nil {
			k.add(ruleSkipped, finding{What: registry.Printable(fmt.Sprintf("the advisories of registry %s were not checked: %v", r.Name, err))})
			continue
		}
		for _, p := range installed {
			if advisory := l.Advisory(&p.Current); advisory != "" {
				k.add(ruleYanked, finding{
					registry.Printable(fmt.Sprintf("plugin %s %s was yanked by registry %s: %s", p.Name, p.Current.Manifest.Version, r.Name, advisory)),
					fmt.Sprintf("idb plugin upgrade %s, idb plugin rollback %[1]s, or idb plugin remove %[1]s", p.Name),
				})
			}
		}
	}
}
