package client

import (
	"strings"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
)

// Document is one version of one document. Its body is decoded only when asked.
type Document struct {
	// ID is what calls take. Of an _id that is no string it is bytes, which
	// doc.FormatID prints (see ID).
	ID        string
	Version   uint64
	CreatedAt Timestamp
	UpdatedAt Timestamp
	// Deleted: this version removed the document (history only).
	Deleted bool

	body   Raw
	ranked Raw // the $meta values of a search
	// kept is what a projection shows of the fields that the database keeps; nil: all
	// of them. whole: it computes one of them, so that the body has them itself.
	kept  *doc.Meta
	whole bool
}

func documentOf(d *api.Document) *Document {
	read := documentAs(d)
	return &read
}

func documentAs(d *api.Document) Document {
	return Document{
		ID: d.ID, Version: d.Version, Deleted: d.Deleted, body: d.Body, ranked: d.Meta,
		CreatedAt: Timestamp(d.CreatedAt), UpdatedAt: Timestamp(d.UpdatedAt),
	}
}

// message is the inverse of documentAs.
func (d *Document) message() api.Document {
	return api.Document{ID: d.ID, Version: d.Version, CreatedAt: uint64(d.CreatedAt), UpdatedAt: uint64(d.UpdatedAt), Body: d.body}
}

// Decode reads the document into a pointer to a struct, a map or a Raw. Fields
// take the names of their `idb` tags, else of their `json` tags, else their
// own. _id, _version, _createdAt and _updatedAt are fields like others.
func (d *Document) Decode(v any) error {
	var err error
	if d.whole {
		err = d.body.Decode(v)
	} else {
		err = doc.Form2.DecodeDocument(d.meta(), d.body, v)
	}
	if err != nil {
		return refused(api.CodeBadDocument, "decode", "", "", "%s: %v", clip(d.ID), err).causedBy(err)
	}
	return nil
}

// Map is the document as a map, with _id, _version, _createdAt and _updatedAt.
func (d *Document) Map() (D, error) {
	var m D
	err := d.Decode(&m)
	return m, err
}

// Meta returns a value that a search has computed for the document, under its name in $meta, such as
// "searchHighlights". It returns nil if there is none.
func (d *Document) Meta(name string) Raw {
	v, _ := doc.Field(d.ranked, name)
	return v
}

// MetaValues returns all of them as a map, or nil.
func (d *Document) MetaValues() Raw { return d.ranked }

// Score returns the score that a search has given the document, or its distance from the point of a
// geospatial query. It is 0 for the results of other reads.
func (d *Document) Score() float64 {
	it := d.ranked.Iter()
	if !it.Next() {
		return 0
	}
	score, _ := it.Value().Float() // it comes first
	return score
}

// Body is the document's canonical bytes, without _id and the other fields that
// the database keeps. It is shared memory: do not change it.
func (d *Document) Body() Raw {
	if d.body == nil || d.whole {
		return d.body
	}
	return doc.Shown(d.body)
}

// Foreign is the document as MongoDB's clients have it: _id, then all fields under the
// names that they were written with. It may be shared memory: do not change it.
func (d *Document) Foreign() Raw {
	if d.whole {
		return d.body
	}
	return doc.AppendForeign(nil, d.ID, d.body)
}

// AppendForeign appends Foreign to dst.
func (d *Document) AppendForeign(dst []byte) Raw {
	if d.whole {
		return append(dst, d.body...)
	}
	return doc.AppendForeign(dst, d.ID, d.body)
}

// Get is the value at a dotted path in the body, without decoding the rest.
func (d *Document) Get(path string) (Raw, bool) {
	if strings.HasPrefix(path, "_") || strings.HasPrefix(path, "$") {
		return doc.Get(d.Body(), path)
	}
	return doc.Get(d.body, path)
}

// JSON is the document on one line: _id, _version, _createdAt, _updatedAt, then
// its fields. Bytes and timestamps are written as {"$bytes":…} and {"$date":…}.
func (d *Document) JSON() []byte { return d.AppendJSON(make([]byte, 0, 128+2*len(d.body))) }

// AppendJSON appends JSON to dst.
func (d *Document) AppendJSON(dst []byte) []byte {
	if d.whole {
		return doc.Form2.AppendJSON(dst, d.body)
	}
	return doc.Form2.AppendDocumentJSON(dst, d.meta(), d.body)
}

// MarshalJSON lets encoding/json print a Document.
func (d *Document) MarshalJSON() ([]byte, error) { return d.JSON(), nil }

// String is the document as JSON.
func (d *Document) String() string { return string(d.JSON()) }

// shownAs makes body, which is what a projection shows of the document, the
// document's own.
func (d *Document) shownAs(body Raw) {
	id, fields, err := doc.Form2.SplitMeta(body)
	kept := doc.Meta{ID: id}
	same := err == nil && (id == "" || id == d.ID)
	for it := body.Iter(); it.Next(); {
		v := it.Value()
		switch string(it.Key()) {
		case doc.FieldVersion:
			kept.Version = d.Version
			same = same && v.Equal(doc.AppendInt(nil, int64(d.Version)))
		case doc.FieldCreatedAt:
			kept.Created = d.CreatedAt
			same = same && v.Equal(doc.AppendTime(nil, d.CreatedAt.Time()))
		case doc.FieldUpdatedAt:
			kept.Updated = d.UpdatedAt
			same = same && v.Equal(doc.AppendTime(nil, d.UpdatedAt.Time()))
		}
	}
	if !same {
		d.body, d.whole = body, true
		return
	}
	d.body, d.kept = fields, &kept
}

func (d *Document) meta() doc.Meta {
	if d.kept != nil {
		return *d.kept
	}
	return doc.Meta{ID: d.ID, Version: d.Version, Created: d.CreatedAt, Updated: d.UpdatedAt}
}

// NewDocument makes a document as a server answers with it: for tests of programs that
// read documents.
func NewDocument(id string, version uint64, updated Timestamp, deleted bool, body Raw) *Document {
	if deleted {
		body = nil
	}
	return &Document{ID: id, Version: version, CreatedAt: updated, UpdatedAt: updated, Deleted: deleted, body: body}
}
