package links

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"maps"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
)

// The documents of api.LinkRecords. LINK is the ID of a link, and KEY that of a stateRecord.
//
//	progress                     progress
//	conflict/ID                  conflictRecord
//	opened/HASH                  openedRecord
//	LINK/peer                    peerRecord
//	LINK/definition/HASH         definitionRecord
//	LINK/parked/TRANSACTION/KEY  parkedRecord
//	LINK/held/KEY                heldRecord
//	LINK/returned                returnRecord
//	LINK/copy/GENERATION/NUMBER  copyRecord
//	aside/HASH/parked/TIME/KEY   parkedRecord of an exact standby; aside/HASH/rest/TIME/KEY continues its body
//
// An erasure finds the copies of a document by the fields collection and id.
const (
	recordFormat   = 1
	progressID     = "progress"
	conflictPrefix = "conflict/"
)

// retention lets a reader place its history lease on the states.
const retention = 300 // seconds

func linkPrefix(l *placement.Link) string { return hex.EncodeToString(l.ID.Random[:]) + "/" }

func collectionPrefix(collection string) string {
	sum := sha256.Sum256([]byte(collection))
	return hex.EncodeToString(sum[:8])
}

// stateKey returns the ID of a document's stateRecord. It is a hash, because a name and an ID do not fit one.
func stateKey(collection, id string) string {
	sum := sha256.Sum256([]byte(id))
	return collectionPrefix(collection) + hex.EncodeToString(sum[:16])
}

// stateRecord is a document of api.LinkStates.
type stateRecord struct {
	Collection string `json:"collection"`
	ID         []byte `json:"id"`
	State      []byte `json:"state"`
	// At is the timestamp up to which State has the document's writes. 0: that of the record itself.
	At uint64 `json:"at,omitempty"`
	// Oversize says that the document is too large for a state, and State is an earlier one.
	Oversize bool `json:"oversize,omitempty"`
	// Deleted is about when State became a tombstone. Holders are the sources that have this tombstone.
	Deleted uint64   `json:"deleted,omitempty"`
	Holders []string `json:"holders,omitempty"`

	// These describe the commit that wrote the record.
	Through     uint64 `json:"through"`               // the states have all local writes up to this timestamp
	Transaction uint32 `json:"transaction,omitempty"` // the same for records that must be applied together
	From        string `json:"from,omitempty"`        // the cluster that has this state already
	Unchanged   bool   `json:"unchanged,omitempty"`   // State is as before
}

// progress is the checkpoint of the job. Each of its commits validates and rewrites it, so a replaced runner
// commits nothing, and no other record needs validation.
type progress struct {
	Format int `json:"format"`
	// Version is that of the links from which the coverage was derived.
	Version  uint64   `json:"version"`
	Coverage coverage `json:"coverage"`
	// The states have the local writes up to Captured, or will have them after the Scan.
	Captured uint64                  `json:"captured"`
	Token    []byte                  `json:"token"` // continues the feed; empty: after Captured
	Scan     *rescan                 `json:"scan"`
	Oversize int64                   `json:"oversize"` // counts the documents
	Pulls    map[string]pullProgress `json:"pulls"`    // by linkPrefix
}

func (p progress) clone() progress {
	pulls := map[string]pullProgress{}
	maps.Copy(pulls, p.Pulls)
	p.Pulls = pulls
	return p
}

// pullProgress is how far a link has got at its target.
type pullProgress struct {
	Position  api.PullPosition `json:"position"`
	Applied   uint64           `json:"applied"`
	LagMillis uint64           `json:"lagMillis"`
	Contact   uint64           `json:"contact"` // when Position was stored
	Received  uint64           `json:"received"`
	Changes   uint64           `json:"changes"`
	Resyncs   uint64           `json:"resyncs"`
	Resyncing bool             `json:"resyncing"`
	// Parked numbers the parked transactions. It is 0 while there are none.
	Parked   uint64   `json:"parked"`
	Retries  uint64   `json:"retries"` // see placement.Link
	Error    string   `json:"error"`
	Code     api.Code `json:"code"`
	Warnings []string `json:"warnings"`
	Oversize bool     `json:"oversize"` // the source has documents that it cannot send

	// Of an exact link, whose Position follows a whole commit.
	Has        uint64                 `json:"has,omitempty"`        // readers see the source's writes up to this timestamp
	Generation uint64                 `json:"generation,omitempty"` // counts the copies of all collections
	Adopts     bool                   `json:"adopts,omitempty"`     // this cluster's collections equal the source's at Position
	Staged     placement.CollectionID `json:"staged,omitempty"`     // the copy that Position.Cursor continues
	PromotedAt uint64                 `json:"promotedAt,omitempty"` // later writes of this cluster are its own
	Backlog    bool                   `json:"backlog,omitempty"`    // the source has changes after Applied
}

// peerRecord is how far a link has got, as its source knows it.
type peerRecord struct {
	Passed  uint64 `json:"passed"`
	Contact uint64 `json:"contact"`
}

// definitionRecord is the last definition of a source's collection that has followed the link.
type definitionRecord struct {
	Descriptor []byte `json:"descriptor"`
}

// conflictRecord has an encoded api.Conflict.
type conflictRecord struct {
	Collection string `json:"collection"`
	ID         []byte `json:"id"`
	Conflict   []byte `json:"conflict"`
	// Common has the writes that all sides had seen, by which a merge function gets their ancestor.
	Common map[string]uint64 `json:"common"`
}

// parkedRecord is one change of a parked transaction.
type parkedRecord struct {
	Collection string `json:"collection"`
	ID         []byte `json:"id"`
	Key        string `json:"key"`
	State      []byte `json:"state"`
	Number     uint64 `json:"number"` // of the transaction
	Reason     string `json:"reason"`
	// A write that an exact standby has kept aside has these instead of Key and State.
	Body      []byte `json:"body,omitempty"`
	Continues bool   `json:"continues,omitempty"`
}

// heldRecord marks a document that has parked changes.
type heldRecord struct {
	Last uint64 `json:"last"` // the number of its last parked transaction
}

func parkedID(link *placement.Link, number uint64, key string) string {
	return fmt.Sprintf("%sparked/%016x/%s", linkPrefix(link), number, key)
}

func encode(record any) []byte {
	b, _ := doc.Form2.Marshal(record) // its strings are valid UTF-8, and its numbers below 2^63
	return b
}

func decode(d *api.Document, record any) error {
	if err := doc.Raw(d.Body).Decode(record); err != nil {
		return api.Refuse(api.CodeInternal, "the link record %s is damaged", doc.FormatID(d.ID))
	}
	return nil
}

// load decodes a document of api.LinkRecords, and returns its timestamp. That is 0 if it does not exist.
func (s *Service) load(ctx context.Context, id string, record any) (uint64, error) {
	docs, err := s.db.Get(ctx, api.LinkRecords, []string{id}, 0)
	switch {
	case router.CodeOf(err) == api.CodeCollectionNotFound:
		return 0, nil
	case err != nil || docs[0] == nil:
		return 0, err
	}
	s.db.Clock().Observe(docs[0].UpdatedAt)
	return docs[0].UpdatedAt, decode(docs[0], record)
}

func (s *Service) loadProgress(ctx context.Context) (p progress, storedAt uint64, err error) {
	if storedAt, err = s.load(ctx, progressID, &p); p.Format > recordFormat {
		err = api.Refuse(api.CodeUnsupported, "the link records have format %d (upgrade this node)", p.Format)
	}
	return p, storedAt, err
}
