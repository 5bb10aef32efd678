package exec

import (
	"context"
	"strings"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm/query"
	"github.com/impossibledb/idb/fsm/scan"
)

// countOwn corrects the statistics of a ranked find for its transaction's writes, so that the scores are those
// after the commit. It removes the stored versions of the written documents, and adds the new ones.
func (f *findExecution) countOwn(ctx context.Context, counter scan.Counter, stats scan.Statistics) error {
	if len(f.own) == 0 {
		return nil
	}
	if f.optimistic != nil {
		return errTooLarge
	}
	add := func(docs []api.Document, sign int64) error {
		for i := range docs {
			if !strings.HasPrefix(docs[i].ID, f.req.Prefix) {
				continue
			}
			counts, err := f.query.CountDocument(counter, &docs[i])
			if err != nil {
				return f.rankError(err)
			}
			for name, n := range counts {
				stats[name] += sign * n
			}
		}
		return nil
	}
	if err := f.eachReplaced(ctx, false, func(stored []api.Document) error { return add(stored, -1) }); err != nil {
		return err
	}
	return add(f.own, 1)
}

// eachReplaced visits, in batches, the stored versions of the documents that the reader's transaction has written.
func (f *findExecution) eachReplaced(ctx context.Context, noBody bool, visit func([]api.Document) error) error {
	every, err := query.ParseFilter(nil, query.Options{})
	if err != nil {
		return err
	}
	stored := &findExecution{want: &api.FindRequest{Collection: f.want.Collection}, query: scan.Query{Filter: every, Rules: f.query.Rules}, running: f.running}
	stored.scanExecution = scanExecution{r: f.r, req: f.req, start: f.start, view: f.view, coll: f.coll, from: f.from, level: f.level, shrink: f.shrink, caller: f.caller, rules: f.rules}
	for i := range f.own {
		stored.ids = append(stored.ids, f.own[i].ID)
	}
	stored.groups = stored.holders()
	var batch Batch
	for docs := (&topK{f: stored, query: stored.query, first: scan.MaxKeys, maxBytes: findBytes >> f.shrink, noBody: noBody}); !docs.done && err == nil; {
		if err = docs.Next(ctx, &batch); err == nil {
			err = visit(batch.Docs)
		}
	}
	return err
}
