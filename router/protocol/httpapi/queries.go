package httpapi

import (
	"cmp"
	"context"
	"encoding/binary"
	"encoding/hex"
	"reflect"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
)

const (
	defaultPage = 100
	// defaultStaleness bounds a read at the stale level.
	defaultStaleness = 10 * time.Second
)

func queryRoutes() []*route {
	return []*route{
		endpoint("GET "+collectionPath+"/documents", "listDocuments", "Find documents, with the query in the URL", find),
		endpoint("POST "+collectionPath+"/find", "find", "Find documents", find).reads(),
		endpoint("POST "+collectionPath+"/count", "count", "Count documents", count).reads(),
		endpoint("POST "+collectionPath+"/distinct", "distinct", "List the distinct values of a field", distinct).reads(),
		mutation("POST "+collectionPath+"/aggregate", "aggregate", "Run an aggregation pipeline", aggregate),
	}
}

// expressionOptions are those of everything that evaluates expressions.
type expressionOptions struct {
	Collation object `json:"collation,omitzero"`
	Let       object `json:"let,omitzero" doc:"Variables, which expressions use as $$name"`
}

// matchOptions say how the documents of a filter are found.
type matchOptions struct {
	expressionOptions
	Prefix       string `json:"prefix,omitzero" doc:"Only documents whose IDs begin with this text"`
	Hint         string `json:"hint,omitzero" doc:"The name of the index to use"`
	RequireIndex bool   `json:"requireIndex,omitzero" doc:"Reject a collection scan"`
	MaxCost      uint64 `json:"maxCost,omitzero" doc:"Reject a query that needs more microseconds of CPU time"`
}

func (o *matchOptions) request(filter object) api.FindRequest {
	return api.FindRequest{Filter: filter, Collation: o.Collation, Let: o.Let, Prefix: o.Prefix, Hint: o.Hint, RequireIndex: o.RequireIndex, MaxCost: o.MaxCost}
}

// selection chooses documents.
type selection struct {
	Filter object `json:"filter,omitzero" example:"{\"copies\": {\"$gt\": 0}}"`
	matchOptions
}

// findQuery chooses documents, their order and their fields.
type findQuery struct {
	selection
	Sort       object `json:"sort,omitzero" doc:"By ID or in insertion order if it is missing"`
	Projection object `json:"projection,omitzero"`
	Search     object `json:"search,omitzero" doc:"One $search or $vectorSearch stage, which ranks the documents"`
	Skip       uint64 `json:"skip,omitzero"`
	Limit      uint32 `json:"limit,omitzero" min:"1" max:"10000" doc:"Documents in the page; 100 by default"`
}

func (q *findQuery) findRequest() api.FindRequest {
	req := q.request(q.Filter)
	req.Sort, req.Fields, req.Rank, req.Skip, req.Limit = q.Sort, q.Projection, q.Search, q.Skip, uint64(cmp.Or(q.Limit, defaultPage))
	return req
}

// readOptions choose the snapshot of a query outside a transaction.
type readOptions struct {
	inCollection
	At           instant `json:"at,omitzero" doc:"Read as of a commit token or an RFC 3339 time"`
	Level        string  `json:"level,omitzero" enum:"strict,snapshot,stale" doc:"The read level; strict by default"`
	MaxStaleness uint32  `json:"maxStalenessMillis,omitzero" min:"1" max:"3600000" doc:"The bound of the stale level; 10 seconds by default"`
	Explain      string  `json:"explain,omitzero" enum:"run,plan" doc:"Report the plans; with plan the query does not run"`
}

// explanation is for people and tools. Its form may change between releases.
type explanation struct {
	Cost   api.Cost       `json:"cost"`
	Plans  []api.IndexUse `json:"plans,omitempty"`
	Stages []api.StageRun `json:"stages,omitempty"`
}

func (explanation) schema() schema { return schema{"type": "object"} }

// read runs a query for one response.
func (o *readOptions) read(ctx context.Context, c *call, req api.FindRequest) (*api.FindPage, *explanation, error) {
	req.Collection, req.AtTime, req.Explain, req.PlanOnly = string(o.Collection), uint64(o.At), o.Explain != "", o.Explain == "plan"
	switch {
	case o.Level == "stale":
		bound := cmp.Or(time.Duration(o.MaxStaleness)*time.Millisecond, defaultStaleness)
		req.Level, req.MaxStale, req.NotBefore = api.LevelStale, uint64(bound.Microseconds()), c.token
	case o.MaxStaleness != 0:
		return nil, nil, badRequest("maxStalenessMillis needs the level stale")
	case o.Level == "snapshot":
		req.Level, req.NotBefore = api.LevelSnapshot, c.token
	}
	page, err := c.session.FindPageWithin(ctx, &req, c.hold)
	if err != nil {
		return nil, nil, err
	}
	c.cost = page.Cost
	c.observe(cmp.Or(page.Time, c.now()))
	if !req.Explain {
		return page, nil, nil
	}
	return page, &explanation{Cost: page.Cost, Plans: page.Uses}, nil
}

type findRequest struct {
	findQuery
	readOptions
	Cursor  cursor `json:"cursor,omitzero" doc:"From the previous page of the same query"`
	WithIDs bool   `json:"withIds,omitzero" doc:"Also list the IDs in the form that paths use"`
	Tail    bool   `json:"tail,omitzero" doc:"In a collection with insertion order, the cursor continues with the documents that are inserted later"`
	Wait    uint32 `json:"waitMillis,omitzero" max:"60000" doc:"With tail, how long to wait if there is no document"`
}

type findPage struct {
	Documents []found      `json:"documents"`
	IDs       []string     `json:"ids,omitempty"`
	Cursor    cursor       `json:"cursor,omitempty" doc:"Continues the query at the same snapshot, on any node; missing on the last page"`
	Explain   *explanation `json:"explain,omitzero"`
}

func find(ctx context.Context, c *call, in *findRequest) (*findPage, error) {
	req := in.findRequest()
	view, err := c.session.IsView(ctx, string(in.Collection))
	switch {
	case err != nil:
		return nil, err
	case in.Tail:
		req.Tail, req.WaitMillis, req.Cursor = true, in.Wait, in.Cursor
	case in.Wait != 0:
		return nil, badRequest("waitMillis needs tail")
	case view:
		err = in.pageOfView(ctx, c, &req)
	case len(in.Sort)+len(in.Search) == 0: // a result of one page then needs no consistent snapshot
		req.Cursor, req.MaxDocs, req.Limit, req.NoCursor = in.Cursor, uint32(req.Limit), 0, true
	default:
		req.Cursor = in.Cursor
	}
	if err != nil {
		return nil, err
	}
	page, explained, err := in.read(ctx, c, req)
	if err != nil {
		return nil, err
	}
	if now, _ := c.session.IsView(ctx, string(in.Collection)); now && !view { // this node's catalog was outdated
		return find(ctx, c, in)
	}
	out := &findPage{Documents: foundIn(page), Cursor: page.Cursor, Explain: explained}
	if view && uint64(len(page.Docs)) == req.Limit {
		out.Cursor = binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(nil, page.Time), req.Skip+req.Limit)
	}
	for i := 0; in.WithIDs && i < len(page.Docs); i++ {
		out.IDs = append(out.IDs, pathID(page.Docs[i].ID))
	}
	return out, nil
}

// pageOfView pages through a view, for which the engine has no cursor, by a timestamp and a skip.
func (in *findRequest) pageOfView(ctx context.Context, c *call, req *api.FindRequest) error {
	switch {
	case len(in.Cursor) == 16:
		in.At, req.Skip = instant(binary.BigEndian.Uint64(in.Cursor)), binary.BigEndian.Uint64(in.Cursor[8:])
		in.Level, in.MaxStaleness = "", 0
	case len(in.Cursor) != 0:
		return api.Refuse(api.CodeBadCursor, "%s: the cursor is not of this view", in.Collection)
	case in.At == 0 && cmp.Or(in.Level, "strict") == "strict": // a small read would have no timestamp
		now, err := c.session.StrictNow(ctx)
		in.At = instant(now)
		return err
	}
	return nil
}

func foundIn(page *api.FindPage) []found {
	all := make([]found, len(page.Docs))
	for i := range all {
		all[i] = found{&page.Docs[i], page.Shown}
	}
	return all
}

type countRequest struct {
	selection
	readOptions
}

type countResult struct {
	Count   uint64       `json:"count"`
	Explain *explanation `json:"explain,omitzero"`
}

func count(ctx context.Context, c *call, in *countRequest) (*countResult, error) {
	if reflect.ValueOf(in.selection).IsZero() && in.readOptions == (readOptions{inCollection: in.inCollection}) {
		reply, e := c.session.Count(ctx, &api.CountRequest{Collection: string(in.Collection)}) // reads counters
		if e != nil {
			return nil, e
		}
		c.cost = reply.Cost
		c.observe(c.now())
		return &countResult{Count: reply.Count}, nil
	}
	req := in.request(in.Filter)
	req.Want, req.NoCursor = api.WantCount, true
	page, explained, err := in.read(ctx, c, req)
	if err != nil {
		return nil, err
	}
	return &countResult{page.Count, explained}, nil
}

type distinctRequest struct {
	countRequest
	Field string `json:"field" example:"title"`
}

type distinctResult struct {
	Values  array        `json:"values"`
	Explain *explanation `json:"explain,omitzero"`
}

func distinct(ctx context.Context, c *call, in *distinctRequest) (*distinctResult, error) {
	req := in.request(in.Filter)
	req.Want, req.Field, req.NoCursor = api.WantDistinct, in.Field, true
	page, explained, err := in.read(ctx, c, req)
	if err != nil {
		return nil, err
	}
	if len(page.Values) == 0 {
		page.Values = doc.AppendArrayHead(nil, 0)
	}
	return &distinctResult{page.Values, explained}, nil
}

type aggregateRequest struct {
	inCollection
	idempotent
	Pipeline array `json:"pipeline" example:"[{\"$group\": {\"_id\": null, \"copies\": {\"$sum\": \"$copies\"}}}]"`
	expressionOptions
	At      instant `json:"at,omitzero" doc:"Read as of a commit token or an RFC 3339 time"`
	Explain string  `json:"explain,omitzero" enum:"run" doc:"Report what each stage did"`
}

// writes reports whether the pipeline ends with $out or $merge.
func (in aggregateRequest) writes() bool {
	last, _ := doc.Element(doc.Raw(in.Pipeline), max(doc.Raw(in.Pipeline).Len()-1, 0))
	_, out := doc.Field(last, "$out")
	_, merge := doc.Field(last, "$merge")
	return out || merge
}

type aggregateResult struct {
	Documents []object     `json:"documents"`
	Explain   *explanation `json:"explain,omitzero"`
}

func aggregate(ctx context.Context, c *call, in *aggregateRequest) (*aggregateResult, error) {
	req := &api.AggregateRequest{Collection: string(in.Collection), Pipeline: in.Pipeline, Let: in.Let, Collation: in.Collation, AtTime: uint64(in.At), Explain: in.Explain != ""}
	if in.writes() {
		req.Job = hex.EncodeToString(c.attempt.ID.Random[:])
	}
	out := &aggregateResult{Documents: []object{}}
	size := 0
	collect := func(part api.Message) error {
		results := doc.Raw(part.(*api.AggregatePage).Results)
		size += len(results) + itemBytes*results.Len()
		if err := c.hold(ctx, size); err != nil {
			return err
		}
		for it := results.Iter(); it.Next(); {
			out.Documents = append(out.Documents, object(it.Value()))
		}
		return nil
	}
	last, e := c.session.Aggregate(ctx, req, collect)
	if e != nil {
		return nil, e
	}
	if c.observe(last.Time); last.Time == 0 || in.writes() {
		c.observe(c.now())
	}
	if req.Explain {
		out.Explain = &explanation{Stages: last.Stages}
	}
	return out, collect(last)
}
