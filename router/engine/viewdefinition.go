package engine

import (
	"context"
	"strings"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/router/pipeline"
)

type viewDefinition struct {
	On                  string
	Pipeline, Collation []byte
}

// viewDefinition returns the view of a name, or nil. It costs nothing if this node knows a collection of
// that name.
func (s *Session) viewDefinition(ctx context.Context, name string) (*viewDefinition, error) {
	if _, ok := s.e.Opts.Placement.View().Collection(name); ok || name == "" || len(name) > api.MaxIDBytes {
		return nil, nil
	}
	docs, err := (&backend{s: s.e.NewSession(nil)}).Get(ctx, "system.views", []string{name}, 0)
	if err != nil || docs[0] == nil {
		return nil, pipeline.IgnoreMissing(err, false)
	}
	body := docs[0].Body
	v := &viewDefinition{}
	on, _ := doc.Field(body, "viewOn")
	v.On, _ = on.Str()
	v.Pipeline, _ = doc.Field(body, "pipeline")
	v.Collation, _ = doc.Field(body, "collation")
	return v, nil
}

func databaseOf(name string) string {
	if db, _, ok := strings.Cut(name, "."); ok {
		return db
	}
	return "idb"
}

func nameIn(db, name string) string {
	if db == "idb" && !strings.Contains(name, ".") {
		return name
	}
	return db + "." + name
}
