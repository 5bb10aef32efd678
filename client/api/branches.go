package api

import "strings"

// Kinds of submitted jobs.
const (
	JobRevert = "revert" // its arguments are RevertArgs
	JobBranch = "branch" // its arguments are BranchArgs
)

// RevertArgs are the arguments of a job that writes earlier versions of documents again. Its values are
// "restored", "reinserted", "deleted", "skipped" and "startedAt".
//
//wire:skip
type RevertArgs struct {
	Collection string `json:"collection"`
	// Others are reverted in the same job, so references between the collections are satisfied in any order.
	// They need cluster level 5.
	Others []string `json:"others,omitempty"`
	To     uint64   `json:"to"`
	// Where is a filter in canonical bytes. It selects the documents that match it now, or did at To.
	Where []byte `json:"where,omitempty"`
	// Job undoes only the writes of the submitted job with this ID, which all came after To.
	Job    string `json:"job,omitempty"`
	DryRun bool   `json:"dryRun,omitempty"`
	// With Job, the collection Records gets a document KeptID(Kept, id) for each document that keeps the job's
	// write. They need cluster level 5.
	Records string `json:"records,omitempty"`
	Kept    string `json:"kept,omitempty"`
}

// MaxBranchCollections is how many collections a branch can copy.
const MaxBranchCollections = 200

// BranchArgs are the arguments of a job that copies collections of one database into a new database.
// Its values are "copied" and "snapshotAt".
//
//wire:skip
type BranchArgs struct {
	Name        string   `json:"name"`
	Collections []string `json:"collections"`
	At          uint64   `json:"at,omitempty"` // 0: when the job starts
}

// PolicyBranch marks the collections that a branch job has copied. Its body is a BranchOrigin.
const PolicyBranch = "branch"

// BranchOrigin says where a branch came from.
//
//wire:skip
type BranchOrigin struct {
	BranchArgs        // with the timestamp of the copy
	Run        string `json:"run"` // identifies the job that made it
}

// DefaultDatabase has the collections whose names have no dot.
const DefaultDatabase = "idb"

// DatabaseOf returns the database of a collection.
func DatabaseOf(collection string) string {
	if database, _, dotted := strings.Cut(collection, "."); dotted {
		return database
	}
	return DefaultDatabase
}

// InDatabase returns the name that a collection has in another database, such as a branch: "users" and
// "shop.users" are "trial.users" in the database "trial".
func InDatabase(database, collection string) string {
	if _, rest, dotted := strings.Cut(collection, "."); dotted {
		collection = rest
	}
	if database == DefaultDatabase && !strings.Contains(collection, ".") {
		return collection
	}
	return database + "." + collection
}
