package doc

import (
	"encoding/hex"
	"strings"
	"time"
	"unicode/utf8"
)

// A document's ID is a string of bytes, also where it stands for another value:
//
//	a string      its UTF-8, as ever
//	another value f8 | AppendOrderedKey of it; also the empty string (EmptyID)
//
// No UTF-8 begins with f8, so no two values share an ID; 1 and 1.0 are one
// value. IDs of one kind are in the order of CompareOrdered, behind all strings.
const idMark = 0xf8

// MaxIDBytes bounds a document's ID.
const MaxIDBytes = 1024

// EmptyID is the ID of a document whose _id is the empty string. An ID without bytes means that there is none.
const EmptyID = "\xf8\x28\x00\x01"

// CheckID refuses an ID that is empty, too long, or neither UTF-8 nor one that
// IDOf makes.
func CheckID(id string) error {
	switch {
	case id == "":
		return errorf(ErrBadID, "", "the document has no ID (give it a string _id)")
	case len(id) > MaxIDBytes:
		return errorf(ErrBadID, "", "the document's ID has %d bytes, the limit is %d", len(id), MaxIDBytes)
	case IsTypedID(id):
		_, err := IDValue(id)
		return err
	case !utf8.ValidString(id):
		return errorf(ErrBadID, "", "the document's ID is not valid UTF-8")
	}
	return nil
}

// IsTypedID says whether an ID stands for another value than a string.
func IsTypedID(id string) bool { return len(id) > 0 && id[0] == idMark }

// IDOf is the ID that a value stands for. Strings, numbers, object IDs, bytes,
// timestamps, bools and maps can be IDs, and of documents from MongoDB null and the
// smallest and the greatest key. It is empty for the empty string.
func IDOf(v Raw) (string, error) {
	var id string
	switch kind := v.Kind(); kind {
	case KindString:
		if id, _ = v.Str(); id == "" {
			return "", nil
		}
	case KindInt, KindFloat, KindDecimal, KindObjectID, KindBytes, KindBinary, KindTime, KindMongoTime, KindBool, KindMap, KindNull, KindMinKey, KindMaxKey:
		var space [64]byte
		id = string(AppendOrderedKey(append(space[:0], idMark), v))
	default:
		return "", notID(kind)
	}
	if len(id) > MaxIDBytes {
		return "", errorf(ErrBadID, "", "the document's ID has %d bytes, the limit is %d", len(id), MaxIDBytes)
	}
	return id, nil
}

// StoredID is IDOf, but it returns EmptyID for the empty string.
func StoredID(v Raw) (string, error) {
	id, err := IDOf(v)
	if id == "" && err == nil {
		return EmptyID, nil
	}
	return id, err
}

func notID(kind Kind) error {
	return errorf(ErrBadID, "", "_id must be a string, a number, an object ID, bytes, a timestamp, a bool or a map, not %s", kind.Phrase())
}

// commonIDValue appends the value of a typed ID that is an object ID or a number, and returns nil for others. It
// does not check that the ID has its canonical form.
func commonIDValue(dst []byte, id string) Raw {
	switch {
	case len(id) == 2+len(ObjectID{}) && id[1] == asWritten.classes[KindObjectID]:
		var oid ObjectID
		copy(oid[:], id[2:])
		return AppendObjectID(dst, oid)
	case len(id) > 2 && id[1] == asWritten.classes[KindInt]:
		if v, rest, ok := decodeValidNumber(dst, []byte(id[2:])); ok && len(rest) == 0 {
			return v
		}
	}
	return nil
}

// IDValue is the value that an ID stands for. A number is an int where one is
// equal; how the document's writer wrote it is in the body then (see SplitMeta).
func IDValue(id string) (Raw, error) {
	if !IsTypedID(id) {
		return AppendString(nil, id), nil
	}
	var space [32]byte
	if v := commonIDValue(nil, id); (v.Kind() == KindInt || v.Kind() == KindObjectID) && string(AppendOrderedKey(space[:0], v)) == id[1:] {
		return v, nil
	}
	v, rest, err := DecodeOrderedKey([]byte(id[1:]))
	if err == nil && len(rest) == 0 {
		if again, err := StoredID(v); err == nil && again == id {
			return v, nil
		}
	}
	return nil, errorf(ErrBadID, "", "the document's ID is not valid UTF-8, nor an ID of another kind")
}

// FormatID is an ID as people read and type it:
//
//	ada                                    a string stands for itself
//	:5  :1.5  :true                        numbers and bools
//	:507f1f77bcf86cd799439011              an object ID: 24 hexadecimal digits
//	:c8edabc3-f738-4ca3-b68d-ab92a91478a3  a UUID
//	:2026-01-02T03:04:05.678Z              a timestamp
//	:{"country":"AD","number":3}           a map, or any other value as Form2.AppendJSON writes it
//	:":5"                                  a string that is empty or begins with a colon, as JSON
func FormatID(id string) string {
	if !IsTypedID(id) {
		if strings.HasPrefix(id, ":") {
			return string(appendJSONString([]byte(":"), []byte(id)))
		}
		return id
	}
	v, err := IDValue(id)
	if err != nil {
		return strings.ToValidUTF8(id, "\uFFFD")
	}
	if oid, ok := v.ObjectID(); ok {
		return ":" + hex.EncodeToString(oid[:])
	}
	if subtype, p, ok := v.Binary(); ok && subtype == SubtypeUUID && len(p) == 16 {
		return ":" + UUID(p).String()
	}
	if v.Kind() == KindTime {
		if t, _ := v.Time(); timeInRange(t.Unix(), 0) {
			return ":" + strings.Trim(string(appendJSONTime(nil, t)), `"`)
		}
	}
	return ":" + string(Form2.AppendJSON(nil, v))
}

// ParseID reads what FormatID writes, and after a colon any JSON that Form2 has.
func ParseID(text string) (string, error) {
	if !strings.HasPrefix(text, ":") {
		if err := CheckID(text); err != nil || !IsTypedID(text) {
			return text, err
		}
		return "", errorf(ErrBadID, "", "the document's ID is not valid UTF-8")
	}
	v, err := parseTypedID(text[1:])
	if err != nil {
		return "", errorf(ErrBadID, "", `%s is no ID: behind the colon stands 24 hexadecimal digits, a UUID, a time such as 2026-01-02T03:04:05Z, or JSON such as 5, true or {"a":1} (the string itself is written :%s)`,
			quotePath(text), appendJSONString(nil, []byte(strings.ToValidUTF8(text, "\uFFFD"))))
	}
	return StoredID(v)
}

func parseTypedID(text string) (Raw, error) {
	if len(text) == 24 {
		if p, err := hex.DecodeString(text); err == nil {
			return AppendObjectID(nil, ObjectID(p)), nil
		}
	}
	if id, err := ParseUUID(text); err == nil && len(text) == 36 {
		return AppendBinary(nil, SubtypeUUID, id[:]), nil
	}
	if t, err := time.Parse(time.RFC3339Nano, text); err == nil && timeInRange(t.Unix(), uint32(t.Nanosecond())) {
		return AppendTime(nil, t), nil
	}
	return Form2.FromJSON([]byte(text))
}
