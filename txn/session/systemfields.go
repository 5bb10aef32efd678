package session

import (
	"bytes"
	"context"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
)

// A put keeps the creation time of the stored document, and continues its versions. A write by filter knows both
// from its query. A put by ID reads nothing, so that it cannot conflict, until a query names one of these fields.

// noteMatched gives the documents that a write by filter was the first to write their stored system fields. first is
// the position of its first write.
func (c *collection) noteMatched(matched []api.Document, first uint32) {
	for i := range matched {
		d := &matched[i]
		if p, written := c.writes.get(d.ID); written && p.position >= first && !p.recreated {
			p.storedVersion, p.storedCreated = d.Version, d.CreatedAt
			p.evaluated = p.evaluated && c.reads.has(d.ID)
		}
	}
}

// readReplacedLocked reads the documents that puts have replaced unread, if a query may depend on their system fields.
func (tx *Tx) readReplacedLocked(ctx context.Context, c *collection, req *api.FindRequest, own []*pendingDoc) error {
	if len(own) == 0 || !namesKeptFields(req) {
		return nil
	}
	var ids []string
	for _, p := range own {
		if p.items[0].Op != api.OpInsert && p.items[0].Op != api.OpDelete && p.storedVersion == 0 && !c.reads.has(p.id) {
			ids = append(ids, p.id)
			p.evaluated = false
		}
	}
	return tx.readLocked(ctx, c, ids)
}

func namesKeptFields(req *api.FindRequest) bool {
	for _, part := range [][]byte{req.Filter, req.Sort, req.Fields, req.Update, req.Group, []byte(req.Field)} {
		if bytes.Contains(part, []byte(doc.FieldCreatedAt)) || bytes.Contains(part, []byte(doc.FieldVersion)) {
			return !req.Foreign
		}
	}
	return false
}

// Committed returns the Document of a write's result with the times of its commit.
func (w *FilterWrite) Committed(r *Result) *api.Document {
	isUpsert := r.UpsertedID != ""
	if w.Return != ReturnNew || r.Document == nil || r.Modified == 0 && !isUpsert {
		return r.Document
	}
	d := *r.Document
	d.UpdatedAt = uint64(r.Timestamp)
	if isUpsert {
		d.CreatedAt = d.UpdatedAt
	}
	return &d
}
