package pipeline

import (
	"context"

	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/query"
	"github.com/impossibledb/idb/fsm/scan"
	"github.com/impossibledb/idb/fsm/vector"
)

// The documents of a ranked find carry their $meta values through the stages (query.WithMeta). A stage
// that edits a document keeps them, one that makes new documents drops them, and the results have none.

// rankBy makes the pipeline's find a ranked one, of a kind that package scan knows.
func (p *parser) rankBy(name string, spec doc.Raw) {
	p.ask.Rank, p.pushedNames = object(name, spec), append(p.pushedNames, name)
	p.provide(name)
}

func readVectorSearch(p *parser, spec doc.Raw) (stage, error) {
	limit, err := vector.Limit(spec, p.env.Query)
	if err != nil {
		return nil, err
	}
	if p.place == inLookup {
		return nil, bad(51047, "$vectorSearch is not allowed within $lookup")
	}
	p.rankBy(vector.Stage, spec)
	p.ask.Limit, p.pushed = int64(limit), pushEnd // later stages see only the best documents
	return nil, nil
}

// provide notes that the pipeline's find is of a ranked kind.
func (p *parser) provide(name string) {
	kind := scan.RankKindOf(name)
	p.ask.Meta, p.metaNames, p.inRankOrder = true, kind.MetaNames(), kind.Ordered
}

// checkMeta rejects a stage that reads $meta values which its documents lack, and a search without a collection.
func (p *parser) checkMeta(name string, spec doc.Raw) error {
	if p.ask.Rank != nil && p.collection == "" {
		return bad(73, "%s needs a collection", name)
	}
	switch name {
	case "$lookup":
		spec, _ = doc.Field(spec, "let")
	case "$facet", "$unionWith", "$rankFusion": // their pipelines are checked on their own
		return nil
	}
	err := query.CheckMeta(spec, p.metaNames)
	switch name {
	case "$group", "$bucket", "$bucketAuto", "$sortByCount", "$count":
		p.metaNames = nil
	}
	return err
}

// keepingMeta is making for a function that builds a new document from the old one.
func keepingMeta(f func(context.Context, doc.Raw) (doc.Raw, error)) stage {
	return making(func(ctx context.Context, d doc.Raw) (doc.Raw, error) {
		out, err := f(ctx, d)
		return query.WithMeta(out, query.MetaValues(d)), err
	})
}

// withoutMeta removes the $meta values of a source's documents.
func withoutMeta(from Source) Source {
	return &each{from, func(_ context.Context, d doc.Raw) (doc.Raw, error) {
		body, _ := query.SplitMeta(d)
		return body, nil
	}}
}
