package api

import (
	"crypto/sha256"
	"encoding/hex"
	"time"

	"github.com/impossibledb/idb/client/doc"
)

// Kinds of the jobs of migrations.
const (
	JobMigrateUpdate = "migrate-update" // its arguments are a MigrationUpdate
	JobMigrateShape  = "migrate-shape"  // rewrites the documents of {collection} as its Expansion requires
	// JobMigrateRelease ends the history lease of an update. Its arguments are a MigrationRelease.
	JobMigrateRelease = "migrate-release"
)

// MigrationUpdate changes each document that matches a filter exactly once.
//
//wire:skip
type MigrationUpdate struct {
	Collection   string    `idb:"collection"`
	Filter       doc.Raw   `idb:"filter,omitempty"`
	Update       doc.Raw   `idb:"update"`
	ArrayFilters doc.Raw   `idb:"arrayFilters,omitempty"`
	Now          time.Time `idb:"now"` // $$NOW
	// The job records its state in the document Receipt of the collection Records. That outlives the job and
	// is part of backups, so a job that is submitted again changes nothing twice.
	Records string `idb:"records"`
	Receipt string `idb:"receipt"`

	// Kept is that of an earlier RevertArgs. The documents that it has recorded are not changed again.
	Kept string `idb:"kept,omitempty"`
	// Since is the timestamp from which the history of the collection is held, until a JobMigrateRelease or for
	// MigrationLease. Zero holds nothing, and neither does a cluster below level 5.
	Since uint64 `idb:"since,omitempty"`
}

// MigrationLease is how long an unfinished migration holds the history after its last attempt.
const MigrationLease = 10 * 24 * time.Hour

// MigrationRelease names the lease of a MigrationUpdate.
//
//wire:skip
type MigrationRelease struct {
	Number uint32 `json:"number"` // of the collection
	Job    string `json:"job"`    // the ID of the update's job
}

// KeptID returns the ID of the record of a document that an undo could not restore. Its field "id" names the document.
func KeptID(prefix, id string) string {
	sum := sha256.Sum256([]byte(id))
	return prefix + hex.EncodeToString(sum[:16])
}

// Values of a receipt's field "state".
const (
	ReceiptStarted   = "started"
	ReceiptDone      = "done"
	ReceiptAbandoned = "abandoned" // written by the client: the job must not start or resume
)

// PolicyExpansion is the kind of policy whose body is an Expansion.
const PolicyExpansion = "expansion"

// ExpansionMarker is the field that documents have while they hold two shapes.
const ExpansionMarker = "idbExpansion"

// Expansion keeps two shapes of a collection's documents equal.
//
//wire:skip
type Expansion struct {
	Migration string  `idb:"migration"`
	Forward   doc.Raw `idb:"forward"` // each new field, with an expression over the old ones
	Reverse   doc.Raw `idb:"reverse"` // each old field, with an expression over the new ones
	Keep      string  `idb:"keep"`    // which shapes are stored; a write of either is accepted
}

// Values of Expansion.Keep.
const (
	KeepBoth = "both"
	KeepOld  = "old"
	KeepNew  = "new"
)
