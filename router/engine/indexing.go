package engine

import (
	"context"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/feature/advisor"
)

// IndexAdvice reports the indexes that a collection should gain and lose, and the decisions of the mode auto.
func (s *Session) IndexAdvice(ctx context.Context, req *api.IndexAdviceRequest) (*api.IndexAdvice, *api.Error) {
	return run(ctx, s, api.KindIndexAdvice, req, s.e.indexAdvice)
}

func (r *Engine) indexAdvice(ctx context.Context, req *api.IndexAdviceRequest) (*api.IndexAdvice, *api.Error) {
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
	advice, err := r.Advisor.Advise(ctx, v, c)
	if err != nil {
		return nil, r.ToReadError(err, router.Subject{Collection: req.Collection})
	}
	return advice, nil
}

func checkIndexingPolicy(_ context.Context, _ *Session, _ *placement.View, name string, body doc.Raw) *api.Error {
	if len(body) == 0 {
		return nil
	}
	if _, err := advisor.ParseSettings(body); err != nil {
		return api.Refuse(api.CodeBadPolicy, "%s: the indexing settings are invalid: %v", name, err)
	}
	return nil
}
