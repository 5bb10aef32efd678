package cli

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/cmd/internal/display"
	"github.com/impossibledb/idb/cmd/internal/exit"
)

func (a *app) linkCommand() *cli.Command {
	command := func(name, args, usage, description, example string, action cli.ActionFunc, flags ...cli.Flag) *cli.Command {
		return &cli.Command{
			Name: name, ArgsUsage: args, Usage: usage, Flags: clientFlags(flags...), Action: action,
			Description: description + "\n\nExamples:\n  " + strings.TrimSpace("idb link "+name+" "+example),
		}
	}
	source := func() cli.Flag {
		return &cli.StringFlag{Name: "source", Usage: "`ADDRESS` of the other cluster; a URL may have its own user and CA"}
	}
	targetAddr := func() cli.Flag {
		return &cli.StringFlag{Name: "target-addr", Usage: "`HOST:PORT,...` of this cluster, for the source", DefaultText: "as advertised"}
	}
	certificate := func(side, presenter string) cli.Flag {
		return &cli.StringFlag{Name: side + "-cert", Usage: "`FILE` with the client certificate that " + presenter + " presents"}
	}
	key := func(side string) cli.Flag {
		return &cli.StringFlag{Name: side + "-key", Usage: "`FILE` with the key of --" + side + "-cert"}
	}
	return &cli.Command{
		Name:  "link",
		Usage: "replicate between clusters; standby and switchover",
		Description: `A link replicates collections asynchronously from a source cluster to a target. These
commands run at the target. See docs/links.md and docs/disaster-recovery.md.

Examples:
  idb link list`,
		Subcommands: []*cli.Command{
			command("create", "NAME [COLLECTION...]", "link collections of another cluster to this one",
				`Links the named collections, or all present and future ones. You must be an administrator of
both clusters. The source gets a user for the link, with a random password and a role that may
only replicate. Repeat the command to update the addresses and the CA, and to replace that user.

A rule is merge, lww or prefer:CLUSTER; for a field also counter, set, min or max.`,
				"shop posts --source 10.1.0.1:7400 --two-way --rule posts:likes=counter\n  idb link create dr --source 10.1.0.1:7400 --standby",
				a.linkCreate, source(),
				&cli.BoolFlag{Name: "two-way", Usage: "also create the link in the other direction"},
				&cli.BoolFlag{Name: "standby", Usage: "make this cluster a read-only standby"},
				&cli.BoolFlag{Name: "users", Usage: "replace this standby's users and roles with those of the source"},
				&cli.StringFlag{Name: "source-name", Usage: "`NAME` of the source in rules and conflicts"},
				&cli.StringFlag{Name: "target-name", Usage: "`NAME` of this cluster in rules and conflicts"},
				&cli.StringSliceFlag{Name: "rule", Usage: "`COLLECTION:[FIELD=]RULE` for concurrent writes (repeatable)"},
				&cli.StringSliceFlag{Name: "owner", Usage: "`COLLECTION:CLUSTER`: only that cluster may write (repeatable)"},
				&cli.StringSliceFlag{Name: "filter", Usage: "`COLLECTION:JSON`: link only matching documents (repeatable)"},
				&cli.BoolFlag{Name: "no-definitions", Usage: "do not replicate indexes, schemas and policies"},
				&cli.StringFlag{Name: "max-absence", Usage: "`DURATION` without contact before a resynchronization", Value: "7d"},
				&cli.StringFlag{Name: "source-addr", Usage: "`HOST:PORT,...` of the source, for this cluster", DefaultText: "as advertised"},
				targetAddr(),
				certificate("target", "this cluster"), key("target"), certificate("source", "the source"), key("source"),
				&cli.DurationFlag{Name: "wait", Usage: "`DURATION`: wait for the initial copy; exit with 7 on timeout", DefaultText: "no wait"}),
			command("list", "", "list the links, with their state and lag",
				"Lists the links whose target is this cluster.", "-o json", a.onDB(a.linkList), outputFlag("table")),
			command("status", "[NAME]", "describe the links, and the clusters that pull from this one",
				"Shows whether this cluster is a standby, each link's definition, lag and last error, and the peers.", "", a.onDB(a.linkStatus), outputFlag("text")),
			command("pause", "NAME", "pause a link",
				"Stops pulling changes. After --max-absence, the link resynchronizes when it resumes.", "shop", a.withName((*client.DB).PauseLink)),
			command("resume", "NAME", "resume a paused link", "Continues after the last applied change.", "shop", a.withName((*client.DB).ResumeLink)),
			command("drop", "NAME", "drop a link",
				"The documents stay. With --source, it drops both directions, and the users that they had.", "shop --source 10.1.0.1:7400", a.linkDrop, source()),
			command("forget", "CLUSTER", "stop keeping tombstones for a cluster",
				"Use it for a cluster that is gone for good. That cluster cannot link to this one again.", "eu", a.withName((*client.DB).ForgetCluster)),
			command("parked", "NAME", "list or retry the changes that this cluster has rejected",
				"Prints one line of JSON for each parked change. With --retry, the exit code is 9 if some stay.\n"+
					"A former primary lists the writes that had not reached its successor.", "shop --retry", a.onStream(a.linkParked),
				&cli.BoolFlag{Name: "retry", Usage: "first apply those that are now accepted"},
				&cli.BoolFlag{Name: "discard", Usage: "delete the writes that a former primary has kept aside, and print nothing"}),
			command("reseed", "NAME", "copy all collections to this standby again",
				`Readers see the old collections until the copy is complete. A standby whose link merges becomes
an exact one: collections that only it has are dropped. idb link status shows the progress.
This cluster's consumer groups and sinks do not follow the new collections (see docs/cdc.md).`, "dr", a.withName((*client.DB).ReseedLink)),
			command("verify", "NAME", "compare the documents of both sides",
				`Compares the linked documents by digests, while both clusters accept writes. Prints one line
of JSON for each document that is missing here, extra or different; the exit code is then 1.`, "shop", a.onStream(a.linkVerify)),
			command("switchover", "NAME", "exchange the roles of this standby and its primary",
				`Compares the documents of both, makes the primary read-only, waits for its last write, promotes
this cluster, and makes the former primary its standby. No acknowledged write is lost. If it is
interrupted, run it again.`,
				"dr --source 10.1.0.1:7400", a.linkSwitchover, source(), targetAddr(), certificate("source", "the former primary"), key("source"),
				&cli.BoolFlag{Name: "ignore-warnings", Usage: "proceed although the link does not replicate everything, and compare nothing"}),
			command("promote", "", "make this standby writable at once",
				"Use it when the primary is lost. Writes that have not arrived are missing.", "", a.onDB(a.linkPromote)),
			command("demote", "", "make this cluster read-only",
				"The cluster rejects all writes, except those of its links, until it is promoted.", "", a.onDB(a.linkDemote)),
		},
	}
}

// withBoth runs f with clients of this cluster and of the one in --source, within the command's timeout.
func (a *app) withBoth(c *cli.Context, def time.Duration, f func(ctx context.Context, db, source *client.DB) error) error {
	addr := c.String("source")
	if addr == "" {
		return exit.Usagef("%s: --source is missing: give the address of the other cluster", c.Command.HelpName)
	}
	limit, err := a.timeout(c, def)
	if err != nil {
		return err
	}
	return a.withStream(c, func(ctx context.Context, db *client.DB) error {
		ctx, cancel := context.WithTimeout(ctx, limit)
		defer cancel()
		// The environment describes this cluster. For the other one, it only fills in what the address lacks.
		other := &app{Process: a.Process}
		other.Environ = append(slices.Clone(a.Environ), "IDB_ADDR="+addr)
		if strings.Contains(addr, "@") || strings.Contains(addr, "token_file=") {
			other.Environ = append(other.Environ, "IDB_USER=", "IDB_TOKEN_FILE=")
		}
		if strings.Contains(addr, "?tls") || strings.Contains(addr, "&tls") {
			other.Environ = append(other.Environ, "IDB_TLS_CA=", "IDB_TLS_CERT=", "IDB_TLS_KEY=")
		}
		dialing, cancel := context.WithTimeout(ctx, client.DefaultConnectTimeout)
		defer cancel()
		source, err := other.connect(dialing, addr)
		if err != nil {
			return fmt.Errorf("--source: %w", err)
		}
		defer source.Close()
		return f(ctx, db, source)
	})
}

func splitAddresses(text string) []string {
	return strings.FieldsFunc(text, func(r rune) bool { return r == ',' || r == ' ' })
}

// linkCertificate reads the client certificate of the source or the target, and its key.
func linkCertificate(c *cli.Context, side string) (cert, key string, err error) {
	if c.IsSet(side+"-cert") != c.IsSet(side+"-key") {
		return "", "", exit.Usagef("%s: --%s-cert and --%[2]s-key need each other", c.Command.HelpName, side)
	}
	if !c.IsSet(side + "-cert") {
		return "", "", nil
	}
	certPEM, certErr := os.ReadFile(c.String(side + "-cert"))
	keyPEM, keyErr := os.ReadFile(c.String(side + "-key"))
	if err = cmp.Or(certErr, keyErr); err == nil {
		_, err = tls.X509KeyPair(certPEM, keyPEM)
	}
	if err != nil {
		return "", "", exit.Usagef("%s: --%s-cert and --%[2]s-key: %v", c.Command.HelpName, side, err)
	}
	return string(certPEM), string(keyPEM), nil
}

// linkSpec reads the definition of a link from the command line.
func linkSpec(c *cli.Context) (client.LinkSpec, error) {
	names := c.Args().Tail()
	spec := client.LinkSpec{
		Source:     client.LinkSource{Addresses: splitAddresses(c.String("source-addr"))},
		SourceName: c.String("source-name"), TargetName: c.String("target-name"),
		All: len(names) == 0, Standby: c.Bool("standby"), Users: c.Bool("users"), NoDefinitions: c.Bool("no-definitions"),
	}
	absence, ok := parseLifetime(c.String("max-absence"))
	switch {
	case !ok:
		return spec, exit.Usagef("%s: --max-absence %q: expected a duration of at least 1s, such as 12h or 7d", c.Command.HelpName, c.String("max-absence"))
	case spec.Standby && c.Bool("two-way"):
		return spec, exit.Usagef("%s: --standby and --two-way are mutually exclusive", c.Command.HelpName)
	case spec.Users && !spec.Standby:
		return spec, exit.Usagef("%s: --users needs --standby", c.Command.HelpName)
	case c.IsSet("target-addr") && !c.Bool("two-way"):
		return spec, exit.Usagef("%s: --target-addr needs --two-way", c.Command.HelpName)
	case c.IsSet("source-cert") && !c.Bool("two-way"):
		return spec, exit.Usagef("%s: --source-cert needs --two-way", c.Command.HelpName)
	}
	spec.MaxAbsenceSeconds = uint32(min(absence/time.Second, 1<<31))
	for _, name := range names {
		spec.Collections = append(spec.Collections, client.LinkCollection{Name: name})
	}
	for _, flag := range []string{"rule", "owner", "filter"} {
		for _, text := range c.StringSlice(flag) {
			if err := setLinkCollection(&spec, flag, text); err != nil {
				return spec, exit.Usagef("%s: --%s %s: %v", c.Command.HelpName, flag, text, err)
			}
		}
	}
	return spec, nil
}

// setLinkCollection applies a flag of the form COLLECTION:VALUE.
func setLinkCollection(spec *client.LinkSpec, flag, text string) (err error) {
	name, value, _ := strings.Cut(text, ":")
	if name == "" || value == "" {
		return fmt.Errorf("expected a collection, a colon and the %s", flag)
	}
	i := slices.IndexFunc(spec.Collections, func(c client.LinkCollection) bool { return c.Name == name })
	if i < 0 && !spec.All {
		return fmt.Errorf("%s is not among the linked collections", name)
	}
	if i < 0 {
		i, spec.Collections = len(spec.Collections), append(spec.Collections, client.LinkCollection{Name: name})
	}
	switch c := &spec.Collections[i]; {
	case flag == "rule":
		c.Rules = append(c.Rules, value)
	case flag == "owner" && c.Owner == "":
		c.Owner = value
	case flag == "filter" && c.Filter == nil:
		c.Filter, err = doc.Form2.FromJSON([]byte(value))
	default:
		err = fmt.Errorf("%s can have only one %s", name, flag)
	}
	return err
}

func (a *app) linkCreate(c *cli.Context) error {
	spec, err := linkSpec(c)
	if err != nil {
		return err
	}
	if spec.Source.Cert, spec.Source.Key, err = linkCertificate(c, "target"); err != nil {
		return err
	}
	reverse := client.LinkSource{Addresses: splitAddresses(c.String("target-addr"))}
	if reverse.Cert, reverse.Key, err = linkCertificate(c, "source"); err != nil {
		return err
	}
	name := c.Args().First()
	return a.withBoth(c, time.Minute, func(ctx context.Context, db, source *client.DB) error {
		if err := db.LinkFrom(ctx, source, name, spec); err != nil {
			return err
		}
		if c.Bool("two-way") {
			spec.SourceName, spec.TargetName = spec.TargetName, spec.SourceName
			spec.Source = reverse
			if err := source.LinkFrom(ctx, db, name, spec); err != nil {
				return exit.With(exit.Incomplete, fmt.Errorf("link %s exists in one direction only (repeat the command): %w", name, err))
			}
		}
		a.say("created link %s", name)
		if link, err := db.Link(ctx, name); err == nil && spec.Standby && !link.Spec.Exact {
			a.say("the standby is not an exact copy, and merges the source's writes (see docs/disaster-recovery.md)")
		}
		if isOpen(ctx, db) && !isOpen(ctx, source) {
			a.say("warning: the source has users and this cluster has none, so every client can read all that it receives")
		}
		if !c.IsSet("wait") {
			return nil
		}
		ctx, cancel := context.WithTimeout(c.Context, c.Duration("wait"))
		defer cancel()
		err := a.awaitLink(ctx, db, source, name)
		if spec.Users && isLoggedOut(err) {
			err = a.awaitAsSourceUser(ctx, c, source, name)
		}
		if err == nil && c.Bool("two-way") {
			err = a.awaitLink(ctx, source, db, name)
		}
		return err
	})
}

// isOpen reports whether a cluster is known to have no users.
func isOpen(ctx context.Context, db *client.DB) bool {
	users, _, err := db.Users(ctx)
	return err == nil && len(users) == 0
}

func isLoggedOut(err error) bool {
	e, ok := errors.AsType[*client.Error](err)
	return ok && e.Code == api.CodeNotLoggedIn
}

// awaitAsSourceUser logs in again, after the source's users have replaced the standby's. They follow the first copy, so
// that is complete even if the login fails.
func (a *app) awaitAsSourceUser(ctx context.Context, c *cli.Context, source *client.DB, name string) error {
	a.say("the standby has its first copy, and the users of the source")
	err := a.withStream(c, func(_ context.Context, db *client.DB) error { return a.awaitLink(ctx, db, source, name) })
	if isLoggedOut(err) {
		a.say("log in to it as to the source; idb link status shows when it has caught up")
		return nil
	}
	return err
}

// awaitLink waits for the first copy, and says if the target has not applied all of it.
func (a *app) awaitLink(ctx context.Context, target, source *client.DB, name string) error {
	link, err := target.AwaitLink(ctx, source, name)
	if err == nil && link.Parked > 0 {
		a.say("cluster %s has parked %s (run idb link parked %s there)", link.Spec.TargetName, display.Plural(int(link.Parked), "change"), name)
	}
	return err
}

func (a *app) linkDrop(c *cli.Context) error {
	if !c.IsSet("source") {
		return a.withName((*client.DB).DropLink)(c)
	}
	return a.withBoth(c, time.Minute, func(ctx context.Context, db, source *client.DB) error {
		if err := db.Unlink(ctx, source, c.Args().First()); err != nil {
			return err
		}
		return source.Unlink(ctx, db, c.Args().First())
	})
}

func (a *app) linkSwitchover(c *cli.Context) (err error) {
	o := client.SwitchoverOptions{Addresses: splitAddresses(c.String("target-addr")), IgnoreWarnings: c.Bool("ignore-warnings")}
	if o.Cert, o.Key, err = linkCertificate(c, "source"); err != nil {
		return err
	}
	return a.withBoth(c, 5*time.Minute, func(ctx context.Context, db, source *client.DB) error {
		err := db.Switchover(ctx, source, c.Args().First(), o)
		return a.sayDone(err, "this cluster is now the primary, and the other one is its standby")
	})
}

func (a *app) linkPromote(ctx context.Context, _ *cli.Context, db *client.DB) error {
	if err := db.Promote(ctx); err != nil {
		return err
	}
	a.say("this cluster now accepts writes")
	status, err := db.Links(ctx)
	if err != nil {
		return err
	}
	for _, link := range status.Links {
		a.say("link %s has delivered the source's writes up to %s", link.Name, linkTime(link.Applied))
	}
	return nil
}

func (a *app) linkDemote(ctx context.Context, _ *cli.Context, db *client.DB) error {
	_, err := db.Demote(ctx)
	return err
}
