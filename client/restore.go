package client

import (
	"context"

	"github.com/impossibledb/idb/client/api"
)

// Restored makes a Put or an Insert write a document that comes from a backup: it keeps its
// _version and _createdAt. If the collection has already used that version for the ID, the
// document gets the next unused one. The write needs cluster level 4 and the permission to manage
// the collection, and cannot be part of a transaction.
func Restored(version uint64, createdAt Timestamp) WriteOption {
	return WriteOption{kind: optRestored, version: version, createdAt: max(createdAt, 1)}
}

// AccessRevisions returns the earlier states of users, roles and providers, with their
// credentials, for a backup. It needs the same permission as ExportAccess.
func (db *DB) AccessRevisions(ctx context.Context) (api.Revisions, error) {
	reply, err := db.access(ctx, api.AccessRequest{Change: api.AccessExport})
	return reply.Revisions, err
}

// IndexOf converts an index of the protocol.
func IndexOf(x api.IndexInfo) Index { return newIndexInfo(&x).Index }
