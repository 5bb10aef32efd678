package httpapi

import (
	"encoding/base64"
	"errors"
	"fmt"
	"strconv"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/txn/hlc"
)

// The types of this file stand in requests and responses. Each has its own JSON Schema.

// value is any value: canonical bytes inside, Extended JSON outside.
type value []byte

func (v *value) UnmarshalJSON(text []byte) error {
	return parseJSON((*[]byte)(v), text, doc.KindInvalid)
}
func (v value) MarshalJSON() ([]byte, error) { return doc.Form2.AppendJSON(nil, doc.Raw(v)), nil }
func (value) schema() schema                 { return schema{} }

// object is a value that is an object: a document, a filter, a sort or a projection.
type object []byte

func (v *object) UnmarshalJSON(text []byte) error { return parseJSON((*[]byte)(v), text, doc.KindMap) }
func (v object) MarshalJSON() ([]byte, error)     { return value(v).MarshalJSON() }
func (object) schema() schema                     { return schema{"type": "object"} }

// array is a value that is an array, such as a pipeline.
type array []byte

func (v *array) UnmarshalJSON(text []byte) error { return parseJSON((*[]byte)(v), text, doc.KindArray) }
func (v array) MarshalJSON() ([]byte, error)     { return value(v).MarshalJSON() }
func (array) schema() schema                     { return schema{"type": "array"} }

// parseJSON reads Extended JSON. The value must be of a kind, unless that is KindInvalid.
func parseJSON(into *[]byte, text []byte, want doc.Kind) error {
	raw, err := doc.Form2.FromJSON(text)
	if err != nil {
		return err
	}
	if want != doc.KindInvalid && raw.Kind() != want {
		return fmt.Errorf("expected %s, got %s", want.Phrase(), raw.Kind().Phrase())
	}
	*into = raw
	return nil
}

// documentID is an ID in its stored form. In JSON it is the value of _id, and in a path the text of
// doc.FormatID.
type documentID string

func (id *documentID) UnmarshalText(text []byte) error { return id.set(doc.ParseID(string(text))) }

func (id *documentID) UnmarshalJSON(text []byte) error {
	raw, err := doc.Form2.FromJSON(text)
	if err != nil {
		return err
	}
	return id.set(doc.StoredID(raw))
}

func (id *documentID) set(stored string, err error) error {
	if err == nil {
		err = doc.CheckID(stored)
	}
	if err != nil {
		return api.Refuse(api.CodeBadID, "%v", err)
	}
	*id = documentID(stored)
	return nil
}

func (id documentID) MarshalJSON() ([]byte, error) {
	raw, err := doc.IDValue(string(id))
	return doc.Form2.AppendJSON(nil, raw), err
}

func (documentID) schema() schema { return schema{} }

// document is a stored document, which JSON shows with _id, _version, _createdAt and _updatedAt.
type document api.Document

func (d *document) appendJSON(dst []byte) []byte {
	meta := doc.Meta{ID: d.ID, Version: d.Version, Created: hlc.Timestamp(d.CreatedAt), Updated: hlc.Timestamp(d.UpdatedAt)}
	return doc.Form2.AppendDocumentJSON(dst, meta, d.Body)
}

func (d document) MarshalJSON() ([]byte, error) { return d.appendJSON(nil), nil }
func (document) schema() schema                 { return schema{"type": "object"} }

// found is a result of a query: a document, or what a projection shows of it.
type found struct {
	doc       *api.Document
	projected bool
}

func (f found) appendJSON(dst []byte) []byte {
	if f.projected {
		return doc.Form2.AppendJSON(dst, f.doc.Body)
	}
	return (*document)(f.doc).appendJSON(dst)
}

func (f found) MarshalJSON() ([]byte, error) { return f.appendJSON(nil), nil }

func (found) schema() schema { return schema{"type": "object"} }

// collectionName is the name of a collection or a view.
type collectionName string

func (n *collectionName) UnmarshalText(text []byte) error {
	if e := router.CheckName(string(text)); e != nil {
		return e
	}
	if string(text) == api.SessionRecords { // a transaction under an idempotency key could access it
		return api.Refuse(api.CodeNotAllowed, "the collection %s is internal", text)
	}
	*n = collectionName(text)
	return nil
}

// timestamp is a commit timestamp. It is a decimal string, because JavaScript would round a number.
type timestamp uint64

func (t *timestamp) UnmarshalText(text []byte) error {
	n, err := strconv.ParseUint(string(text), 10, 63)
	if err != nil {
		return errors.New("expected a commit token, which is a decimal number in a string")
	}
	*t = timestamp(n)
	return nil
}

func (t timestamp) MarshalText() ([]byte, error) { return strconv.AppendUint(nil, uint64(t), 10), nil }
func (timestamp) schema() schema                 { return schema{"type": "string", "pattern": "^[0-9]+$"} }

// instant is a timestamp, which a request may also give in RFC 3339.
type instant timestamp

func (t *instant) UnmarshalText(text []byte) error {
	if at, err := time.Parse(time.RFC3339, string(text)); err == nil && at.Unix() > 0 && at.Year() < 6000 {
		*t = instant(hlc.EndOf(at))
	} else if (*timestamp)(t).UnmarshalText(text) != nil {
		return errors.New("expected a commit token, or a time such as 2030-01-02T15:04:05Z (after 1970)")
	}
	return nil
}

func (instant) schema() schema { return schema{"type": "string"} }

// cursor is a position that only the server interprets.
type cursor []byte

func (c *cursor) UnmarshalText(text []byte) (err error) {
	if *c, err = base64.RawURLEncoding.Strict().AppendDecode(nil, text); err != nil {
		return api.Refuse(api.CodeBadCursor, "not a cursor of this API")
	}
	return nil
}

func (c cursor) MarshalText() ([]byte, error) { return base64.RawURLEncoding.AppendEncode(nil, c), nil }
func (cursor) schema() schema                 { return schema{"type": "string"} }
