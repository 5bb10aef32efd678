package httpapi

import (
	"cmp"
	"context"
	"slices"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/migrate"
)

// migrationRoutes are the commands of idb migrate. A request brings the files, and returns when its steps have ended.
func migrationRoutes() []*route {
	const path = "POST /v1/migrations/"
	return []*route{
		endpoint(path+"status", "getMigrationStatus", "Compare migration files with the cluster's records", withClient(migrationStatus)).reads(),
		endpoint(path+"plan", "planMigrations", "Try the pending steps on every document, and change nothing", withClient(planMigrations)).reads(),
		mutation(path+"up", "applyMigrations", "Apply the pending migrations", withClient(applyMigrations)),
		mutation(path+"finish", "finishMigrations", "Remove the old fields of expanded documents", withClient(finishMigrations)),
		mutation(path+"down", "undoMigrations", "Undo the migrations above a number", withClient(undoMigrations)),
		mutation(path+"accept", "acceptMigration", "Record the current text of a changed file", withClient(acceptMigration)),
	}
}

type migrationScope struct {
	Records string `json:"records,omitzero" doc:"The collection that records the migrations; by default system.migrations"`
	Branch  string `json:"branch,omitzero" doc:"A branch to rehearse on"`
}

func (s *migrationScope) migrator(db *client.DB) *migrate.Migrator {
	return migrate.New(db, migrate.Options{Records: s.Records, Branch: s.Branch})
}

type migrationFile struct {
	Name string `json:"name" example:"0001_stock.yaml"`
	Text string `json:"text" example:"steps: [createIndex: {collection: books, fields: [copies]}]" doc:"YAML or JSON, as the name says"`
}

type migrationFiles struct {
	migrationScope
	Files []migrationFile `json:"files"`
}

func (in *migrationFiles) parse() (all []migrate.Migration, err error) {
	for _, f := range in.Files {
		m, err := migrate.Parse(f.Name, []byte(f.Text))
		if err != nil {
			return nil, err
		}
		all = append(all, m)
	}
	slices.SortStableFunc(all, func(a, b migrate.Migration) int { return cmp.Compare(a.Number, b.Number) })
	return all, nil
}

type migrationList struct {
	Migrations []migrate.Status `json:"migrations"`
}

func migrationStatus(ctx context.Context, _ *call, db *client.DB, in *migrationFiles) (*migrationList, error) {
	files, err := in.parse()
	if err != nil {
		return nil, err
	}
	all, err := in.migrator(db).Status(ctx, files)
	return &migrationList{append([]migrate.Status{}, all...)}, err
}

type pendingMigrations struct {
	migrationFiles
	To     uint64 `json:"to,omitzero" doc:"The number of the last migration to apply"`
	Finish bool   `json:"finish,omitzero" doc:"Also contract every expansion, as for a new database"`
}

type planRequest struct {
	pendingMigrations
	Samples uint32 `json:"samples,omitzero" max:"100" doc:"How many changes and failures to return for each step"`
}

type migrationPlan struct {
	Steps   []migrate.PlannedStep `json:"steps"`
	Problem string                `json:"problem,omitzero" doc:"Why the steps would not be applied"`
}

func planMigrations(ctx context.Context, _ *call, db *client.DB, in *planRequest) (*migrationPlan, error) {
	files, err := in.parse()
	if err != nil {
		return nil, err
	}
	o := migrate.PlanOptions{UpOptions: migrate.UpOptions{To: in.To, Finish: in.Finish}, Samples: int(in.Samples)}
	steps, err := in.migrator(db).Plan(ctx, files, o)
	out := &migrationPlan{Steps: steps}
	for i := 0; i < len(steps) && out.Problem == ""; i++ {
		if problem := steps[i].Problem(); problem != nil {
			out.Problem = problem.Error()
		}
	}
	return out, err
}

type migrationSteps struct {
	Steps []migrate.Event `json:"steps" doc:"Those that the request has completed"`
}

func completed(events []migrate.Event, err error) (*migrationSteps, error) {
	return &migrationSteps{append([]migrate.Event{}, events...)}, err
}

type checkedChange struct {
	idempotent
	NoCheck bool `json:"noCheck,omitzero" doc:"Do not try the steps first"`
}

func (c *checkedChange) configure(m *migrate.Migrator) *migrate.Migrator {
	m.NoCheck = c.NoCheck
	return m
}

type applyRequest struct {
	checkedChange
	pendingMigrations
}

func applyMigrations(ctx context.Context, _ *call, db *client.DB, in *applyRequest) (*migrationSteps, error) {
	files, err := in.parse()
	if err != nil {
		return nil, err
	}
	return completed(in.configure(in.migrator(db)).Up(ctx, files, migrate.UpOptions{To: in.To, Finish: in.Finish}))
}

type finishRequest struct {
	checkedChange
	migrationScope
	Number uint64 `json:"number,omitzero" doc:"Of one migration; by default all"`
}

func finishMigrations(ctx context.Context, _ *call, db *client.DB, in *finishRequest) (*migrationSteps, error) {
	return completed(in.configure(in.migrator(db)).Finish(ctx, in.Number))
}

type undoRequest struct {
	checkedChange
	migrationScope
	To uint64 `json:"to" doc:"The number of the last migration to keep; 0 undoes all"`
}

func undoMigrations(ctx context.Context, _ *call, db *client.DB, in *undoRequest) (*migrationSteps, error) {
	return completed(in.configure(in.migrator(db)).DownTo(ctx, in.To))
}

type acceptRequest struct {
	idempotent
	migrationScope
	File     migrationFile `json:"file"`
	Complete bool          `json:"complete,omitzero" doc:"Count the failed or interrupted step, or the undo, as complete"`
}

type acceptedMigration struct {
	Checksum string `json:"checksum"`
}

func acceptMigration(ctx context.Context, _ *call, db *client.DB, in *acceptRequest) (*acceptedMigration, error) {
	file, err := migrate.Parse(in.File.Name, []byte(in.File.Text))
	if err == nil {
		err = in.migrator(db).Accept(ctx, file, in.Complete)
	}
	return &acceptedMigration{file.Checksum}, err
}
