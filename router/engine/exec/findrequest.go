package exec

import (
	"encoding/binary"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/fsm/query"
	"github.com/impossibledb/idb/fsm/scan"
	"github.com/impossibledb/idb/fsm/series"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/engine/auth"
)

// checkParts rejects a request whose parts do not go together.
func (f *findExecution) checkParts() *api.Error {
	q := f.want
	subj := router.Subject{Collection: q.Collection}
	switch {
	case q.Want > api.WantParts:
		return api.Refuse(api.CodeUnsupported, "%s: this server does not know what is wanted (%d) of the documents (upgrade it)", subj, q.Want)
	case (q.Want == api.WantCount || q.Want == api.WantDistinct || q.Want == api.WantGroups) && (q.Skip != 0 || q.Limit != 0 && q.Want != api.WantCount || len(q.Cursor) != 0 || len(q.Sort) != 0 || len(q.Fields) != 0):
		return api.Refuse(api.CodeBadRequest, "%s: a count, groups and a list of distinct values have neither sort, projection, skip nor cursor, and only a count has a limit (leave them out)", subj)
	case (q.Want == api.WantDistinct) != (q.Field != ""):
		return api.Refuse(api.CodeBadRequest, "%s: a list of distinct values, and nothing else, is of a field", subj)
	case q.Want == api.WantParts && (q.Skip != 0 || q.Limit != 0 || len(q.Sort) != 0 || len(q.Fields) != 0 || len(q.Own) != 0):
		return api.Refuse(api.CodeBadRequest, "%s: groups in parts have neither sort, projection, skip, limit nor documents of a transaction (leave them out)", subj)
	case (q.Want == api.WantGroups || q.Want == api.WantParts) != (len(q.Group) != 0):
		return api.Refuse(api.CodeBadRequest, "%s: groups, and nothing else, have a $group", subj)
	case (q.Want == api.WantChanged) != (len(q.Update) != 0) || len(q.Update) != 0 && len(q.Fields) != 0:
		return api.Refuse(api.CodeBadRequest, "%s: changed documents, and nothing else, have an update, and no projection", subj)
	case q.After != "" && (len(q.Sort) != 0 || len(q.Cursor) != 0):
		return api.Refuse(api.CodeBadRequest, "%s: only a query without a sort and a cursor begins behind an ID", subj)
	case q.Tail && (q.Want != api.WantDocuments || len(q.Sort)+len(q.Rank)+len(q.After)+len(q.Own) > 0 || q.Level != api.LevelStrict || q.Narrow || q.ByID):
		return api.Refuse(api.CodeBadRequest, "%s: a tail returns documents in insertion order, and has no sort, search, read level or transaction", subj)
	case q.FirstOfEach && (q.Want != api.WantDocuments || len(q.Sort) == 0 || q.Skip != 0):
		return api.Refuse(api.CodeBadRequest, "%s: a query for the first document of each value returns documents, and has a sort and no skip", subj)
	case q.Level > api.LevelStale:
		return api.Refuse(api.CodeUnsupported, "%s: this server does not know the read level %d (upgrade it)", subj, q.Level)
	case q.Level != api.LevelStrict && q.AtTime != 0:
		return api.Refuse(api.CodeBadRequest, "%s: a query at a time has no read level (leave one of them out)", subj)
	case q.Level == api.LevelStale && q.MaxStale == 0:
		return api.Refuse(api.CodeBadRequest, "%s: a stale query says how old its answer may be, at least one microsecond", subj)
	}
	return nil
}

// parse reads the parts of the query.
func (f *findExecution) parse(now time.Time) *api.Error {
	q, subj := f.want, router.Subject{Collection: f.want.Collection}
	o := query.Options{Now: now, Collation: q.Collation, Let: q.Let, Foreign: q.Foreign, Functions: f.r.Functions(f.caller)}
	form := doc.Limits{Form: doc.Form2, MaxBytes: doc.Form2.MaxBytes(), MaxDepth: doc.Form2.MaxDepth()}
	for _, part := range []struct {
		name string
		raw  []byte
	}{{"filter", q.Filter}, {"sort", q.Sort}, {"projection", q.Fields}, {"collation", q.Collation}, {"variables", q.Let}, {"update", q.Update}, {"array filters", q.ArrayFilters}, {"group", q.Group}, {"search", q.Rank}} {
		if len(part.raw) == 0 {
			continue
		}
		if err := doc.Check(part.raw, form); err != nil {
			return api.Refuse(api.CodeBadQuery, "%s: the %s is no document: %v", subj, part.name, err)
		}
	}
	bad := func(what string, err error) *api.Error {
		if e, ok := errors.AsType[*api.Error](err); ok { // of a plugin
			return e
		}
		e := api.Refuse(api.CodeBadQuery, "%s: the %s: %v", subj, what, err)
		e.Mongo = MongoCode(err)
		return e
	}
	var err error
	if f.query.Filter, err = query.ParseFilter(q.Filter, o.WithText()); err != nil {
		return bad("filter", err)
	}
	f.nameIDs()
	f.query.Sort = nil // parseRank may have set it
	if len(q.Sort) > 0 {
		if f.query.Sort, err = query.ParseFindSort(q.Sort, o); err != nil {
			return bad("sort", err)
		}
		f.query.Sort = f.query.Sort.Within(f.query.Filter)
		if f.query.Sort.Empty() {
			f.query.Sort = nil
		}
	}
	if len(q.Fields) > 0 {
		if f.query.Fields, err = query.ParseProjection(q.Fields, o); err != nil {
			return bad("projection", err)
		}
	}
	if len(q.Update) > 0 {
		change := query.UpdateSpec{Update: q.Update, ArrayFilters: q.ArrayFilters}
		if f.query.Update, err = query.ParseUpdate(change, f.query.Filter, o); err != nil {
			return bad("update", err)
		}
	}
	if len(q.Group) > 0 {
		if f.query.Grouping, err = query.ParsePushedGrouping(q.Group, o); err != nil {
			return bad("group", err)
		}
	}
	if q.Field != "" {
		if f.query.Values, err = query.ParseValues(doc.AppendString(nil, q.Field), o); err != nil {
			return bad("field", err)
		}
	}
	if e := f.matchSeries(); e != nil {
		return e
	}
	return f.parseRank(o)
}

// matchSeries adapts the filter to a time series, once the collection is located. The update keeps the original
// filter, from which an upsert takes fields.
func (f *findExecution) matchSeries() *api.Error {
	either := series.Filter(f.coll, f.want.Filter)
	if either == nil {
		return nil
	}
	filter, err := query.ParseFilter(either, f.query.Filter.Options())
	if err != nil {
		return api.Refuse(api.CodeBadQuery, "%s: the filter: %v", router.Subject{Collection: f.want.Collection}, err)
	}
	f.query.Filter, f.query.Sort = filter, f.query.Sort.Within(filter)
	return nil
}

// nameIDs notes the documents that the filter or the rules name, which are then looked up.
func (f *findExecution) nameIDs() {
	f.named = auth.WantedIDs(f.query.Planned())
	if f.query.Filter.HasEmptyList() {
		f.named = []string{}
	}
	f.ids = f.named
	if f.named != nil && len(f.own) > 0 { // never nil
		f.ids = slices.DeleteFunc(slices.Clone(f.named), f.isOwn)
	}
}

// hashOf tells queries apart that a cursor cannot be shared between.
func hashOf(q *api.FindRequest) uint64 {
	h := xxhash.New()
	for _, part := range [][]byte{q.Filter, q.Sort, q.Fields, q.Collation, q.Let, q.Update, q.ArrayFilters} {
		_, _ = h.Write(binary.BigEndian.AppendUint32(nil, uint32(len(part))))
		_, _ = h.Write(part)
	}
	if q.Foreign {
		_, _ = h.WriteString("foreign")
	}
	if q.Want == api.WantParts {
		_, _ = h.Write(q.Group)
	}
	_, _ = h.Write(q.Rank)
	return h.Sum64()
}

// sortOwn checks and sorts the documents that the reader's transaction has written.
func (f *findExecution) sortOwn() *api.Error {
	q := f.want
	if len(q.Own) == 0 || mutant.On(mutant.OwnUnseen) {
		return nil
	}
	f.own = slices.SortedFunc(slices.Values(q.Own), func(a, b api.Document) int { return strings.Compare(a.ID, b.ID) })
	limits := doc.Limits{Form: doc.Form2, MaxBytes: doc.Form2.MaxBytes(), MaxDepth: doc.Form2.MaxDepth()}
	for i := range f.own {
		d := &f.own[i]
		if e := router.CheckID(q.Collection, d.ID); e != nil {
			return e
		}
		if i > 0 && f.own[i-1].ID == d.ID {
			return api.Refuse(api.CodeBadRequest, "%s: the transaction's document is named twice", router.Subject{Collection: q.Collection, ID: d.ID})
		}
		if len(d.Body) == 0 {
			continue
		}
		if err := doc.Check(d.Body, limits); err != nil {
			return api.Refuse(api.CodeBadDocument, "%s: %v", router.Subject{Collection: q.Collection, ID: d.ID}, err)
		}
	}
	return nil
}

func (f *findExecution) isOwn(id string) bool {
	_, ok := slices.BinarySearchFunc(f.own, id, func(d api.Document, id string) int { return strings.Compare(d.ID, id) })
	return ok
}

// noIndex is the hint that forces a collection scan, in the natural order.
const noIndex = api.Natural

// allowedAccess lists the indexes that the query may use.
func (f *findExecution) allowedAccess() (scan.Access, *api.Error) {
	q, subj := f.want, router.Subject{Collection: f.want.Collection}
	a := scan.Access{Explain: q.Explain, PlanOnly: q.Explain && q.PlanOnly, FirstOfEach: q.FirstOfEach}
	if q.Bare && f.query.Fields != nil {
		_, a.Bare = f.query.Fields.Paths() // other projections may show the version and times
	}
	if q.Hint == noIndex && q.RequireIndex {
		return a, api.Refuse(api.CodeBadRequest, "%s: a query cannot both require an index and force a collection scan (omit the hint %s)", subj, noIndex)
	}
	// An index has the entries of all partitions, so without a filter it is no shortcut for some of them.
	scansPartitions := f.partitions != nil && f.query.Planned().All() && q.Hint == "" && !q.RequireIndex
	if q.Hint == noIndex || q.Tail || scansPartitions {
		return f.orderAccess(a), nil
	}
	a.Hint, a.RequireIndex, a.Pick = q.Hint, q.RequireIndex, f.r.Opts.AnyPlan
	for i := range f.coll.Indexes {
		if x := &f.coll.Indexes[i]; x.Usable() && (!x.IsOrder() || f.query.Sort.OnlyNatural() && !q.RequireIndex) {
			a.Indexes = append(a.Indexes, uint32(x.ID))
		}
	}
	if a.Hint == "" {
		return a, nil
	}
	switch x, ok := f.coll.Index(a.Hint); {
	case !ok:
		return a, api.Refuse(api.CodeIndexNotFound, "%s: there is no index %s (see idb index list %s)", subj, a.Hint, subj)
	case x.Spec.Hidden:
		return a, api.Refuse(api.CodeIndexNotFound, "%s: the index %s is hidden (unhide it with idb index hide %s %s --off)", subj, a.Hint, subj, a.Hint)
	case !x.Usable():
		return a, api.Refuse(api.CodeIndexNotFound, "%s: the index %s is still being built (see idb index status %s)", subj, a.Hint, subj)
	}
	return a, nil
}

// MongoCode is what MongoDB calls an error of package query; 0: nothing.
func MongoCode(err error) uint32 {
	var of *query.Error
	if !errors.As(err, &of) {
		return 0
	}
	return uint32(of.Mongo)
}
