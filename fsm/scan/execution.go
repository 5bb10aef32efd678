package scan

import (
	"cmp"
	"context"
	"errors"
	"math"
	"math/bits"
	"slices"
	"strings"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/fsm/headroom"
	"github.com/impossibledb/idb/fsm/index"
	"github.com/impossibledb/idb/fsm/plan"
	"github.com/impossibledb/idb/fsm/query"
	"github.com/impossibledb/idb/placement"
)

// Storage is what a request reads: an fsm.Snapshot, which describes the methods, or an fsm.JointRead.
type Storage interface {
	Get(k fsm.ReadKey, version uint64) (api.Document, error)
	Iterate(in int, after string, reverse bool, fn func(api.Document) (more bool)) error
	ByPartition(in int, after, inside string, fn func(placement.PartitionID, *api.Document) (more bool)) error
	Unordered(in int, after, before string, fn func(*api.Document) (more bool)) error
	IDAfter(in int, after string, reverse bool, docs, bytes int) (id string, before int, err error)
	InColumns(in int) (bool, error)
	UseScanCache() (cached bool, err error)
	Indexes(in int) (indexes []plan.Index, docs uint64, err error)
	Plans() *plan.Cache
	Entries(in int, x *plan.Index, keys index.Range, reverse bool, fn func(fsm.IndexEntry) (more bool)) error
	SkipEntries(in int, x *plan.Index, keys index.Range, fn func(fsm.IndexEntry) (skip int, more bool)) error
	Count(in int) (docs, bytes uint64, err error)
	Resident(in int, x *plan.Index, read *fsm.ResidentRead) error
	Level() placement.Level
	Cost() fsm.Cost
}

// execution holds the state of one request: its plan, its operators and its result.
type execution struct {
	q       *Request
	filter  *query.Filter // q.Planned
	storage Storage
	start   time.Time
	out     *Result
	chain   operator
	row     row

	plan.Plan
	ran       plan.ExecStats
	forced    bool        // the plan may not be abandoned
	cache     *plan.Cache // nil: the plan is not from a cache
	shape     uint64
	inColumns bool
	cached    bool    // documents come from the scan cache
	abandoned string  // the indexes of an earlier plan
	wasted    float64 // its cost in microseconds

	// See trial.go.
	choice      plan.Choice
	learns      bool    // choice is in use
	learned     bool    // it has replaced the plan
	limit       float64 // of a probe or a trial, in microseconds; 0: this is neither
	documents   uint64  // that a collection scan would read
	named       uint64  // candidates that the index scans have found
	extraDocs   uint64  // examined by a failed probe and a trial
	extraMicros float64

	err error // stops the source: an operator failed, ctx ended, or the budget is spent
}

// Run executes a request on storage that covers its footprint.
func Run(ctx context.Context, q *Request, s Storage) (*Result, error) {
	if q.Rank != nil {
		return runRanked(ctx, q, s)
	}
	if q.countsFirst() && s.Level() < placement.Level5 { // a gateway of 0.2.0 sets First in a count without a limit
		q = new(*q)
		q.First = 0
	}
	return newExecution(q, s).execute(ctx)
}

func (x *execution) execute(ctx context.Context) (*Result, error) {
	err := x.choosePlan()
	switch {
	case err != nil || x.q.Access.PlanOnly:
	case x.teaches():
		err = x.runLearning(ctx)
	default:
		err = x.run(ctx)
	}
	if err != nil {
		return nil, err
	}
	x.report()
	return x.out, nil
}

// RunOn executes a request on documents in memory, which are in ID order. One without a body does not exist.
// The rules redact them and hide none: a transaction's own write may lack the fields that their filter reads.
func RunOn(ctx context.Context, q *Request, docs []api.Document) (*Result, error) {
	rules := q.Rules
	if rules != nil {
		q = new(*q)
		q.Rules = nil
	}
	x := newExecution(q, nil)
	for _, d := range docs {
		d.Body = rules.Redact(d.Body)
		if d.ID > q.After && len(d.Body) > 0 && strings.HasPrefix(d.ID, q.In.Prefix) && !x.pushByID(ctx, d) {
			break
		}
	}
	return x.out, cmp.Or(x.err, ctx.Err())
}

func newExecution(q *Request, s Storage) *execution {
	x := &execution{q: q, filter: q.Planned(), storage: s, start: time.Now()}
	x.reset()
	return x
}

// reset discards what was found.
func (x *execution) reset() {
	x.out = &Result{Accumulator: Accumulator{First: max(x.q.First, 1), MaxBytes: math.MaxInt}}
	x.chain = operators(x.q, &x.out.Accumulator)
}

// run drives the source that carries out the plan.
func (x *execution) run(ctx context.Context) (err error) {
	q, indexed := x.q, len(x.Scans) > 0
	if !indexed && q.Keys == nil && !x.inColumns && !x.useScanCache() {
		return x.err
	}
	if err := x.dependOnEmptyScans(); err != nil {
		return err
	}
	switch {
	case q.countsAll():
		x.out.Count, _, err = x.storage.Count(0)
	case q.After == "" && q.Want == api.WantCount && x.Exact && len(x.Scans) == 1 && len(q.Except) == 0:
		err = x.scanIndex(ctx, 0, func(fsm.IndexEntry) bool { x.out.Count++; return x.withinBudget() })
	case q.After == "" && q.Want == api.WantCount && x.Decided && len(x.Scans) == 1 && len(q.Except) == 0:
		err = x.countMultikey(ctx)
	case q.After == "" && x.Cover != nil && q.anyOrder() &&
		x.Scans[0].Index.Traits&(index.Multikey|index.Overflow) == 0:
		err = x.scanEntries(ctx)
	case q.After == "" && x.EachValue:
		err = x.scanEntries(ctx)
	case q.After == "" && x.Ordered:
		err = x.scanSorted(ctx)
	case !indexed && x.prefersIDOrder():
		err = x.scanByID(ctx)
	case !indexed && q.Keys == nil && (q.anyOrder() || x.sortsAll()) && (len(q.In.Partitions) > 1 || q.Inside != "" || x.inColumns):
		err = x.scanPartitions(ctx)
	default:
		err = x.scanByID(ctx)
	}
	if errors.Is(x.err, errCounted) {
		x.err, x.out.More = nil, false
	}
	return cmp.Or(x.err, err, ctx.Err())
}

// errCounted stops the source of a count that has reached its limit.
var errCounted = errors.New("scan: the count has reached its limit")

// useScanCache announces a large read, and reports whether the source may continue.
func (x *execution) useScanCache() bool {
	if !UsesScanCache {
		return true
	}
	began := time.Now()
	x.cached, x.err = x.storage.UseScanCache()
	x.start = x.start.Add(time.Since(began)) // a request that has filled the cache still has its time slice
	return x.err == nil
}

// sortsAll reports whether a collection scan ends with a sort, and so may examine documents in any order. Below
// cluster level 5, the next request may go to a node that cannot resume such a scan.
func (x *execution) sortsAll() bool {
	if x.cached && x.q.Inside == "" {
		return false // the cache is in ID order
	}
	return x.q.Sort != nil && x.q.Rank == nil && x.storage.Level() >= placement.Level5
}

// push passes a document to the operators, and reports whether the source may continue.
func (x *execution) push(ctx context.Context, d *api.Document) bool {
	x.err = headroom.Admit(ctx, len(d.Body))
	if x.err != nil {
		return false
	}
	x.row.Document = *d
	x.err = x.chain.push(ctx, &x.row)
	return x.err == nil
}

// withinBudget reports whether the source may continue under Access.Budget and the limit of a count, or as a probe
// or a trial.
func (x *execution) withinBudget() bool {
	if x.q.countsFirst() && x.err == nil && x.out.Count >= uint64(x.q.First) {
		x.err = errCounted
	}
	if x.limit > 0 && x.err == nil && x.work() > x.limit {
		x.err = errOverLimit
	}
	if limit := x.q.Access.Budget; limit > 0 && x.err == nil && x.spent() > float64(limit) {
		x.err = CostExceeded("the query has cost", x.spent(), limit, x.String())
	}
	return x.err == nil
}

func (x *execution) spent() float64 { return x.wasted + x.Spent(x.ran.All(), x.ran.Docs) }

// timeIsUp gives a request with many groups more time, because the next one would begin and return most of them again.
func (x *execution) timeIsUp() bool {
	slice := TimeSlice
	if x.out.Groups != nil && x.out.Groups.Len() > manyGroups {
		slice *= 3
	}
	return time.Since(x.start) > slice
}

func (x *execution) maxExamined() uint64 { return uint64(cmp.Or(x.q.MaxExamined, defaultExamined)) }

// groups is how many shard groups follow the plan, which was made for one.
func (x *execution) groups() uint64 { return uint64(max(x.q.Joined, 1)) }

func (x *execution) choosePlan() error {
	q, a := x.q, &x.q.Access
	if q.Keys != nil {
		x.IDs = max(1, len(q.Keys))
		return nil
	}
	if len(a.Indexes) > 0 || a.RequireIndex || a.Explain || a.Budget > 0 {
		if err := x.planWithIndexes(); err != nil {
			return err
		}
	}
	if x.orderByID() {
		return nil
	}
	// The column cache replaces a plan that reads all documents, or all entries of a complete index.
	all := len(x.Scans) == 0 || len(x.Scans) == 1 && !x.Scans[0].Narrows()
	if x.forced || !all || a.PlanOnly || x.skipsEntries() || x.prefersIDOrder() {
		return nil
	}
	var err error
	if x.inColumns, err = x.storage.InColumns(0); x.inColumns {
		x.useCollectionScan()
	}
	return err
}

// orderByID makes a collection scan one in sort order if the sort is by _id, and reports whether it did.
func (x *execution) orderByID() bool {
	if len(x.Scans) > 0 || x.q.After != "" || x.q.Access.Unordered {
		return false
	}
	x.Ordered, x.Reverse = plan.SortsByID(x.q.Sort)
	return x.Ordered
}

func (x *execution) useCollectionScan() { x.Plan = plan.Plan{Cost: x.Cost, Rejected: x.Rejected} }

func (x *execution) planWithIndexes() error {
	q, a := x.q, &x.q.Access
	x.forced = a.RequireIndex || a.Hint != ""
	indexes, docs, err := x.storage.Indexes(0)
	if err != nil {
		return err
	}
	indexes = slices.DeleteFunc(indexes, func(x plan.Index) bool { return !slices.Contains(a.Indexes, x.Number) })
	question := x.plannerQuery(docs)
	if q.In.Prefix != "" && len(indexes) > 0 {
		question.Prefix = true
		if question.Documents, err = x.estimatePrefix(docs); err != nil {
			return err
		}
	}
	if a.Pick == 0 {
		var feedbackShape uint64
		x.shape, feedbackShape = q.shapes(x.filter)
		x.cache, x.documents = x.storage.Plans(), question.Documents
		question.Collection = uint32(q.In.Collection)
		x.Plan = x.cache.Choose(x.shape, question, indexes)
		x.applyFeedback(feedbackShape, &question, indexes)
	} else if all := plan.Plans(question, indexes); len(all) > 0 {
		x.Plan, x.forced = all[a.Pick%uint64(len(all))], true
	}
	if q.Rank != nil { // a score needs the whole document
		x.Decided, x.Exact, x.Cover = false, false, nil
	}
	if q.Inside != "" { // only a collection scan can resume there
		x.useCollectionScan()
	}
	switch {
	case len(x.Scans) == 0 && a.Hint != "" && a.Hint != api.Natural:
		return api.Refuse(api.CodeIndexNotFound, "the index %s cannot serve this query: it may lack some of the documents, or was built after the time that is read (leave the hint out)", a.Hint)
	case len(x.Scans) == 0 && a.RequireIndex:
		return api.Refuse(api.CodeIndexNeeded, "no index serves the query, and a collection scan is not allowed (create an index on a field of the filter)")
	case a.Budget > 0 && x.HasStats && x.Cost.Micros > float64(a.Budget):
		return CostExceeded("the query would cost", x.Cost.Micros, a.Budget, x.String())
	}
	return nil
}

func (x *execution) plannerQuery(docs uint64) plan.Query {
	q, a := x.q, &x.q.Access
	p := plan.Query{Filter: x.filter, Sort: q.Sort, Fields: q.Fields, Values: q.Values, Group: q.Grouping, Documents: docs,
		Hint: a.Hint, RequireIndex: a.RequireIndex, Explain: a.Explain, Count: q.Want == api.WantCount, Narrow: q.inTransaction()}
	if !q.aggregates() {
		p.First = uint64(q.First)
		if q.Joined > 0 { // each group has about its share of the first documents
			p.First = uint64((q.First-1)/q.Joined + 1)
		}
		if q.Sort.OnlyNatural() { // a scan that sorts would be repeated for each page of a long result
			p.First = min(p.First, MaxKeys)
		}
		p.InOrder, p.FirstOfEach = !a.Unordered && q.After == "", a.FirstOfEach
	}
	if q.countsFirst() {
		p.First = uint64(q.First)
	}
	p.IDRange, _ = q.boundsIDs()
	p.FieldsOnly = q.aggregates() || q.NoBody || a.Bare && q.Fields != nil
	q.restrict(&p)
	return p
}

// countsAll reports whether the request is an optimistic count of all documents, which is served from counters.
func (q *Request) countsAll() bool {
	whole := q.Keys == nil && q.In.Prefix == "" && q.After == "" && len(q.Except) == 0 && q.Rules == nil
	planned := q.Access.Explain || q.Access.Hint != "" || q.Access.RequireIndex
	return q.Want == api.WantCount && q.Optimistic && q.At == 0 && whole && !planned && q.Filter.Raw().Len() == 0
}

// countsFirst reports whether the request is a count that may end at First documents.
func (q *Request) countsFirst() bool { return q.Want == api.WantCount && q.First > 0 && q.Rank == nil }

// inTransaction reports whether a commit will validate what the request reads.
func (q *Request) inTransaction() bool { return q.Optimistic && q.At != 0 }

func (q *Request) aggregates() bool {
	return q.Want == api.WantCount || q.Values != nil || q.Grouping != nil
}

// estimatePrefix is about how many of docs documents have the request's prefix.
func (x *execution) estimatePrefix(docs uint64) (n uint64, err error) {
	const sample = 50
	err = x.storage.Iterate(0, "", false, func(api.Document) bool { n++; return n < sample })
	if n == sample {
		n = max(sample, docs/10)
	}
	return n, err
}

// shapes returns a hash that is equal for queries with the same static plan, and one for those that learn
// together. The second omits what differs between the rounds of a query, and between an optimistic read
// and its repetition at a snapshot.
func (q *Request) shapes(filter *query.Filter) (static, feedbackShape uint64) {
	a := &q.Access
	h := xxhash.New()
	_, _ = h.WriteString(query.Shape(filter.Raw()))
	var sort, fields, values []byte
	if q.Sort != nil {
		sort = q.Sort.Raw()
	}
	if q.Fields != nil {
		fields = q.Fields.Raw()
	}
	if q.Values != nil {
		values = q.Values.Raw()
	}
	if q.Grouping != nil {
		values = q.Grouping.Raw()
	}
	for _, part := range [][]byte{sort, fields, values, []byte(a.Hint)} {
		_, _ = h.Write(part)
		_, _ = h.Write([]byte{0})
	}
	flags := packFlags(a.RequireIndex, a.Bare, q.NoBody, q.In.Prefix != "", a.Unordered, len(q.Past.Key) > 0, q.Rules.ConcealsFields(), a.FirstOfEach)
	_, _ = h.Write([]byte{byte(q.Want), byte(q.In.Collection), byte(q.In.Collection >> 8), flags})
	if q.countsFirst() {
		_, _ = h.WriteString("limit")
	}
	for _, n := range a.Indexes {
		_, _ = h.Write([]byte{byte(n), byte(n >> 8)})
	}
	feedbackShape = h.Sum64()
	magnitude := uint64(bits.Len(uint(q.First)) / 3)
	return feedbackShape ^ (magnitude<<2 | uint64(packFlags(q.After != "", q.inTransaction()))), feedbackShape
}

// report completes the result with the plan and its cost, and informs the plan cache.
func (x *execution) report() {
	q, out, info := x.q, x.out, &x.out.Plan
	if len(q.Keys) > 0 && !out.More {
		out.After = q.Keys[len(q.Keys)-1].ID // including documents that do not exist
	}
	cost := x.storage.Cost()
	out.Rows, out.Bytes = cost.Rows, cost.Bytes
	x.ran.Docs, x.ran.Found = out.Examined, out.Count+uint64(len(out.values))
	out.Examined += x.extraDocs
	if x.cache != nil && len(x.Scans) > 0 && !x.learned {
		x.cache.RecordExecution(x.shape, &x.Plan, x.ran.All()/x.groups(), x.ran.Docs/x.groups())
	}
	info.Indexes, info.How, info.Ordered, info.Spent = strings.Join(x.Names(), ", "), x.String(), x.Ordered, uint64(x.spent()+x.extraMicros)
	info.Learned = x.learned
	switch {
	case info.Abandoned:
		info.Indexes, info.How, info.Ordered = "", "collection scan, after an index matched too many documents", false
	case x.inColumns:
		info.How += ", from columns in memory"
	case x.abandoned != "":
		info.How += " (" + x.abandoned + " named too many)"
	}
	if q.In.Prefix != "" && len(x.Scans) == 0 && q.Keys == nil {
		info.How = strings.Replace(info.How, plan.CollectionScan, "scan of an ID prefix", 1)
	}
	if !q.Access.Explain {
		return
	}
	if x.learns {
		out.choice = &x.choice
		x.choice.Explain(&x.Plan)
	}
	use := api.IndexUse{Micros: uint64(time.Since(x.start).Microseconds()), Cost: uint64(x.Cost.Micros)}
	for _, s := range x.Steps(&x.ran, q.Sort != nil) {
		use.Steps = append(use.Steps, api.PlanStep{Depth: uint32(s.Depth), What: s.What, Index: s.Index, Expected: s.Expected, Rows: s.Rows})
	}
	for _, o := range x.Rejected {
		use.Others = append(use.Others, api.PlanOther{Index: o.Index, How: o.How, Cost: uint64(o.Cost), Why: o.Why})
	}
	info.Details = api.Append(nil, &use)
}
