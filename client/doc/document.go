package doc

import (
	"slices"
	"strings"
	"time"
)

// Documents of Form2. A body has the document's own fields in their order; the
// database keeps _id, _version, _createdAt and _updatedAt beside it. Two things
// of them are in the body all the same:
//
//   - its first field is _id if the ID was not written as IDValue gives it: 1.0,
//     or a Long. The ID is the same, but whoever wrote it gets back what it was;
//
//   - a document from elsewhere may have a field of its own that is named
//     _version, _createdAt or _updatedAt. It is in the body under this name, and
//     shown and written as $_version, so that nobody takes one for the other.
//
//     stored   {_version: "2.1", a: 1}, version 3
//     shown    {_id: "x", _version: 3, …, $_version: "2.1", a: 1}
const ownPrefix = '$'

// isKept says whether the database keeps a name, _id apart.
func isKept(name []byte) bool {
	return len(name) > 7 && name[0] == '_' && (string(name) == FieldVersion || string(name) == FieldCreatedAt || string(name) == FieldUpdatedAt)
}

// updateOperators are reserved so that an update which is sent as a document fails, and replaces nothing.
var updateOperators = []string{
	"$addToSet", "$bit", "$currentDate", "$inc", "$max", "$min", "$mul", "$pop", "$pull", "$pullAll", "$push",
	"$rename", "$set", "$setOnInsert", "$unset",
}

// IsReservedName reports whether a name begins with "$" and no stored document can have it at the top level: an
// update operator, a name that makes a JSON object a value of another type, or one such as $_version.
func IsReservedName(name string) bool {
	own, ok := strings.CutPrefix(name, string(ownPrefix))
	return ok && (isKept([]byte(own)) || dialectOwn.wraps([]byte(name)) || slices.Contains(updateOperators, name))
}

// SplitMeta takes a document apart as a writer gives it: the ID (empty if there
// is none) and the body that is stored. _version, _createdAt and _updatedAt are
// dropped if they are what the database shows under these names, so that what
// was read can be written back, and refused if not. The body lies inside raw
// where nothing had to be changed.
func (f Form) SplitMeta(raw Raw) (id string, body Raw, err error) {
	if f == Form1 {
		return SplitMeta(raw)
	}
	return split(raw, false)
}

// SplitForeign is Form2.SplitMeta for a document that was written for another
// database: all its fields but _id are its own, whatever their names.
func SplitForeign(raw Raw) (id string, body Raw, err error) { return split(raw, true) }

func split(raw Raw, foreign bool) (id string, body Raw, err error) {
	kind, head, n := scan(raw, 0)
	if kind != KindMap {
		return "", nil, checkError(raw, Limits{Form: Form2}, checkNotMap, 0)
	}
	var ownID Raw
	const room = 5    // for the head of the body
	var fields []byte // behind room, what is changed so far; nil: nothing
	copied := head    // raw[:copied] is in fields, or was left out
	cut := func(from, to int) {
		if fields == nil {
			fields = make([]byte, room, room+len(raw))
		}
		fields = append(fields, raw[copied:from]...)
		copied = to
	}
	left := n
	var seen [4]bool   // of the database's names
	forgotten := false // _id is null
	for it := raw.Iter(); n > 0; n-- {
		if !it.Next() {
			return "", nil, checkError(raw, Limits{Form: Form2}, checkShort, it.End())
		}
		name := it.Key()
		if len(name) == 0 || name[0] != '_' && name[0] != '$' {
			continue
		}
		place := -1
		switch string(name) {
		case FieldID:
			place = 0
			if id, err = IDOf(it.Value()); err != nil {
				return "", nil, err
			}
			if foreign && id == "" { // otherwise a program has left its ID field unset
				id = EmptyID
			}
			forgotten = !foreign && it.Value().IsNull()
			if IsTypedID(id) {
				if value, _ := IDValue(id); !value.Equal(it.Value()) {
					if ownID = it.Value(); it.Start() == head {
						break // it stands where it belongs
					}
				}
			}
			cut(it.Start(), it.End())
			left--
		case FieldVersion, FieldCreatedAt, FieldUpdatedAt:
			if foreign {
				break
			}
			if !looksKept(string(name), it.Value()) {
				return "", nil, errorf(ErrInvalid, "", "field %s: the database keeps this name; write the document's own field as %q", quotePath(string(name)), string(ownPrefix)+string(name))
			}
			place = strings.IndexByte("vcu", name[1]) + 1
			cut(it.Start(), it.End())
			left--
		default:
			if name[0] != ownPrefix || !IsReservedName(string(name)) {
				break
			}
			if foreign || !isKept(name[1:]) {
				return "", nil, nameError(string(name), Form2)
			}
			cut(it.Start(), it.End())
			fields = append(AppendText(fields, name[1:]), it.Value()...)
		}
		if place >= 0 {
			if seen[place] {
				return "", nil, checkError(raw, Limits{Form: Form2}, checkKeyTwice, it.Start())
			}
			seen[place] = true
		}
	}
	if forgotten && !seen[1] { // without a version the document was not read, but made by a program
		return "", nil, notID(KindNull)
	}
	if fields == nil {
		return id, raw, nil
	}
	if ownID != nil && !raw[head:].startsWith(FieldID) {
		left++
		fields = slices.Insert(fields, room, append(AppendString(nil, FieldID), ownID...)...)
	}
	fields = append(fields, raw[copied:]...)
	var space [room]byte
	size := copy(fields[room-len(AppendMapHead(space[:0], left)):], AppendMapHead(space[:0], left))
	return id, fields[room-size:], nil
}

// startsWith says whether the first field behind a map's head has a name.
func (r Raw) startsWith(name string) bool {
	text, ok := Raw(r[:min(Size(r), len(r))]).Text()
	return ok && string(text) == name
}

// looksKept says whether a value can be what the database shows under one of
// its names, or what a Go struct has there before the document exists.
func looksKept(name string, v Raw) bool {
	switch kind := v.Kind(); kind {
	case KindNull, KindInt:
		return true
	case KindFloat: // of clients that have no ints
		n, _ := v.Float()
		return name == FieldVersion && n >= 0 && n == float64(int64(n))
	case KindTime:
		return name != FieldVersion
	case KindString:
		text, _ := v.Str()
		_, err := time.Parse(time.RFC3339Nano, text)
		return name != FieldVersion && (text == "" || err == nil)
	}
	return false
}

// checkOwnID is the part of CheckBody that looks at the _id in a body.
func checkOwnID(b []byte) (checkCode, int) {
	v, ok := BodyID(b)
	if !ok {
		return checkOK, 0
	}
	id, err := IDOf(v)
	if err == nil {
		if value, err := IDValue(id); err == nil && !value.Equal(v) {
			return checkOK, 0
		}
	}
	return checkIDTwice, 0
}

// BodyID is the document's ID as its writer wrote it, if the body says so. Who
// accepts a body compares IDOf of it with the ID that the body came with.
func BodyID(body Raw) (Raw, bool) {
	kind, head, n := scan(body, 0)
	if kind != KindMap || n == 0 {
		return nil, false
	}
	kind, size, n := scan(body, head)
	if value := head + size + n; kind == KindString && string(body[head+size:value]) == FieldID {
		if end := skip(body, value); end > 0 {
			return body[value:end:end], true
		}
	}
	return nil, false
}

// Shown is a body as people see it: without its _id, and with its own fields of
// the database's names as $_version. It is the body itself where there are none.
func Shown(body Raw) Raw {
	var fields []byte
	kind, copied, n := scan(body, 0)
	if kind != KindMap {
		return EmptyMap()
	}
	if id, ok := BodyID(body); ok {
		copied += 1 + len(FieldID) + len(id)
		n--
		fields = []byte{}
	}
	for it := body.Iter(); it.Next(); {
		if isKept(it.Key()) {
			fields = append(append(fields, body[copied:it.Start()]...), fixStr+byte(len(it.Key())+1), ownPrefix)
			copied = it.Start() + 1
		}
	}
	if fields == nil {
		return body
	}
	out := AppendMapHead(make([]byte, 0, len(body)+8), n)
	return append(append(out, fields...), body[copied:]...)
}

// idValue is the ID as the document's writer wrote it.
func (m Meta) idValue(body Raw) Raw {
	if v, ok := BodyID(body); ok {
		return v
	}
	v, err := IDValue(m.ID)
	if err != nil {
		return AppendString(nil, strings.ToValidUTF8(m.ID, "\uFFFD"))
	}
	return v
}

// AppendDocument appends the whole document. In Form2 _id, _version, _createdAt
// and _updatedAt come first, then the fields in their order. Fields of the Meta
// that are zero are left out.
func (f Form) AppendDocument(dst []byte, m Meta, body Raw) Raw {
	if f == Form1 {
		return AppendDocument(dst, m, body)
	}
	fields := Shown(body)
	_, head, n := scan(fields, 0)
	for _, set := range [...]bool{m.ID != "", m.Version != 0, m.Created != 0, m.Updated != 0} {
		if set {
			n++
		}
	}
	dst = AppendMapHead(dst, n)
	if m.ID != "" {
		dst = append(AppendString(dst, FieldID), m.idValue(body)...)
	}
	if m.Version != 0 {
		dst = AppendInt(AppendString(dst, FieldVersion), int64(m.Version))
	}
	if m.Created != 0 {
		dst = AppendTime(AppendString(dst, FieldCreatedAt), m.Created.Time())
	}
	if m.Updated != 0 {
		dst = AppendTime(AppendString(dst, FieldUpdatedAt), m.Updated.Time())
	}
	return append(dst, fields[head:]...)
}

// AppendForeign appends a document as other databases have it: _id, then all
// fields under their own names.
func AppendForeign(dst []byte, id string, body Raw) Raw {
	if _, ok := BodyID(body); ok || id == "" {
		return append(dst, body...)
	}
	kind, head, n := scan(body, 0)
	if kind != KindMap {
		head, n, body = 0, 0, nil
	}
	dst = slices.Grow(dst, len(body)+len(id)+32)
	dst = AppendIDValue(AppendString(AppendMapHead(dst, n+1), FieldID), id)
	return append(dst, body[head:]...)
}

// AppendIDValue appends the value of a valid ID. It allocates nothing for a string, an object ID or a number.
func AppendIDValue(dst []byte, id string) []byte {
	if !IsTypedID(id) {
		return AppendString(dst, id)
	}
	var space [32]byte
	if v := commonIDValue(space[:0], id); v != nil {
		return append(dst, v...)
	}
	return append(dst, Meta{ID: id}.idValue(nil)...)
}

// BodyToForm1 is ToForm1 for a body: what it has of names that the database
// keeps is as people see it.
func BodyToForm1(body Raw) (Raw, error) { return ToForm1(Shown(body)) }
