package client

import (
	"context"

	"github.com/impossibledb/idb/client/api"
)

// SetAudit says which uses of a collection are recorded in the audit log from now on: AuditReads,
// AuditWrites, both or (0) none.
func (db *DB) SetAudit(ctx context.Context, collection string, a Audited) error {
	var info CollectionInfo
	return db.controlNamed(ctx, "audit", collection, api.KindSetAudit, &api.SetAuditRequest{Collection: collection, Audited: a, RequestID: db.NewRequestID()}, &info)
}

// AuditPage reads audit records of one group from a number on: of group 0 logins, refusals and
// administration, of each shard group reads and writes of its documents. Package client/audit takes
// the page's records apart, and verifies them.
func (db *DB) AuditPage(ctx context.Context, group uint32, from uint64, maxBytes uint32) (*AuditPage, error) {
	return request[AuditPage](ctx, db, "audit", api.KindAudit, &api.AuditRequest{Group: group, From: from, MaxBytes: maxBytes})
}
