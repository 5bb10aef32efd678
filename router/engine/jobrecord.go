package engine

import (
	"bytes"
	"context"
	"maps"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/txn/session"
)

// A submitted job keeps its checkpoint in a document of api.SessionRecords. Every transaction of the job
// validates the version that its runner wrote last, and writes the next one. So a batch commits at most
// once, and a runner that another one has replaced commits nothing.
//
//	claim: write the record ─► the catalog still has the job ─► batch, batch … ─► write the outcome into
//	the record ─► Abort ─► EndJob in the catalog ─► delete the record
//
// The record is deleted last. A late runner that writes it again finds the job ended at its claim.
//
// From Level5 on, the record follows a Visit into the shard group of its batches, which are then one log entry
// each. The transaction that moves it also deletes the previous one, and writes the new ID into the home record,
// whose ID is Job.Key. So a job has one checkpoint at any time. Every other commit brings it home.

const (
	checkpointFormat = 1
	// movedFormat is that of a home record whose checkpoint is elsewhere: {format: 2, movedTo: ID}.
	movedFormat = 2
)

// ErrReplaced ends an attempt whose job another runner has taken over.
var ErrReplaced = api.Refuse(api.CodeUnavailable, "another node has taken over the job")

// checkpoint is the progress of a job.
type checkpoint struct {
	Format int    `json:"format"`
	Writer int64  `json:"writer"` // random, so that no two versions are equal
	Steps  int    `json:"steps"`  // the finished calls of Step and Visit
	Number uint32 `json:"number"` // of the collection that the next one visits; 0: it has not begun
	After  []byte `json:"after"`  // its position: the last ID that it has visited

	Done    uint64                `json:"done"`
	Total   uint64                `json:"total"`
	Values  map[string]uint64     `json:"values"`
	Skipped []api.SkippedDocument `json:"skipped"`

	// Numbers has the collections that the job follows, by the names in its arguments.
	Numbers map[string]uint32 `json:"numbers,omitempty"`

	// Leases are stored before they are placed, so that whichever runner ends the job ends them all.
	Leases []jobLease `json:"leases"`

	// State is set when the outcome is decided, before the catalog has it.
	State   string   `json:"state"`
	Code    api.Code `json:"code"`
	Message string   `json:"message"`
}

func (c *checkpoint) encode() []byte {
	c.Format = checkpointFormat
	b, _ := doc.Form2.Marshal(c) // its strings are valid UTF-8, and its numbers below 2^63
	return b
}

func decodeCheckpoint(b doc.Raw) (c checkpoint, err error) {
	if len(b) == 0 {
		return c, nil
	}
	if err = b.Decode(&c); err != nil {
		return checkpoint{}, api.Refuse(api.CodeInternal, "the job's checkpoint is damaged: %v", err)
	}
	if c.Format != checkpointFormat {
		return checkpoint{}, api.Refuse(api.CodeUnsupported, "the job's checkpoint has format %d (upgrade this node)", c.Format)
	}
	return c, nil
}

func (c *checkpoint) clone() checkpoint {
	next := *c
	next.Values, next.Skipped = maps.Clone(c.Values), slices.Clip(c.Skipped)
	return next
}

// movedRecord is the body of a home record whose checkpoint is elsewhere.
type movedRecord struct {
	Format  int    `json:"format"`
	MovedTo string `json:"movedTo"`
}

// jobRecord is the document with the checkpoint, as this attempt last read or wrote it.
type jobRecord struct {
	id        string
	body      []byte // nil: it does not exist
	storedAt  time.Time
	committed uint64 // the timestamp of body, if this attempt wrote it
	// settled says that the last commit succeeded in one shard group, and so has left no lock.
	settled bool
}

// claim loads the checkpoint and writes it again, which fences off earlier runners.
func (j *Job) claim(ctx context.Context) error {
	if !j.e.HasCollection(api.SessionRecords) {
		if err := j.e.Own().EnsureCollection(ctx, api.SessionRecords, api.SessionRecordsOptions); err != nil {
			return err
		}
	}
	err := j.loadRecord(ctx)
	switch {
	case err != nil:
		return err
	case j.record.body != nil:
		j.progress, err = decodeCheckpoint(j.record.body)
	default:
		j.progress, err = decodeCheckpoint(j.Entry.Checkpoint)
	}
	if err != nil {
		return err
	}
	j.leases = j.progress.Leases
	maps.Copy(j.numbers, j.progress.Numbers)
	return j.store(ctx, j.progress)
}

// loadRecord reads the record that has the checkpoint.
func (j *Job) loadRecord(ctx context.Context) error {
	j.record = jobRecord{id: j.Key}
	d, err := j.e.Own().Document(ctx, api.SessionRecords, j.Key)
	if d == nil {
		return err
	}
	var home movedRecord
	if doc.Raw(d.Body).Decode(&home) == nil && home.Format == movedFormat {
		d, err = j.e.Own().Document(ctx, api.SessionRecords, home.MovedTo)
	}
	switch {
	case err != nil:
		return err
	case d == nil: // it has moved again
		return ErrReplaced
	}
	j.record = jobRecord{id: d.ID, body: d.Body}
	return nil
}

// recordBeside returns the ID of a record in the shard group of a document.
func (j *Job) recordBeside(c *placement.Collection, id string) string {
	v := j.e.Opts.Placement.View()
	if v.Level < placement.Level5 {
		return j.Key
	}
	p := router.PartitionOf(v, c, id)
	current := placement.PartitionID(api.Partition(api.SessionRecords, "/", j.record.id, v.Partitions()))
	if v.Owner(current) == v.Owner(p) {
		return j.record.id
	}
	return j.e.records.prefixOf(uint32(p), len(v.Owners)) + "/" + j.Key
}

// store commits a checkpoint alone, as the node: the submitter may have lost its permissions.
func (j *Job) store(ctx context.Context, next checkpoint) error {
	return j.commit(ctx, j.e.NewSession(nil).Begin(session.Options{}), next, j.Key)
}

// commit commits a transaction together with the next checkpoint, in the record with this ID.
func (j *Job) commit(ctx context.Context, tx *session.Tx, next checkpoint, id string) error {
	defer tx.Rollback(ctx)
	next.Writer, next.Leases, next.Numbers = rand.Int64(), j.leases, j.numbers
	body := next.encode()
	if !mutant.On(mutant.VisitUnfenced) {
		if err := j.dependOnRecord(ctx, tx); err != nil {
			return err
		}
	}
	if _, err := tx.Write(ctx, api.SessionRecords, api.WriteItem{Op: api.OpPut, ID: id, Body: body}); err != nil {
		return err
	}
	if id != j.record.id {
		if err := j.moveRecord(ctx, tx, id); err != nil {
			return err
		}
	}
	j.record.settled = false
	reply, err := tx.Commit(ctx)
	if err != nil {
		return err
	}
	j.record = jobRecord{id: id, body: body, storedAt: time.Now(), committed: reply.Time, settled: reply.Cost.Groups == 1}
	j.advance(next)
	return nil
}

// moveRecord adds the other writes of a transaction that puts the checkpoint into another record.
func (j *Job) moveRecord(ctx context.Context, tx *session.Tx, to string) error {
	var items []api.WriteItem
	if j.record.id != j.Key {
		// The read resolves the previous move, as in dependOnRecord.
		if _, err := j.e.Own().Document(ctx, api.SessionRecords, j.Key); err != nil {
			return err
		}
		if !mutant.On(mutant.CheckpointLeftBehind) {
			items = append(items, api.WriteItem{Op: api.OpDelete, ID: j.record.id})
		}
	}
	if to != j.Key {
		home, _ := doc.Form2.Marshal(movedRecord{Format: movedFormat, MovedTo: to}) // cannot fail
		items = append(items, api.WriteItem{Op: api.OpPut, ID: j.Key, Body: home})
	}
	_, err := tx.Write(ctx, api.SessionRecords, items...)
	return err
}

// dependOnRecord makes a commit fail unless the record is as this attempt wrote it. The read also resolves
// the previous commit, whose lock would otherwise cause a conflict.
func (j *Job) dependOnRecord(ctx context.Context, tx *session.Tx) (err error) {
	var d *api.Document
	switch r := &j.record; {
	case r.body == nil:
		if d, err = tx.Get(ctx, api.SessionRecords, r.id); err == nil && d != nil {
			return ErrReplaced
		}
		return err
	case r.settled:
		return tx.Depend(api.SessionRecords, &api.Document{ID: r.id, Body: r.body, UpdatedAt: r.committed})
	}
	if d, err = j.e.Own().Document(ctx, api.SessionRecords, j.record.id); err != nil {
		return err
	}
	if d == nil || !bytes.Equal(d.Body, j.record.body) {
		return ErrReplaced
	}
	return tx.Depend(api.SessionRecords, d)
}
