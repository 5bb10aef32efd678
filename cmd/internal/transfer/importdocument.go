package transfer

import (
	"bytes"
	"crypto/sha256"
	"encoding/base32"
	"encoding/binary"
	"fmt"
	"os"
	"path/filepath"
	"sync/atomic"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/client/doc/bson"
)

// Dialect is what objects such as {"$oid": …} mean in a file of JSON.
type Dialect uint8

// The dialects.
const (
	DialectAny     Dialect = iota // what idb export writes, and MongoDB's Extended JSON
	DialectMongo                  // Extended JSON only
	DialectMongoV1                // its version 1, with {"$regex": …, "$options": …}
)

// documentReader makes documents of records.
type documentReader struct {
	limits  doc.Limits
	dialect Dialect
	idField string // path of the field whose value is the ID; empty: _id
	// file is part of the IDs that are made for documents without one, so that
	// equal rows of two files are two documents. nil: IDs as released.
	file []byte

	// What was met and should be said, once for all documents.
	ownIDs     atomic.Bool // _id fields that gave way to idField
	oldRegexes atomic.Bool // {"$regex": …, "$options": …}, taken for a map
}

// notes are lines on what may have been meant otherwise.
func (d *documentReader) notes() (out []string) {
	if d.ownIDs.Load() {
		out = append(out, "the documents' own _id was omitted: --id names another field")
	}
	if d.oldRegexes.Load() {
		out = append(out, `{"$regex": …, "$options": …} was read as an object; --format extjson1 reads it as a regular expression`)
	}
	return out
}

// document reads one record. Without an ID the document gets one that depends on
// the file, its place and its content, so that the same file gives the same IDs.
func (d *documentReader) document(r record) (importItem, error) {
	if r.err != nil {
		return importItem{}, r.err
	}
	raw, err := d.value(r)
	if err != nil {
		return importItem{}, err
	}
	item := importItem{line: r.line}
	var chosen doc.Raw
	if d.idField != "" {
		var ok bool
		if chosen, ok = doc.Field(raw, d.idField); !ok {
			chosen, ok = doc.Get(raw, d.idField)
		}
		if !ok {
			return item, fmt.Errorf("the field %s that --id names is missing", d.idField)
		}
		n := raw.Len()
		if raw = without(raw, doc.FieldID); raw.Len() < n {
			d.ownIDs.Store(true)
		}
	}
	if r.json != nil && d.dialect == DialectAny && hasMetadata(raw) {
		item.id, item.body, err = doc.Form2.SplitMeta(raw)
	} else {
		item.id, item.body, err = doc.SplitForeign(raw)
	}
	if err == nil && chosen != nil {
		if item.id, err = doc.IDOf(chosen); err == nil && item.id == "" {
			err = fmt.Errorf("field %s is empty and cannot be the ID", d.idField)
		}
	}
	if err != nil {
		return item, err
	}
	if err := doc.CheckBody(item.body, d.limits); err != nil {
		return item, err
	}
	if item.id == "" {
		if _, ok := doc.Field(raw, doc.FieldID); ok {
			item.id = doc.EmptyID
			return item, nil
		}
		item.made = true
		if d.file != nil {
			item.id = rowID(d.file, r.line, item.body)
		} else {
			item.id = lineID(r.line, releasedBody(item.body))
		}
	}
	return item, nil
}

func (d *documentReader) value(r record) (doc.Raw, error) {
	switch {
	case r.value != nil:
		return r.value, nil
	case r.bson != nil:
		return bson.Read(r.bson)
	case d.dialect == DialectAny:
		if bytes.Contains(r.json, []byte(`"$regex"`)) && bytes.Contains(r.json, []byte(`"$options"`)) {
			d.oldRegexes.Store(true)
		}
		return doc.Form2.FromJSON(r.json)
	}
	return doc.FromExtendedJSON(r.json, d.dialect == DialectMongoV1)
}

// storedLimits are those of the latest cluster level. A cluster at a lower one rejects more.
var storedLimits = doc.Limits{MaxBytes: api.MaxDocumentBytes, Form: doc.Form2, DollarNames: true}

// hasMetadata says whether a document has what idb export --metadata writes, or
// a name that only it writes: $_version. A field _version alone is the
// document's own.
func hasMetadata(raw doc.Raw) bool {
	kept := 0
	for it := raw.Iter(); it.Next(); {
		switch name := it.Key(); {
		case len(name) < 2 || name[0] != '_' && name[0] != '$':
		case string(name) == doc.FieldVersion, string(name) == doc.FieldCreatedAt, string(name) == doc.FieldUpdatedAt:
			kept++
		case bytes.HasPrefix(name, []byte("$_")) && doc.IsReservedName(string(name)):
			return true
		}
	}
	return kept == 3
}

// wrapped is the field of a document without an ID in which several others stand, as
// services answer them: {"count":2,"results":[{…},{…}]}.
func wrapped(raw doc.Raw) (name string) {
	for it := raw.Iter(); it.Next(); {
		if string(it.Key()) == doc.FieldID {
			return ""
		}
		if v := it.Value(); name == "" && v.Kind() == doc.KindArray && v.Len() > 1 {
			if items := v.Iter(); items.Next() && items.Value().Kind() == doc.KindMap {
				name = string(it.Key())
			}
		}
	}
	return name
}

// without is a map without one of its fields.
func without(raw doc.Raw, name string) doc.Raw {
	it := raw.Iter()
	for head := it.End(); it.Next(); {
		if string(it.Key()) == name {
			out := doc.AppendMapHead(make(doc.Raw, 0, len(raw)), raw.Len()-1)
			return append(append(out, raw[head:it.Start()]...), raw[it.End():]...)
		}
	}
	return raw
}

// releasedBody is a body as the first release stored it, with sorted fields; nil if
// that had no form for it.
func releasedBody(body doc.Raw) doc.Raw {
	released, err := doc.BodyToForm1(body)
	if err != nil {
		return nil
	}
	return released
}

// same says whether a body that was read is that of an item, perhaps imported by the
// first release.
func (i importItem) same(read doc.Raw) bool {
	return read != nil && (bytes.Equal(read, doc.Shown(i.body)) || bytes.Equal(read, releasedBody(i.body)))
}

// whole is the document as the client takes it, in which the body's own fields of the
// database's names have other ones.
func (i importItem) whole() doc.Raw {
	if plain := doc.Shown(i.body); &plain[0] == &i.body[0] {
		return plain
	}
	return doc.Form2.AppendDocument(nil, doc.Meta{ID: i.id}, i.body)
}

var lineIDEncoding = base32.NewEncoding("0123456789abcdefghjkmnpqrstvwxyz").WithPadding(base32.NoPadding)

// lineID is the ID that released builds made for a document without one: the
// first 120 bits of sha256(line number, big-endian 64 bits | canonical document
// of Form1), in base 32.
func lineID(line int, body doc.Raw) string { return rowID(nil, line, body) }

// rowID is lineID with the mark of the file in front, and the document in Form2.
func rowID(file []byte, line int, body doc.Raw) string {
	h := sha256.New()
	_, _ = h.Write(file)
	_, _ = h.Write(binary.BigEndian.AppendUint64(nil, uint64(line)))
	_, _ = h.Write(body)
	return lineIDEncoding.EncodeToString(h.Sum(nil)[:15])
}

// placeOf is a file's name without its packing, and its folder's: 2024/sales.csv. So
// sales.csv of another year is another file, and one that was packed, or whose folder
// was moved, is the same. Standard input has none, and neither has a pipe: the shell gives <(zcat sales.gz) another
// name in every run.
func placeOf(path string) string {
	if info, err := os.Stat(path); path == "-" || err == nil && !info.Mode().IsRegular() {
		return ""
	}
	if whole, err := filepath.Abs(path); err == nil {
		path = whole
	}
	return filepath.Join(filepath.Base(filepath.Dir(path)), withoutPacking(filepath.Base(path)))
}

// fileMark tells a file from others by its place and its first record. So a file may
// grow.
func fileMark(place string, first []byte) []byte {
	sum := sha256.Sum256(append([]byte(place+"\x00"), first...))
	return sum[:]
}

// text is a record for people.
func (r record) text() []byte {
	if r.value != nil {
		return doc.Form2.AppendJSON(nil, r.value)
	}
	if r.bson == nil {
		return r.json
	}
	if raw, err := bson.Read(r.bson); err == nil {
		return doc.Form2.AppendJSON(nil, raw)
	}
	return fmt.Appendf(nil, "BSON, %d bytes", len(r.bson))
}

// itemText is a document as JSON that can be imported again.
func (d *documentReader) itemText(item importItem) []byte {
	return doc.Form2.AppendDocumentJSON(nil, doc.Meta{ID: item.id}, item.body)
}

// merged is old with the fields of new: they take the place of those of the same
// name, and the others stand at the end.
func merged(old, new doc.Raw) doc.Raw {
	fields := make(map[string]doc.Raw, new.Len())
	for it := new.Iter(); it.Next(); {
		fields[string(it.Key())] = it.Value()
	}
	n := 0
	var out []byte
	add := func(name []byte, value doc.Raw) {
		out = append(doc.AppendText(out, name), value...)
		n++
	}
	for it := old.Iter(); it.Next(); {
		value, ok := fields[string(it.Key())]
		if !ok {
			value = it.Value()
		}
		add(it.Key(), value)
		delete(fields, string(it.Key()))
	}
	for it := new.Iter(); it.Next(); {
		if _, ok := fields[string(it.Key())]; ok && string(it.Key()) != doc.FieldID {
			add(it.Key(), it.Value())
		}
	}
	return append(doc.AppendMapHead(make(doc.Raw, 0, len(out)+5), n), out...)
}
