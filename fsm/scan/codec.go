package scan

import (
	"encoding/binary"
	"fmt"
	"slices"
	"strings"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/fsm/access"
	"github.com/impossibledb/idb/fsm/field"
	"github.com/impossibledb/idb/fsm/query"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/txn"
	"github.com/impossibledb/idb/txn/hlc"
)

// Between nodes, numbers are unsigned varints, and strings have a length prefix:
//
//	Span     version u8 = 1 | group, epoch, collection, flags, limit, max bytes, time | n, partition … | prefix, after
//	Request  version u8 = 1 | Span as a string | want, max examined, first | key and ID of past, of until | inside |
//	         filter, sort, projection, values or $group, update (package query; empty: none) | n, omitted ID … |
//	         flags u8, hint, n, index …, budget, pick | 0, or 1, n, (partition, ID) … | access rules, if a flag says so |
//	         Rank, if there is one
//	Result   version u8 = 1 | more, examined, rows, bytes, count, passed | after, inside |
//	         flags u8, indexes, how, details, spent | n, key … | api.ScanPage as a string …
//
// A Result has one document for each key. A distinct value has no ID, and a partial group has no key either.
const version = 1

// GroupID is the shard group that the request is for.
func (q *Span) GroupID() placement.GroupID { return q.Group }

// AppendPeer appends the span's encoding.
func (q *Span) AppendPeer(b []byte) []byte {
	b = appendNumbers(append(b, version), uint64(q.Group), uint64(q.In.Epoch), uint64(q.In.Collection), uint64(packFlags(q.Reverse, q.NoBody, q.ByPartition)),
		uint64(q.Limit), uint64(q.MaxBytes), uint64(q.At), uint64(len(q.In.Partitions)))
	for _, p := range q.In.Partitions {
		b = appendNumbers(b, uint64(p))
	}
	return appendStrings(b, q.In.Prefix, q.After)
}

// DecodePeer reads what AppendPeer wrote.
func (q *Span) DecodePeer(b []byte) error {
	d := newReader(b)
	q.Group, q.In.Epoch, q.In.Collection = placement.GroupID(d.Uvarint32()), placement.Epoch(d.Uvarint()), placement.CollectionID(d.Uvarint32())
	unpackFlags(byte(d.Uvarint()), &q.Reverse, &q.NoBody, &q.ByPartition)
	q.Limit, q.MaxBytes, q.At = int(min(d.Uvarint(), MaxChunkDocs)), int(min(d.Uvarint(), 2*defaultBytes)), hlc.Timestamp(d.Uvarint())
	q.In.Partitions = make([]placement.PartitionID, d.Count(1, len(d.B))) // never nil, which would mean all
	for i := range q.In.Partitions {
		q.In.Partitions[i] = placement.PartitionID(d.Uvarint32())
	}
	q.In.Prefix, q.After = d.Text(api.MaxIDBytes), d.Text(api.MaxIDBytes)
	return d.End()
}

// AppendPeer appends the request's encoding.
func (q *Request) AppendPeer(b []byte) []byte {
	values := encodePart(q.Values)
	if q.Grouping != nil {
		values = q.Grouping.Append(nil)
	}
	b = appendStrings(append(b, version), q.Span.AppendPeer(nil))
	b = appendNumbers(b, uint64(q.Want), uint64(q.MaxExamined), uint64(q.First))
	b = appendStrings(b, q.Past.Key, []byte(q.Past.ID), q.Until.Key, []byte(q.Until.ID), []byte(q.Inside),
		encodePart(q.Filter), encodePart(q.Sort), encodePart(q.Fields), values, encodePart(q.Update))
	b = appendStrings(appendNumbers(b, uint64(len(q.Except))), q.Except...)
	a := &q.Access
	b = appendStrings(append(b, packFlags(a.RequireIndex, a.Unordered, a.Bare, a.Explain, a.PlanOnly, q.Rules != nil, !a.Static, a.FirstOfEach)), a.Hint)
	b = appendNumbers(b, uint64(len(a.Indexes)))
	for _, n := range a.Indexes {
		b = appendNumbers(b, uint64(n))
	}
	b = append(appendNumbers(b, a.Budget, a.Pick), packFlags(q.Keys != nil))
	if q.Keys != nil {
		b = appendNumbers(b, uint64(len(q.Keys)))
	}
	for i := range q.Keys {
		b = appendStrings(appendNumbers(b, uint64(q.Keys[i].Partition)), q.Keys[i].ID)
	}
	if q.Rules != nil {
		b = appendStrings(b, []byte(q.Rules.EncodeReads()))
	}
	if q.Rank != nil {
		b = q.Rank.append(b)
	}
	return b
}

// DecodePeer reads what AppendPeer wrote, and parses the query, which then refers to b.
func (q *Request) DecodePeer(b []byte) error {
	d := newReader(b)
	part := func() []byte { return d.Bytes(len(d.B)) }
	if err := q.Span.DecodePeer(part()); err != nil {
		return err
	}
	q.Want, q.MaxExamined, q.First = api.Want(d.Uvarint()), int(min(d.Uvarint(), 1<<30)), int(min(d.Uvarint(), MaxFirst))
	q.Past, q.Until, q.Inside = Position{part(), string(part())}, Position{part(), string(part())}, string(part())
	filter, sort, fields, values, update := part(), part(), part(), part(), part()
	for range d.Count(1, txn.MaxItems) {
		q.Except = append(q.Except, d.Text(api.MaxIDBytes))
	}
	a, restricted, learns := &q.Access, false, false
	unpackFlags(d.U8(), &a.RequireIndex, &a.Unordered, &a.Bare, &a.Explain, &a.PlanOnly, &restricted, &learns, &a.FirstOfEach)
	a.Static = !learns // a released gateway relies on static plans
	a.Hint = d.Text(api.MaxIndexNameBytes)
	for range d.Count(1, api.MaxIndexes) {
		a.Indexes = append(a.Indexes, d.Uvarint32())
	}
	a.Budget, a.Pick = d.Uvarint(), d.Uvarint()
	if d.Uvarint() != 0 {
		q.Keys = make([]fsm.ReadKey, d.Count(2, MaxKeys)) // never nil
	}
	for i := range q.Keys {
		q.Keys[i] = fsm.ReadKey{Partition: placement.PartitionID(d.Uvarint32()), Epoch: q.In.Epoch, Collection: q.In.Collection, ID: d.Text(api.MaxIDBytes)}
	}
	var rules []byte
	if restricted {
		rules = part()
	}
	if len(d.B) > 0 && d.Err() == nil {
		q.Rank = readRank(&d)
	}
	err := d.End()
	if err != nil {
		return err
	}
	if q.Rank != nil && q.Rank.Kind() == nil {
		return api.Refuse(api.CodeUnsupported, "this node does not know the search %.40q of another one (upgrade it)", q.Rank.Name)
	}
	if q.Filter, err = query.ReadFilter(filter); err == nil && len(sort) > 0 {
		q.Sort, err = query.ReadSort(sort)
		q.Sort = q.Sort.Within(q.Filter)
	}
	if err == nil && len(fields) > 0 {
		q.Fields, err = query.ReadProjection(fields)
	}
	if err == nil && q.Want == api.WantGroups {
		q.Grouping, err = query.ReadGrouping(values)
	} else if err == nil && len(values) > 0 {
		q.Values, err = query.ReadValues(values)
	}
	if err == nil && len(update) > 0 {
		q.Update, err = query.ReadUpdate(update, q.Filter)
	}
	if err == nil && restricted {
		q.Rules, err = access.DecodeReads(rules)
	}
	if err != nil {
		return api.Refuse(api.CodeUnsupported, "this node cannot read the query of another one, which may be newer (upgrade it): %v", err)
	}
	return nil
}

// AppendPeer appends the result's encoding.
func (r *Result) AppendPeer(b []byte) []byte {
	p, partial := &r.Plan, r.partialGroups()
	b = appendNumbers(append(b, version), uint64(packFlags(r.More)), r.Examined, r.Rows, r.Bytes, r.Count, uint64(r.Passed))
	b = append(appendStrings(b, r.After, r.Inside), packFlags(p.Ordered, p.Truncated, p.Abandoned, p.Learned))
	docs := make([]api.Document, 0, len(r.Matches)+len(r.values)+len(partial))
	b = appendNumbers(appendStrings(b, p.Indexes, p.How, string(p.Details)), p.Spent, uint64(cap(docs)))
	for i := range r.Matches {
		b, docs = appendStrings(b, r.Matches[i].Key), append(docs, r.Matches[i].Doc)
	}
	for key, value := range r.values {
		b, docs = appendStrings(b, key), append(docs, api.Document{Body: value})
	}
	for _, group := range partial {
		b, docs = appendStrings(b, ""), append(docs, api.Document{Body: group})
	}
	b = slices.Grow(b, api.SizeHint(&api.ScanPage{Docs: docs}))
	var encoded []byte
	for some := range slices.Chunk(docs, api.MaxItems) {
		page := &api.ScanPage{Docs: some}
		encoded = api.Append(slices.Grow(encoded[:0], api.SizeHint(page)), page)
		b = appendStrings(b, encoded)
	}
	return b
}

// DecodePeer reads what AppendPeer wrote.
func (r *Result) DecodePeer(b []byte) error {
	d, p := newReader(b), &r.Plan
	r.More, r.Examined, r.Rows, r.Bytes, r.Count = d.Uvarint() != 0, d.Uvarint(), d.Uvarint(), d.Uvarint(), d.Uvarint()
	r.Passed, r.After, r.Inside = placement.PartitionID(d.Uvarint32()), d.Text(len(d.B)), d.Text(len(d.B))
	unpackFlags(d.U8(), &p.Ordered, &p.Truncated, &p.Abandoned, &p.Learned)
	p.Indexes, p.How, p.Details, p.Spent = d.Text(len(d.B)), d.Text(len(d.B)), d.Bytes(len(d.B)), d.Uvarint()
	p.Indexes = strings.Clone(p.Indexes) // query statistics keep both, and must not retain b
	p.How = strings.Clone(p.How)
	keys := make([][]byte, d.Count(1, len(d.B)))
	for i := range keys {
		keys[i] = d.Bytes(len(d.B))
	}
	docs := make([]api.Document, 0, len(keys))
	for len(d.B) > 0 && d.Err() == nil {
		var page api.ScanPage
		if err := api.Decode(d.Bytes(len(d.B)), &page); err != nil {
			return err
		}
		docs = append(docs, page.Docs...)
	}
	if d.Err() != nil || len(docs) != len(keys) {
		return api.Refuse(api.CodeInternal, "the result of a query from another node is damaged")
	}
	if len(docs) > 0 && docs[0].ID != "" {
		r.Matches = slices.Grow(r.Matches, len(docs))
	}
	for i, one := range docs {
		switch {
		case one.ID != "":
			r.Matches = append(r.Matches, Match{Position{keys[i], one.ID}, one})
		case len(keys[i]) > 0 && len(one.Body) == 0: // a page encodes null like no body
			r.addValue(keys[i], doc.AppendNull(nil))
		case len(keys[i]) > 0:
			r.addValue(keys[i], one.Body)
		default:
			r.Partial = append(r.Partial, one.Body)
		}
	}
	return nil
}

func newReader(b []byte) txn.Reader {
	r := txn.NewReader(b)
	if v := r.U8(); v != version {
		r.Fail(fmt.Errorf("version %d", v))
	}
	return r
}

// encodePart encodes a part of a query; nil: it is absent.
func encodePart[T any, P interface {
	*T
	Append([]byte) []byte
}](part P) []byte {
	if part == nil {
		return nil
	}
	return part.Append(nil)
}

func appendNumbers(b []byte, numbers ...uint64) []byte {
	for _, n := range numbers {
		b = binary.AppendUvarint(b, n)
	}
	return b
}

func appendStrings[S string | []byte](b []byte, all ...S) []byte {
	for _, s := range all {
		b = field.AppendBytes(b, s)
	}
	return b
}

// packFlags has a bit for each argument, the lowest for the first.
func packFlags(bits ...bool) (flags byte) {
	for i, on := range bits {
		if on {
			flags |= 1 << i
		}
	}
	return flags
}

func unpackFlags(flags byte, bits ...*bool) {
	for i, on := range bits {
		*on = flags&(1<<i) != 0
	}
}
