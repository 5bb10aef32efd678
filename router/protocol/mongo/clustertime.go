package mongo

import (
	"cmp"
	"context"

	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/txn/hlc"
)

// MongoDB's cluster time is the database's timestamp in other words: both have 64 bits and the same
// order. So a client may read the past by a time of day, or by what an answer has told.
//
//	cluster time  seconds | milliseconds of the second and counter
//	timestamp     milliseconds | counter of 16 bits

func clusterTime(ts hlc.Timestamp) doc.MongoTime {
	millis := uint64(ts) >> 16
	return doc.MongoTime{Seconds: uint32(millis / 1000), Counter: uint32(millis%1000<<16 | uint64(ts)&0xffff)}
}

func timestampOf(t doc.MongoTime) hlc.Timestamp {
	millis := uint64(t.Seconds)*1000 + min(uint64(t.Counter>>16), 999)
	return hlc.Timestamp(millis<<16 | uint64(t.Counter)&0xffff)
}

// readPast finds the time at which a command reads: the client has said it, or it wants to know it
// for the next commands of a snapshot session.
func (c *call) readPast(ctx context.Context) error {
	concern := c.get("readConcern")
	if at, ok := fieldOf(concern, "atClusterTime").MongoTime(); ok {
		c.at = timestampOf(at)
		return nil
	}
	if level, _ := fieldOf(concern, "level").Str(); level != "snapshot" || c.has("autocommit") {
		return nil
	}
	at, err := c.engine.ReadTimestamp(ctx, true)
	c.at = at
	return err
}

// tellTime ends a response with two times that drivers send back. operationTime is that of the command's last
// change event, or now if it has changed nothing. Nothing here relies on what drivers send, so the signature is empty.
func (c *call) tellTime(r *reply) {
	if c.session.key == "" {
		return
	}
	now := max(c.s.o.Engine.Opts.Clock.Now(), c.session.written)
	r.timestamp("operationTime", clusterTime(cmp.Or(c.session.written, now)))
	r.document("$clusterTime")
	r.timestamp("clusterTime", clusterTime(now))
	r.document("signature")
	r.binary("hash", noHash[:])
	r.int64("keyId", 0)
	r.end()
	r.end()
}

var noHash [20]byte
