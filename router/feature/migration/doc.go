// Package migration is the cluster's part of a migration: the plan of its steps, the jobs of its data steps, and
// the hooks of an expansion. Package client/migrate reads the files, orders the steps and records them.
package migration
