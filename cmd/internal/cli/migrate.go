package cli

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/migrate"
	"github.com/impossibledb/idb/cmd/internal/exit"
)

func (a *app) migrateCommand() *cli.Command {
	dir := func() cli.Flag {
		return &cli.StringFlag{Name: "dir", Value: "migrations", Usage: "`DIRECTORY` of the migration files"}
	}
	flags := func(more ...cli.Flag) []cli.Flag {
		return clientFlags(append(more, outputFlag("table"),
			&cli.StringFlag{Name: "branch", Usage: "`NAME` of a branch to rehearse on", DefaultText: "none"},
			&cli.StringFlag{Name: "records", Value: migrate.DefaultRecords, Usage: "`COLLECTION` that records the migrations of this application"})...)
	}
	noCheck := func() cli.Flag {
		return &cli.BoolFlag{Name: "no-check", Usage: "do not try the steps first, and accept that indexes, policies or views lose a field"}
	}
	upFlags := func(more ...cli.Flag) []cli.Flag {
		return flags(append(more, dir(), &cli.StringFlag{Name: "to", Usage: "`NUMBER` of the last migration to apply", DefaultText: "all"},
			&cli.BoolFlag{Name: "finish", Usage: "also contract every expansion, as for a new database"})...)
	}
	return &cli.Command{
		Name:  "migrate",
		Usage: "change documents, schemas and indexes with numbered migration files",
		Description: `A migration is a numbered YAML or JSON file of steps. The cluster records which steps
have run, and runs each once. docs/migrations.md describes the files.

Examples:
  idb migrate new split_name --dir changes`,
		Subcommands: []*cli.Command{{
			Name: "new", ArgsUsage: "NAME",
			Usage: "create the next migration file",
			Description: `Creates a file with the next number and an example of each step, and prints its path.

Examples:
  idb migrate new add_email_index --dir changes`,
			Flags:  []cli.Flag{dir()},
			Action: a.migrateNew,
		}, {
			Name:  "plan",
			Usage: "show what the pending migrations would change",
			Description: `Tries the pending steps on every document, and prints counts and sample changes. It
changes nothing. The exit code is 5 if a step would fail on a document, or would remove
a field that an index, a reference, the schema, the access policy or a view uses.

Examples:
  idb migrate plan --samples 10`,
			Flags:  upFlags(&cli.UintFlag{Name: "samples", Value: 3, Usage: "`N`: changes and failures to show for each step, at most 100"}),
			Action: a.migratePlan,
		}, {
			Name:  "up",
			Usage: "apply the pending migrations",
			Description: `Checks all pending steps as plan does, and applies them in order. Several deployments
may run it at once. After a failure or an interruption, run it again to continue. The
exit code is 3 if a file is invalid, and 5 if one has changed, is missing or is out of order.

Examples:
  idb migrate up`,
			Flags:  upFlags(noCheck()),
			Action: a.migrateUp,
		}, {
			Name:  "status",
			Usage: "compare the migration files with the cluster's records",
			Description: `Lists the migrations with their states. The exit code is 5 if a file has changed, is
missing or is out of order.

Examples:
  idb migrate status`,
			Flags:  flags(dir()),
			Action: a.migrateStatus,
		}, {
			Name: "finish", ArgsUsage: "[NUMBER]",
			Usage: "remove the old fields of expanded documents",
			Description: `Contracts the expansions of one migration, or of all. Run it when no application version
uses the old fields.

Examples:
  idb migrate finish`,
			Flags:  flags(dir(), noCheck()),
			Action: a.migrateFinish,
		}, {
			Name:  "down",
			Usage: "undo the newest migration",
			Description: `Undoes the steps of the newest migration as the cluster has recorded them. An update runs
its reverse, or else the previous versions are restored from history. Documents that
were changed since are kept and listed, and the exit code is then 9.

Examples:
  idb migrate down
  idb migrate down --to 0`,
			Flags: flags(dir(), noCheck(),
				&cli.StringFlag{Name: "to", Usage: "`NUMBER` of the last migration to keep; 0 undoes all", DefaultText: "all but the newest"}),
			Action: a.migrateDown,
		}, {
			Name: "accept", ArgsUsage: "NUMBER",
			Usage: "record the current text of a changed migration file",
			Description: `Records the file's checksum, its pending steps and the reverse of its updates. It runs no step.

Examples:
  idb migrate accept 3`,
			Flags:  flags(dir(), &cli.BoolFlag{Name: "complete", Usage: "count the failed or interrupted step, or the undo, as complete"}),
			Action: a.migrateAccept,
		}},
	}
}

const migrationTemplate = `description: %s
steps:
  # - update:
  #     collection: users
  #     filter: {plan: {$exists: false}}
  #     update: {$set: {plan: free}}
  # - expand:
  #     collection: users
  #     forward: {phoneNumber: $phone}
  #     reverse: {phone: $phoneNumber}
  # - setSchema:
  #     collection: users
  #     jsonSchema: {type: object, required: [email]}
  # - removeSchema: {collection: users}
  # - createIndex: {collection: users, fields: [email], unique: true}
  # - dropIndex: {collection: users, name: email_1}
  # - createCollection: {collection: users}
  # - renameCollection: {collection: users, to: customers}
  # - addReference: {collection: orders, field: customer, to: customers, onDelete: cascade}
  # - dropReference: {collection: orders, field: customer}
`

func (a *app) migrateNew(c *cli.Context) error {
	dir, description := c.String("dir"), strings.Join(strings.Fields(c.Args().First()), " ")
	name := strings.Trim(regexp.MustCompile(`[^\pL\pN]+`).ReplaceAllString(strings.ToLower(description), "_"), "_")
	if name == "" || len(name) > 100 {
		return exit.Usagef("NAME needs a letter or digit, and has at most 100 bytes")
	}
	if err := os.MkdirAll(dir, 0o777); err != nil {
		return err
	}
	entries, err := os.ReadDir(dir)
	if err != nil {
		return err
	}
	last, digits := uint64(0), 4
	for _, e := range entries {
		if n := migrate.NumberOf(e.Name()); n > last {
			last, digits = n, len(e.Name())-len(strings.TrimLeft(e.Name(), "0123456789"))
		}
	}
	path := filepath.Join(dir, fmt.Sprintf("%0*d_%s.yaml", digits, last+1, name))
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o666)
	if err != nil {
		return err
	}
	_, err = fmt.Fprintf(f, migrationTemplate, strconv.Quote(description))
	if err = errors.Join(err, f.Close()); err == nil {
		_, err = a.out.WriteString(path + "\n")
	}
	return err
}

// localFiles opens any path of this machine, so that messages name files as the user does.
type localFiles struct{}

func (localFiles) Open(name string) (fs.File, error) { return os.Open(name) }

func loadMigrations(c *cli.Context) ([]migrate.Migration, error) {
	dir := filepath.ToSlash(c.String("dir"))
	if info, err := os.Stat(dir); err != nil || !info.IsDir() {
		return nil, exit.With(exit.NotFound, fmt.Errorf("there is no directory %s (name it with --dir, or create a migration with idb migrate new)", dir))
	}
	return migrate.Load(localFiles{}, dir)
}

// migrationNumber reads a number, or the name of a file. Leading zeros do not make it octal.
func migrationNumber(text string) (uint64, error) {
	if n, err := strconv.ParseUint(text, 10, 64); err == nil {
		return n, nil
	}
	if n := migrate.NumberOf(filepath.Base(text) + ".yaml"); n != 0 {
		return n, nil
	}
	return 0, exit.Usagef("%q is not the number of a migration", text)
}

// positiveNumber is migrationNumber for an optional argument. It returns 0 if the text is empty.
func positiveNumber(text string) (uint64, error) {
	if text == "" {
		return 0, nil
	}
	n, err := migrationNumber(text)
	if n == 0 && err == nil {
		err = exit.Usagef("migrations are numbered from 1")
	}
	return n, err
}

func upOptions(c *cli.Context) (files []migrate.Migration, o migrate.UpOptions, err error) {
	o.Finish = c.Bool("finish")
	if o.To, err = positiveNumber(c.String("to")); err == nil {
		files, err = loadMigrations(c)
	}
	return files, o, err
}

func (a *app) withMigrator(c *cli.Context, do func(context.Context, *migrate.Migrator) error) error {
	return a.withStream(c, migrating(c, do))
}

func migrating(c *cli.Context, do func(context.Context, *migrate.Migrator) error) connectedAction {
	o := migrate.Options{Records: c.String("records"), Branch: c.String("branch"), NoCheck: c.Bool("no-check")}
	return func(ctx context.Context, db *client.DB) error {
		return do(ctx, migrate.New(db, o))
	}
}

func (a *app) migrateUp(c *cli.Context) error {
	files, o, err := upOptions(c)
	if err != nil {
		return err
	}
	return a.runSteps(c, "no pending migrations", func(ctx context.Context, m *migrate.Migrator) ([]migrate.Event, error) {
		events, err := m.Up(ctx, files, o)
		if err == nil {
			err = a.noteMigrations(ctx, m, files)
		}
		return events, err
	})
}

func (a *app) migrateFinish(c *cli.Context) error {
	number, err := positiveNumber(c.Args().First())
	if err != nil {
		return err
	}
	return a.runSteps(c, "no expansion to finish", func(ctx context.Context, m *migrate.Migrator) ([]migrate.Event, error) {
		return m.Finish(ctx, number)
	})
}

func (a *app) migrateDown(c *cli.Context) error {
	to, err := migrationNumber(c.String("to"))
	if err != nil && c.IsSet("to") {
		return err
	}
	return a.runSteps(c, "no migration to undo", func(ctx context.Context, m *migrate.Migrator) ([]migrate.Event, error) {
		if c.IsSet("to") {
			return m.DownTo(ctx, to)
		}
		return m.Down(ctx)
	})
}

func (a *app) migrateAccept(c *cli.Context) error {
	number, err := migrationNumber(c.Args().First())
	if err != nil {
		return err
	}
	files, err := loadMigrations(c)
	if err != nil {
		return err
	}
	i := slices.IndexFunc(files, func(m migrate.Migration) bool { return m.Number == number })
	if i < 0 {
		return exit.With(exit.NotFound, fmt.Errorf("%s has no migration with the number %d", c.String("dir"), number))
	}
	return a.withMigrator(c, func(ctx context.Context, m *migrate.Migrator) error {
		err := m.Accept(ctx, files[i], c.Bool("complete"))
		if err == nil && c.String("output") == "json" {
			return a.line(map[string]string{"name": files[i].Name, "checksum": files[i].Checksum})
		}
		return a.sayDone(err, "recorded the current text of %s", files[i].Name)
	})
}

func (a *app) migratePlan(c *cli.Context) error {
	files, o, err := upOptions(c)
	if err != nil {
		return err
	}
	if c.Uint("samples") > api.MaxPlanSamples {
		return exit.Usagef("--samples is at most %d", api.MaxPlanSamples)
	}
	return a.withMigrator(c, func(ctx context.Context, m *migrate.Migrator) error {
		line := a.startStatusLine()
		plan, err := m.Plan(ctx, files, migrate.PlanOptions{UpOptions: o, Samples: int(c.Uint("samples")), Progress: func(collection string, examined uint64) {
			line.set(examinedText(collection, examined))
		}})
		if line.Close(); err != nil {
			return err
		}
		return a.printPlan(c, plan)
	})
}

func (a *app) migrateStatus(c *cli.Context) error {
	files, err := loadMigrations(c)
	if err != nil {
		return err
	}
	return a.withMigrator(c, func(ctx context.Context, m *migrate.Migrator) error {
		all, err := m.Status(ctx, files)
		if err != nil {
			return err
		}
		return a.printMigrations(c, all)
	})
}
