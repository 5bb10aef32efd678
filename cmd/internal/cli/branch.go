package cli

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/cmd/internal/display"
	"github.com/impossibledb/idb/cmd/internal/exit"
	"github.com/impossibledb/idb/txn/hlc"
)

// submitFlags are the flags of a command that submits a job.
func submitFlags(more ...cli.Flag) []cli.Flag {
	return clientFlags(append(more,
		&cli.StringFlag{Name: "job-id", Usage: "`ID`: name the job; repeating the command with an absolute time then starts no second one"},
		&cli.BoolFlag{Name: "no-wait", Usage: "print the job's ID and exit"},
		outputFlag("table"),
	)...)
}

// runJob submits a job, waits for it and prints its result.
func (a *app) runJob(c *cli.Context, submit func(context.Context, *client.DB) (client.JobInfo, error)) error {
	return a.withStream(c, func(ctx context.Context, db *client.DB) error {
		job, err := submit(ctx, db)
		if err != nil || c.Bool("no-wait") {
			return a.printSubmitted(c, &job, err)
		}
		job, err = a.awaitJob(ctx, db, job.ID)
		return a.printJobResult(c, &job, err)
	})
}

// printSubmitted prints a job that the command does not wait for, unless its submission has failed.
func (a *app) printSubmitted(c *cli.Context, job *client.JobInfo, err error) error {
	switch {
	case err != nil:
		return err
	case c.String("output") == "json":
		return a.line(job)
	}
	_, err = fmt.Fprintln(a.out, job.ID)
	return err
}

// prompt asks a question, and returns the word that is typed.
func (a *app) prompt(question string) (typed string) {
	fmt.Fprint(a.Err, question)
	_, _ = fmt.Fscanln(a.answers(), &typed)
	return typed
}

// confirmed asks on a terminal for a word, unless --yes is given.
func (a *app) confirmed(c *cli.Context, question, word string) bool {
	if _, asks := display.Terminal(a.answers()); !asks || c.Bool("yes") {
		return true
	}
	return a.prompt(question) == word
}

// timestampOf reads a flag with a time, or with a duration before the servers' time. It is 0 if the flag is not set.
func (a *app) timestampOf(c *cli.Context, db *client.DB, flag string) (client.Timestamp, error) {
	t, set, err := readTimeOf(c, flag, time.Now())
	if !set || err != nil {
		return 0, err
	}
	lead := time.Until(db.Now().Time())
	if ago, relative := longAgo(c, flag); relative {
		t = db.Now().Time().Add(-ago)
	} else if lead > hlc.Tolerance {
		a.say("warning: the cluster's timestamps are %v ahead of this machine's clock, so --%s %s may miss writes "+
			"that were acknowledged before it (use a duration such as 10m)", lead.Round(time.Second), flag, c.String(flag))
	}
	if t.UnixMilli() <= 0 {
		return 0, exit.Usagef("%s: --%s %s: the time is before 1970", c.Command.HelpName, flag, c.String(flag))
	}
	return hlc.EndOf(t), nil
}

func (a *app) revertCommand() *cli.Command {
	return &cli.Command{
		Name: "revert", ArgsUsage: "COLLECTION [COLLECTION...]",
		Usage: "undo the writes since a point in time",
		Description: `Writes the earlier versions of changed and deleted documents again, and deletes the
documents that were inserted since. It runs as a job, in batches, and needs the history
of that time. Indexes and the schema keep their definitions. Name collections that
reference each other together.

A document is skipped if it is written while the job runs, or if the schema, a reference
or a unique index rejects its earlier version. The exit code is then 9.

Examples:
  idb collection revert users --to 0s --dry-run
  idb collection revert users --to 0s --where '{"city":"London"}'`,
		Flags: submitFlags(
			&cli.StringFlag{Name: "to", Usage: "`TIME`: an RFC 3339 time, or a duration ago such as 10m (required)"},
			&cli.StringFlag{Name: "where", Usage: "`FILTER`: only documents that match it now, or did at that time"},
			&cli.BoolFlag{Name: "dry-run", Usage: "count the documents and write nothing"},
		),
		Action: a.collectionRevert,
	}
}

func (a *app) collectionRevert(c *cli.Context) (err error) {
	switch {
	case c.String("to") == "":
		return exit.Usagef("idb collection revert: --to is missing (for example --to 10m)")
	case c.IsSet("where") && c.String("where") == "":
		return exit.Usagef("idb collection revert: --where is empty (omit it to revert all documents)")
	}
	o := client.RevertOptions{DryRun: c.Bool("dry-run"), ID: c.String("job-id")}
	if o.Where, err = queryWord(c.String("where"), "the filter", `'{"city":"London"}'`); err != nil {
		return err
	}
	return a.runJob(c, func(ctx context.Context, db *client.DB) (job client.JobInfo, err error) {
		if o.To, err = a.timestampOf(c, db, "to"); err != nil {
			return job, err
		}
		if job, err = db.Revert(ctx, c.Args().Slice(), o); err == nil {
			a.say("%s: %s", job.Collection, job.Description)
		}
		return job, err
	})
}

func (a *app) branchCommand() *cli.Command {
	return &cli.Command{
		Name:  "branch",
		Usage: "create, list and drop writable copies of collections",
		Description: `A branch is a database that begins as a copy of collections at one timestamp. In the
branch trial, the collection users or shop.users is trial.users. There is no merge.

Examples:
  idb branch list`,
		Subcommands: []*cli.Command{{
			Name: "create", ArgsUsage: "NAME [COLLECTION...]",
			Usage: "copy collections into a new branch",
			Description: `Copies collections of one database with their options, indexes and schemas. Without
names it copies all collections of --database. The copies appear together when the job ends.

Examples:
  idb branch create trial users`,
			Flags: submitFlags(
				&cli.StringFlag{Name: "database", Usage: "`NAME`: copy all collections of this database or branch", DefaultText: "those without a dot"},
				&cli.StringFlag{Name: "at", Usage: "`TIME`: copy as of an RFC 3339 time, or a duration ago such as 10m", DefaultText: "now"},
			),
			Action: a.branchCreate,
		}, {
			Name:  "list",
			Usage: "list the branches",
			Description: `Lists the branches with their source and timestamp. idb job list shows unfinished ones.

Examples:
  idb branch list -o json`,
			Flags:  clientFlags(outputFlag("table")),
			Action: a.onDB(a.branchList),
		}, {
			Name: "drop", ArgsUsage: "NAME",
			Usage: "drop a branch with all its collections",
			Description: `Drops every collection and view of a branch, also those created in it. On a terminal,
you confirm by typing the name, unless --yes is given.

Examples:
  idb branch drop trial --yes`,
			Flags:  clientFlags(&cli.BoolFlag{Name: "yes", Aliases: []string{"y"}, Usage: "skip the confirmation prompt"}),
			Action: a.branchDrop,
		}},
	}
}

func (a *app) branchCreate(c *cli.Context) error {
	o := client.BranchOptions{Collections: c.Args().Tail(), Database: c.String("database"), ID: c.String("job-id")}
	return a.runJob(c, func(ctx context.Context, db *client.DB) (job client.JobInfo, err error) {
		if o.At, err = a.timestampOf(c, db, "at"); err != nil {
			return job, err
		}
		return db.CreateBranch(ctx, c.Args().First(), o)
	})
}

func (a *app) branchList(ctx context.Context, c *cli.Context, db *client.DB) error {
	type line struct {
		Name        string   `json:"name"`
		Source      string   `json:"source"`
		At          string   `json:"at"`
		Collections []string `json:"collections"`
	}
	branches, err := db.Branches(ctx)
	if err != nil {
		return err
	}
	var lines []line
	t := table{head: []string{"NAME", "SOURCE", "AS OF", "COLLECTIONS"}}
	for _, b := range branches {
		lines = append(lines, line{b.Name, b.Source, timeText(b.At), b.Sources})
		t.rows = append(t.rows, []string{b.Name, b.Source, timeText(b.At), strings.Join(b.Sources, ", ")})
	}
	return printList(a, c, lines, t)
}

func (a *app) branchDrop(c *cli.Context) error {
	name := c.Args().First()
	if !a.confirmed(c, "drop the branch "+name+" with all its collections? Type its name to confirm: ", name) {
		return exit.Usagef("idb branch drop: that is not %q; nothing was dropped", name)
	}
	return a.withStream(c, a.reportingConsumers(func(ctx context.Context, db *client.DB) error {
		err := db.DropBranch(ctx, name)
		return a.sayDone(err, "dropped the branch %s", name)
	}))
}
