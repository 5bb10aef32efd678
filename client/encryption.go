package client

import (
	"context"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
)

// NodeEncryption says how many bytes of a node's files are under which key.
type NodeEncryption = api.NodeEncryption

// EncryptionStatus describes encryption at rest on every node. A node that does not respond has an Error.
func (db *DB) EncryptionStatus(ctx context.Context) ([]NodeEncryption, error) {
	var reply api.EncryptionReply
	err := db.control(ctx, "encryption status", api.KindEncryption, &api.EncryptionRequest{}, &reply)
	return reply.Nodes, err
}

// RotateKeys starts a job in which every encrypted node reloads its master key, creates a data key, rewrites
// its files and deletes its older data keys. WaitJob waits for it. If a job with this ID exists, nothing is
// started.
func (db *DB) RotateKeys(ctx context.Context, jobID string) (JobInfo, error) {
	return db.SubmitJob(ctx, JobSubmission{ID: jobID, Kind: api.JobRotate, Args: doc.AppendMapHead(nil, 0)})
}
