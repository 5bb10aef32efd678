package httpapi

import (
	"context"
	"net/http"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/router/engine"
)

// viewRoutes manage materialized views. A view is read and dropped like a collection.
func viewRoutes() []*route {
	const viewPath = "/v1/materialized-views/{view}"
	return []*route{
		endpoint("GET /v1/materialized-views", "listViews", "List materialized views, with their lag", listViews),
		endpoint("GET "+viewPath, "getView", "Describe a materialized view, or wait until it is current", getView),
		mutation("PUT "+viewPath, "createView", "Create a materialized view, which is built in the background", createView).returns(http.StatusNoContent),
		mutation("POST "+viewPath+"/rebuild", "rebuildView", "Start to rebuild a materialized view", rebuildView).returns(http.StatusNoContent),
	}
}

type atView struct {
	View collectionName `path:"view" example:"stock"`
}

type viewDefinition struct {
	On        collectionName `json:"on" example:"books" doc:"The source collection"`
	Pipeline  array          `json:"pipeline" example:"[{\"$group\": {\"_id\": \"$title\", \"copies\": {\"$sum\": \"$copies\"}}}]"`
	Collation object         `json:"collation,omitempty"`
}

type viewInfo struct {
	Name string `json:"name"`
	viewDefinition
	State     string    `json:"state" enum:"building,current,behind,failed,replicated"`
	Time      timestamp `json:"time,omitzero" doc:"The view has all changes up to this timestamp"`
	LagMillis uint64    `json:"lagMillis"`
	Error     string    `json:"error,omitzero"`
}

type viewList struct {
	Views []viewInfo `json:"views"`
}

func describeViews(ctx context.Context, c *call, req *api.ViewsRequest) (*viewList, error) {
	reply, e := engine.Do[*api.ViewsReply](ctx, c.session, api.KindViews, req)
	if e != nil {
		return nil, e
	}
	out := &viewList{Views: []viewInfo{}}
	for _, v := range reply.Views {
		definition := viewDefinition{collectionName(v.View.On), v.View.Pipeline, v.View.Collation}
		out.Views = append(out.Views, viewInfo{v.View.Name, definition, v.State, timestamp(v.Time), v.LagMillis, v.Error})
	}
	return out, nil
}

func listViews(ctx context.Context, c *call, _ *struct{}) (*viewList, error) {
	return describeViews(ctx, c, &api.ViewsRequest{})
}

type getViewRequest struct {
	atView
	WaitMillis uint32 `json:"waitMillis,omitzero" max:"30000" doc:"How long to wait until the view has all acknowledged writes"`
}

func getView(ctx context.Context, c *call, in *getViewRequest) (*viewInfo, error) {
	list, err := describeViews(ctx, c, &api.ViewsRequest{Name: string(in.View), WaitMillis: in.WaitMillis})
	switch {
	case err != nil:
		return nil, err
	case len(list.Views) == 0:
		return nil, api.Refuse(api.CodeCollectionNotFound, "there is no materialized view %s", in.View)
	}
	return &list.Views[0], nil
}

type viewChange struct {
	atView
	idempotent
}

type createViewRequest struct {
	viewChange
	viewDefinition
}

func createView(ctx context.Context, c *call, in *createViewRequest) (*noContent, error) {
	view := api.View{On: string(in.On), Pipeline: in.Pipeline, Collation: in.Collation}
	_, e := c.session.Alter(ctx, &api.AlterRequest{Name: string(in.View), Action: api.AlterMaterialize, View: view, RequestID: c.attempt.ID})
	return c.noContent(e)
}

func rebuildView(ctx context.Context, c *call, in *viewChange) (*noContent, error) {
	_, e := c.session.Alter(ctx, &api.AlterRequest{Name: string(in.View), Action: api.AlterRebuildView, RequestID: c.attempt.ID})
	return c.noContent(e)
}
