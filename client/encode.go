package client

import (
	"encoding/json"
	"fmt"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
)

// encode is v as one canonical value. Raw is taken as it is, JSON is
// translated, everything else goes through doc.Marshal.
func encode(v any) (Raw, error) {
	switch v := v.(type) {
	case Raw:
		return v, nil
	case json.RawMessage:
		return doc.Form2.FromJSON(v)
	case *Document:
		return v.Body(), nil
	case []byte:
		return nil, fmt.Errorf("bytes can be JSON or canonical: say which, as json.RawMessage or client.Raw")
	}
	return doc.Form2.Marshal(v)
}

// body is a document's canonical bytes without the fields that the database
// keeps, and the ID to store it under: id, or the document's own _id if id is
// empty. Both must agree if both are there; if neither is, the ID is empty, and
// name makes one.
func body(v any, op, collection, id string) (Raw, string, *Error) {
	raw, err := encode(v)
	if d, ok := v.(*Document); ok && !d.whole && (id == "" || id == d.ID) {
		raw = doc.Form2.AppendDocument(nil, doc.Meta{ID: d.ID}, d.body) // its _id as it was written
	}
	if err != nil {
		return nil, id, badDocument(err, op, collection, id)
	}
	own, rest, err := doc.Form2.SplitMeta(raw)
	if err != nil {
		return nil, id, badDocument(err, op, collection, id)
	}
	switch {
	case id == "":
		id = own
	case own != "" && own != id:
		return nil, id, refused(api.CodeBadID, op, collection, id, "the document's _id is %q (leave it out, or write to that ID)", clip(own))
	}
	if id == "" && collection != "" {
		return rest, "", nil
	}
	return rest, id, checkID(op, collection, id)
}

// operators is an update's canonical bytes.
func operators(v any, op, collection, id string) (Raw, *Error) {
	raw, err := encode(v)
	if err != nil {
		e := badDocument(err, op, collection, id)
		if e.Code == api.CodeBadDocument {
			e.Code = api.CodeBadUpdate
		}
		return nil, e
	}
	if raw.Kind() != doc.KindMap && raw.Kind() != doc.KindArray {
		return nil, refused(api.CodeBadUpdate, op, collection, id, `an update is a map of operators, such as {"$set": {"name": "Ada"}}, or a pipeline`)
	}
	return raw, checkID(op, collection, id)
}

// checkID spares a request that every server would refuse.
func checkID(op, collection, id string) *Error {
	switch {
	case collection == "":
		return refused(api.CodeBadCollection, op, "", "", "the collection has no name")
	case id == "":
		return refused(api.CodeBadID, op, collection, "", "the document has no ID (give one)")
	case len(id) > api.MaxIDBytes:
		return refused(api.CodeBadID, op, collection, id, "the ID has %d bytes, the limit is %d", len(id), api.MaxIDBytes)
	case id == noID:
		return refused(api.CodeBadID, op, collection, "", "client.ID was given what cannot be an ID: use a string, a number, an object ID, bytes, a time, a bool or a map of these")
	case doc.CheckID(id) != nil:
		return refused(api.CodeBadID, op, collection, "", "the ID %q is not UTF-8 (client.ID makes IDs of other values)", clip(id))
	}
	return nil
}
