package api

import (
	"fmt"
	"hash/fnv"
	"strings"
)

// KindIndexAdvice reports which indexes a collection should gain and lose.
const KindIndexAdvice Kind = 128 // IndexAdviceRequest → IndexAdvice

// Kinds of the index advisor, between nodes.
const (
	KindQueryHistory Kind = 87 // a node's query shapes of one collection
	KindReplay       Kind = 88 // runs a node's samples of a shape with and without an index
)

// PolicyIndexing is the kind of policy whose body is an Indexing.
const PolicyIndexing = "indexing"

// IndexingRecords is the collection in which the advisor stores its state and decisions.
const IndexingRecords = "system.indexing"

// Modes of automatic indexing.
const (
	IndexingOff    = "off"    // no advice
	IndexingAdvise = "advise" // advice on request; the default
	IndexingAuto   = "auto"   // a job creates and drops automatic indexes
)

// Indexing is the mode and the budget of a collection. Zero values select the defaults.
type Indexing struct {
	Mode          string `json:"mode" enum:"off,advise,auto"`
	MaxIndexes    uint32 `json:"maxIndexes,omitempty" doc:"Automatic indexes; by default 16"`
	MaxBytes      uint64 `json:"maxBytes,omitempty" doc:"Of all automatic indexes; by default twice the collection, and at least 64 MiB"`
	UnusedSeconds uint64 `json:"unusedSeconds,omitempty" doc:"Without a query, after which an index is unused; by default 7 days"`
}

// IndexAdviceRequest asks for the advice on one collection.
type IndexAdviceRequest struct{ Collection string }

// IndexAdvice has no values of queries, except the booleans in the filters of partial indexes.
type IndexAdvice struct {
	Collection string        `json:"collection"`
	Indexing   Indexing      `json:"indexing"`
	Proposals  []IndexReport `json:"proposals,omitempty"` // the largest gain first
	Removals   []IndexReport `json:"removals,omitempty"`  // unused and redundant indexes
	Decisions  []IndexReport `json:"decisions,omitempty"` // of the mode auto, oldest first
	Missing    []string      `json:"missing,omitempty"`   // nodes whose queries are not included
	// Changes are the indexes that should become global or local, as their Action says.
	Changes []IndexReport `json:"changes,omitempty" wire:"optional"`
}

// IndexReport is a recommendation or a decision about an index, with its evidence. Costs are CPU time by the
// planner's model, computed from the documents and index entries that are read and written.
type IndexReport struct {
	Action    string `json:"action"`
	Reason    string `json:"reason"`
	UnixMilli uint64 `json:"unixMilli,omitempty"` // of a decision

	Name      string   `json:"name"`
	Fields    []string `json:"fields"` // a descending one begins with "-"
	Include   []string `json:"include,omitempty"`
	Where     string   `json:"where,omitempty"`     // JSON
	Collation string   `json:"collation,omitempty"` // JSON

	Measured    bool          `json:"measured"` // the gain is from replays; otherwise it is an estimate
	GainMicros  int64         `json:"gainMicrosPerHour"`
	WriteMicros uint64        `json:"writeMicrosPerHour"` // of all replicas
	Entries     uint64        `json:"entriesPerHour"`     // that writes change in one replica
	Bytes       uint64        `json:"bytes"`              // of one replica, estimated
	Queries     []QueryEffect `json:"queries,omitempty"`
}

// QueryEffect is what an index does for one query shape.
type QueryEffect struct {
	What          string `json:"what"`
	Shape         string `json:"shape"`
	Calls         uint64 `json:"callsPerHour"`
	WithoutMicros uint64 `json:"microsWithout"` // of one call
	WithMicros    uint64 `json:"microsWith"`
}

// AutomaticName is the name that hands an index over to the advisor. It ends with a hash of the definition,
// so no index has it by accident, and every copy of an index keeps its owner.
func (s *IndexSpec) AutomaticName() string {
	name := s.DefaultName()
	h := fnv.New32a()
	fmt.Fprintf(h, "%q %q %x %x", name, s.Include, s.Partial, s.Collation)
	return fmt.Sprintf("auto_%s_%08x", strings.ToValidUTF8(name[:min(len(name), 100)], ""), h.Sum32())
}

// IsAutomatic reports whether the advisor owns the index. It never owns one that enforces a rule.
func (s *IndexSpec) IsAutomatic() bool {
	return strings.HasPrefix(s.Name, "auto_") && !s.Unique && !s.Expires && s.Kind == "" && s.Name == s.AutomaticName()
}
