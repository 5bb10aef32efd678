// Package migration is the cluster's part of a migration: the plan of its steps, the jobs of its data steps, and
// the hooks of an expansion. Package client/migrate reads the files, orders the steps and records them.
//
// A migration must not copy a field to a name with weaker rules, or remove one that a filter reads. So an expansion
// and an access policy are each checked against the other (expansion.go). Rules that followed the expansion by
// themselves would end with it.
package migration
