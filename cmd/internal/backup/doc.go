// Package backup creates backups of a cluster, and restores them.
//
// A destination has any number of backups, each as of one timestamp:
//
//	copies/20261223T153000.000Z.json    the manifest: the catalog, and the files with their checksums
//	data/20261223T153000.000Z/000001    documents of one collection
//	unfinished.json                     the progress of an interrupted backup
//
// It may have other files too, which this package never changes (ownership.go).
//
// Of each collection a backup has either all documents (Whole), or the changes since the previous
// backup. So the backups of a destination cover every moment between them:
//
//	backup 1        backup 2            backup 3
//	full ─────────► incremental ──────► incremental
//	     any moment            any moment
//
// If changes are past the cluster's retention, the next backup has the whole collection again, and
// no moment in between can be restored. A dropped collection's last changes are in the next backup
// if a history lease covered the drop; otherwise a restore that needs them is reported as incomplete.
//
// A data file is a stream of records, compressed and, if there is a key, encrypted. Its records are
// sorted by ID and time, so that a restore merges any number of files and writes every document
// once. The cluster returns documents in any order, so a backup holds one file's records in memory,
// sorts them, and writes them while it reads on.
//
// The manifest has indexes, settings and users as of the backup, and the revisions that lead back
// to the previous backup (catalog.go). A restore builds indexes after it has written the documents.
//
// Life of a backup: Create, then List, Verify and Restore, until Expire. The package knows neither
// a command line nor how a cluster is reached: see Source and Target.
package backup
