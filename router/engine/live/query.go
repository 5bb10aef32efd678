package live

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"strings"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/access"
	"github.com/impossibledb/idb/fsm/query"
	"github.com/impossibledb/idb/fsm/scan"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/engine/exec"
)

// liveQuery is a parsed query. It never changes.
type liveQuery struct {
	find   *api.FindRequest
	rules  *access.Rules // of its subscribers; nil: they see everything
	opts   query.Options
	filter *query.Filter
	group  *query.Incremental // nil: the result has documents
	sort   *query.Sort        // nil: by ID, or by the groups' keys
	fields *query.Projection  // nil: whole documents
}

// normalize returns the request without the options that do not affect a result, in memory of its own.
func normalize(req *api.FindRequest) (*api.FindRequest, *api.Error) {
	if e := router.CheckName(req.Collection); e != nil {
		return nil, e
	}
	for _, option := range []struct {
		name string
		used bool
	}{
		{"a ranked search", len(req.Rank) > 0},
		{"a count or distinct values (use a $group)", req.Want != api.WantDocuments && req.Want != api.WantGroups || req.Field != ""},
		{"an update", len(req.Update) > 0 || len(req.ArrayFilters) > 0 || req.Upsert},
		{"a cursor or a start after an ID", len(req.Cursor) > 0 || req.After != "" || req.Tail},
		{"a read timestamp or a read level", req.AtTime != 0 || !isStale(req) && (req.Level != api.LevelStrict || req.MaxStale != 0)},
		{"a transaction", len(req.Own) > 0 || req.Narrow || req.NotBefore != 0 || req.Within != ""},
		{"explain", req.Explain || req.PlanOnly},
	} {
		if option.used {
			return nil, api.Refuse(api.CodeNotLive, "%s: a live query does not support %s", req.Collection, option.name)
		}
	}
	if (req.Want == api.WantGroups) != (len(req.Group) > 0) {
		return nil, api.Refuse(api.CodeBadRequest, "%s: a query has a $group if and only if it wants groups", req.Collection)
	}
	if req.Skip > maxRows || req.Limit > maxRows-req.Skip {
		return nil, api.Refuse(api.CodeQueryTooLarge, "%s: the skip and the limit of a live query add up to at most %d", req.Collection, maxRows)
	}
	return &api.FindRequest{
		Collection: strings.Clone(req.Collection), Prefix: strings.Clone(req.Prefix), Want: req.Want,
		Filter: bytes.Clone(req.Filter), Sort: bytes.Clone(req.Sort), Fields: bytes.Clone(req.Fields), Group: bytes.Clone(req.Group),
		Collation: bytes.Clone(req.Collation), Let: bytes.Clone(req.Let), Foreign: req.Foreign, Skip: req.Skip, Limit: req.Limit,
		Hint: req.Hint, RequireIndex: req.RequireIndex, MaxCost: req.MaxCost,
	}, nil
}

// checkValues rejects parts of a request that are not well-formed values. Nothing may read them before.
func checkValues(req *api.FindRequest) *api.Error {
	limits := doc.Limits{Form: doc.Form2, MaxBytes: doc.Form2.MaxBytes(), MaxDepth: doc.Form2.MaxDepth()}
	for _, raw := range [][]byte{req.Filter, req.Sort, req.Fields, req.Group, req.Collation, req.Let} {
		if len(raw) == 0 {
			continue
		}
		if err := doc.Check(raw, limits); err != nil {
			return api.Refuse(api.CodeBadQuery, "%s: a part of the query is not a document: %v", req.Collection, err)
		}
	}
	return nil
}

// parse reads a checked request.
func parse(req *api.FindRequest, rules *access.Rules) (*liveQuery, *api.Error) {
	q := &liveQuery{find: req, rules: rules, opts: query.Options{Collation: req.Collation, Let: req.Let, Foreign: req.Foreign, Deterministic: true, MaxSteps: maxSteps}}
	q.opts = q.opts.Shared()
	var err error
	if q.filter, err = query.ParseFilter(req.Filter, q.opts.WithText()); err != nil {
		return nil, q.failed("the filter", err)
	}
	if name, _ := scan.RankInFilter(q.filter); name != "" {
		return nil, api.Refuse(api.CodeNotLive, "%s: a live query does not support %s", req.Collection, name)
	}
	if len(req.Sort) > 0 {
		q.sort, err = query.ParseSort(req.Sort, q.opts)
		if err = cmp.Or(err, query.CheckMeta(req.Sort, nil)); err != nil {
			return nil, q.failed("the sort", err)
		}
	}
	if len(req.Fields) > 0 {
		if q.fields, err = query.ParseProjection(req.Fields, q.opts); err != nil {
			return nil, q.failed("the projection", err)
		}
	}
	if len(req.Group) > 0 {
		if q.group, err = query.ParseIncremental(req.Group, q.opts); err != nil {
			return nil, q.failed("the group", err)
		}
	}
	return q, nil
}

// failed converts an error of package query.
func (q *liveQuery) failed(where string, err error) *api.Error {
	if e, ok := errors.AsType[*api.Error](err); ok {
		return e
	}
	code := api.CodeUnavailable // the node is shutting down
	if e, ok := errors.AsType[*query.Error](err); ok {
		code = e.Code
	}
	e := api.Refuse(code, "%s: %s: %v", q.find.Collection, where, err)
	e.Mongo = exec.MongoCode(err)
	return e
}

// match is a version of a document that satisfies the filter. The zero value is one that does not.
type match struct {
	doc     *api.Document
	element int // for a positional projection
}

func (q *liveQuery) match(ctx context.Context, d *api.Document) (match, error) {
	if d.Version == 0 || d.Deleted {
		return match{}, nil
	}
	if q.rules != nil {
		visible := *d // other queries share the stored version
		if d = &visible; !q.rules.Show(d) {
			return match{}, nil
		}
	}
	ok, element, err := q.filter.MatchContext(ctx, d.Body, scan.MetaOf(d))
	if !ok {
		return match{}, err
	}
	return match{d, element}, nil
}

// detached returns the match in memory of its own.
func (m match) detached() match {
	if m.doc != nil {
		own := *m.doc
		own.Body = bytes.Clone(own.Body)
		m.doc = &own
	}
	return m
}

// window returns how many of the first rows determine the result, and how many a result keeps: the spare
// ones replace rows that leave, without a read. Both are 0 if all rows are kept.
func (q *liveQuery) window() (needed, kept int) {
	if q.find.Limit == 0 || q.group != nil {
		return 0, 0
	}
	needed = int(q.find.Skip + q.find.Limit)
	return needed, needed + min(max(int(q.find.Limit), minSpareRows), maxSpareRows)
}

// source returns the request for the whole documents of which a result is made.
func (q *liveQuery) source(at uint64) api.FindRequest {
	req := *q.find
	req.Want, req.AtTime, req.ByID = api.WantDocuments, at, true
	req.Group, req.Fields, req.Skip, req.Limit = nil, nil, 0, 0
	if _, kept := q.window(); kept > 0 {
		req.Limit = uint64(kept) + 1 // one more shows that the result is truncated
	} else if q.group != nil {
		req.Sort = nil
	}
	return req
}
