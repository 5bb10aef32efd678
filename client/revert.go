package client

import (
	"context"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
)

// RevertOptions say which changes of a collection to undo.
type RevertOptions struct {
	// To is the timestamp whose versions are written again. Its history must still be retained.
	To Timestamp
	// Where selects the documents that match it now, or did at To. nil: all.
	Where any
	// Job undoes only the writes of the submitted job with this ID. To is then its SubmittedAt.
	Job string
	// DryRun counts the documents and writes nothing.
	DryRun bool
	// ID names the revert's own job, so that it can be submitted again safely. Empty: a generated one.
	ID string
}

// Revert submits a job that restores changed and deleted documents, and deletes inserted ones. WaitJob
// returns its values "restored", "reinserted", "deleted" and "skipped". The job skips and lists a document
// that is written while it runs, or whose earlier version a schema or a unique index now rejects.
func (c *Collection) Revert(ctx context.Context, o RevertOptions) (JobInfo, error) {
	args := api.RevertArgs{Collection: c.name, To: uint64(o.To), Job: o.Job, DryRun: o.DryRun}
	if o.Where != nil {
		var err error
		if args.Where, err = encode(o.Where); err != nil {
			return JobInfo{}, badDocument(err, "revert", c.name, "")
		}
	}
	return c.db.submit(ctx, o.ID, api.JobRevert, args)
}

func (db *DB) submit(ctx context.Context, id, kind string, args any) (JobInfo, error) {
	raw, err := doc.Form2.Marshal(args)
	if err != nil {
		return JobInfo{}, badDocument(err, kind, "", "")
	}
	return db.SubmitJob(ctx, JobSubmission{ID: id, Kind: kind, Args: raw})
}
