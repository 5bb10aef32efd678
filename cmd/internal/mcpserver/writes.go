package mcpserver

import (
	"context"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/cmd/internal/assist"
	"github.com/impossibledb/idb/fsm/query"
)

type insertArguments struct {
	collectionArguments
	Document object `json:"document" jsonschema:"the document; without _id it gets a new ID"`
}

type deleteArguments struct {
	collectionArguments
	Filter object `json:"filter" jsonschema:"a MongoDB filter"`
	Many   bool   `json:"many,omitzero" jsonschema:"change all matching documents, not only one"`
}

type updateArguments struct {
	deleteArguments
	Update object `json:"update" jsonschema:"update operators, such as {\"$set\": {\"done\": true}}"`
}

type createIndexArguments struct {
	collectionArguments
	Fields  []string `json:"fields" jsonschema:"field paths; a leading - means descending order"`
	Where   object   `json:"where,omitzero" jsonschema:"the filter of a partial index"`
	Include []string `json:"include,omitzero" jsonschema:"further fields that the index stores, to cover queries"`
}

type dropIndexArguments struct {
	collectionArguments
	Name string `json:"name" jsonschema:"the name of the index"`
}

func (s *server) addWriteTools() {
	addTool(s, "insert", adds, "Insert one document. It fails if the _id exists.", s.insert)
	addTool(s, "update", destroys, "Update one or all documents that match a filter, in one transaction.", s.update)
	addTool(s, "delete", destroys, "Delete one or all documents that match a filter, in one transaction.", s.delete)
	addTool(s, "aggregate_write", destroys, "Run a pipeline that ends with $out, which replaces a collection, or with $merge.", s.aggregateWrite)
	addTool(s, "create_index", adds, "Create an index. It is built in the background.", s.createIndex)
	addTool(s, "drop_index", destroys, "Drop an index.", s.dropIndex)
}

func (s *server) insert(ctx context.Context, a insertArguments, page *assist.Page) error {
	result, err := s.db.Collection(a.Collection).Insert(ctx, "", a.Document.Raw)
	if err != nil {
		return err
	}
	return addAll(page, client.D{"inserted": doc.FormatID(result.ID)})
}

func (a *deleteArguments) options() []client.ReadOption {
	if a.Many {
		return nil
	}
	return []client.ReadOption{client.Limit(1)}
}

func (s *server) update(ctx context.Context, a updateArguments, page *assist.Page) error {
	if a.Many && query.IsReplacement(a.Update.Raw) {
		return api.Refuse(api.CodeBadUpdate, "%s: %s", a.Collection, query.ReplacesMany)
	}
	changed, err := s.db.Collection(a.Collection).UpdateWhere(ctx, a.Filter.Raw, a.Update.Raw, a.options()...)
	if err != nil {
		return err
	}
	return addAll(page, client.D{"matched": changed.Matched, "modified": changed.Modified})
}

func (s *server) delete(ctx context.Context, a deleteArguments, page *assist.Page) error {
	changed, err := s.db.Collection(a.Collection).DeleteWhere(ctx, a.Filter.Raw, a.options()...)
	if err != nil {
		return err
	}
	return addAll(page, client.D{"deleted": changed.Modified})
}

func (s *server) aggregateWrite(ctx context.Context, a pipelineArguments, page *assist.Page) error {
	// With the name of a job, the server rejects a pipeline that does not write.
	for _, err := range s.db.Collection(a.Collection).Aggregate(ctx, a.Pipeline.Raw, client.Job(client.NewID())) {
		if err != nil {
			return err
		}
	}
	return addAll(page, client.D{"done": true})
}

func (s *server) createIndex(ctx context.Context, a createIndexArguments, page *assist.Page) error {
	index := client.Index{Fields: a.Fields, Include: a.Include}
	if a.Where.Len() > 0 {
		index.Where = a.Where.Raw
	}
	info, err := s.db.Collection(a.Collection).CreateIndex(ctx, index)
	if err != nil {
		return err
	}
	return addAll(page, client.D{"created": info.Name})
}

func (s *server) dropIndex(ctx context.Context, a dropIndexArguments, page *assist.Page) error {
	if err := s.db.Collection(a.Collection).DropIndex(ctx, a.Name); err != nil {
		return err
	}
	return addAll(page, client.D{"dropped": a.Name})
}
