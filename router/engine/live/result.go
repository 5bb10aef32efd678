package live

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"

	"github.com/cespare/xxhash/v2"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm/cow"
	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/fsm/query"
	"github.com/impossibledb/idb/fsm/scan"
	"github.com/impossibledb/idb/router/memory"
)

// Limits of one result.
const (
	maxRows      = 100_000
	maxBytes     = 64 << 20
	minSpareRows = 16
	maxSpareRows = 1000
)

// entry identifies a row without keeping its document in memory. A group's ID is its key.
type entry struct {
	scan.Position
	digest uint64
}

func (e *entry) size() int { return len(e.Key) + len(e.ID) + 64 }

// row is a document or a group as clients get it. It never changes.
type row struct {
	*entry
	doc api.Document
}

func (r *row) size() int { return r.entry.size() + len(r.doc.Body) + 128 }

type group struct {
	state *query.GroupState
	row   *row // nil: none was computed yet
	bytes int
}

// result is the state of a query at one timestamp. It is for one goroutine at a time.
//
// Invariant: order has every match up to bound, and rows has the same entries.
type result struct {
	q     *liveQuery
	order tree
	rows  cow.Map[string, *row] // by the ID of the entry
	bound *entry                // nil: it has all matches

	groups  map[string]*group
	touched map[string]*group // their rows are out of date until settle

	changed bool // what clients see may have changed
	bytes   int
	pool    *memory.Pool
	charged int
}

func newResult(q *liveQuery, pool *memory.Pool) *result {
	r := &result{q: q, pool: pool}
	if q.group != nil {
		r.groups, r.touched = map[string]*group{}, map[string]*group{}
	}
	return r
}

// change is a write as one query sees it.
type change struct{ before, after match }

// apply edits the result. The caller calls settle after the last change of a commit, or of several.
func (r *result) apply(ctx context.Context, c change) *api.Error {
	if d := c.before.doc; d != nil {
		if err := r.remove(d); err != nil {
			return r.q.failed(scan.ShowID(d.ID), err)
		}
	}
	if d := c.after.doc; d != nil {
		if err := r.add(ctx, c.after); err != nil {
			return r.q.failed(scan.ShowID(d.ID), err)
		}
	}
	return r.charge()
}

func (r *result) remove(d *api.Document) error {
	if r.q.group != nil {
		return r.regroup(d, (*query.GroupState).Remove)
	}
	at, err := r.position(d.ID, d)
	if err == nil {
		r.delete(at)
	}
	return err
}

func (r *result) add(ctx context.Context, m match) error {
	if r.q.group != nil {
		return r.regroup(m.doc, (*query.GroupState).Add)
	}
	at, err := r.position(m.doc.ID, m.doc)
	if err != nil || r.bound != nil && at.Compare(r.bound.Position) > 0 && !mutant.On(mutant.LiveWindowUnbounded) {
		return err
	}
	if _, err := r.insert(ctx, at, m); err != nil {
		return err
	}
	needed, kept := r.q.window()
	for kept > 0 && r.order.len() > needed && (r.order.len() > kept || r.bytes > maxBytes/2) {
		r.delete(r.order.last().Position)
		r.bound = r.order.last()
	}
	return nil
}

func (r *result) regroup(d *api.Document, update func(*query.GroupState, query.GroupRow)) error {
	row, err := r.q.group.Row(d.Body, scan.MetaOf(d))
	if err != nil {
		return err
	}
	g := r.groups[row.Key]
	if g == nil {
		g = &group{state: r.q.group.NewGroup()}
		r.groups[row.Key] = g
	}
	update(g.state, row)
	size := g.state.Size() + len(row.Key)
	r.bytes += size - g.bytes
	g.bytes, r.touched[row.Key] = size, g
	return nil
}

func (r *result) position(id string, d *api.Document) (at scan.Position, err error) {
	if at.ID = id; r.q.sort != nil {
		at.Key, err = r.q.sort.AppendKey(nil, d.Body, scan.MetaOf(d))
	}
	return at, err
}

func (r *result) insert(ctx context.Context, at scan.Position, m match) (_ *row, err error) {
	x := &row{entry: &entry{Position: at}, doc: *m.doc}
	if r.q.fields == nil {
		x.doc.Body = bytes.Clone(m.doc.Body) // it is part of a page
	} else if x.doc.Body, err = r.q.fields.ShowContext(ctx, nil, m.doc.Body, scan.MetaOf(m.doc), m.element); err != nil {
		return nil, err
	}
	x.digest = r.q.digestOf(x)
	r.put(x)
	return x, nil
}

func (r *result) put(x *row) {
	i, _ := r.order.search(x.Position)
	r.order.insert(i, x.entry)
	r.rows.Set(x.ID, x)
	r.edited(i, x.size())
}

func (r *result) delete(at scan.Position) {
	if i, found := r.order.search(at); found != nil {
		r.edited(i, -r.rows.Get(at.ID).size())
		r.order.delete(i)
		r.rows.Delete(at.ID)
	}
}

func (r *result) edited(index, bytes int) {
	r.bytes += bytes
	if q := r.q.find; q.Limit == 0 || uint64(index) < q.Skip+q.Limit {
		r.changed = true
	}
}

// digestOf is the same on every node, so that a client can resume anywhere.
func (q *liveQuery) digestOf(x *row) uint64 {
	version, updatedAt := x.doc.Version, x.doc.UpdatedAt
	if q.rules.ConcealsFields() { // a change of only such fields causes no update
		version, updatedAt = 0, 0
	}
	head := make([]byte, 0, 128)
	for _, n := range [...]uint64{xxhash.Sum64(x.Key), xxhash.Sum64String(x.ID), xxhash.Sum64(x.doc.Body), version, x.doc.CreatedAt, updatedAt} {
		head = binary.BigEndian.AppendUint64(head, n)
	}
	return xxhash.Sum64(head)
}

// settle computes the rows of the groups that have changed.
func (r *result) settle(ctx context.Context) *api.Error {
	for key, g := range r.touched {
		if g.row != nil {
			r.delete(g.row.Position)
		}
		if g.state.Empty() {
			r.bytes -= g.bytes
			delete(r.groups, key)
			continue
		}
		d := &api.Document{Body: g.state.Result()}
		at, err := r.position(key, d)
		if err == nil {
			g.row, err = r.insert(ctx, at, match{d, -1})
		}
		if err != nil {
			return r.q.failed("a group", err)
		}
	}
	if len(r.touched) > 0 {
		r.touched = map[string]*group{} // a cleared map keeps its size
	}
	return r.charge()
}

// exhausted reports whether the result lacks rows that only a read can supply.
func (r *result) exhausted() bool {
	needed, _ := r.q.window()
	return r.bound != nil && r.order.len() < needed
}

// charge enforces the limits, and brings the charge to the node's budget up to date.
func (r *result) charge() *api.Error {
	name := r.q.find.Collection
	if _, kept := r.q.window(); r.bytes > maxBytes || kept == 0 && max(r.order.len(), len(r.groups)) > maxRows {
		return api.Refuse(api.CodeQueryTooLarge, "%s: the result of a live query has at most %d documents or groups, and %d MiB (add a limit, a filter or a projection)", name, maxRows, maxBytes>>20)
	}
	if more := int64(r.bytes - r.charged); more <= 0 {
		r.pool.Release(-more)
	} else if !r.pool.Try(more) {
		return errNoMemory(name)
	}
	r.charged = r.bytes
	return nil
}

func errNoMemory(collection string) *api.Error {
	return api.Refuse(api.CodeQueryTooLarge, "%s: live queries use all the memory that the node has for them (close some, or make their results smaller)", collection)
}

// release ends the charge. A nil result has none.
func (r *result) release() {
	if r != nil {
		r.pool.Release(int64(r.charged))
		r.charged = 0
	}
}

// snapshot is what clients see of a result. Its rows never change.
type snapshot struct {
	*baseline
	rows    cow.Map[string, *row] // has those of the baseline
	patches map[*node]*patchList  // guarded by Manager.mu; by the list that they apply to
}

// baseline describes a result that a client has. Subscriptions that got the same snapshot share it.
type baseline struct {
	entries *node
	digest  uint64
	bytes   int64
	holders int // guarded by Manager.mu
}

func (r *result) snapshot() *snapshot {
	q := r.q.find
	entries := r.order.freeze(int(q.Skip), cmp.Or(int(q.Limit), r.order.len()))
	sums, rows := entries.sums(), r.rows
	r.rows = rows.Clone()
	b := &baseline{entries: entries, digest: max(sums.digest, 1), bytes: int64(sums.bytes)}
	return &snapshot{baseline: b, rows: rows, patches: map[*node]*patchList{}}
}
