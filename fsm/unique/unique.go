package unique

import (
	"crypto/sha256"
	"encoding/base64"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/index"
	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/placement"
)

// Collections of entries have numbers that the catalog gives to no collection. The entries
// of a collection's unique fields are in one; each unique or global index has one for its own, so
// that they go with it.
const (
	fieldsBit placement.CollectionID = 1 << 31 // with the collection's number
	indexBit  placement.CollectionID = 1 << 30 // with the index's number
)

// Entries is the collection that holds the entries of a collection's unique fields.
func Entries(c placement.CollectionID) placement.CollectionID { return c | fieldsBit }

// IndexEntries is the collection that holds the entries of a unique or global index.
func IndexEntries(x placement.IndexID) placement.CollectionID {
	return placement.CollectionID(x) | indexBit
}

// IsEntries says that a collection holds entries.
func IsEntries(c placement.CollectionID) bool { return c >= indexBit }

// OfIndex is the index whose entries c holds, if they are those of one.
func OfIndex(c placement.CollectionID) (x placement.IndexID, ok bool) {
	return placement.IndexID(c &^ indexBit), c&^(indexBit-1) == indexBit
}

// OfFields is the collection of whose unique fields c holds the entries, or c itself.
func OfFields(c placement.CollectionID) placement.CollectionID { return c &^ fieldsBit }

// Owner is the collection whose entries c holds, or which c is.
func Owner(s *placement.State, c placement.CollectionID) (placement.Collection, bool) {
	id, ofIndex := OfIndex(c)
	if !ofIndex {
		return s.CollectionByID(OfFields(c))
	}
	if owner, ok := s.Collections.WithIndex(id); ok {
		return *owner, true
	}
	return placement.Collection{}, false
}

// mark stands between a collection's name and the number of an index; no collection's name
// has one.
const mark = "#"

// Name is what the entries of a collection are called where they are read: "users#", and those
// of index 7 "users#7". An index of 0 stands for the unique fields.
func Name(collection string, x placement.IndexID) string {
	if x == 0 {
		return collection + mark
	}
	return collection + mark + strconv.FormatUint(uint64(x), 10)
}

// Named is the collection whose entries have a name, if it is one of entries.
func Named(name string) (collection string, x placement.IndexID, entries bool) {
	collection, number, entries := strings.Cut(name, mark)
	n, err := strconv.ParseUint(number, 10, 30)
	if err != nil && number != "" {
		return name, 0, false
	}
	return collection, placement.IndexID(n), entries
}

// Partition is where an entry lives, by the collection's hash name.
func Partition(collection, entry string, partitions uint32) placement.PartitionID {
	return placement.PartitionID(api.Partition(Name(collection, 0), Separator, entry, partitions))
}

// Set is what writes of a collection keep entries for, its constraints: its unique fields, its
// unique indexes and its global ones, which constrain nothing. nil: nothing.
type Set struct {
	fields  []api.Unique
	entries placement.CollectionID // of fields
	indexes []*placement.Index
}

// SetOf is what writes of a collection are held to.
func SetOf(c *placement.Collection) *Set {
	s := &Set{fields: c.Options.Unique, entries: Entries(c.ID)}
	for i := range c.Indexes {
		if x := &c.Indexes[i]; x.Holds() && x.Keys() != nil {
			s.indexes = append(s.indexes, x)
		}
	}
	if s.Constraints() == 0 {
		return nil
	}
	return s
}

// Constraints is how many there are.
func (s *Set) Constraints() int { return len(s.fields) + len(s.indexes) }

// index is the index that a constraint is; nil: it is one of unique fields.
func (s *Set) index(constraint int) *placement.Index {
	if constraint < len(s.fields) {
		return nil
	}
	return s.indexes[constraint-len(s.fields)]
}

// Touches says whether a change of one of the paths can change a value.
func (s *Set) Touches(paths []string) bool {
	for i := range s.fields {
		for _, field := range s.fields[i].Fields {
			for _, path := range paths {
				if within(path, field) || within(field, path) {
					return true
				}
			}
		}
	}
	// An index looks into arrays, so a path in a field of the same name may lead to a value.
	for _, x := range s.indexes {
		for _, path := range paths {
			// The options of a configured kind may name further fields.
			if x.Keys().Configured() || slices.ContainsFunc(x.Keys().Names(), func(name string) bool { return within(path, name) }) {
				return true
			}
		}
	}
	return false
}

// within says that a path is another, or leads into it.
func within(path, of string) bool {
	return strings.HasPrefix(path, of) && (len(path) == len(of) || path[len(of)] == '.')
}

// Held is a value that a document holds.
type Held struct {
	Constraint int                    // by its place in the set
	In         placement.CollectionID // that has the entry
	Entry      string                 // its ID
}

// Give is the body of the operation that gives the value up. The entry of an index that is being
// built may be missing, or another document's: then there is nothing to give up.
func (h *Held) Give(holder string) doc.Raw {
	if _, ofIndex := OfIndex(h.In); ofIndex {
		return Body(holder)
	}
	return nil
}

// Takes says whether a write takes a value: of an index of which not all groups know it only
// gives values up.
func (s *Set) Takes(h *Held) bool {
	x := s.index(h.Constraint)
	if x != nil && !x.Spec.Unique && mutant.On(mutant.GlobalUntaken) {
		return false
	}
	return x == nil || x.Dropped || x.Releasing || len(x.Unheard) == 0
}

// Take is the operation by which a document takes a value: the entry of a unique value must not be
// there.
func (s *Set) Take(h *Held) api.WriteOp {
	if x := s.index(h.Constraint); x != nil && (!x.Spec.Unique || x.Dropped) {
		return api.OpPut
	}
	return api.OpInsert
}

// TakenBody is the body of that operation. Several documents may have a value of a dropped unique index, so its
// entry names none, and a query that still finds it has to read all groups.
func (s *Set) TakenBody(h *Held, holder string) doc.Raw {
	if x := s.index(h.Constraint); x != nil && x.Spec.Unique && x.Dropped {
		return doc.EmptyMap()
	}
	return Body(holder)
}

// EntryOf is the ID of the entry that a unique index has for an uncut key.
func EntryOf(key []byte) string {
	sum := sha256.Sum256(key)
	return base64.RawURLEncoding.EncodeToString(sum[:])
}

// Values are what a document holds, in order of the constraints. A nil body is
// no document.
func (s *Set) Values(id string, body doc.Raw) []Held {
	if len(body) == 0 {
		return nil
	}
	var held []Held
	for i := range s.fields {
		if entry, holds := s.entry(i, body); holds {
			held = append(held, Held{i, s.entries, entry})
		}
	}
	var keys index.Keys
	for i, x := range s.indexes {
		if !x.Spec.Unique {
			held = s.global(held, len(s.fields)+i, id, body)
			continue
		}
		x.Keys().Values(&keys, id, body)
		for _, key := range keys.List() {
			held = append(held, Held{len(s.fields) + i, IndexEntries(x.ID), EntryOf(key)})
		}
	}
	return held
}

// A document's entries are written and deleted in one transaction, so their size is bounded. An entry takes about
// entryBytes and the document's ID.
const (
	entryBytes      = 96
	maxEntriesBytes = index.MaxValues * (entryBytes + 64)
)

// Check says why a document cannot be in a unique index; empty: it can. Below Level5 an index takes index.MaxKeys
// values of a document, because older nodes would not release more.
func (s *Set) Check(id string, body doc.Raw, level placement.Level) string {
	most := index.MaxKeys
	if level >= placement.Level5 {
		most = index.MaxValues
	}
	var keys index.Keys
	large := 0 // values in the indexes that have more than index.MaxKeys
	for _, x := range s.indexes {
		if !x.Spec.Unique {
			if _, ok := x.Keys().Entries(id, body); !ok {
				return fmt.Sprintf("the document has more than %d values in the global index %s", index.MaxKeys, x.Spec.Name)
			}
			continue
		}
		if !x.Keys().Values(&keys, id, body) || len(keys.List()) > most {
			return fmt.Sprintf("the document has more than %d values, or more than %d MiB of them, in the unique index %s", most, index.MaxValuesBytes>>20, x.Spec.Name)
		}
		if len(keys.List()) > index.MaxKeys {
			large += len(keys.List())
		}
	}
	if fitting := min(index.MaxValues, maxEntriesBytes/(entryBytes+len(id))); large > fitting {
		return fmt.Sprintf("the document has more than %d values in its unique indexes", fitting)
	}
	return ""
}

// missing stands for a field that is not there. It is no value's key; those that
// begin with it go on with 00, which begins no key.
const missing = 0x01

// entry is the ID of a value's entry:
//
//	constraint, decimal | ':' | SHA-256 of (key of the value, or 01) ..., base64
//
// Keys say where they end, so the fields cannot run into each other, and equal
// values have equal keys, whatever their types and sizes.
func (s *Set) entry(constraint int, body doc.Raw) (string, bool) {
	var space [128]byte
	key, holds := space[:0], false
	for _, path := range s.fields[constraint].Fields {
		v, ok := doc.Get(body, path)
		if !ok {
			key = append(key, missing)
			continue
		}
		holds = true
		key = doc.AppendKey(key, v)
	}
	sum := sha256.Sum256(key)
	return strconv.Itoa(constraint) + ":" + base64.RawURLEncoding.EncodeToString(sum[:]), holds
}

// Sentences end up in answers that are kept.
const (
	textField = 40
	textValue = 40
)

// Text names a constraint and a document's value of it: `email "ada@x.org"`.
func (s *Set) Text(constraint int, body doc.Raw) string {
	var paths []string
	if x := s.index(constraint); x != nil {
		for _, f := range x.Spec.Fields {
			paths = append(paths, index.BodyPath(f.Path))
		}
	} else {
		paths = s.fields[constraint].Fields
	}
	var b strings.Builder
	for i, path := range paths {
		if i > 0 {
			b.WriteString(", ")
		}
		b.WriteString(cut(path, textField))
		b.WriteByte(' ')
		if v, ok := doc.Get(body, path); ok {
			b.WriteString(text(v))
		} else if path == doc.FieldID { // no body has it
			b.WriteString("(this ID)")
		} else {
			b.WriteString("(missing)")
		}
		if b.Len() > 2*(textField+textValue) {
			b.WriteString(", …")
			break
		}
	}
	return b.String()
}

// text is a value as JSON, or what it is if it is too large for a sentence.
func text(v doc.Raw) string {
	if s, ok := v.Str(); ok {
		return strconv.Quote(cut(s, textValue-2))
	}
	if len(v) > 4*textValue {
		return fmt.Sprintf("(%s of %d bytes)", strings.TrimPrefix(strings.TrimPrefix(v.Kind().Phrase(), "a "), "an "), len(v))
	}
	return cut(v.String(), textValue)
}

// Index names the index that a constraint is, for sentences; empty: it is one of unique fields.
func (s *Set) Index(constraint int) string {
	if x := s.index(constraint); x != nil {
		return x.Spec.Name
	}
	return ""
}

// cut keeps a text to so many bytes.
func cut(s string, most int) string {
	if len(s) <= most {
		return s
	}
	s = s[:most]
	for len(s) > 0 && !utf8.ValidString(s) {
		s = s[:len(s)-1]
	}
	return s + "…"
}

// holderField is the one field of an entry.
const holderField = "holder"

// Body is an entry: a document that names another by the value of its ID.
//
//	{"holder": "u17"}
func Body(holder string) doc.Raw {
	id, err := doc.IDValue(holder)
	if err != nil {
		panic(fmt.Sprintf("unique: an entry for %q: %v", holder, err)) // IDs are checked
	}
	return append(doc.AppendString(doc.AppendMapHead(nil, 1), holderField), id...)
}

// Holder is the document that an entry names.
func Holder(body doc.Raw) (string, bool) {
	v, ok := doc.Field(body, holderField)
	if !ok || body.Len() != 1 {
		return "", false
	}
	id, err := doc.StoredID(v)
	return id, err == nil && id != ""
}
