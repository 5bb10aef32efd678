package cli

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/cmd/internal/display"
	"github.com/impossibledb/idb/cmd/internal/exit"
)

func (a *app) indexAdviceCommands() []*cli.Command {
	return []*cli.Command{
		{
			Name: "advise", ArgsUsage: "[COLLECTION]",
			Usage: "propose indexes, and name unused and redundant ones",
			Description: `Analyzes the query history of one collection, or of all that you may read. Each
proposal has its command, the queries that it serves, the expected gain, and its
cost in writes and space. Nothing is changed. See docs/slow-queries.md.

Examples:
  idb index advise
  idb index advise cities -o json`,
			Flags:  clientFlags(outputFlag("table")),
			Action: a.onDB(a.indexAdvise),
		},
		{
			Name: "mode", ArgsUsage: "COLLECTION [MODE]",
			Usage: "show or set the mode and the budget of automatic indexing",
			Description: `MODE is off, advise (the default) or auto. In auto, the cluster creates indexes whose
measured gain exceeds their cost in writes, and drops them when they stop paying.
It never drops an index that a user created. Settings that are not named stay.

Examples:
  idb index mode cities
  idb index mode cities auto --max-indexes 8 --max-space 2GiB
  idb index mode cities advise`,
			Flags: clientFlags(
				&cli.UintFlag{Name: "max-indexes", Usage: "at most `N` automatic indexes; 0 restores the default", DefaultText: "16"},
				&cli.StringFlag{Name: "max-space", Usage: "`SIZE` of all automatic indexes; 0 resets it", DefaultText: "twice the collection"},
				&cli.StringFlag{Name: "unused-after", Usage: "`DURATION` without a query after which an index is unused", DefaultText: "7d"},
			),
			Action: a.indexMode,
		},
		{
			Name: "decisions", ArgsUsage: "COLLECTION",
			Usage: "list the decisions of automatic indexing",
			Description: `Lists the last 100 decisions of the mode auto with their evidence, oldest first.

Examples:
  idb index decisions cities`,
			Flags:  clientFlags(outputFlag("table")),
			Action: a.onDB(a.indexDecisions),
		},
	}
}

func (a *app) indexAdvise(ctx context.Context, c *cli.Context, db *client.DB) error {
	names := c.Args().Slice()
	if len(names) == 0 {
		all, err := db.Collections(ctx)
		if err != nil {
			return err
		}
		for _, info := range all {
			if !api.IsBookkeeping(info.Name) && !api.IsTemporary(info.Name) {
				names = append(names, info.Name)
			}
		}
	}
	var text strings.Builder
	for _, name := range names {
		advice, err := db.Collection(name).IndexAdvice(ctx)
		switch {
		case !c.Args().Present() && (exit.HasCode(err, api.CodeNotAllowed) || exit.HasCode(err, api.CodeCollectionNotFound)):
			a.say("%s was skipped: %s", name, exit.OneLine(err))
		case err == nil && c.String("output") == "json":
			if err := a.line(advice); err != nil {
				return err
			}
		case err == nil:
			writeAdvice(&text, advice)
		default:
			return err
		}
	}
	_, err := fmt.Fprint(a.out, text.String())
	return err
}

func writeAdvice(b *strings.Builder, advice *client.IndexAdvice) {
	fmt.Fprintf(b, "%s (mode %s): %s, %s\n", advice.Collection, advice.Indexing.Mode,
		display.Plural(len(advice.Proposals)+len(advice.Changes), "proposal"), display.Plural(len(advice.Removals), "removal"))
	if len(advice.Missing) > 0 {
		fmt.Fprintf(b, "  incomplete: no response from %s\n", strings.Join(advice.Missing, ", "))
	}
	for _, r := range slices.Concat(advice.Proposals, advice.Changes, advice.Removals) {
		words := []string{"idb", "index", r.Action, advice.Collection, r.Name}
		if r.Action == "local" {
			words = []string{"idb", "index", "global", advice.Collection, r.Name, "--off"}
		}
		if r.Action == "create" {
			words = words[:4]
			for _, flag := range [][2]string{{"--include", strings.Join(r.Include, ",")}, {"--where", r.Where}, {"--collation", r.Collation}} {
				if flag[1] != "" {
					words = append(words, flag[:]...)
				}
			}
			if strings.HasPrefix(r.Fields[0], "-") {
				words = append(words, "--")
			}
			words = append(words, strings.Join(r.Fields, ","))
		}
		for i := range words {
			words[i] = display.ShellWord(words[i])
		}
		fmt.Fprintf(b, "\n  %s\n", strings.Join(words, " "))
		writeEvidence(b, &r)
	}
}

func writeEvidence(b *strings.Builder, r *client.IndexReport) {
	fmt.Fprintf(b, "    %s\n", r.Reason)
	if len(r.Queries) > 0 {
		how, sign := "expected", ""
		if r.Measured {
			how = "measured"
		}
		if r.GainMicros < 0 {
			sign = "-"
		}
		fmt.Fprintf(b, "    gain:  %s%s of CPU per hour, %s\n", sign, microsText(uint64(max(r.GainMicros, -r.GainMicros))), how)
	}
	if r.Bytes > 0 {
		fmt.Fprintf(b, "    cost:  %s of CPU and %s entries per hour; about %s\n", microsText(r.WriteMicros), display.Thousands(int64(r.Entries)), display.Bytes(r.Bytes))
	}
	for _, q := range r.Queries {
		fmt.Fprintf(b, "    query: %s %s: %s calls per hour, %s without it, %s with it\n", q.What, q.Shape, display.Thousands(int64(q.Calls)), microsText(q.WithoutMicros), microsText(q.WithMicros))
	}
}

func (a *app) indexDecisions(ctx context.Context, c *cli.Context, db *client.DB) error {
	advice, err := db.Collection(c.Args().First()).IndexAdvice(ctx)
	switch {
	case err != nil:
		return err
	case c.String("output") == "json":
		return jsonLines(a, advice.Decisions)
	case len(advice.Decisions) == 0:
		a.say("no decisions; the mode is %s", advice.Indexing.Mode)
	}
	var text strings.Builder
	for _, r := range advice.Decisions {
		fmt.Fprintf(&text, "%s  %s %s\n", time.UnixMilli(int64(r.UnixMilli)).UTC().Format(time.RFC3339), r.Action, r.Name)
		writeEvidence(&text, &r)
	}
	_, err = fmt.Fprint(a.out, text.String())
	return err
}

func (a *app) indexMode(c *cli.Context) error {
	mode := c.Args().Get(1)
	if !slices.Contains([]string{"", client.IndexingOff, client.IndexingAdvise, client.IndexingAuto}, mode) {
		return exit.Usagef("idb index mode: %q: expected off, advise or auto", mode)
	}
	space, err := parseSize(c.String("max-space"))
	if c.IsSet("max-space") && (err != nil || space < 0) {
		return exit.Usagef("idb index mode: --max-space %q: expected a size, such as 2GiB", c.String("max-space"))
	}
	unused, ok := parseLifetime(c.String("unused-after"))
	if c.IsSet("unused-after") && !ok {
		return exit.Usagef("idb index mode: --unused-after %q: expected a duration of at least 1s, such as 12h or 30d", c.String("unused-after"))
	}
	if c.Uint("max-indexes") > api.MaxIndexes {
		return exit.Usagef("idb index mode: --max-indexes: a collection has at most %d indexes", api.MaxIndexes)
	}
	return a.withDB(c, func(ctx context.Context, db *client.DB) error {
		coll := db.Collection(c.Args().First())
		before, err := coll.Indexing(ctx)
		if err != nil {
			return err
		}
		settings := before
		if mode != "" {
			settings.Mode = mode
		}
		if c.IsSet("max-indexes") {
			settings.MaxIndexes = uint32(c.Uint("max-indexes"))
		}
		if c.IsSet("max-space") {
			settings.MaxBytes = uint64(space)
		}
		if c.IsSet("unused-after") {
			settings.UnusedSeconds = uint64(unused / time.Second)
		}
		if settings != before {
			if err := coll.SetIndexing(ctx, settings); err != nil {
				return err
			}
		}
		return a.line(settings)
	})
}
