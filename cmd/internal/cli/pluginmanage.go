package cli

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/cmd/internal/display"
	"github.com/impossibledb/idb/cmd/internal/exit"
	"github.com/impossibledb/idb/cmd/internal/registry"
)

func (a *app) pluginManageCommands() []*cli.Command {
	named := func(name, usage, description string, action cli.ActionFunc, flags ...cli.Flag) *cli.Command {
		return &cli.Command{
			Name: name, ArgsUsage: "NAME", Usage: usage, Description: description + "\n\nExamples:\n  idb plugin " + name + " slug",
			Flags: clientFlags(flags...), Action: action,
		}
	}
	return []*cli.Command{
		{
			Name: "call", ArgsUsage: "NAME PROCEDURE [JSON]", Usage: "call a stored procedure",
			Description: `Runs a procedure as one transaction, and prints its result. The input is any JSON value, and
null by default.

Examples:
  idb plugin call bank transfer '{"from":"ada","to":"bob","amount":30}'`,
			Flags:  clientFlags(&cli.StringFlag{Name: "file", Aliases: []string{"f"}, Usage: "`FILE`: read the input from a file; - is standard input"}),
			Action: a.pluginCall,
		},
		{
			Name: "list", Usage: "list the installed plugins",
			Description: `Lists each plugin with the capabilities that it was granted.

Examples:
  idb plugin list -o json`,
			Flags: clientFlags(outputFlag("table")), Action: a.onDB(a.pluginList),
		},
		named("show", "describe an installed plugin", "Shows its extension points, capabilities, settings and triggers. Secret settings are hidden.",
			a.onDB(a.pluginShow), outputFlag("text")),
		named("logs", "print the recent log lines of a plugin", "Prints what the plugin has logged on all nodes, and the failures of its calls, oldest first.",
			a.onDB(a.pluginLogs), outputFlag("text")),
		named("rollback", "return to the previous version of a plugin", "Restores the version, the settings and the grant from before the last upgrade or rollback.",
			a.withName(func(db *client.DB, ctx context.Context, name string) error {
				info, err := db.RollbackPlugin(ctx, name)
				if err == nil {
					a.say("rolled %s back to %s", name, info.Current.Manifest.Version)
				}
				return err
			})),
		named("disable", "stop a plugin", "Writes skip its hooks, its functions and procedures fail, and its triggers keep their positions.",
			a.withName((*client.DB).DisablePlugin)),
		named("enable", "start a disabled plugin", "Its triggers continue at their positions.", a.withName((*client.DB).EnablePlugin)),
		{
			Name: "skip", ArgsUsage: "NAME TRIGGER", Usage: "skip the change at which a trigger fails",
			Description: `A failing trigger retries one change, and later changes wait. This skips that change for good.

Examples:
  idb plugin skip counter-cache count`,
			Flags: clientFlags(),
			Action: a.onDB(func(ctx context.Context, c *cli.Context, db *client.DB) error {
				return db.SkipTriggerChange(ctx, c.Args().First(), c.Args().Get(1))
			}),
		},
		named("remove", "remove a plugin", "Removes the plugin with its modules and the positions of its triggers. Its documents stay.",
			a.withName((*client.DB).RemovePlugin)),
	}
}

func (a *app) pluginCall(c *cli.Context) (err error) {
	input := doc.Raw(doc.AppendNull(nil))
	if c.NArg() > 2 || c.IsSet("file") {
		if input, err = a.input(c, c.Args().Get(2)); err != nil {
			return err
		}
	}
	return a.withDB(c, func(ctx context.Context, db *client.DB) error {
		var result doc.Raw
		if err := db.Call(ctx, c.Args().First()+"."+c.Args().Get(1), input, &result); err != nil {
			return err
		}
		_, err := a.out.Write(append(doc.Form2.AppendJSON(nil, result), '\n'))
		return err
	})
}

func pluginState(p *client.PluginInfo) string {
	if p.Disabled {
		return "disabled"
	}
	for _, t := range p.Triggers {
		if t.State == api.TriggerFailing {
			return "failing"
		}
	}
	return "enabled"
}

func (a *app) pluginList(ctx context.Context, c *cli.Context, db *client.DB) error {
	all, err := db.Plugins(ctx)
	if err != nil {
		return err
	}
	t := table{head: []string{"NAME", "VERSION", "STATE", "REGISTRY", "CAPABILITIES"}}
	for _, p := range all {
		t.rows = append(t.rows, printableRow(p.Name, p.Current.Manifest.Version, pluginState(&p), cmp.Or(p.Current.Origin.Registry, "-"), p.Current.Grant.String()))
	}
	return printList(a, c, all, t)
}

func (a *app) pluginShow(ctx context.Context, c *cli.Context, db *client.DB) error {
	p, err := db.Plugin(ctx, c.Args().First())
	if err != nil {
		return err
	} else if c.String("output") == "json" {
		return a.line(p)
	}
	r := &p.Current
	lines := describePlugin(&r.Manifest, r.Origin)
	add := func(format string, args ...any) {
		lines = append(lines, registry.Printable(fmt.Sprintf(format, args...)))
	}
	add("state: %s", pluginState(p))
	add("capabilities: %s", r.Grant)
	add("module: %s, SHA-256 %s", display.Bytes(r.ModuleBytes), r.ModuleHash)
	add("installed: %s by %s", client.Timestamp(r.Time).Time().UTC().Format(time.RFC3339), cmp.Or(r.User, "an anonymous user"))
	if p.Previous != nil {
		add("previous version: %s", p.Previous.Manifest.Version)
	}
	for _, s := range r.Manifest.Settings {
		value := s.Default
		for _, v := range r.Settings {
			if v.Name == s.Name && v.Secret {
				value = "(secret)"
			} else if v.Name == s.Name {
				value = v.Value
			}
		}
		add("setting %s: %s", s.Name, cmp.Or(value, "(not set)"))
	}
	for _, t := range p.Triggers {
		add("trigger %s on %s: %s, %d processed, %d skipped, lag %v", t.Name, t.Collection, t.State, t.Processed, t.Skipped, time.Duration(t.LagMillis)*time.Millisecond)
		if t.Error != "" {
			add("  %s", t.Error)
		}
	}
	_, err = fmt.Fprintln(a.out, strings.Join(lines, "\n"))
	return err
}

func (a *app) pluginLogs(ctx context.Context, c *cli.Context, db *client.DB) error {
	lines, unreachable, err := db.PluginLogs(ctx, c.Args().First(), 0)
	if err == nil && c.String("output") == "json" {
		lines, err = nil, jsonLines(a, lines)
	}
	for _, l := range lines {
		if l.Failure {
			l.Handler += " failed"
		}
		at := client.Timestamp(l.Time).Time().UTC().Format("2006-01-02T15:04:05.000Z")
		fmt.Fprintln(a.out, registry.Printable(fmt.Sprintf("%s %s %s: %s", at, l.Node, l.Handler, l.Message)))
	}
	if err == nil && len(unreachable) > 0 {
		return exit.With(exit.Incomplete, fmt.Errorf("the lines of these nodes are missing: %s", strings.Join(unreachable, ", ")))
	}
	return err
}
