package api

import (
	"github.com/tinylib/msgp/msgp"
	"github.com/vmihailenco/msgpack/v5"
)

// ChangesRequest asks for changes of documents in the order in which they were
// committed. docs/protocol.md tells how to read on without a gap.
type ChangesRequest struct {
	Collection string // empty: all of them
	From       []byte // Until of the last page; empty: see After
	After      uint64 // without From: only changes later than this time
	To         uint64 // and not later than this; 0: up to now
	// MaxChanges and MaxBytes end this answer. 0: server's choice.
	MaxChanges uint32
	MaxBytes   uint32
	NoBody     bool
	// Number is the ID that Collection must have; 0: any. With it the changes of a dropped collection
	// can be read, while a hold from before the drop keeps them. Nodes below cluster level 4 may ignore it.
	Number uint32
}

// ChangesPage has all changes behind From up to Until, Until included.
type ChangesPage struct {
	From  []byte // as it was asked for
	Until []byte // the next request's From
	To    uint64 // the time up to which there may be changes now
	More  bool   // there may be some between Until and To
	Docs  []Document
	// Collections has the number of each document's collection.
	Collections []uint32
	Cost        Cost
}

// HoldRequest keeps the history of all collections for somebody who reads it in many
// requests, such as a copy of the cluster.
type HoldRequest struct {
	Hold    RequestID // names the hold; the same to renew and to end it
	At      uint64    // reads at this time and later stay possible; 0: now, strictly
	Seconds uint32    // how long it lasts without a renewal; 0: the hold ends
	Owner   string    // who reads, for people
	Since   uint64    // also what changed in the catalog after this time; 0: not asked
}

// HoldReply says what is held, with the catalog as it was at Time (At was 0) or as it
// is.
type HoldReply struct {
	Time        uint64
	Collections []CollectionInfo
	Settings    Settings
	Catalog     []CatalogChange // later than Since, in order
	// CatalogFrom is from when on all changes of the catalog are known.
	CatalogFrom uint64
	// Revisions are those after Since, without users, roles and providers.
	Revisions Revisions
}

// CatalogChange is one change of the catalog, with its place among the changes of
// documents.
type CatalogChange struct {
	Time       uint64
	What       CatalogEvent
	Collection CollectionInfo // as it is afterwards; dropped: as it was
	Settings   Settings       // with CatalogSettings: as they are afterwards
}

// CatalogEvent is what happened to the catalog. Numbers are on disk.
type CatalogEvent uint32

// What can happen.
const (
	CatalogCreated  CatalogEvent = 1
	CatalogDropped  CatalogEvent = 2
	CatalogAltered  CatalogEvent = 3 // its name or options are others
	CatalogSettings CatalogEvent = 4 // the cluster's settings are others
	CatalogGone     CatalogEvent = 5 // a dropped collection has ended in every group: its last changes are before this
)

// AppendTo appends the encoding.
func (m *ChangesRequest) AppendTo(dst []byte) []byte {
	dst = appendArray(dst, 7+min(int(m.Number), 1))
	dst = msgp.AppendString(dst, m.Collection)
	dst = msgp.AppendBytes(dst, m.From)
	dst = msgp.AppendUint64(dst, m.After)
	dst = msgp.AppendUint64(dst, m.To)
	dst = msgp.AppendUint64(dst, uint64(m.MaxChanges))
	dst = msgp.AppendUint64(dst, uint64(m.MaxBytes))
	dst = msgp.AppendBool(dst, m.NoBody)
	if m.Number != 0 {
		dst = msgp.AppendUint64(dst, uint64(m.Number))
	}
	return dst
}

func (m *ChangesRequest) decodeFrom(body []byte) error {
	r := newReader(body)
	*m = ChangesRequest{}
	if outer, ok := r.open(); ok {
		m.Collection, m.From = r.shared(), r.bytes()
		m.After, m.To = r.uint64(), r.uint64()
		m.MaxChanges, m.MaxBytes = r.uint32(), r.uint32()
		m.NoBody, m.Number = r.bool(), r.uint32()
		r.close(outer)
	}
	return r.err
}

// AppendTo appends the encoding.
func (m *ChangesPage) AppendTo(dst []byte) []byte {
	dst = appendArray(dst, 7)
	dst = msgp.AppendBytes(msgp.AppendBytes(dst, m.From), m.Until)
	dst = msgp.AppendBool(msgp.AppendUint64(dst, m.To), m.More)
	dst = appendArray(appendDocuments(dst, m.Docs), len(m.Collections))
	for _, c := range m.Collections {
		dst = msgp.AppendUint64(dst, uint64(c))
	}
	return m.Cost.AppendTo(dst)
}

func (m *ChangesPage) decodeFrom(body []byte) error {
	r := newReader(body)
	*m = ChangesPage{}
	if outer, ok := r.open(); ok {
		m.From, m.Until = r.bytes(), r.bytes()
		m.To, m.More = r.uint64(), r.bool()
		m.Docs = r.documents(nil)
		n, open := r.list("collections")
		if n > 0 {
			m.Collections = make([]uint32, n)
			for i := range m.Collections {
				m.Collections[i] = r.uint32()
			}
		}
		r.closeList(open)
		m.Cost.decode(&r)
		r.close(outer)
	}
	return r.err
}

func (m *HoldRequest) fields(f *fields) {
	f.array(5, func() {
		f.requestID(&m.Hold)
		f.uint64(&m.At)
		f.uint32(&m.Seconds)
		f.string(&m.Owner)
		f.uint64(&m.Since)
	})
}

func (m *HoldReply) fields(f *fields) {
	f.array(6, func() {
		f.uint64(&m.Time)
		list(f, "collections", &m.Collections, func(c *CollectionInfo) { c.fields(f) })
		m.Settings.fields(f)
		list(f, "changes", &m.Catalog, func(c *CatalogChange) { c.fields(f) })
		f.uint64(&m.CatalogFrom)
		m.Revisions.fields(f)
	})
}

func (m *CatalogChange) fields(f *fields) {
	f.array(4, func() {
		f.uint64(&m.Time)
		f.uint32((*uint32)(&m.What))
		m.Collection.fields(f)
		m.Settings.fields(f)
	})
}

// AppendTo appends the encoding.
func (m *HoldRequest) AppendTo(dst []byte) []byte { return appendDescribed(dst, m) }

func (m *HoldRequest) decodeFrom(body []byte) error { return decodeDescribed(body, m) }

// EncodeMsgpack writes the encoding to enc.
func (m *HoldRequest) EncodeMsgpack(enc *msgpack.Encoder) error { return encodeDescribed(enc, m) }

// DecodeMsgpack reads the encoding from dec.
func (m *HoldRequest) DecodeMsgpack(dec *msgpack.Decoder) error { return decodeDescribedFrom(dec, m) }

// AppendTo appends the encoding.
func (m *HoldReply) AppendTo(dst []byte) []byte { return appendDescribed(dst, m) }

func (m *HoldReply) decodeFrom(body []byte) error { return decodeDescribed(body, m) }

// EncodeMsgpack writes the encoding to enc.
func (m *HoldReply) EncodeMsgpack(enc *msgpack.Encoder) error { return encodeDescribed(enc, m) }

// DecodeMsgpack reads the encoding from dec.
func (m *HoldReply) DecodeMsgpack(dec *msgpack.Decoder) error { return decodeDescribedFrom(dec, m) }

// AppendTo appends the encoding.
func (m *CatalogChange) AppendTo(dst []byte) []byte { return appendDescribed(dst, m) }

func (m *CatalogChange) decodeFrom(body []byte) error { return decodeDescribed(body, m) }

// EncodeMsgpack writes the encoding to enc.
func (m *CatalogChange) EncodeMsgpack(enc *msgpack.Encoder) error { return encodeDescribed(enc, m) }

// DecodeMsgpack reads the encoding from dec.
func (m *CatalogChange) DecodeMsgpack(dec *msgpack.Decoder) error { return decodeDescribedFrom(dec, m) }
