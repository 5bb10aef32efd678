package client

import (
	"context"
	"time"

	"github.com/impossibledb/idb/client/api"
)

// Report fetches a part of what explains a node's behaviour: api.ReportLog and the constants beside
// it. length is how long a profile of the processors takes.
func (db *DB) Report(ctx context.Context, node, part string, length time.Duration) ([]byte, error) {
	var reply api.ReportReply
	err := db.control(ctx, "report", api.KindReport, &api.ReportRequest{Node: node, Part: part, Millis: uint32(length.Milliseconds())}, &reply)
	return reply.Data, err
}

// Record begins, continues or ends a recording of what clients send to a node, and what they get.
func (db *DB) Record(ctx context.Context, req api.RecordRequest) (*api.RecordPage, error) {
	return request[api.RecordPage](ctx, db, "record", api.KindRecord, &req)
}
