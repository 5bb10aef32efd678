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
// that is written while it runs, or whose earlier version a schema, a reference or a unique index now rejects.
func (c *Collection) Revert(ctx context.Context, o RevertOptions) (JobInfo, error) {
	return c.db.Revert(ctx, []string{c.name}, o)
}

// Revert is Collection.Revert for several collections in one job, so that the references between them are
// satisfied. More than one needs cluster level 5.
func (db *DB) Revert(ctx context.Context, collections []string, o RevertOptions) (JobInfo, error) {
	if len(collections) == 0 {
		return JobInfo{}, refused(api.CodeBadRequest, "revert", "", "", "name at least one collection")
	}
	args := api.RevertArgs{Collection: collections[0], Others: collections[1:], To: uint64(o.To), Job: o.Job, DryRun: o.DryRun}
	if o.Where != nil {
		var err error
		if args.Where, err = encode(o.Where); err != nil {
			return JobInfo{}, badDocument(err, "revert", args.Collection, "")
		}
	}
	return db.submit(ctx, o.ID, api.JobRevert, args)
}

func (db *DB) submit(ctx context.Context, id, kind string, args any) (JobInfo, error) {
	raw, err := doc.Form2.Marshal(args)
	if err != nil {
		return JobInfo{}, badDocument(err, kind, "", "")
	}
	return db.SubmitJob(ctx, JobSubmission{ID: id, Kind: kind, Args: raw})
}
