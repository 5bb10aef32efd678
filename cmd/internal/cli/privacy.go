package cli

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/cmd/internal/backup"
	"github.com/impossibledb/idb/cmd/internal/display"
	"github.com/impossibledb/idb/cmd/internal/exit"
	"github.com/impossibledb/idb/cmd/internal/transfer"
)

func personFlags(more ...cli.Flag) []cli.Flag {
	return append([]cli.Flag{
		&cli.StringSliceFlag{Name: "field", Usage: "`FIELD` with the identifier: PATH or COLLECTION:PATH (repeatable)"},
		&cli.StringFlag{Name: "fields-file", Usage: "`FILE` with one such field per line"},
	}, more...)
}

func (a *app) privacyCommand() *cli.Command {
	return &cli.Command{
		Name:  "privacy",
		Usage: "export or erase one person's documents",
		Description: `A document belongs to a person if one of the named fields equals one of the identifiers.
An identifier is written like a document ID: ada@example.com, or :17 for a number.

Examples:
  idb privacy export u17 --field users:_id`,
		Subcommands: []*cli.Command{{
			Name: "export", ArgsUsage: "IDENTIFIER...",
			Usage: "write a person's documents as JSON lines",
			Description: `Reads all collections at one timestamp, and writes one line for each document.

Examples:
  idb privacy export u17 --field users:_id --field customer --history`,
			Flags: clientFlags(personFlags(
				&cli.BoolFlag{Name: "history", Usage: "include the earlier versions of these documents"},
				&cli.StringFlag{Name: "file", Aliases: []string{"f"}, Usage: "`FILE`: output file"},
			)...),
			Action: a.privacyExport,
		}, {
			Name: "erase", ArgsUsage: "IDENTIFIER...",
			Usage: "irreversibly remove a person's documents, with their history",
			Description: `Runs a job that deletes the documents, removes their history and their copies in branches,
dropped collections, views, indexes and stored results, and has every node rewrite its files.
Events of streams become empty events. The command then lists the backups that may still
have the data. On a terminal, you confirm by typing erase, unless --yes is given.

Examples:
  idb privacy erase u17 --field users:_id --field customer --dry-run`,
			Flags: submitFlags(personFlags(
				&cli.StringSliceFlag{Name: "key", Usage: "`VAULT/NAME`: also erase this data key (repeatable)"},
				&cli.StringFlag{Name: "ids", Value: api.EraseMatchingIDs, Usage: "`WHICH` IDs to remove too: matching, all or none"},
				&cli.DurationFlag{Name: "grace", Value: 5 * time.Second, Usage: "`DURATION` that feeds have to read the deletions"},
				&cli.BoolFlag{Name: "keep-files", Usage: "do not rewrite the nodes' files, as when another erasure follows"},
				&cli.StringSliceFlag{Name: "backups", Usage: "`FOLDER` of backups to list, besides the scheduled ones (repeatable)"},
				&cli.BoolFlag{Name: "dry-run", Usage: "list what would be erased, and change nothing"},
				&cli.BoolFlag{Name: "yes", Aliases: []string{"y"}, Usage: "skip the confirmation prompt"},
			)...),
			Action: a.privacyErase,
		}},
	}
}

// selectorsOf reads the person from the arguments and the flags.
func selectorsOf(c *cli.Context) (selectors []client.Selector, err error) {
	var values []any
	for _, word := range c.Args().Slice() {
		value, err := identifierOf(c, word)
		if err != nil {
			return nil, err
		}
		values = append(values, value)
	}
	fields := c.StringSlice("field")
	if path := c.String("fields-file"); path != "" {
		text, err := os.ReadFile(path)
		if err != nil {
			return nil, exit.Refusedf("%s cannot be read: %w", path, exit.Bare(err))
		}
		for line := range strings.Lines(strings.TrimPrefix(string(text), "\ufeff")) {
			if line = strings.TrimSpace(line); line != "" && line[0] != '#' {
				fields = append(fields, line)
			}
		}
	}
	for _, field := range fields {
		collection, path, found := strings.Cut(field, ":")
		if !found {
			collection, path = "", field
		}
		if path == "" || found && collection == "" || strings.ContainsFunc(field, func(r rune) bool { return r < ' ' || r == '\ufffd' }) {
			return nil, exit.Usagef("%s: %.80q is not a field, such as users:_id or customer.email", c.Command.HelpName, field)
		}
		selectors = append(selectors, client.Selector{Collection: collection, Path: path, Values: values})
	}
	if len(selectors) == 0 {
		return nil, exit.Usagef("%s: --field is missing (for example --field users:_id --field orders:customer)", c.Command.HelpName)
	}
	return selectors, nil
}

func identifierOf(c *cli.Context, word string) (doc.Raw, error) {
	id, err := doc.ParseID(word)
	if err != nil {
		return nil, exit.Usagef("%s: %w", c.Command.HelpName, err)
	}
	return doc.IDValue(id)
}

// writeOutput writes to a file, or to standard output if the path is empty or "-".
func (a *app) writeOutput(ctx context.Context, path string, write func(io.Writer) error) error {
	if path == "" || path == "-" {
		return write(a.out)
	}
	return transfer.WriteTarget(ctx, path, write)
}

func (a *app) privacyExport(c *cli.Context) error {
	selectors, err := selectorsOf(c)
	if err != nil {
		return err
	}
	return a.withStream(c, func(ctx context.Context, db *client.DB) error {
		return a.writeOutput(ctx, c.String("file"), func(w io.Writer) error {
			lines := json.NewEncoder(w)
			lines.SetEscapeHTML(false)
			for d, err := range db.ExportPerson(ctx, selectors, c.Bool("history")) {
				if err == nil {
					err = lines.Encode(d)
				}
				if err != nil {
					return err
				}
			}
			return nil
		})
	})
}

func (a *app) privacyErase(c *cli.Context) error {
	selectors, err := selectorsOf(c)
	if err != nil {
		return err
	}
	for _, key := range c.StringSlice("key") {
		vault, name, _ := strings.Cut(key, "/")
		id, err := identifierOf(c, name)
		if err != nil || vault == "" {
			return exit.Usagef("idb privacy erase: --key %.80q: write the vault and the key's name, such as keyvault/u17", key)
		}
		selectors = append(selectors, client.Selector{Collection: vault, Path: doc.FieldID, Values: []any{id}})
	}
	o := client.EraseOptions{IDs: c.String("ids"), Grace: c.Duration("grace"), KeepFiles: c.Bool("keep-files"), DryRun: c.Bool("dry-run"), ID: c.String("job-id")}
	if !o.DryRun && !a.confirmed(c, "erase the person's documents and history for good? Type erase to confirm: ", "erase") {
		return exit.Usagef("idb privacy erase: not confirmed; nothing was erased")
	}
	return a.withStream(c, func(ctx context.Context, db *client.DB) error {
		job, err := db.Erase(ctx, selectors, o)
		if err != nil || c.Bool("no-wait") {
			return a.printSubmitted(c, &job, err)
		}
		if job, err = a.awaitJob(ctx, db, job.ID); err != nil || c.String("output") == "json" {
			err = a.printJobResult(c, &job, err)
		} else {
			err = a.printErasure(&job, o.DryRun)
		}
		if err != nil {
			return err
		}
		a.reportErasedSources(ctx, db, &job)
		if o.KeepFiles && !o.DryRun {
			a.say("the nodes' files have the data until an erasure without --keep-files")
		}
		return a.sayBackups(ctx, db, c.StringSlice("backups"), job.EndedAt)
	})
}

func (a *app) printErasure(job *client.JobInfo, dryRun bool) error {
	t := table{head: []string{"COLLECTION", "DOCUMENTS", "VERSIONS"}, right: map[int]bool{1: true, 2: true}}
	for _, v := range job.Values {
		if name, ok := strings.CutPrefix(v.Name, "documents in "); ok {
			t.rows = append(t.rows, []string{name, display.Thousands(int64(v.Value)), display.Thousands(int64(job.Value("versions in " + name)))})
		}
	}
	if len(t.rows) > 0 {
		if err := a.printTable(t); err != nil {
			return err
		}
	}
	verb := "erased"
	if dryRun {
		verb = "would erase"
	}
	_, err := fmt.Fprintf(a.out, "job %s %s %s with %s\n", job.ID, verb, display.Plural(int(job.Value("documents")), "document"), display.Plural(int(job.Value("versions")), "version"))
	for _, kept := range job.Skipped {
		a.say("not removed: %s: %s", kept.Collection, kept.Reason)
	}
	return err
}

// sayBackups lists the backups that were begun before a timestamp.
func (a *app) sayBackups(ctx context.Context, db *client.DB, destinations []string, before uint64) error {
	topology, err := db.Topology(ctx)
	if err != nil {
		return err
	}
	if scheduled := topology.Copies.Schedule.Destination; scheduled != "" {
		destinations = append(destinations, scheduled)
	}
	if len(destinations) == 0 {
		a.say("earlier backups and exports may still have the data (--backups lists those of a destination)")
	}
	var unlisted error
	for _, destination := range destinations {
		var all []*backup.Copy
		store, err := backup.Open(destination, a.getenv)
		if err == nil {
			all, err = backup.List(ctx, store, nil)
		}
		if err != nil {
			unlisted = exit.With(exit.Incomplete, fmt.Errorf("the job succeeded, but the backups in %s cannot be listed: %w", destination, err))
			continue
		}
		if len(all) == 0 {
			a.say("%s has no backups that this machine can see", store)
		}
		for _, m := range all {
			if uint64(m.Time) < before {
				a.say("may still have the data: the %s backup of %s in %s", backupType(m), m.Clock.Format(time.RFC3339Nano), store)
			}
		}
	}
	return unlisted
}
