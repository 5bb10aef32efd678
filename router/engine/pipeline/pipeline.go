package pipeline

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/index"
	"github.com/impossibledb/idb/fsm/query"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router/memory"
)

// Source gives documents one by one.
type Source interface {
	// Next gives a document; nil at the end. It is valid until the next call.
	Next(ctx context.Context) (doc.Raw, error)
	// Held is how many bytes wait for Next, besides what the Budget has counted. lean: the source first
	// drops documents that it can read again.
	Held(lean bool) int
	// Close gives back what is held. It may be called more than once.
	Close()
}

// Store has the collections. All reads of one Store are as of one instant.
type Store interface {
	// Find gives the documents that match. A collection that does not exist has none.
	Find(collection string, ask Ask) Source
	// Count counts those that match the filter. It may stop at the sum of Skip and Limit.
	Count(ctx context.Context, collection string, ask Ask) (uint64, error)
	// Group gives the documents that a $group makes of those that match the filter. false:
	// there are too many groups.
	Group(ctx context.Context, collection string, ask Ask, group doc.Raw) ([]doc.Raw, bool, error)
	// GroupParts gives the groups in parts, which query.Groups merges; nil: the store makes none.
	// It may fail with CodeQueryTooLarge. Then Find gives the documents.
	GroupParts(collection string, ask Ask, group doc.Raw) Source
	// Cost is the time of the nodes' CPUs that a Find is expected to take, by the planner's
	// statistics; 0: it looks up documents by their IDs.
	Cost(ctx context.Context, collection string, ask Ask) (time.Duration, error)
}

// Writer stores the results of a pipeline that ends with $out or $merge.
type Writer interface {
	// Replace gives a collection these documents and no others, in one step.
	Replace(ctx context.Context, collection string, docs Source) error
	// Merge writes documents into a collection.
	Merge(ctx context.Context, collection string, how *Merging, docs Source) error
}

// Ask is what a query does for the first stages of a pipeline, in this order.
type Ask struct {
	Filter, Sort doc.Raw  // nil: none
	Let          doc.Raw  // variables of the filter
	Skip, Limit  int64    // Limit 0: none
	Fields       []string // these fields at the top of documents are enough; nil: all are wanted
	Rank         doc.Raw  // api.FindRequest.Rank
	Meta         bool     // the documents carry their $meta values
	FirstOfEach  bool     // api.FindRequest.FirstOfEach

	Partitions []placement.PartitionID // only the documents of these, in any order; nil: all

	Uses *[]api.IndexUse // if not nil, the store tells how the documents were found
}

// Env is what a pipeline needs besides its text.
type Env struct {
	Query  query.Options
	Store  Store
	Writer Writer
	Budget *memory.Pool
	Dir    string // where stages put what memory does not hold; empty: the system's place for temporary files
	// EncryptFiles gives each of these files a key that is only in memory.
	EncryptFiles bool
	// Memory is how many bytes a stage gathers before it uses files; 0: 64 MiB.
	Memory int
	Trace  *Trace // if not nil, it notes what the stages take
	// PushUnwind says that the Store accepts a group with $unwind stages (query.ParsePushedGrouping).
	PushUnwind bool
	// Collection is the name in the Store of a collection that a stage names. An empty db
	// is the pipeline's own.
	Collection func(db, name string) (string, error)
	// Order is the sort of a find in which the pipeline reads its own collection, unless a first stage gives another
	// order. It may be nil. With SortsHere, the store sorts none of the documents.
	Order     doc.Raw
	SortsHere bool
	// Index returns an index of a collection by its name, or nil. The field may be nil too.
	Index func(collection, name string) *index.Index
	// InsertionOrder says that the pipeline's own collection has it.
	InsertionOrder bool
	// Rereads is called for a stage that reads the pipeline's own collection several times; may be nil.
	Rereads func()
	// IsRepeatable reports whether equal reads of a collection have equal results. It may be nil, and requires Rereads.
	IsRepeatable func(collection string) bool
	// HashPartitions returns the number of partitions, if the Store can read some of those of a collection, and a
	// hash of the whole ID assigns them. Otherwise it returns 0. It may be nil, and requires Rereads.
	HashPartitions func(collection string) int
	// HasRandomView reports whether a stage has named a view with random results. It may be nil.
	HasRandomView func() bool

	account *memory.Account // set by Parse
}

// Pipeline is a parsed one. It may be opened several times.
type Pipeline struct {
	env        *Env
	collection string // empty: of none
	start      func() Source
	stages     []namedStage

	// What the store does: the stages that a pipeline begins with.
	pushed      int // the last part of a query that was used
	pushedNames []string
	ask         Ask
	count       func(n uint64) doc.Raw // makes a document of the number of documents
	group       *query.Grouping
	lateLimit   int64 // see latelimit.go; 0: there is none
	sampleInput int64 // how many documents a first $sample needs; 0: all
	partitions  int   // from which it chooses

	metaNames   []string // the $meta values that the documents have after the stages so far
	hasMeta     bool     // documents may carry some from elsewhere than the store
	inRankOrder bool     // the store returns the best documents first
	isHinted    bool     // the store returns the documents in Env.Order, unless they are sorted or ranked
	keepsMeta   bool     // the results keep their $meta values
	fused       bool     // it begins with $rankFusion

	annotate func(context.Context, doc.Raw) (doc.Raw, error) // completes the store's documents; may be nil

	target string // the collection that its last stage writes; empty: none
}

// stage makes of a source another one.
type stage func(env *Env, from Source) Source

type namedStage struct {
	name string
	make stage
}

const (
	pushMatch = iota + 1
	pushSort
	pushSkip
	pushLimit
	pushEnd // a count, or groups
)

// push gives a stage to the store, if all stages before it went there too, and a query
// does both in this order.
func (p *Pipeline) push(part int) bool {
	if p.collection == "" || len(p.stages) > 0 || p.start != nil || p.pushed >= part {
		return false
	}
	p.pushed = part
	return true
}

// place is where a pipeline stands: some stages are not allowed within others.
type place uint8

const (
	onTop place = iota
	inFacet
	inLookup
	inUnion
)

// Bounds of a pipeline, as in MongoDB.
const (
	maxStages = 1000
	maxDepth  = 20
)

// parser reads one pipeline.
type parser struct {
	*Pipeline
	place place
	facet bool // it lies in a $facet, maybe within others
	depth int
	sort  *sorting // of the stage before, which a $limit can shorten; nil: it was another stage
	name  string   // of the stage that is read
	step  int
	// unwound are the last stages, if they are an $unwind and more of those or $match. A $group can include them.
	unwound []doc.Raw
	// overCollection: it reads a collection, or is a facet of a pipeline that does.
	overCollection bool
}

// stageReader reads what stands behind a stage's name; nil without an error: the store does
// it.
type stageReader struct {
	read  func(p *parser, spec doc.Raw) (stage, error)
	first bool // only as the first stage
	last  bool // only as the last one, and not within others
}

var stages map[string]stageReader

// reporting are stages of MongoDB's that tell of a server or begin a pipeline. They are not
// there, and would not be allowed within a $facet.
var reporting = []string{
	"$changeStream", "$changeStreamSplitLargeEvent", "$collStats", "$currentOp", "$indexStats", "$listCatalog", "$listClusterCatalog",
	"$listLocalSessions", "$listSampledQueries", "$listSearchIndexes", "$listSessions", "$planCacheStats", "$querySettings", "$queryStats",
}

// collectionless are those of reporting that cannot be in a pipeline over a collection.
var collectionless = []string{"$currentOp", "$listLocalSessions", "$listSessions"}

func init() {
	stages = map[string]stageReader{
		"$match": {read: readMatch}, "$project": {read: readProject}, "$addFields": {read: readSet}, "$set": {read: readSet}, "$unset": {read: readUnset},
		"$replaceRoot": {read: readReplaceRoot}, "$replaceWith": {read: readReplaceWith}, "$sort": {read: readSort}, "$skip": {read: readSkip},
		"$limit": {read: readLimit}, "$count": {read: readCount}, "$unwind": {read: readUnwind}, "$group": {read: readGroup},
		"$bucket": {read: readBucket}, "$bucketAuto": {read: readBucketAuto}, "$sortByCount": {read: readSortByCount}, "$sample": {read: readSample},
		"$validate": {read: readValidate},
		"$redact":   {read: readRedact}, "$facet": {read: readFacet}, "$lookup": {read: readLookup}, "$graphLookup": {read: readGraphLookup},
		"$unionWith": {read: readUnionWith}, "$setWindowFields": {read: readWindows}, "$fill": {read: readFill}, "$densify": {read: readDensify},
		"$search":     {read: readSearch, first: true},
		"$searchMeta": {read: readSearchMeta, first: true},
		"$geoNear":    {read: readGeoNear},
		"$documents":  {read: readDocuments, first: true}, "$out": {read: readOut, last: true}, "$merge": {read: readMerge, last: true},
		"$vectorSearch": {read: readVectorSearch, first: true}, "$rankFusion": {read: readRankFusion},
	}
}

// Parse reads the stages of a pipeline over a collection. An empty name: over none, and it
// begins with documents of its own.
func Parse(steps doc.Raw, env *Env, collection string) (*Pipeline, error) {
	if env.Query = env.Query.Shared(); env.account == nil {
		env.account = newAccount(env.Budget)
	}
	p, err := parse(steps, env, collection, nil, onTop)
	if err != nil || collection == "" {
		return p, err
	}
	all, rewritten := elements(steps), false
	for _, rewrite := range []func([]doc.Raw) []doc.Raw{matchedEarly, groupedEarly} {
		if better := rewrite(all); better != nil {
			all, rewritten = better, true
		}
	}
	if rewritten {
		if p, err = parse(array(all), env, collection, nil, onTop); err != nil {
			return nil, err
		}
	}
	p.planLateLimit(all)
	return p, nil
}

// parse reads a pipeline that lies in a stage of another one; nil: in none.
func parse(steps doc.Raw, env *Env, collection string, outer *parser, at place) (*Pipeline, error) {
	p := &parser{Pipeline: &Pipeline{env: env, collection: collection, ask: Ask{Let: env.Query.Let}}, place: at, facet: at == inFacet}
	p.overCollection = collection != "" || at == inFacet && outer.overCollection
	p.isHinted = outer == nil && collection != "" && env.Order != nil
	if outer != nil {
		p.depth, p.facet = outer.depth+1, p.facet || outer.facet
		if at == inFacet {
			p.metaNames, p.hasMeta = outer.metaNames, outer.ask.Meta || outer.hasMeta
		}
	}
	switch {
	case steps.Kind() != doc.KindArray:
		return nil, bad(14, "a pipeline is an array of stages, not %s", steps.Kind().Phrase())
	case steps.Len() > maxStages:
		return nil, bad(7749501, "a pipeline has at most %d stages, this one has %d", maxStages, steps.Len())
	case p.depth > maxDepth:
		return nil, bad(232, "pipelines lie at most %d deep in each other", maxDepth)
	}
	var rest []doc.Raw // the steps from the first one that did not go to the store at once
	for it := steps.Iter(); it.Next(); p.step++ {
		before := p.pushed
		s, err := p.stage(it.Value(), it.Left() == 0)
		if err != nil {
			return nil, p.placed(err)
		}
		if p.pushed != before {
			p.pushedNames = append(p.pushedNames, p.name)
		}
		if s != nil {
			p.stages = append(p.stages, namedStage{p.name, s})
			if rest == nil {
				rest = elements(steps)[p.step:]
			}
		}
	}
	if p.isHinted && p.ask.Sort == nil && p.ask.Rank == nil && p.start == nil && p.pushed < pushEnd {
		p.ask.Sort = env.Order
	}
	n := needs{all: true}
	switch {
	case p.group != nil && p.group.Raw().Kind() == doc.KindMap: // if there are too many groups
		n = pathsOf(p.group.Raw())
	case p.count == nil:
		n = needsOf(rest, p.env.Query)
	}
	if !n.all {
		p.ask.Fields = append([]string{}, n.names...) // never nil
	}
	return p.Pipeline, nil
}

// placed says of an error in which stage it is.
func (p *parser) placed(err error) error {
	var of *query.Error
	if !errors.As(err, &of) {
		return err
	}
	at := *of
	at.Path = fmt.Sprintf("pipeline[%d]", p.step)
	if p.name != "" {
		at.Path += "." + p.name
	}
	if of.Path != "" {
		at.Path += "." + of.Path
	}
	return &at
}

func (p *parser) stage(step doc.Raw, last bool) (stage, error) {
	p.name = ""
	if step.Kind() != doc.KindMap {
		return nil, bad(map[bool]int32{true: 40171, false: 14}[p.place == inFacet], "a stage is a document, not %s", step.Kind().Phrase())
	}
	if step.Len() != 1 {
		return nil, bad(40323, "a stage is a document with one field, its name")
	}
	name, spec := stageName(step), stageSpec(step)
	r, ok := stages[name]
	misplaced := p.namespaceCode(name)
	if misplaced != 0 && p.env.Query.Foreign {
		return nil, bad(misplaced, "%s must be run against a database with {aggregate: 1}, not a collection", name)
	}
	if !ok && p.facet && slices.Contains(reporting, name) {
		return nil, bad(40600, "%s is not allowed within $facet", name)
	}
	if p.collection != "" && slices.Contains(collectionless, name) {
		return nil, bad(73, "%s must be run against a database with {aggregate: 1}, not a collection", name)
	}
	if p.step > 0 && slices.Contains(reporting, name) && name != "$changeStreamSplitLargeEvent" {
		return nil, bad(40602, "%s can only be the first stage", name)
	}
	if !ok {
		return nil, bad(40324, "%q is no stage that is supported", name)
	}
	p.name = name
	switch {
	case p.place == inFacet && (r.first || r.last) || p.facet && name == "$facet":
		return nil, bad(40600, "%s is not allowed within $facet", name)
	case r.last && p.place == inLookup:
		return nil, bad(51047, "%s is not allowed within $lookup", name)
	case r.last && p.place == inUnion:
		return nil, bad(31441, "%s is not allowed within $unionWith", name)
	case r.first && p.step > 0:
		return nil, bad(40602, "%s can only be the first stage", name)
	case r.last && !last:
		return nil, bad(40601, "%s can only be the last stage", name)
	}
	before := p.sort
	p.sort = nil
	if name == "$limit" || name == "$skip" {
		p.sort = before
	}
	s, err := r.read(p, spec)
	if err == nil {
		err = p.checkMeta(name, spec)
	}
	if name == "$match" && p.unwound != nil {
		p.unwound = append(p.unwound, step)
	} else if name != "$unwind" {
		p.unwound = nil
	}
	return s, err
}

// namespaceCode returns MongoDB's code for a stage that needs a database, in a pipeline over a collection; else 0.
func (p *parser) namespaceCode(name string) int32 {
	switch {
	case !p.overCollection:
	case name == "$listClusterCatalog":
		return 9621301
	case slices.Contains(collectionless, name), name == "$querySettings" && p.step == 0 && !p.facet:
		return 73
	}
	return 0
}

// bad refuses a pipeline.
func bad(mongo int32, format string, args ...any) error {
	return &query.Error{Code: api.CodeBadQuery, Mongo: mongo, Text: fmt.Sprintf(format, args...)}
}

// failed refuses a document that a stage has met.
func failed(mongo int32, format string, args ...any) error {
	return &query.Error{Code: api.CodeQueryFailed, Mongo: mongo, Text: fmt.Sprintf(format, args...)}
}

// Writes says that the pipeline ends with $out or $merge.
func (p *Pipeline) Writes() bool { return p.target != "" }

// Target returns the collection that the pipeline writes, if it does.
func (p *Pipeline) Target() string { return p.target }

// Open begins a run.
func (p *Pipeline) Open() Source { return p.open(p.env.Trace) }

func (p *Pipeline) open(t *Trace) Source {
	name, shards := p.beginning()
	first := t.step(0, name)
	ask := p.ask
	if first != nil {
		first.run.Shards = shards
		ask.Uses = first.uses()
	}
	var from Source
	switch {
	case p.start != nil:
		from = p.start()
	case p.count != nil:
		from = &once{listOf(nil), func(ctx context.Context) (doc.Raw, error) { return p.storeCount(ctx, ask) }}
	case p.group != nil:
		from = &storeGroups{p: p, ask: ask, trace: first}
	case p.collection == "":
		from = listOf(nil)
	case p.sampleInput > 0:
		from = p.inSomePartitions(ask)
	case p.lateLimit > 0:
		from = p.headFirst(ask, first)
	case ask.Sort != nil && (ask.Limit == 0 || ask.Limit > pageSize || p.env.SortsHere):
		from = p.inOrder(ask, first)
	default:
		from = p.env.Store.Find(p.collection, ask)
	}
	if p.annotate != nil && p.count == nil {
		from = &each{from, p.annotate}
	}
	return p.over(t, first.watch(from))
}

// Over runs the stages over documents from elsewhere. The pipeline was parsed over no collection.
func (p *Pipeline) Over(from Source) Source { return p.over(p.env.Trace, from) }

// over runs the stages that the store does not do over documents from elsewhere.
func (p *Pipeline) over(t *Trace, from Source) Source {
	transit, meta := &stageMemory{env: p.env}, p.ask.Meta || p.hasMeta
	for i, s := range p.stages {
		if meta && p.Writes() && i == len(p.stages)-1 {
			from = withoutMeta(from)
		}
		env, step := p.env, t.step(i+1, s.name)
		if step != nil {
			own := *p.env
			own.Trace = step
			env = &own
		}
		from = step.watch(s.make(env, &boundary{from, transit}))
	}
	if meta && !p.keepsMeta {
		from = withoutMeta(from)
	}
	return &boundary{from, transit}
}

// boundary follows every stage. It ends with the context, because a stage can make any number of documents
// of what it has, and it accounts for a large document that passes from one stage to the next.
type boundary struct {
	Source
	transit *stageMemory // of all boundaries of the pipeline: one document is in transit at a time
}

func (b *boundary) Next(ctx context.Context) (doc.Raw, error) {
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	d, err := b.Source.Next(ctx)
	if err != nil {
		return nil, err
	}
	if len(d) <= api.MaxDocumentBytes { // every query has room for one stored document
		b.transit.release()
		return d, nil
	}
	if err := cmp.Or(checkDocument(len(d)), b.transit.reserve(len(d))); err != nil {
		return nil, err
	}
	return d, nil
}

func (b *boundary) Close() {
	b.transit.release()
	b.Source.Close()
}

// storeCount returns a document with the number of others, which the store counts; none if there are none.
func (p *Pipeline) storeCount(ctx context.Context, ask Ask) (doc.Raw, error) {
	n, err := p.env.Store.Count(ctx, p.collection, ask)
	n -= min(n, uint64(ask.Skip))
	if ask.Limit > 0 {
		n = min(n, uint64(ask.Limit))
	}
	if err != nil || n == 0 {
		return nil, err
	}
	return p.count(n), nil
}
