package api

import (
	"errors"
	"fmt"
	"reflect"

	"github.com/tinylib/msgp/msgp"
	"github.com/vmihailenco/msgpack/v5"

	"github.com/impossibledb/idb/client/doc"
)

// Message is a body of the protocol. Its methods are generated: see the package comment.
type Message interface {
	// AppendTo appends the message's encoding to dst.
	AppendTo(dst []byte) []byte
	// decodeFrom reads a validated body.
	decodeFrom(body []byte) error
}

// Append appends m's encoding to dst; a nil m has an empty body.
func Append(dst []byte, m Message) []byte {
	if m == nil {
		return dst
	}
	return m.AppendTo(dst)
}

// Decode validates body and decodes it into m. Documents and the fields tagged
// "shared" point into body: body must not change while m is used, and m keeps
// it alive. Fields that body does not have become zero. An error is an *Error
// with the code to answer.
func Decode(body []byte, m Message) error {
	if err := Validate(body); err != nil {
		return err
	}
	if err := m.decodeFrom(body); err != nil {
		if refusal, ok := errors.AsType[*Error](err); ok {
			return refusal
		}
		return Refuse(CodeBadRequest, "message: %s: %v", nameOf(m), err)
	}
	return nil
}

func nameOf(m Message) string {
	name := fmt.Sprintf("%T", m)
	return name[len("*api."):]
}

// SizeHint is about how many bytes a message is encoded to: a little more than
// its documents have, so that room is made for them in one step. A server bounds
// by it the answers that wait for slow clients.
func SizeHint(m Message) int {
	const head = 64 // of a document and its neighbours
	size := head
	documents := func(docs []Document) {
		for i := range docs {
			size += head + len(docs[i].ID) + len(docs[i].Body)
		}
	}
	switch m := m.(type) {
	case *WriteRequest:
		for i := range m.Items {
			size += head + len(m.Items[i].ID) + len(m.Items[i].Body)
		}
	case *WriteReply:
		for i := range m.Results {
			size += head + len(m.Results[i].Doc)
		}
	case *GetReply:
		for i := range m.Results {
			size += head + len(m.Results[i].Doc.ID) + len(m.Results[i].Doc.Body)
		}
	case *ScanPage:
		documents(m.Docs)
	case *FindPage:
		documents(m.Docs)
		size += len(m.Values)
	case *HistoryReply:
		documents(m.Versions)
	case *ChangesPage:
		documents(m.Docs)
	case *WatchPage:
		for i := range m.Events {
			e := &m.Events[i]
			size += 4*head + len(e.Place) + len(e.Doc.ID) + len(e.Doc.Body) + len(e.Was.ID) + len(e.Was.Body)
		}
	case *LivePage:
		for i := range m.Updates {
			size += head
			for j := range m.Updates[i].Patches {
				d := &m.Updates[i].Patches[j].Doc
				size += head + len(d.ID) + len(d.Body)
			}
		}
	default: // the cases above are frequent, and faster than reflection
		size += sizeOf(reflect.ValueOf(m))
	}
	return size
}

// sizeOf estimates the encoded size of any part of a message.
func sizeOf(v reflect.Value) int {
	size := 9 // of a number, or of the header of anything else
	switch v.Kind() {
	case reflect.Pointer:
		return sizeOf(v.Elem())
	case reflect.String:
		size += v.Len()
	case reflect.Struct:
		for i := range v.NumField() {
			size += sizeOf(v.Field(i))
		}
	case reflect.Slice, reflect.Array:
		if v.Type().Elem().Kind() == reflect.Uint8 {
			return size + v.Len()
		}
		for i := range v.Len() {
			size += sizeOf(v.Index(i))
		}
	}
	return size
}

func appendArray(dst []byte, n int) []byte { return msgp.AppendArrayHeader(dst, uint32(n)) }

// appendInt64 appends v in zigzag form: 0, -1, 1, -2 become 0, 1, 2, 3.
func appendInt64(dst []byte, v int64) []byte { return msgp.AppendUint64(dst, uint64(v<<1^v>>63)) }

// appendID appends a document ID: a string, or the bytes that stand for another value (doc.IDOf).
func appendID(dst []byte, id string) []byte {
	if doc.IsTypedID(id) {
		return append(msgp.AppendBytesHeader(dst, uint32(len(id))), id...)
	}
	return msgp.AppendString(dst, id)
}

// appendDocument splices a document in; an empty one is nil.
func appendDocument(dst, document []byte) []byte {
	if len(document) == 0 {
		return msgp.AppendNil(dst)
	}
	return append(dst, document...)
}

// decodeMsgpack implements DecodeMsgpack. The messages below are custom coders of vmihailenco/msgpack,
// so that programs can embed them in values that they encode with that library.
//
//wire:msgpack AccessReply AccessRequest AuditPage AuditRequest CatalogChange CheckFinding CheckReplica CheckReply
//wire:msgpack CheckRequest ClusterInitReply ClusterInitRequest ClusterStatus CollectionInfo CollectionOptions
//wire:msgpack CollectionRequest CopiesInfo CopiesRequest CreateCollectionRequest DropCollectionRequest GroupInfo
//wire:msgpack GroupStatus Hello HelloReply HoldReply HoldRequest JoinReply JoinRequest LeadersRequest LoginReply
//wire:msgpack LoginRequest MembersReply MembersRequest NodeAnswer NodeInfo NodeProblem NodeStatus Recorded
//wire:msgpack SetAuditRequest Settings SettingsRequest Topology TopologyRequest
func decodeMsgpack(dec *msgpack.Decoder, m Message) error {
	body, err := dec.DecodeRaw()
	if err != nil {
		return err
	}
	return Decode(body, m)
}
