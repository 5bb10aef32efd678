package fsm

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"sync"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/index"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/txn"
)

// Apply holds all index entries that a log entry changes in memory, several times over. These limits apply to the
// entries of text and search indexes.
const (
	maxDocumentIndexBytes = 64 << 20  // of the entries that one document has
	maxCommandIndexBytes  = 128 << 20 // of the entries that a command with several documents adds and removes
	indexEntryOverhead    = 32        // of an entry, besides its key, its payload and its document's ID
)

var (
	documentIndexDetail = fmt.Sprintf("the document needs more than %d MiB in text and search indexes "+
		"(index less text, or lower maxGrams)", maxDocumentIndexBytes>>20)
	commandIndexDetail = fmt.Sprintf("the transaction changes more than %d MiB in the text and search indexes "+
		"of one shard group (split it)", maxCommandIndexBytes>>20)
)

// IndexWork is what applying a command will do to text and search indexes.
type IndexWork struct {
	// Bytes is the size of the entries that it changes. It is 0 only if no document has such an index.
	Bytes int
	// TooLarge is the limit that the command exceeds, or nil. The leader proposes its Rejection instead.
	TooLarge *txn.Conflict
}

// IndexWork measures a command against the applied state. The leader calls it before it proposes.
func (m *Machine) IndexWork(c *Command) (IndexWork, error) {
	meter := indexMeter{m: m, view: m.view.Load()}
	meter.collect(c)
	if len(meter.writes) == 0 {
		return IndexWork{}, nil
	}
	m.measuring.Lock()
	defer m.measuring.Unlock()
	stored := newestReader{m: m}
	work, err := meter.measure(&stored)
	return work, errors.Join(err, stored.close())
}

// indexMeter holds the state of one call of Machine.IndexWork.
type indexMeter struct {
	m       *Machine
	view    *view
	writes  []partitionWrite // to collections with text or search indexes
	decided bool             // the writes are intents of a committed transaction, which cannot be rejected
}

type partitionWrite struct {
	partition placement.PartitionID
	txn.Write
}

// collect finds the writes of a command that need to be measured.
func (x *indexMeter) collect(c *Command) {
	if w := c.Write; w != nil && x.analyzes(w.Collection) {
		op := txn.Op{Op: w.Item.Op, Body: w.Item.Body}
		if op.Op == api.OpRestore {
			key := ReadKey{Partition: w.Partition, Epoch: w.Epoch, Collection: w.Collection, ID: w.Item.ID}
			restored, _ := x.m.Get(key, At{Version: w.Item.RestoreVersion}, false) // Apply reports what is wrong
			op = txn.Op{Op: api.OpPut, Body: restored.Body}
		}
		x.add(w.Partition, txn.Write{Collection: w.Collection, ID: w.Item.ID, MaxBytes: w.MaxBytes, Ops: []txn.Op{op}})
	}
	t := c.Txn
	for p, part := range t.Parts() {
		for i := range part.Writes {
			if x.analyzes(part.Writes[i].Collection) {
				x.add(p, part.Writes[i])
			}
		}
	}
	x.decided = t != nil && (t.Confirm != nil || t.Resolve != nil && t.Resolve.Commit)
	if !x.decided {
		return
	}
	x.m.locks.mu.RLock()
	defer x.m.locks.mu.RUnlock()
	if h := x.m.locks.table.prepared[txnKey{t.Partition, t.ID}]; h != nil {
		for i := range h.rec.Intents {
			if n := &h.rec.Intents[i]; x.analyzes(n.Collection) {
				put := txn.Op{Op: api.OpPut, Body: n.Body}
				x.add(t.Partition, txn.Write{Collection: n.Collection, ID: n.ID, Ops: []txn.Op{put}})
			}
		}
	}
}

func (x *indexMeter) add(p placement.PartitionID, w txn.Write) {
	x.writes = append(x.writes, partitionWrite{p, w})
}

func (x *indexMeter) analyzes(c placement.CollectionID) bool {
	set := x.view.indexes.Get(c)
	return set != nil && slices.ContainsFunc(set.list, isAnalyzed)
}

func isAnalyzed(x *groupIndex) bool {
	_, ok := x.Derived().(index.Analyzer)
	return ok
}

// keyBufferPool saves a bulk write from growing large buffers for each of its documents.
var keyBufferPool = sync.Pool{New: func() any {
	return &keyBuffers{old: index.Keys{Limit: maxDocumentIndexBytes}, now: index.Keys{Limit: maxDocumentIndexBytes}}
}}

// measure stops at the first write that exceeds a limit.
func (x *indexMeter) measure(stored *newestReader) (work IndexWork, err error) {
	for i := range x.writes {
		w := &x.writes[i]
		row, _, err := stored.newest(w.partition, w.Collection, w.ID)
		if err != nil {
			return work, err
		}
		body := x.bodyAfter(&w.Write, row.Body)
		documentBytes, changed := measureVersion(x.view.indexes.Get(w.Collection).list, w.ID, row.Body, body)
		work.Bytes += indexEntryOverhead + changed
		var detail string
		switch {
		case x.decided:
			continue
		case documentBytes > maxDocumentIndexBytes:
			detail = documentIndexDetail
		case work.Bytes > maxCommandIndexBytes && len(x.writes) > 1: // a single document can always be deleted
			detail = commandIndexDetail
		default:
			continue
		}
		tooLarge := &txn.Conflict{Code: api.CodeDocumentTooLarge, Collection: w.Collection, ID: w.ID, Detail: detail}
		return IndexWork{TooLarge: tooLarge}, nil
	}
	return work, nil
}

// measureVersion returns the size of a version's entries in the text and search indexes of a list, and of the
// entries that change from the version before. It stops once the first size exceeds maxDocumentIndexBytes.
func measureVersion(indexes []*groupIndex, id string, before, after doc.Raw) (all, changed int) {
	if !slices.ContainsFunc(indexes, func(x *groupIndex) bool { return isAnalyzed(x) && !x.Unchanged(before, after) }) {
		return 0, 0
	}
	buf := keyBufferPool.Get().(*keyBuffers)
	defer keyBufferPool.Put(buf)
	for _, x := range indexes {
		if !isAnalyzed(x) || all > maxDocumentIndexBytes {
			continue
		}
		x.KeysOf(&buf.old, id, before)
		x.KeysOf(&buf.now, id, after)
		size, difference := entryBytes(&buf.old, &buf.now, len(id)+indexEntryOverhead)
		all += size
		changed += difference
	}
	return all, changed
}

// bodyAfter returns the result of applying a write to a stored body. It ignores the write's conditions.
func (x *indexMeter) bodyAfter(w *txn.Write, body doc.Raw) doc.Raw {
	for _, op := range w.Ops {
		switch op.Op {
		case api.OpUpdate, api.OpUpsert:
			changed, failure := evaluate(body, op.Body, x.m.Clock(), limits(w.MaxBytes, x.view.level))
			if failure == nil { // Apply reports the failure
				body = changed
			}
		case api.OpDelete:
			body = nil
		default:
			body = op.Body
		}
	}
	return body
}

// entryBytes returns the size of all new entries of a document, and of those that applier.changeKeys writes.
func entryBytes(before, after *index.Keys, overhead int) (all, changed int) {
	old, i := before.List(), 0
	for j, key := range after.List() {
		for ; i < len(old) && bytes.Compare(old[i], key) < 0; i++ {
			changed += len(old[i]) + overhead
		}
		size := len(key) + len(after.Payload(j)) + overhead
		all += size
		stays := i < len(old) && bytes.Equal(old[i], key)
		if !stays || !bytes.Equal(before.Payload(i), after.Payload(j)) {
			changed += size
		}
		if stays {
			i++
		}
	}
	for _, key := range old[i:] {
		changed += len(key) + overhead
	}
	return all, changed
}
