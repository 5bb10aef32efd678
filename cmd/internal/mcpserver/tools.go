package mcpserver

import (
	"context"
	"fmt"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/cmd/internal/assist"
)

type collectionArguments struct {
	Collection string `json:"collection" jsonschema:"the name of a collection or view"`
}

type countArguments struct {
	collectionArguments
	Filter object `json:"filter,omitzero" jsonschema:"a MongoDB filter; omit it to match all documents"`
}

type findArguments struct {
	countArguments
	Projection object `json:"projection,omitzero" jsonschema:"the fields to return, such as {\"name\": 1}"`
	Sort       object `json:"sort,omitzero" jsonschema:"the order, such as {\"age\": -1, \"name\": 1}"`
	Skip       uint32 `json:"skip,omitzero" jsonschema:"the number of documents to skip"`
	Limit      uint32 `json:"limit,omitzero" jsonschema:"the maximum number of documents"`
}

type pipelineArguments struct {
	collectionArguments
	Pipeline pipeline `json:"pipeline" jsonschema:"the stages of a MongoDB aggregation pipeline"`
}

type explainArguments struct {
	pipelineArguments
	Run bool `json:"run,omitzero" jsonschema:"also run the pipeline, to get actual counts and times"`
}

type scopeArguments struct {
	Collection string `json:"collection,omitzero" jsonschema:"only this collection; omit it for all"`
}

func (s *server) addReadTools() {
	addTool(s, "list_collections", reads, "List the collections and views.", s.listCollections)
	addTool(s, "get_schema", reads, "Return the JSON Schema or validator that a collection enforces. No result means that it has none.", s.getSchema)
	addTool(s, "infer_schema", reads, fmt.Sprintf("List the fields in the first %d documents of a collection, with their types, enumerations and ranges. "+
		"In a path, [] marks array elements and * any key.", assist.SampleDocuments), s.inferSchema)
	addTool(s, "list_indexes", reads, "List the indexes of a collection.", s.listIndexes)
	addTool(s, "index_advice", reads, "Propose indexes for the observed queries of a collection, and name unused and redundant ones.", s.indexAdvice)
	addTool(s, "find", reads, "Return the documents that match a filter.", s.find)
	addTool(s, "count", reads, "Count the documents that match a filter.", s.count)
	addTool(s, "aggregate", reads, "Run a read-only aggregation pipeline. $out and $merge are rejected.", s.aggregate)
	addTool(s, "explain", reads, "Return each stage of a read-only pipeline with its plans, indexes and estimated Cost in microseconds. "+
		"To explain a find, write it as $match, $sort and $limit.", s.explain)
	addTool(s, "insights", reads, "List the problems that the cluster has observed, such as hot documents, N+1 queries and filling disks, "+
		"each with its evidence and a command that acts on it.", s.insights)
}

func (s *server) listCollections(ctx context.Context, _ struct{}, page *assist.Page) error {
	all, err := assist.Collections(ctx, s.db)
	if err != nil {
		return err
	}
	page.MaxResults = len(all) // the list cannot be narrowed, so only its size is limited
	return addAll(page, all...)
}

func (s *server) getSchema(ctx context.Context, a collectionArguments, page *assist.Page) error {
	schema, err := s.db.Collection(a.Collection).Schema(ctx)
	if err != nil || schema == nil {
		return err
	}
	return addAll(page, schema)
}

func (s *server) inferSchema(ctx context.Context, a collectionArguments, page *assist.Page) error {
	fields, err := assist.Fields(ctx, s.db.Collection(a.Collection), true)
	if err != nil {
		return err
	}
	page.MaxResults = len(fields)
	return addAll(page, fields...)
}

func (s *server) listIndexes(ctx context.Context, a collectionArguments, page *assist.Page) error {
	indexes, err := s.db.Collection(a.Collection).Indexes(ctx)
	if err != nil {
		return err
	}
	return addAll(page, indexes...)
}

func (s *server) indexAdvice(ctx context.Context, a collectionArguments, page *assist.Page) error {
	advice, err := s.db.Collection(a.Collection).IndexAdvice(ctx)
	if err != nil {
		return err
	}
	advice.Decisions = advice.Decisions[max(0, len(advice.Decisions)-10):] // all of them may not fit a page
	return addAll(page, advice)
}

func (s *server) find(ctx context.Context, a findArguments, page *assist.Page) error {
	limit := page.MaxResults + 1 // one more shows that the page is truncated
	if a.Limit > 0 {
		limit = min(limit, int(a.Limit))
	}
	opts := []client.ReadOption{client.Limit(limit), client.Skip(int(a.Skip))}
	if a.Sort.Len() > 0 {
		opts = append(opts, client.SortBy(a.Sort.Raw))
	}
	if a.Projection.Len() > 0 {
		opts = append(opts, client.Projection(a.Projection.Raw))
	}
	for d, err := range s.db.Collection(a.Collection).Find(ctx, a.Filter.Raw, opts...) {
		if err != nil {
			return err
		}
		result, err := doc.Form2.FromJSON(d.JSON())
		if err != nil || !page.Add(result) {
			return err
		}
	}
	return nil
}

func (s *server) count(ctx context.Context, a countArguments, page *assist.Page) error {
	n, err := s.db.Collection(a.Collection).CountWhere(ctx, a.Filter.Raw)
	if err != nil {
		return err
	}
	return addAll(page, client.D{"count": n})
}

func (s *server) aggregate(ctx context.Context, a pipelineArguments, page *assist.Page) error {
	return assist.Run(ctx, s.db.Collection(a.Collection), a.Pipeline.Raw, page)
}

func (s *server) explain(ctx context.Context, a explainArguments, page *assist.Page) error {
	var stages []client.StageRun
	opts := []client.ReadOption{client.StagesTo(&stages)}
	if !a.Run {
		opts = append(opts, client.PlanOnly())
	}
	discarded := &assist.Page{MaxResults: page.MaxResults}
	if err := assist.Run(ctx, s.db.Collection(a.Collection), a.Pipeline.Raw, discarded, opts...); err != nil {
		return err
	}
	return addAll(page, stages...)
}

func (s *server) insights(ctx context.Context, a scopeArguments, page *assist.Page) error {
	report, err := s.db.Insights(ctx, a.Collection)
	if err != nil {
		return err
	}
	for i := range report.Insights {
		report.Insights[i].Points = nil // the data of a chart
	}
	if len(report.Missing) > 0 || len(report.Notes) > 0 { // first, so that a truncated result has them
		if err := addAll(page, map[string]any{"missing": report.Missing, "notes": report.Notes}); err != nil {
			return err
		}
	}
	return addAll(page, report.Insights...)
}
