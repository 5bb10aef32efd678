package index

import (
	"fmt"
	"slices"
	"strings"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
)

// Versions of the rules by which documents get their keys. A change of any rule is a new
// version, and existing indexes keep theirs.
const (
	// Version1 is also what a stored definition means by 0.
	Version1 = 1
	// Version2 needs cluster level 4. It pairs the fields of one array per element, evaluates a
	// partial filter as a query does, has the current collation keys, and accepts more
	// definitions.
	Version2 = 2
	// Version3 applies only to search and vector indexes and to indexes with times, and needs cluster level 5. It has
	// decimals and long vowels, and treats an empty vector as missing.
	Version3 = 3
	// Version is the latest one of all other indexes.
	Version = Version2
)

// Latest returns the latest version for an index's kind.
func Latest(spec *api.IndexSpec) uint32 {
	if spec.IsSearch() || HasTimes(spec) {
		return Version3
	}
	return Version
}

// limits returns the maximum number of fields of a definition of a version, and the maximum size of each of its
// filter, collation and projection.
func limits(version uint32) (fields, bytes int) {
	if version < Version2 {
		return api.MaxIndexFields, api.MaxPartialBytes
	}
	return 32, 16 << 10
}

func (x *Index) version1() bool { return x.spec.Version < Version2 }

// PerElement reports whether fields that lead through one array take their values from the same element.
func (x *Index) PerElement() bool { return !x.version1() }

// checkPart checks the encoding of a filter, a collation or a projection.
func checkPart(s *api.IndexSpec, part doc.Raw, depth int) error {
	_, limit := limits(s.Version)
	return doc.Check(part, doc.Limits{Form: doc.Form2, MaxBytes: limit, MaxDepth: depth})
}

// checkField is CheckPath for a field of the key or of the filter.
func (x *Index) checkField(path string) error {
	first, rest, nested := strings.Cut(path, ".")
	if x.version1() || first != doc.FieldID && BodyPath(path) == path {
		return CheckPath(path)
	}
	x.byID = x.byID || first == doc.FieldID
	if nested && CheckPath("a."+rest) != nil {
		return fmt.Errorf("the field %.40q has an empty name, a zero byte or invalid UTF-8", path)
	}
	return nil
}

// BodyPath returns a path as a document's body stores it. Definitions and queries write a document's own _version,
// _createdAt and _updatedAt with a leading "$", because the plain names are metadata.
func BodyPath(path string) string {
	first, _, _ := strings.Cut(path, ".")
	if name, escaped := strings.CutPrefix(first, "$"); escaped && isMetadata(name) {
		return path[1:]
	}
	return path
}

// QueryPath is the reverse of BodyPath.
func QueryPath(path string) string {
	if first, _, _ := strings.Cut(path, "."); isMetadata(first) {
		return "$" + path
	}
	return path
}

func isMetadata(name string) bool {
	return name == doc.FieldVersion || name == doc.FieldCreatedAt || name == doc.FieldUpdatedAt
}

// Outdated describes the defect of an index of an older version that a rebuild corrects. It is empty if a rebuild
// would change nothing that users notice.
func Outdated(spec *api.IndexSpec) string {
	x, err := New(spec)
	if err != nil || !x.version1() {
		return ""
	}
	if x.order.Outdated() {
		return "it has outdated collation keys"
	}
	if !spec.Unique && !spec.Expires {
		return "" // queries apply their own filter to what it finds
	}
	if slices.ContainsFunc(x.partial.Of, func(c Condition) bool { return c.nullable }) {
		return "its filter treats null and empty arrays as missing fields"
	}
	if spec.Unique && slices.ContainsFunc(x.fields, func(p path) bool { return len(p.names) > 1 }) && (spec.Sparse || x.related() || x.positional()) {
		return "it can reject documents that are not duplicates if its fields lead through an array"
	}
	return ""
}

// related reports whether two fields may lead through one array.
func (x *Index) related() bool {
	for i := range x.fields {
		if slices.ContainsFunc(x.fields[:i], func(p path) bool { return p.names[0] == x.fields[i].names[0] }) {
			return true
		}
	}
	return false
}

// positional reports whether a field may select an element of an array.
func (x *Index) positional() bool {
	return slices.ContainsFunc(x.fields, func(p path) bool { return slices.Max(p.index) >= 0 })
}
