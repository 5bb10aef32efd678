package client

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/route"
	"github.com/impossibledb/idb/txn/session"
)

// Index says what a collection is to be indexed by:
//
//	users.CreateIndex(ctx, client.Index{Fields: []string{"city", "-age"}})
//
// It serves queries that ask for the first field, or the first ones, and those that sort by
// the fields that follow. docs/indexes.md has all of it.
type Index struct {
	Name string // empty: made of the fields
	// Fields are paths as in a filter, with a "-" in front for descending order, or with
	// ":hashed" behind for a hash of the value, which finds equal ones only. "$**" stands for
	// all paths, and "specs.$**" for all in specs. A dot escapes these marks: ".-a" is the field
	// "-a", and "a:hashed." the field "a:hashed". "_id" may be one of several fields.
	Fields []string
	// Sparse leaves out documents that have none of the fields.
	Sparse bool
	// Where is a filter; only documents that match it are in the index. It compares fields
	// with constants, by $eq, $gt, $gte, $lt, $lte, $in, $type, {$exists: true}, $and and $or. nil: all documents are.
	Where any
	// Hidden: the index is kept, and no query uses it.
	Hidden bool
	// Unique: no two documents have the same value, or the same combination of them. A missing
	// field counts as null, so one document may lack it; leave such documents out with Sparse.
	Unique bool
	// Global has queries for one value of the first field ask one shard group for the documents'
	// IDs, and not all groups. Writes that change a value become transactions. docs/indexes.md
	// says when that pays.
	Global bool
	// Expire deletes documents by the index, which is by one field with a date: when ExpireAfter
	// has passed since then, in whole seconds.
	Expire      bool
	ExpireAfter time.Duration
	// Collation is how strings compare, as in a query's Collation. Only queries with the same
	// one use the index. nil: by their bytes.
	Collation any
	// Project says which paths an index by "$**" has: {"a": 1} only those, {"a": 0} all others.
	// nil: all.
	Project any
	// Include are fields that the index stores beside its own. It finds nothing by them; a query
	// that needs no others reads the index alone, and no documents.
	Include []string
	// Version is that of the rules by which documents get their index keys; 0: the latest that the
	// cluster level allows. A restore sets it, so that the index accepts the same documents.
	Version uint32
	// Kind names a kind of index that is registered in the servers, such as Geo2dsphere. Empty: Fields decide.
	Kind string
	// Options are the settings of the Kind, a document; nil: none. Those of a search index are its definition.
	Options any
	// Definition is MongoDB's definition of the index as it was created; nil: it was created without one.
	Definition Raw
	// Unbuilt: only the Definition is kept, as of a text or geospatial index before an upgrade is finalized.
	// No query uses it.
	Unbuilt bool
}

// IndexInfo is an index of a collection.
type IndexInfo struct {
	Index
	CreatedAt Timestamp
	// Automatic: the index advisor owns it, and may drop it in the mode IndexingAuto.
	Automatic bool
	// Building is how many shard groups have not built it yet. Queries use it when none is
	// left.
	Building int
	// Failed is why a unique index cannot be: two documents have the same value. Or one has too
	// many values for a unique or global index, or does not fit the Kind. It holds no write; drop it, or create it again. Empty: it has not failed.
	Failed string
	// Groups says how far each shard group is; of IndexStatus.
	Groups []IndexProgress

	wire api.IndexInfo
}

// Wire is the index as the servers tell it, for tools that compare it with documents.
func (i *IndexInfo) Wire() api.IndexInfo { return i.wire }

// IndexProgress is how far a shard group has built an index.
type IndexProgress = api.IndexProgress

// hashedField stands behind a field whose hash is indexed.
const hashedField = ":hashed"

// IndexFieldName writes a field as Index.Fields has it.
func IndexFieldName(f api.IndexField) string {
	name := f.Path
	switch {
	case f.Descending:
		name = "-" + name
	case strings.HasPrefix(name, "-"):
		name = "." + name
	}
	switch {
	case f.Hashed:
		name += hashedField
	case strings.HasSuffix(name, hashedField):
		name += "."
	}
	return name
}

func (x *Index) spec() (api.IndexSpec, error) {
	s := api.IndexSpec{
		Name: x.Name, Sparse: x.Sparse, Hidden: x.Hidden, Unique: x.Unique, Global: x.Global,
		Expires: x.Expire, ExpireAfter: uint64(max(x.ExpireAfter, 0) / time.Second), Include: x.Include, Version: x.Version, Kind: x.Kind,
	}
	for _, f := range x.Fields {
		path, down := strings.CutPrefix(f, "-")
		path, hashed := strings.CutSuffix(path, hashedField)
		if strings.HasPrefix(path, ".-") {
			path = path[1:]
		}
		if strings.HasSuffix(path, hashedField+".") {
			path = path[:len(path)-1]
		}
		s.Fields = append(s.Fields, api.IndexField{Path: path, Descending: down, Hashed: hashed})
	}
	if x.ExpireAfter < 0 || x.ExpireAfter%time.Second != 0 {
		return s, fmt.Errorf("ExpireAfter: documents expire after whole seconds, not %v", x.ExpireAfter)
	}
	for _, part := range []struct {
		name string
		from any
		to   *[]byte
	}{{"Where", x.Where, &s.Partial}, {"Collation", x.Collation, &s.Collation}, {"Project", x.Project, &s.Projection}, {"Options", x.Options, &s.Options}} {
		if part.from == nil {
			continue
		}
		raw, err := encode(part.from)
		if err != nil {
			return s, fmt.Errorf("%s: %w", part.name, err)
		}
		*part.to = raw
	}
	return s, nil
}

func newIndexInfo(i *api.IndexInfo) IndexInfo {
	x := IndexInfo{
		Index: Index{
			Name: i.Spec.Name, Sparse: i.Spec.Sparse, Hidden: i.Spec.Hidden, Unique: i.Spec.Unique, Global: i.Spec.Global,
			Expire: i.Spec.Expires, ExpireAfter: time.Duration(i.Spec.ExpireAfter) * time.Second, Include: i.Spec.Include,
			Version: max(1, i.Spec.Version), Kind: i.Spec.Kind, Definition: i.Definition, Unbuilt: i.Unbuilt,
			Where: rawOrNil(i.Spec.Partial), Collation: rawOrNil(i.Spec.Collation), Project: rawOrNil(i.Spec.Projection), Options: rawOrNil(i.Spec.Options),
		},
		CreatedAt: Timestamp(i.CreatedAt), Building: len(i.Building), Failed: i.Failed, Automatic: i.Spec.IsAutomatic(), wire: *i,
	}
	for _, f := range i.Spec.Fields {
		x.Fields = append(x.Fields, IndexFieldName(f))
	}
	return x
}

// CreateIndex gives the collection an index. It returns at once; the servers build the index
// in the background, without stopping anybody, and queries use it when it is complete
// (AwaitIndex). If there is the same index already nothing is done; another one of the same
// name is an ErrConflict. A missing collection is created with default options, as by a first write.
func (c *Collection) CreateIndex(ctx context.Context, x Index) (IndexInfo, error) {
	spec, err := x.spec()
	if err != nil {
		return IndexInfo{}, refused(api.CodeBadIndex, "create index", c.name, "", "%v", err).causedBy(err)
	}
	var info api.IndexInfo
	create := func() error {
		if x.Definition != nil || x.Unbuilt { // a server that predates definitions must reject it
			d, err := c.db.alter(ctx, "create index", api.AlterRequest{Name: c.name, Action: api.AlterCreateIndex, Index: api.IndexInfo{Spec: spec, Definition: x.Definition, Unbuilt: x.Unbuilt}})
			if len(d.Indexes) > 0 {
				info = d.Indexes[0]
			}
			return err
		}
		return c.change(ctx, "create index", api.KindCreateIndex, &api.CreateIndexRequest{Collection: c.name, Spec: spec, RequestID: c.db.NewRequestID()}, &info)
	}
	if err = create(); errors.Is(err, ErrCollectionNotFound) {
		if err = c.createImplicitly(ctx); err == nil {
			err = create()
		}
	}
	return newIndexInfo(&info), err
}

// ReplaceIndex gives the search index x.Name the definition x.Options. The servers build it anew, and
// searches fail until that is done (AwaitIndex).
func (c *Collection) ReplaceIndex(ctx context.Context, x Index) error {
	spec, err := x.spec()
	if err != nil {
		return refused(api.CodeBadIndex, "replace index", c.name, "", "%v", err)
	}
	_, err = c.db.alter(ctx, "replace index", api.AlterRequest{Name: c.name, Action: api.AlterReplaceIndex, Index: api.IndexInfo{Spec: spec}})
	return err
}

// createImplicitly creates the collection under the rules of a first write: it needs the write
// permission, and the setting ExplicitCollections rejects it.
func (c *Collection) createImplicitly(ctx context.Context) error {
	ctx, cancel := c.db.bound(ctx)
	defer cancel()
	t := session.Binding{Name: c.name, Creates: true, First: c.db.NewRequestID()}
	if err := t.Resolve(ctx, c.db.backend()); err != nil {
		return ofFailure(err, "create index", c.name, "")
	}
	return nil
}

// DropIndex takes an index away.
func (c *Collection) DropIndex(ctx context.Context, name string) error {
	return c.change(ctx, "drop index", api.KindChangeIndex,
		&api.ChangeIndexRequest{Collection: c.name, Name: name, Change: api.DropIndex, RequestID: c.db.NewRequestID()}, new(api.IndexInfo))
}

// HideIndex hides an index from queries, or shows it again. A hidden one is kept up to date:
// so it is found out what would be slower without it.
func (c *Collection) HideIndex(ctx context.Context, name string, hidden bool) error {
	change := api.ShowIndex
	if hidden {
		change = api.HideIndex
	}
	return c.change(ctx, "hide index", api.KindChangeIndex,
		&api.ChangeIndexRequest{Collection: c.name, Name: name, Change: change, RequestID: c.db.NewRequestID()}, new(api.IndexInfo))
}

// ExpireIndex changes how long after the date in an index's field documents are deleted. By an
// index by which none expired they do from then on.
func (c *Collection) ExpireIndex(ctx context.Context, name string, after time.Duration) error {
	if after < 0 || after%time.Second != 0 {
		return refused(api.CodeBadIndex, "expire index", c.name, "", "documents expire after whole seconds, not %v", after)
	}
	return c.change(ctx, "expire index", api.KindChangeIndex,
		&api.ChangeIndexRequest{Collection: c.name, Name: name, Change: api.ExpireIndex, After: uint64(after / time.Second), RequestID: c.db.NewRequestID()}, new(api.IndexInfo))
}

// SetIndexGlobal makes an index global, or local again. Queries use it throughout. AwaitIndex waits for the global
// entries. If a document has more than 1,000 values in the index, it stays local.
func (c *Collection) SetIndexGlobal(ctx context.Context, name string, global bool) error {
	x := api.IndexInfo{Spec: api.IndexSpec{Name: name, Global: global}}
	return c.change(ctx, "change index", api.KindAlter,
		&api.AlterRequest{Name: c.name, Action: api.AlterGlobalIndex, Index: x, RequestID: c.db.NewRequestID()}, new(api.Descriptor))
}

// change sends a change of the catalog. It is done once, however often it has to be sent.
func (c *Collection) change(ctx context.Context, op string, kind api.Kind, ask, answer api.Message) error {
	ctx, cancel := c.db.bound(ctx)
	defer cancel()
	if err := decisive(c.db.c.Do(ctx, kind, route.Write, &control{ask: ask, answer: answer})); err != nil {
		return ofFailure(err, op, c.name, "")
	}
	return nil
}

// Indexes lists the collection's indexes, also those that are Unbuilt.
func (c *Collection) Indexes(ctx context.Context) ([]IndexInfo, error) { return c.indexes(ctx, false) }

// IndexStatus lists the collection's indexes, and how far each shard group has built them.
func (c *Collection) IndexStatus(ctx context.Context) ([]IndexInfo, error) {
	return c.indexes(ctx, true)
}

func (c *Collection) indexes(ctx context.Context, progress bool) ([]IndexInfo, error) {
	var reply api.IndexesReply
	if err := c.db.controlNamed(ctx, "list indexes", c.name, api.KindIndexes, &api.IndexesRequest{Collection: c.name, Progress: progress, Definitions: true}, &reply); err != nil {
		return nil, err
	}
	all := make([]IndexInfo, len(reply.Indexes))
	for i := range all {
		all[i] = newIndexInfo(&reply.Indexes[i])
		for _, g := range reply.Groups {
			if !all[i].Unbuilt && (g.Index == reply.Indexes[i].ID || g.Index == 0) {
				all[i].Groups = append(all[i].Groups, g)
			}
		}
	}
	return all, nil
}

// AwaitIndex returns when an index is complete and queries use it. A unique one that cannot be is
// an ErrDuplicate, which names the value and two documents that have it. If a document does not fit the
// index's Kind, the error is an ErrWriteRejected, which names the document and the reason.
func (c *Collection) AwaitIndex(ctx context.Context, name string) error {
	const first, most = 2 * time.Millisecond, time.Second
	for pause := first; ; pause = min(pause*5/4, most) { // so little of a short build is slept through
		all, err := c.Indexes(ctx)
		if err != nil {
			return err
		}
		found := false
		for i := range all {
			if all[i].Name == name {
				if found = true; all[i].Failed != "" {
					code := api.CodeDuplicateValue
					if strings.Contains(all[i].Failed, " does not fit the index ") {
						code = api.CodeWriteRejected
					}
					return refused(code, "await index", c.name, "", "the build of index %s failed: %s (change one of the documents, then create the index again)", name, all[i].Failed)
				}
				if all[i].Building == 0 {
					return nil
				}
			}
		}
		if !found {
			return refused(api.CodeIndexNotFound, "await index", c.name, "", "there is no index %s", name)
		}
		select {
		case <-ctx.Done():
			e := refused(api.CodeTimeout, "await index", c.name, "", "%s is still building (the build continues; wait again)", name)
			return e.causedBy(ctx.Err())
		case <-time.After(pause):
		}
	}
}

// IndexUse is how one shard group found the documents of a query: by which index, and how many
// rows and documents it looked at.
type IndexUse = api.IndexUse

// PlanOther is a plan that was not taken, or an index that serves none, and why.
type PlanOther = api.PlanOther

// indexOptions are what options say of a query's indexes.
type indexOptions struct {
	hint    string
	require bool
	uses    *[]IndexUse
	maxCost time.Duration
	bare    bool

	planOnly bool
	stages   *[]StageRun
}

func (o *indexOptions) add(q *api.FindRequest) {
	q.Hint, q.RequireIndex, q.Explain = o.hint, o.require, o.uses != nil
	q.MaxCost, q.Bare = uint64(o.maxCost.Microseconds()), o.bare
	q.PlanOnly = o.planOnly && o.uses != nil
}

func (o *indexOptions) took(uses []IndexUse) {
	if o.uses != nil {
		*o.uses = append(*o.uses, uses...)
	}
}

// Kinds of read options about indexes.
const (
	optHint = 100 + iota
	optRequireIndex
	optExplain
	optMaxCost
	optBare
	optPlanOnly
	optStages
	optWithin
	optJob
	optNoWrites
	optRank
)

// Hint has a query use the index of this name, whatever the servers would choose;
// "$natural" has it look at all documents. An index that cannot serve the query is an
// ErrIndexNotFound.
func Hint(index string) ReadOption { return ReadOption{kind: optHint, text: index} }

// RequireIndex refuses a query that would look at all documents, with ErrIndexNeeded.
func RequireIndex() ReadOption { return ReadOption{kind: optRequireIndex} }

// MaxCost refuses a query that takes more of the servers' CPU time than d, all nodes together,
// with ErrTooLarge and the code api.CodeCostExceeded. The time is reckoned from what the query
// reads (docs/query-planner.md), so that it does not depend on how busy the servers are.
func MaxCost(d time.Duration) ReadOption {
	return ReadOption{kind: optMaxCost, n: uint64(max(d, time.Microsecond))}
}

// Bare has documents come without Version, CreatedAt and UpdatedAt, which are 0, where Fields
// or a Projection only names fields to show. An index that has the fields can then answer
// alone. The documents of a tail keep them.
func Bare() ReadOption { return ReadOption{kind: optBare} }

// ExplainTo appends how each shard group found the documents, for each answer. It must not be
// read before the call or the iteration has ended.
func ExplainTo(uses *[]IndexUse) ReadOption { return ReadOption{kind: optExplain, any: uses} }

// PlanOnly, beside ExplainTo or StagesTo, has the servers choose how they would find the documents, and look
// at none: the query finds nothing.
func PlanOnly() ReadOption { return ReadOption{kind: optPlanOnly} }

// StageRun is what a stage of a pipeline took: where it ran, how many documents went in and came
// out, its time, and what it put into files.
type StageRun = api.StageRun

// StagesTo has Aggregate tell how the pipeline ran. It must not be read before the iteration has
// begun.
func StagesTo(stages *[]StageRun) ReadOption { return ReadOption{kind: optStages, any: stages} }
