// Package migrate applies numbered migration files to a cluster. docs/migrations.md describes the files.
//
//	//go:embed migrations
//	var files embed.FS
//
//	all, err := migrate.Load(files, "migrations")
//	…
//	err = migrate.New(db, migrate.Options{}).Up(ctx, all, migrate.UpOptions{})
//
// It is a package of its own so that only applications that use it depend on a YAML parser.
//
// # Concurrent deployments
//
// A Migrator takes no lock, so none has to expire after a crash. Before a step runs, a conditional write
// records its request ID and job ID in the cluster. Every Migrator that finds the step unfinished sends that
// same request, which the cluster executes once, and waits for the same job. A Migrator whose conditional
// write fails reads the records again and continues from there.
package migrate
