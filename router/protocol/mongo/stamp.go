package mongo

import (
	"sync/atomic"
	"time"

	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/router/engine/pipeline"
)

// lastStamp is the last of MongoDB's timestamps that was given, as seconds and a counter.
var lastStamp atomic.Uint64

// nextStamp is the time now, as no other call of this process has it.
func nextStamp() doc.MongoTime {
	for {
		last := lastStamp.Load()
		next := max(uint64(time.Now().Unix())<<32, last) + 1
		if lastStamp.CompareAndSwap(last, next) {
			return doc.MongoTime{Seconds: uint32(next >> 32), Counter: uint32(next)}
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
