package scan

import (
	"errors"
	"strconv"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/fsm/access"
	"github.com/impossibledb/idb/fsm/plan"
	"github.com/impossibledb/idb/fsm/query"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/txn/hlc"
)

// Limits of one request.
const (
	MaxKeys       = 1000    // documents that it looks up by ID
	MaxFirst      = 100_000 // documents that a find returns
	MaxChunkDocs  = 10_000  // documents that a chunk has
	MaxAggregated = 8 << 20 // of distinct values, or query.Groups.Weight, after which it ends

	defaultExamined = 20_000
	defaultBytes    = 4 << 20
	// resultBytes is how many bytes of documents fit in a response, beside IDs and sort keys.
	resultBytes = api.MaxFrameBytes - 2<<20
	// maxSortKey bounds a document's sort key, which cursors contain.
	maxSortKey = 1 << 20
)

// TimeSlice is how long a request runs. An abandoned query therefore stops soon, and a busy node can be distinguished
// from a failed one. Tests change it.
var TimeSlice = 250 * time.Millisecond

// UsesScanCache is turned off by the tests of scans of the storage engine.
var UsesScanCache = true

// Span is a range of one group's documents. Alone, it requests a chunk or a count.
type Span struct {
	Group   placement.GroupID
	In      fsm.Range
	At      hlc.Timestamp // 0: now
	After   string        // only IDs above this one (below it, in reverse)
	Reverse bool
	NoBody  bool
	// ByPartition orders a chunk by partition and then by ID. After is in the first partition. It needs cluster level 5.
	ByPartition bool
	Limit       int // documents of a chunk; 0: 1000
	MaxBytes    int // of IDs and bodies, which the last document may exceed; 0: defaultBytes
}

// Query is the parsed parts of a find.
type Query struct {
	Filter   *query.Filter
	Sort     *query.Sort       // nil: by ID
	Fields   *query.Projection // nil: whole documents
	Values   *query.Values     // of WantDistinct
	Grouping *query.Grouping   // of WantGroups
	Update   *query.Update     // of WantChanged
	Rank     *Rank             // nil: the planner chooses the source
	Rules    *access.Rules     // applied before all of the above; nil: none
}

// Request is one group's part of a find.
type Request struct {
	Span
	Query
	Want        api.Want
	Keys        []fsm.ReadKey // to look up, in ID order; nil: all documents of the span
	Except      []string      // IDs to omit, in order
	MaxExamined int           // documents; 0: defaultExamined
	First       int           // how many documents to return, the first in the query's order; a count may end there, unless it is 0
	Past, Until Position      // exclusive bounds in the query's order; no ID: none
	Inside      string        // in the first partition, only IDs above this one
	Access      Access

	// The remaining fields are not sent to other nodes.
	Optimistic bool // fail with fsm.ErrReadTooLarge as soon as the request is known not to finish
	Joined     int  // how many groups an fsm.JointRead reads together; 0: one group is read
	// Skip is how many of the First documents may be left out, beginning with the first. It is for a
	// request that reads all groups.
	Skip int
	// Repeats is the explained result of several groups, if this request repeats one group's part.
	Repeats *Result
	Sink    *Sink // takes the documents of Grouping; may be nil
}

// Access constrains the planner.
type Access struct {
	Indexes      []uint32 // that are complete in all groups
	Hint         string   // the name of the index to use; empty: any
	RequireIndex bool     // reject a collection scan
	Unordered    bool     // a scan in sort order was abandoned by an earlier request
	Bare         bool     // versions and times of projected documents are not needed
	FirstOfEach  bool     // api.FindRequest.FirstOfEach
	Explain      bool
	PlanOnly     bool
	Static       bool   // neither use nor change what the planner has learned
	Budget       uint64 // in microseconds, by the planner's model; 0: no limit
	Pick         uint64 // for tests: selects one of all possible plans; 0: the cheapest
}

// Result is what a request found, and where the next one resumes.
type Result struct {
	Accumulator
	After string // the last ID examined
	More  bool   // documents remain
	// A scan by partition has finished those below Passed, and that one up to the ID Inside.
	Passed placement.PartitionID
	Inside string

	Examined, Rows, Bytes uint64

	Plan PlanInfo

	choice *plan.Choice // with Access.Explain, for Request.Repeats
}

// PlanInfo describes the plan that produced a result.
type PlanInfo struct {
	Indexes string // their names; empty: none was used
	How     string
	Details []byte // an api.IndexUse, with Access.Explain
	Spent   uint64 // microseconds, by the planner's model
	// Ordered: the documents are the first in sort order, and all before the last were examined.
	// Truncated: others follow them.
	Ordered, Truncated bool
	// Abandoned: the scan in sort order was too expensive, and nothing was found yet.
	Abandoned bool
	// Learned: the plan is not the one with the lowest estimate.
	Learned bool
}

// Footprint is what a snapshot for the request must cover.
func (q *Request) Footprint() fsm.Footprint {
	if q.Keys != nil {
		return fsm.Footprint{Documents: q.Keys}
	}
	in := q.In
	in.Reads = q.columns()
	if q.At != 0 && !q.aggregates() && q.First < len(in.Partitions) { // a longer scan reads windows
		in.Expected = q.First
	}
	return fsm.Footprint{Ranges: []fsm.Range{in}}
}

// anyOrder reports whether the result is independent of the order in which documents are examined.
func (q *Request) anyOrder() bool {
	return q.Want == api.WantCount || q.Want == api.WantDistinct || q.Want == api.WantGroups && q.Grouping.AnyOrder()
}

// columns are the fields that the column cache may serve the query from; nil: it needs documents.
func (q *Request) columns() []string {
	if q.After != "" || !q.anyOrder() || q.Rank != nil {
		return nil
	}
	all, whole := []string{}, false
	add := func(paths []string, ok bool) { all, whole = append(all, paths...), whole || !ok }
	add(q.Planned().Reads())
	if q.Values != nil {
		add(q.Values.Reads())
	}
	if q.Grouping != nil {
		add(q.Grouping.Reads())
	}
	for _, path := range all {
		whole = whole || strings.HasPrefix(path, "$") // the body has $_version under another name
	}
	if whole {
		return nil
	}
	return all
}

// MetaOf is the metadata that a query sees beside a document's body.
func MetaOf(d *api.Document) doc.Meta {
	return doc.Meta{ID: d.ID, Version: d.Version, Created: hlc.Timestamp(d.CreatedAt), Updated: hlc.Timestamp(d.UpdatedAt)}
}

// bodyOf is a document's body with its $meta values, as sorts, groups and projections read it.
func bodyOf(d *api.Document) doc.Raw { return query.WithMeta(d.Body, d.Meta) }

// failedOn names the document and the part of the query in an error of package query.
func failedOn(id, part string, err error) error {
	var failed *query.Error
	if !errors.As(err, &failed) {
		return err
	}
	e := api.Refuse(failed.Code, "%s: the %s: %v", ShowID(id), part, failed)
	e.Mongo = uint32(failed.Mongo)
	return e
}

// ShowID formats an ID for a message: shortened, and quoted if it is not printable.
func ShowID(id string) string {
	const most = 80
	if doc.CheckID(id) == nil {
		id = doc.FormatID(id)
	}
	short := id
	if len(short) > most {
		short = strings.ToValidUTF8(short[:most], "") + "…"
	}
	if !utf8.ValidString(id) || strings.ContainsFunc(short, func(r rune) bool { return !unicode.IsPrint(r) }) {
		return strconv.Quote(short)
	}
	return short
}

// CostExceeded rejects a query that costs more than its limit. Both are in microseconds.
func CostExceeded(what string, cost float64, limit uint64, plan string) *api.Error {
	return api.Refuse(api.CodeCostExceeded, "%s %s of server time (%s), and the limit is %s (create an index, narrow the query, or raise the limit)",
		what, roundMicros(cost), plan, roundMicros(float64(limit)))
}

func roundMicros(micros float64) time.Duration {
	d := time.Duration(micros * 1000)
	switch {
	case d >= 100*time.Millisecond:
		return d.Round(10 * time.Millisecond)
	case d >= time.Millisecond:
		return d.Round(100 * time.Microsecond)
	}
	return d.Round(time.Microsecond)
}
