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

// Entries are stored in hidden collections, whose numbers the catalog never assigns. The entries of all unique fields
// of a collection share one. Each unique or global index has its own, so that dropping the index drops its entries.
const (
	fieldsBit placement.CollectionID = 1 << 31 // with the collection's number
	indexBit  placement.CollectionID = 1 << 30 // with the index's number
)

// Entries returns the collection that stores the entries of a collection's unique fields.
func Entries(c placement.CollectionID) placement.CollectionID { return c | fieldsBit }

// IndexEntries returns the collection that stores the entries of a unique or global index.
func IndexEntries(x placement.IndexID) placement.CollectionID {
	return placement.CollectionID(x) | indexBit
}

// IsEntries reports whether a collection stores entries.
func IsEntries(c placement.CollectionID) bool { return c >= indexBit }

// OfIndex returns the index whose entries c stores. ok is false if c does not belong to an index.
func OfIndex(c placement.CollectionID) (x placement.IndexID, ok bool) {
	return placement.IndexID(c &^ indexBit), c&^(indexBit-1) == indexBit
}

// OfFields returns the collection whose unique fields have their entries in c, or else c itself.
func OfFields(c placement.CollectionID) placement.CollectionID { return c &^ fieldsBit }

// Owner returns the collection whose entries c stores, or else c itself.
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

// mark separates a collection's name from the number of an index. No collection's name contains it.
const mark = "#"

// Name returns the name under which entries are read: "users#" for the unique fields of users (x is 0), and "users#7"
// for its index 7.
func Name(collection string, x placement.IndexID) string {
	if x == 0 {
		return collection + mark
	}
	return collection + mark + strconv.FormatUint(uint64(x), 10)
}

// Named is the inverse of Name. entries is false if the name is not that of a collection of entries.
func Named(name string) (collection string, x placement.IndexID, entries bool) {
	collection, number, entries := strings.Cut(name, mark)
	n, err := strconv.ParseUint(number, 10, 30)
	if err != nil && number != "" {
		return name, 0, false
	}
	return collection, placement.IndexID(n), entries
}

// Partition returns the partition of an entry. collection is the hash name of the collection that owns it.
func Partition(collection, entry string, partitions uint32) placement.PartitionID {
	return placement.PartitionID(api.Partition(Name(collection, 0), Separator, entry, partitions))
}

// Set lists the constraints of a collection, for which its writes maintain entries: its unique fields, its unique
// indexes, and its global indexes (which constrain nothing). A nil Set has none.
//
// The problem: documents are partitioned by ID, so two documents with the same value are usually in different shard
// groups, and neither group can detect the duplicate. So each value has an entry, which is partitioned by the hash of
// the value and names the document that holds it. Two writes of one value conflict on that entry, wherever their
// documents are. An entry is an ordinary document in a hidden collection, with versions, intents, snapshots and
// garbage collection.
//
// The steps of a write, which package router performs:
//  1. Check that the new body does not have too many values (Check).
//  2. Compute the claims of the old and of the new body (Values).
//  3. Release each claim that only the old body has, by deleting its entry (AppendDeleted, Claim.ReleaseBody).
//  4. Acquire each claim that only the new body has, by writing its entry (Acquires, Added, AcquireOp, AcquireBody).
//     The entry of a unique value is inserted, so a duplicate fails.
//  5. Commit the document and the entries in one transaction.
//
// Invariants:
//   - Equal values have the same entry ID, which depends only on the constraint and the value. So a unique value has
//     at most one holder.
//   - At every timestamp, the entries of a complete constraint match the values of the documents exactly.
//   - Until all shard groups know a new index, writes release its entries but acquire none. Otherwise a later write
//     that does not know the index would leave a stale entry.
//   - While an index is being built, an entry may be missing or belong to another document. A write therefore
//     releases an index's entry only if it names the written document.
type Set struct {
	fields  []api.Unique
	entries placement.CollectionID // of the unique fields
	indexes []*placement.Index
}

// SetOf returns the constraints of a collection, or nil if it has none.
func SetOf(c *placement.Collection) *Set {
	s := &Set{fields: c.Options.Unique, entries: Entries(c.ID)}
	for i := range c.Indexes {
		if x := &c.Indexes[i]; x.HasValueEntries() && x.Keys() != nil {
			s.indexes = append(s.indexes, x)
		}
	}
	if s.Constraints() == 0 {
		return nil
	}
	return s
}

// Constraints returns the number of constraints.
func (s *Set) Constraints() int { return len(s.fields) + len(s.indexes) }

// index returns the index of a constraint, or nil if the constraint is on unique fields.
func (s *Set) index(constraint int) *placement.Index {
	if constraint < len(s.fields) {
		return nil
	}
	return s.indexes[constraint-len(s.fields)]
}

// Touches reports whether a change at one of the paths can change a constrained value.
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
	// An index descends into arrays, so any path under the same top-level field may lead to a value.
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

// within reports whether path equals of or lies below it.
func within(path, of string) bool {
	return strings.HasPrefix(path, of) && (len(path) == len(of) || path[len(of)] == '.')
}

// Claim is a document's value in one constraint, identified by its entry.
type Claim struct {
	Constraint int                    // position in the Set
	Collection placement.CollectionID // the collection that stores the entry
	Entry      string                 // the entry's ID
}

// ReleaseBody returns the body of the operation that deletes the entry. For an index, it names the holder: while the
// index is being built, the entry may be missing or belong to another document, and then nothing is deleted.
func (h *Claim) ReleaseBody(holder string) doc.Raw {
	if _, ofIndex := OfIndex(h.Collection); ofIndex {
		return Body(holder)
	}
	return nil
}

// Acquires reports whether a write creates the entry of a claim. Until all groups know an index, writes only release
// its entries.
func (s *Set) Acquires(h *Claim) bool {
	x := s.index(h.Constraint)
	if x != nil && !x.Spec.Unique && mutant.On(mutant.GlobalUntaken) {
		return false
	}
	return x == nil || x.Dropped || x.Releasing || len(x.Unheard) == 0
}

// AcquireOp returns the operation that creates the entry of a claim. It is an insert for a unique value, whose entry
// must not exist yet.
func (s *Set) AcquireOp(h *Claim) api.WriteOp {
	if x := s.index(h.Constraint); x != nil && (!x.Spec.Unique || x.Dropped) {
		return api.OpPut
	}
	return api.OpInsert
}

// AcquireBody returns the body of that operation. Several documents may share a value of a dropped unique index, so
// its entry names no holder, and a query that still finds it has to read all groups.
func (s *Set) AcquireBody(h *Claim, holder string) doc.Raw {
	if x := s.index(h.Constraint); x != nil && x.Spec.Unique && x.Dropped {
		return doc.EmptyMap()
	}
	return Body(holder)
}

// EntryOf returns the ID of the entry that a unique index has for an untruncated key.
func EntryOf(key []byte) string {
	sum := sha256.Sum256(key)
	return base64.RawURLEncoding.EncodeToString(sum[:])
}

// Values returns the claims of a document, in the order of the constraints. A nil body means that the document does
// not exist.
func (s *Set) Values(id string, body doc.Raw) []Claim {
	if len(body) == 0 {
		return nil
	}
	var claims []Claim
	for i := range s.fields {
		if entry, holds := s.entry(i, body); holds {
			claims = append(claims, Claim{i, s.entries, entry})
		}
	}
	var keys index.Keys
	for i, x := range s.indexes {
		if !x.Spec.Unique {
			claims = s.global(claims, len(s.fields)+i, id, body)
			continue
		}
		x.Keys().Values(&keys, id, body)
		for _, key := range keys.List() {
			claims = append(claims, Claim{len(s.fields) + i, IndexEntries(x.ID), EntryOf(key)})
		}
	}
	return claims
}

// A document's entries are written and deleted in one transaction, so their size is bounded. An entry takes about
// entryBytes and the document's ID.
const (
	entryBytes      = 96
	maxEntriesBytes = index.MaxValues * (entryBytes + 64)
)

// Check returns the reason why a document cannot be in a unique or global index, or "" if it can. Below Level5 an
// index accepts only index.MaxKeys values of a document, because older nodes would not release more.
func (s *Set) Check(id string, body doc.Raw, level placement.Level) string {
	limit := index.MaxKeys
	if level >= placement.Level5 {
		limit = index.MaxValues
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
		if !x.Keys().Values(&keys, id, body) || len(keys.List()) > limit {
			return fmt.Sprintf("the document has more than %d values, or more than %d MiB of them, in the unique index %s", limit, index.MaxValuesBytes>>20, x.Spec.Name)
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

// missing is the key of a missing field. No value has this key: those that begin with the same byte continue with 00,
// and no key begins with 00.
const missing = 0x01

// entry returns the ID of the entry of a unique-fields constraint, and whether the document has any of its fields:
//
//	constraint, decimal | ':' | SHA-256 of (key of the value, or 01) ..., base64
//
// Keys are self-delimiting, so the fields cannot run into each other. Equal values have equal keys, regardless of
// their types and sizes.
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

// Limits in bytes of a path and a value in an error message, which is stored with the result of the request.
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
		b.WriteString(truncate(path, textField))
		b.WriteByte(' ')
		if v, ok := doc.Get(body, path); ok {
			b.WriteString(text(v))
		} else if path == doc.FieldID { // the body does not contain it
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

// text formats a value as JSON, or gives its type and size if it is too large for a message.
func text(v doc.Raw) string {
	if s, ok := v.Str(); ok {
		return strconv.Quote(truncate(s, textValue-2))
	}
	if len(v) > 4*textValue {
		return fmt.Sprintf("(%s of %d bytes)", strings.TrimPrefix(strings.TrimPrefix(v.Kind().Phrase(), "a "), "an "), len(v))
	}
	return truncate(v.String(), textValue)
}

// Index returns the name of a constraint's index, for messages. It is empty for unique fields.
func (s *Set) Index(constraint int) string {
	if x := s.index(constraint); x != nil {
		return x.Spec.Name
	}
	return ""
}

// truncate shortens a text to limit bytes, and marks the omission.
func truncate(s string, limit int) string {
	if len(s) <= limit {
		return s
	}
	s = s[:limit]
	for len(s) > 0 && !utf8.ValidString(s) {
		s = s[:len(s)-1]
	}
	return s + "…"
}

// holderField is the only field of an entry.
const holderField = "holder"

// Body returns the body of an entry, which names its holder by the value of its ID:
//
//	{"holder": "u17"}
func Body(holder string) doc.Raw {
	id, err := doc.IDValue(holder)
	if err != nil {
		panic(fmt.Sprintf("unique: an entry for %q: %v", holder, err)) // IDs are checked
	}
	return append(doc.AppendString(doc.AppendMapHead(nil, 1), holderField), id...)
}

// Holder returns the ID of the document that an entry names.
func Holder(body doc.Raw) (string, bool) {
	v, ok := doc.Field(body, holderField)
	if !ok || body.Len() != 1 {
		return "", false
	}
	id, err := doc.StoredID(v)
	return id, err == nil && id != ""
}
