package links

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm/merge"
	"github.com/impossibledb/idb/router/engine/hook"
)

// A commit ends after the transaction that reaches batchDocs or batchBytes, and within one at maxDocs or
// maxBytes. Its target reads each document, and writes it and its state, in one transaction.
const (
	batchDocs, batchBytes = 500, 1 << 20
	maxDocs, maxBytes     = 3000, 4 << 20
	// recordOverhead bounds what a record has besides its state.
	recordOverhead = 2 << 10
)

// entry is the state of one document in a batch.
type entry struct {
	stateRecord
	state     merge.State
	accounted uint64 // the stored state has the document's writes up to this timestamp
	storedAt  uint64 // the timestamp of the record; 0: there is none
	remove    bool   // the commit deletes the record
	group     *group // nil: the commit does not change it
}

// group is a set of changes that peers must apply together. A batch stores only the last state of a
// document, so transactions that write the same document become one group.
type group struct {
	number uint32
	into   *group
}

func (g *group) root() *group {
	for g.into != nil {
		g = g.into
	}
	return g
}

// batch builds the commits of a runner, during one turn.
type batch struct {
	r        *runner
	progress progress
	entries  map[string]*entry // by stateKey

	// The next commit.
	origin    hook.Origin   // Link, Mirror or Standby
	id        api.RequestID // zero: a new one; otherwise it holds locks
	changed   []string      // keys of entries
	bytes     int
	groups    uint32
	records   map[string][]byte // writes of api.LinkRecords; nil deletes
	documents []api.TxnCollection
}

func (r *runner) newBatch() *batch {
	return &batch{r: r, origin: hook.Link, progress: r.progress.clone(), entries: map[string]*entry{}, records: map[string][]byte{}}
}

// load reads the entries of some keys.
func (b *batch) load(ctx context.Context, keys []string) error {
	keys = slices.Compact(slices.Sorted(slices.Values(keys)))
	docs, err := b.r.db.Get(ctx, api.LinkStates, keys, 0)
	if err != nil {
		return err
	}
	for i, key := range keys {
		if b.entries[key], err = entryOf(docs[i]); err != nil {
			return err
		}
	}
	return nil
}

// entryOf decodes a state record, which may be nil.
func entryOf(d *api.Document) (*entry, error) {
	e := new(entry)
	if d == nil {
		return e, nil
	}
	err := decode(d, &e.stateRecord)
	if err == nil {
		e.state, err = merge.Decode(e.State)
	}
	e.accounted, e.storedAt = cmp.Or(e.At, d.UpdatedAt), d.UpdatedAt
	return e, err
}

func (b *batch) newGroup() *group {
	b.groups++
	return &group{number: b.groups}
}

// change adds an entry to the next commit. Peers get it only if setState follows.
func (b *batch) change(key string, g *group) *entry {
	e := b.entries[key]
	if e.group == nil {
		b.changed = append(b.changed, key)
		e.At, e.Unchanged = e.accounted, true
	} else if earlier := e.group.root(); earlier != g.root() {
		earlier.into = g.root()
	}
	e.group = g
	return e
}

// setState gives an entry another state. It reports whether that fits a record.
func (b *batch) setState(e *entry, state merge.State) bool {
	encoded := state.Append(nil)
	if len(encoded) > min(maxBytes, int(b.r.e.MaxDocument())-recordOverhead) {
		return false
	}
	e.state, e.State, e.Unchanged, e.From, e.Holders, e.Deleted = state, encoded, false, "", nil, 0
	if state.Body() == nil {
		e.Deleted = b.r.now()
	}
	b.bytes += len(encoded)
	return true
}

// commit writes the changes and the progress, unless another runner has written one.
func (b *batch) commit(ctx context.Context) error {
	r := b.r
	b.progress.Format = recordFormat
	records := api.TxnCollection{
		Name: api.LinkRecords, Number: uint32(r.records.ID), Reads: []api.TxnRead{{ID: progressID, At: r.storedAt}},
		Writes: []api.WriteItem{{Op: api.OpPut, ID: progressID, Body: encode(&b.progress)}},
	}
	for _, id := range slices.Sorted(maps.Keys(b.records)) {
		records.Writes = append(records.Writes, writeOf(id, b.records[id]))
	}
	req := &api.CommitRequest{
		ID: cmp.Or(b.id, r.db.NewRequestID()), Born: r.born, Attempt: 1, TimeoutMillis: b.timeoutMillis(), Locked: b.id != api.RequestID{},
		Label: []byte(b.origin.Label()), Collections: append([]api.TxnCollection{records}, b.documents...),
	}
	if writes := b.stateWrites(); len(writes) > 0 {
		req.Collections = append(req.Collections, api.TxnCollection{Name: api.LinkStates, Number: uint32(r.states.ID), Writes: writes})
	}
	reply, err := r.node.WithOrigin(b.origin).Backend().Commit(ctx, req, false)
	if err != nil {
		return err
	}
	r.progress, r.storedAt = b.progress.clone(), reply.Time
	r.captured.Store(r.progress.Captured)
	r.task.Advance(uint64(len(b.changed)))
	for _, key := range b.changed {
		e := b.entries[key]
		e.group, e.storedAt, e.accounted = nil, reply.Time, cmp.Or(e.At, reply.Time)
	}
	*b = batch{r: r, progress: b.progress, entries: b.entries, records: map[string][]byte{}}
	return nil
}

// timeoutMillis lets a standby commit a transaction that its primary has had a minute for. 0 is the default.
func (b *batch) timeoutMillis() uint32 {
	writes := 0
	for i := range b.documents {
		writes += len(b.documents[i].Writes)
	}
	if writes > pageDocs {
		return uint32(time.Minute.Milliseconds())
	}
	return 0
}

func (b *batch) stateWrites() (writes []api.WriteItem) {
	for _, key := range b.changed {
		e := b.entries[key]
		e.Transaction, e.Through = e.group.root().number, b.progress.through()
		if !e.remove {
			writes = append(writes, writeOf(key, encode(&e.stateRecord)))
		} else if e.storedAt != 0 {
			writes = append(writes, writeOf(key, nil))
		}
	}
	return writes
}

// writeOf returns a put, or a delete if the body is nil.
func writeOf(id string, body []byte) api.WriteItem {
	if body == nil {
		return api.WriteItem{Op: api.OpDelete, ID: id}
	}
	return api.WriteItem{Op: api.OpPut, ID: id, Body: body}
}
