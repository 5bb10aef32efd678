package exec

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"math"
	"slices"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/fsm/field"
	"github.com/impossibledb/idb/fsm/index"
	"github.com/impossibledb/idb/fsm/plan"
	"github.com/impossibledb/idb/fsm/query"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/txn"
)

const (
	// defaultLook is how many documents a group looks at for one request.
	defaultLook = 20_000
	// maxSortKey bounds what a document is sorted by. It is in cursors too.
	maxSortKey = 1 << 20
)

// lookTime is for how long a group looks for one request: a request that is given up stops soon,
// and a node that does not answer is told from one that works. Tests make it shorter.
var lookTime = 250 * time.Millisecond

// terms are a query, parsed.
type terms struct {
	filter *query.Filter
	sort   *query.Sort       // nil: by ID
	fields *query.Projection // nil: whole documents
	values *query.Values     // of WantDistinct
	group  *query.Grouping   // of WantGroups
	update *query.Update     // of WantChanged
}

// groupFind has a group look at its documents behind groupScan.after. The rest is
//
//	version u8 = 1 | length, a groupScan | want, documents to look at, most | keys and IDs of past and until | inside |
//	filter, sort, projection, values or $group, and update as package query writes them; empty: none |
//	the number of documents to leave out, their IDs | the indexes that may be used |
//	1, the number of documents to look up, their partitions and IDs; or 0: all documents
type groupFind struct {
	groupScan
	keys   []fsm.ReadKey // to look up, in order of their IDs; nil: all documents
	except []string      // IDs of documents to leave out, in order
	want   api.Want
	docs   int    // to look at; 0: defaultLook
	most   int    // of the first ones to answer with
	past   place  // only documents behind it are wanted
	until  place  // and only those before it; no ID: all
	inside string // of the first partition only documents behind this ID are left; empty: all

	filter, sort, fields, values, update []byte

	allowed allowedIndexes

	terms *terms // the query, if it need not be read
	// Of a look at several groups together (fsm.Joint); 0: it is at one.
	groups int
	share  int // of most, what each is likely to give
}

// groupFound is what a group found, and how far it has come.
type groupFound struct {
	gathered
	after string // the last ID that was looked at
	more  bool   // there are documents behind it
	// Partitions below passed are done with; 0: that is not how the group went on.
	passed placement.PartitionID
	inside string // and documents of the next one up to this ID; empty: none

	looked, keys, bytes uint64

	by foundBy
}

func (q *groupFind) encode() []byte {
	scan := q.groupScan.encode()
	b := binary.AppendUvarint([]byte{router.PeerVersion}, uint64(len(scan)))
	b = append(b, scan...)
	b = binary.AppendUvarint(binary.AppendUvarint(b, uint64(q.want)), uint64(q.docs))
	b = binary.AppendUvarint(b, uint64(q.most))
	b = appendParts(b, q.past.key, []byte(q.past.id), q.until.key, []byte(q.until.id), []byte(q.inside), q.filter, q.sort, q.fields, q.values, q.update)
	b = router.AppendStrings(binary.AppendUvarint(b, uint64(len(q.except))), q.except...)
	b = q.allowed.append(b)
	if q.keys == nil {
		return append(b, 0)
	}
	b = binary.AppendUvarint(append(b, 1), uint64(len(q.keys)))
	for i := range q.keys {
		b = router.AppendStrings(binary.AppendUvarint(b, uint64(q.keys[i].Partition)), q.keys[i].ID)
	}
	return b
}

func appendParts(b []byte, parts ...[]byte) []byte {
	for _, part := range parts {
		b = field.AppendBytes(b, part)
	}
	return b
}

func decodeGroupFind(b []byte) (*groupFind, *api.Error) {
	d := router.ReadPeer(b)
	part := func() []byte { return d.Bytes(len(d.B)) }
	scan, bad := decodeGroupScan(part())
	q := &groupFind{groupScan: *scan}
	q.want, q.docs = api.Want(d.Uvarint()), int(min(d.Uvarint(), 1<<30))
	q.most = int(min(d.Uvarint(), max(defaultFindDocs, skipDocs)))
	q.past.key, q.past.id = part(), string(part())
	q.until.key, q.until.id = part(), string(part())
	q.inside = string(part())
	q.filter, q.sort, q.fields, q.values, q.update = part(), part(), part(), part(), part()
	for range d.Count(1, txn.MaxItems) {
		q.except = append(q.except, d.Text(api.MaxIDBytes))
	}
	q.allowed = readAllowed(&d)
	if d.Uvarint() != 0 {
		q.keys = make([]fsm.ReadKey, d.Count(2, maxLookups)) // never nil
		for i := range q.keys {
			q.keys[i] = fsm.ReadKey{Partition: placement.PartitionID(d.Uvarint32()), Epoch: q.in.Epoch, Collection: q.in.Collection, ID: d.Text(api.MaxIDBytes)}
		}
	}
	if bad == nil {
		bad = router.Malformed(d.End(), "query")
	}
	return q, bad
}

// The answer is
//
//	version u8 = 1 | more, looked, keys, bytes, count, passed | after, inside | how it was found | number of keys, keys | ScanPages …
//
// with a document for every key; of distinct values the bodies are the values.
func (f *groupFound) encode() []byte {
	more := uint64(0)
	if f.more {
		more = 1
	}
	b := []byte{router.PeerVersion}
	for _, n := range []uint64{more, f.looked, f.keys, f.bytes, f.count, uint64(f.passed)} {
		b = binary.AppendUvarint(b, n)
	}
	b = f.by.append(appendParts(b, []byte(f.after), []byte(f.inside)))
	parts := f.parts()
	b = binary.AppendUvarint(b, uint64(len(f.found)+len(f.values)+len(parts)))
	docs := make([]api.Document, 0, len(f.found)+len(f.values)+len(parts))
	for i := range f.found {
		b = appendParts(b, f.found[i].key)
		docs = append(docs, f.found[i].doc)
	}
	for key, value := range f.values {
		b = appendParts(b, []byte(key))
		docs = append(docs, api.Document{Body: value})
	}
	for _, part := range parts {
		b = appendParts(b, nil)
		docs = append(docs, api.Document{Body: part})
	}
	for some := range slices.Chunk(docs, api.MaxItems) {
		b = field.AppendBytes(b, api.Append(nil, &api.ScanPage{Docs: some}))
	}
	return b
}

func decodeGroupFound(b []byte, want api.Want) (*groupFound, error) {
	d := router.ReadPeer(b)
	f := &groupFound{}
	f.more = d.Uvarint() != 0
	f.looked, f.keys, f.bytes, f.count = d.Uvarint(), d.Uvarint(), d.Uvarint(), d.Uvarint()
	f.passed = placement.PartitionID(d.Uvarint32())
	f.after, f.inside = string(d.Bytes(len(d.B))), string(d.Bytes(len(d.B)))
	f.by = readFoundBy(&d)
	keys := make([][]byte, d.Count(1, len(d.B)))
	for i := range keys {
		keys[i] = d.Bytes(len(d.B))
	}
	if d.Err() != nil {
		return nil, api.Refuse(api.CodeInternal, "the answer to a query from another node is damaged")
	}
	docs := make([]api.Document, 0, len(keys))
	for len(d.B) > 0 && d.Err() == nil {
		var page api.ScanPage
		if err := api.Decode(d.Bytes(len(d.B)), &page); err != nil {
			return nil, err
		}
		docs = append(docs, page.Docs...)
	}
	if d.Err() != nil || len(docs) != len(keys) {
		return nil, api.Refuse(api.CodeInternal, "the answer to a query from another node has %d keys for %d documents", len(keys), len(docs))
	}
	for i, one := range docs {
		if want == api.WantDistinct {
			f.addValue(keys[i], one.Body)
			continue
		}
		if want == api.WantGroups {
			f.partial = append(f.partial, one.Body)
			continue
		}
		f.found = append(f.found, found{place{keys[i], one.ID}, one})
	}
	return f, nil
}

// askFind asks another node. begun is when it was asked first (see longer).
func (r *Executor) askFind(ctx context.Context, node placement.NodeID, q *groupFind, begun time.Time) (*groupFound, error) {
	body, err := r.Call(ctx, node, api.KindGroupFind, q.encode(), router.ExtraMillis(begun))
	if err != nil {
		return nil, err
	}
	return decodeGroupFound(body, q.want)
}

// read parses the query. It was parsed before, by the node that asks.
func (q *groupFind) read() (t terms, err error) {
	if q.terms != nil {
		return *q.terms, nil
	}
	if t.filter, err = query.ReadFilter(q.filter); err == nil && len(q.sort) > 0 {
		t.sort, err = query.ReadSort(q.sort)
	}
	if err == nil && len(q.fields) > 0 {
		t.fields, err = query.ReadProjection(q.fields)
	}
	if err == nil && q.want == api.WantGroups {
		t.group, err = query.ReadGrouping(q.values)
	} else if err == nil && len(q.values) > 0 {
		t.values, err = query.ReadValues(q.values)
	}
	if err == nil && len(q.update) > 0 {
		t.update, err = query.ReadUpdate(q.update, t.filter)
	}
	if err != nil {
		return t, api.Refuse(api.CodeUnsupported, "this node cannot read the query of another one, which may be newer (upgrade it): %v", err)
	}
	return t, nil
}

// findHere looks at documents of a replica here. What does not match is not copied.
func findHere(ctx context.Context, g router.Group, q *groupFind) (*groupFound, error) {
	return findIn(ctx, q, func(of fsm.Footprint) (fsm.Snapshot, error) { return g.Snapshot(ctx, q.at, of) })
}

// findIn is findHere on a snapshot of any replica; no snapshot is no answer.
func findIn(ctx context.Context, q *groupFind, snapshot func(fsm.Footprint) (fsm.Snapshot, error)) (*groupFound, error) {
	t, err := q.read()
	if err != nil {
		return nil, err
	}
	in := q.in
	in.Reads = q.reads(&t)
	s, err := snapshot(footprintOf(q.keys, in))
	if err != nil || s == nil {
		return nil, err
	}
	defer s.Close()
	return q.find(ctx, s, &t)
}

// footprintOf is what a find reads: the documents that it names or, if keys is nil, a range.
func footprintOf(keys []fsm.ReadKey, in fsm.Range) fsm.Footprint {
	if keys != nil {
		return fsm.Footprint{Documents: keys}
	}
	return fsm.Footprint{Ranges: []fsm.Range{in}}
}

// source is what a find reads: a snapshot of one group, or a joint look at several. fsm.Snapshot
// describes the methods.
type source interface {
	Get(k fsm.ReadKey, version uint64) (api.Document, error)
	Iterate(in int, after string, reverse bool, fn func(api.Document) (more bool)) error
	ByPartition(in int, after, inside string, fn func(placement.PartitionID, *api.Document) (more bool)) error
	InColumns(in int) (bool, error)
	Indexes(in int) (indexes []plan.Index, docs uint64, err error)
	Plans() *plan.Cache
	Entries(in int, x *plan.Index, keys index.Range, reverse bool, fn func(fsm.IndexEntry) (more bool)) error
	Cost() fsm.Cost
}

// find chooses a way to the documents and goes it.
func (q *groupFind) find(ctx context.Context, s source, t *terms) (*groupFound, error) {
	f := q.begin(t)
	w, err := q.way(s, t)
	if err != nil {
		return nil, err
	}
	if q.allowed.only {
		if f.by = w.by(); len(q.keys) > 0 {
			f.after = q.keys[len(q.keys)-1].ID
		}
		return f, w.done(q, t, f)
	}
	if err := w.preferColumns(q, s); err != nil {
		return nil, err
	}
	done, err := w.count(ctx, q, s, f)
	if !done && err == nil {
		done, err = w.throughEntries(ctx, q, t, s, f)
	}
	if !done && err == nil {
		done, err = w.throughPartitions(ctx, q, t, s, f)
	}
	if !done && err == nil {
		done, err = w.inOrder(ctx, q, t, s, f)
	}
	if !done && err == nil {
		err = f.lookAt(ctx, q, t, func(fn func(api.Document) bool) error {
			return w.each(ctx, q, s, func(d api.Document) bool { return ctx.Err() == nil && fn(d) })
		})
		w.end(f)
	}
	if err == nil {
		err = ctx.Err()
	}
	if err == nil {
		err = w.done(q, t, f)
	}
	if len(q.keys) > 0 && !f.more {
		f.after = q.keys[len(q.keys)-1].ID // documents that do not exist were looked at too
	}
	cost := s.Cost()
	f.keys, f.bytes = cost.Rows, cost.Bytes
	return f, err
}

func (q *groupFind) begin(t *terms) *groupFound {
	f := &groupFound{gathered: gathered{most: max(q.most, 1), room: math.MaxInt, byID: t.sort == nil}}
	if t.group != nil {
		f.groups = t.group.Begin()
	}
	return f
}

// lookAt looks at the documents that each calls its argument with, in order of ID and
// until it answers false.
func (f *groupFound) lookAt(ctx context.Context, q *groupFind, t *terms, each func(func(api.Document) bool) error) error {
	docs, room, start := uint64(cmp.Or(q.docs, defaultLook)), cmp.Or(q.maxBytes, defaultChunk), time.Now()
	except := q.except
	var failed error
	err := each(func(d api.Document) bool {
		behind := f.byID && q.until.id != "" && d.ID >= q.until.id
		if behind {
			f.after, f.more = d.ID, true
			return false
		}
		if f.looked > 0 && (f.looked >= docs || f.size >= room || f.byID && f.full()) {
			f.more = true
			return false
		}
		if f.size > 0 && f.size+len(d.Body) > peerBytes { // it may not fit beside the others
			f.more = true
			return false
		}
		f.looked++
		f.after = d.ID
		for len(except) > 0 && except[0] < d.ID {
			except = except[1:]
		}
		if len(except) == 0 || except[0] != d.ID {
			failed = f.meet(ctx, q, t, &d)
		}
		f.more = f.looked%8 == 0 && time.Since(start) > lookTime // an expression may take milliseconds for each
		return failed == nil && !f.more
	})
	if failed != nil {
		return failed
	}
	return err
}

// each calls fn with the documents to look at, in order of ID, until it answers false.
func (q *groupFind) each(s source, fn func(d api.Document) (more bool)) error {
	if q.keys == nil {
		return s.Iterate(0, q.after, false, fn)
	}
	for _, k := range q.keys {
		d, err := s.Get(k, 0)
		if NotThere(err) {
			continue // it was not there then
		}
		if err != nil || !fn(d) {
			return err
		}
	}
	return nil
}

// meet looks at one document.
func (f *groupFound) meet(ctx context.Context, q *groupFind, t *terms, d *api.Document) error {
	ok, position, err := t.filter.MatchContext(ctx, d.Body, MetaOf(d))
	if err != nil {
		return queryRefusal(d.ID, "filter", err)
	}
	if !ok {
		return nil
	}
	if f.groups != nil {
		if err := f.groups.AddContext(ctx, d.Body, MetaOf(d)); err != nil {
			return queryRefusal(d.ID, "group", err)
		}
		if f.size = f.groups.Size(); f.size > 2*peerBytes {
			return api.Refuse(api.CodeQueryTooLarge, "%s: the groups have more than %d MiB (narrow the filter, or group by something coarser)", router.ShowID(d.ID), 2*peerBytes>>20)
		}
		f.count++
		return nil
	}
	meta := MetaOf(d)
	if t.values != nil {
		t.values.Each(d.Body, meta, f.addValue)
		return nil
	}
	at := place{id: d.ID}
	if t.sort != nil {
		if at.key, err = t.sort.AppendKey(nil, d.Body, meta); err != nil {
			return queryRefusal(d.ID, "sort", err)
		}
		if len(at.key) > maxSortKey {
			return api.Refuse(api.CodeQueryTooLarge, "%s: what it is sorted by has %d bytes, at most %d are possible (sort by something shorter)", router.ShowID(d.ID), len(at.key), maxSortKey)
		}
		if at.compare(q.past) <= 0 {
			return nil
		}
	}
	f.count++
	if q.want == api.WantCount || q.until.id != "" && at.compare(q.until) >= 0 || !f.wants(at) {
		return nil
	}
	one := found{at, *d}
	if q.noBody {
		one.doc.Body = nil
	} else if err := t.evaluate(ctx, &one.doc, position, q.allowed.bare); err != nil {
		return err
	}
	f.add(one)
	return nil
}

// evaluate replaces the body of a matching document by a copy, updated or projected. position is the
// array element that the filter matched.
func (t *terms) evaluate(ctx context.Context, d *api.Document, position int, bare bool) (err error) {
	switch meta := MetaOf(d); {
	case t.update != nil:
		body, changed, err := t.update.ApplyContext(ctx, d.Body, meta)
		if err != nil {
			return queryRefusal(d.ID, "update", err)
		}
		if d.Body = nil; changed {
			d.Body = bytes.Clone(body)
		}
	case t.fields != nil:
		if d.Body, err = t.fields.ShowContext(ctx, nil, d.Body, meta, position); err != nil {
			return queryRefusal(d.ID, "projection", err)
		}
		if len(d.Body) > peerBytes {
			return api.Refuse(api.CodeDocumentTooLarge, "%s: the projection makes a document of more than %d MiB (show fewer fields)", router.ShowID(d.ID), peerBytes>>20)
		}
		if bare { // an index would not tell them
			d.Version, d.CreatedAt, d.UpdatedAt = 0, 0, 0
		}
	default:
		d.Body = bytes.Clone(d.Body)
	}
	return nil
}

// looksAsRead is how many documents a query looks at for the work of reading one by its ID.
const looksAsRead = 10

// countFind counts what a query has taken here, if it was about few partitions. What looks at all
// documents of a group moves with no partition: evening out the documents evens that out.
func (r *Executor) countFind(ctx context.Context, q *groupFind, found *groupFound) {
	if len(q.keys) == 0 && (len(q.in.Partitions) == 0 || len(q.in.Partitions) > 4) {
		return
	}
	v := r.Opts.Placement.View()
	place := r.Locality(ctx, v)
	for i := range q.keys {
		r.Loads.Served(v, q.keys[i].Partition, q.keys[i].Collection, q.keys[i].ID, place, false)
	}
	for _, p := range q.in.Partitions {
		r.Loads.Add(v, p, place, 1+found.looked/looksAsRead/uint64(len(q.in.Partitions)), 0)
	}
}
