package mongo

import (
	"sync/atomic"
	"time"

	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/router/engine/pipeline"
	"github.com/impossibledb/idb/txn/hlc"
)

// lastStamp is the last of MongoDB's timestamps that was given, as an hlc.Timestamp.
var lastStamp atomic.Uint64

// nextStamp is the time now, as no other call of this process has it.
func nextStamp() doc.MongoTime {
	for {
		last := lastStamp.Load()
		next := max(uint64(hlc.FromMillis(time.Now().UnixMilli())), last) + 1
		if lastStamp.CompareAndSwap(last, next) {
			return clusterTime(hlc.Timestamp(next))
		}
	}
}

// stamped is a document in which empty timestamps at the top have become the time now, as
// MongoDB's clients expect of an insert.
func stamped(d doc.Raw) doc.Raw {
	for it := d.Iter(); it.Next(); {
		if t, ok := it.Value().MongoTime(); ok && t == (doc.MongoTime{}) && string(it.Key()) != doc.FieldID {
			d = pipeline.SetField(d, string(it.Key()), doc.AppendMongoTime(nil, nextStamp()))
		}
	}
	return d
}
