package api

import (
	"slices"
	"strings"
)

// Limits of indexes.
const (
	MaxIndexes         = 64  // of one collection
	MaxIndexFields     = 16  // of one index of version 1; later ones have 32
	MaxIndexNameBytes  = 127 // of an index's name
	MaxIndexPathsBytes = 1024
	MaxPartialBytes    = 1024 // in version 1; later ones have 16 KiB
	MaxExpireSeconds   = 1<<31 - 1
	MaxIncluded        = 32 // fields that entries store beside those of the index
)

// TextIndex is the IndexSpec.Kind that serves $text.
const TextIndex = "text"

// IndexField is one field of an index.
type IndexField struct {
	// Path is as in a filter: address.city. "$**" stands for all paths, and "address.$**"
	// for address and all paths in it; such an index has no other field.
	Path       string
	Descending bool
	// Hashed: the index has a hash of the value, and finds equal ones only.
	Hashed bool
}

// IndexSpec says what a collection is indexed by.
type IndexSpec struct {
	Name   string // empty: made of the fields, as in city_1_age_-1
	Fields []IndexField
	// Sparse leaves out documents that have none of the fields.
	Sparse bool
	// Partial is a filter in canonical bytes, whose documents alone are in the index;
	// empty: all are. It compares fields with constants (package fsm/index).
	Partial []byte
	// Hidden: the index is kept, and no query uses it.
	Hidden bool
	// Collation is how the index compares strings, in canonical bytes; empty: by their
	// bytes. Only queries with the same collation use the index.
	Collation []byte
	// Unique: no two documents of the collection have the same key, in whatever shard
	// groups they are.
	Unique bool
	// Expires: a document is deleted when ExpireAfter seconds have passed since the
	// earliest date that it has in the index's field.
	Expires     bool
	ExpireAfter uint64
	// Projection says which paths an index by all paths has: {"a": 1} only those, {"a": 0}
	// all others; empty: all.
	Projection []byte
	// Global: documents are also found by the value of the first field in one shard group, which
	// that value decides. Writes keep this in transactions.
	Global bool
	// Include are paths of fields that the index stores with each entry, beside its own. It
	// finds nothing by them; a query that needs no other fields reads no documents.
	Include []string
	// Version is that of the rules by which documents get their keys (package fsm/index). In a
	// request 0 is the latest that the cluster level allows; in an existing index it is 1.
	Version uint32 `wire:"optional"`
	// Kind names a registered kind of index that derives its own keys from the fields (package
	// fsm/index). Empty: an ordered or wildcard index, as Fields says.
	Kind string `wire:"optional"`
	// Options are the settings of Kind: an object in canonical bytes; empty: none.
	Options []byte `wire:"optional"`
}

// DefaultName is the name of an index that was given none.
func (s *IndexSpec) DefaultName() string {
	var b strings.Builder
	for i, f := range s.Fields {
		if i > 0 {
			b.WriteByte('_')
		}
		b.WriteString(f.Path)
		switch {
		case s.Kind != "":
			b.WriteString("_" + s.Kind)
		case f.Hashed:
			b.WriteString("_hashed")
		case f.Descending:
			b.WriteString("_-1")
		default:
			b.WriteString("_1")
		}
	}
	return b.String()
}

// Kinds of search indexes. Their Options are MongoDB's definition, from which the servers derive their Fields.
const (
	SearchIndex = "search"
	VectorIndex = "vectorSearch"
)

// IsSearch reports whether the index is one for $search or $vectorSearch.
func (s *IndexSpec) IsSearch() bool { return s.Kind == SearchIndex || s.Kind == VectorIndex }

// ByValue says that the index has entries that are placed by value, and not beside their documents:
// it is unique or global.
func (s *IndexSpec) ByValue() bool { return s.Unique || s.Global }

// Equal says whether two specifications are the same in all but whether the index is
// hidden, which can be changed, and their versions.
func (s *IndexSpec) Equal(o *IndexSpec) bool {
	if s.Name != o.Name || s.Kind != o.Kind || string(s.Options) != string(o.Options) || s.Sparse != o.Sparse || string(s.Partial) != string(o.Partial) || string(s.Collation) != string(o.Collation) || len(s.Fields) != len(o.Fields) {
		return false
	}
	if s.Unique != o.Unique || s.Expires != o.Expires || s.ExpireAfter != o.ExpireAfter || string(s.Projection) != string(o.Projection) || s.Global != o.Global || !slices.Equal(s.Include, o.Include) {
		return false
	}
	return slices.Equal(s.Fields, o.Fields)
}

// IndexInfo is an index of a collection.
type IndexInfo struct {
	ID        uint32
	Spec      IndexSpec
	CreatedAt uint64
	Building  []uint32 // shard groups that have not built it; queries use it when there are none
	// Failed is why there can be no such unique index: two documents have the same value. Or one
	// has too many values for a unique or global index.
	// It holds no write and serves no query; empty: it has not failed.
	Failed string
	// Definition is MongoDB's definition of the index, in canonical bytes; empty: it was created without one.
	Definition []byte `wire:"optional"`
	// Unbuilt: the catalog keeps only the Definition, as of a text or geospatial index. The ID is 0.
	Unbuilt bool `wire:"optional"`
	// GlobalAt is when the index last became global, which the IDs of its entries depend on.
	GlobalAt uint64 `wire:"optional"`
}

// CreateIndexRequest gives a collection an index; it is done if there is the same one. The
// answer, IndexInfo, comes at once: shard groups build the index in the background.
type CreateIndexRequest struct {
	Collection string
	Spec       IndexSpec
	RequestID  RequestID
}

// ChangeIndexRequest drops an index, hides it from queries or shows it again. The answer is
// the IndexInfo as it was.
type ChangeIndexRequest struct {
	Collection string
	Name       string
	Change     IndexChange
	RequestID  RequestID
	After      uint64 // seconds, of ExpireIndex
}

// IndexChange is what a ChangeIndexRequest does.
type IndexChange uint8

// The changes.
const (
	DropIndex IndexChange = 1
	HideIndex IndexChange = 2
	ShowIndex IndexChange = 3
	// ExpireIndex changes after how many seconds documents expire.
	ExpireIndex IndexChange = 4
)

// StaysLocal is the error of an index that is local after it was to become global.
func StaysLocal(collection, index string) *Error {
	return Refuse(CodeBadIndex, "%s: the index %s stays local: the change was canceled, or a document has more than 1000 values in it "+
		"(the log of a node names it)", collection, index)
}

// IndexesRequest lists a collection's indexes.
type IndexesRequest struct {
	Collection string
	Progress   bool // also how far each shard group is
	// Definitions adds MongoDB's definitions and the unbuilt indexes.
	Definitions bool `wire:"optional"`
}

// IndexesReply is the answer.
type IndexesReply struct {
	Indexes []IndexInfo
	Groups  []IndexProgress
}

// IndexProgress is how far a shard group has built an index.
type IndexProgress struct {
	Index     uint32
	Group     uint32
	Built     bool
	Documents uint64 // that the group has of the collection
	Done      uint64 // those of them that are in the index, about
	Traits    uint32 // bits: 1 documents have arrays there, 2 long values are cut, 4 documents have too many values, 128 entries do not tell how a value is written
	Error     string // why nothing is known of the group
}

// IndexUse is how one shard group found the documents of a query.
type IndexUse struct {
	Group uint32
	Index string // names, one for each part of an $or; empty: it looked at all documents
	How   string // for people
	Keys  uint64 // rows that were looked at: entries and documents
	Docs  uint64 // documents that were looked at
	Found uint64

	Bytes  uint64 // of the documents that were looked at
	Micros uint64 // that the group took
	// Cost is the time of a node's CPU, in microseconds, that the plan was expected to take.
	Cost   uint64
	Steps  []PlanStep  `wire:"items"` // of the plan, the last one first
	Others []PlanOther `wire:"items"` // that were not taken
}

// JoinUse adds what a use took to the first one that is the same; if there is none, the use
// becomes one more.
func JoinUse(all []IndexUse, u IndexUse, same func(IndexUse) bool) []IndexUse {
	i := slices.IndexFunc(all, same)
	if i < 0 {
		u.Steps = slices.Clone(u.Steps)
		return append(all, u)
	}
	s := &all[i]
	s.Keys, s.Docs, s.Found, s.Bytes, s.Micros, s.Cost = s.Keys+u.Keys, s.Docs+u.Docs, s.Found+u.Found, s.Bytes+u.Bytes, s.Micros+u.Micros, s.Cost+u.Cost
	if len(s.Steps) == len(u.Steps) {
		for j := range s.Steps {
			s.Steps[j].Expected += u.Steps[j].Expected
			s.Steps[j].Rows += u.Steps[j].Rows
		}
	}
	return all
}

// PlanStep is a step of a plan. The steps that it takes its rows from follow it, one deeper.
type PlanStep struct {
	Depth    uint32
	What     string // for people
	Index    string // whose entries it reads; empty: none
	Expected uint64 // rows
	Rows     uint64 // that there were
}

// PlanOther is a plan that was not taken, or an index that serves none.
type PlanOther struct {
	Index string // names; empty: it would look at all documents
	How   string
	Cost  uint64 // as of IndexUse; 0: it cannot serve the query
	Why   string
}
