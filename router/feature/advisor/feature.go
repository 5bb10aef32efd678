package advisor

import (
	"context"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/definition"
	"github.com/impossibledb/idb/router/engine"
)

// Feature returns index advice and automatic indexes. Its service is an *Advisor.
func Feature() engine.Feature {
	// Each linked cluster has its own queries, and the link copies the indexes.
	copies := definition.Always(definition.CarryLast).Except(definition.Link, definition.Ignore)
	return engine.Feature{
		Name:     "advisor",
		Policies: []engine.PolicyKind{{Name: api.PolicyIndexing, Check: checkIndexingPolicy, Inert: true, Copies: copies}},
		Start: func(e *engine.Engine) engine.Parts {
			a := New(e.Reads, e.Feeds, e.NewSession(nil))
			return engine.Parts{
				Service:    a,
				Operations: []engine.Operation{engine.Serve(api.KindIndexAdvice, engine.Ordinary, a.serveAdvice)},
				Tasks:      []engine.TaskKind{{Name: "indexing", List: a.Jobs, Unreserved: true}},
			}
		},
	}
}

// serveAdvice reports the indexes that a collection should gain and lose, and the decisions of the mode auto.
func (a *Advisor) serveAdvice(ctx context.Context, s *engine.Session, req *api.IndexAdviceRequest) (*api.IndexAdvice, error) {
	r := s.Engine()
	if e := router.CheckName(req.Collection); e != nil {
		return nil, e
	}
	v, e := r.CurrentView(ctx, req.Collection)
	if e != nil {
		return nil, e
	}
	c, exists := v.Collection(req.Collection)
	if !exists {
		return nil, placement.NotFound(v, req.Collection)
	}
	ctx, cancel := r.WithDeadline(ctx)
	defer cancel()
	advice, err := a.Advise(ctx, v, c)
	if err != nil {
		return nil, r.ToReadError(err, router.Subject{Collection: req.Collection})
	}
	return advice, nil
}

func checkIndexingPolicy(_ context.Context, _ *engine.Session, _ *placement.View, name string, body doc.Raw) *api.Error {
	if len(body) == 0 {
		return nil
	}
	if _, err := ParseSettings(body); err != nil {
		return api.Refuse(api.CodeBadPolicy, "%s: the indexing settings are invalid: %v", name, err)
	}
	return nil
}
