package commit

import (
	"context"
	"slices"
	"strings"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/client/reference"
	"github.com/impossibledb/idb/fsm/collation"
	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/txn"
	"github.com/impossibledb/idb/txn/hlc"
)

const (
	// searchRanges is how many index ranges one query may add: one for each value and shard group.
	searchRanges = 2000
	// searchPage and restrictPage are how many documents one query returns. Usually the first document that
	// restricts a delete ends the search.
	searchPage, restrictPage = 500, 4
	prefetchBytes            = 4 << 20
	// maxSearches is how many ranges a transaction keeps apart. Beyond it, those of one index become one range.
	maxSearches = txn.OldMaxItems / 2
)

// search is a range that a query for referencing documents depends on.
type search struct {
	partition placement.PartitionID
	txn.Range
}

var onlyID = doc.AppendInt(doc.AppendString(doc.AppendMapHead(nil, 1), doc.FieldID), 1)

// search passes the IDs of the documents that reference the targets to found, a page at a time. Each page may
// have its own timestamp, because the commit validates all of them.
func (r *references) search(ctx context.Context, from placement.Referrer, targets []string, found func(ids []string) error) error {
	var values []doc.Raw
	for _, id := range targets {
		if value, _ := doc.IDValue(id); reference.Target(value) != "" {
			values = append(values, value)
		}
	}
	for some := range slices.Chunk(values, max(1, searchRanges/len(r.view.Groups))) {
		req := api.FindRequest{Collection: from.Collection.Name, Filter: reference.In(from.Field, some), Fields: onlyID, Bare: true, ByID: true, Limit: searchPage, Narrow: true, Collation: collation.Simple}
		if from.Action() == reference.Restrict {
			req.Limit = restrictPage
		}
		if x := from.Collection.ReferenceIndex(from.Field); x != nil && x.Usable() {
			req.Hint = x.Spec.Name
		}
		for more := true; more; req.Limit = min(4*req.Limit, searchPage) {
			ids, page, err := r.find(ctx, from.Collection, req)
			if err == nil && len(ids) > 0 {
				req.After, err = ids[len(ids)-1], found(ids)
			}
			if err != nil {
				return err
			}
			r.dependOn(from.Collection, page)
			more = uint64(len(ids)) >= req.Limit
		}
	}
	// The queries have found the collection by its name.
	return r.changedIn(r.t.r.Opts.Placement.View())
}

// find runs one query up to its limit.
func (r *references) find(ctx context.Context, coll *placement.Collection, req api.FindRequest) (ids []string, page *api.FindPage, _ error) {
	req.NotBefore = uint64(r.t.r.Opts.Clock.Now().Soon())
	for page == nil || len(page.Cursor) > 0 && uint64(len(ids)) < req.Limit {
		if page != nil {
			req.Cursor, req.After = page.Cursor, ""
		}
		var e *api.Error
		page, e = r.t.r.FindEach(ctx, &req, func(d *api.Document) { ids = append(ids, strings.Clone(d.ID)) })
		if e != nil && (e.Code == api.CodeIndexNotFound || e.Code == api.CodeCollectionNotFound) {
			return nil, nil, api.Refuse(api.CodeStaleEpoch, "the collection %s has changed", coll.Name)
		} else if e != nil {
			return nil, nil, e
		}
	}
	return ids, page, nil
}

// prefetch reads the newest versions of documents of one collection with one request. Those that it does not
// get are read one by one.
func (r *references) prefetch(ctx context.Context, docs []*evaluatedDoc) {
	if docs = slices.DeleteFunc(slices.Clone(docs), func(d *evaluatedDoc) bool { return len(d.items) > 0 }); len(docs) < 2 {
		return
	}
	req := &api.GetRequest{Collection: docs[0].coll.Name, MaxBytes: prefetchBytes}
	for _, d := range docs {
		req.IDs = append(req.IDs, d.id())
	}
	if reply, e := r.t.r.Get(ctx, req); e == nil {
		for i, d := range docs {
			if reply.Results[i].Error == nil {
				d.prefetched = &reply.Results[i].Doc
			}
		}
	}
}

// dependOn notes what the result of a query depends on, beside the documents whose versions the commit validates.
func (r *references) dependOn(coll *placement.Collection, page *api.FindPage) {
	evaluated := func(id string) bool { return r.byKey[docKey{coll.Name, id}] != nil }
	r.searches = append(r.searches, dependence(r.view, coll, page, evaluated)...)
	if len(r.searches) > maxSearches || !page.Narrow {
		r.widenSearches()
	}
}

// dependence returns the ranges that the result of a query with Narrow depends on, without some documents.
func dependence(v *placement.View, coll *placement.Collection, page *api.FindPage, omit func(id string) bool) (all []search) {
	at := hlc.Timestamp(page.Time)
	if !page.Narrow { // it has scanned, or was too large to name what it has read
		all = append(all, search{everyPartition, txn.Range{Collection: coll.ID, At: at}})
	}
	for _, s := range page.Searches {
		all = append(all, search{placement.PartitionID(s.Partition), searchRange(coll, &s)})
	}
	for _, id := range page.IDs {
		if !omit(id) {
			all = append(all, search{router.PartitionOf(v, coll, id), txn.Range{Collection: coll.ID, From: id, To: id, At: at}})
		}
	}
	return all
}

// widenSearches replaces the ranges of one index, or of IDs, in one partition with a range that covers them.
// That allows no additional write, but conflicts with more.
func (r *references) widenSearches() {
	at := map[search]int{}
	var wide []search
	for _, s := range r.searches {
		key := search{s.partition, txn.Range{Collection: s.Collection, Index: s.Index}}
		i, seen := at[key]
		if !seen {
			at[key], wide = len(wide), append(wide, s)
			continue
		}
		w := &wide[i]
		if w.To != "" && (s.To == "" || s.To > w.To) {
			w.To = s.To
		}
		w.From, w.At, w.Traits = min(w.From, s.From), min(w.At, s.At), w.Traits&s.Traits
	}
	r.searches = wide
}

// addSearches adds the searches to the read set. A rejection does not depend on them.
func (r *references) addSearches() {
	if most, _ := r.t.r.limits(); r.t.items+3*r.affected+len(r.searches) > most {
		r.widenSearches()
	}
	for _, s := range r.searches {
		if !mutant.On(mutant.ReferrersUnprotected) {
			r.t.addRange(s.partition, s.Range)
		}
	}
	r.t.items += len(r.searches)
}

// FindEach runs one request of a query without permission checks, and passes its documents to visit.
func (r *Committer) FindEach(ctx context.Context, req *api.FindRequest, visit func(*api.Document)) (*api.FindPage, *api.Error) {
	send := func(m api.Message) error {
		docs := m.(*api.FindPage).Docs
		for i := range docs {
			visit(&docs[i])
		}
		return nil
	}
	last, e := r.Find(ctx, nil, req, send)
	if e == nil {
		_ = send(last) // never fails
	}
	return last, e
}
