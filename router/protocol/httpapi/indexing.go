package httpapi

import (
	"context"
	"net/http"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
)

func indexingRoutes() []*route {
	const path = collectionPath + "/indexing"
	return []*route{
		endpoint("GET "+path, "getIndexAdvice", "Read the index advice, the mode of automatic indexing and its decisions", getIndexAdvice),
		mutation("PUT "+path, "setIndexing", "Replace the mode and the budget of automatic indexing", setIndexing).returns(http.StatusNoContent),
	}
}

func getIndexAdvice(ctx context.Context, c *call, in *inCollection) (*api.IndexAdvice, error) {
	req := &api.IndexAdviceRequest{Collection: string(in.Collection)}
	return operate[*api.IndexAdvice](ctx, c, api.KindIndexAdvice, req)
}

type setIndexingRequest struct {
	collectionChange
	api.Indexing
}

func setIndexing(ctx context.Context, c *call, in *setIndexingRequest) (*noContent, error) {
	body, err := doc.Form2.Marshal(in.Indexing)
	if err != nil {
		return nil, api.Refuse(api.CodeBadPolicy, "%s: the indexing settings are invalid: %v", in.Collection, err)
	}
	_, e := in.alter(ctx, c, api.AlterRequest{Action: api.AlterSetPolicy, Policy: api.PolicyChange{Kind: api.PolicyIndexing, Body: body}})
	return c.noContent(e)
}
